//! Maintains the permits of local reads. `docs/internals/local-reads.md` has the rules, and `local_reads` the state that requests
//! use.
//!
//! - `renewal`: asks for permits, and publishes the slots that this node may read.
//! - `confirming`: makes copies clean that no write or read does.
//! - `informing`: invalidates the copies of readers that have missed a version, or revokes their permits.
//!
//! This file answers the messages of peers.

mod confirming;
mod informing;
mod renewal;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::join4;
use shard_cache_membership::identity::NodeId;

use crate::{
    clock::Monotonic,
    coordinator::{
        context::{CoordinatorContext, executors::is_slow, readers::permit_operation},
        exchange::{Exchange, pending::Schedule},
        read::ReadCoordinator,
    },
    operation::{Failure, OperationReply},
    permits::{GRANT_TIME, PermitMessage, PermitReply},
    protocol::Feature,
    transport::LinkState,
};

/// A peer with a longer round trip is slow, whatever the others take.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(60);

pub struct PermitCoordinator {
    context: Arc<CoordinatorContext>,
    reads: Arc<ReadCoordinator>,
    /// See [`Self::lapsed_at`]. In milliseconds, or 0.
    lapsed_millis: AtomicU64,
}

impl PermitCoordinator {
    pub(super) fn new(context: &Arc<CoordinatorContext>, reads: &Arc<ReadCoordinator>) -> Self {
        Self {
            context: Arc::clone(context),
            reads: Arc::clone(reads),
            lapsed_millis: AtomicU64::new(0),
        }
    }

    /// Runs as long as the node does. `note_waiting` regularly gets the number of requests that only wait for readers, and
    /// returns whether it needs a further call.
    pub async fn run(&self, note_waiting: impl Fn(usize) -> bool) {
        join4(
            self.renew(),
            self.confirm(),
            self.inform(note_waiting),
            self.expire(),
        )
        .await;
    }

    pub(super) fn receive(&self, message: PermitMessage) -> OperationReply {
        let context = &*self.context;
        let now = context.clock.now();
        let reply = match message {
            PermitMessage::Request { reader, agreement } => {
                let granted = self.are_permits_supported().then(|| {
                    let is_slow =
                        self.is_slow(reader, self.best_round_trip(now.monotonic), now.monotonic);
                    // Chains must be held from before the term begins.
                    if !is_slow || context.grantor.has_readers() {
                        context.chains.note_permit(now.monotonic);
                    }
                    context
                        .grantor
                        .grant(context.own, reader, agreement, is_slow, now)
                });
                match granted.flatten() {
                    None => return OperationReply::Failed(Failure::NotFull),
                    granted => granted,
                }
            }
            PermitMessage::Release { reader } => {
                context.grantor.release(reader, now.monotonic);
                None
            }
            PermitMessage::Revoke { reader } => Some(PermitReply::Revoked {
                remaining: context.grantor.revoke(reader, now.monotonic),
            }),
            PermitMessage::Invalidate { positions } => {
                // The sender's batch has advanced the clock beyond the versions that this node may lack.
                let stamp = context.hybrid.stamp(now.wall_millis);
                positions
                    .into_iter()
                    .for_each(|it| context.store.invalidate(it, stamp));
                None
            }
            PermitMessage::Reset => {
                context.hybrid.stamp(now.wall_millis);
                let snapshot = context.map.snapshot.load();
                for slot in snapshot.slots().filter(|it| snapshot.is_full(*it)) {
                    context
                        .store
                        .reset(slot, || context.hybrid.now(now.wall_millis));
                }
                None
            }
            PermitMessage::Stable { records, chain } => {
                context.take_stable(&records, chain);
                None
            }
            PermitMessage::Compare { digests } => {
                let equal = digests
                    .into_iter()
                    .filter(|(slot, it)| context.store.whole_digest(*slot) == Some(*it));
                Some(PermitReply::Compared {
                    equal: equal.map(|it| it.0).collect(),
                })
            }
        };
        reply.map_or(OperationReply::Accepted, |it| {
            OperationReply::Permit(Box::new(it))
        })
    }

    /// Records that a peer has given permits, so that this node holds the keys of its chains.
    pub fn note_peer_with_readers(&self, now: Monotonic) {
        self.context.chains.note_permit(now);
    }

    /// Revokes all permits, because a peer runs release 1.0.0, which informs no readers. Returns the time until they have expired.
    pub fn note_old_release(&self, now: Monotonic) -> Duration {
        self.context.grantor.revoke_all(now)
    }

    /// Whether this node asks for permits.
    #[must_use]
    pub fn is_reader(&self) -> bool {
        self.context.reader.is_reading()
    }

    /// When this node has last lost all its permits because no renewal arrived in time.
    #[must_use]
    pub fn lapsed_at(&self) -> Option<Monotonic> {
        let millis = self.lapsed_millis.load(Relaxed);
        (millis > 0).then(|| Monotonic::from_millis(millis))
    }

    fn note_lapse(&self) {
        let now = self.context.clock.monotonic();
        self.lapsed_millis.store(now.as_millis() as u64, Relaxed);
    }

    fn are_permits_supported(&self) -> bool {
        Feature::Safeguards.is_supported_by_offline_members_too(&self.context.view.borrow())
    }

    /// The shortest round trip to a peer that shares slots with this node.
    fn best_round_trip(&self, now: Monotonic) -> Option<Duration> {
        let sharing = self.context.grantor.sharing(self.context.own);
        let all = sharing
            .peers
            .keys()
            .map(|it| self.context.transport.peer_health(*it, now));
        let measured = all.filter(|it| it.reach == LinkState::Up && !it.round_trip.is_zero());
        measured.map(|it| it.round_trip).min()
    }

    /// Whether requests that wait for a peer would take much longer than others. If so, measures its round trip again, because
    /// reads alone may send it nothing.
    fn is_slow(&self, peer: NodeId, best: Option<Duration>, now: Monotonic) -> bool {
        let health = self.context.transport.peer_health(peer, now);
        let is_up = health.reach == LinkState::Up;
        let is_late = health.round_trip > ROUND_TRIP_MAX || is_slow(Some(health.round_trip), best);
        if is_up && is_late {
            self.context.probe(peer);
        }
        !is_up || is_late
    }

    /// Sends a message to a peer or to this node. Returns its answer, or `None` after `timeout`.
    async fn call(
        &self,
        peer: NodeId,
        message: PermitMessage,
        timeout: Duration,
    ) -> Option<OperationReply> {
        let context = &*self.context;
        if peer == context.own {
            return Some(self.receive(message));
        }
        let now = context.clock.now();
        let deadline = now.monotonic + timeout;
        let handle = context
            .in_flight
            .begin(Exchange::Permit(None), Schedule::until(deadline))
            .ok()?;
        let operation = permit_operation(handle.token(0), message, deadline);
        context.transport.submit(peer, operation, now, true).ok()?;
        handle.wait().await;
        handle.permit_reply()
    }

    /// Like [`Self::call`], for a message with a result.
    async fn ask(
        &self,
        peer: NodeId,
        message: PermitMessage,
        timeout: Duration,
    ) -> Option<PermitReply> {
        match self.call(peer, message, timeout).await? {
            OperationReply::Permit(reply) => Some(*reply),
            _ => None,
        }
    }

    /// Ends the permits that this node has given, and the chains that it holds, when their time is over.
    async fn expire(&self) {
        let CoordinatorContext {
            clock,
            grantor,
            chains,
            ..
        } = &*self.context;
        loop {
            let now = clock.monotonic();
            let next_chain = chains.end_abandoned(now, || _ = grantor.revoke_all(now));
            match next_chain.into_iter().chain(grantor.expire(now)).min() {
                // A permit that begins meanwhile lasts at least as long as this sleep.
                Some(due) => clock.sleep(due.saturating_sub(now).min(GRANT_TIME)).await,
                None => grantor.has_timers.notified().await,
            }
        }
    }
}
