//! Finds the highest version of a key that was known at a given time, by binary search in a list of running maxima.
//! This module is unrelated to the floor of a slot.

use crate::history::{Operation, ValueId, Version};

/// A version that the key has had, as proven by a write or read of this version.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProvenVersion<'a> {
    pub(super) version: Version,
    /// The operation that wrote or read the version.
    pub(super) by: &'a Operation,
    /// The value. `None` if the key was deleted, or if its value was removed for another reason.
    pub(super) value: Option<ValueId>,
}

impl ProvenVersion<'_> {
    /// The order in which the maximum is taken: by version first. If versions are equal, a write ranks above a read,
    /// and a value above a miss.
    fn rank(&self) -> (Version, bool, bool) {
        (
            self.version,
            self.by.request.is_write(),
            self.value.is_some(),
        )
    }
}

/// The highest proven version as a function of time.
#[derive(Debug, Default)]
pub(super) struct RunningMax<'a> {
    /// Sorted by time. Each entry has the highest version up to its time.
    entries: Vec<(u64, ProvenVersion<'a>)>,
}

impl<'a> RunningMax<'a> {
    /// Builds the running maximum from pairs of time and version, in any order.
    pub(super) fn new(mut entries: Vec<(u64, ProvenVersion<'a>)>) -> Self {
        entries.sort_unstable_by_key(|(at, known)| (*at, known.by.id));
        let mut highest: Option<ProvenVersion<'a>> = None;
        for (_, known) in &mut entries {
            match highest {
                Some(before) if before.rank() >= known.rank() => *known = before,
                Some(_) | None => highest = Some(*known),
            }
        }
        Self { entries }
    }

    /// The highest version that is known strictly before a time.
    pub(super) fn before(&self, time_ns: u64) -> Option<ProvenVersion<'a>> {
        let count = self.entries.partition_point(|(at, _)| *at < time_ns);
        Some(self.entries.get(count.checked_sub(1)?)?.1)
    }

    /// The highest version that is known at a time.
    pub(super) fn by(&self, time_ns: u64) -> Option<ProvenVersion<'a>> {
        let count = self.entries.partition_point(|(at, _)| *at <= time_ns);
        Some(self.entries.get(count.checked_sub(1)?)?.1)
    }
}
