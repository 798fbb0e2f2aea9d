//! A *permit* is a read lease for all slots that two nodes share. A *grantor* gives it to a *reader*. While it runs, the grantor's
//! answers name the reader, so that coordinators keep the reader informed. `docs/internals/local-reads.md` has the rules.
//!
//! These state machines do no I/O and read no clock. [`Grants`] is the grantor's, and [`Permits`] and [`Demand`] are the reader's.

mod demand;
mod grants;
mod held;
#[cfg(test)]
mod tests;

use std::time::Duration;

use shard_cache_membership::identity::NodeId;

pub use self::{demand::Demand, grants::Grants, held::Permits};
use crate::{
    key::Slot,
    slot_set::SlotSet,
    time::Monotonic,
    version::{Stamp, Version},
};

/// A reader asks for its permits at this interval.
pub const RENEWAL_INTERVAL: Duration = Duration::from_millis(40);
/// A reader relies on a permit for this long after it has sent its request.
pub const PERMIT_TIME: Duration = Duration::from_millis(125);
/// A grantor names the reader for this long after it has received the request. It exceeds [`PERMIT_TIME`] by the 20 % by which the
/// rates of clocks may differ.
pub const GRANT_TIME: Duration = Duration::from_millis(150);
/// After a revocation or a change of owners, a grantor gives no permit for this long.
pub const REFUSAL_TIME: Duration = Duration::from_secs(1);
/// A term ends if its peer has been slow for this long.
const SLOW_TIME: Duration = Duration::from_secs(1);

/// An uninterrupted series of permits. The grantor chooses the number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Term(pub u64);

/// An operation that concerns local reads. It belongs to no slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PermitMessage {
    /// Asks for a permit. `agreement` is a hash of the configurations of the slots that both nodes own.
    Request { reader: NodeId, agreement: u64 },
    /// The reader no longer relies on its permit.
    Release { reader: NodeId },
    /// Asks a grantor to renew the reader's permit no more.
    Revoke { reader: NodeId },
    /// The reader's copies of the keys at these positions in the store may be outdated.
    Invalidate { positions: Vec<u64> },
    /// Any of the reader's copies may be outdated.
    Reset,
    /// These records are stable. `chain` identifies a chain of the sender that has ended.
    Stable {
        records: Vec<(u64, Version)>,
        chain: Option<u64>,
    },
    /// Asks which slots have these digests, and no key with a lock or in doubt.
    Compare { digests: Vec<(Slot, u64)> },
}

impl PermitMessage {
    /// The size of the lists in the message, in bytes.
    pub fn payload_bytes(&self) -> usize {
        match self {
            Self::Request { .. } | Self::Release { .. } | Self::Revoke { .. } | Self::Reset => 0,
            Self::Invalidate { positions } => size_of_val(&positions[..]),
            Self::Stable { records, .. } => size_of_val(&records[..]),
            Self::Compare { digests } => size_of_val(&digests[..]),
        }
    }
}

/// The answer to a [`PermitMessage`] that has a result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PermitReply {
    /// `clock` is at least each version that the grantor has answered for without naming the reader.
    Granted {
        term: Term,
        clock: Stamp,
    },
    /// The reader's permit expires after this time.
    Revoked {
        remaining: Duration,
    },
    Compared {
        equal: SlotSet,
    },
}

/// Since when a peer has been slow without a break.
#[derive(Clone, Copy, Default, Debug)]
struct Slowness(Option<Monotonic>);

impl Slowness {
    /// Records an observation. Returns whether the peer has been slow for [`SLOW_TIME`].
    fn is_lasting(&mut self, is_slow: bool, now: Monotonic) -> bool {
        self.0 = is_slow.then(|| self.0.unwrap_or(now));
        self.0.is_some_and(|since| now >= since + SLOW_TIME)
    }
}
