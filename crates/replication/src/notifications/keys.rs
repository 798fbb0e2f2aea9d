//! The keys that this node watches for its clients. No I/O.
//!
//! A *watch* is registered at the owners of a key, which answer with their revisions of the key. It is *confirmed* when
//! these answers yield a *baseline*: a revision that the next read returns at least, and above which every acknowledged
//! write is reported. The watch ends with the first report above the baseline, or when a report could be missed. Its
//! listeners are told in both cases.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use foldhash::fast::FixedState;
use lru::LruCache;
use shard_cache_membership::identity::NodeId;
use smallvec::SmallVec;

use super::ClientId;
use crate::{
    key::{Database, Slot},
    ring::SlotConfiguration,
    store::Revision,
    version::Version,
};

/// What a listener is told.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// The key, in its stored form, may have changed. Contains the version if a write is the cause.
    Key(Bytes, Option<Version>),
    /// Any key may have changed.
    All,
}

impl Change {
    pub(super) fn of(key: Bytes, revision: Revision) -> Self {
        Self::Key(key, (!revision.has_ended).then_some(revision.version))
    }
}

pub trait Listener: Send + Sync + 'static {
    /// Must not block.
    fn changed(&self, change: &Change);
}

pub(super) type Listeners = BTreeMap<ClientId, Arc<dyn Listener>>;

/// Called when a watch is confirmed. Dropped if the watch ends first.
pub(super) type OnConfirmed = Box<dyn FnOnce() + Send>;

/// The owners at which a watch is registered.
pub(super) struct Registration {
    pub(super) slot: Slot,
    pub(super) configuration: SlotConfiguration,
    /// The owners that this node can reach.
    pub(super) asked: SmallVec<NodeId, 3>,
    /// Number of all owners, and how many of them store a write before it is acknowledged.
    pub(super) owners: usize,
    pub(super) write_quorum: usize,
}

impl Registration {
    /// The baseline that these revisions of owners yield, if they suffice. The inner `None` is below all revisions.
    ///
    /// A write quorum has the baseline or a higher revision, so a read returns at least the baseline. Too few owners
    /// for a write quorum are unregistered or above it, so an owner reports each higher write before it is acknowledged.
    fn baseline(&self, revisions: &mut [Option<Revision>]) -> Option<Option<Revision>> {
        revisions.sort_unstable_by(|first, second| second.cmp(first));
        let baseline = *revisions.get(self.write_quorum - 1)?;
        let reporting = revisions.iter().filter(|it| **it <= baseline).count();
        // A read can still return a value that has ended on some owners. Its end on the others is then a change.
        let agreeing = revisions.iter().filter(|it| **it == baseline).count();
        let baseline = baseline.map(|it| Revision {
            has_ended: it.has_ended && agreeing == self.owners,
            ..it
        });
        (self.owners - reporting < self.write_quorum).then_some(baseline)
    }
}

struct Watch {
    /// Distinguishes the watch from earlier ones of the same key.
    number: u64,
    registration: Registration,
    listeners: Listeners,
    progress: Progress,
}

enum Progress {
    Unconfirmed(Box<Unconfirmed>),
    Confirmed { baseline: Option<Revision> },
}

#[derive(Default)]
struct Unconfirmed {
    /// The answers of the owners so far.
    revisions: SmallVec<Option<Revision>, 3>,
    /// The highest report so far. A report can overtake the answers.
    reported: Option<Revision>,
    waiters: Vec<OnConfirmed>,
}

/// A watch that has ended, and must be removed at its owners.
pub(super) struct Ended {
    pub(super) key: Bytes,
    pub(super) owners: SmallVec<NodeId, 3>,
    /// Whether it has ended because a change could be missed.
    pub(super) is_lost: bool,
}

pub(super) struct WatchedKeys {
    /// By stored key, in the order in which listeners last asked for them.
    watches: LruCache<Bytes, Watch, FixedState>,
    by_listener: BTreeMap<ClientId, BTreeSet<Bytes>>,
    watches_max: usize,
    begun: u64,
    /// The caller takes these after each change.
    pub(super) ended: Vec<Ended>,
}

impl WatchedKeys {
    pub(super) fn new(watches_max: usize) -> Self {
        Self {
            watches: LruCache::unbounded_with_hasher(FixedState::default()),
            by_listener: BTreeMap::new(),
            watches_max,
            begun: 0,
            ended: Vec::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.watches.len()
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.watches.contains(key)
    }

    /// Begins a watch without listeners, and returns its number. At the limit, the least recently used watch is lost.
    pub(super) fn begin(&mut self, key: Bytes, registration: Registration) -> u64 {
        if self.watches.len() >= self.watches_max
            && let Some((oldest, _)) = self.watches.peek_lru()
        {
            self.lose(&oldest.clone());
        }
        self.begun += 1;
        let watch = Watch {
            number: self.begun,
            registration,
            listeners: BTreeMap::new(),
            progress: Progress::Unconfirmed(Box::default()),
        };
        self.watches.put(key, watch);
        self.begun
    }

    /// Adds a listener to the watch of a key. Returns the list of waiters if the watch is not confirmed yet.
    pub(super) fn listen(
        &mut self,
        key: &[u8],
        id: ClientId,
        listener: &Arc<dyn Listener>,
    ) -> Option<&mut Vec<OnConfirmed>> {
        let (key, watch) = self.watches.get_key_value_mut(key)?;
        if watch.listeners.insert(id, Arc::clone(listener)).is_none() {
            self.by_listener.entry(id).or_default().insert(key.clone());
        }
        match &mut watch.progress {
            Progress::Unconfirmed(unconfirmed) => Some(&mut unconfirmed.waiters),
            Progress::Confirmed { .. } => None,
        }
    }

    /// Records that an owner reports changes for the watch with this number. `revision` is the owner's revision.
    pub(super) fn confirm(&mut self, key: &[u8], number: u64, revision: Option<Revision>) {
        let Some(watch) = self.watches.peek_mut(key).filter(|it| it.number == number) else {
            return;
        };
        let Progress::Unconfirmed(unconfirmed) = &mut watch.progress else {
            return;
        };
        unconfirmed.revisions.push(revision);
        match watch.registration.baseline(&mut unconfirmed.revisions) {
            Some(baseline) => {
                let Unconfirmed {
                    reported, waiters, ..
                } = std::mem::take(&mut **unconfirmed);
                watch.progress = Progress::Confirmed { baseline };
                reported.into_iter().for_each(|it| self.report(key, it));
                waiters.into_iter().for_each(|waiter| waiter());
            }
            None if unconfirmed.revisions.len() >= watch.registration.asked.len() => self.lose(key),
            None => {}
        }
    }

    /// Handles the report that a key has reached a revision on one of its owners.
    pub(super) fn report(&mut self, key: &[u8], revision: Revision) {
        match self.watches.peek_mut(key).map(|watch| &mut watch.progress) {
            Some(Progress::Unconfirmed(it)) => it.reported = it.reported.max(Some(revision)),
            Some(Progress::Confirmed { baseline }) if *baseline < Some(revision) => {
                if let Some((key, listeners)) = self.end(key, false) {
                    let change = Change::of(key, revision);
                    listeners.values().for_each(|it| it.changed(&change));
                }
            }
            Some(Progress::Confirmed { .. }) | None => {}
        }
    }

    /// Handles the report of a flush. Each listener that has a flushed key is told once.
    pub(super) fn flush(&mut self, database: Database, version: Version) {
        let flushed = self.keys_where(|key, watch| {
            let is_older = match watch.progress {
                Progress::Unconfirmed(_) => true,
                Progress::Confirmed { baseline } => baseline < Some(Revision::written(version)),
            };
            is_older && Database::of_stored(key).0 == database
        });
        let ended = flushed.iter().filter_map(|key| self.end(key, false));
        let listeners: BTreeMap<_, _> = ended.flat_map(|(_, listeners)| listeners).collect();
        listeners.values().for_each(|it| it.changed(&Change::All));
    }

    /// Ends the watch of a key because a change could be missed.
    pub(super) fn lose(&mut self, key: &[u8]) {
        if let Some((key, listeners)) = self.end(key, true) {
            let change = Change::Key(key, None);
            listeners.values().for_each(|it| it.changed(&change));
        }
    }

    pub(super) fn lose_where(&mut self, is_lost: impl Fn(&Registration) -> bool) {
        for key in self.keys_where(|_, watch| is_lost(&watch.registration)) {
            self.lose(&key);
        }
    }

    /// Removes a listener from all its watches, without telling it.
    pub(super) fn remove_listener(&mut self, id: ClientId) {
        for key in self.by_listener.remove(&id).unwrap_or_default() {
            let watch = self.watches.peek_mut(&key);
            if watch.is_some_and(|it| it.listeners.remove(&id).is_some() && it.listeners.is_empty())
            {
                self.end(&key, false);
            }
        }
    }

    fn keys_where(&self, filter: impl Fn(&Bytes, &Watch) -> bool) -> Vec<Bytes> {
        let watches = self
            .watches
            .iter()
            .filter(|(key, watch)| filter(key, watch));
        watches.map(|(key, _)| key.clone()).collect()
    }

    /// Removes a watch, and returns its key and its listeners.
    fn end(&mut self, key: &[u8], is_lost: bool) -> Option<(Bytes, Listeners)> {
        let (key, watch) = self.watches.pop_entry(key)?;
        for id in watch.listeners.keys() {
            self.by_listener.get_mut(id).map(|keys| keys.remove(&key));
        }
        self.ended.push(Ended {
            key: key.clone(),
            owners: watch.registration.asked,
            is_lost,
        });
        Some((key, watch.listeners))
    }
}

#[cfg(test)]
pub(super) mod tests;
