//! The *backlog*: the patches that a node has recently made or received, whether or not it has stored their results.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;

use crate::{
    key::Key,
    patch::Patch,
    store::{Class, Record},
    version::Version,
};

/// What a patch counts beyond its changes, in bytes.
const PATCH_OVERHEAD_BYTES: usize = 192;

/// The hash of a key, and the version that a patch leads to.
type Id = (u64, Version);

/// The patches that lead from a base to a version.
pub struct Chain {
    /// Not empty. The oldest patch is the first.
    pub patches: Vec<Patch>,
    /// The expiry of the last version.
    pub expires_at: Option<u64>,
    /// The class of the last version.
    pub class: Class,
}

#[derive(Default)]
pub(super) struct Backlog {
    /// Each patch with the expiry and the class of its result.
    patches: HashMap<Id, (Patch, (Option<u64>, Class))>,
    /// The oldest patch first, each with the tick at which it was added.
    order: VecDeque<(Id, u64)>,
    pub(super) bytes: usize,
}

impl Backlog {
    /// Adds a patch, and drops the oldest ones above `bytes_max`.
    pub(super) fn add(
        &mut self,
        key: &Key,
        result: &Record,
        patch: &Patch,
        tick: u64,
        bytes_max: usize,
    ) {
        let id = (key.hash(), result.version);
        if patch.base >= result.version || self.patches.contains_key(&id) {
            return;
        }
        // The changes may be a slice of a large network buffer.
        let (base, changes) = (patch.base, Bytes::copy_from_slice(&patch.changes));
        self.bytes += changes.len() + PATCH_OVERHEAD_BYTES;
        let outline = (result.expires_at, result.retention().class);
        self.patches.insert(id, (Patch { base, changes }, outline));
        self.order.push_back((id, tick));
        self.shrink_to(bytes_max);
    }

    pub(super) fn shrink_to(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        let oldest = self.order.pop_front();
        if let Some((patch, _)) = oldest.and_then(|(id, _)| self.patches.remove(&id)) {
            self.bytes -= patch.changes.len() + PATCH_OVERHEAD_BYTES;
        }
    }

    /// Drops the patches that were added before a tick.
    pub(super) fn expire(&mut self, tick: u64) {
        while self.order.front().is_some_and(|(_, added)| *added < tick) {
            self.drop_oldest();
        }
        if self.order.is_empty() {
            *self = Self::default();
        }
    }

    /// The shortest chain from one of `bases` to a version.
    pub(super) fn chain(
        &self,
        key: &Key,
        mut version: Version,
        bases: &[Version],
    ) -> Option<Chain> {
        let (_, (expires_at, class)) = *self.patches.get(&(key.hash(), version))?;
        let (mut patches, oldest) = (Vec::new(), bases.iter().min()?);
        while version > *oldest {
            let (patch, _) = self.patches.get(&(key.hash(), version))?;
            patches.push(patch);
            version = patch.base;
            if bases.contains(&version) {
                let patches = patches.into_iter().rev().cloned().collect();
                return Some(Chain {
                    patches,
                    expires_at,
                    class,
                });
            }
        }
        None
    }
}
