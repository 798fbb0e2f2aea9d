//! The two replicated registers of a key: its record and its receipt list.

use crate::bug::Bug;
use crate::scenario::MAX_OPERATIONS;
use crate::version::Version;

/// The numbers of the last Set and of the updates since, so that a lost or repeated write is visible.
#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub(crate) struct Value(u32);

impl Value {
    pub(crate) fn set_by(op: usize) -> Self {
        Self(0).append(op)
    }

    pub(crate) fn append(self, op: usize) -> Self {
        Self(self.0 * 8 + op as u32 + 1)
    }

    /// The operations that have produced this value, oldest first.
    pub(crate) fn writers(self) -> Vec<u32> {
        (0..10)
            .rev()
            .filter_map(|digit| ((self.0 >> (3 * digit)) & 7).checked_sub(1))
            .collect()
    }
}

#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub(crate) struct Record {
    pub(crate) version: Version,
    pub(crate) value: Value,
}

/// An executor's reply to a request.
#[derive(Clone, Copy, PartialEq, Hash)]
pub(crate) enum Reply {
    /// For an update, this has the previous value.
    Applied(Value),
    /// The attempt with this ballot has found the continued write, or a newer plain write.
    Skipped(Version),
    /// The list cannot tell whether the continued write has taken effect.
    Unknown,
    /// The list cannot tell whether an earlier attempt has applied the request.
    Declined,
}

impl Reply {
    pub(crate) fn shift(&mut self, rank: u8) {
        if let Self::Skipped(ballot) = self {
            ballot.shift(rank);
        }
    }
}

/// The proof that a request has been executed.
#[derive(Clone, Copy, PartialEq, Hash)]
pub(crate) struct Receipt {
    pub(crate) id: Version,
    /// The `plain` of the first list that had this receipt. The reply may reveal that write.
    pub(crate) plain: Version,
    pub(crate) reply: Reply,
}

#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub(crate) struct List {
    pub(crate) ballot: Version,
    /// False for an empty list, which replaces a list that the owner has forgotten or never received.
    pub(crate) is_real: bool,
    /// The list has no information about ids and plain writes up to this version.
    pub(crate) since: Version,
    /// The newest plain write that was the base of this list's attempt or of an ancestor.
    pub(crate) plain: Version,
    /// The latest receipt of each origin.
    pub(crate) receipts: [Option<Receipt>; MAX_OPERATIONS],
}

impl List {
    pub(crate) fn empty(ballot: Version) -> Self {
        Self {
            ballot,
            since: ballot,
            ..Self::default()
        }
    }

    pub(crate) fn outranks(&self, other: &Self) -> bool {
        (self.ballot, self.is_real) > (other.ballot, other.is_real)
    }

    /// The reply to a request that must not be executed, or `None` if the request is new.
    pub(crate) fn lookup(&self, origin: usize, id: Version, bug: Bug) -> Option<Reply> {
        if id <= self.since && bug != Bug::SinceIgnored {
            return Some(Reply::Declined);
        }
        let receipt = self.receipts[origin]?;
        if receipt.id > id && bug != Bug::LaterReceiptIgnored {
            return Some(Reply::Declined);
        }
        (receipt.id == id && bug != Bug::ReceiptIgnored).then_some(receipt.reply)
    }

    /// Drops the receipts up to this id.
    pub(crate) fn trim(&mut self, id: Version, bug: Bug) {
        for receipt in &mut self.receipts {
            receipt.take_if(|it| it.id <= id);
        }
        if bug != Bug::SinceNotRaised {
            self.since.raise(id);
        }
    }
}

/// A record with a list: the contents of an owner, of its promise, or of an accept.
#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub(crate) struct Registers {
    pub(crate) record: Record,
    pub(crate) list: List,
}

impl Registers {
    /// Takes the newest record and, separately, the highest list.
    pub(crate) fn merge(&self, other: &Self, bug: Bug) -> Self {
        let mut merged = *self;
        if other.record.version > self.record.version {
            merged.record = other.record;
        }
        if other.list.outranks(&self.list) {
            merged.list = other.list;
        }
        if bug == Bug::ListsUnited {
            merged.list.receipts = std::array::from_fn(|origin| {
                self.list.receipts[origin].or(other.list.receipts[origin])
            });
        }
        merged
    }

    pub(crate) fn shift(&mut self, rank: u8) {
        self.record.version.shift(rank);
        self.list.ballot.shift(rank);
        self.list.since.shift(rank);
        self.list.plain.shift(rank);
        for receipt in self.list.receipts.iter_mut().flatten() {
            receipt.id.shift(rank);
            receipt.plain.shift(rank);
            receipt.reply.shift(rank);
        }
    }
}
