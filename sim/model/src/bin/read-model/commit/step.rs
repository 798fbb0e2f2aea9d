//! The steps of a trace. Key 0 is x, and key 1 is y.

use crate::set::Set;

#[derive(Clone, Copy, Debug)]
#[expect(dead_code, reason = "only traces print the fields")]
pub(crate) enum Step {
    /// A permit ends. Coordinators that have revoked it continue.
    Expire {
        grantor: usize,
    },
    /// A term begins, and the reader resets its slot.
    Grant {
        grantor: usize,
    },
    /// The reader's own quorum read makes a key clean.
    OwnRead {
        key: usize,
    },
    /// A `Stable` report makes a key clean.
    TakeReport {
        key: usize,
    },
    LocalRead {
        keys: Set,
    },
    /// A local read returns these keys, and reads the other one later.
    PartialRead {
        keys: Set,
    },
    /// A quorum stores the plain write of x, and the reader is invalidated.
    WriteX {
        owners: Set,
    },
    StoreY {
        owner: usize,
    },
    InvalidateY,
    CompleteY,
    /// The transaction reads the coordinator's copies.
    Begin,
    /// An owner locks a key that the transaction changes, or confirms a key that it only reads.
    Lock {
        key: usize,
        owner: usize,
    },
    /// The transaction invalidates the reader's copies.
    Invalidate {
        keys: Set,
    },
    /// A peer accepts the proposal.
    Accept {
        peer: usize,
    },
    /// An owner stores the intent of a key that the transaction changes, or checks a key that it only reads.
    StoreOrCheck {
        key: usize,
        owner: usize,
    },
    Commit,
    /// The client gets the transaction's result.
    Complete,
    /// A quorum replaces an intent by its value.
    Resolve {
        key: usize,
        owners: Set,
    },
}
