//! Messages between the origin of a forwarded request and the node that executes it.

use std::{sync::atomic::Ordering, time::Duration};

use shard_cache_membership::identity::NodeId;

use crate::{
    clock::Monotonic,
    coordinator::{
        context::{CoordinatorContext, executors::is_responsive},
        exchange::{
            Exchange,
            in_flight::ExchangeHandle,
            pending::{Schedule, Token},
        },
        request::Unavailable,
    },
    key::Slot,
    operation::{Kind, Operation, OperationReply, UpdateResults},
    ring::SlotConfiguration,
    transport::{Completions as _, LinkState},
    update::{UpdateError, UpdateOutcome},
};

/// A node that waits for the results of forwarded updates checks its link to the executor at this interval.
const LINK_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Deadline for returning results to the node that forwarded the updates.
const REPORT_TIMEOUT: Monotonic = Monotonic::from_secs(5);

impl CoordinatorContext {
    /// Creates an entry in the table of in-flight requests. The results of the updates arrive at this entry.
    pub(in crate::coordinator) fn expect_results(
        &self,
        deadline: Monotonic,
    ) -> Result<ExchangeHandle<'_>, Unavailable> {
        let schedule = Schedule::until(deadline);
        self.in_flight.begin(Exchange::Updates(None), schedule)
    }

    /// Sends an empty operation, because a link notices silence only by an unanswered one.
    pub(in crate::coordinator) fn probe(&self, peer: NodeId) {
        self.report((peer, Token::NONE.raw()), Vec::new());
    }

    /// Waits until the link to a peer is down, or with `counts_silence` until the peer is late.
    pub(in crate::coordinator) async fn await_failure(&self, peer: NodeId, counts_silence: bool) {
        loop {
            self.clock.sleep(LINK_CHECK_INTERVAL).await;
            let health = self.transport.peer_health(peer, self.clock.monotonic());
            if health.reach == LinkState::Down || counts_silence && !is_responsive(health) {
                return;
            }
            if counts_silence {
                self.probe(peer);
            }
        }
    }

    /// Whether this node does not stop, and could return results to `origin`.
    pub(in crate::coordinator) fn takes_forwards_of(&self, origin: NodeId) -> bool {
        !self.draining.load(Ordering::SeqCst)
            && self.wal.check_writable().is_ok()
            && is_responsive(self.transport.peer_health(origin, self.clock.monotonic()))
    }

    /// Sends the results of updates to the node that waits for them.
    pub(in crate::coordinator) fn report(
        &self,
        (node, token): (NodeId, u64),
        results: Vec<Result<UpdateOutcome, UpdateError>>,
    ) {
        if node == self.own {
            self.in_flight
                .complete(token, OperationReply::UpdateResults(results));
            return;
        }
        let results = Kind::UpdateResults(Box::new(UpdateResults { token, results }));
        let deadline = self.clock.monotonic() + REPORT_TIMEOUT;
        let operation = operation(Token::NONE.raw(), deadline, results);
        let now = self.clock.now();
        if let Err(error) = self.transport.submit(node, operation, now, true) {
            tracing::debug!(peer = %node, %error, "cannot return the results of updates to the node that forwarded them");
        }
    }
}

/// An operation for the coordinator of another node. The slot and configuration are not used.
pub(in crate::coordinator) const fn operation(
    token: u64,
    deadline: Monotonic,
    kind: Kind,
) -> Operation {
    Operation {
        token,
        slot: Slot(0),
        configuration: SlotConfiguration {
            root: 0,
            number: 0,
            owners: 0,
        },
        deadline,
        trace: None,
        kind,
    }
}
