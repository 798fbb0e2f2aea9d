//! Adds a write to the backlog of local reads if this node has coordinated it, and its own copy lacks it.

use crate::{
    coordinator::{CommandResult, RequestError, context::CoordinatorContext},
    key::Key,
    version::Version,
};

impl CoordinatorContext {
    /// Call this before a write is acknowledged. Adds its key to the backlog if the own copy is older than `version`, or if
    /// the version is unknown.
    #[inline]
    pub(in crate::coordinator) fn note_written(&self, key: &Key, version: Option<Version>) {
        if self.map.backlog.is_kept() && !self.has_version(key, version) && self.may_own(key) {
            self.map.backlog.add(key, version);
        }
    }

    /// Like [`Self::note_written`], for transactions that the sequencer has executed.
    pub(in crate::coordinator) fn note_forwarded(&self, changed: Option<Vec<Key>>) {
        match changed {
            Some(keys) => keys.iter().for_each(|key| self.note_written(key, None)),
            None => self.map.backlog.begin_epoch(),
        }
    }

    /// Whether this node owns a key, or is about to. Another node that has executed a write may already count it as an owner.
    /// An owner that is added after a write copies it with the slot.
    fn may_own(&self, key: &Key) -> bool {
        let (ring, slot) = (self.map.ring.load(), key.slot(self.map.partitioner));
        self.owner_rank(key).is_some()
            || ring
                .as_ref()
                .is_none_or(|it| it.owners(slot).position(self.own).is_some())
    }

    /// Like [`Self::note_written`], for the result of a write or an update.
    #[inline]
    pub(in crate::coordinator) fn note_result(
        &self,
        key: &Key,
        result: &Result<CommandResult, RequestError>,
    ) {
        if self.map.backlog.is_kept()
            && let Ok(done) = result
            && done.updated.as_ref().is_none_or(|it| it.unmet.is_none())
        {
            self.note_written(key, done.version);
        }
    }

    pub(in crate::coordinator) fn has_version(&self, key: &Key, version: Option<Version>) -> bool {
        version.is_some() && self.store.newest_version(key) >= version
    }
}
