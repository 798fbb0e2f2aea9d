//! Planted bugs. `world/planted.rs` modifies the input and output of the production code accordingly.
//! `docs/internals/slots.md` explains the terms, and the rules that the bugs break.

use std::fmt;

use clap::ValueEnum;

/// A bug that is added on purpose, to test the model. `tests/scenarios` has a schedule (a sequence of steps) that
/// reveals it, unless it needs data directories. Random schedules reveal most bugs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, ValueEnum)]
pub enum Bug {
    /// A node answers pulls from nodes that are in another configuration than itself.
    Unsealed,
    /// A node that pulls ignores the predecessors that the answers name.
    PredsOfAnswerersIgnored,
    /// A node that leaves a configuration before it is full there forgets its earlier predecessors.
    OlderPredsForgotten,
    /// A quorum needs neither a full owner nor a cover whose owners all carry the same earlier configuration.
    NoFullNeeded,
    /// An owner that carries a configuration counts as full.
    CarryIsFull,
    /// Owners that carry different configurations count together as one cover.
    CarryMixed,
    /// A restarted node keeps its boot id, although its memory is empty.
    BootsIgnored,
    /// Configurations with the same owners count as equal, even if their numbers differ.
    Unnumbered,
    /// Reads do not write back the newest version to owners that lack it.
    NoWriteBack,
    /// Owners acknowledge a write although they hold a newer version.
    NewerAcknowledged,
    /// Answers to pulls contain no tombstones.
    NoTombstones,
    /// A node that was full only in an earlier configuration sends no data with its answers to pulls.
    BlindDischarge,
    /// Former owners delete their copies as soon as one new owner is full, instead of waiting until all are full.
    DroppedEarly,
    /// When the slot is declared lost, nodes keep their data although they may have missed a delete.
    RootKeepsData,
    /// A node stores a write that belongs to another root.
    ForeignWriteStored,
    /// One of two owners counts as a cover.
    SmallCover,
    /// A node does not record (`is_seen`) that it answered a pull or an operation.
    TraceForgotten,
    /// A node answers pulls only if it is full, or was full in the last configuration that it left.
    OnlyFullSources,
    /// To become full, a node needs a cover of every configuration that an answer names, instead of only those that
    /// rule 11 requires.
    EveryMentionCovered,
    /// A node that leaves a configuration always adds it to its predecessors, even if it answered no request there.
    UnseenStaysCount,
    /// A node adopts configurations that list it with an earlier boot id.
    OlderBootAdopted,
    /// A node that declares the slot lost decides from its own predecessors whether it keeps its data, and ignores the
    /// predecessors that the other nodes reported.
    OwnPredsSalvage,
    /// A node becomes full only if one of the answers names a configuration in which a node was full.
    NoBaseInNewRoot,
    /// A full owner does not pass its former predecessors to a joining node (rule 13).
    CoveredForgotten,
    /// A node replies before it writes its log. This and the following bugs break the rules of `docs/internals/wal.md`.
    ReplyBeforeWrite,
    /// A node sends its slot state before it has synced it.
    StateBeforeSync,
    /// A node syncs its slot state without the data that it has written before.
    StateSyncedAlone,
    /// A node keeps its boot id after a power loss.
    PowerLossIgnored,
    /// Successors count although the other owners can still form a cover.
    SuccessorsCountEarly,
    /// A successor is full if the node was full before the power loss.
    SuccessorIsFull,
    /// The successor of an owner deletes its copy when it learns that the configuration is settled.
    SuccessorDropsCopy,
    /// A restarted node forgets that it has answered pulls.
    SeenForgotten,
    /// Successors never count.
    NoSuccessors,
    /// A node continues with an old copy of its directory.
    StaleCopyUsed,
    /// A restarted process has the process id of the previous one.
    ProcessIdReused,
    /// After a power loss, a node assigns versions below those that it has lost.
    ClockRestarts,
}

impl Bug {
    /// Whether only schedules with data directories can reveal the bug.
    pub fn needs_disks(self) -> bool {
        self >= Self::ReplyBeforeWrite
    }

    /// Whether random schedules reveal the bug within a few hundred thousand seeds.
    pub fn is_found_at_random(self) -> bool {
        !matches!(
            self,
            Self::UnseenStaysCount | Self::OlderBootAdopted | Self::NoBaseInNewRoot
        )
    }
}

impl fmt::Display for Bug {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.to_possible_value().expect("no bug is skipped");
        formatter.write_str(name.get_name())
    }
}
