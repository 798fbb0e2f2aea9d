//! Locks the shards of several keys at once, so that a thread sees or changes these keys at one instant.

use std::ops::DerefMut;

use smallvec::SmallVec;

use super::{
    PREFETCHED_KEYS, SHARDS_MAX, Store,
    entry::Probe,
    prefetch::Prefetch,
    shard::{self, Shard},
};
use crate::sync::lock;

const _: () = assert!(SHARDS_MAX <= u64::BITS as usize);

/// Locked shards, in ascending order.
pub(super) struct Locked<G> {
    /// One bit for the index of each shard.
    homes: u64,
    shards: SmallVec<G, PREFETCHED_KEYS>,
}

impl<G: DerefMut<Target = Shard>> Locked<G> {
    #[inline]
    pub(super) fn of(&mut self, store: &Store, probe: &Probe<'_>) -> &mut Shard {
        let place = self.place(store, probe);
        &mut self.shards[place]
    }

    #[inline]
    fn place(&self, store: &Store, probe: &Probe<'_>) -> usize {
        let below = (1 << store.home(probe.position.slot())) - 1;
        (self.homes & below).count_ones() as usize
    }

    /// Like [`Store::prefetch`], for keys whose shards are locked.
    pub(super) fn prefetch<'a>(
        &self,
        store: &Store,
        probes: impl Iterator<Item = Probe<'a>>,
        purpose: Prefetch,
    ) {
        let places = probes.map(|it| (&*self.shards[self.place(store, &it)], it.position));
        shard::prefetch_all(&places.collect::<SmallVec<_, PREFETCHED_KEYS>>(), purpose);
    }
}

impl Store {
    pub(super) fn lock_all<'a, P: Iterator<Item = Probe<'a>>>(
        &self,
        probes: P,
    ) -> Locked<impl DerefMut<Target = Shard> + use<'_, P>> {
        let homes = probes.fold(0u64, |all, it| all | 1 << self.home(it.position.slot()));
        let (mut rest, mut shards) = (homes, SmallVec::new());
        while rest != 0 {
            shards.push(lock(&self.shards[rest.trailing_zeros() as usize]));
            rest &= rest - 1;
        }
        Locked { homes, shards }
    }
}
