//! The owner's part of a request: checks the slot's configuration, the deadline and the sender's clock, then applies
//! the operation to the store.
//!
//! Synchronous, so that the task of a peer connection can answer a batch of operations without waiting.
//!
//! A slot's *root* identifies the origin of its data. It changes when the slot is declared lost. Nodes reject records
//! of another root than their own. `docs/glossary.md` defines the other terms, such as
//! full owner, ghost and promise.

pub mod chains;
mod failed_log;
mod local_reads;
mod proposals;
mod reads;
mod survey;
pub mod write_pause;

use std::sync::Arc;

use bytes::Bytes;

use self::{chains::Chains, write_pause::WritePause};
use crate::{
    clock::{Clock, Now},
    envelope::is_envelope,
    intent::Outline,
    intent::{Intent, Outcome},
    key::{Database, Key, Slot},
    local_reads::{Grantor, Reader},
    operation::{
        Failure, Kind, Lease, NoteQuery, Operation, OperationReply, Origin, OwnUpdate, Projection,
        ReadReply, RecordReply, Substitute, WriteReply,
    },
    patch::with_delta,
    receipts::Note,
    ring::{slot::Vote, slot_snapshot::PublishedSlots},
    staging::{Purpose, Staging, StagingLimits, Wanted},
    store::{
        Absence, Applied, Eviction, Fingerprint, Inventory, Lookup, NotPromised, Prefetch, Record,
        Remnants, ScanPage, Sender, SlotSet, Store, ValuesDigest,
    },
    telemetry::traces::{KeyValue, Tracer},
    trace::TraceParent,
    update::{DecodeFunction, State, ValueLimits},
    version::{DRIFT_MAX_MILLIS, HybridClock, Version},
    wal::Wal,
};

/// Maximum size in bytes of a function's reply that an owner returns.
///
/// A *function* is a computation on the value, such as a Redis command, that a read asks the owner to execute. If the
/// reply is larger, the owner returns only the version, and the coordinator fetches the value and executes the function
/// itself. A coordinator limits the number of such fetches in flight (`LARGE_READS_MAX`).
const FUNCTION_REPLY_BYTES_MAX: usize = 64 * 1024;
/// Largest reply of a function that an owner returns for a tree that travels by reference, in bytes. If the reply is
/// larger, the coordinator fetches the tree.
const TREE_REPLY_BYTES_MAX: usize = 1024 * 1024;

/// Applies operations to a node's store.
pub struct Replica {
    store: Arc<Store>,
    clock: Arc<HybridClock>,
    snapshot: Arc<PublishedSlots>,
    tracer: Tracer,
    decode_function: DecodeFunction,
    /// Passed to the functions that reads include.
    limits: ValueLimits,
    staging: Arc<Staging>,
    chains: Arc<Chains>,
    grantor: Arc<Grantor>,
    reader: Arc<Reader>,
    /// `None` if the replica reports no local answers.
    timer: Option<Arc<dyn Clock>>,
    write_pause: Arc<WritePause>,
    wal: Wal,
}

impl Replica {
    /// Creates the replica of a node.
    #[must_use]
    pub fn new(store: Arc<Store>, clock: Arc<HybridClock>, snapshot: Arc<PublishedSlots>) -> Self {
        Self {
            staging: Arc::new(Staging::new(Arc::clone(&store), StagingLimits::default())),
            grantor: Arc::new(Grantor::new(&store, &clock, &snapshot)),
            reader: Arc::new(Reader::new(store.slots())),
            timer: None,
            store,
            clock,
            snapshot,
            tracer: Tracer::off(),
            decode_function: |_| None,
            limits: ValueLimits::default(),
            chains: Arc::default(),
            write_pause: Arc::default(),
            wal: Wal::default(),
        }
    }

    /// Lets the replica execute the functions that reads include. By default, the replica ignores these functions, and
    /// returns only the version of a large value.
    #[must_use]
    pub fn with_functions(self, decode_function: DecodeFunction, limits: ValueLimits) -> Self {
        Self {
            decode_function,
            limits,
            ..self
        }
    }

    /// Lets the replica refuse changes while this log cannot take them.
    #[must_use]
    pub fn with_wal(self, wal: Wal) -> Self {
        Self { wal, ..self }
    }

    #[must_use]
    pub fn with_staging_limits(self, limits: StagingLimits) -> Self {
        let staging = Arc::new(Staging::new(Arc::clone(&self.store), limits));
        Self { staging, ..self }
    }

    #[inline]
    pub const fn staging(&self) -> &Arc<Staging> {
        &self.staging
    }

    #[inline]
    pub fn write_pause(&self) -> &WritePause {
        &self.write_pause
    }

    pub const fn chains(&self) -> &Arc<Chains> {
        &self.chains
    }

    pub const fn grantor(&self) -> &Arc<Grantor> {
        &self.grantor
    }

    pub const fn reader(&self) -> &Arc<Reader> {
        &self.reader
    }

    /// Lets the replica report which reads it could answer locally. It checks its permits with this clock.
    #[must_use]
    pub fn with_local_answers(self, clock: Arc<dyn Clock>) -> Self {
        Self {
            timer: Some(clock),
            ..self
        }
    }

    /// Adds spans for sampled requests.
    #[must_use]
    pub fn traced(self, tracer: Tracer) -> Self {
        Self { tracer, ..self }
    }

    /// Prefetches slots and entries into the CPU cache before a batch of calls to [`handle`](Self::handle).
    pub fn prefetch<'a>(&self, operations: impl Iterator<Item = &'a Operation> + Clone) {
        self.snapshot
            .prefetch(operations.clone().map(|operation| operation.slot));
        let keys = operations.filter_map(|operation| operation.kind.key());
        self.store.prefetch(keys, Prefetch::Write);
    }

    pub fn handle(&self, operation: &Operation, now: Now) -> OperationReply {
        match &operation.trace {
            None => self.execute(operation, now),
            Some(parent) => self.execute_traced(operation, parent, now),
        }
    }

    fn execute_traced(
        &self,
        operation: &Operation,
        parent: &TraceParent,
        now: Now,
    ) -> OperationReply {
        let (name, verb, key) = match &operation.kind {
            Kind::Write { key, .. } => ("replica.write", "write", key),
            Kind::Read { key, .. } => ("replica.read", "read", key),
            Kind::Transaction(proposal) => match proposal.keys.first() {
                Some(first) => ("replica.write", "write", &first.key),
                None => return self.execute(operation, now),
            },
            Kind::Reads { .. }
            | Kind::Updates(_)
            | Kind::UpdateResults(_)
            | Kind::NoteQuery(_)
            | Kind::Sequence(_)
            | Kind::Permit(_) => {
                return self.execute(operation, now);
            }
        };
        let span = self.tracer.begin_operation(name, parent);
        let reply = self.execute(operation, now);
        if let Some(mut span) = span {
            let outcome = outcome(&reply);
            span.note([
                KeyValue::new("db.system.name", "shard-cache"),
                KeyValue::new("db.operation.name", verb),
                KeyValue::new("shard_cache.key_hash", format!("{:016x}", key.hash())),
                KeyValue::new("shard_cache.slot", i64::from(operation.slot.0)),
                KeyValue::new(
                    "shard_cache.replica.outcome",
                    outcome.unwrap_or_else(|failure| failure),
                ),
            ]);
            match outcome {
                Ok(_) => span.succeed(),
                Err(failure) => span.fail(failure),
            }
        }
        reply
    }

    #[inline]
    fn execute(&self, operation: &Operation, now: Now) -> OperationReply {
        if let Some(refusal) = self.chains.refusal(operation, now.monotonic) {
            return refusal;
        }
        let held = match self.chains.hold_proposal(operation, now.monotonic) {
            Ok(held) => held,
            Err(refusal) => return refusal,
        };
        let mut reply = match self.wal.check_writable() {
            Ok(()) => self.apply(operation, now),
            Err(_) => self.execute_without_log(operation, now),
        };
        self.chains.note(operation, &reply);
        if let Some(chain) = held {
            self.after_held_proposal(chain, &reply);
        }
        self.complete_votes(operation, &mut reply, now);
        reply
    }

    fn apply(&self, operation: &Operation, now: Now) -> OperationReply {
        let wall_millis = now.wall_millis;
        if operation.deadline <= now.monotonic {
            return OperationReply::Failed(Failure::Expired);
        }
        // Blocks changes of the slot's configuration during a round of an atomic update. Otherwise another node could
        // copy the slot between the check of the configuration (`vote`) and the access to the store, and would miss the
        // promise or the record.
        let _changes_blocked = operation
            .kind
            .is_round()
            .then(|| self.snapshot.block_changes());
        let configuration = operation.configuration;
        let vote = self.snapshot.vote(operation.slot, configuration);
        let reply = match &operation.kind {
            Kind::Write {
                key,
                record,
                substitute,
                receipts,
                base: Some(base),
                ..
            } => {
                return match (vote, receipts) {
                    (Some(vote), Some(list)) => {
                        let proposed = proposals::ProposedUpdate {
                            record,
                            substitute: substitute.as_deref(),
                            base,
                            list,
                        };
                        self.accept_proposal(key, proposed, vote, wall_millis)
                    }
                    _ => OperationReply::Failed(Failure::WrongConfig),
                };
            }
            Kind::Transaction(proposal) => return self.accept_transaction(proposal, wall_millis),
            Kind::Write {
                key,
                record,
                origin,
                substitute,
                receipts,
                base: None,
            } => {
                if let Err(failure) = self.admit(record.version, wall_millis) {
                    return OperationReply::Failed(failure);
                }
                let now_millis = self.clock.now(wall_millis).millis();
                let constructed = substitute
                    .as_ref()
                    .map(|it| self.construct(key, record, it));
                let record = match (&constructed, substitute) {
                    (Some(Some(constructed)), _) => constructed,
                    (Some(None), Some(substitute)) => {
                        return self.reply_without_value(
                            operation,
                            key,
                            record.version,
                            (*origin, receipts.as_ref()),
                            substitute,
                            now_millis,
                        );
                    }
                    _ => record,
                };
                let sender = (*origin, receipts.as_ref());
                match self.store_write(operation, key, record, sender, vote, now_millis) {
                    Ok(reply) => reply,
                    Err(failure) => return OperationReply::Failed(failure),
                }
            }
            Kind::Read {
                key,
                projection,
                is_explained,
                is_peek,
                avoids_transactions,
                accepts_local: _,
                ballot,
                wants_receipts,
                function,
                lease,
            } => {
                let now_millis = self.clock.now(wall_millis).millis();
                let Some(vote) = vote else {
                    // Leases and reservations outlast a configuration, and would block the key until they expire.
                    if let Some(lease) = lease.as_ref().filter(|it| it.is_released) {
                        self.store.release(key, lease.holder, now_millis);
                    }
                    return OperationReply::Failed(Failure::WrongConfig);
                };
                let mut reply = match (ballot, lease, function) {
                    (None, None, function) => {
                        let function = function.as_deref();
                        self.read_plain(key, *projection, *is_peek, function, now_millis, vote)
                    }
                    (None, Some(lease), _) => {
                        self.lease(key, **lease, *projection, now_millis, vote)
                    }
                    (Some(ballot), lease, _) => {
                        // A round blocks changes of the configuration, so it needs no second check.
                        return self.promise(
                            key,
                            (*ballot, *wants_receipts),
                            lease.as_deref(),
                            *projection,
                            wall_millis,
                            vote,
                        );
                    }
                };
                // An owner that is not full does not know what transactions have done on the earlier owners.
                if *avoids_transactions && (!vote.is_full || self.store.has_recent_transaction(key))
                {
                    reply = ReadReply::Failed(Failure::Leased);
                }
                if let (ReadReply::Miss { cause, .. }, true) = (&mut reply, *is_explained) {
                    *cause = self.store.miss_cause(key, now_millis);
                }
                OperationReply::Read(reply)
            }
            Kind::Reads {
                reads,
                avoids_transactions,
                ..
            } => {
                return OperationReply::Reads(self.read_all(reads, *avoids_transactions, now));
            }
            Kind::NoteQuery(query) => match vote {
                Some(vote) => OperationReply::Read(self.note_reply(query, vote)),
                None => OperationReply::Failed(Failure::WrongConfig),
            },
            // These operations are for coordinators and never reach a replica.
            Kind::Updates(_) | Kind::UpdateResults(_) | Kind::Sequence(_) | Kind::Permit(_) => {
                return OperationReply::Failed(Failure::Broken);
            }
        };
        if self.snapshot.is_current(operation.slot, configuration) {
            return reply;
        }
        self.reply_after_change(operation)
    }

    /// Stores a write without a base. After an error, the write does not count towards a quorum.
    #[inline]
    fn store_write(
        &self,
        operation: &Operation,
        key: &Key,
        record: &Record,
        sender: Sender<'_>,
        vote: Option<Vote>,
        now_millis: u64,
    ) -> Result<OperationReply, Failure> {
        let (origin, _) = sender;
        let Some(vote) = vote else {
            self.store_without_vote(operation, key, record, origin, now_millis);
            return Err(Failure::WrongConfig);
        };
        if !vote.is_full && origin == Origin::Proposal && self.is_single_owner(operation.slot) {
            // The coordinator must repeat the write, and could not tell whether a client has seen this attempt.
            return Err(Failure::WrongConfig);
        }
        let applied = self.store.receive(key, record, sender, now_millis);
        Ok(write_reply(applied, vote))
    }

    /// Handles a write whose configuration this node does not share. It still stores a client's write if the slot has the
    /// same root on both nodes. It does not store the result of an atomic update, because in the present configuration
    /// another coordinator may have settled the key without this result.
    #[cold]
    fn store_without_vote(
        &self,
        operation: &Operation,
        key: &Key,
        record: &Record,
        origin: Origin,
        now_millis: u64,
    ) {
        if origin == Origin::Client
            && self.snapshot.root(operation.slot) == Some(operation.configuration.root)
        {
            // A merge may exceed the limits of a store that does not evict all values. A client's write
            // must not, because no owner may have accepted it.
            if self.store.eviction() != Eviction::All {
                self.store.write(key, record, now_millis);
            } else {
                self.store.merge(key, record.clone(), now_millis);
            }
            self.discard_if_root_changed(operation, key, record);
        }
    }

    /// Answers a read that has neither a ballot nor a lease.
    #[inline]
    fn read_plain(
        &self,
        key: &Key,
        projection: Projection,
        is_peek: bool,
        function: Option<&Bytes>,
        now_millis: u64,
        vote: Vote,
    ) -> ReadReply {
        let found = if is_peek {
            self.store.read_without_access(key, now_millis)
        } else if function.is_none() && projection == Projection::Version {
            self.store.read_version(key, now_millis)
        } else {
            self.store.read(key, now_millis)
        };
        match function {
            Some(function) => self.evaluate(found, function, projection, now_millis, vote),
            None => read_reply(found, projection, vote),
        }
    }

    /// Answers an operation during which the slot's configuration has changed. Another node may have copied the slot
    /// without the record, so the answer must not count.
    #[cold]
    fn reply_after_change(&self, operation: &Operation) -> OperationReply {
        if let Kind::Write {
            key,
            record,
            origin,
            ..
        } = &operation.kind
        {
            self.discard_if_root_changed(operation, key, record);
            // To a proposal, `WrongConfig` means that nothing was stored.
            if matches!(origin, Origin::Proposal | Origin::Chained) {
                return OperationReply::Failed(Failure::Broken);
            }
        }
        OperationReply::Failed(Failure::WrongConfig)
    }

    #[cold]
    fn is_single_owner(&self, slot: Slot) -> bool {
        self.snapshot
            .configuration(slot)
            .is_some_and(|it| it.single_owner().is_some())
    }

    fn note_reply(&self, query: &NoteQuery, vote: Vote) -> ReadReply {
        let found = match self.store.note_of(&query.key, query.version, query.after) {
            Note::Present => Lookup::Hit(Record::ghost(query.version)),
            Note::Absent => Lookup::Miss(Absence::Untraced),
            Note::Forgotten => Lookup::Miss(Absence::Unsure(query.version)),
            Note::Pending => Lookup::InDoubt,
        };
        read_reply(found, Projection::Version, vote)
    }

    /// Returns `record` with the value that the substitute stands for. `None` if this node cannot construct it.
    fn construct(&self, key: &Key, record: &Record, substitute: &Substitute) -> Option<Record> {
        match substitute {
            Substitute::Patch(patch) | Substitute::BarePatch(patch) => {
                self.staging.construct_patched(key, record, patch)
            }
            Substitute::Reference(_) => {
                let mut staged = self.staging.construct(key, record.version)?;
                staged.set_retention(record.retention());
                Some(staged)
            }
            Substitute::Delta(delta) => {
                let base = self.store.held_value(key, Some(delta.base))?;
                Some(record.with_contents(match delta.changes.is_empty() {
                    true => Intent::of(base.value()?)?.resolved(Outcome::Committed)?.0,
                    false => with_delta(base.value()?, &delta.changes)?,
                }))
            }
        }
    }

    /// Answers a write whose value this node lacks. If the value is newer than the stored one, fetches it even if a
    /// promise rejects the write, because the next patch needs it.
    #[cold]
    fn reply_without_value(
        &self,
        operation: &Operation,
        key: &Key,
        version: Version,
        sender: Sender<'_>,
        substitute: &Substitute,
        now_millis: u64,
    ) -> OperationReply {
        let Some(vote) = self.snapshot.vote(operation.slot, operation.configuration) else {
            return OperationReply::Failed(Failure::WrongConfig);
        };
        let verdict = self.store.receive_version(key, version, sender, now_millis);
        let is_newer = verdict.is_none() || self.store.newest_version(key) < Some(version);
        match (substitute, verdict) {
            (Substitute::Reference(source), _) if is_newer => drop(self.staging.want(Wanted {
                key: key.clone(),
                version,
                source: *source,
                purpose: Purpose::Write,
            })),
            // The sender continues with a reference.
            (Substitute::Patch(_), Some(_)) if is_newer => {
                return OperationReply::Failed(Failure::NoBase);
            }
            _ => {}
        }
        verdict.map_or(OperationReply::Failed(Failure::NoBase), |it| {
            write_reply(it, vote)
        })
    }

    /// Answers a read. If the value is larger than `projection` allows a reply to contain, returns the version and the
    /// reply of `function` instead of the value.
    fn evaluate(
        &self,
        found: Lookup,
        function: &Bytes,
        projection: Projection,
        now_millis: u64,
        vote: Vote,
    ) -> ReadReply {
        if let Lookup::Hit(record) = &found
            && !projection.includes(record)
            && let Some(opened) = record.opened()
            && let Some(function) = (self.decode_function)(function)
            // Computing a long reply would hold up the link.
            && (self.staging.large_tree(record)).is_none_or(|it| function.listed_bytes(it) <= TREE_REPLY_BYTES_MAX)
        {
            let state = State {
                current: Some(&opened),
                newest: Some(record.version),
                mark_millis: 0,
                now_millis,
                limits: self.limits,
            };
            let reply = function.apply(&state.input()).reply;
            let for_tree = self
                .staging
                .large_tree(record)
                .map_or(0, |_| TREE_REPLY_BYTES_MAX);
            if reply.len() <= FUNCTION_REPLY_BYTES_MAX.max(for_tree) {
                let held = RecordReply::Evaluated(record.version, reply);
                return ReadReply::Holds { held, vote };
            }
        }
        read_reply(found, projection, vote)
    }

    /// Executes an atomic update directly in the store: computes the key's new value from the current one, and stores
    /// it.
    ///
    /// Returns `false` and changes nothing if another request changes the key at the same time, if the key is leased, is in
    /// doubt or has an envelope, or if the store rejects the new record. The caller must then run the update's normal prepare and
    /// accept rounds.
    ///
    /// Call this only if this node is both the coordinator and the only owner of the key. The caller must block changes
    /// of slot configurations during the call.
    pub fn update(&self, update: OwnUpdate<'_>) -> bool {
        let OwnUpdate {
            key,
            compute,
            version,
            limits,
        } = update;
        let now_millis = version.stamp.millis();
        let (current, newest, mark) = match self.store.read(key, now_millis) {
            Lookup::Hit(record) if record.value().is_some_and(is_envelope) => return false,
            Lookup::Hit(record) => {
                let newest = record.version;
                (Some(record), Some(newest), None)
            }
            Lookup::Miss(absence) => (None, absence.known(), absence.mark()),
            Lookup::Intent(_) | Lookup::InDoubt => return false,
        };
        let state = State {
            current: current.as_ref(),
            newest,
            mark_millis: mark.map_or(0, |it| it.stamp.millis()),
            now_millis,
            limits,
        };
        let Some(new) = compute(&state.input()) else {
            return true;
        };
        let record = new.into_record(version);
        let applied = self.store.replace(key, &record, newest, now_millis);
        matches!(applied, Applied::Stored { .. })
    }

    /// Removes a record that was just stored, if its slot no longer has the root that `operation` names.
    fn discard_if_root_changed(&self, operation: &Operation, key: &Key, record: &Record) {
        if self.snapshot.root(operation.slot) != Some(operation.configuration.root) {
            self.store.discard(key, record.version);
        }
    }

    /// The time of this node's hybrid logical clock, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn now_millis(&self, now: Now) -> u64 {
        self.clock.now(now.wall_millis).millis()
    }

    /// Merges records from hints. The higher version wins, whatever the slot's configuration is.
    /// `root_of` returns the root of a slot on the sending node. Records are left out if their slot has another root on
    /// this node, or none yet.
    pub fn merge(
        &self,
        root_of: impl Fn(Slot) -> Option<u64>,
        records: Vec<(Key, Record)>,
        now: Now,
    ) -> MergeResult {
        self.merge_with(Store::merge, root_of, records, now)
    }

    /// Merges the records that this node pulls from another node to become a full owner of their slot. See
    /// [`Store::take_over`].
    pub fn take_over(
        &self,
        root_of: impl Fn(Slot) -> Option<u64>,
        records: Vec<(Key, Record)>,
        now: Now,
    ) -> MergeResult {
        self.merge_with(Store::take_over, root_of, records, now)
    }

    /// Like [`Self::merge`], for a page of anti-entropy.
    pub fn merge_page(
        &self,
        root_of: impl Fn(Slot) -> Option<u64>,
        records: Vec<(Key, Record)>,
        page: &Remnants,
        now: Now,
    ) -> MergeResult {
        let apply = |store: &Store, key: &Key, record, now_millis| {
            store.merge_from(page, key, &record, now_millis)
        };
        self.merge_with(apply, root_of, records, now)
    }

    /// Like [`Self::take_over`], but the popular values of the page evict other values.
    pub fn take_over_page(
        &self,
        root_of: impl Fn(Slot) -> Option<u64>,
        records: Vec<(Key, Record)>,
        page: &Remnants,
        now: Now,
    ) -> MergeResult {
        let apply = |store: &Store, key: &Key, record, now_millis| {
            store.take_over_from(page, key, &record, now_millis)
        };
        let merged = self.merge_with(apply, root_of, records, now);
        for count in &page.counts {
            self.store.adopt_count(*count);
        }
        merged
    }

    fn merge_with(
        &self,
        apply: impl Fn(&Store, &Key, Record, u64) -> Applied,
        root_of: impl Fn(Slot) -> Option<u64>,
        records: Vec<(Key, Record)>,
        now: Now,
    ) -> MergeResult {
        let snapshot = self.snapshot.load();
        let mut merged = MergeResult::default();
        for (index, (key, record)) in records.into_iter().enumerate() {
            let slot = snapshot.slot(&key);
            let root = root_of(slot);
            if root.is_none() || snapshot.root(slot) != root {
                merged.foreign.push(index);
                continue;
            }
            if self.admit(record.version, now.wall_millis).is_err() {
                merged.refused.push(RefusedRecord { index, key, record });
                continue;
            }
            let version = record.version;
            // Reads the time after `admit` has advanced the clock to the record's version, so that an expired record
            // becomes a ghost at once.
            let now_millis = self.clock.now(now.wall_millis).millis();
            let is_live = record.is_live(now_millis);
            let is_protected =
                (record.value()).is_some_and(|it| self.store.protects(&key, it, record.expires_at));
            let applied = apply(&self.store, &key, record, now_millis);
            if let Applied::Promised { .. } = applied {
                merged.promised.push(index);
                merged.promised_slots.insert(slot);
            } else if self.snapshot.root(slot) == root {
                merged.taken += 1;
                merged.stored += u64::from(matches!(applied, Applied::Stored { .. }));
                if is_live && applied == Applied::BelowMark {
                    merged.below_mark.push((key, is_protected));
                }
            } else {
                self.store.discard(&key, version);
                merged.foreign.push(index);
            }
        }
        merged
    }

    /// Merges another node's ghosts, floors, marks and promises, but only for slots that have the same root on both
    /// nodes. Returns how many of them were left out because their versions are too far ahead of the local clock.
    pub fn take_remnants(
        &self,
        root_of: impl Fn(Slot) -> Option<u64>,
        remnants: &Remnants,
        now: Now,
    ) -> usize {
        let latest = now.wall_millis.saturating_add(DRIFT_MAX_MILLIS);
        let is_ahead = |version: Version| version.stamp.millis() > latest;
        let snapshot = self.snapshot.load();
        let is_taken = |slot: Slot, version: Version| {
            let root = root_of(slot);
            root.is_some() && snapshot.root(slot) == root && !is_ahead(version)
        };
        // This node adopts another owner's promises only for slots of which this node is not a full owner yet.
        let is_bound = |slot: Slot| !snapshot.is_full(slot);
        self.store.take_remnants(remnants, is_taken, is_bound);
        // The clock must advance to all acknowledged versions, even if only a ghost is left of the value.
        if let Some(newest) = remnants.versions().filter(|it| !is_ahead(*it)).max() {
            let _within_bounds = self.admit(newest, now.wall_millis);
        }
        remnants.versions().filter(|it| is_ahead(*it)).count()
    }

    /// Whether any of these slots has the same root on this node as on another node. `root_of` returns that node's root
    /// of a slot.
    pub fn shares_root(&self, slots: &SlotSet, root_of: impl Fn(Slot) -> Option<u64>) -> bool {
        let snapshot = self.snapshot.load();
        let mut roots = slots
            .iter()
            .map(|slot| (snapshot.root(slot), root_of(slot)));
        roots.any(|(own, root)| own.is_some() && own == root)
    }

    /// Applies another node's flushes, except those whose versions are too far ahead of the local clock.
    pub fn take_flushed(&self, flushed: &[(Database, Version)], now: Now) {
        let flushed = flushed.iter().copied();
        let admitted = flushed.filter(|(_, version)| self.admit(*version, now.wall_millis).is_ok());
        let admitted: Vec<_> = admitted.collect();
        if !admitted.is_empty() {
            self.store.flush(&admitted);
        }
    }

    /// Returns a page of the records of some slots. See [`Store::scan`].
    pub fn scan(
        &self,
        slots: &SlotSet,
        cursor: u64,
        bytes_max: usize,
        held: &Inventory,
        now: Now,
    ) -> ScanPage {
        let now_millis = self.clock.now(now.wall_millis).millis();
        self.store.scan(slots, cursor, bytes_max, held, now_millis)
    }

    /// Returns the digest of a slot's data, if this node is a full owner of the slot and the slot has this root.
    #[must_use]
    pub fn fingerprint_of(&self, slot: Slot, root: u64) -> Option<Fingerprint> {
        let snapshot = self.snapshot.load();
        let is_comparable = snapshot.is_full(slot) && snapshot.root(slot) == Some(root);
        is_comparable.then(|| self.store.fingerprint(slot))
    }

    /// Whether a slot needs no repair from or to another owner, although their tombstones may differ.
    #[must_use]
    pub fn has_same_values(&self, slot: Slot, theirs: ValuesDigest) -> bool {
        self.store.values_digest(slot).agrees_with(theirs)
    }

    /// The number of this node's entries if it evicts, or has evicted. Otherwise 0.
    #[must_use]
    pub fn evicts_at_entries(&self) -> u64 {
        let stats = self.store.stats();
        match stats.evictions_capacity + stats.evictions_memory > 0
            || self.store.is_about_to_evict()
        {
            true => stats.entries.max(1) as u64,
            false => 0,
        }
    }

    /// The version up to which this node acknowledges no more writes.
    #[must_use]
    pub fn seal(&self) -> Option<Version> {
        self.store.seal()
    }

    /// Adopts the seal of a node whose slots this node may take over. Ignores a seal that is too far ahead of the local
    /// clock, because this node could not write above it.
    pub fn adopt_seal(&self, seal: Version, now: Now) {
        if self.store.seal() < Some(seal) && self.admit(seal, now.wall_millis).is_ok() {
            self.store.raise_seal(seal);
        }
    }

    /// Executes the prepare round of an update. Only a full owner promises. An owner that is not full may lack an
    /// acknowledged write, and the update would be computed without that write.
    fn promise(
        &self,
        key: &Key,
        ballot: (Version, bool),
        lease: Option<&Lease>,
        projection: Projection,
        wall_millis: u64,
        vote: Vote,
    ) -> OperationReply {
        if !vote.is_full {
            return OperationReply::Read(ReadReply::Failed(Failure::NotFull));
        }
        if let Err(failure) = self.admit(ballot.0, wall_millis) {
            return OperationReply::Read(ReadReply::Failed(failure));
        }
        let now_millis = self.clock.now(wall_millis).millis();
        let holder = lease.map(|it| it.holder);
        let promised = match lease.filter(|it| it.locks) {
            Some(lease) => self.store.lock_for(lease.holder, key, ballot, now_millis),
            None => self.store.promise_to(holder, key, ballot, now_millis),
        };
        let (found, list) = match promised {
            Ok(promised) => promised,
            Err(reason) => return OperationReply::Read(refusal(reason)),
        };
        let reply = match holder {
            Some(_) => transaction_reply(found, projection, vote),
            None => read_reply(found, projection, vote),
        };
        match (list, &reply) {
            (Some(list), ReadReply::Holds { .. } | ReadReply::Miss { .. }) => {
                OperationReply::Promised(Box::new(reply), list)
            }
            _ => OperationReply::Read(reply),
        }
    }

    /// Grants or ends the lease of a key, and reads the key.
    fn lease(
        &self,
        key: &Key,
        lease: Lease,
        projection: Projection,
        now_millis: u64,
        vote: Vote,
    ) -> ReadReply {
        let found = match lease.is_released {
            true => Ok(self.store.release(key, lease.holder, now_millis)),
            false => self.store.lease(key, lease.holder, now_millis),
        };
        found.map_or_else(refusal, |found| transaction_reply(found, projection, vote))
    }

    /// Advances the clock to a version. Rejects versions that are more than `DRIFT_MAX_MILLIS` ahead of node time, so
    /// that one wrong clock cannot advance the clocks of other nodes.
    fn admit(&self, version: Version, wall_millis: u64) -> Result<(), Failure> {
        self.clock
            .observe(version.stamp, wall_millis)
            .map_err(|_drift| Failure::Drift)
    }
}

const fn refusal(reason: NotPromised) -> ReadReply {
    match reason {
        NotPromised::Newer(version) => ReadReply::Newer(version),
        NotPromised::Full => ReadReply::Failed(Failure::Shed),
        NotPromised::TombstonesFull => ReadReply::Failed(Failure::OutOfMemory),
        NotPromised::Leased => ReadReply::Failed(Failure::Leased),
    }
}

fn read_reply(found: Lookup, projection: Projection, vote: Vote) -> ReadReply {
    match found {
        Lookup::Hit(record) => {
            let held = if projection.includes(&record) {
                RecordReply::Whole(record)
            } else {
                RecordReply::version_of(&record)
            };
            ReadReply::Holds { held, vote }
        }
        Lookup::Miss(absence) => ReadReply::Miss {
            absence,
            vote,
            cause: None,
        },
        Lookup::Intent(_) => ReadReply::Failed(Failure::Leased),
        Lookup::InDoubt => ReadReply::Failed(Failure::Unsettled),
    }
}

/// Like [`read_reply`], but the reply has an outline instead of an intent or a large value that it cannot include.
fn transaction_reply(found: Lookup, projection: Projection, vote: Vote) -> ReadReply {
    if let Lookup::Hit(record) = &found
        && !projection.includes(record)
        && let Some(value) = record.value().filter(|_| !record.is_hidden())
        && (value.is_intent() || projection != Projection::Version)
    {
        let held = RecordReply::Evaluated(
            record.version,
            Outline::of(value, record.expires_at).encode(),
        );
        return ReadReply::Holds { held, vote };
    }
    read_reply(found, projection, vote)
}

/// The result of merging records.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct MergeResult {
    /// Number of records that were stored, or of which this node had the same or a newer version.
    pub taken: u64,
    /// Number of records that were stored.
    pub stored: u64,
    /// Records that were rejected because their versions are too far ahead of the local clock.
    pub refused: Vec<RefusedRecord>,
    /// Indexes of records whose slot has another root on this node, or no root yet.
    pub foreign: Vec<usize>,
    /// Indexes of records that were rejected because this node has promised a higher ballot to an atomic update of the
    /// key.
    pub promised: Vec<usize>,
    /// The slots of these records.
    pub promised_slots: SlotSet,
    /// Keys of values that were not stored because this node's mark covers them. They count as `taken`.
    /// Each key comes with whether the store [protects](Store::protects) its value.
    pub below_mark: Vec<(Key, bool)>,
}

impl MergeResult {
    /// Indexes of all records that were not merged.
    pub fn rejected_indexes(&self) -> impl Iterator<Item = usize> + '_ {
        let drifted = self.refused.iter().map(|refused| refused.index);
        let others = self.foreign.iter().chain(&self.promised);
        drifted.chain(others.copied())
    }
}

/// A record that was rejected because its version is too far ahead of the local clock. It can be merged later, when
/// that clock has caught up.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RefusedRecord {
    /// Its index among the records to merge.
    pub index: usize,
    pub key: Key,
    pub record: Record,
}

/// The name of an answer in spans. `Err` if the operation failed.
const fn outcome(reply: &OperationReply) -> Result<&'static str, &'static str> {
    match reply {
        OperationReply::Write(WriteReply::Stored { .. })
        | OperationReply::Read(ReadReply::Holds { .. }) => Ok("ok"),
        OperationReply::Read(ReadReply::Miss { .. }) => Ok("miss"),
        OperationReply::Write(WriteReply::Newer { .. })
        | OperationReply::Read(ReadReply::Newer(_)) => Ok("newer"),
        OperationReply::Write(WriteReply::Promised { .. }) => Ok("promised"),
        OperationReply::Promised(..)
        | OperationReply::Reads(_)
        | OperationReply::Accepted
        | OperationReply::Permit(_)
        | OperationReply::UpdateResults(_) => Ok("ok"),
        OperationReply::Write(WriteReply::Failed(failure))
        | OperationReply::Read(ReadReply::Failed(failure))
        | OperationReply::Failed(failure) => Err(failure.as_str()),
    }
}

const fn write_reply(applied: Applied, vote: Vote) -> OperationReply {
    match applied {
        Applied::Stored { replaced } => {
            OperationReply::Write(WriteReply::Stored { replaced, vote })
        }
        Applied::Same => OperationReply::Write(WriteReply::Stored {
            replaced: false,
            vote,
        }),
        Applied::Newer { version } => OperationReply::Write(WriteReply::Newer { version, vote }),
        Applied::Promised { version } => {
            OperationReply::Write(WriteReply::Promised { version, vote })
        }
        // `Full` means that the store has no room even after eviction. The others occur only when records are merged.
        Applied::Full | Applied::Refused | Applied::BelowMark => {
            OperationReply::Failed(Failure::Shed)
        }
        Applied::OutOfMemory => OperationReply::Failed(Failure::OutOfMemory),
        Applied::Leased => OperationReply::Failed(Failure::Leased),
    }
}
