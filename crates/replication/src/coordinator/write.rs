//! Plain writes: Set and Delete.
//!
//! - `once`: writes that take effect once. `notes`: decides a proposal that a peer has not answered.
//! - `restamping`: the other writes.
//! - `batch`: several Sets that share one exchange.
//! - `restore`: copies a popular value to an owner that has evicted it.

pub(super) mod batch;
mod notes;
mod once;
mod restamping;
mod restore;

use std::sync::{Arc, atomic::AtomicU64};

#[cfg(feature = "planted-bugs")]
use crate::planted;
use crate::{
    coordinator::{
        RequestError,
        context::CoordinatorContext,
        placement::Placement,
        quorum::QuorumRequirement,
        read::ReadCoordinator,
        request::{CommandResult, RequestOptions, Unavailable},
        update::UpdateCoordinator,
    },
    key::Key,
    update::UpdateOutcome,
};

/// Executes Sets and Deletes. A write of a contended key continues as an update.
pub struct WriteCoordinator {
    context: Arc<CoordinatorContext>,
    reads: Arc<ReadCoordinator>,
    updates: Arc<UpdateCoordinator>,
    /// Until this time of the monotonic clock, Sets are executed one by one and not in batches.
    batching_paused_until_millis: AtomicU64,
}

impl WriteCoordinator {
    pub(super) fn new(
        context: &Arc<CoordinatorContext>,
        reads: &Arc<ReadCoordinator>,
        updates: &Arc<UpdateCoordinator>,
    ) -> Self {
        Self {
            context: Arc::clone(context),
            reads: Arc::clone(reads),
            updates: Arc::clone(updates),
            batching_paused_until_millis: AtomicU64::new(0),
        }
    }

    /// Whether a write that an owner may have stored must keep its version.
    fn is_at_most_once(&self, options: RequestOptions) -> bool {
        #[cfg(feature = "planted-bugs")]
        if planted::one_owner_suffices() {
            return false;
        }
        options.is_strict()
    }

    /// The number of owners, and how many of them must store a client's write.
    fn write_requirement(
        &self,
        placement: &Placement,
        options: RequestOptions,
    ) -> QuorumRequirement {
        let requirement =
            self.context
                .requirement(placement, options, self.context.policy.write_quorum);
        #[cfg(feature = "planted-bugs")]
        let requirement = with_planted_bugs(requirement);
        requirement
    }

    /// Fences the key of a plain write that has failed, if it must not take effect after later requests.
    fn fence_after(&self, key: &Key, error: &RequestError, options: RequestOptions) {
        if error.is_unknown() && self.is_at_most_once(options) {
            self.context.fences.add(key);
        }
    }
}

/// Lowers the quorum to one owner if a test has enabled the intentional bug `AckBeforeStore` or `HintsDropped` (see
/// `planted.rs`).
#[cfg(feature = "planted-bugs")]
fn with_planted_bugs(requirement: QuorumRequirement) -> QuorumRequirement {
    if planted::one_owner_suffices() {
        let (required, least) = (1, 1);
        QuorumRequirement {
            required,
            least,
            ..requirement
        }
    } else {
        requirement
    }
}

/// The result of a plain write that was executed as an update.
fn written(outcome: &UpdateOutcome) -> CommandResult {
    CommandResult {
        found: outcome.found,
        version: Some(outcome.version),
        stored: outcome.stored,
        ..CommandResult::default()
    }
}

/// The error for a write that too few owners have stored. If none of them can have stored it, the write had no effect.
fn unacknowledged(
    may_be_applied: bool,
    stored: u8,
    requirement: QuorumRequirement,
) -> RequestError {
    let needed = requirement.required;
    if may_be_applied {
        RequestError::Unknown { stored, needed }
    } else {
        RequestError::Unavailable(Unavailable::NoQuorum {
            reachable: stored,
            owners: requirement.owners,
            needed,
        })
    }
}
