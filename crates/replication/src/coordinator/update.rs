//! Atomic updates of one key.
//!
//! - `queue`: queues the updates of each key. `request`: decides by receipts which of them to apply. No I/O.
//! - `rounds`: executes them with CASPaxos. `proposals`: saves the prepare round. `accept`: what a round stores.
//! - `batch`: updates of different keys that are proposed together. `batch_accepts`: their shared exchange.
//! - `forwarding`: lets another node execute the updates of a contended key.
//! - `settle`: empty updates that decide earlier writes with an unknown outcome.
//! - `direct`: updates of transactions, which bypass the queue.
//! - `leases`: renews and ends leases and reservations.

pub(super) mod accept;
mod batch;
mod batch_accepts;
mod direct;
mod forwarding;
mod leases;
mod proposals;
pub(super) mod queue;
pub(super) mod request;
pub(super) mod rounds;
mod settle;

use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;

use crate::{
    clock::Monotonic,
    coordinator::{
        contention::{CONTENDED_FOR, RecentKeys},
        context::{CoordinatorContext, RequestAttempt},
        read::ReadCoordinator,
        update::{
            queue::{UpdateLimits, UpdateQueues},
            rounds::RoundsOutcome,
        },
    },
    store::Record,
    update::{NotUpdated, UpdateError},
};

/// The calls from updates to transactions, which depend on updates. An update needs them only after a failure.
pub(super) trait TransactionRecovery: Send + Sync {
    /// Decides the transaction of an intent that a prepare round has found, and replaces the intent by its value.
    fn resolve_abandoned<'a>(
        &'a self,
        attempt: RequestAttempt<'a>,
        intent: &'a Record,
    ) -> BoxFuture<'a, Result<RoundsOutcome, UpdateError>>;

    /// Fences the forwarded transactions whose outcome is unknown. Returns whether it has fenced all of them.
    fn fence_lost_forwards(&self, deadline: Monotonic) -> BoxFuture<'_, bool>;
}

/// Executes atomic updates of one key.
pub struct UpdateCoordinator {
    context: Arc<CoordinatorContext>,
    reads: Arc<ReadCoordinator>,
    recovery: Weak<dyn TransactionRecovery>,
    limits: UpdateLimits,
    queues: UpdateQueues,
    /// The keys whose updates this node forwards to their executor.
    contended: RecentKeys,
    /// For the tasks that process the queues.
    weak_self: Weak<Self>,
}

impl UpdateCoordinator {
    pub(super) fn new(
        context: &Arc<CoordinatorContext>,
        reads: &Arc<ReadCoordinator>,
        limits: UpdateLimits,
        recovery: Weak<dyn TransactionRecovery>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|weak_self| Self {
            context: Arc::clone(context),
            reads: Arc::clone(reads),
            recovery,
            limits,
            queues: UpdateQueues::default(),
            contended: RecentKeys::new(CONTENDED_FOR),
            weak_self: weak_self.clone(),
        })
    }

    /// Fails only if the node has shut down.
    fn recovery(&self) -> Result<Arc<dyn TransactionRecovery>, UpdateError> {
        let recovery = self.recovery.upgrade();
        recovery.ok_or(UpdateError::NotApplied(NotUpdated::Late))
    }

    /// See [`TransactionRecovery::fence_lost_forwards`].
    async fn fence_lost_forwards(&self, deadline: Monotonic) -> bool {
        match self.recovery() {
            Ok(recovery) => recovery.fence_lost_forwards(deadline).await,
            Err(_) => false,
        }
    }
}
