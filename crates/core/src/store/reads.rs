//! The reads of a batch.

use super::{Lookup, Store, prefetch::Prefetch};
use crate::key::Key;

impl Store {
    /// Reads keys at one instant, and calls `visit` for each read in order. `key_of` returns the key of a read, and whether
    /// it is a [`Self::read_version`] instead of a [`Self::read`]. The last argument of `visit` is the key's
    /// [`Self::has_recent_transaction`].
    #[inline]
    pub fn read_all<R>(
        &self,
        reads: &[R],
        key_of: impl Fn(&R) -> (&Key, bool) + Copy,
        now_millis: u64,
        mut visit: impl FnMut(&R, Lookup, bool),
    ) {
        let probes = reads.iter().map(|read| self.probe(key_of(read).0));
        let mut shards = self.lock_all(probes.clone());
        let purpose = match reads.iter().all(|read| key_of(read).1) {
            true => Prefetch::Version,
            false => Prefetch::Read,
        };
        shards.prefetch(self, probes.clone(), purpose);
        for (read, probe) in reads.iter().zip(probes) {
            let shard = shards.of(self, &probe);
            let found = match (shard.blocked(&probe), key_of(read).1) {
                (Some(blocked), _) => blocked,
                (None, true) => shard.look_up_version(&probe, now_millis),
                (None, false) => shard.look_up(&probe, now_millis, true),
            };
            let span = shard.span(probe.position.slot());
            visit(read, found, shard.intents.has_recent_change(span));
        }
    }
}
