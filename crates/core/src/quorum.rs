//! A *tally* counts the owners' answers to one attempt of a request. As soon as the answers allow it, the tally decides
//! that a quorum has been reached, that further owners must be asked, or that the request has failed. It does no I/O
//! and reads no clock.
//!
//! A quorum is a sufficient number of answers from one configuration (numbered owner list) of the slot. Together, the
//! answering owners must have every write that was acknowledged in earlier configurations. That is the case in two
//! situations (rule 5 in `docs/internals/slots.md`):
//!
//! - One of them is *full*: it has all these writes itself.
//! - They include a *cover* of an earlier configuration, and every owner in the cover *carries* that configuration. A
//!   cover is enough owners of a configuration to intersect all its write quorums. An owner carries a configuration p
//!   if the owner was full when it left p, and can lack only writes that were acknowledged in p. Each of those writes
//!   is on at least one owner in the cover.
//!
//! A result that a client sees must also be known to the owners that read locally. `readers` has these rules.

mod read;
mod readers;
mod reply;
mod write;

pub use read::{Newest, ReadOutcome, ReadTally, ReaderRule};
pub use readers::{NamedReaders, Uninformed};
pub use reply::{OwnerAnswer, OwnerReply};
pub use write::{OnNewer, WriteOutcome, WriteTally};

pub use crate::owner_set::OwnerSet;
use crate::ring::slot::Vote;

/// Maximum number of owners per slot, and thus the largest replication factor.
pub const OWNERS_MAX: usize = 7;

/// How many owners a slot has, and how many must take part in a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuorumRequirement {
    pub owners: u8,
    /// Number of owners that must take part, 1 to `owners`.
    pub required: u8,
    /// Number of owners that suffice for a *degraded* result, which is a success below the consistency level. Equal to
    /// `required` if the request does not accept a degraded result.
    pub least: u8,
    /// Whether the answering owners must together have all writes that were acknowledged in earlier configurations.
    pub rule: QuorumRule,
}

/// Which owners can form a quorum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum QuorumRule {
    /// At least one owner in the quorum is full, or the quorum contains a cover of an earlier configuration, and each
    /// owner in the cover carries that configuration. The answers then reflect all writes acknowledged in earlier
    /// configurations.
    FullOwner,
    /// Like `FullOwner`, in a configuration in which each write needs all owners. One full owner then has every
    /// acknowledged write, whatever the others have evicted.
    FullOwnerOfAllWrites,
    /// Any owners in the configuration can form a quorum, even if they may lack earlier writes.
    AnyOwner,
}

impl QuorumRule {
    /// Whether the votes satisfy the rule. A vote is the part of an owner's answer that says whether the owner is full
    /// or carries an earlier configuration.
    pub fn is_met(self, votes: impl Iterator<Item = Vote> + Clone) -> bool {
        let is_carried = |vote: Vote| {
            vote.carry.is_some_and(|carry| {
                let same = votes.clone().filter(|other| other.carry == Some(carry));
                same.count() >= usize::from(carry.cover)
            })
        };
        match self {
            Self::FullOwner | Self::FullOwnerOfAllWrites => {
                votes.clone().any(|vote| vote.is_full || is_carried(vote))
            }
            Self::AnyOwner => true,
        }
    }
}

#[cfg(test)]
mod tests;
