//! Informs the readers for which requests wait. A reader that answers invalidates its copies. The grantors of a silent one renew its
//! permits no more, and the requests wait until these have expired.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use shard_cache_membership::identity::NodeId;

use super::PermitCoordinator;
use crate::{
    clock::Monotonic,
    coordinator::{
        context::executors::is_slow,
        exchange::readers::{CHECK_INTERVAL, NamedReader, Waiter},
    },
    operation::OperationReply,
    permits::{PermitMessage, PermitReply},
    transport::LinkState,
};

/// A reader is silent if it has not answered an invalidation in this time, plus the shortest round trip to a peer.
const INVALIDATION_WAIT: Duration = Duration::from_millis(40);
const CALL_TIMEOUT: Duration = Duration::from_millis(500);
/// `CLIENT TRACKING` waits for receipts, a reset and a revocation in turn. While a node fails, all three must fit into a second.
const RESET_TIMEOUT: Duration = Duration::from_millis(200);
/// The pause before another attempt, if neither the reader nor all its grantors have answered.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// While this node cannot inform a reader promptly, it repeats the revocation at this interval. Otherwise the reader would get
/// permits again, and writes would pause each second.
const REPEAT_INTERVAL: Duration = Duration::from_millis(400);
/// After a revocation, the node answers the requests that have waited while new ones arrive. For this long, it admits twice their
/// number beyond its limit.
const CATCH_UP_TIME: Duration = Duration::from_secs(1);

/// The requests that do not count towards the limit on requests in flight.
#[derive(Default)]
struct Waiting {
    /// Those that waited for readers at the last tick.
    count: usize,
    catching_up: usize,
    catching_up_until: Monotonic,
}

impl Waiting {
    fn note_revoked(&mut self, now: Monotonic) {
        self.catching_up = self.catching_up.max(2 * self.count);
        self.catching_up_until = now + CATCH_UP_TIME;
    }

    fn tick(&mut self, count: usize, now: Monotonic) -> usize {
        if now >= self.catching_up_until {
            self.catching_up = 0;
        }
        self.count = count;
        count.max(self.catching_up)
    }
}

impl PermitCoordinator {
    pub(super) async fn inform(&self, note_waiting: impl Fn(usize) -> bool) {
        let context = &*self.context;
        let mut informing = FuturesUnordered::new();
        let mut revoked = BTreeMap::<NodeId, BTreeSet<NodeId>>::new();
        let (mut next_tick, mut next_repetition) = (None, Monotonic::ZERO);
        let mut waiting = Waiting::default();
        loop {
            let due = next_tick
                .into_iter()
                .chain((!revoked.is_empty()).then_some(next_repetition))
                .min();
            let timer = async {
                match due {
                    Some(due) => {
                        context
                            .clock
                            .sleep(due.saturating_sub(context.clock.monotonic()))
                            .await
                    }
                    None => pending().await,
                }
            };
            tokio::select! {
                biased;
                Some(ended) = informing.next() => {
                    if let Some(NamedReader { reader, grantors }) = ended {
                        revoked.entry(reader).or_default().extend(grantors);
                        waiting.note_revoked(context.clock.monotonic());
                    }
                    continue;
                }
                () = context.in_flight.has_reader_news.notified() => {}
                () = timer => {}
            }
            let now = context.clock.monotonic();
            if now >= next_repetition {
                next_repetition = now + REPEAT_INTERVAL;
                revoked.retain(|reader, grantors| self.repeat_revocation(*reader, grantors));
            }
            let is_tick = next_tick.is_some_and(|it| now >= it);
            let check = context.in_flight.check_readers(is_tick);
            if is_tick || next_tick.is_none() {
                let are_leaving = is_tick && note_waiting(waiting.tick(check.waiting, now));
                next_tick = (check.has_readers || are_leaving).then_some(now + CHECK_INTERVAL);
            }
            informing.extend(
                check
                    .uninformed
                    .into_iter()
                    .map(|(reader, waiters)| self.inform_reader(reader, waiters)),
            );
        }
    }

    /// Tries until the waiters have ended. Returns the reader if its permits were revoked.
    async fn inform_reader(
        &self,
        named: NamedReader,
        mut waiters: Vec<Waiter>,
    ) -> Option<NamedReader> {
        let context = &*self.context;
        context
            .metrics
            .reader_invalidations
            .inc_by(waiters.len() as u64);
        while !waiters.is_empty() {
            let positions = waiters.iter().map(|it| it.position).collect();
            if let Some(is_revoked) = self.invalidate_or_revoke(&named, positions).await {
                waiters
                    .into_iter()
                    .for_each(|it| context.in_flight.note_informed(it));
                return is_revoked.then_some(named);
            }
            context.clock.sleep(RETRY_PAUSE).await;
            waiters.retain(|it| context.in_flight.is_waiting(it));
        }
        None
    }

    /// Returns whether the reader's permits were revoked, or `None` if it is not informed.
    async fn invalidate_or_revoke(&self, named: &NamedReader, positions: Vec<u64>) -> Option<bool> {
        let context = &*self.context;
        let mut invalidation = pin!(async {
            let reply = self
                .call(
                    named.reader,
                    PermitMessage::Invalidate { positions },
                    CALL_TIMEOUT,
                )
                .await;
            matches!(reply, Some(OperationReply::Accepted))
        });
        let wait = INVALIDATION_WAIT
            + self
                .best_round_trip(context.clock.monotonic())
                .unwrap_or_default()
                .min(CALL_TIMEOUT / 2);
        let has_failed = tokio::select! {
            biased;
            is_invalidated = &mut invalidation => match is_invalidated {
                true => return Some(false),
                false => true,
            },
            () = context.clock.sleep(wait) => false,
        };
        tokio::select! {
            biased;
            true = invalidation, if !has_failed => Some(false),
            is_revoked = self.revoke(named.reader, &named.grantors) => is_revoked.then_some(true),
        }
    }

    /// Waits until the permits that these grantors have given to a reader have expired. Returns `false` if a grantor has not
    /// answered.
    async fn revoke(&self, reader: NodeId, grantors: &[NodeId]) -> bool {
        let replies = join_all(
            grantors
                .iter()
                .map(|it| self.ask(*it, PermitMessage::Revoke { reader }, CALL_TIMEOUT)),
        );
        let longest = replies
            .await
            .into_iter()
            .try_fold(Duration::ZERO, |longest, reply| match reply? {
                PermitReply::Revoked { remaining } => Some(longest.max(remaining)),
                PermitReply::Granted { .. } | PermitReply::Compared { .. } => None,
            });
        if let Some(remaining) = longest.filter(|it| !it.is_zero()) {
            self.context.metrics.permit_revocations.inc();
            self.context.clock.sleep(remaining).await;
        }
        longest.is_some()
    }

    /// Ensures that owners which have missed a request on many keys no longer read locally. `answered` are the other owners. Returns
    /// `false` if one of those does not answer now.
    pub async fn revoke_absent(&self, absent: &[NodeId], answered: &[NodeId]) -> bool {
        absent.is_empty()
            || !self.are_permits_supported()
            || !join_all(absent.iter().map(|it| self.revoke(*it, answered)))
                .await
                .contains(&false)
    }

    /// Ensures that no local read misses a change that a write quorum has stored by now, even if that change is not stable. Resets
    /// the slots of all members, and revokes the permits of those that do not answer.
    pub async fn reset_readers(&self) {
        if !self.are_permits_supported() {
            return;
        }
        let view = Arc::clone(&self.context.view.borrow());
        let members = view.members.iter().filter(|it| !it.has_left());
        let members = Vec::from_iter(members.map(|it| it.node_id));
        let resets = (members.iter()).map(|it| self.call(*it, PermitMessage::Reset, RESET_TIMEOUT));
        let (mut absent, mut answered) = (Vec::new(), Vec::new());
        for (member, reply) in members.iter().zip(join_all(resets).await) {
            match reply {
                Some(OperationReply::Accepted) => answered.push(*member),
                _ => absent.push(*member),
            }
        }
        self.revoke_absent(&absent, &answered).await;
    }

    /// Revokes the permits of a reader again if it is a member that answers this node later than its grantors do, or not at all.
    /// Returns whether it has.
    fn repeat_revocation(&self, reader: NodeId, grantors: &BTreeSet<NodeId>) -> bool {
        let (context, now) = (&*self.context, self.context.clock.now());
        let health = context.transport.peer_health(reader, now.monotonic);
        let is_present =
            (context.view.borrow().member(reader)).is_some_and(|it| it.liveness.is_present());
        let is_late = health.reach != LinkState::Up
            || is_slow(Some(health.round_trip), self.best_round_trip(now.monotonic));
        if is_present && is_late {
            for grantor in grantors {
                match *grantor == context.own {
                    true => _ = context.grantor.revoke(reader, now.monotonic),
                    false => context.post(*grantor, PermitMessage::Revoke { reader }, now),
                }
            }
        }
        is_present && is_late
    }
}
