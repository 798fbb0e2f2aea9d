//! Transactions: atomic changes of several keys. `docs/internals/transactions.md` has the rules.
//!
//! A [`DistributedTransaction`] is one attempt. Its caller reads keys, computes the changes, and commits them. After a conflict, the
//! caller begins another attempt.
//!
//! - `read`: reads and leases keys. `own_copies`: reads this node's copies instead, and confirms them later.
//! - `commit`: locks the keys, stores intents, checks the other keys, and decides. `proposal`: combines the first steps.
//! - `changed`: a key that the transaction changes. `resolve`: replaces the intents by their values.
//! - `key_rounds`: the rounds on one key. `held_leases`: the leases that the scans of a transaction need.
//! - `decisions`: the records that hold the outcomes. `intents`: resolves the intents of a failed coordinator.
//! - `single_owner`: reads and commits without rounds if only this node owns the keys.
//! - `sequencer`: forwards transactions on contended keys to one node.

mod changed;
mod commit;
mod decisions;
mod held_leases;
mod intents;
mod key_rounds;
mod own_copies;
mod proposal;
mod read;
mod resolve;
pub(super) mod sequencer;
mod single_owner;

use std::{
    convert::Infallible,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicUsize},
    },
    time::Duration,
};

use futures_util::future::join_all;

use self::key_rounds::Promise;
use crate::{
    coordinator::{
        Degrade, Hit, RequestError, RequestOptions,
        context::{CoordinatorContext, recorder::Recorder},
        read::ReadCoordinator,
        single_owner::FastPath,
        transaction::{decisions::DecisionRecords, sequencer::Sequencing},
        update::UpdateCoordinator,
    },
    intent::Content,
    key::{Database, Key},
    operation::Lease,
    pattern::Pattern,
    store::{
        DatabaseLease, Holder, OwnCopy, Record,
        lease_times::{LEASE_DOUBLINGS_MAX, LEASE_MILLIS, LEASE_RENEWAL},
    },
    telemetry::traces::{KeyValue, Span, SpanKind, SpanScope},
    update::{NotUpdated, UpdateError},
    version::Version,
    workers::yield_to_ready_tasks,
};

pub use self::{held_leases::HeldLeases, own_copies::OwnCopies};

/// Limits for the keys that a transaction works on concurrently: their number, and the bytes that it sends for them.
const WAVE_KEYS_MAX: usize = 256;
const WAVE_BYTES_MAX: usize = 4 << 20;
/// Maximum number of keys for which a transaction holds promises. A larger transaction needs one more round.
pub const PROMISED_KEYS_MAX: usize = 1024;

/// How an attempt runs.
#[derive(Clone, Copy, Debug)]
pub struct TransactionOptions {
    /// The timeout of each round on a key.
    pub timeout: Duration,
    /// Applies to reads without a lease.
    pub degrade: Degrade,
    /// Number of earlier attempts that were [slow](DistributedTransaction::is_slow) and ended with [`Setback::Conflict`].
    pub conflicts: u32,
    /// If earlier attempts have lost their keys, the [id](DistributedTransaction::id) of the first one. Owners then keep
    /// the keys for the oldest transaction.
    pub waiting_since: Option<Version>,
}

/// Why an attempt has not committed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Setback {
    /// Another transaction holds the lease of a key. Nothing has changed.
    Leased,
    /// A key has changed since it was read, or its owners have. Nothing has changed.
    Conflict,
    /// After [`RequestError::Unknown`], all changes take effect or none. After other errors, nothing has changed.
    Failed(RequestError),
}

impl From<UpdateError> for Setback {
    fn from(error: UpdateError) -> Self {
        match error {
            // The promises of other transactions end soon.
            UpdateError::NotApplied(NotUpdated::PromisesFull | NotUpdated::Leased) => Self::Leased,
            error => Self::Failed(error.into()),
        }
    }
}

/// How much of a key a transaction needs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Need {
    /// Whether the key has a value.
    Presence,
    /// The value, unless this node would have to fetch a large one.
    SmallValue,
    Value,
}

/// How a read protects its key from other writers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Locking {
    None,
    Lease,
    /// A lease and a lock, which saves a round if all changed keys have one. The commit then rewrites the key even if it
    /// has not changed. Use it for at most [`PROMISED_KEYS_MAX`] keys.
    Promise,
}

/// What a transaction has read of a key.
#[derive(Default, Debug)]
pub struct Observed {
    /// The newest version. It can belong to a deleted or expired value.
    pub version: Option<Version>,
    pub has_value: bool,
    /// See [`CommandResult::needs_tombstone`](super::CommandResult::needs_tombstone).
    pub needs_tombstone: bool,
    /// The time of a mark that can have replaced a version of the key, or 0.
    pub mark_millis: u64,
    /// Whether a write quorum holds the version, so that no later read returns an older one.
    is_on_quorum: bool,
    is_leased: bool,
    /// The record, if the read has returned it with its exact expiry.
    record: Option<Box<Record>>,
    promise: Option<Box<Promise>>,
    /// Set if only this node's copy was read.
    copy: Option<Box<OwnCopy>>,
}

impl Observed {
    #[must_use]
    pub const fn is_leased(&self) -> bool {
        self.is_leased
    }
}

/// The result of a read: the state of the key, and its value if that was read.
pub type KeyRead = (Observed, Option<Hit>);

/// How the result of a transaction depends on a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Dependency {
    /// The key was read in vain.
    None,
    /// On whether the key has a value.
    Presence,
    Version,
}

/// The new state of a key.
#[derive(Clone, Debug)]
pub struct KeyChange {
    /// `None` deletes the key.
    pub content: Option<Content>,
    /// Whether the stored expiry stays. That of `content` is then only an approximation of it.
    pub keeps_expiry: bool,
    /// Whether only the version changes, so that the commit aborts no other client's WATCH.
    pub is_rewrite: bool,
}

impl KeyChange {
    /// Replaces the approximate expiry by the stored one.
    fn adopt_expiry(&mut self, stored: Option<u64>) {
        if let Some((_, expires_at)) = self.content.as_mut().filter(|_| self.keeps_expiry) {
            *expires_at = stored.or(*expires_at);
        }
    }
}

/// A key that a transaction has read, with its change.
#[derive(Debug)]
pub struct TransactionKey {
    pub key: Key,
    pub observed: Observed,
    pub dependency: Dependency,
    pub change: Option<KeyChange>,
}

/// A key that an attempt has given a new version.
#[derive(Debug)]
pub struct Rewritten {
    pub key: Key,
    /// The version that the key had before.
    pub before: Option<Version>,
    pub after: Version,
}

/// One attempt of a transaction. Dropping it releases its leases. If a commit is dropped, its keys stay blocked until the
/// leases expire.
pub struct DistributedTransaction<'a> {
    coordinator: &'a TransactionCoordinator,
    options: TransactionOptions,
    lease: Lease,
    /// If the transaction is sampled, the spans of the present step and of the attempt.
    step: Option<Box<Span>>,
    span: Option<Box<Span>>,
    /// The keys whose leases may not have ended.
    leased: Vec<Key>,
    /// Whether owners have rejected an intent for lack of memory.
    is_out_of_memory: bool,
    /// Whether resolving has waited for another transaction, and has therefore released the leases.
    has_waited: AtomicBool,
    /// See [`Self::wait_for_leases`].
    waits_for_leases: bool,
    /// After a commit, the changed keys. After a conflict, the keys that the attempt has restored to their old values.
    pub rewritten: Vec<Rewritten>,
}

/// Begins transactions, forwards them to the sequencer, and resolves their intents.
pub struct TransactionCoordinator {
    context: Arc<CoordinatorContext>,
    reads: Arc<ReadCoordinator>,
    updates: Arc<UpdateCoordinator>,
    fast_path: Arc<FastPath>,
    decision_records: DecisionRecords,
    sequencing: Sequencing,
    /// The number of transactions whose intents this node resolves in the background. The decision records bound it.
    resolving: AtomicUsize,
    /// For the tasks that resolve intents.
    weak_self: Weak<Self>,
}

impl TransactionCoordinator {
    pub(super) fn new(
        context: &Arc<CoordinatorContext>,
        reads: &Arc<ReadCoordinator>,
        updates: &Arc<UpdateCoordinator>,
        fast_path: &Arc<FastPath>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|weak_self| Self {
            context: Arc::clone(context),
            reads: Arc::clone(reads),
            updates: Arc::clone(updates),
            fast_path: Arc::clone(fast_path),
            decision_records: DecisionRecords::of_decisions(),
            sequencing: Sequencing::default(),
            resolving: AtomicUsize::new(0),
            weak_self: weak_self.clone(),
        })
    }

    /// Begins an attempt of a transaction.
    #[must_use]
    pub fn begin_transaction(
        &self,
        options: TransactionOptions,
        trace: Option<Arc<SpanScope>>,
    ) -> DistributedTransaction<'_> {
        let holder = Holder {
            id: self.context.next_version(),
            millis: lease_millis(options.conflicts),
            waiting_since: options.waiting_since.map_or(0, |it| it.stamp.raw()),
        };
        DistributedTransaction {
            coordinator: self,
            options,
            lease: Lease {
                holder,
                is_released: false,
                locks: false,
            },
            step: None,
            span: trace
                .filter(|it| it.admit_part())
                .map(|it| it.child("transaction", SpanKind::Internal)),
            leased: Vec::new(),
            is_out_of_memory: false,
            has_waited: AtomicBool::new(false),
            waits_for_leases: false,
            rewritten: Vec::new(),
        }
    }
}

fn lease_millis(conflicts: u32) -> u32 {
    LEASE_MILLIS << conflicts.min(LEASE_DOUBLINGS_MAX)
}

impl<'a> DistributedTransaction<'a> {
    /// Whether an attempt after this many conflicts has taken so long that longer leases could help.
    #[must_use]
    pub fn is_slow(taken: Duration, conflicts: u32) -> bool {
        taken.as_millis() >= (lease_millis(conflicts) / 2).into()
    }

    #[must_use]
    pub const fn id(&self) -> Version {
        self.lease.holder.id
    }

    /// Records in the trace how the attempt has ended. A conflict is no failure, because the caller retries.
    pub fn conclude(&mut self, outcome: &'static str, has_failed: bool) {
        if let Some(span) = &mut self.span {
            span.note([KeyValue::new("shard_cache.transaction.outcome", outcome)]);
            match has_failed {
                true => span.fail(outcome),
                false => span.succeed(),
            }
        }
    }

    /// Begins the span of the next step.
    fn enter(&mut self, name: &'static str) {
        self.step = None;
        self.step = self
            .span
            .as_ref()
            .filter(|it| it.scope().admit_part())
            .map(|it| it.scope().child(name, SpanKind::Internal));
        self.step.iter_mut().for_each(|it| it.succeed());
    }

    fn trace(&self) -> Option<&Arc<SpanScope>> {
        self.step.as_ref().map(|it| it.scope())
    }

    /// Keeps the present leases while the caller computes or reads further keys. Drop the future before the commit.
    pub fn renew_leases(&self) -> impl Future<Output = Infallible> + use<'a> {
        let (coordinator, lease) = (self.coordinator, self.lease);
        // Each request renews all leases in its shard.
        let keys = Vec::from_iter(self.leased.iter().take(WAVE_KEYS_MAX).cloned());
        async move {
            if keys.is_empty() {
                return std::future::pending().await;
            }
            loop {
                coordinator.context.clock.sleep(LEASE_RENEWAL).await;
                keys.iter()
                    .for_each(|key| coordinator.updates.send_lease(key, lease));
            }
        }
    }

    /// The lease of a transaction that cannot give up a key.
    fn claiming_lease(&self) -> Lease {
        let mut lease = self.lease;
        lease.holder.waiting_since = self.options.waiting_since.unwrap_or(self.id()).stamp.raw();
        lease
    }

    /// The lease of databases that belongs to this attempt.
    #[must_use]
    pub const fn database_lease(
        &self,
        databases: Vec<Database>,
        patterns: Vec<Pattern>,
        is_blocking: bool,
    ) -> DatabaseLease {
        DatabaseLease {
            holder: self.id(),
            databases,
            patterns,
            is_blocking,
            millis: self.lease.holder.millis,
        }
    }

    /// Makes further reads wait briefly for the lease of another transaction. The holder of a database lease calls this, because
    /// those transactions end soon, and no others follow.
    pub const fn wait_for_leases(&mut self) {
        self.waits_for_leases = true;
    }

    pub fn release_leases(&mut self) {
        for key in self.leased.drain(..) {
            self.coordinator.updates.release(&key, self.lease);
        }
    }

    fn round_recorder(&self) -> Recorder<'_> {
        Recorder::of_round(&self.coordinator.context, self.trace())
    }

    /// The options of a round that begins now.
    fn round_options(&self) -> RequestOptions {
        let now = self.coordinator.context.clock.monotonic();
        RequestOptions::quorum(now, now + self.options.timeout)
    }
}

impl Drop for DistributedTransaction<'_> {
    fn drop(&mut self) {
        self.release_leases();
    }
}

/// Runs `work` for each item, concurrently within the limits of a *wave*, and returns the results in order. `bytes` is what
/// an item sends. Omits the waves after one with an error.
async fn in_waves<I, T, F: Future<Output = Result<T, Setback>>>(
    items: impl IntoIterator<Item = I>,
    bytes: impl Fn(&I) -> usize,
    work: impl Fn(I) -> F,
) -> Vec<Result<T, Setback>> {
    let (mut items, mut results) = (items.into_iter().peekable(), Vec::new());
    loop {
        let (mut wave, mut wave_bytes) = (Vec::new(), 0);
        while let Some(item) =
            items.next_if(|_| wave.len() < WAVE_KEYS_MAX && wave_bytes < WAVE_BYTES_MAX)
        {
            wave_bytes += bytes(&item);
            wave.push(item);
        }
        let first = results.len();
        // The futures are large, so they are created in their final place.
        results.extend(join_all(wave.into_iter().map(&work)).await);
        if items.peek().is_none() || results[first..].iter().any(Result::is_err) {
            return results;
        }
        // A wave on keys that only this node owns completes without waiting.
        yield_to_ready_tasks().await;
    }
}

/// The results, or else the setback that a retry is least likely to overcome.
fn all_of<T>(results: Vec<Result<T, Setback>>) -> Result<Vec<T>, Setback> {
    let rank = |setback: &&Setback| match setback {
        Setback::Leased => 0,
        Setback::Conflict => 1,
        Setback::Failed(_) => 2,
    };
    match results
        .iter()
        .filter_map(|it| it.as_ref().err())
        .max_by_key(rank)
    {
        Some(setback) => Err(setback.clone()),
        None => Ok(results.into_iter().flatten().collect()),
    }
}
