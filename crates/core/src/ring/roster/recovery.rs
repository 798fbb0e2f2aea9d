//! Decides whether a node continues the ring that it has recovered from its data directory. A pure state machine.
//!
//! The first case that applies is used:
//!
//! 1. Other nodes are active in that ring. The node continues if the ring still lists its boot id, or a former one. It
//!    takes their roster, unless they have missed an admission.
//! 2. More than half of the ring's nodes are present and in no other ring. The node continues.
//! 3. At least half of them are in another ring, or none is present and other nodes have a ring. The node starts empty.
//! 4. Otherwise the node waits. If it continued alone, its old ring could replace a newer ring that has live data.

use std::{collections::BTreeMap, time::Duration};

use shard_cache_membership::{
    identity::{BootId, NodeId},
    view::View,
};

use super::{RosterState, holders};
use crate::{
    ring::{Bootstrap, RingMember, operator_commands::OperatorCommands},
    time::Monotonic,
};

/// How long the node looks for the other nodes of its ring before it gives the ring up.
const SEARCH_TIME: Duration = Duration::from_secs(3);
/// How long a node waits for the answer of a member, before it gives up its data because of another node's roster.
const MEMBER_WAIT: Duration = Duration::from_secs(5);
/// Each node dates an admission when it hears of it. Dates that differ by at most this much may mean the same admission.
const SAME_ADMISSION_MILLIS: u64 = 1000;

/// A roster with the time of its last admission.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DatedRoster {
    pub state: RosterState,
    /// When the roster last got a new boot id, in milliseconds since the Unix epoch. `u64::MAX` if the roster comes from an
    /// older release, which does not record this.
    pub admitted_millis: u64,
}

impl DatedRoster {
    pub const fn has_date(&self) -> bool {
        self.admitted_millis != u64::MAX
    }

    pub fn lists(&self, member: RingMember) -> bool {
        self.state.lives().any(|it| it == member)
    }

    /// Whether this roster lacks a member that the other one has admitted later. Without a later admission, a missing
    /// member has left the ring. If the rosters list a member under different boot ids, the one with the later date probably has
    /// the later boot id. That is not certain, because the date can belong to the admission of another member.
    fn misses_admission_of(&self, other: &Self) -> bool {
        let later_millis = other.admitted_millis.saturating_sub(self.admitted_millis);
        let is_missed = |member: RingMember| match self.boot_id_of(member.node_id) {
            Some(boot_id) => boot_id != member.boot_id && later_millis > 0,
            None => later_millis > SAME_ADMISSION_MILLIS,
        };
        other.has_date() && other.state.lives().any(is_missed)
    }

    fn boot_id_of(&self, node_id: NodeId) -> Option<BootId> {
        let member = self.state.lives().find(|it| it.node_id == node_id);
        member.map(|it| it.boot_id)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Decision {
    Resume(DatedRoster),
    StartEmpty(Obsolete),
    /// Contains the members that the node waits for.
    Wait(Vec<RingMember>),
}

/// Why recovered data must not be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Obsolete {
    /// The ring does not list the boot id, so no node has kept tombstones for it.
    NotMember,
    /// The cluster has formed another ring.
    OtherRing,
}

#[derive(Debug)]
pub struct Recovery {
    own: RingMember,
    /// The boot ids whose successor this node is. The other members keep tombstones for it while they list one of them.
    former_boots: Vec<BootId>,
    /// The roster with the latest admission among those of this ring.
    newest: DatedRoster,
    /// The last roster that an active node of this ring has sent.
    live: Option<DatedRoster>,
    /// The nodes that have answered after loading their own data, each with the ring that it knows.
    answered: BTreeMap<NodeId, Option<Bootstrap>>,
    since: Monotonic,
}

impl Recovery {
    pub const fn new(own: RingMember, recovered: DatedRoster, now: Monotonic) -> Self {
        Self {
            own,
            former_boots: Vec::new(),
            newest: recovered,
            live: None,
            answered: BTreeMap::new(),
            since: now,
        }
    }

    #[must_use]
    pub fn with_former_boots(self, former_boots: Vec<BootId>) -> Self {
        Self {
            former_boots,
            ..self
        }
    }

    fn is_listed_in(&self, roster: &DatedRoster) -> bool {
        let mut boots = self.former_boots.iter().chain([&self.own.boot_id]);
        boots.any(|&boot_id| {
            roster.lists(RingMember {
                boot_id,
                ..self.own
            })
        })
    }

    pub const fn roster(&self) -> &DatedRoster {
        &self.newest
    }

    /// The roster that active nodes use, or else the newest one. A node that is cut off or leaving may have missed an
    /// admission. If the restarted members took its roster, the new member would have to give up its data.
    pub fn current(&self) -> &DatedRoster {
        let is_usable = |live: &&DatedRoster| {
            !live.misses_admission_of(&self.newest) || !self.is_listed_in(&self.newest)
        };
        self.live.as_ref().filter(is_usable).unwrap_or(&self.newest)
    }

    /// Notes the answer of a node, with the roster that it has recovered or is using.
    pub fn note_answer(&mut self, node: NodeId, roster: Option<&DatedRoster>) {
        (self.answered).insert(node, roster.map(|it| it.state.bootstrap));
        let is_newer = |it: &&DatedRoster| it.admitted_millis > self.newest.admitted_millis;
        if let Some(newer) = roster.filter(|it| self.is_same_ring(it)).filter(is_newer) {
            self.newest = newer.clone();
        }
    }

    /// Notes a roster that another node is using. If the sender is outside the ring, an earlier roster that lists this node stays.
    pub fn note_live(&mut self, sender: Option<NodeId>, roster: DatedRoster) {
        let is_outside =
            sender.is_some_and(|node| roster.state.kept().all(|it| it.node_id != node));
        let is_listed = self.live.as_ref().is_some_and(|it| self.is_listed_in(it));
        if self.is_same_ring(&roster) && !(is_outside && is_listed) {
            self.live = Some(roster);
        }
    }

    /// Whether nodes have answered, but no member of this roster. A leaving node may have missed an admission.
    fn has_only_outside_answers(&self, roster: &DatedRoster) -> bool {
        !self.answered.is_empty()
            && !roster
                .state
                .kept()
                .any(|it| self.answered.contains_key(&it.node_id))
    }

    /// Whether a node has answered with a roster of this ring.
    pub fn has_same_ring(&self, node: NodeId) -> bool {
        self.answered.get(&node) == Some(&Some(self.newest.state.bootstrap))
    }

    fn is_same_ring(&self, other: &DatedRoster) -> bool {
        other.state.bootstrap == self.newest.state.bootstrap
    }

    pub fn decide(&self, view: &View, commands: &OperatorCommands, now: Monotonic) -> Decision {
        let bootstrap = self.newest.state.bootstrap;
        let active: BTreeMap<_, _> = holders(view, self.own.node_id)
            .map(|(ring, node)| (node, ring))
            .collect();
        if active.values().any(|ring| *ring == bootstrap) {
            return match &self.live {
                Some(live) if self.is_listed_in(live) => Decision::Resume(self.current().clone()),
                // The sender may have missed the admission of this node.
                Some(live) if live.admitted_millis < self.newest.admitted_millis => self.resume(),
                Some(live)
                    if self.has_only_outside_answers(live) && now < self.since + MEMBER_WAIT =>
                {
                    Decision::Wait(Vec::new())
                }
                Some(_) => Decision::StartEmpty(Obsolete::NotMember),
                None => Decision::Wait(Vec::new()),
            };
        }
        let (mut members, mut elsewhere, mut missing) = (0, 0, Vec::new());
        let mut is_any_present = false;
        for member in self.newest.state.kept() {
            let node = member.node_id;
            let seen = view.member(node).filter(|it| it.liveness.is_present());
            let answer = seen.and_then(|_| {
                let answer = self.answered.get(&node).copied();
                active.get(&node).copied().map(Some).or(answer)
            });
            match answer {
                _ if commands.is_forgotten(member) => continue,
                _ if node == self.own.node_id => {}
                Some(Some(ring)) if ring != bootstrap => elsewhere += 1,
                Some(_) => {}
                None => missing.push(member),
            }
            members += 1;
            is_any_present |= seen.is_some() && node != self.own.node_id;
        }
        let is_replaced = 2 * elsewhere >= members || (!is_any_present && !active.is_empty());
        if 2 * (elsewhere + missing.len()) < members {
            self.resume()
        } else if is_replaced && now >= self.since + SEARCH_TIME {
            Decision::StartEmpty(Obsolete::OtherRing)
        } else {
            Decision::Wait(missing)
        }
    }

    fn resume(&self) -> Decision {
        match self.is_listed_in(&self.newest) {
            true => Decision::Resume(self.newest.clone()),
            false => Decision::StartEmpty(Obsolete::NotMember),
        }
    }
}
