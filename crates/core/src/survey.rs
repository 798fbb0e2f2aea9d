//! A survey is a query about many slots of one node, and returns one result for all of them. Scans, key counts,
//! flushes and seals use surveys. This module has only the data types, which `keyspace`, the transport and the replica share.

use shard_cache_membership::identity::NodeId;

use crate::{
    key::{Database, Slot},
    ring::{RingMember, SlotConfiguration, slot::Vote},
    store::{AccessCount, DatabaseLease, KeyPage, KeysWanted, Lacking, LeaseStep},
    version::{Stamp, Version},
};

/// A query about many slots.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Survey {
    /// The slots in ascending order, each with the configuration that the requesting node uses.
    pub slots: Vec<(Slot, SlotConfiguration)>,
    pub subject: SurveyKind,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SurveyKind {
    /// Requests the node's hybrid clock and its flushes. A flush begins with this survey, to choose a version above all
    /// acknowledged writes. The results of the other kinds contain the clock as well.
    Clock,
    Keys(KeysWanted),
    /// Requests the keys of another owner, which the sender cannot reach. The receiver asks it, and returns its result.
    RelayedKeys(RingMember, KeysWanted),
    /// Counts the keys of a database.
    Count(Database),
    /// Flushes each of these databases: all its records up to the given version count as deleted.
    Flush(Vec<(Database, Version)>),
    /// Announces a flush whose version is ahead of all clocks. The node applies it before it promises a higher ballot.
    AnnouncedFlush(Vec<(Database, Version)>),
    /// Raises the node's seal to this version, and asks it to raise the slots' cutoffs as well. Requests the present
    /// cutoffs, and the digests of the slots' values.
    Seal(Version),
    /// Reports the access counts of popular values. This survey lists no slots, because its result counts in no quorum.
    Popular(Vec<AccessCount>),
    /// Requests the owners that may lack a write that the node has coordinated up to this time. This survey lists no slots.
    Lagging(Stamp),
    /// Uses the journal with this id. This survey lists no slots. Its result has a [page](crate::store::JournalPage) in `keys`,
    /// and the number of that page in `count`, which is 0 without the journal.
    Journal(u64, JournalStep),
    /// Uses a database lease. This survey lists no slots. Its result has the places of the phantoms in `digests`. Its `count` is 0 if
    /// the lease has ended, and otherwise 1.
    DatabaseLease(DatabaseLease, LeaseStep),
}

/// What a backup asks of each node. `docs/internals/import-backup.md` has the protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JournalStep {
    /// Creates an empty journal.
    Begin,
    /// Takes keys from the journal.
    Take,
    /// Delays the writes of clients for a limited time, and takes keys.
    Pause,
    /// Ends the pause.
    Resume,
    /// Ends the pause and the journal.
    End,
}

/// The result of a survey. Fields that were not requested have their default.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct SurveyResult {
    /// For each slot of the query, whether the node is a full owner (see [`Vote`]). `None` if its answer does not count
    /// towards the slot's quorum.
    pub votes: Vec<Option<Vote>>,
    /// The node's hybrid clock.
    pub clock: Stamp,
    pub keys: KeyPage,
    pub count: u64,
    /// After a seal, the digest of the values of each slot of the query. After a count, the
    /// [count](crate::store::SlotCount::raw) of each slot, or nothing if `count` is an estimate.
    pub digests: Vec<u64>,
    /// After a seal, the cutoff that each slot had before its digest was read. 0 if it had none.
    pub cutoffs: Vec<Stamp>,
    /// After a flush, the highest ballot that the node has promised for any key. If it is above the flush's version, an
    /// atomic update could restore flushed data, so the coordinator repeats the flush with a higher version.
    pub promised: Option<Version>,
    /// With the clock, the databases that were flushed, and up to which version.
    pub flushed: Vec<(Database, Version)>,
    /// After a report, the indexes of the popular values that the node should have and lacks.
    pub lacking: Vec<(u32, Lacking)>,
    /// The answer to [`SurveyKind::Lagging`].
    pub lagging: Vec<NodeId>,
    /// Whether the node has given [permits](crate::permits), after it has executed the survey.
    pub has_readers: bool,
}
