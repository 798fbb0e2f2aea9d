//! The clean bits of a shard's records, and the state of its slots for local reads. `store::clean` explains both.

use super::{
    FLUSHED_PLACES, Lookup, Position, Probe, Shard, digest,
    head::INTENT,
    pages::Queue,
    records::{Found, Stored},
};
use crate::{
    key::Slot,
    store::NotClean,
    version::{Stamp, Version},
};

#[derive(Clone, Copy)]
pub(super) struct CleanState {
    /// The stamp of the slot's last reset or invalidation. Only later evidence makes a record clean.
    stamp: Stamp,
    /// Whether the slot's clean bits are from before its last reset, and so mean nothing.
    is_reset: bool,
    is_whole: bool,
}

impl CleanState {
    /// The state before the first reset, in which nothing becomes clean.
    const CLOSED: Self = Self {
        stamp: Stamp::from_raw(u64::MAX),
        is_reset: true,
        is_whole: false,
    };
}

impl Shard {
    #[inline]
    fn clean_state(&self, slot: Slot) -> CleanState {
        let state = self.clean_states.get(self.span(slot));
        state.copied().unwrap_or(CleanState::CLOSED)
    }

    pub(in crate::store) fn reset(&mut self, slot: Slot, stamp: Stamp) {
        (self.clean_states).resize(self.fingerprints.len(), CleanState::CLOSED);
        let span = self.span(slot);
        self.clean_states[span] = CleanState {
            stamp,
            ..CleanState::CLOSED
        };
    }

    pub(in crate::store) fn invalidate(&mut self, position: Position, stamp: Stamp) {
        let span = self.span(position.slot());
        if let Some(state) = self.clean_states.get_mut(span) {
            (state.stamp, state.is_whole) = (state.stamp.max(stamp), false);
            for location in Vec::from_iter(self.index.candidates(position)) {
                self.index.set_clean(position, location, false);
            }
        }
    }

    /// Call this before a record gets another version.
    #[inline]
    pub(super) fn note_replaced(&mut self, old: &Stored) {
        if !self.clean_state(old.position.slot()).is_reset {
            self.index.set_clean(old.position, old.location, false);
        }
    }

    /// Call this when a key loses its record or its ghost. Other owners may still have its value.
    #[inline]
    pub(super) fn note_removed(&mut self, slot: Slot) {
        let span = self.span(slot);
        if let Some(state) = self.clean_states.get_mut(span) {
            state.is_whole = false;
        }
    }

    /// Whether evidence from the time `as_of` counts in a slot. If so, completes its last reset.
    #[inline]
    fn admits(&mut self, slot: Slot, as_of: Stamp) -> bool {
        let state = self.clean_state(slot);
        if as_of > state.stamp && state.is_reset {
            self.index.update_clean(slot, |_, _| false);
            let span = self.span(slot);
            self.clean_states[span].is_reset = false;
        }
        as_of > state.stamp
    }

    #[inline]
    pub(in crate::store) fn make_clean(
        &mut self,
        position: Position,
        version: Version,
        as_of: Stamp,
    ) {
        if !self.admits(position.slot(), as_of) {
            return;
        }
        let has_version = |it: &_| self.pages.head(*it).version == version;
        let location = self.index.candidates(position).find(has_version);
        if let Some(location) = location {
            self.index.set_clean(position, location, true);
        }
    }

    /// A digest of all that decides which values a slot has. `None` if one of its keys is locked or in doubt.
    pub(in crate::store) fn whole_digest(&self, slot: Slot) -> Option<u64> {
        let is_blocked = |key| self.is_in_doubt(&Probe::of(key, self.limits.partitioner()));
        let flushes = (self.flushed()).map(|it| (FLUSHED_PLACES + u64::from(it.0.number()), it.1));
        let floors = flushes.chain(self.floor_of(slot).map(|it| (1, it)));
        let terms = floors.map(|(place, version)| digest::term(Position(place), version));
        (!self.promises_of(slot).any(|it| is_blocked(it.0)))
            .then(|| terms.fold(self.values_digest(slot), |sum, it| sum ^ it))
    }

    #[inline]
    pub(in crate::store) fn is_whole(&self, slot: Slot) -> bool {
        self.clean_state(slot).is_whole
    }

    /// Returns whether the slot has become whole.
    pub(in crate::store) fn make_whole(&mut self, slot: Slot, digest: u64, as_of: Stamp) -> bool {
        if self.whole_digest(slot) != Some(digest) || !self.admits(slot, as_of) {
            return false;
        }
        let (pages, span) = (&self.pages, self.span(slot));
        self.index.update_clean(slot, |location, is_clean| {
            is_clean || !matches!(pages.queue(location), Queue::Tombstones | Queue::Ghosts)
        });
        self.clean_states[span].is_whole = true;
        true
    }

    /// Checks that what the shard has for a key is current. The key must have no lock or doubt.
    #[inline]
    pub(super) fn check_clean(
        &self,
        probe: &Probe,
        found: &Found,
        now_millis: u64,
    ) -> Result<(), NotClean> {
        let state = self.clean_state(probe.position.slot());
        let Some(stored) = found.record else {
            return (state.is_whole && found.ghost.is_none())
                .then_some(())
                .ok_or(NotClean::NoRecord);
        };
        let head = &stored.head;
        if head.has(INTENT) {
            Err(NotClean::Blocked)
        } else if head.expires_at().is_some_and(|at| at <= now_millis)
            || Some(head.version) <= self.floor(probe)
        {
            Err(NotClean::NoRecord)
        } else if state.is_reset || !self.index.is_clean(stored.position, stored.location) {
            Err(NotClean::Unconfirmed)
        } else {
            Ok(())
        }
    }

    /// Like [`Self::look_up`], if the result is current.
    #[inline]
    pub(in crate::store) fn look_up_clean(
        &mut self,
        probe: &Probe,
        now_millis: u64,
        is_access: bool,
    ) -> Result<Lookup, NotClean> {
        if self.is_in_doubt(probe) {
            return Err(NotClean::Blocked);
        }
        let found = self.find(probe);
        self.check_clean(probe, &found, now_millis)?;
        Ok(self.look_up_with(probe, found, now_millis, is_access, Self::to_record))
    }

    /// Checks that the key's newest version is this one, and is current.
    pub(in crate::store) fn has_clean(
        &self,
        probe: &Probe,
        newest: Option<Version>,
        now_millis: u64,
    ) -> Result<(), NotClean> {
        if self.is_in_doubt(probe) {
            return Err(NotClean::Blocked);
        }
        self.check_clean(probe, &self.find_head(probe), now_millis)?;
        (self.newest(probe) == newest)
            .then_some(())
            .ok_or(NotClean::Unconfirmed)
    }
}
