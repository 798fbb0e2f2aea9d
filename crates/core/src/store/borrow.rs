//! Reads of small values that lend their bytes to the caller instead of copying them.

use super::{Absence, Form, Store, prefetch::Prefetch};
use crate::{key::Key, sync::lock, version::Version};

/// What a read has found. The shard is locked while the caller has it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Borrowed<'a> {
    Hit {
        bytes: &'a [u8],
        form: Form,
        version: Version,
        /// The remaining time to live, in milliseconds.
        millis_left: Option<u64>,
    },
    Miss(Absence),
}

impl<'a> Borrowed<'a> {
    pub const fn value(self) -> Option<&'a [u8]> {
        match self {
            Self::Hit { bytes, .. } => Some(bytes),
            Self::Miss(_) => None,
        }
    }

    /// The version of the value, or the highest version that the store relates to its absence.
    pub const fn version(self) -> Option<Version> {
        match self {
            Self::Hit { version, .. } => Some(version),
            Self::Miss(absence) => absence.version(),
        }
    }
}

impl Store {
    /// Reads keys at one instant, and calls `visit` for each in order. Hits count as accesses.
    ///
    /// Stops and returns `None` if `visit` does, or at a key that needs [`Self::read`]: it has a large value or an intent, or
    /// is in doubt. With `needs_clean`, also stops at a key for which [`Self::read_clean`] fails.
    #[inline]
    pub fn read_borrowed(
        &self,
        keys: &[Key],
        now_millis: u64,
        needs_clean: bool,
        mut visit: impl FnMut(Borrowed<'_>) -> Option<()>,
    ) -> Option<()> {
        if let [key] = keys {
            let probe = self.probe(key);
            return lock(self.shard(probe.position.slot())).lend(
                &probe,
                now_millis,
                needs_clean,
                visit,
            );
        }
        let mut probes = keys.iter().map(|key| self.probe(key));
        let mut shards = self.lock_all(probes.clone());
        shards.prefetch(self, probes.clone(), Prefetch::Read);
        probes.try_for_each(|probe| {
            shards
                .of(self, &probe)
                .lend(&probe, now_millis, needs_clean, &mut visit)
        })
    }
}
