//! What an owner does for the transactions of any coordinator: it grants leases and locks, and reports intents.

use std::sync::Arc;

use super::{
    DatabaseLease, Holder, LeaseStep, Lookup, NotPromised, Store, entry::Probe, shard::Shard,
};
use crate::{key::Key, receipts::ReceiptList, sync::lock, version::Version};

impl Store {
    /// Grants the lease of a key to a transaction, and reads the key. An intent is a hit.
    ///
    /// # Errors
    /// [`NotPromised::Leased`] if the lease is refused. [`NotPromised::Newer`] if it is granted, but an update of the key
    /// is still in progress. The transaction should then ask again.
    pub fn lease(&self, key: &Key, holder: Holder, now_millis: u64) -> Result<Lookup, NotPromised> {
        let probe = self.probe(key);
        let mut shard = lock(self.shard(probe.position.slot()));
        if !shard.leases.acquire(&probe, holder, now_millis) {
            return Err(NotPromised::Leased);
        }
        match shard.promise_of(&probe) {
            Some(promise) if promise.is_fresh(now_millis) => {
                Err(NotPromised::Newer(promise.version))
            }
            Some(_) | None => Ok(read_any(&mut shard, &probe, now_millis, true)),
        }
    }

    /// Like [`Self::promise_to`], and locks the key.
    ///
    /// # Errors
    /// [`NotPromised`]; the key is not locked.
    pub fn lock_for(
        &self,
        holder: Holder,
        key: &Key,
        ballot: (Version, bool),
        now_millis: u64,
    ) -> Result<(Lookup, Option<Arc<ReceiptList>>), NotPromised> {
        self.flush_up_to(ballot.0);
        let probe = self.probe(key);
        let mut shard = lock(self.shard(probe.position.slot()));
        let promised = self.promise_in(
            &mut shard,
            Some(holder),
            self.probe(key),
            ballot,
            now_millis,
        )?;
        shard.lock(&probe, holder.id);
        Ok(promised)
    }

    /// Ends the lease and the lock of a key, unless they have another holder, and reads the key. An intent is a hit.
    ///
    /// Also ends the key's reservation, if it belongs to the holder's node. If the holder has no lease, this applies only to a
    /// reservation whose ballot is below the holder's id.
    pub fn release(&self, key: &Key, holder: Holder, now_millis: u64) -> Lookup {
        let probe = self.probe(key);
        let mut shard = lock(self.shard(probe.position.slot()));
        if shard.leases.release(probe.position, holder, now_millis)
            || (shard.promise_of(&probe)).is_some_and(|it| it.version < holder.id)
        {
            shard.end_reservation(&probe, holder.id.writer);
        }
        shard.unlock(&probe, holder.id);
        read_any(&mut shard, &probe, now_millis, false)
    }

    /// Begins, renews or ends a database lease. Returns the [places](Self::place_of) of its phantoms, or `None` if the lease has
    /// ended.
    pub fn lease_databases(
        &self,
        lease: &DatabaseLease,
        step: LeaseStep,
        now_millis: u64,
    ) -> Option<Vec<u64>> {
        let (mut places, mut has_ended) = (Vec::new(), false);
        for shard in &self.shards {
            match lock(shard).use_database_lease(lease, step, now_millis) {
                Some(phantoms) => places.extend(phantoms.iter().map(|it| it.0)),
                None => has_ended = true,
            }
        }
        (!has_ended).then_some(places)
    }

    /// Whether a transaction may have changed a key of this key's slot in the last 2 s. Ask this after the key was read.
    pub fn has_recent_transaction(&self, key: &Key) -> bool {
        let slot = self.probe(key).position.slot();
        let shard = lock(self.shard(slot));
        shard.intents.has_recent_change(shard.span(slot))
    }

    /// How many intents there are. Takes each lock in turn.
    pub fn intents(&self) -> usize {
        self.shards
            .iter()
            .map(|shard| lock(shard).intents.len())
            .sum()
    }

    /// Up to `most` keys with intents from before `millis` of hybrid time.
    pub fn intents_older_than(&self, millis: u64, most: usize) -> Vec<Key> {
        let mut keys = Vec::new();
        for shard in &self.shards {
            let room = most - keys.len();
            keys.extend(lock(shard).intents_older_than(millis).take(room));
        }
        keys
    }
}

fn read_any(shard: &mut Shard, probe: &Probe<'_>, now_millis: u64, is_access: bool) -> Lookup {
    match shard.is_in_doubt(probe) {
        true => Lookup::InDoubt,
        false => shard.look_up_any(probe, now_millis, is_access),
    }
}
