//! Leases for transactions on several keys. A transaction leases its keys before it reads them. Owners then refuse
//! other atomic updates of these keys, so the transaction rarely finds a conflict after it has stored some of its
//! changes.
//!
//! No guarantee depends on leases. They can expire and do not stop plain writes (Set and Delete), so each change of a
//! transaction still checks that the key has the version that the transaction read. Because this check detects
//! conflicts, a transaction also proceeds if owners do not answer its request for a lease.
//!
//! Transactions on the same node that use the same key wait for each other in local queues. For each key, only one
//! transaction per node thus competes for the lease.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::future::join_all;
use tokio::sync::{Mutex, MutexGuard};

use crate::{
    clock::Monotonic,
    coordinator::{
        Attempt, Coordinator,
        pending::Token,
        recorder::Recorder,
        request::{CommandResult, RequestError, RequestOptions},
        rounds::{LEASE_PAUSE, PrepareResult, Tries},
    },
    key::Key,
    operation::{Kind, Lease, Operation, Projection},
    telemetry::Op,
    update::{Change, Condition, Expiry, Function, NotUpdated, Update, UpdateError},
};

/// Maximum number of leases of one transaction. Further keys are not leased.
const LEASES_MAX: usize = 256;
/// How long a transaction waits for a lease, including the wait for an update of the key that is in progress. This is
/// half the time after which owners let a lease expire.
const ACQUIRE_TIMEOUT: Monotonic = Monotonic::from_millis(250);

/// Number of queues. A key uses the queue at its hash modulo this number, so different keys can share a queue.
const QUEUES: usize = 1024;
/// Longest time that a transaction waits in the queues. It then asks for its leases even if earlier transactions are
/// still running.
const QUEUE_TIMEOUT: Monotonic = Monotonic::from_secs(2);

/// The queues in which the transactions of this node wait for each other.
pub(super) struct LeaseQueues {
    queues: Box<[Mutex<()>]>,
    /// Each waiting transaction holds a clone, so the reference count gives their number.
    waiting: Arc<()>,
}

impl Default for LeaseQueues {
    fn default() -> Self {
        Self {
            queues: (0..QUEUES).map(|_| Mutex::new(())).collect(),
            waiting: Arc::default(),
        }
    }
}

impl LeaseQueues {
    /// Number of waiting transactions.
    pub(super) fn len(&self) -> usize {
        Arc::strong_count(&self.waiting) - 1
    }
}

/// The leases of one attempt of a transaction. Dropping this value releases them.
pub struct Leases<'a> {
    coordinator: &'a Coordinator,
    /// Identifies the transaction to the owners. `None` while a member of the cluster runs an older release of
    /// shard-cache that does not support leases.
    lease: Option<Lease>,
    /// The keys whose owners were asked for a lease.
    keys: Vec<Key>,
}

impl Coordinator {
    /// Waits until earlier transactions of this node have left the queues of these keys, at most for `QUEUE_TIMEOUT`.
    /// Later transactions wait until the caller drops the returned guards.
    pub async fn queue_for_leases(&self, keys: &[Key]) -> Vec<MutexGuard<'_, ()>> {
        let LeaseQueues { queues, waiting } = &self.lease_queues;
        let _counted = Arc::clone(waiting);
        // All transactions enter queues in ascending order, so they cannot wait for each other in a cycle.
        let indexes = keys
            .iter()
            .take(LEASES_MAX)
            .map(|key| key.hash() as usize % QUEUES);
        let indexes: BTreeSet<usize> = indexes.collect();
        let mut timeout = self.clock.sleep(QUEUE_TIMEOUT);
        let mut guards = Vec::with_capacity(indexes.len());
        for index in indexes {
            tokio::select! {
                biased;
                guard = queues[index].lock() => guards.push(guard),
                () = &mut timeout => break,
            }
        }
        guards
    }

    /// Starts an attempt of a transaction. No keys are leased yet.
    #[must_use]
    pub fn leases(&self) -> Leases<'_> {
        let lease = self.supports_functions().then(|| Lease {
            holder: self.next_version(),
            is_released: false,
        });
        Leases {
            coordinator: self,
            lease,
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
            match self.prepare_round(attempt, requirement).await {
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

    /// Releases a lease without waiting for the owners. An owner that misses the message keeps the lease until it
    /// expires.
    fn release(&self, key: &Key, lease: Lease) {
        let Ok(placement) = self.placement(key) else {
            return;
        };
        let now = self.clock.now();
        let operation = Operation {
            token: Token::NONE.raw(),
            slot: placement.slot,
            configuration: placement.configuration.id(),
            deadline: now.monotonic + ACQUIRE_TIMEOUT,
            trace: None,
            kind: Kind::Read {
                key: key.clone(),
                projection: Projection::Version,
                is_explained: false,
                is_peek: false,
                ballot: None,
                function: None,
                lease: Some(Box::new(Lease {
                    is_released: true,
                    ..lease
                })),
            },
        };
        for owner in placement.configuration.owners() {
            let _expires_if_not_sent =
                self.transport
                    .submit(owner.node_id, operation.clone(), now, true);
        }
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
    ///
    /// # Errors
    /// [`RequestError`]
    pub async fn update(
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
        let outcomes = if coordinator.may_update() {
            let how = (Tries::UntilDeadline, self.lease.as_ref());
            coordinator
                .repeat_rounds(key, &[&update], options, how)
                .await
        } else {
            Err(UpdateError::NotApplied(NotUpdated::OldMember))
        };
        let done = |outcome| coordinator.done(outcome);
        let result = outcomes
            .and_then(|mut results| results.pop().transpose())
            .map(|outcome| outcome.map(done).unwrap_or_default())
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
