//! The leases of a transaction that stores its keys [one by one](super::per_key).
//!
//! Such a transaction leases its keys before it reads them. Owners then refuse other atomic updates of these keys, so the
//! transaction rarely finds a conflict after it has stored some of its changes. These leases can expire and do not stop
//! plain writes (Set and Delete), so each change still checks that the key has the version that the transaction read.

use std::sync::Arc;

use futures_util::future::join_all;

use crate::{
    clock::Monotonic,
    coordinator::{
        Attempt, Coordinator,
        exchange::recorder::Recorder,
        plain::pauses::LEASE_PAUSE,
        request::{CommandResult, RequestError, RequestOptions},
        update::rounds::PrepareResult,
    },
    key::Key,
    operation::{Lease, Projection},
    telemetry::Op,
    update::{Change, Condition, Expiry, Function, NotUpdated, Update, UpdateError},
};

/// Maximum number of leases of one transaction. Further keys are not leased.
const LEASES_MAX: usize = 256;
/// How long a transaction waits for a lease, including the wait for an update of the key that is in progress. This is
/// half the time after which owners let a lease expire.
const ACQUIRE_TIMEOUT: Monotonic = Monotonic::from_millis(250);

/// The leases of one attempt of a transaction. Dropping this value releases them.
pub struct Leases<'a> {
    pub(super) coordinator: &'a Coordinator,
    /// Identifies the transaction to the owners. `None` while a member of the cluster runs an older release of
    /// shard-cache that does not support leases.
    lease: Option<Lease>,
    /// The keys whose owners were asked for a lease.
    keys: Vec<Key>,
}

impl Coordinator {
    /// Starts an attempt of a transaction. No keys are leased yet.
    #[must_use]
    pub fn leases(&self) -> Leases<'_> {
        Leases {
            coordinator: self,
            lease: self.new_lease(),
            keys: Vec::new(),
        }
    }

    /// Asks the owners of a key for its lease. Returns `false` only if another transaction holds the lease.
    async fn acquire(&self, key: &Key, lease: &Lease, options: RequestOptions) -> bool {
        let recorder = Recorder::off(self);
        while let Ok(placement) = self.placement(key) {
            let attempt = Attempt {
                lease: Some(lease),
                ..Attempt::new(&placement, key, options, &recorder)
            };
            let requirement = self.prepare_requirement(&placement);
            match self
                .prepare_round(attempt, requirement, Projection::Version)
                .await
            {
                Ok(PrepareResult::Leased) => return false,
                // An update of the key is in progress, so wait for it to finish. The owners have recorded the lease and
                // refuse new updates.
                Ok(PrepareResult::Refused(_)) if self.clock.monotonic() < options.deadline => {
                    self.clock.sleep(LEASE_PAUSE).await;
                }
                Ok(_) | Err(_) => break,
            }
        }
        true
    }
}

impl Leases<'_> {
    /// Leases the keys, up to a total of `LEASES_MAX` for the transaction. Returns `false` if another transaction holds
    /// the lease of one of them.
    pub async fn acquire(&mut self, keys: &[Key]) -> bool {
        let Some(lease) = &self.lease else {
            return true;
        };
        let (coordinator, first) = (self.coordinator, self.keys.len());
        self.keys
            .extend(keys.iter().take(LEASES_MAX - first).cloned());
        let now = coordinator.clock.monotonic();
        let options = RequestOptions::quorum(now, now + ACQUIRE_TIMEOUT);
        let requests = self.keys[first..]
            .iter()
            .map(|key| coordinator.acquire(key, lease, options));
        join_all(requests)
            .await
            .into_iter()
            .all(|is_granted| is_granted)
    }

    /// Updates a key for the transaction, with this node as the coordinator.
    ///
    /// Bypasses the queue in which other atomic updates of the key wait. Queued updates may be waiting for this lease,
    /// so waiting behind them would block the transaction until the lease expires.
    pub(super) async fn update(
        &self,
        key: &Key,
        function: Arc<dyn Function>,
        options: RequestOptions,
    ) -> Result<CommandResult, RequestError> {
        let coordinator = self.coordinator;
        let update = Update {
            condition: Condition::Always,
            change: Change::Function(function),
            expiry: Expiry::Keep(None),
        };
        let outcome = if coordinator.supports_updates() {
            coordinator
                .update_directly(key, update, options, self.lease.as_ref(), None)
                .await
        } else {
            Err(UpdateError::NotApplied(NotUpdated::OldMember))
        };
        let result = outcome
            .map(|it| coordinator.done(it))
            .map_err(RequestError::from);
        coordinator.count(Op::Update, &result, options);
        result
    }
}

impl Drop for Leases<'_> {
    fn drop(&mut self) {
        if let Some(lease) = self.lease {
            for key in &self.keys {
                self.coordinator.release(key, lease);
            }
        }
    }
}
