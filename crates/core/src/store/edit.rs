//! Changes a tree in place. An update otherwise copies the nodes on the path to each changed entry, because the stored
//! value must stay as it is until a quorum has accepted the new one. The only owner of a key needs no such copy.

use super::{
    Edit, Store,
    source::{Source, rejection},
    totals::Amount,
};
use crate::{key::Key, sync::lock};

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
        let Some(newest) = shard
            .tree_version(&state)
            .filter(|_| !shard.is_in_doubt(&probe))
        else {
            return false;
        };
        let (mut room, bytes) = (Amount::default(), edit.growth_bytes);
        let lack =
            (self.totals.values).top_up(&mut room, Amount { entries: 0, bytes }, self.capacity());
        let newest = Some(newest);
        let source = Source::Replacement { version, newest };
        if lack.is_some()
            || rejection(state.version_order, &mut shard, &probe, (source, 0)).is_some()
        {
            self.totals.values.sub(room);
            return false;
        }
        let after = shard.edit((&probe, &state), version, edit);
        room += state.held;
        self.totals.values.add(after.without(room));
        self.totals.values.sub(room.without(after));
        true
    }
}
