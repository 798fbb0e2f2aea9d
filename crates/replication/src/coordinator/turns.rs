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

/// The longest turn, and the longest wait for one.
pub(super) const TURN_MAX: Monotonic = Monotonic::from_millis(250);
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

    /// Removes the queues in which all requests have timed out.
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

    /// Waits for the turn of a key, at most for `TURN_MAX`. All members must support transactions.
    pub async fn await_turn(&self, key: Key) -> Turn<'_> {
        let turn = Turn {
            coordinator: self,
            owner: self.first_reachable(&key, &[]),
            request: TurnRequest {
                key,
                reply_to: self.own,
                id: self.next_version(),
                is_over: false,
            },
        };
        if let Ok(handle) = self.expect_results(self.clock.monotonic() + TURN_MAX)
            && turn.send(handle.token(0))
        {
            tokio::select! {
                biased;
                _ = handle.wait() => {}
                () = self.await_failure(turn.owner.unwrap_or(self.own), true), if turn.owner.is_some() => {}
            }
        }
        turn
    }

    pub(super) fn receive_turn(&self, turn: &TurnRequest, token: u64) {
        if let Some(granted) = self.turns.receive(turn, token, self.clock.monotonic()) {
            self.report(granted, Vec::new());
        }
    }
}

impl Turn<'_> {
    /// Returns whether the request was sent.
    fn send(&self, token: u64) -> bool {
        let coordinator = self.coordinator;
        let Some(owner) = self.owner else {
            coordinator.receive_turn(&self.request, token);
            return true;
        };
        let (now, kind) = (
            coordinator.clock.now(),
            Kind::Turn(Box::new(self.request.clone())),
        );
        let operation = operation(token, now.monotonic + TURN_MAX, kind);
        coordinator
            .transport
            .submit(owner, operation, now, true)
            .is_ok()
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.request.is_over = true;
        self.send(Token::NONE.raw());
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
        turns.expire(3 * TURN_MAX);
        assert!(lock(&turns.queues).is_empty());
    }
}
