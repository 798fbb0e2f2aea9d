//! Counts the owners' answers to a query about many slots (a scan, a key count or a flush), for each slot separately.

use std::collections::BTreeSet;

use shard_cache_membership::identity::NodeId;

use crate::{
    coordinator::{Policy, quorum::QuorumRule},
    key::Slot,
    ring::{
        RingMember,
        slot::{Configuration, Vote},
    },
    survey::{SurveyKind, SurveyResult},
};

/// Which owners of a slot must answer a query.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Quorum {
    /// A read quorum. Each acknowledged write is on at least one owner in the quorum.
    Read,
    /// A read quorum, and the other owners if they answer in time.
    Reachable,
    /// Enough owners that every read quorum and every write quorum contains one of them.
    Flush,
}

/// A queried slot and the answers for it.
pub(super) struct SlotTally {
    pub(super) slot: Slot,
    /// The slot's configuration on this node. An answer counts only if the owner is in the same configuration.
    pub(super) configuration: Configuration,
    pub(super) votes: Vec<Vote>,
    /// Whether an owner has rejected the query for this slot, because it is in another configuration of it.
    pub(super) is_rejected: bool,
}

impl SlotTally {
    pub(super) fn owners(&self) -> u8 {
        small(self.configuration.owners().len())
    }

    pub(super) fn answers(&self) -> u8 {
        small(self.votes.len())
    }
}

/// Converts a number of owners of one slot to `u8`. It always fits, because a slot has at most `OWNERS_MAX` owners.
pub(super) fn small(owners: usize) -> u8 {
    u8::try_from(owners).unwrap_or(u8::MAX)
}

/// The reply of one owner, with the indices in `Tally::slots` of the slots that it was asked about.
pub(super) struct OwnerReply {
    pub(super) owner: NodeId,
    pub(super) indices: Vec<usize>,
    pub(super) result: SurveyResult,
}

impl OwnerReply {
    /// Whether the reply counts towards the quorum of the slot with this index in `Tally::slots`.
    pub(super) fn counts_for(&self, index: usize) -> bool {
        let found = self.indices.binary_search(&index);
        found.is_ok_and(|at| self.result.votes.get(at).copied().flatten().is_some())
    }

    pub(super) fn counts(&self) -> bool {
        self.result.votes.iter().any(Option::is_some)
    }
}

/// Counts the replies to one query of several owners, and determines which slots have a quorum.
pub(super) struct Tally {
    pub(super) quorum: Quorum,
    pub(super) policy: Policy,
    /// The queried slots, in ascending order.
    pub(super) slots: Vec<SlotTally>,
    pub(super) replies: Vec<OwnerReply>,
    pub(super) answered: BTreeSet<RingMember>,
    /// All slots before this index have a quorum.
    complete: usize,
}

impl Tally {
    pub(super) fn new(
        quorum: Quorum,
        policy: Policy,
        slots: impl Iterator<Item = (Slot, Configuration)>,
    ) -> Self {
        let slots = slots.map(|(slot, configuration)| SlotTally {
            slot,
            configuration,
            votes: Vec::new(),
            is_rejected: false,
        });
        Self {
            quorum,
            policy,
            slots: slots.collect(),
            replies: Vec::new(),
            answered: BTreeSet::new(),
            complete: 0,
        }
    }

    pub(super) fn add(&mut self, owner: RingMember, indices: Vec<usize>, result: SurveyResult) {
        let reply = OwnerReply {
            owner: owner.node_id,
            indices,
            result,
        };
        for (index, vote) in reply.indices.iter().zip(&reply.result.votes) {
            let slot_tally = &mut self.slots[*index];
            match vote {
                Some(vote) => slot_tally.votes.push(*vote),
                None => slot_tally.is_rejected = true,
            }
        }
        self.replies.push(reply);
        self.answered.insert(owner);
        while self
            .slots
            .get(self.complete)
            .is_some_and(|it| self.is_complete(it))
        {
            self.complete += 1;
        }
    }

    /// Number of answers that a slot needs.
    pub(super) fn needed(&self, slot_tally: &SlotTally) -> u8 {
        let (policy, owners) = (&self.policy, slot_tally.owners());
        match self.quorum {
            Quorum::Read | Quorum::Reachable => policy.quorum_of(owners, policy.read_quorum),
            Quorum::Flush => {
                let write = policy.quorum_of(owners, policy.write_quorum);
                write.max(policy.cover_of(owners))
            }
        }
    }

    /// Whether a slot has a quorum.
    pub(super) fn is_complete(&self, slot_tally: &SlotTally) -> bool {
        let votes = slot_tally.votes.iter().copied();
        slot_tally.answers() >= self.needed(slot_tally) && QuorumRule::FullOwner.is_met(votes)
    }

    /// Whether `subject` is a flush, and an owner has promised a ballot above its version. The flush must then be repeated.
    pub(super) fn is_overtaken(&self, subject: &SurveyKind) -> bool {
        let SurveyKind::Flush(flushed) = subject else {
            return false;
        };
        let promised = self
            .replies
            .iter()
            .filter_map(|it| it.result.promised)
            .max();
        flushed.iter().any(|(_, version)| promised > Some(*version))
    }

    /// Whether an owner that has answered has given permits.
    pub(super) fn has_readers(&self) -> bool {
        self.replies.iter().any(|it| it.result.has_readers)
    }

    /// The first slot without a quorum.
    pub(super) fn first_incomplete(&self) -> Option<&SlotTally> {
        self.slots.get(self.complete)
    }

    pub(super) fn incomplete(&self) -> impl Iterator<Item = &SlotTally> {
        self.slots
            .iter()
            .filter(|slot_tally| !self.is_complete(slot_tally))
    }
}
