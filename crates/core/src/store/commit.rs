//! Commits a transaction whose keys have no other owner. It needs no intents: the store locks all their shards, checks the
//! versions that the transaction has read, and logs its changes in one frame.

use std::ops::DerefMut;

use smallvec::SmallVec;

use super::{
    Eviction, Item, LoggedChange, Store,
    entry::{Entry, Probe, Separate},
    locked::Locked,
    prefetch::Prefetch,
    shard::{KeyState, Shard, VersionOrder},
    tier::Tier,
    totals::Amount,
};
use crate::{
    intent::Content,
    key::Key,
    sync::{atomic::Ordering::Relaxed, lock},
    version::Version,
};

/// The number of expired values that a commit without room looks for in one step.
const RECLAIM_STEP_RECORDS: usize = 1024;

/// A key of a transaction.
pub struct LocalKey<'a> {
    pub key: &'a Key,
    /// The newest version when the transaction read the key. `None` if it overwrites the key without reading it.
    pub newest: Option<Option<Version>>,
    /// `None` if the key stays as it is, and `Some(None)` if it is deleted.
    pub change: Option<Option<&'a Content>>,
    /// Whether the new value gets the exact expiry of the stored one, if there is one.
    pub keeps_expiry: bool,
}

/// Why a commit has changed nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NotCommitted {
    /// A key has changed since it was read, or is leased.
    Conflict,
    /// A key has a promise or an intent, or refuses the version, or tombstones are at their limit.
    NeedsRounds,
    OutOfMemory,
}

/// A changed key, with its new value if it has one.
type Change<'a> = (Probe<'a>, Option<Entry<'a>>);
type Changes<'a> = SmallVec<Change<'a>, 4>;
/// What the store had for each of the [`Changes`] before the first of them.
type States = SmallVec<KeyState, 4>;

impl Store {
    /// Stores all changes with one version, if no key has changed since it was read. The keys must differ. `holder` is set
    /// if the transaction has leases.
    ///
    /// # Errors
    /// [`NotCommitted`]
    pub fn commit(
        &self,
        keys: &[LocalKey<'_>],
        version: Version,
        holder: Option<Version>,
    ) -> Result<(), NotCommitted> {
        let mut changes = Changes::with_capacity(keys.len());
        changes.extend(keys.iter().filter_map(|it| self.change_of(it, version)));
        let mut room = Amount::default();
        let result = self.commit_changes(keys, &mut changes, version, holder, &mut room);
        self.totals.values.sub(room);
        result
    }

    fn change_of<'a>(&self, key: &LocalKey<'a>, version: Version) -> Option<Change<'a>> {
        let probe = self.probe(key.key);
        let stored_expiry = || lock(self.shard(probe.position.slot())).expiry_of(&probe);
        let content = key.change?.map(|(value, expires_at)| {
            let kept = expires_at
                .filter(|_| key.keeps_expiry)
                .and_then(|_| stored_expiry());
            (value, kept.or(*expires_at))
        });
        let content = content
            .filter(|(_, expires_at)| expires_at.is_none_or(|at| at > version.stamp.millis()));
        let entry = content.map(|(value, expires_at)| Entry {
            value,
            version,
            expires_at,
            separate: Separate::of_value(probe.bytes, value),
        });
        Some((probe, entry))
    }

    /// `room` is what this has taken from the totals.
    fn commit_changes(
        &self,
        keys: &[LocalKey<'_>],
        changes: &mut Changes<'_>,
        version: Version,
        holder: Option<Version>,
        room: &mut Amount,
    ) -> Result<(), NotCommitted> {
        if changes.iter().any(|(_, entry)| entry.is_none()) && self.are_tombstones_full() {
            return Err(NotCommitted::NeedsRounds);
        }
        let costs = changes
            .iter()
            .filter_map(|(probe, entry)| Some(entry.as_ref()?.cost(probe)));
        let after = costs.fold(Amount::default(), |sum, cost| sum + cost);
        let (mut may_exceed, mut uses_reserve) = (false, false);
        loop {
            let probes = keys.iter().map(|it| self.probe(it.key));
            let mut shards = self.lock_all(probes.clone());
            if keys.iter().any(|it| it.newest.is_none()) {
                shards.prefetch(self, probes, Prefetch::Update);
            }
            let (mut before, mut states) =
                (Amount::default(), States::with_capacity(changes.len()));
            for key in keys {
                let probe = self.probe(key.key);
                let shard = shards.of(self, &probe);
                if let Some(state) = check(shard, key, &probe, version, holder)? {
                    before += state.held;
                    states.push(state);
                }
            }
            let need = after.without(before);
            let limit = self.limit(uses_reserve);
            if may_exceed || self.totals.values.top_up(room, need, limit).is_none() {
                self.write_all(&mut shards, changes, &mut states, version);
                drop(shards);
                if may_exceed {
                    self.totals.values.sub(std::mem::take(room));
                    self.finish_restore();
                }
                return Ok(());
            }
            drop(shards);
            if !(need.fits(self.capacity()) && self.free_room(room, need, &changes[0].0, version)) {
                let mut values = changes.iter().filter_map(|(_, entry)| entry.as_ref());
                if self.eviction() == Eviction::All {
                    may_exceed = true;
                } else if !uses_reserve && values.all(|it| it.value.retention().may_use_reserve) {
                    uses_reserve = true;
                } else {
                    return Err(NotCommitted::OutOfMemory);
                }
            }
        }
    }

    /// Raises `room` to `need` by evicting from all shards in turn. Returns `false` if the policy frees too little.
    fn free_room(
        &self,
        room: &mut Amount,
        need: Amount,
        spared: &Probe<'_>,
        version: Version,
    ) -> bool {
        while let Some(lack) = self.totals.values.top_up(room, need, self.capacity()) {
            let first = self.shrink_next.fetch_add(1, Relaxed) % self.shards.len();
            match self.evict_elsewhere((first, 0..self.shards.len()), lack, spared, Tier::Ordinary)
            {
                Some(freed) => *room += freed,
                None if self.expire(version.stamp.millis(), RECLAIM_STEP_RECORDS) > 0 => {}
                None => return false,
            }
        }
        true
    }

    fn write_all(
        &self,
        shards: &mut Locked<impl DerefMut<Target = Shard>>,
        changes: &mut Changes<'_>,
        states: &mut States,
        version: Version,
    ) {
        for (probe, _) in changes.iter() {
            let (slot, shard) = (probe.position.slot(), shards.of(self, probe));
            // As for any update without a promise. A concurrent flush then notices the commit.
            shard.note_unpromised(slot, version);
            shard.intents.note_change(shard.span(slot));
        }
        if let Some(wal) = &self.wal {
            let logged = changes.iter().map(|(probe, entry)| match entry {
                Some(entry) => shards.of(self, probe).logged_change(probe, entry),
                None => LoggedChange::Small(Item::Tombstone(probe.bytes, version)),
            });
            wal.append_together(logged.collect());
        }
        let mut changed_homes = 0u64;
        for ((probe, entry), state) in changes.drain(..).zip(states) {
            let (shard, home) = (
                shards.of(self, &probe),
                1 << self.home(probe.position.slot()),
            );
            // An earlier change may have moved the records of its shard.
            if changed_homes & home != 0 {
                *state = shard.key_state(&probe, version, version.stamp.millis());
            }
            changed_homes |= home;
            let wal = shard.wal.take();
            match entry {
                Some(entry) => self.put_above_limits(shard, &probe, state, entry),
                None => self.change(shard, |it| it.add_tombstone(&probe, version)),
            }
            shard.wal = wal;
        }
    }
}

/// Checks that a key is as it was read, and that it accepts its change. Returns the state of a key that changes.
fn check(
    shard: &mut Shard,
    key: &LocalKey<'_>,
    probe: &Probe<'_>,
    version: Version,
    holder: Option<Version>,
) -> Result<Option<KeyState>, NotCommitted> {
    if key.newest.is_some_and(|read| shard.newest(probe) != read) {
        return Err(NotCommitted::Conflict);
    }
    if key.change.is_none() {
        return Ok(None);
    }
    let now_millis = version.stamp.millis();
    let state = shard.key_state(probe, version, now_millis);
    if !shard.leases.admit(probe, holder, now_millis) {
        Err(NotCommitted::Conflict)
    } else if !matches!(state.version_order, VersionOrder::Higher)
        || shard.promise_of(probe).is_some()
        || key.newest.is_none() && state.has_intent()
    {
        Err(NotCommitted::NeedsRounds)
    } else {
        Ok(Some(state))
    }
}
