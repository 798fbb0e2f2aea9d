//! The fast path for keys that only this node owns. Requests on this path need no *exchange* (an entry in the table of
//! pending operations and replies), because there are no replies to wait for. A request takes the *general path*, with
//! an exchange, if it needs a retry, is sampled for tracing, or is *explained* (the client has asked for a report of
//! how it was executed). Consecutive local reads use this path too.

use std::{
    cell::Cell,
    sync::{Arc, RwLockReadGuard},
    time::Duration,
};

use crate::{
    clock::{Monotonic, Now},
    coordinator::{
        context::CoordinatorContext,
        read::ReadCoordinator,
        request::{Command, CommandResult, Hit, PROMPT_RECORD, RequestOptions},
    },
    key::Key,
    local_reads::Readable,
    operation::{OwnUpdate, Projection},
    store::{Applied, Body, Borrowed, Edit, Record, Value},
    telemetry::{Lookup, NonLocalCause, Op, OperationOutcome, ReplicaOp, ReplicaOutcome},
    tree::Tree,
    update::Compute,
    version::{DRIFT_MAX_MILLIS, Version},
};

/// Largest number of attempts to update a key without an exchange. After that, the update takes the general path. An
/// attempt fails if another thread changes the key at the same time.
const ATTEMPTS_MAX: usize = 4;

/// Executes consecutive requests for keys that only this node owns. While this value exists, it blocks all changes of
/// owners, so no request has to be retried because of such a change. Do not hold it across an `await`.
pub struct SingleOwner<'a> {
    pub(super) context: &'a CoordinatorContext,
    reads: &'a ReadCoordinator,
    options: RequestOptions,
    now: Now,
    owns_all: bool,
    /// Set if this only reads clean copies of keys with other owners.
    pub(super) readable: Option<Arc<Readable>>,
    /// What the metrics have not counted yet.
    hits: Cell<u64>,
    misses: Cell<u64>,
    writes: Cell<u64>,
    _changes_blocked: RwLockReadGuard<'a, ()>,
}

impl Drop for SingleOwner<'_> {
    fn drop(&mut self) {
        let CoordinatorContext {
            metrics,
            own_requests,
            ..
        } = self.context;
        let (hits, misses) = (self.hits.get(), self.misses.get());
        if self.readable.is_some() && hits + misses > 0 {
            metrics.local_reads.inc_by(hits + misses);
            self.context.reader.note_reads(hits + misses);
        }
        for (lookup, count) in [(Lookup::Hit, hits), (Lookup::Miss, misses)] {
            if count > 0 {
                metrics.lookups.get(lookup).inc_by(count);
            }
        }
        for (op, count) in [
            (ReplicaOp::Read, hits + misses),
            (ReplicaOp::Write, self.writes.get()),
        ] {
            if count > 0 {
                own_requests
                    .ended
                    .get((op, ReplicaOutcome::Ok))
                    .inc_by(count);
            }
        }
    }
}

impl SingleOwner<'_> {
    /// Executes a Get, an Exists or a Set. Returns `None` for any other command. Also returns `None` if the key has
    /// other owners or the request needs the general path.
    pub fn execute(&self, key: &Key, command: &Command) -> Option<CommandResult> {
        let Self {
            context,
            options,
            now,
            ..
        } = self;
        let local = || self.reads.single_owner_slot_at(key, || *now);
        let done = match command {
            Command::Get => {
                let done = self.reads.read_at(local()?, key, PROMPT_RECORD, *options)?;
                context.count_lookup(&done);
                done
            }
            Command::Exists => self
                .reads
                .read_at(local()?, key, Projection::Version, *options)?,
            Command::Set { value, ttl } => {
                let (body, ttl) = (Body::Value(value.clone()), context.effective_ttl(*ttl));
                self.set(key, &context.new_record(body, ttl, now.wall_millis))?
            }
            Command::Evaluate(_) | Command::Delete | Command::Update { .. } => return None,
        };
        self.note_key(key);
        Some(done)
    }

    #[inline]
    fn set(&self, key: &Key, record: &Record) -> Option<CommandResult> {
        let version = record.version;
        if !self.owns(key) || self.is_ahead(version) {
            return None;
        }
        let Applied::Stored { replaced } =
            self.context
                .store
                .write(key, record, version.stamp.millis())
        else {
            return None;
        };
        self.writes.set(self.writes.get() + 1);
        Some(CommandResult {
            found: replaced,
            version: Some(version),
            stored: 1,
            ..CommandResult::default()
        })
    }

    /// Reads keys at one instant, and lends the value of each to `visit`, in order. `visit` runs under locks of the store.
    ///
    /// Returns `None` if `visit` does, or if a key has other owners, has a large value or needs the general path. `visit` may
    /// then have seen some of the keys.
    #[inline]
    pub fn read_borrowed(
        &self,
        keys: &[Key],
        mut visit: impl FnMut(Borrowed<'_>) -> Option<()>,
    ) -> Option<()> {
        if !keys.iter().all(|key| self.may_read(key)) {
            return None;
        }
        let (context, mut hits) = (self.context, 0);
        let now_millis = context.hybrid.now(self.now.wall_millis).millis();
        context
            .store
            .read_borrowed(keys, now_millis, self.readable.is_some(), |found| {
                if found.version().is_some_and(|it| self.is_ahead(it)) {
                    return None;
                }
                hits += u64::from(found.value().is_some());
                visit(found)
            })?;
        self.has_permits().then_some(())?;
        self.hits.set(self.hits.get() + hits);
        self.misses
            .set(self.misses.get() + keys.len() as u64 - hits);
        keys.iter().for_each(|key| self.note_key(key));
        Some(())
    }

    /// Reads the own copy of a key with any kind of value. Returns `None` if the key needs the general path.
    pub fn read_copy(&self, key: &Key) -> Option<Option<Hit>> {
        let (observed, hit) = self.read(key, false)?;
        if observed.version.is_some_and(|it| self.is_ahead(it)) || !self.has_permits() {
            return None;
        }
        let count = if hit.is_some() {
            &self.hits
        } else {
            &self.misses
        };
        count.set(count.get() + 1);
        Some(hit)
    }

    /// Reads the clean copies of keys at one instant, with any kind of value. Returns `None` if a key needs a quorum read.
    pub fn read_clean_copies(&self, keys: &[Key]) -> Option<Vec<CommandResult>> {
        let (context, readable) = (self.context, self.readable.as_ref()?);
        let options = RequestOptions {
            accepts_local: true,
            ..self.options
        };
        let read = |key: &Key| {
            readable.has(key).then_some(())?;
            let done = self
                .reads
                .read_locally(key, Projection::Record, options, false);
            done.ok()
        };
        let reads: Vec<_> = keys.iter().map(read).collect::<Option<_>>()?;
        let versions = keys.iter().zip(&reads).map(|(key, it)| (key, it.version));
        let now_millis = context.hybrid.now(self.now.wall_millis).millis();
        context.store.check_clean(versions, now_millis).ok()?;
        self.has_permits().then_some(reads)
    }

    /// Counts a result of [`Self::read_clean_copies`] that a client gets.
    pub fn count_copy(&self, key: &Key, is_hit: bool) {
        let count = if is_hit { &self.hits } else { &self.misses };
        count.set(count.get() + 1);
        self.note_key(key);
    }

    /// Whether the permits of local reads still run. Ask after the copies were read.
    #[inline]
    pub(super) fn has_permits(&self) -> bool {
        (self.readable.as_ref()).is_none_or(|it| it.is_valid_at(self.context.clock.boottime()))
    }

    #[inline]
    pub(super) fn may_read(&self, key: &Key) -> bool {
        match &self.readable {
            Some(readable) => self.context.may_read_locally(readable, key, self.now),
            None => self.owns(key),
        }
    }

    /// Counts a key that a local read of several keys has found.
    pub(super) fn count_local_read(&self) {
        self.context.metrics.local_reads.inc();
        self.context.reader.note_reads(1);
    }

    /// Whether a version is too far ahead of this node's clock. The general path reports that.
    pub(super) const fn is_ahead(&self, version: Version) -> bool {
        version.stamp.millis() > self.now.wall_millis.saturating_add(DRIFT_MAX_MILLIS)
    }

    /// Updates a key with a function of its value. Returns `None` if the key has other owners, or if the update needs
    /// the general path.
    pub fn update(&self, key: &Key, compute: Compute<'_>) -> Option<()> {
        let context = self.context;
        self.owns(key).then_some(())?;
        (0..ATTEMPTS_MAX).find(|_| {
            context.transport.update_own(OwnUpdate {
                key,
                compute: &mut *compute,
                version: context.version_at(self.now.wall_millis),
                limits: context.value_limits,
            })
        })?;
        self.note_key(key);
        Some(())
    }

    /// Changes the key's tree in place, by at most `growth_bytes`. `change` gets the tree, its expiry and the present
    /// hybrid time. Returns `None` without calling it if the key needs [`Self::update`].
    pub fn edit(
        &self,
        key: &Key,
        growth_bytes: usize,
        change: &mut dyn FnMut(Tree, Option<u64>, u64) -> Tree,
    ) -> Option<()> {
        let context = self.context;
        self.owns(key).then_some(())?;
        let edit = Edit {
            version: &|| context.version_at(self.now.wall_millis),
            growth_bytes,
            change,
        };
        context.store.edit(key, edit).then(|| self.note_key(key))
    }

    /// Replaces a small value by one of the same size, which `change` computes under a lock of the store. Returns `None`
    /// without a change if the key needs [`Self::update`].
    pub fn rewrite(&self, key: &Key, change: impl FnOnce(&[u8]) -> Option<Value>) -> Option<()> {
        let context = self.context;
        let version = || context.version_at(self.now.wall_millis);
        (self.owns(key) && context.store.rewrite(key, version, change)).then(|| {
            self.writes.set(self.writes.get() + 1);
            self.note_key(key);
        })
    }

    pub(super) const fn wall_millis(&self) -> u64 {
        self.now.wall_millis
    }

    /// Whether this node is the only owner of a key, and has no fence for it.
    #[inline]
    pub(super) fn owns(&self, key: &Key) -> bool {
        self.owns_all || self.context.is_single_owner(key) && !self.context.fences.has(key)
    }

    /// The time at which this `SingleOwner` was created.
    pub const fn began(&self) -> Monotonic {
        self.now.monotonic
    }

    /// The time since this `SingleOwner` was created.
    pub fn taken(&self) -> Duration {
        let now = self.context.clock.monotonic();
        now.saturating_sub(self.now.monotonic)
    }

    #[inline]
    pub(super) fn note_key(&self, key: &Key) {
        self.context.note_request(key, self.options.deadline);
    }

    /// Records the metrics of `count` successful requests that took `taken` each.
    pub fn count(&self, op: Op, count: u64, taken: Duration) {
        let outcome = OperationOutcome::Ok;
        self.context.count_many(op, outcome, count, taken);
    }
}

/// Decides whether requests can use this node's store without an exchange, and gives them a [`SingleOwner`].
pub struct FastPath {
    context: Arc<CoordinatorContext>,
    reads: Arc<ReadCoordinator>,
}

impl FastPath {
    pub(super) fn new(
        context: &Arc<CoordinatorContext>,
        reads: &Arc<ReadCoordinator>,
    ) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::clone(context),
            reads: Arc::clone(reads),
        })
    }

    /// Returns a `SingleOwner` that executes requests with these options. Returns `None` if `first`, the key of the
    /// first request, has other owners, if the deadline has passed, or if the log fails.
    pub fn single_owner(&self, first: &Key, options: RequestOptions) -> Option<SingleOwner<'_>> {
        let slots = &self.context.map.snapshot;
        if !slots.is_single_owner_of_all() && !self.context.is_single_owner(first)
            || self.context.wal.has_failure()
        {
            return None;
        }
        let (now, changes_blocked) = (self.context.clock.now(), slots.block_changes());
        (now.monotonic < options.deadline).then(|| SingleOwner {
            context: &self.context,
            reads: &self.reads,
            options,
            now,
            owns_all: slots.is_single_owner_of_all() && self.context.fences.len() == 0,
            readable: None,
            hits: Cell::new(0),
            misses: Cell::new(0),
            writes: Cell::new(0),
            _changes_blocked: changes_blocked,
        })
    }

    /// Whether this node may have permits for local reads.
    #[inline]
    pub fn may_read_locally(&self) -> bool {
        self.context.reader.is_reading()
    }

    /// Counts a read that permits could have made local, so that this node asks for them.
    pub fn note_demand(&self, key: &Key) {
        let snapshot = self.context.map.snapshot.load();
        let slot = snapshot.slot(key);
        if snapshot.is_full(slot) && !snapshot.has_single_owner(slot) {
            self.context.reader.note_reads(1);
        }
    }

    /// Counts the keys that a transaction reads from quorums. Returns the cause, or `None` if no key has other owners.
    pub fn count_quorum_reads<'k>(
        &self,
        keys: impl Iterator<Item = &'k Key>,
        accepts_local: bool,
    ) -> Option<NonLocalCause> {
        let count = keys.filter(|it| !self.context.is_single_owner(it)).count();
        let cause = match accepts_local {
            true => NonLocalCause::SeveralKeys,
            false => NonLocalCause::Requested,
        };
        (self.context.metrics.nonlocal_reads.get(cause)).inc_by(count as u64);
        (count > 0).then_some(cause)
    }

    /// Like [`Self::single_owner`], but the result only reads, and answers from the clean copies of keys that have other owners.
    /// Returns `None` if this node has too few permits for `first`.
    pub fn local_reader(&self, first: &Key, options: RequestOptions) -> Option<SingleOwner<'_>> {
        let context = &*self.context;
        let readable = Arc::clone(
            context
                .reader
                .readable()
                .as_ref()
                .filter(|it| it.has(first))?,
        );
        let (changes_blocked, now) = (context.map.snapshot.block_changes(), context.clock.now());
        let is_usable = now.monotonic < options.deadline
            && context.map.snapshot.is_published(&readable.snapshot);
        is_usable.then(|| SingleOwner {
            context,
            reads: &self.reads,
            options,
            now,
            owns_all: false,
            readable: Some(readable),
            hits: Cell::new(0),
            misses: Cell::new(0),
            writes: Cell::new(0),
            _changes_blocked: changes_blocked,
        })
    }
}
