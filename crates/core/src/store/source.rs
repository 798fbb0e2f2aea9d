//! The sources of records, and which versions the store accepts from each.

use std::sync::Arc;

use super::{
    Applied,
    entry::{Position, Probe},
    shard::{Shard, VersionOrder, Warmth, bases},
};
#[cfg(feature = "planted-bugs")]
use crate::planted;
use crate::{receipts::ReceiptList, store::Base, version::Version};

/// Hints and repair are stored in spite of a promise of this age, in milliseconds. Settling has then failed repeatedly. It
/// may wait for room for tombstones, which needs a higher mark, and thus equal values on the owners.
pub(super) const STUCK_PROMISE_MILLIS: u64 = 10_000;

/// The kind of request that a write to an owner belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    /// A Set or Delete that its coordinator may repeat with a higher version. An owner in another configuration stores it,
    /// although its answer does not count towards a quorum.
    Client,
    /// A Set or Delete whose version is not known to be valid yet.
    Proposal,
    /// A proposal that an owner stores only if it has stored the previous one of the same batch. With a base, it is the
    /// proposal of an update.
    Chained,
    /// A Set or Delete whose version is *valid*: a read quorum had only lower versions after the write began.
    Valid,
    /// The write-back of the newest version that a read has found. Owners confirm it like a valid write.
    ValidRead,
    /// The accept round of an atomic update.
    Update,
}

/// The origin of a record. It decides whether storing the record is an access, and may evict other values.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source<'a> {
    /// A client's write. It is an access, and evicts other values if it needs room.
    Client,
    /// A client's atomic update, which was computed from the stored value, and its receipt list.
    Update(Option<&'a Arc<ReceiptList>>),
    /// An atomic update that a peer has computed from this base without a prepare round, and its receipt list.
    Proposal(&'a Arc<ReceiptList>, &'a Base),
    /// An atomic update that needs no promise, because the key has only this owner.
    Replacement {
        version: Version,
        /// The newest version of the key when it was computed.
        newest: Option<Version>,
    },
    /// The newest record that a read has found, or the result of an update that another owner had room for, with its
    /// receipt list. It is an access.
    WriteBack(Option<&'a Arc<ReceiptList>>),
    /// A hint, or a repair with its receipt list. It is no access, and a new value evicts no other value.
    Background(Option<&'a Arc<ReceiptList>>),
    /// A handoff. Like `Background`, but it is stored in spite of a promise. A popular value evicts other values.
    Handoff {
        is_popular: bool,
        list: Option<&'a Arc<ReceiptList>>,
    },
}

impl Source<'_> {
    /// Whether the record is a hint, or was copied from another owner.
    pub(super) const fn is_copy(self) -> bool {
        matches!(self, Self::Background(_) | Self::Handoff { .. })
    }

    pub(super) const fn warmth(self) -> Warmth {
        match self {
            Self::Client
            | Self::Update(_)
            | Self::Replacement { .. }
            | Self::Proposal(..)
            | Self::WriteBack(_)
            | Self::Handoff {
                is_popular: true, ..
            } => Warmth::Hot,
            Self::Background(_)
            | Self::Handoff {
                is_popular: false, ..
            } => Warmth::Cold,
        }
    }
}

/// The result for a record that must not be stored, or `None` if it may be. A client's resend counts as an access.
#[inline]
pub(super) fn rejection(
    version_order: VersionOrder,
    shard: &mut Shard,
    probe: &Probe<'_>,
    source: Source,
    now_millis: u64,
) -> Option<Applied> {
    match (version_order, source) {
        (VersionOrder::Higher, Source::Client) if !shard.leases.admit(probe, None, now_millis) => {
            Some(Applied::Leased)
        }
        (order, Source::Proposal(list, base)) => {
            bases::rejection(shard, probe, base, list, order, now_millis)
        }
        (VersionOrder::Higher, Source::Replacement { version, newest })
            if shard.begin_replacement(probe, newest, version) =>
        {
            None
        }
        // It is computed again, and then needs a promise.
        (_, Source::Replacement { version, .. }) => Some(Applied::Newer { version }),
        (VersionOrder::Higher, _)
        | (VersionOrder::Sealed(_), Source::Background(_) | Source::Handoff { .. }) => None,
        #[cfg(feature = "planted-bugs")]
        (VersionOrder::Lower(_), _) if planted::Bug::StaleWins.is_planted() => None,
        (VersionOrder::Same, Source::Client | Source::Update(_) | Source::WriteBack(_)) => {
            shard.touch(probe);
            Some(Applied::Same)
        }
        (VersionOrder::Same, Source::Background(_) | Source::Handoff { .. }) => Some(Applied::Same),
        (VersionOrder::Lower(held), _)
        | (
            VersionOrder::Overtaken(held),
            Source::Client | Source::Update(_) | Source::Background(_) | Source::Handoff { .. },
        ) => Some(Applied::Newer { version: held }),
        (VersionOrder::Promised(ballot), Source::Background(_))
            if ballot.stamp.millis() + STUCK_PROMISE_MILLIS <= now_millis =>
        {
            None
        }
        // An update may not have seen this version, or a mark may cover it. The read must settle the key instead.
        (
            VersionOrder::Overtaken(version)
            | VersionOrder::Sealed(version)
            | VersionOrder::Untraced(version),
            Source::WriteBack(_),
        )
        | (
            VersionOrder::Promised(version),
            Source::Client | Source::Update(_) | Source::WriteBack(_) | Source::Background(_),
        ) => Some(Applied::Promised { version }),
        // What is copied past a promise is in doubt until the key is settled.
        (VersionOrder::Promised(_), Source::Handoff { .. }) => None,
        (VersionOrder::Sunk(known), Source::Client | Source::Update(_) | Source::WriteBack(_))
        | (
            VersionOrder::Untraced(known) | VersionOrder::Sealed(known),
            Source::Client | Source::Update(_),
        ) => Some(Applied::Newer { version: known }),
        // A read may have reported a miss because of the ghost. The record counts as stored and evicted.
        (VersionOrder::GivenUp, Source::Client | Source::Update(_) | Source::WriteBack(_)) => {
            Some(Applied::Same)
        }
        (VersionOrder::Untraced(_), Source::Background(_) | Source::Handoff { .. }) => {
            Some(Applied::BelowMark)
        }
        (
            VersionOrder::Sunk(_) | VersionOrder::GivenUp,
            Source::Background(_) | Source::Handoff { .. },
        ) => Some(Applied::Refused),
    }
}

impl Shard {
    /// Keeps what a stored or confirmed record means for the list and the notes of its key.
    #[inline]
    pub(super) fn remember(
        &mut self,
        position: Position,
        version: Version,
        source: Source<'_>,
        now_millis: u64,
    ) {
        match source {
            Source::Client | Source::Replacement { .. } => {}
            Source::Update(None) => self.note_without_list(position.slot(), version),
            Source::Update(Some(list))
            | Source::WriteBack(Some(list))
            | Source::Proposal(list, _)
            | Source::Background(Some(list))
            | Source::Handoff {
                list: Some(list), ..
            } => self.accept_list(position, list, now_millis),
            Source::WriteBack(None)
            | Source::Background(None)
            | Source::Handoff { list: None, .. } => {
                self.remember_copy(position, version, now_millis);
            }
        }
    }
}
