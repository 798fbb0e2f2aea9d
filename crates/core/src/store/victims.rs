//! Chooses the tiers and the shard from which the store evicts.

use std::ops::Range;

use super::{
    Eviction, ProtectedEvictions, Store, Value,
    entry::Probe,
    shard::Shard,
    tier::{Tier, Tiers, Victims},
    totals::{Amount, Lack},
};
use crate::{key::Key, sync::lock};

impl Store {
    pub fn protected_evictions(&self) -> ProtectedEvictions {
        self.shares.evictions()
    }

    /// What the protected values and the locks count that the policy may evict, in bytes. Takes each lock in turn.
    pub fn protected_bytes(&self) -> usize {
        let shards = self.shards.iter();
        shards.map(|shard| lock(shard).protected_bytes()).sum()
    }

    /// Whether the store would now keep this value, and evict others for it.
    pub fn protects(&self, key: &Key, value: &Value, expires_at: Option<u64>) -> bool {
        self.is_exempt(Tier::of(key.bytes(), value, expires_at))
    }

    pub(super) fn is_exempt(&self, tier: Tier) -> bool {
        tier != Tier::Ordinary && !self.victims().tiers.has(tier)
    }

    #[inline]
    pub(super) fn victims(&self) -> Victims {
        (self.shares).victims(self.limits.for_values(), self.capacity())
    }

    /// Evicts a value of a shard, unless exempt values have displaced too many others there.
    #[inline]
    pub(super) fn evict_unless_crowded(
        &self,
        shard: &mut Shard,
        spared: &Probe<'_>,
    ) -> Option<Amount> {
        let victims = self.victims();
        match self.is_crowded(shard, victims) {
            true => None,
            false => shard.evict(Some(spared), victims.tiers),
        }
    }

    /// Whether the values of a shard that are not exempt take less than half of the mean of all shards. Evicting there would
    /// leave its slots without a cache.
    #[inline]
    fn is_crowded(&self, shard: &Shard, victims: Victims) -> bool {
        if victims.exempt == Amount::default() || self.shards.len() == 1 {
            return false;
        }
        let all = self.totals.values.get().without(victims.exempt);
        let own = shard.held_without_exempt(victims.tiers);
        own.fits(all.divided_by(2 * self.shards.len()))
    }

    /// Evicts the coldest value of the first shard at these offsets from `home` that has one. If none has, tries the crowded
    /// shards, and then the tiers of the last resort.
    ///
    /// `tier` is that of the value that needs the room. With [`Eviction::All`], an ordinary value does not use the last resort,
    /// because the store can drop it instead.
    pub(super) fn evict_elsewhere(
        &self,
        (home, offsets): (usize, Range<usize>),
        lack: Lack,
        spared: &Probe<'_>,
        tier: Tier,
    ) -> Option<Amount> {
        if self.eviction() == Eviction::None {
            return None;
        }
        let search = |offsets: Range<usize>, tiers: Option<Tiers>| {
            offsets.into_iter().find_map(|offset| {
                let mut shard = lock(&self.shards[(home + offset) % self.shards.len()]);
                let freed = match tiers {
                    None => self.evict_unless_crowded(&mut shard, spared),
                    Some(tiers) => shard.evict(Some(spared), tiers),
                }?;
                self.totals.evicted(lack);
                self.tidy(&mut shard);
                Some(freed)
            })
        };
        search(offsets, None).or_else(|| {
            let (victims, all) = (self.victims(), 0..self.shards.len());
            if victims.exempt == Amount::default() {
                return None;
            }
            let is_needed = tier != Tier::Ordinary || self.eviction() == Eviction::Expiring;
            search(all.clone(), Some(victims.tiers))
                .or_else(|| is_needed.then(|| search(all, Some(victims.last_resort)))?)
        })
    }
}
