//! How a request was executed: which owners were asked, their replies, and where the time went. `recorder` fills in
//! these values. An owner is *full* if it has every write that was acknowledged before the slot last changed its
//! owners.

use std::time::Duration;

use shard_cache_core::named;
use shard_cache_membership::{identity::NodeId, view::Liveness};

pub use crate::quorum::{OwnerAnswer, OwnerReply};
use crate::{clock::Monotonic, key::Slot, ring::SlotConfiguration, transport::LinkState};

/// How a request was executed.
#[derive(Clone, Debug)]
pub struct Explanation {
    pub slot: Slot,
    /// The slot's configuration in the last attempt.
    pub configuration: SlotConfiguration,
    /// Hash of the current ring. `None` before the node has one.
    pub ring_hash: Option<u64>,
    /// The owners in `configuration`, by descending rendezvous score.
    pub owners: Vec<ExplainedOwner>,
    /// Number of owners that the consistency level requires.
    pub needed: u8,
    /// For a read of a key with several owners: `local`, or the cause for which it was not.
    pub read_path: Option<&'static str>,
    pub attempts: u32,
    /// Number of retries that were necessary because an owner had a newer version.
    pub restamps: u32,
    /// Requests to owners, in the order in which they were sent. If there were more than 64, only the last 64.
    pub requests: Vec<ReplicaRequest>,
    /// When the node received the request. All other times are relative to this one.
    pub since: Monotonic,
    /// The stages that have ended, in order, each with its end relative to `since`. The final stage, which builds the
    /// response, is not included.
    pub stages: Vec<(Stage, Duration)>,
}

/// An owner of the key's slot.
#[derive(Clone, Debug)]
pub struct ExplainedOwner {
    pub name: String,
    /// The owner's last reply. `Unreachable` is also used if the owner was not asked because its link is down.
    pub answer: OwnerAnswer,
    /// Its rendezvous score for the slot.
    pub score: u64,
    /// Its zone. Empty if it has none.
    pub zone: String,
    /// This node's view of its liveness. `None` if it is not a known member.
    pub liveness: Option<Liveness>,
    /// State of the link to it. `None` for this node.
    pub reach: Option<LinkState>,
    /// Whether it is a full owner. `None` if no reply has reported this.
    pub is_full: Option<bool>,
}

/// A request to one owner.
#[derive(Clone, Debug)]
pub struct ReplicaRequest {
    /// Position of the owner in the configuration.
    pub position: u8,
    pub node_id: NodeId,
    pub name: String,
    /// Whether the owner is the coordinator itself.
    pub is_local: bool,
    pub purpose: Purpose,
    /// The attempt that the request belongs to, counted from 1.
    pub attempt: u32,
    /// Why this owner was asked.
    pub choice: Choice,
    /// When the request was sent, relative to [`Explanation::since`].
    pub sent: Duration,
    /// When the owner replied or the request failed, relative to [`Explanation::since`].
    pub answered: Option<Duration>,
    pub reply: OwnerReply,
    pub hint: Hint,
}

named! {
    /// The purpose of a request to an owner.
    Purpose {
        Read = "read",
        /// Fetch the record from an owner that has returned only the record's version.
        Fetch = "fetch",
        /// Store a client's write.
        Write = "write",
        /// Copy the newest record that a read found to the owners, because fewer than a write quorum hold it.
        WriteBack = "write_back",
        /// Get a promise or a lease for an update or a transaction, or end a lease. Only spans have this purpose.
        Prepare = "prepare",
    }

    /// Why an owner was asked.
    Choice {
        /// The attempt asked this owner from the start.
        First = "first",
        /// The owners that were asked earlier did not suffice, for example because a request failed or an owner did not
        /// answer within `server.peer.stall_timeout`.
        Next = "next",
        /// The owners that were asked earlier were late, and `client.hedging.ratio` allowed another request.
        Hedge = "hedge",
    }

    /// Whether an owner gets a hint. A hint is a copy of the record that the coordinator keeps and delivers later.
    Hint {
        /// The owner gets no hint. The name is empty.
        None = "",
        /// A hint has been kept for it.
        Kept = "kept",
        /// The owner gets a hint if it has not stored the record when all owners have replied or the deadline has
        /// passed.
        Due = "due",
    }

    /// An event during a request. Events appear in spans, but not in explanations.
    Event {
        /// Another owner was asked because the first ones were late.
        HedgeSent = "hedge_sent",
        /// The first owners were late, but `client.hedging.ratio` did not allow another request.
        HedgeRefused = "hedge_refused",
        /// Another owner was asked because the first ones did not suffice (see `Choice::Next`).
        OwnerReplaced = "owner_replaced",
        /// An owner had a newer version, so the write was retried with a higher one.
        Restamped = "restamped",
        /// The version that was read was written back to a write quorum.
        WriteBack = "write_back",
        /// The slot's configuration had changed, so the request waited until this node learned the new one.
        Reconfigured = "reconfigured",
    }

    /// A stage of a request.
    Stage {
        /// Admission control and validation.
        Admission = "admission",
        /// Determining the slot and its owners.
        Plan = "plan",
        /// Waiting for a quorum. Includes the time to send the operations and to access the coordinator's own copy.
        Quorum = "quorum",
        /// Fetching the record from an owner that has returned only the record's version.
        Fetch = "fetch",
        /// Writing back: storing the version that was read on a write quorum.
        WriteBack = "write_back",
        /// Waiting for this node to learn the slot's new configuration.
        Reconfiguration = "reconfiguration",
        /// Building the response.
        Answer = "answer",
    }
}

impl Explanation {
    /// The duration of each stage and the total, in microseconds, for a response at `now`. A stage that was entered
    /// several times appears once, at its first position. The durations add up to the total exactly.
    #[must_use]
    pub fn micros(&self, now: Monotonic) -> (Vec<(Stage, u64)>, u64) {
        let total = micros(now.saturating_sub(self.since));
        let mut stages: Vec<(Stage, u64)> = Vec::new();
        let mut begun = 0;
        let open = std::iter::once((Stage::Answer, total));
        let ended = self
            .stages
            .iter()
            .map(|(stage, end)| (*stage, micros(*end)));
        for (stage, end) in ended.chain(open) {
            // Rounds the ends of stages, not their durations, so that rounding errors do not add up.
            let taken = end.saturating_sub(begun);
            begun = begun.max(end);
            match stages.iter_mut().find(|(known, _)| *known == stage) {
                Some((_, sum)) => *sum += taken,
                None => stages.push((stage, taken)),
            }
        }
        (stages, total)
    }
}

/// Whole microseconds.
pub fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn explanation(stages: Vec<(Stage, Duration)>) -> Explanation {
        Explanation {
            slot: Slot(0),
            configuration: SlotConfiguration {
                root: 0,
                number: 1,
                owners: 0,
            },
            ring_hash: None,
            owners: Vec::new(),
            needed: 2,
            attempts: 1,
            restamps: 0,
            requests: Vec::new(),
            since: Duration::from_secs(5),
            stages,
            read_path: None,
        }
    }

    const STAGES: [Stage; 6] = [
        Stage::Admission,
        Stage::Plan,
        Stage::Quorum,
        Stage::Fetch,
        Stage::WriteBack,
        Stage::Reconfiguration,
    ];

    proptest! {
        #[test]
        fn stages_add_up_to_the_total(
            taken in prop::collection::vec((0..STAGES.len(), 0u64..5_000_000), 0..20),
            last in 0u64..5_000_000,
        ) {
            let mut ends = Duration::ZERO;
            let stages = taken.into_iter().map(|(stage, nanos)| {
                ends += Duration::from_nanos(nanos);
                (STAGES[stage], ends)
            });
            let explanation = explanation(stages.collect());
            let now = explanation.since + ends + Duration::from_nanos(last);
            let (stages, total) = explanation.micros(now);
            prop_assert_eq!(stages.iter().map(|(_, taken)| taken).sum::<u64>(), total);
            prop_assert_eq!(total, micros(now.saturating_sub(explanation.since)));
            prop_assert_eq!(stages.last().map(|(stage, _)| *stage), Some(Stage::Answer));
        }
    }
}
