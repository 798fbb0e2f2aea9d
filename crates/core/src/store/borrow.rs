//! Reads of small values that lend their bytes to the caller instead of copying them.

use super::{Store, prefetch::Prefetch};
use crate::{key::Key, sync::lock, version::Version};

/// What a read has found. The shard is locked while the caller has it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Borrowed<'a> {
    /// `None` for a miss.
    pub value: Option<&'a [u8]>,
    /// The version of the value, or the highest version that the store relates to its absence.
    pub version: Option<Version>,
}

impl Store {
    /// Reads keys at one instant, and calls `visit` for each in order. Hits count as accesses.
    ///
    /// Stops and returns `None` if `visit` does, or at a key that needs [`Self::read`]: it has a large value or an intent, or
    /// is in doubt.
    #[inline]
    pub fn read_borrowed(
        &self,
        keys: &[Key],
        now_millis: u64,
        mut visit: impl FnMut(Borrowed<'_>) -> Option<()>,
    ) -> Option<()> {
        if let [key] = keys {
            let probe = self.probe(key);
            return lock(self.shard(probe.position.slot())).lend(&probe, now_millis, visit);
        }
        let mut probes = keys.iter().map(|key| self.probe(key));
        let mut shards = self.lock_all(probes.clone());
        shards.prefetch(self, probes.clone(), Prefetch::Read);
        probes.try_for_each(|probe| shards.of(self, &probe).lend(&probe, now_millis, &mut visit))
    }
}
