//! Checks the results of operations against earlier ones.

use std::fmt;

use shard_cache_core::{
    ring::{RingMember, slot::Configuration},
    version::Version,
};

use super::{Entry, OpId, Phase, Request, World};
use crate::names;

/// The highest version of a key that was acknowledged or read in a root.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Bound {
    key: u8,
    root: u64,
    version: Version,
}

/// A completed operation that a power loss may still undo.
#[derive(Clone, Debug)]
pub(super) struct Unsynced {
    operation: OpId,
    version: Version,
    /// The owners that have answered, and have not synced since the operation completed.
    owners: Vec<RingMember>,
}

/// A violated guarantee. `docs/consistency.md` defines the guarantees G1 to G12.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Violation {
    /// G5: the version of an acknowledged write is not higher than one that was acknowledged or read before the write
    /// started.
    OldWrite {
        operation: OpId,
        version: Version,
        /// The write needs a version above this one.
        bound: Version,
    },
    /// G1, G4: a read returned an older version than one that was acknowledged or read before the read started.
    StaleRead {
        operation: OpId,
        version: Version,
        /// The lowest version that the read may return.
        bound: Version,
    },
    /// G3, G4: a read returned a value that an acknowledged write or delete had replaced.
    Revived {
        operation: OpId,
        written_by: OpId,
        superseded_by: OpId,
        deleted: bool,
    },
    /// A node declared the slot lost, although at most one node at a time was without its data.
    FalseLoss,
    /// A node began a new root without a loss, although it lacked an acknowledged write.
    FalseComplete,
    /// An owner did not become full after all faults had ended.
    NotFull,
    /// A read had no quorum after all faults had ended.
    NoQuorum,
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OldWrite {
                operation,
                version,
                bound,
            } => write!(
                formatter,
                "G5: {operation} was acknowledged with version {}, which is not above {}",
                names::version(*version),
                names::version(*bound)
            ),
            Self::StaleRead {
                operation,
                version,
                bound,
            } => write!(
                formatter,
                "G1, G4: {operation} read version {}, which is below {}",
                names::version(*version),
                names::version(*bound)
            ),
            Self::Revived {
                operation,
                written_by,
                superseded_by,
                deleted,
            } => {
                let what = if *deleted {
                    "G3: deleted"
                } else {
                    "G4: superseded"
                };
                write!(
                    formatter,
                    "{what} value: {operation} read the value of {written_by}, which {superseded_by} had replaced"
                )
            }
            Self::FalseLoss => formatter.write_str(
                "a node declared the slot lost although at most one node at a time was without its memory",
            ),
            Self::FalseComplete => formatter.write_str(
                "a node began a new root without a loss although it lacked an acknowledged write",
            ),
            Self::NotFull => {
                formatter.write_str("liveness: an owner is not full after all faults have ended")
            }
            Self::NoQuorum => {
                formatter.write_str("liveness: a read has no quorum after all faults have ended")
            }
        }
    }
}

impl World {
    /// The highest version of a key that was acknowledged or read so far, in the root of this configuration.
    pub(super) fn bound(&self, key: u8, configuration: &Configuration) -> Version {
        let root = configuration.id().root;
        let mut bounds = self.bounds.iter();
        let bound = bounds.find(|bound| (bound.key, bound.root) == (key, root));
        bound.map_or(Version::default(), |bound| bound.version)
    }

    /// Checks that a node has every write that was acknowledged or read in its root.
    pub(super) fn check_complete(&mut self, id: super::NodeId) {
        let Some(configuration) = self.configuration(id) else {
            return;
        };
        let lacks_write = (0..).zip(self.node(id).data).any(|(key, entry)| {
            entry.map_or(Version::default(), |it| it.version) < self.bound(key, configuration)
        });
        if lacks_write {
            self.fail(Violation::FalseComplete);
        }
    }

    fn raise(&mut self, key: u8, root: u64, version: Version) {
        let mut bounds = self.bounds.iter_mut();
        match bounds.find(|bound| (bound.key, bound.root) == (key, root)) {
            Some(bound) => bound.version = bound.version.max(version),
            None => self.bounds.push(Bound { key, root, version }),
        }
    }

    /// Records a violation, if it is the first one.
    pub(crate) fn fail(&mut self, violation: Violation) {
        self.note(|_| format!("VIOLATION {violation}"));
        self.violation.get_or_insert(violation);
    }

    /// Completes an operation with this version. Returns its [`Operation::bound`](super::Operation).
    fn finish(&mut self, id: OpId, version: Version) -> Version {
        let now = self.now;
        let operation = self.operation_mut(id);
        operation.phase = Phase::Done;
        operation.done_at = Some(now);
        let operation = self.operation(id);
        let bound = operation.bound;
        if self.loses_unsynced {
            let places = operation.answers.iter().map(|it| usize::from(it.0));
            let owners = places
                .map(|place| operation.configuration.owners()[place])
                .collect();
            self.unsynced.push(Unsynced {
                operation: id,
                version,
                owners,
            });
        } else {
            self.guarantee(id, version);
        }
        bound
    }

    fn guarantee(&mut self, id: OpId, version: Version) {
        let now = self.now;
        let operation = self.operation_mut(id);
        operation.guaranteed_at = Some(now);
        let (key, root) = (operation.key, operation.configuration.id().root);
        self.raise(key, root, version);
    }

    /// Applies the guarantees to the operations for which this owner was the last to sync.
    pub(super) fn note_synced(&mut self, owner: RingMember) {
        for mut unsynced in std::mem::take(&mut self.unsynced) {
            unsynced.owners.retain(|it| *it != owner);
            match unsynced.owners.is_empty() {
                true => self.guarantee(unsynced.operation, unsynced.version),
                false => self.unsynced.push(unsynced),
            }
        }
    }

    pub(super) fn finish_write(&mut self, id: OpId, version: Version) {
        self.writes_done += 1;
        self.note(|_| format!("{id}: ACKNOWLEDGED {}", names::version(version)));
        let bound = self.finish(id, version);
        if version <= bound {
            self.fail(Violation::OldWrite {
                operation: id,
                version,
                bound,
            });
        }
    }

    pub(super) fn finish_read(&mut self, id: OpId, found: Option<Entry>) {
        self.reads_done += 1;
        self.note(|_| match found {
            Some(entry) => format!(
                "{id}: READ {} of {}",
                names::version(entry.version),
                entry.by
            ),
            None => format!("{id}: READ nothing"),
        });
        self.operation_mut(id).found = found;
        let version = found.map_or(Version::default(), |entry| entry.version);
        let bound = self.finish(id, version);
        if version < bound {
            self.fail(Violation::StaleRead {
                operation: id,
                version,
                bound,
            });
        }
        if let Some(violation) = found.and_then(|entry| self.revived(id, entry)) {
            self.fail(violation);
        }
    }

    /// Returns a violation if an acknowledged write or delete had replaced the value before the read started. This
    /// applies across roots as well.
    fn revived(&self, id: OpId, entry: Entry) -> Option<Violation> {
        let read = self.operation(id);
        let written = self.operation(entry.by).done_at?;
        let superseding = self.operations.iter().position(|other| {
            other.request != Request::Read
                && other.key == read.key
                && other.began > written
                && other.guaranteed_at.is_some_and(|since| since < read.began)
        })?;
        Some(Violation::Revived {
            operation: id,
            written_by: entry.by,
            superseded_by: OpId(superseding as u16),
            deleted: self.operations[superseding].request == Request::Delete,
        })
    }
}
