//! Known bugs that are planted in simulated nodes, to verify that the checker finds them. Production code has no
//! switches for them. Instead, this module modifies the messages, replies and settings of a node. Neither the checker
//! nor the recorder knows of the bugs. `docs/glossary.md` defines the terms.
//!
//! `shard-cache-sim run --seed 0 --plant no_tombstone` plants one bug in all nodes. For each bug,
//! `crate::known_bugs` has a run that reveals the bug.
//!
//! - `wire`: messages from peers and the replies to them, including those of atomic updates
//! - `proposals`, `transactions`: the same for the proposals of updates, and for transactions
//! - `readers`: the permits of local reads
//! - `slots`: replies about slots
//! - `marks`: what an owner does when it is sealed
//! - this file: the node's settings and boot id. `crate::disk` has the bug that concerns the disk, and
//!   `crate::client_bugs` those in requests and replies between a node and its clients

pub(crate) mod log;
pub(crate) mod marks;
mod proposals;
mod readers;
mod replies;
pub(crate) mod slots;
mod split_reads;
pub(crate) mod transactions;
pub(crate) mod wire;

use std::{fmt, time::Duration};

use clap::ValueEnum;
use serde::Serialize;
use shard_cache_node::config::{Config, OnLoss, Reads, SyncPolicy};

use crate::{history::Invariant, incident_kind::Incident};

/// How long nodes with the bug [`PlantedBug::TombstonePurgedEarly`] keep tombstones. Hints with older writes may stay
/// pending for much longer.
const SHORT_TOMBSTONE_LIFE: Duration = Duration::from_secs(1);

/// A bug. [`PlantedBug::invariant`] returns the invariant that it violates.
///
/// An *owner* of a key is a node that stores it. A *configuration* is a numbered list of the owners of a slot, with
/// their boot ids. An owner is *full* if it has every write that was acknowledged in earlier configurations.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
#[value(rename_all = "snake_case")]
pub enum PlantedBug {
    /// An owner acknowledges one write in four without storing it.
    AckBeforeStore,
    /// An owner answers requests although they name another configuration than the one that it is in.
    AnyConfiguration,
    /// An owner acknowledges a delete that another node coordinates, but stores no tombstone.
    NoTombstone,
    /// Nodes purge tombstones after one second, while older writes may still arrive. They keep no ghosts, and report no
    /// marks.
    TombstonePurgedEarly,
    /// A node adopts the time of its system clock or of a peer, even if that is far ahead.
    DriftMerged,
    /// An owner acknowledges a write although it holds a newer version.
    NewerIgnored,
    /// An owner counts towards the write quorum although it has not stored the write, and only a hint for it is
    /// pending.
    HintCounted,
    /// An owner ignores the expiry of values that it receives as hints.
    HintBeyondExpiry,
    /// When two owners compare their data of a slot, they never find a difference.
    DigestSkipped,
    /// Owners omit ghosts (versions of expired and evicted values) from their replies to reads and from slot copies.
    GhostIgnored,
    /// A node that restarted empty serves requests without copying its slots.
    EmptyPull,
    /// An owner restarts the time to live of a value when it receives the value by repair or as a hint.
    ExpiryRestarted,
    /// Before a read responds, it writes the newest version back to owners that lack it. These owners acknowledge this
    /// write, but do not store it.
    NoWriteBack,
    /// A request succeeds with fewer owners than required, and the reply does not say that it is degraded.
    SilentDegrade,
    /// A node reports a write as failed, but sends it to the owners all the same.
    FailedWriteSent,
    /// An owner always claims to be full.
    FullClaimed,
    /// A node answers requests for a copy of a slot although they name another configuration than the one that it is
    /// in.
    PullUnsealed,
    /// A full owner claims that all other owners are full as well.
    SettledEarly,
    /// A restarted node keeps its boot id, although its memory is empty.
    BootKept,
    /// During an atomic update, an owner promises to reject older versions, but still stores them.
    PromiseForgotten,
    /// An owner that is not full makes promises for atomic updates, and claims to be full in its reply.
    PromisedByAnyone,
    /// When a new owner copies a slot, it does not receive the promises that the previous owners have made.
    PromisesNotCopied,
    /// A read returns a value that a concurrent update has not seen and will replace. Later reads would then return a
    /// result that does not include this value.
    OvertakenServed,
    /// An owner serves a key in doubt: an unfinished update may have stored a newer value on other owners.
    DoubtServed,
    /// An owner confirms a write to a key in doubt, although an unfinished update may have stored a newer value
    /// elsewhere.
    DoubtStored,
    /// The node repeats an update with an unknown outcome, so that it may be applied twice.
    UpdateRepeated,
    /// A receipt list travels without its receipts, so that a repeated request is applied again.
    ReceiptIgnored,
    /// Owners ignore which receipts their origins have not confirmed yet, and forget all of them after four seconds.
    UnconfirmedForgotten,
    /// A receipt list travels without its last plain write, so that this write is applied again.
    PlainForgotten,
    /// An owner confirms an accept round although it has promised a higher ballot.
    ConfirmedPastPromise,
    /// A proposer stores its own copy before a peer has accepted it.
    OwnCopyFirst,
    /// A peer accepts a proposal although it has another value than its base.
    BaseIgnored,
    /// A peer accepts a proposal although it has a newer tombstone than its base.
    TombstoneIgnored,
    /// A peer accepts a proposal although it has a newer receipt list.
    ListIgnored,
    /// A peer accepts a proposal although it has promised a higher ballot.
    ProposalPastPromise,
    /// The node forgets which keys a Redis client watches, so EXEC succeeds although they have changed.
    WatchForgotten,
    /// EXEC returns null because a watched key has changed, but executes the transaction.
    AbortedExecApplied,
    /// A node stores the value of a fill without checking its token.
    TokenIgnored,
    /// An owner acknowledges a flush without executing it.
    FlushForgotten,
    /// Owners omit some keys from scans.
    KeysLeftOut,
    /// A node ignores the reports of peers that a key has changed, so its clients keep stale local copies.
    ChangesDropped,
    /// A node does not notice that a peer has begun a new session, and has thus forgotten the node's watches.
    SessionFrozen,
    /// A node drops the messages that it could not deliver within a second, and their subscribers stay connected.
    MessagesNotRepeated,
    /// An owner's answers to its peers do not name the readers that have its permit.
    ReadersUnnamed,
    /// A reader answers an invalidation, but keeps its records clean.
    InvalidationIgnored,
    /// A grantor answers a revocation without the remaining time of the permit.
    RevocationNotAwaited,
    /// A grantor answers a revocation, but renews the permit.
    RevocationIgnored,
    /// An owner applies a patch to the value that it has, although the patch names another base.
    WrongBase,
    /// An owner confirms a write whose value it has only begun to fetch.
    StagedCounted,
    /// A new owner becomes full without the values that the pages of its copy only refer to.
    ReferencesSkipped,
    /// An owner stores a value that it has fetched, although no write has been accepted for it.
    FetchStored,
    /// An owner gets two different patches under one ballot, of which its backlog keeps the first.
    BallotReused,
    /// A checkpoint gives a tree its present version, but omits the patches since its snapshot.
    CheckpointOutdated,
    /// A sealed owner makes all records up to the seal count as deleted, instead of only dropping tombstones.
    FloorRaised,
    /// A sealed owner raises its marks to the seal, although it has not compared its values with other owners.
    ValuesNotCompared,
    /// An owner reports a cutoff that it has not reached, so it still confirms older values that repair brings.
    CutoffClaimed,
    /// An owner does not report its mark to a read.
    MarkUnreported,
    /// When a new owner copies a slot, it does not receive the marks of the previous owners.
    MarksNotCopied,
    /// A new owner keeps values whose tombstones its source has dropped.
    OutdatedKept,
    /// In every other read, an owner's ghost counts as a copy of the value, so a value on only one owner is returned.
    EvictionIgnored,
    /// An owner confirms an intent although it has a newer record.
    IntentSuperseded,
    /// An owner answers a read or a check of a locked key.
    LockIgnored,
    /// An owner lets a transaction lock a key that another one has locked.
    LockTakenOver,
    /// A peer accepts the proposal of a transaction without comparing the keys that it only reads.
    ReadsNotCompared,

    /// A transaction checks the keys that it only reads before it has stored its intents.
    ReadsValidatedEarly,
    /// A read returns the old value of an intent.
    PendingIntentRead,
    /// A node rolls an intent back without storing the decision to abort.
    RollbackUndecided,
    /// A request that fails to resolve an intent uses the value from the intent, instead of starting again.
    NoRestart,
    /// A transaction that only reads does not check the versions of its keys.
    NoSecondRead,
    /// The writes of a pipeline are concurrent.
    WritesUnordered,
    /// MGET reads each key separately.
    MgetUnchecked,
    /// The commands after a flush in a transaction are a transaction of their own.
    FlushedInParts,
    /// A transaction commits although another node has aborted it.
    CommitUnconditional,
    /// Resolving an intent overwrites a write that has replaced the intent.
    ResolveUnconditional,
    /// A decision record serves the next transaction while intents of a committed one remain.
    DecisionReusedEarly,
    /// The sequencer stores no replies of forwards if the changes of their group cancel out.
    RepliesNotStored,
    /// A decision record is lost with its coordinator, and the keys that have its intents are deleted.
    DecisionLostWithCoordinator,
    /// A ring with acknowledged writes gives way to an older ring of another cluster.
    ForeignRingWins,
    /// A node acknowledges writes that its log has failed to store.
    FailedLogCounted,
    /// A node with a data directory accepts the loss of slots by default.
    LossesAccepted,
    /// `cluster forget` does not refuse if slots would be lost.
    ForgetUnchecked,
    /// A finished handoff does not count when a node decides whether a slot is lost.
    HandoffIgnored,
    /// The evictions of a small node make other owners remove their copies when a node restarts.
    EvictionsCopied,
    /// A node does not notice that its machine has lost power, and keeps its boot id.
    PowerLossIgnored,
    /// A node does not tell its peers that it is a successor.
    NoSuccessors,
    /// A successor claims to be full when it answers a pull.
    SuccessorIsFull,
    /// With `sync: batch`, a node replies before it has synced.
    ReplyBeforeSync,
    /// Peers do not tell a restarting node that its log is an old copy.
    StaleLogUsed,
}

impl PlantedBug {
    /// The invariant that the bug violates.
    pub const fn invariant(self) -> Invariant {
        match self {
            Self::AckBeforeStore
            | Self::HintCounted
            | Self::EmptyPull
            | Self::FullClaimed
            | Self::BootKept
            | Self::FloorRaised
            | Self::ValuesNotCompared
            | Self::ForeignRingWins
            | Self::FailedLogCounted
            | Self::LossesAccepted
            | Self::ForgetUnchecked
            | Self::HandoffIgnored
            | Self::EvictionsCopied
            | Self::NoSuccessors
            | Self::SuccessorIsFull => Invariant::Durability,
            Self::ReferencesSkipped | Self::PullUnsealed | Self::SettledEarly => {
                Invariant::FullCovers
            }
            Self::NoTombstone
            | Self::TombstonePurgedEarly
            | Self::MarkUnreported
            | Self::MarksNotCopied
            | Self::OutdatedKept
            | Self::StaleLogUsed => Invariant::NoResurrection,
            Self::NewerIgnored => Invariant::WriteOrder,
            Self::DigestSkipped | Self::DriftMerged | Self::BallotReused => Invariant::Convergence,
            Self::ExpiryRestarted | Self::HintBeyondExpiry => Invariant::Expiry,
            Self::NoWriteBack
            | Self::AnyConfiguration
            | Self::GhostIgnored
            | Self::CutoffClaimed
            | Self::ChangesDropped
            | Self::SessionFrozen
            | Self::MessagesNotRepeated
            | Self::ReadersUnnamed
            | Self::InvalidationIgnored
            | Self::RevocationNotAwaited
            | Self::RevocationIgnored
            | Self::PowerLossIgnored
            | Self::ReplyBeforeSync => Invariant::ReadYourWrites,
            Self::SilentDegrade => Invariant::NoSilentDegrade,
            Self::FailedWriteSent => Invariant::FailedMeansFailed,
            Self::PromiseForgotten
            | Self::PromisedByAnyone
            | Self::PromisesNotCopied
            | Self::OvertakenServed
            | Self::DoubtServed
            | Self::DoubtStored
            | Self::UpdateRepeated
            | Self::ReceiptIgnored
            | Self::PlainForgotten
            | Self::ConfirmedPastPromise
            | Self::OwnCopyFirst
            | Self::BaseIgnored
            | Self::TombstoneIgnored
            | Self::ListIgnored
            | Self::ProposalPastPromise
            | Self::WrongBase
            | Self::StagedCounted
            | Self::FetchStored
            | Self::CheckpointOutdated
            | Self::RepliesNotStored
            | Self::WatchForgotten
            | Self::AbortedExecApplied => Invariant::Linearizable,
            Self::IntentSuperseded
            | Self::LockIgnored
            | Self::LockTakenOver
            | Self::ReadsNotCompared
            | Self::ReadsValidatedEarly
            | Self::PendingIntentRead
            | Self::RollbackUndecided
            | Self::NoRestart
            | Self::NoSecondRead
            | Self::WritesUnordered
            | Self::MgetUnchecked
            | Self::FlushedInParts
            | Self::CommitUnconditional
            | Self::ResolveUnconditional
            | Self::DecisionLostWithCoordinator
            | Self::DecisionReusedEarly => Invariant::Serializable,
            Self::UnconfirmedForgotten => Invariant::OutcomeKnown,
            Self::TokenIgnored => Invariant::NoStaleFill,
            Self::FlushForgotten => Invariant::FlushFinal,
            Self::KeysLeftOut | Self::EvictionIgnored => Invariant::ScanComplete,
        }
    }

    fn concerns_proposals(self) -> bool {
        (Self::OwnCopyFirst..=Self::ProposalPastPromise).contains(&self)
    }

    /// The incident that reveals the bug, if random faults do not.
    pub const fn incident(self) -> Option<Incident> {
        Some(match self {
            Self::ForeignRingWins => Incident::AddressReuse,
            Self::FailedLogCounted => Incident::FullDisks,
            Self::LossesAccepted => Incident::LateVolumes,
            Self::ForgetUnchecked => Incident::ScaleDown,
            Self::HandoffIgnored => Incident::Rollout,
            Self::EvictionsCopied => Incident::UnequalMemory,
            _ => return None,
        })
    }

    /// Whether only runs with local reads can reveal the bug.
    pub fn needs_local_reads(self) -> bool {
        (Self::ReadersUnnamed..=Self::RevocationIgnored).contains(&self)
    }

    /// Whether only runs with blackouts can reveal the bug.
    pub fn needs_blackouts(self) -> bool {
        self >= Self::PowerLossIgnored
    }

    /// Whether only runs in which short values travel by reference can reveal the bug.
    pub fn needs_references(self) -> bool {
        (Self::WrongBase..=Self::CheckpointOutdated).contains(&self)
    }

    /// Whether only runs with little room for tombstones, ghosts or values can reveal the bug.
    pub fn needs_scarcity(self) -> bool {
        (Self::FloorRaised..=Self::EvictionIgnored).contains(&self)
    }

    /// Whether only runs with transactions can reveal the bug.
    pub fn needs_transactions(self) -> bool {
        self.invariant() == Invariant::Serializable || self == Self::RepliesNotStored
    }

    /// The start count from which the simulator derives a node's boot id. `life` is the real number of starts. With the
    /// bug `BootKept` the result is always 1, so that the node keeps its first boot id.
    pub(crate) fn boots_as(self, life: u32) -> u32 {
        if self == Self::BootKept { 1 } else { life }
    }

    /// Changes the settings of a node with this bug.
    pub(crate) fn configure(self, config: &mut Config) {
        // Most bugs change the messages of reads, and local reads send none.
        if !self.needs_local_reads() {
            config.client.quorum.reads = Reads::Quorum;
        }
        if self == Self::TombstonePurgedEarly {
            config.tombstones.life = SHORT_TOMBSTONE_LIFE;
            config.server.cache.ghosts_max = Some(0);
        }
        if self == Self::LossesAccepted {
            config.cluster.on_loss = Some(OnLoss::Auto);
        }
        if self == Self::ReplyBeforeSync {
            config.persistence.sync = SyncPolicy::Second;
        }
    }
}

impl fmt::Display for PlantedBug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
