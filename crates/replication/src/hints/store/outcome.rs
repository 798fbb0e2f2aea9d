//! Results and statistics of the hint store. A *hint* is a record for an owner that missed it, its *target*.

use shard_cache_membership::identity::NodeId;

use crate::{key::Key, store::Record};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AddOutcome {
    pub status: AddStatus,
    /// Hints that were dropped because of a size limit. May include the added hint.
    pub dropped: Vec<DroppedHint>,
}

/// What happened to an added hint.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AddStatus {
    /// The hint is pending, possibly in place of an older record.
    Added,
    /// The hint was dropped, because the same record or a newer one is already pending.
    Superseded,
    /// The hint was dropped, because it exceeds a size limit. An older record of the key may still be pending.
    Overflowed,
}

/// A dropped hint whose target still lacks the record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DroppedHint {
    pub target: NodeId,
    pub key: Key,
}

/// A hint whose target has left the cluster, and that is moved to the present owners of its key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MovedHint {
    pub key: Key,
    pub record: Record,
    /// Time of the first undelivered write of the key, in milliseconds. [`super::HintStore::add_since`] uses it to keep
    /// the hint's age.
    pub since_millis: u64,
}

/// The pending hints of one target.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TargetHints {
    pub target: NodeId,
    pub pending: usize,
    /// Pending hints that the target has refused.
    pub refused: usize,
    pub bytes: usize,
    pub oldest_age_millis: u64,
}
