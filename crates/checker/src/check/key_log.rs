//! All events of one key, sorted once, so that each query is a binary search.
//!
//! An operation is *covered* if it succeeded at QUORUM or ALL and was not degraded (answered by fewer owners than its
//! level requires). It *proves* the version that it wrote or returned: later covered reads must not return an older
//! one. A *copy* is the record that one owner holds of the key at the end of the history.

use std::collections::{BTreeSet, HashMap};

use super::{
    Case,
    disruptions::Disruption,
    floors::{ProvenVersion, RunningMax},
    verdict::Counts,
};
use crate::history::{
    Change, Event, History, Operation, Outcome, OwnerCopy, Request, Response, ValueId, Version,
};

/// The operations of one key, sorted by start time, and its copies, sorted by node.
#[derive(Default)]
pub(super) struct KeyEvents<'a> {
    pub(super) key: &'a str,
    pub(super) operations: Vec<&'a Operation>,
    pub(super) copies: Vec<&'a OwnerCopy>,
    /// All nodes that ever owned the key. Empty if unknown.
    pub(super) owners: BTreeSet<u32>,
}

/// All keys of a history, sorted by name.
pub(super) fn keys(history: &History) -> Vec<KeyEvents<'_>> {
    let mut keys: HashMap<&str, KeyEvents<'_>> = HashMap::new();
    for operation in &history.operations {
        let events = keys.entry(&operation.key).or_default();
        events.operations.push(operation);
    }
    for copy in &history.copies {
        keys.entry(&copy.key).or_default().copies.push(copy);
    }
    for mark in &history.marks {
        if let Event::Owners { key, nodes } = &mark.event {
            keys.entry(key).or_default().owners.extend(nodes);
        }
    }
    let keys = keys.into_iter();
    let mut keys: Vec<_> = keys
        .map(|(key, events)| KeyEvents { key, ..events })
        .collect();
    keys.sort_unstable_by_key(|events| events.key);
    for events in &mut keys {
        events
            .operations
            .sort_unstable_by_key(|operation| (operation.invoked_ns, operation.id));
        events
            .copies
            .sort_unstable_by_key(|copy| (copy.node, copy.at_ns));
    }
    keys
}

/// Whether a set can have written a value that a read returned, and if not, why.
pub(super) enum Origin<'a> {
    /// Some set may have written it.
    Written,
    /// No set wrote it.
    NeverWritten,
    /// All sets of this value were reported as failed.
    OnlyFailed(&'a Operation),
    /// All sets of this value started after the read.
    OnlyLater(&'a Operation),
    /// The set of this value was acknowledged with a lower version than the read returned.
    Acknowledged(&'a Operation),
}

/// The operations of one key, and what they prove.
pub(super) struct KeyLog<'a, 'c> {
    pub(super) case: &'c Case<'a>,
    pub(super) events: &'c KeyEvents<'a>,
    /// Sets, sorted by value and then by time.
    sets: Vec<(ValueId, &'a Operation)>,
    /// Versions of acknowledged writes, sorted.
    acknowledged_versions: Vec<(Version, &'a Operation)>,
    /// Versions that covered writes and reads prove.
    pub(super) covered: RunningMax<'a>,
    /// Versions that covered writes prove.
    pub(super) acknowledged: RunningMax<'a>,
    /// Versions that covered deletes prove.
    pub(super) deleted: RunningMax<'a>,
    /// Highest version that any delete may have. A delete is included from the time at which it starts.
    pub(super) deletes: RunningMax<'a>,
    /// Highest version that a purged tombstone may have. A delete is included from the earliest time at which its
    /// tombstone may be purged.
    pub(super) forgotten: RunningMax<'a>,
    /// Highest version of a value that may have expired. A value is included from the earliest time at which it may
    /// expire.
    pub(super) expirable: RunningMax<'a>,
    /// The first delete that failed.
    pub(super) failed_delete: Option<&'a Operation>,
}

impl<'a, 'c> KeyLog<'a, 'c> {
    pub(super) fn new(events: &'c KeyEvents<'a>, case: &'c Case<'a>) -> Self {
        let mut log = Self {
            case,
            events,
            sets: Vec::new(),
            acknowledged_versions: Vec::new(),
            covered: RunningMax::default(),
            acknowledged: RunningMax::default(),
            deleted: RunningMax::default(),
            deletes: RunningMax::default(),
            forgotten: RunningMax::default(),
            expirable: RunningMax::default(),
            failed_delete: None,
        };
        log.index_writes();
        log.index_covered();
        log
    }

    /// Checks whether a set can have written a value that a read returned with `version`. `by_ns` is the end of the
    /// read.
    pub(super) fn origin(&self, value: ValueId, version: Version, by_ns: u64) -> Origin<'a> {
        let mut origin = Origin::NeverWritten;
        for set in self.writers(value) {
            let found = if set.surely_had_no_effect() {
                Origin::OnlyFailed(set)
            } else if set.invoked_ns > by_ns {
                Origin::OnlyLater(set)
            } else if self.case.promises.versions_are_final
                && set.written_version().is_some_and(|own| own < version)
            {
                Origin::Acknowledged(set)
            } else {
                return Origin::Written;
            };
            // If none of several sets can have written the value, the result says why the last one cannot.
            origin = found;
        }
        origin
    }

    /// The set operations that wrote this value or tried to, sorted by start time.
    pub(super) fn writers(&self, value: ValueId) -> impl Iterator<Item = &'a Operation> {
        let from = self.sets.partition_point(|(other, _)| *other < value);
        let rest = self.sets[from..].iter();
        rest.take_while(move |(other, _)| *other == value)
            .map(|(_, set)| *set)
    }

    /// The set of this value, if there is exactly one.
    pub(super) fn only_writer(&self, value: ValueId) -> Option<&'a Operation> {
        let mut sets = self.writers(value);
        sets.next().filter(|_| sets.next().is_none())
    }

    /// Whether this is a plain write that its coordinator may repeat with a higher version.
    pub(super) fn may_repeat(&self, write: &Operation) -> bool {
        write.request.is_plain_write()
            && !(self.case.promises.writes_apply_once && write.requires_quorum())
    }

    /// Whether the owners may have lost or discarded data between the start of an operation and `by_ns`.
    pub(super) fn may_be_lost(&self, since: &Operation, by_ns: u64) -> bool {
        let disruptions = &self.case.cluster_events.disruptions;
        self.disruption(since, by_ns).is_some()
            || disruptions.may_have_given_way(since.invoked_ns, by_ns)
    }

    /// The highest version with which a set of this value was acknowledged. `None` if one of its sets has an unknown
    /// outcome.
    pub(super) fn written_version(&self, value: ValueId) -> Option<Version> {
        let sets = self.writers(value).filter(|it| !it.surely_had_no_effect());
        let versions: Option<Vec<_>> = sets.map(Operation::written_version).collect();
        versions?.into_iter().max()
    }

    /// Whether a value may have expired by a time.
    pub(super) fn may_have_expired(&self, value: ValueId, by_ns: u64) -> bool {
        let mut sets = self
            .writers(value)
            .filter(|set| !set.surely_had_no_effect());
        sets.any(|set| {
            let earliest_ns = self.case.cluster_events.expires_earliest_ns(set);
            earliest_ns.is_some_and(|earliest_ns| earliest_ns <= by_ns)
        })
    }

    /// Whether a value with this version or a higher one may have expired by a time.
    pub(super) fn may_have_expired_above(&self, least: Version, by_ns: u64) -> bool {
        let gone = self.expirable.by(by_ns);
        gone.is_some_and(|gone| gone.version >= least)
    }

    /// Whether this version may be a rewrite of a value that may have expired by a time. A rewrite has the value and the expiry
    /// of an earlier write, and a version that no client has written.
    pub(super) fn may_be_expired_rewrite(&self, version: Version, by_ns: u64) -> bool {
        !self.case.promises.versions_are_final
            && self.acknowledged_as(version).is_none()
            && (self.acknowledged_below(version))
                .is_some_and(|(below, _)| self.may_have_expired_above(below, by_ns))
    }

    /// A loss of memory or a change of owners that may have affected this key between the start of an operation and
    /// `by_ns`.
    pub(super) fn disruption(&self, since: &Operation, by_ns: u64) -> Option<Disruption> {
        let disruptions = &self.case.cluster_events.disruptions;
        disruptions.between(&self.events.owners, since.invoked_ns, by_ns)
    }

    /// The acknowledged write with this version.
    pub(super) fn acknowledged_as(&self, version: Version) -> Option<&'a Operation> {
        let versions = &self.acknowledged_versions;
        let position = versions.partition_point(|(own, _)| *own < version);
        let (own, write) = versions.get(position)?;
        (*own == version).then_some(write)
    }

    /// The acknowledged write with the highest version below this one.
    pub(super) fn acknowledged_below(&self, version: Version) -> Option<(Version, &'a Operation)> {
        let versions = &self.acknowledged_versions;
        let below = versions.partition_point(|(own, _)| *own < version);
        versions[..below].last().copied()
    }

    pub(super) fn by_version(&self) -> &[(Version, &'a Operation)] {
        &self.acknowledged_versions
    }

    pub(super) fn count(&self, counts: &mut Counts) {
        let operations = &self.events.operations;
        counts.keys += u64::from(!operations.is_empty());
        for operation in operations {
            counts.operations += 1;
            match &operation.outcome {
                Outcome::Failed(_) => counts.failed += 1,
                Outcome::Unknown(_) => counts.unknown += 1,
                Outcome::Ok(answered) => {
                    counts.ok += 1;
                    match answered.answer {
                        Response::Written { .. } => {
                            counts.acknowledged += 1;
                            counts.covered_writes += u64::from(operation.is_covered());
                        }
                        Response::Updated { is_applied, .. } => {
                            counts.acknowledged += u64::from(is_applied);
                            counts.updates += 1;
                        }
                        Response::Hit { .. } => counts.hits += 1,
                        Response::Miss { .. } => counts.misses += 1,
                    }
                }
            }
        }
    }

    /// Whether the key has atomic updates, whose values depend on earlier ones.
    pub(super) fn has_updates(&self) -> bool {
        let is_update = |it: &&Operation| matches!(it.request, Request::Update { .. });
        self.events.operations.iter().any(is_update)
    }

    /// The key, in the form that `VerdictBuilder::add` takes.
    pub(super) const fn key(&self) -> Option<&'a str> {
        Some(self.events.key)
    }

    fn index_writes(&mut self) {
        let cluster_events = &self.case.cluster_events;
        let (mut deletes, mut forgotten, mut expirable) = (Vec::new(), Vec::new(), Vec::new());
        for operation in &self.events.operations {
            let known = ProvenVersion {
                version: cluster_events.version_bound(operation),
                by: operation,
                value: operation.request.value(),
            };
            if let Some(version) = operation.written_version() {
                self.acknowledged_versions.push((version, operation));
            }
            match operation.request {
                Request::Get => {}
                Request::Update { change, .. } if change != Change::Delete => {}
                Request::Set { value, .. } => {
                    self.sets.push((value, operation));
                    if !operation.surely_had_no_effect()
                        && let Some(from) = cluster_events.expires_earliest_ns(operation)
                    {
                        expirable.push((from, known));
                    }
                }
                Request::Delete | Request::Update { .. } if operation.surely_had_no_effect() => {
                    self.failed_delete.get_or_insert(operation);
                }
                Request::Delete | Request::Update { .. } => {
                    deletes.push((
                        operation.invoked_ns.saturating_sub(cluster_events.apart_ns),
                        known,
                    ));
                    forgotten.push((cluster_events.forgotten_ns(operation), known));
                }
            }
        }
        self.sets
            .sort_unstable_by_key(|(value, set)| (*value, set.invoked_ns, set.id));
        self.acknowledged_versions
            .sort_unstable_by_key(|(version, write)| (*version, write.invoked_ns, write.id));
        self.deletes = RunningMax::new(deletes);
        self.forgotten = RunningMax::new(forgotten);
        self.expirable = RunningMax::new(expirable);
    }

    fn index_covered(&mut self) {
        let (mut covered, mut acknowledged, mut deleted) = (Vec::new(), Vec::new(), Vec::new());
        for operation in self.events.operations.iter().filter(|o| o.is_covered()) {
            let Some((version, value)) = self.vouches_for(operation) else {
                continue;
            };
            let entry = (
                self.case.cluster_events.over_ns(operation),
                ProvenVersion {
                    version,
                    by: operation,
                    value,
                },
            );
            covered.push(entry);
            match operation.request {
                Request::Set { .. } => acknowledged.push(entry),
                Request::Delete => {
                    acknowledged.push(entry);
                    deleted.push(entry);
                }
                Request::Get | Request::Update { .. } => {}
            }
        }
        self.covered = RunningMax::new(covered);
        self.acknowledged = RunningMax::new(acknowledged);
        self.deleted = RunningMax::new(deleted);
    }

    /// The version and the value that an operation with a reply proves. Two kinds of reads prove nothing.
    ///
    /// The first is a read of a value that no set can have written. If such a read proved its version, later correct
    /// reads of a lower version would count as violations.
    ///
    /// The second is a miss whose version may be the slot's mark, which need not be a version of this key. An owner that
    /// evicts raises marks above values that other owners still have. After a possible eviction, a miss therefore proves
    /// its version only if an acknowledged write of this key has that version.
    fn vouches_for(&self, operation: &Operation) -> Option<(Version, Option<ValueId>)> {
        let over_ns = self.case.cluster_events.over_ns(operation);
        match operation.answered()?.answer {
            Response::Written { version, .. } => Some((version, operation.request.value())),
            Response::Hit { value, version, .. } => {
                let origin = self.origin(value, version, over_ns);
                matches!(origin, Origin::Written).then_some((version, Some(value)))
            }
            Response::Miss { version } => {
                let version = version?;
                let is_of_this_key = self.acknowledged_as(version).is_some();
                (is_of_this_key || !self.case.cluster_events.may_be_evicted(over_ns))
                    .then_some((version, None))
            }
            // [`super::linearizable`] checks keys with atomic updates.
            Response::Updated { .. } => None,
        }
    }
}
