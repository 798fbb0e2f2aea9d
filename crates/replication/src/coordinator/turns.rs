//! Turns order the transactions of several nodes on a contended key. `docs/internals/transactions.md` has the rules.
//!
//! The first reachable owner of the key grants one turn at a time, in the order of the requests. Without turns, the nodes
//! would poll for the same leases, and each would get only some of them. No guarantee depends on turns, so a node that
//! gets none in time continues without it.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use bytes::Bytes;
use shard_cache_membership::identity::NodeId;

use crate::{
    clock::Monotonic,
    coordinator::{Coordinator, forwarding::operation, pending::Token},
    key::{Database, Key},
    operation::{Kind, TurnRequest},
    sync::{Mutex, lock},
    version::Version,
};

/// The longest turn.
pub(super) const TURN_MAX: Monotonic = Monotonic::from_millis(250);
/// The longest wait for a turn. It outlasts the turn of a failed node, so that the waiting nodes stay in order.
const WAIT_MAX: Monotonic = Monotonic::from_millis(750);
/// A waiting node asks at this interval to end an expired turn, because the owner has no timer for that.
const REMINDER_INTERVAL: Monotonic = Monotonic::from_millis(20);
/// Maximum number of keys with turns, and of requests for one key. At the limit, further turns are granted at once.
const KEYS_MAX: usize = 4096;
const REQUESTS_MAX: usize = 256;

/// The node that waits for a turn, and its token.
type ReplyTo = (NodeId, u64);

struct Queue {
    /// The first request has the turn.
    requests: VecDeque<(Version, ReplyTo)>,
    granted_at: Monotonic,
}

impl Queue {
    /// Ends the present turn. Returns the request that gets the next one.
    fn advance(&mut self, now: Monotonic) -> Option<ReplyTo> {
        self.requests.pop_front();
        self.granted_at = now;
        self.requests.front().map(|(_, reply_to)| *reply_to)
    }
}

#[derive(Default)]
pub(super) struct Turns {
    queues: Mutex<BTreeMap<Bytes, Queue>>,
    /// Each transaction that waits at this node holds a clone.
    waiting: Arc<()>,
}

impl Turns {
    /// Number of transactions that wait at this node.
    pub(super) fn waiting(&self) -> usize {
        Arc::strong_count(&self.waiting) - 1
    }

    /// Handles a request. Returns the request that gets a turn now.
    fn receive(&self, turn: &TurnRequest, token: u64, now: Monotonic) -> Option<ReplyTo> {
        let (mut queues, reply_to) = (lock(&self.queues), (turn.reply_to, token));
        let Some(queue) = queues.get_mut(turn.key.bytes()) else {
            if !turn.is_over && queues.len() < KEYS_MAX {
                let (requests, granted_at) = ([(turn.id, reply_to)].into(), now);
                queues.insert(
                    Bytes::copy_from_slice(turn.key.bytes()),
                    Queue {
                        requests,
                        granted_at,
                    },
                );
            }
            return (!turn.is_over).then_some(reply_to);
        };
        let mut has_ended = now >= queue.granted_at + TURN_MAX;
        match (
            turn.is_over,
            queue.requests.iter().position(|it| it.0 == turn.id),
        ) {
            (true, Some(0)) => has_ended = true,
            (true, Some(place)) => drop(queue.requests.remove(place)),
            (true, None) => {}
            (false, _) if queue.requests.len() >= REQUESTS_MAX => return Some(reply_to),
            (false, _) => queue.requests.push_back((turn.id, reply_to)),
        }
        let next = has_ended.then(|| queue.advance(now)).flatten();
        if queue.requests.is_empty() {
            queues.remove(turn.key.bytes());
        }
        next
    }

    /// Removes the queues for which no node waits any more.
    pub(super) fn expire(&self, now: Monotonic) {
        lock(&self.queues).retain(|_, queue| now < queue.granted_at + 2 * TURN_MAX);
    }
}

/// A turn that this node has requested. Dropping it ends the turn.
pub struct Turn<'a> {
    coordinator: &'a Coordinator,
    /// The node that grants the turn. `None` if it is this one.
    owner: Option<NodeId>,
    request: TurnRequest,
}

impl Coordinator {
    /// Counts a transaction as waiting until the result is dropped.
    #[must_use]
    pub fn count_waiting(&self) -> Arc<()> {
        Arc::clone(&self.turns.waiting)
    }

    /// The key whose turn a transaction should wait for: the lowest of its keys that had a conflict recently.
    #[must_use]
    pub fn contended_key<'a>(&self, keys: impl Iterator<Item = &'a Key>) -> Option<Key> {
        let now = self.clock.monotonic();
        let contended = keys.filter(|key| self.queues.is_contended(key, now));
        contended.min_by_key(|key| key.hash()).cloned()
    }

    /// The key whose turn all transactions wait for that keep losing conflicts.
    #[must_use]
    pub fn starvation_key() -> Key {
        Key::new(Database::internal(b"turn"))
    }

    /// Waits for the turn of a key, at most for `WAIT_MAX`. If the granting owner fails, asks the next one. All members must
    /// support transactions.
    pub async fn await_turn(&self, key: Key) -> Turn<'_> {
        let (until, mut failed) = (self.clock.monotonic() + WAIT_MAX, Vec::new());
        loop {
            let turn = Turn {
                coordinator: self,
                owner: self.first_reachable(&key, &failed),
                request: TurnRequest {
                    key: key.clone(),
                    reply_to: self.own,
                    id: self.next_version(),
                    is_over: false,
                },
            };
            match turn.await_grant(until).await {
                Ok(()) => return turn,
                Err(owner) => failed.push(owner),
            }
        }
    }

    pub(super) fn receive_turn(&self, turn: &TurnRequest, token: u64) {
        if let Some(granted) = self.turns.receive(turn, token, self.clock.monotonic()) {
            self.report(granted, Vec::new());
        }
    }
}

impl Turn<'_> {
    /// Requests the turn, and waits until it is granted or the time is up. The error is the owner, if that fails earlier.
    async fn await_grant(&self, until: Monotonic) -> Result<(), NodeId> {
        let coordinator = self.coordinator;
        let Ok(handle) = coordinator.expect_results(until) else {
            return Ok(());
        };
        if !self.send(self.request.clone(), handle.token(0)) {
            return self.owner.map_or(Ok(()), Err);
        }
        let owner = self.owner.unwrap_or(coordinator.own);
        let reminders = async {
            loop {
                coordinator.clock.sleep(REMINDER_INTERVAL).await;
                // No request has this id, so only an expired turn ends.
                self.end(Version::default());
            }
        };
        tokio::select! {
            biased;
            _ = handle.wait() => Ok(()),
            () = coordinator.await_failure(owner, true), if self.owner.is_some() => Err(owner),
            never = reminders => never,
        }
    }

    fn end(&self, id: Version) {
        let request = TurnRequest {
            id,
            is_over: true,
            ..self.request.clone()
        };
        self.send(request, Token::NONE.raw());
    }

    /// Returns whether the request was sent.
    fn send(&self, request: TurnRequest, token: u64) -> bool {
        let coordinator = self.coordinator;
        let Some(owner) = self.owner else {
            coordinator.receive_turn(&request, token);
            return true;
        };
        let (now, kind) = (coordinator.clock.now(), Kind::Turn(Box::new(request)));
        let operation = operation(token, now.monotonic + TURN_MAX, kind);
        coordinator
            .transport
            .submit(owner, operation, now, true)
            .is_ok()
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.end(self.request.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{test_nodes::key, version::Stamp};

    #[test]
    fn turns_follow_the_order_of_requests_and_skip_a_silent_node() {
        let turns = Turns::default();
        let receive = |node: u64, is_over, now| {
            let request = TurnRequest {
                key: key("hot"),
                reply_to: NodeId(node),
                id: Version::new(Stamp::from_raw(node), node),
                is_over,
            };
            turns.receive(&request, 0, now).map(|(node, _)| node.0)
        };
        let granted = [1, 2, 3, 4].map(|node| receive(node, false, Monotonic::ZERO));
        assert_eq!(granted, [Some(1), None, None, None]);
        assert_eq!(receive(2, true, Monotonic::ZERO), None);
        assert_eq!(receive(1, true, Monotonic::ZERO), Some(3));
        assert_eq!(receive(5, false, TURN_MAX), Some(4));
        let reminder = |now| receive(0, true, now);
        assert_eq!(
            (reminder(TURN_MAX), reminder(2 * TURN_MAX)),
            (None, Some(5))
        );
        turns.expire(4 * TURN_MAX);
        assert!(lock(&turns.queues).is_empty());
    }
}
