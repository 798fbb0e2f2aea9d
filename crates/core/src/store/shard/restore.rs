//! Repeats the changes of a shard that differ from those of a running node.

use super::{Position, Probe, Shard};
use crate::{
    store::{Record, item::GhostItem},
    version::Version,
};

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

    /// See [`Store::held_value`](crate::store::Store::held_value).
    pub(in crate::store) fn held_value(
        &self,
        probe: &Probe,
        version: Option<Version>,
    ) -> Option<Record> {
        let stored = self.find(probe).record?;
        let is_wanted =
            stored.head.is_value() && version.is_none_or(|it| it == stored.head.version);
        is_wanted.then(|| self.to_record(&stored))
    }
}
