//! Changes a value in place, under one lock. An update otherwise copies a small value, or the nodes on the path to each
//! changed entry of a tree, because the stored value must stay as it is until a quorum has accepted the new one. The only
//! owner of a key needs no such copy.

use super::{Edit, Store, entry::Entry, shard::Warmth, totals::Amount};
use crate::{key::Key, sync::lock, value::Value, version::Version};

impl Store {
    /// Executes an edit under the lock of the key's shard. Returns `false` without calling it if the key has no live
    /// tree, if its update needs a promise, or if the store would have to evict.
    pub fn edit(&self, key: &Key, edit: Edit<'_>) -> bool {
        let probe = self.probe(key);
        let mut shard = lock(self.shard(probe.position.slot()));
        if !shard.may_have_trees() {
            return false;
        }
        let version = (edit.version)();
        let state = shard.key_state(&probe, version, version.stamp.millis());
        if !shard.has_editable_tree(&state) || shard.is_in_doubt(&probe) {
            return false;
        }
        let (mut room, bytes) = (Amount::default(), edit.growth_bytes);
        let lack =
            (self.totals.values).top_up(&mut room, Amount { entries: 0, bytes }, self.capacity());
        if lack.is_some() || !shard.begin_in_place(&probe, &state, version) {
            self.totals.values.sub(room);
            return false;
        }
        let after = shard.edit(&probe, &state, version, edit);
        room += state.held;
        self.totals.values.add(after.without(room));
        self.totals.values.sub(room.without(after));
        true
    }

    /// Replaces a small value by the one that `change` computes from its bytes, and keeps its expiry. `version` and `change`
    /// run under the lock of the key's shard.
    ///
    /// Returns `false` and changes nothing if the key has no live small value, if its update needs a promise, or if
    /// `change` returns no value of the same size.
    pub fn rewrite(
        &self,
        key: &Key,
        version: impl FnOnce() -> Version,
        change: impl FnOnce(&[u8]) -> Option<Value>,
    ) -> bool {
        let probe = self.probe(key);
        let mut shard = lock(self.shard(probe.position.slot()));
        let version = version();
        let state = shard.key_state(&probe, version, version.stamp.millis());
        let Some((bytes, expires_at)) = shard.small_value(&state) else {
            return false;
        };
        let has_same_size = |new: &Value| new.flat().is_some_and(|it| it.len() == bytes.len());
        let Some(value) = change(bytes).filter(has_same_size) else {
            return false;
        };
        if !shard.begin_in_place(&probe, &state, version) {
            return false;
        }
        let entry = Entry {
            value: &value,
            version,
            expires_at,
            separate: None,
        };
        shard.put(&probe, &state, entry, Warmth::Hot);
        true
    }
}
