//! The prefixes of key names that this node watches for its clients. No I/O.
//!
//! All nodes report every change under these prefixes, so each owner reports the same write. A listener is told when a
//! write quorum has reported it. Told earlier, the client could read the old value again and keep it. A change that too
//! few owners report, such as an eviction on one of them, is passed on at the next tick.
//!
//! With local reads, an owner that has not reported a write may still return the old value. The listener is then told when all
//! owners have reported it. If a report of a write or a flush is missing at the tick, the listener is told anyway, and again
//! after this node has made the change stable. Changes that may not have been reported need a reset of all readers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use foldhash::fast::FixedState;
use lru::LruCache;
use shard_cache_membership::identity::NodeId;
use smallvec::SmallVec;

use super::{
    ClientId,
    keys::{Change, Listener, Listeners},
};
use crate::{key::Database, store::Revision, subscription::TooManyPrefixes, version::Version};

/// Number of recently changed keys whose reports are counted. Beyond it, listeners may be told of a write twice.
const RECENT_KEYS_MAX: usize = 16_384;

/// The reports about one key.
struct Reports {
    /// A revision that a write quorum has, and of which listeners were told. Reports up to it are duplicates.
    settled: Option<Revision>,
    newest: Revision,
    /// The owners that have reported `newest`.
    owners: SmallVec<NodeId, 3>,
    /// The number of owners, if one of the reports says that some of them are readers. Otherwise 0.
    readers: usize,
}

/// Changes of which listeners were told, although a read may still return the old values.
pub struct UnstableChanges {
    pub keys: Vec<(Bytes, Revision)>,
    /// Whether any other key may have changed too.
    pub has_all: bool,
}

pub(super) struct WatchedPrefixes {
    listeners: BTreeMap<Bytes, Listeners>,
    recent: LruCache<Bytes, Reports, FixedState>,
    /// The keys in `recent` whose listeners were not told of the latest report.
    due: BTreeSet<Bytes>,
    /// The keys of [`UnstableChanges`].
    unstable: BTreeMap<Bytes, Revision>,
    /// The nodes that have reported each flush since the last tick, until all have.
    flush_reports: BTreeMap<(Database, Version), BTreeSet<NodeId>>,
    /// See [`UnstableChanges::has_all`].
    is_all_unstable: bool,
    /// The prefixes for which the readers were reset after their registration.
    established: BTreeSet<Bytes>,
    /// Whether the next tick tells all listeners that any key may have changed.
    is_flush_due: bool,
}

impl Default for WatchedPrefixes {
    fn default() -> Self {
        Self {
            listeners: BTreeMap::new(),
            recent: LruCache::unbounded_with_hasher(FixedState::default()),
            due: BTreeSet::new(),
            unstable: BTreeMap::new(),
            flush_reports: BTreeMap::new(),
            is_all_unstable: false,
            established: BTreeSet::new(),
            is_flush_due: false,
        }
    }
}

impl WatchedPrefixes {
    pub(super) fn is_empty(&self) -> bool {
        self.listeners.is_empty()
    }

    pub(super) fn all(&self) -> Vec<Bytes> {
        self.listeners.keys().cloned().collect()
    }

    pub(super) fn add(
        &mut self,
        prefixes: &[Bytes],
        id: ClientId,
        listener: &Arc<dyn Listener>,
    ) -> Result<(), TooManyPrefixes> {
        let new = prefixes
            .iter()
            .filter(|it| !self.listeners.contains_key(*it));
        TooManyPrefixes::check(self.listeners.len() + new.count())?;
        // A flush that is due concerns only the earlier listeners.
        self.tick();
        for prefix in prefixes {
            let listeners = self.listeners.entry(prefix.clone()).or_default();
            listeners.insert(id, Arc::clone(listener));
        }
        Ok(())
    }

    /// Returns whether a prefix has lost its last listener.
    pub(super) fn remove_listener(&mut self, id: ClientId) -> bool {
        let before = self.listeners.len();
        self.listeners.retain(|_, listeners| {
            listeners.remove(&id);
            !listeners.is_empty()
        });
        self.established
            .retain(|it| self.listeners.contains_key(it));
        if self.listeners.is_empty() {
            *self = Self::default();
        }
        self.listeners.len() < before
    }

    pub(super) fn are_established(&self, prefixes: &[Bytes]) -> bool {
        prefixes.iter().all(|it| self.established.contains(it))
    }

    /// Ignores the prefixes that this listener has given up meanwhile.
    pub(super) fn establish(&mut self, prefixes: &[Bytes], id: ClientId) {
        let is_watched = |it: &&Bytes| {
            self.listeners
                .get(*it)
                .is_some_and(|all| all.contains_key(&id))
        };
        self.established
            .extend(prefixes.iter().filter(is_watched).cloned());
    }

    /// Notes that any key may have changed without a report.
    pub(super) fn note_gap(&mut self) {
        if !self.is_empty() {
            (self.is_flush_due, self.is_all_unstable) = (true, true);
        }
    }

    /// Makes the next tick tell all listeners that any key may have changed.
    pub(super) const fn tell_all_soon(&mut self) {
        self.is_flush_due = true;
    }

    /// The listeners of a key in its stored form.
    fn listeners_of<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a Arc<dyn Listener>> {
        let (_database, name) = Database::of_stored(key);
        let matching = self
            .listeners
            .iter()
            .filter(|(prefix, _)| name.starts_with(prefix));
        matching.flat_map(|(_, listeners)| listeners.values())
    }

    pub(super) fn matches(&self, key: &[u8]) -> bool {
        self.listeners_of(key).next().is_some()
    }

    /// Handles the report that a key has reached a revision on a node. `owner` is that node if it owns the key.
    /// `write_quorum` owners must report a revision to settle it. With 0, this report settles it. `readers` is as in [`Reports`].
    pub(super) fn report(
        &mut self,
        key: &[u8],
        revision: Revision,
        owner: Option<NodeId>,
        write_quorum: usize,
        readers: usize,
    ) {
        let (key, mut reports) = self.recent.pop_entry(key).unwrap_or_else(|| {
            let reports = Reports {
                settled: None,
                newest: revision,
                owners: SmallVec::new(),
                readers: 0,
            };
            (Bytes::copy_from_slice(key), reports)
        });
        if Some(revision) > reports.settled {
            reports.readers = reports.readers.max(readers);
            let needed = if write_quorum == 0 {
                0
            } else {
                write_quorum.max(reports.readers)
            };
            self.count(&key, &mut reports, revision, owner, needed);
        } else if revision.has_ended && Some(revision) == reports.settled {
            // A client may have read the value again from an owner that still had it.
            self.due.insert(key.clone());
        }
        self.recent.put(key, reports);
        if self.recent.len() > RECENT_KEYS_MAX
            && let Some((key, oldest)) = self.recent.pop_lru()
            && self.due.remove(&key)
        {
            self.tell_unsettled(key, oldest.newest);
        }
    }

    fn count(
        &mut self,
        key: &Bytes,
        reports: &mut Reports,
        revision: Revision,
        owner: Option<NodeId>,
        write_quorum: usize,
    ) {
        if revision < reports.newest {
            return self.tell_superseded(key, revision, reports.newest);
        }
        if revision > reports.newest {
            if self.due.contains(key) {
                self.tell_superseded(key, reports.newest, revision);
            }
            reports.newest = revision;
            reports.owners.clear();
        }
        reports
            .owners
            .extend(owner.filter(|it| !reports.owners.contains(it)));
        if reports.owners.len() >= write_quorum {
            (reports.settled, reports.readers) = (Some(revision), 0);
            self.due.remove(key);
            self.tell(key, revision);
        } else {
            self.due.insert(key.clone());
        }
    }

    /// Handles the report of a flush by one of `nodes` nodes. The others report it too, so listeners are told at the next tick.
    pub(super) fn report_flush(&mut self, flush: (Database, Version), node: NodeId, nodes: usize) {
        if self.is_empty() {
            return;
        }
        self.is_flush_due = true;
        let reports = self.flush_reports.entry(flush).or_default();
        reports.insert(node);
        if reports.len() >= nodes {
            self.flush_reports.remove(&flush);
        }
    }

    /// Passes on the changes that are due.
    pub(super) fn tick(&mut self) {
        for key in std::mem::take(&mut self.due) {
            if let Some(reports) = self.recent.peek(&key) {
                self.tell_unsettled(key, reports.newest);
            }
        }
        self.is_all_unstable |= !std::mem::take(&mut self.flush_reports).is_empty();
        if std::mem::take(&mut self.is_flush_due) {
            let listeners: BTreeMap<_, _> = self.listeners.values().flatten().collect();
            listeners.values().for_each(|it| it.changed(&Change::All));
        }
    }

    /// A newer write is told again when it is stable, which covers this one. The end of a value is not.
    fn tell_superseded(&mut self, key: &Bytes, revision: Revision, newer: Revision) {
        match newer.has_ended {
            true => self.tell_unsettled(key.clone(), revision),
            false => self.tell(key, revision),
        }
    }

    /// An owner whose report is missing may have given permits, whatever the other reports say.
    fn tell_unsettled(&mut self, key: Bytes, revision: Revision) {
        self.tell(&key, revision);
        if revision.has_ended {
            return;
        }
        if self.unstable.len() < RECENT_KEYS_MAX {
            let newest = self.unstable.entry(key).or_insert(revision);
            *newest = revision.max(*newest);
        } else {
            self.unstable.clear();
            self.note_gap();
        }
    }

    pub(super) fn has_unstable(&self) -> bool {
        !self.unstable.is_empty() || self.is_all_unstable
    }

    /// Removes the unstable changes, with at most `count` keys.
    pub(super) fn take_unstable(&mut self, count: usize) -> Option<UnstableChanges> {
        self.has_unstable().then(|| UnstableChanges {
            keys: Vec::from_iter(std::iter::from_fn(|| self.unstable.pop_first()).take(count)),
            has_all: std::mem::take(&mut self.is_all_unstable),
        })
    }

    pub(super) fn tell(&self, key: &Bytes, revision: Revision) {
        let change = Change::of(key.clone(), revision);
        self.listeners_of(key).for_each(|it| it.changed(&change));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notifications::keys::tests::{Log, written};

    const KEY: Bytes = Bytes::from_static(b"user:1");

    fn watched() -> (WatchedPrefixes, Arc<Log>) {
        let (mut prefixes, log) = (WatchedPrefixes::default(), Arc::new(Log::default()));
        prefixes
            .add(&["user:".into()], 1, &(Arc::clone(&log) as _))
            .unwrap();
        (prefixes, log)
    }

    /// The versions of which a listener is told after each report of a version by an owner. Version 0 is a tick.
    fn told(reports: &[(u64, u64)]) -> Vec<Vec<u64>> {
        let (mut prefixes, log) = watched();
        assert!(prefixes.matches(&KEY) && !prefixes.matches(b"use"));
        let told = reports.iter().map(|&(version, owner)| {
            match version {
                0 => prefixes.tick(),
                _ => prefixes.report(&KEY, written(version), Some(NodeId(owner)), 2, 0),
            }
            let versions = log.take().into_iter().map(|change| match change {
                Change::Key(_, Some(version)) => version.stamp.raw(),
                other => panic!("{other:?}"),
            });
            versions.collect()
        });
        told.collect()
    }

    #[test]
    fn a_write_is_passed_on_once_when_a_write_quorum_has_it() {
        let expected = [vec![], vec![], vec![5], vec![], vec![]];
        assert_eq!(told(&[(5, 1), (5, 1), (5, 2), (5, 3), (0, 0)]), expected);
    }

    #[test]
    fn a_write_on_one_owner_is_passed_on_at_the_tick_and_again_at_the_quorum() {
        assert_eq!(told(&[(5, 1), (0, 0), (5, 2)]), [vec![], vec![5], vec![5]]);
    }

    #[test]
    fn a_newer_write_does_not_hide_an_older_one() {
        let expected = [vec![], vec![5], vec![5], vec![6], vec![]];
        assert_eq!(told(&[(5, 1), (6, 1), (5, 2), (6, 2), (5, 3)]), expected);
    }

    #[test]
    fn beside_readers_a_write_needs_all_owners_or_a_quorum_read() {
        let (mut prefixes, log) = watched();
        let told = [(5, 1), (5, 2), (5, 3), (6, 1), (6, 2)].map(|(version, owner)| {
            prefixes.report(
                &KEY,
                written(version),
                Some(NodeId(owner)),
                2,
                if owner == 1 { 3 } else { 0 },
            );
            log.take().len()
        });
        assert_eq!(told, [0, 0, 1, 0, 0]);
        prefixes.tick();
        assert_eq!(prefixes.take_unstable(2).unwrap().keys, [(KEY, written(6))]);
    }

    #[test]
    fn a_write_without_a_quorum_of_reports_is_unstable_although_none_names_readers() {
        let (mut prefixes, _log) = watched();
        prefixes.report(&KEY, written(5), Some(NodeId(1)), 2, 0);
        prefixes.tick();
        assert_eq!(prefixes.take_unstable(2).unwrap().keys, [(KEY, written(5))]);
    }

    #[test]
    fn a_flush_is_unstable_unless_all_nodes_report_it() {
        let (mut prefixes, log) = watched();
        let is_unstable = [(5, &[1, 2, 3][..]), (6, &[1, 2, 2])].map(|(version, nodes)| {
            let flush = (Database::default(), written(version).version);
            for node in nodes {
                prefixes.report_flush(flush, NodeId(*node), 3);
            }
            prefixes.tick();
            assert_eq!(log.take(), [Change::All]);
            prefixes.take_unstable(1).is_some_and(|it| it.has_all)
        });
        assert_eq!(is_unstable, [false, true]);
    }

    #[test]
    fn a_write_stays_unstable_if_its_value_ends_before_the_tick() {
        let reports = [written(5), Revision::ended(written(5).version)];
        for order in [[0, 1], [1, 0]] {
            let (mut prefixes, _log) = watched();
            for index in order {
                prefixes.report(&KEY, reports[index], Some(NodeId(index as u64)), 2, 3);
            }
            prefixes.tick();
            assert_eq!(prefixes.take_unstable(2).unwrap().keys, [(KEY, written(5))]);
        }
    }

    #[test]
    fn too_many_unstable_keys_make_all_keys_unstable() {
        let (mut prefixes, log) = watched();
        for number in 0..=RECENT_KEYS_MAX {
            let key = format!("user:{number}");
            prefixes.report(key.as_bytes(), written(5), Some(NodeId(1)), 2, 3);
        }
        prefixes.tick();
        assert!(log.take().contains(&Change::All));
        let unstable = prefixes.take_unstable(1).unwrap();
        assert!(unstable.has_all && unstable.keys.is_empty());
    }

    #[test]
    fn the_number_of_prefixes_is_limited() {
        let many: Vec<Bytes> = (0..=crate::subscription::PREFIXES_MAX)
            .map(|it| it.to_string().into())
            .collect();
        let mut prefixes = WatchedPrefixes::default();
        let added = prefixes.add(&many, 1, &(Arc::new(Log::default()) as _));
        assert_eq!(added, Err(TooManyPrefixes(1001)));
        assert!(prefixes.is_empty());
    }

    #[test]
    fn the_end_of_a_value_on_its_last_owner_is_a_change() {
        let (mut prefixes, log) = watched();
        let ended = Revision::ended(written(5).version);
        for owner in 0..3 {
            prefixes.report(&KEY, ended, Some(NodeId(owner)), 2, 0);
            prefixes.tick();
            assert_eq!(log.take(), [Change::Key(KEY, None)], "owner {owner}");
        }
    }
}
