//! A proposer computes from its own copy, the *base*. A peer accepts only if a prepare round among the two would have found the
//! same base. `docs/internals/writes.md` has the rules.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use super::{Absence, Record};
use crate::{key::Key, receipts::ReceiptList, version::Version};

/// What the proposer knows of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Known {
    /// The key has a value with this version.
    Value(Version),
    /// The value with this version was deleted, has expired or was evicted.
    Gone(Version),
    /// The key has no record, but may have had one up to this mark. Without a mark, it is the lowest version.
    Nothing(Version),
}

impl Known {
    /// The newest version of the key.
    pub const fn version(self) -> Option<Version> {
        match self {
            Self::Value(version) | Self::Gone(version) => Some(version),
            Self::Nothing(_) => None,
        }
    }

    /// Whether an owner's copy confirms this state. `found` is the version of its value, or what it knows instead.
    ///
    /// The owner may lag behind for a key that the proposal changes, because it then gets the new record. For any other key, it
    /// must have the same version, so that a quorum has this state.
    pub fn is_confirmed_by(self, found: Result<Version, Absence>, is_changed: bool) -> bool {
        match (self, found) {
            (Self::Nothing(mark), Err(Absence::Unsure(theirs))) => theirs <= mark,
            (Self::Nothing(_), found) => found == Err(Absence::Untraced),
            (Self::Value(own), Ok(theirs))
            | (Self::Gone(own), Err(Absence::Gone(theirs) | Absence::Ghost(theirs))) => {
                theirs == own || is_changed && theirs < own
            }
            (Self::Gone(_), Ok(_)) => false,
            (Self::Value(own) | Self::Gone(own), Err(absence)) => {
                is_changed && absence.version() < Some(own)
            }
        }
    }
}

/// The copy from which a proposal was computed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Base {
    pub known: Known,
    /// The new receipt list accounts for all lists up to this ballot.
    pub list: Version,
}

/// An owner's copy of a key, on which it can base a proposal.
#[derive(Clone, Debug)]
pub struct OwnCopy {
    /// `None` if the key has no live value.
    pub record: Option<Record>,
    pub known: Known,
    /// Whether another owner may still have a value that this one has evicted, or the record is a hidden envelope.
    pub needs_tombstone: bool,
    pub list: Option<Arc<ReceiptList>>,
    /// The hybrid time of the oldest receipts that the next list keeps, in milliseconds.
    pub receipts_since: u64,
}

impl OwnCopy {
    /// The time of the mark that stands for the key, or 0.
    pub const fn mark_millis(&self) -> u64 {
        match self.known {
            Known::Nothing(mark) => mark.stamp.millis(),
            Known::Value(_) | Known::Gone(_) => 0,
        }
    }

    pub fn base(&self) -> Base {
        let held = self.list.as_ref().map(|it| it.ballot);
        let unknown = self.known.version().filter(|it| it.is_ballot());
        Base {
            known: self.known,
            list: held.max(unknown).unwrap_or_default(),
        }
    }

    /// The receipt list for a proposal with this ballot.
    pub fn list_for(&self, ballot: Version) -> ReceiptList {
        let none = ReceiptList::default();
        let mut list = self
            .list
            .as_deref()
            .unwrap_or(&none)
            .inherit(ballot, self.known.version());
        list.prune(self.receipts_since);
        list
    }
}

/// A key of a proposed transaction.
#[derive(Clone, Copy)]
pub struct ComparedKey<'a> {
    pub key: &'a Key,
    pub base: &'a Base,
    /// The new list, if the transaction changes the key. It has the ballot.
    pub list: Option<&'a ReceiptList>,
}
