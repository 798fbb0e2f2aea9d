//! Decides what becomes of a *stale* log: one that ends before a position that its node is known to have synced. A pure
//! state machine.
//!
//! A stale log can bring deleted values back, so the node starts empty if the other members have all writes. If all
//! directories are backups from different moments, all logs but the last are stale, and no member has all writes. The
//! first case that applies is used:
//!
//! 1. The log has failed, or a peer that knows of the later writes has run together with the node. The cluster was not
//!    restored, so the node starts empty.
//! 2. A member of the ring has not answered. The node waits.
//! 3. The members that lack writes are too few for a write quorum. The node starts empty.
//! 4. Otherwise the node keeps its data as a successor, as after a power loss.

use std::collections::{BTreeMap, BTreeSet};

use shard_cache_membership::{
    identity::{BootId, NodeId},
    view::View,
};

use super::{RosterState, holders};
use crate::ring::{RingMember, operator_commands::OperatorCommands, slot::Quorums};

/// A node that gives up its log raises its durable mark to a multiple of this. It can begin a new log only after it has
/// removed the old one, so a log that has failed is below such a mark for as long as it exists.
pub const GIVEN_UP_MARK_MULTIPLE: u64 = 1 << 32;

/// What a peer knows about logs.
#[derive(Clone, Default, Debug)]
pub struct LogReport {
    /// For each boot id, the highest position that its node has reported as synced.
    pub marks: BTreeMap<BootId, u64>,
    /// The boot ids that the peer has not seen active since its own start.
    pub unseen_boots: BTreeSet<BootId>,
    /// The end of the peer's log. `None` if the peer serves with all its writes.
    pub log_end: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StaleLog {
    StartEmpty,
    /// Contains the members that have not answered.
    Wait(Vec<RingMember>),
    Succeed,
}

#[derive(Debug)]
pub struct LogCheck {
    /// The boot ids under which the log was written.
    boots: Vec<BootId>,
    end: u64,
    marks: BTreeMap<BootId, u64>,
    /// Whether a peer has seen the later writes since its own start.
    has_witness: bool,
    /// The `log_end` of each peer that has answered.
    log_ends: BTreeMap<NodeId, Option<u64>>,
    /// The members for which the node has waited. If an operator forgets one of them, its writes are missing.
    awaited: BTreeSet<RingMember>,
}

impl LogCheck {
    /// `marks` are those in the log.
    pub const fn new(boots: Vec<BootId>, end: u64, marks: BTreeMap<BootId, u64>) -> Self {
        Self {
            boots,
            end,
            marks,
            has_witness: false,
            log_ends: BTreeMap::new(),
            awaited: BTreeSet::new(),
        }
    }

    pub fn note(&mut self, sender: NodeId, report: &LogReport) {
        for (boot_id, position) in &report.marks {
            let mark = self.marks.entry(*boot_id).or_default();
            *mark = *position.max(mark);
            self.has_witness |= *position > self.end
                && self.boots.contains(boot_id)
                && !report.unseen_boots.contains(boot_id);
        }
        self.log_ends.insert(sender, report.log_end);
    }

    pub fn is_stale(&self) -> bool {
        self.later_marks().next().is_some()
    }

    /// The node's own marks that are beyond the end of its log.
    fn later_marks(&self) -> impl Iterator<Item = u64> {
        let own = self.boots.iter().filter_map(|it| self.marks.get(it));
        own.copied().filter(|it| *it > self.end)
    }

    /// `None` if the log is not known to be stale. `roster` is the latest one that the node knows.
    pub fn decide(
        &mut self,
        roster: &RosterState,
        view: &View,
        commands: &OperatorCommands,
        quorums: Quorums,
    ) -> Option<StaleLog> {
        let is_given_up = |mark: u64| mark.is_multiple_of(GIVEN_UP_MARK_MULTIPLE);
        if self.has_witness || self.later_marks().any(is_given_up) {
            return Some(StaleLog::StartEmpty);
        }
        if !self.is_stale() {
            return None;
        }
        let peers = roster.kept().filter(|it| it.node_id != view.own);
        let peers = Vec::from_iter(peers.filter(|it| !commands.is_forgotten(*it)));
        let has_answered = |it: &RingMember| self.log_ends.contains_key(&it.node_id);
        let missing = Vec::from_iter(peers.iter().copied().filter(|it| !has_answered(it)));
        if !missing.is_empty() {
            self.awaited.extend(&missing);
            return Some(StaleLog::Wait(missing));
        }
        let lacks_writes = |it: &&RingMember| {
            let end = self.log_ends.get(&it.node_id).copied().flatten();
            // The log of an active member grows, so its marks may be later than its answer.
            let is_waiting = holders(view, view.own).all(|(_, node_id)| node_id != it.node_id);
            end.is_some_and(|end| {
                end == 0 || (is_waiting && self.marks.get(&it.boot_id) > Some(&end))
            })
        };
        let forgotten = self
            .awaited
            .iter()
            .filter(|it| commands.is_forgotten(**it))
            .count();
        let owners = (1 + peers.len() + forgotten).min(usize::from(quorums.replication_factor));
        let lacking = 1 + peers.iter().filter(lacks_writes).count() + forgotten;
        Some(match lacking < quorums.write(owners) {
            true => StaleLog::StartEmpty,
            false => StaleLog::Succeed,
        })
    }
}
