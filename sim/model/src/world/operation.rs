//! The coordinator's state of a read or a write. Production code counts the answers.

use std::fmt;

use shard_cache_core::{
    operation::{ReadReply, RecordReply, WriteReply},
    quorum::{OnNewer, QuorumRequirement, QuorumRule, ReadTally, WriteOutcome, WriteTally},
    ring::{
        RingMember,
        slot::{Configuration, Vote},
    },
    store::Absence,
    version::Version,
};

use super::{Entry, QUORUMS};
use crate::names::{self, Member, NodeId};

/// An operation, by its index in [`World::operations`](super::World::operations).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct OpId(pub u16);

impl fmt::Display for OpId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "operation {}", self.0)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Request {
    Read,
    Write,
    Delete,
}

/// The phase of an operation, which determines the requests to the owners.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Phase {
    /// Owners store the entry.
    Write(Entry),
    /// Owners return their entries.
    Read,
    /// Owners store the entry that was read.
    WriteBack(Entry),
    /// The operation was successful.
    Done,
    /// The operation can no longer complete, because its coordinator has restarted or entered another root.
    Dead,
}

/// The answer of an owner.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Answer {
    /// The owner has executed the request.
    Ok {
        vote: Vote,
        /// The owner's entry. Only for reads.
        held: Option<Entry>,
    },
    /// The owner has a newer version, and has not stored the entry.
    Newer { vote: Vote, version: Version },
    /// The owner is in another configuration.
    WrongConfig,
}

impl fmt::Display for Answer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ok { vote, .. } => formatter.write_str(match (vote.is_full, vote.carry) {
                (true, _) => "accepts, full",
                (false, Some(_)) => "accepts, not full, carries an earlier configuration",
                (false, None) => "accepts, neither full nor carrying a configuration",
            }),
            Self::Newer { version, .. } => {
                write!(
                    formatter,
                    "holds {}, which is newer",
                    names::version(*version)
                )
            }
            Self::WrongConfig => formatter.write_str("rejects, it is in another configuration"),
        }
    }
}

#[derive(Clone, Debug)]
pub struct Operation {
    /// The coordinator, with its boot id.
    pub coordinator: RingMember,
    pub key: u8,
    pub request: Request,
    /// The configuration of the current attempt.
    pub configuration: Configuration,
    pub attempt: u8,
    /// The answers to the current attempt, with the owner's position in the configuration.
    pub answers: Vec<(u8, Answer)>,
    pub phase: Phase,
    pub began: u32,
    /// The step in which the operation succeeded.
    pub done_at: Option<u32>,
    /// The step from which the guarantees apply to the operation: when it succeeded, or when its owners had synced.
    pub guaranteed_at: Option<u32>,
    /// The result of a read.
    pub found: Option<Entry>,
    /// The highest version of the key that was acknowledged or read before the operation started, in the operation's
    /// root.
    pub(super) bound: Version,
}

impl Operation {
    /// Whether the operation may still succeed.
    pub fn is_open(&self) -> bool {
        !matches!(self.phase, Phase::Done | Phase::Dead)
    }

    /// The position of a node among the owners. `None` if it is not an owner.
    pub fn position(&self, node: NodeId) -> Option<u8> {
        let mut owners = (0..).zip(self.configuration.owners());
        owners.find_map(|(place, owner)| (Member::from(*owner).node == node).then_some(place))
    }

    pub(super) fn quorum(&self) -> u8 {
        QUORUMS.write(self.configuration.owners().len()) as u8
    }

    fn requirement(&self) -> QuorumRequirement {
        QuorumRequirement {
            owners: self.configuration.owners().len() as u8,
            required: self.quorum(),
            least: self.quorum(),
            rule: QuorumRule::FullOwner,
        }
    }

    pub(super) fn stored(&self, on_newer: OnNewer) -> WriteOutcome {
        let mut tally = WriteTally::new(self.requirement(), on_newer);
        for (position, answer) in &self.answers {
            let answer = match *answer {
                Answer::Ok { vote, .. } => WriteReply::Stored {
                    replaced: false,
                    vote,
                },
                Answer::Newer { vote, version } => WriteReply::Newer { version, vote },
                Answer::WrongConfig => continue,
            };
            tally.record_reply(*position, answer);
        }
        tally.outcome()
    }

    pub(super) fn read(&self) -> ReadTally {
        let mut tally = ReadTally::new(self.requirement());
        for position in 0..self.requirement().owners {
            tally.ask(position);
        }
        for (position, answer) in &self.answers {
            let Answer::Ok { vote, held } = *answer else {
                continue;
            };
            let answer = match held {
                Some(entry) if !entry.tombstone => ReadReply::Holds {
                    held: RecordReply::Version(entry.version),
                    vote,
                },
                _ => ReadReply::Miss {
                    absence: held.map_or(Absence::Untraced, |entry| Absence::Gone(entry.version)),
                    vote,
                    cause: None,
                },
            };
            tally.record_reply(*position, answer);
        }
        tally
    }

    /// The entry with this version, if an owner has returned it.
    pub(super) fn entry(&self, version: Version) -> Option<Entry> {
        let mut answers = self.answers.iter();
        answers.find_map(|(_, answer)| match answer {
            Answer::Ok { held, .. } => held.filter(|held| held.version == version),
            Answer::Newer { .. } | Answer::WrongConfig => None,
        })
    }
}
