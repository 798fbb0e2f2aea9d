//! An owner's part of [proposals](super::base): it compares its copies with their bases.

use std::sync::Arc;

use super::{
    Absence, Applied, Base, ComparedKey, Holder, Known, Lookup, NotPromised, OwnCopy, Record,
    Store,
    shard::bases::{check_ballot, check_receipts, check_update, compare},
    source::Source,
};
use crate::{
    key::Key,
    receipts::ReceiptList,
    sync::lock,
    version::{Stamp, Version},
};

/// Owners raise their marks at different times. A proposer that has a mark therefore counts it as at most this old, in
/// milliseconds.
const MARK_AGE_MILLIS: u64 = 2_000;

impl Store {
    /// Reads a key as the base of a proposal. This is an access.
    ///
    /// # Errors
    /// [`NotPromised::Leased`] if the key has an intent or a lock, and [`NotPromised::Newer`] if it is in doubt.
    pub fn own_copy(&self, key: &Key, now_millis: u64) -> Result<OwnCopy, NotPromised> {
        let probe = self.probe(key);
        let mut shard = lock(self.shard(probe.position.slot()));
        let found = shard
            .blocked(&probe)
            .unwrap_or_else(|| shard.look_up(&probe, now_millis, true));
        let needs_tombstone = match &found {
            Lookup::Hit(record) => record.is_hidden(),
            found => matches!(found, Lookup::Miss(Absence::Ghost(_) | Absence::Unsure(_))),
        };
        let (known, record, mark) = match found {
            Lookup::Hit(record) => (Known::Value(record.version), Some(record), None),
            Lookup::Miss(Absence::Gone(version) | Absence::Ghost(version)) => {
                (Known::Gone(version), None, None)
            }
            Lookup::Miss(Absence::Untraced) => (Known::Nothing(Version::default()), None, None),
            Lookup::Miss(Absence::Unsure(mark)) => {
                let mark = mark.max(Version::new(
                    Stamp::new(now_millis.saturating_sub(MARK_AGE_MILLIS), 0),
                    0,
                ));
                (Known::Nothing(mark), None, Some(mark))
            }
            Lookup::Intent(_) => return Err(NotPromised::Leased),
            Lookup::InDoubt => return Err(NotPromised::Newer(Version::default())),
        };
        Ok(OwnCopy {
            record,
            known,
            needs_tombstone,
            list: shard.list(probe.position, mark),
            receipts_since: shard.retention().kept_since(now_millis),
        })
    }

    /// Gives this node's own promise for its proposal, if the key is still as it was read.
    ///
    /// # Errors
    /// [`NotPromised`]; nothing was changed.
    pub fn promise_on(
        &self,
        key: &Key,
        base: &Base,
        ballot: Version,
        now_millis: u64,
    ) -> Result<(), NotPromised> {
        self.flush_up_to(ballot);
        let probe = self.probe(key);
        let mut shard = lock(self.shard(probe.position.slot()));
        let order = shard.key_state(&probe, ballot, 0).version_order;
        check_update(&mut shard, &probe, base, ballot, order, now_millis)?;
        self.check_room_for_promise(&shard, shard.promise_of(&probe).is_some())?;
        shard.promise_with_receipts(&probe, ballot, now_millis);
        Ok(())
    }

    /// Takes back this node's own promise for a proposal that no owner has stored. An earlier or a later promise stays.
    pub fn withdraw(&self, key: &Key, ballot: Version) {
        let probe = self.probe(key);
        lock(self.shard(probe.position.slot())).withdraw(&probe, ballot);
    }

    /// Promises and accepts a peer's proposal in one step. A refusal is [`Applied::Promised`], or [`Applied::Leased`].
    pub fn receive_proposal(
        &self,
        key: &Key,
        record: &Record,
        base: &Base,
        list: &Arc<ReceiptList>,
        now_millis: u64,
    ) -> Applied {
        self.flush_up_to(record.version);
        self.apply(
            &self.probe(key),
            record,
            now_millis,
            Source::Proposal(list, base),
        )
    }

    /// Compares all keys of a transaction at one instant. If they confirm their bases, leases and locks the changed ones.
    ///
    /// # Errors
    /// [`NotPromised`]; nothing was changed.
    pub fn compare_and_lock<'a>(
        &self,
        keys: impl Iterator<Item = ComparedKey<'a>> + Clone,
        holder: Holder,
        now_millis: u64,
    ) -> Result<(), NotPromised> {
        for list in keys.clone().filter_map(|it| it.list) {
            self.flush_up_to(list.ballot);
        }
        let mut shards = self.lock_all(keys.clone().map(|it| self.probe(it.key)));
        for ComparedKey { key, base, list } in keys.clone() {
            let probe = self.probe(key);
            let shard = shards.of(self, &probe);
            let Some((ballot, list)) = list.map(|it| (it.ballot, it)) else {
                let _found = compare(shard, &probe, base, false, now_millis)?;
                shard.touch(&probe);
                continue;
            };
            if !shard.leases.is_free(&probe, holder, now_millis) {
                return Err(NotPromised::Leased);
            }
            let order = shard.key_state(&probe, ballot, 0).version_order;
            check_ballot(shard, &probe, base, ballot, order, now_millis)?;
            check_receipts(shard, &probe, list)?;
            self.check_room_for_promise(shard, shard.promise_of(&probe).is_some())?;
        }
        for (key, list) in keys.filter_map(|it| Some((it.key, it.list?))) {
            let probe = self.probe(key);
            let shard = shards.of(self, &probe);
            shard.leases.acquire(&probe, holder, now_millis);
            shard.promise_with_receipts(&probe, list.ballot, now_millis);
            shard.lock(&probe, holder.id);
        }
        Ok(())
    }
}
