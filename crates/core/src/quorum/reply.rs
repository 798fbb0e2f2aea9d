//! An owner's reply, as explanations and spans show it.

use crate::{named, operation::Failure, store::MissCause, version::Version};

/// An owner's reply in detail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OwnerReply {
    /// The reply in one word.
    pub answer: OwnerAnswer,
    pub version: Option<Version>,
    /// Whether the owner is full. `None` if the reply does not report this.
    pub is_full: Option<bool>,
    /// Why the owner has no value, if known.
    pub cause: Option<MissCause>,
}

impl OwnerReply {
    /// A reply without details.
    #[must_use]
    pub const fn bare(answer: OwnerAnswer) -> Self {
        Self {
            answer,
            version: None,
            is_full: None,
            cause: None,
        }
    }

    /// The machine-readable cause of a miss.
    #[must_use]
    pub const fn miss(self) -> Option<&'static str> {
        let Some(cause) = self.cause else {
            return None;
        };
        Some(match (cause, self.is_full) {
            // An owner that is not full may not have copied the key yet.
            (MissCause::NotSeen | MissCause::TraceLost, Some(false)) => "not_full_yet",
            (MissCause::NotSeen, _) => "not_seen",
            (MissCause::TraceLost, _) => "trace_lost",
            (MissCause::Expired, _) => "expired",
            (MissCause::Evicted, _) => "evicted",
            (MissCause::Deleted, _) => "deleted",
            (MissCause::GoneElsewhere, _) => "gone_elsewhere",
        })
    }
}

named! {
    /// An owner's reply in one word.
    OwnerAnswer {
        /// The owner stored the record, or returned what it holds.
        Ok = "ok",
        /// The owner holds a newer version, or has promised an atomic update to store nothing below a newer version.
        Newer = "newer",
        /// The owner has no value.
        Miss = "miss",
        /// The owner is in another configuration of the slot than the one that the request names.
        WrongConfig = "wrong_config",
        /// The owner rejected the coordinator's version, or the coordinator rejected the owner's version, because the
        /// version was too far ahead of the receiver's clock.
        Drift = "drift",
        /// The owner had no memory for the value, cannot write its log, or has reached `updates.promises_max`.
        Shed = "shed",
        /// The owner must first copy the slot, an unfinished update of the key must first be completed, or a
        /// transaction holds the lease of the key.
        Unsettled = "unsettled",
        /// The owner received the request after its deadline.
        Expired = "expired",
        /// The owner was unreachable, or the link broke before it replied.
        Unreachable = "unreachable",
        /// The owner had not replied when the client got the response.
        Pending = "pending",
        /// The owner was not asked, because its reply was not needed.
        NotAsked = "not_asked",
    }
}

impl From<Failure> for OwnerAnswer {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::WrongConfig => Self::WrongConfig,
            Failure::Drift | Failure::Ahead => Self::Drift,
            Failure::Shed | Failure::OutOfMemory | Failure::LogFailed => Self::Shed,
            Failure::NotFull | Failure::Unsettled | Failure::Leased => Self::Unsettled,
            Failure::Expired => Self::Expired,
            // `NoBase` means that the owner cannot apply a patch. The link then sends the whole value instead of
            // reporting this failure.
            Failure::NotSent | Failure::Broken | Failure::NoBase => Self::Unreachable,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::Stamp;

    #[test]
    fn misses_of_owners_that_are_not_full_have_their_own_cause() {
        let miss = |cause, is_full| {
            let reply = OwnerReply {
                version: Some(Version::new(Stamp::new(1, 0), 1)),
                is_full: Some(is_full),
                cause: Some(cause),
                ..OwnerReply::bare(OwnerAnswer::Miss)
            };
            reply.miss()
        };
        assert_eq!(miss(MissCause::NotSeen, true), Some("not_seen"));
        assert_eq!(miss(MissCause::NotSeen, false), Some("not_full_yet"));
        assert_eq!(miss(MissCause::Deleted, false), Some("deleted"));
        assert_eq!(OwnerReply::bare(OwnerAnswer::Ok).miss(), None);
    }
}
