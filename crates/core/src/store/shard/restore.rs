//! Repeats the changes of a shard that differ from those of a running node.

use bytes::Bytes;

use super::{Position, Probe, Shard};
use crate::{store::item::GhostItem, version::Version};

impl Shard {
    /// Replaces the records at the ghost's position, except for newer ones.
    pub(in crate::store) fn restore_ghost(&mut self, ghost: GhostItem) {
        let (position, version) = (Position(ghost.position), ghost.version);
        let is_older = |it: &super::Stored| it.head.version <= version;
        while let Some(older) = { self.walk_keys(position..position.next()).find(is_older) } {
            self.remove(older);
        }
        self.promises.end_up_to(position, version);
        self.add_ghost(position, None, (version, ghost.cause, ghost.is_own));
    }

    /// The key's value if it has this version, even if it has expired or was flushed.
    pub(in crate::store) fn value_at(&self, probe: &Probe, version: Version) -> Option<Bytes> {
        let stored = self.find(probe).record?;
        let is_wanted = stored.head.is_value() && stored.head.version == version;
        is_wanted.then(|| self.pages.value(stored.location, &stored.head))
    }
}
