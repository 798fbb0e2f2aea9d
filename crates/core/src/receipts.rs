//! Receipt lists, which let a node repeat a request without applying it twice. `docs/internals/writes.md` has the rules.
//!
//! A key's list is a second Paxos register under the promises of its record. Each accept round stores a list that
//! inherits from the highest one of its prepare round.

mod retention;
#[cfg(test)]
mod tests;

use bytes::Bytes;

pub use self::retention::ReceiptRetention;
use crate::version::Version;

/// How long owners keep confirmed receipts and notes, in milliseconds. They forget them earlier if they lack the memory.
/// [`ReceiptRetention`] keeps unconfirmed ones longer.
pub const RETENTION_MILLIS: u64 = 4_000;
/// Maximum size of the replies in a receipt, in bytes. The origin executes a request with larger replies itself.
pub const REPLIES_BYTES_MAX: usize = 64 * 1024;

/// Whether a version is younger than [`RETENTION_MILLIS`] at `now_millis` of hybrid time.
pub const fn is_recent(version: Version, now_millis: u64) -> bool {
    version.stamp.millis() + RETENTION_MILLIS > now_millis
}

/// The proof that a request was applied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Receipt {
    /// A version that the *origin*, the client's node, has created for the request.
    pub id: Version,
    /// The ballot that applied the request.
    pub ballot: Version,
    /// The last plain write before the request, which its replies may show.
    pub plain: Version,
    /// The encoded replies of a forwarded request. An origin keeps the replies of its own attempts.
    pub replies: Option<Bytes>,
}

/// The latest request of each origin that has recently changed a key.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct ReceiptList {
    /// The ballot of the accept round that stores the list.
    pub ballot: Version,
    /// The list says nothing about requests and plain writes up to this version.
    pub since: Version,
    /// The last plain write from whose result an update was computed.
    pub plain: Version,
    pub receipts: Vec<Receipt>,
}

/// What a list says about a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequestState<'a> {
    New,
    Applied(&'a Receipt),
    /// The list has forgotten the request's time, or has a later request of its origin. It must not be applied.
    Outdated,
}

/// What a list says about a plain write that owners may have stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PlainState {
    /// No client has seen the write, and none will once the list is accepted.
    Unseen,
    /// The write, or a plain write with a higher version, has taken effect.
    Reached,
    Forgotten,
}

/// An owner's answer to the question whether it has *noted* a plain write: whether the write has reached it by another way
/// than from its origin.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Note {
    Present,
    Absent,
    Forgotten,
    /// The owner has no note, but could still get one.
    Pending,
}

impl ReceiptList {
    /// The list that stands for all forgotten or missed lists up to a version.
    pub fn unknown_up_to(version: Version) -> Self {
        Self {
            ballot: version,
            since: version,
            ..Self::default()
        }
    }

    /// Of two lists, owners and executors keep the one with the higher rank. Lists are never united.
    pub fn rank(&self) -> (Version, bool) {
        (self.ballot, !self.is_unknown())
    }

    /// Whether the list says nothing about any request.
    pub fn is_unknown(&self) -> bool {
        self.since >= self.ballot
    }

    /// The list for an accept round. `base` is the newest version that its prepare round has found.
    #[must_use]
    pub fn inherit(&self, ballot: Version, base: Option<Version>) -> Self {
        let inherited = match base.filter(|base| *base > self.ballot) {
            None => self.clone(),
            Some(base) if base.is_ballot() => Self::unknown_up_to(base),
            Some(plain) => Self {
                plain,
                ..self.clone()
            },
        };
        Self {
            ballot,
            ..inherited
        }
    }

    pub fn state_of(&self, id: Version) -> RequestState<'_> {
        match self.receipts.iter().find(|it| it.id.writer == id.writer) {
            Some(receipt) if receipt.id == id => RequestState::Applied(receipt),
            Some(receipt) if receipt.id > id => RequestState::Outdated,
            _ if id <= self.since => RequestState::Outdated,
            _ => RequestState::New,
        }
    }

    pub fn state_of_plain(&self, version: Version) -> PlainState {
        if self.plain >= version {
            PlainState::Reached
        } else if version <= self.since {
            PlainState::Forgotten
        } else {
            PlainState::Unseen
        }
    }

    /// Adds the receipt of a request that this list's ballot applies. It replaces the origin's earlier receipt.
    pub fn add(&mut self, id: Version) {
        self.receipts.retain(|it| it.id.writer != id.writer);
        self.receipts.reserve_exact(1);
        self.receipts.push(Receipt {
            id,
            ballot: self.ballot,
            plain: self.plain,
            replies: None,
        });
    }

    /// Drops the receipts that are older than [`ReceiptRetention::kept_since`].
    pub fn prune(&mut self, kept_since: u64) {
        for old in (self.receipts).extract_if(.., |it| it.ballot.stamp.millis() < kept_since) {
            self.since = self.since.max(old.id);
        }
    }

    /// The plain writes that clients may see once the list is accepted.
    pub fn plain_writes(&self) -> impl Iterator<Item = Version> {
        self.receipts.iter().map(|it| it.plain).chain([self.plain])
    }

    pub fn memory_bytes(&self) -> usize {
        let bytes = |it: &Receipt| size_of::<Receipt>() + it.replies.as_ref().map_or(0, Bytes::len);
        size_of::<Self>() + self.receipts.iter().map(bytes).sum::<usize>()
    }
}
