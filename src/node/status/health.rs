//! Health of the node: its condition (ok, degraded, joining or draining), a text that explains the condition, and
//! whether the node is ready for client requests.

use std::{collections::BTreeSet, sync::atomic::Ordering};

use shard_cache_membership::{identity::BootId, record::Phase, view::View};

use super::{NodeStatus, is_present};
use crate::{
    frontend::Condition,
    history::Problem,
    peer::PeerQueries as _,
    ring::{RingMember, table::Availability},
    transport::LinkState,
};

/// The node becomes ready only if at most `1 / COPYING_SHARE` of the slots lack a quorum because their owners are still
/// copying them.
const COPYING_SHARE: usize = 10;

impl NodeStatus {
    /// Returns the condition, the reason, and whether the node is ready. If the condition is ok, the reason is empty or
    /// lists failing seeds.
    pub(super) fn condition(&self, view: &View) -> (Condition, String, bool) {
        let seeds = self.seed_failures.describe(view);
        let (condition, mut reason, serves) = self.own_condition(view, &seeds);
        if condition != Condition::Draining {
            if !reason.is_empty() && !seeds.is_empty() {
                reason.push_str("; ");
            }
            reason.push_str(&seeds);
        }
        (condition, reason, serves)
    }

    fn own_condition(&self, view: &View, seeds: &str) -> (Condition, String, bool) {
        let node_phase = self.ring_controller.node_phase.borrow().clone();
        if self.departure.stopping.is_cancelled() {
            let reason = match self.departure.leaving.is_cancelled() {
                true => "this node is leaving the cluster",
                false => "this node is stopping, and keeps its place in the ring",
            };
            return (Condition::Draining, reason.to_owned(), false);
        }
        if let Some(recovery) = &node_phase.recovery {
            return (Condition::Joining, recovery.to_string(), false);
        }
        let Some(ring) = self.context.map.ring.load_full() else {
            let (present, needed) = (
                view.present().count(),
                self.config.cluster.first_ring_members(),
            );
            let reason = match node_phase.refusal {
                Some(refusal) if !seeds.contains(&refusal) => {
                    format!("a peer refuses this node: {refusal}")
                }
                _ if present < needed => format!(
                    "waiting for enough members to form a ring, or for a ring to join: {present} of {needed} members"
                ),
                _ => "waiting for the members to form a ring, or for a ring to join".to_owned(),
            };
            return (Condition::Joining, reason, false);
        };
        if node_phase.slots_awaiting_log > 0 {
            let problem = Problem::AwaitsLog {
                slots: node_phase.slots_awaiting_log,
            }
            .to_proto();
            let last_resort = problem.last_resort.unwrap_or_default().text;
            let (text, advice) = (problem.text, problem.advice);
            let reason = format!("this node {text}: {advice}; {last_resort}");
            return (Condition::Joining, reason, false);
        }
        let clock_difference = self.context.clocks.clock_off();
        if node_phase.phase == Phase::Joining {
            return (
                Condition::Joining,
                "copying this node's slots before it enters the ring".into(),
                clock_difference.is_none(),
            );
        }
        let (present, absent): (Vec<RingMember>, Vec<RingMember>) = ring
            .members()
            .iter()
            .partition(|member| is_present(view, **member));
        // Members that are alive or suspect in gossip (UDP), but to which this node has no working TCP link.
        let unlinked = present
            .into_iter()
            .filter(|member| self.is_unlinked(member.node_id));
        let reached = self.reached(view);
        let service = self.slots.availability(&reached);
        let slots = self.slots.counts();
        let is_ready = self.is_ready(&service, slots.unknown) && clock_difference.is_none();
        let names = |members: &mut dyn Iterator<Item = RingMember>| -> String {
            let names: BTreeSet<_> = members.map(|it| self.name_of(view, it.node_id)).collect();
            Vec::from_iter(names).join(", ")
        };
        let is_unreachable = |it: &RingMember| reached.iter().all(|own| own.node_id != it.node_id);
        let cut_off = match service.absent.iter().any(is_unreachable) {
            true => "; this node may be the one that is cut off",
            false => "",
        };
        let clock = clock_difference.map(|off| format!("clock: {off}"));
        let own = self.problems().into_iter();
        let own = Vec::from_iter(own.map(|it| format!("this node {}", it.text)));
        let problems = [
            own.join("; "),
            clock.unwrap_or_default(),
            labelled("absent: ", names(&mut absent.into_iter())),
            labelled("no link to: ", names(&mut unlinked.into_iter())),
            unavailable(&service, &names(&mut service.absent.iter().copied())) + cut_off,
        ];
        // Slots that are changing owners remain available, so they alone do not make the node degraded. The reason
        // mentions them only if there is another problem.
        if problems.iter().all(String::is_empty) {
            return (Condition::Ok, String::new(), is_ready);
        }
        let [own, clock, absent, unlinked, unavailable] = problems;
        let moving = moving(slots.wanting, slots.unsettled);
        let reasons = [own, clock, absent, unlinked, moving, unavailable];
        let reasons: Vec<String> = reasons.into_iter().filter(|it| !it.is_empty()).collect();
        (Condition::Degraded, reasons.join("; "), is_ready)
    }

    /// Names of the unreachable members without which slots lack a quorum, or without which this node cannot start.
    pub(super) fn awaited_members(&self, view: &View) -> Vec<String> {
        let recovery = self.ring_controller.node_phase.borrow().recovery.clone();
        let awaited = match recovery {
            Some(recovery) => BTreeSet::from_iter(recovery.awaited()),
            None => self.slots.availability(&self.reached(view)).absent,
        };
        // A forgotten member would set its log aside if it started.
        let commands = self.ring_controller.state_exchange.known_commands.load();
        let awaited = awaited.into_iter().filter(|it| !commands.is_forgotten(*it));
        let names = awaited.map(|it| self.name_of(view, it.node_id));
        names.collect()
    }

    /// The reachable members with their current boot ids, including this node.
    fn reached(&self, view: &View) -> BTreeSet<RingMember> {
        let linked = view.present().filter(|member| {
            member.node_id == view.own
                || self.context.transport.reach(member.node_id) != LinkState::Down
        });
        linked.map(RingMember::of).collect()
    }

    /// Whether the node is ready. It becomes ready when it knows the owners of all slots, and at most a tenth of the
    /// slots lacks a quorum because their owners are still copying them. If a request needs one of these slots, the
    /// owners copy that slot first. Once the node has been ready, it is ready whenever at least one slot has a quorum.
    fn is_ready(&self, service: &Availability, unknown: usize) -> bool {
        let has_served = self.has_served.load(Ordering::Relaxed);
        let is_copied = unknown == 0 && service.copying <= service.known / COPYING_SHARE;
        let is_ready = (has_served || is_copied) && service.unavailable() < service.known;
        if is_ready && !has_served {
            self.has_served.store(true, Ordering::Relaxed);
        }
        is_ready
    }

    /// Whether this node has at least once been a full owner of all slots that the ring assigned to it.
    ///
    /// A rolling restart waits for this, through `/readyz?copied`, before it stops the next node, so that the next node
    /// has little data to hand over.
    pub(super) fn has_copied(&self) -> bool {
        if self.has_copied.load(Ordering::Relaxed) {
            return true;
        }
        let own = RingMember {
            node_id: self.context.own,
            boot_id: BootId(self.boot()),
        };
        let ring = self.context.map.ring.load();
        let Some(ring) = ring.as_deref().filter(|it| it.members().contains(&own)) else {
            return false;
        };
        let snapshot = self.context.map.snapshot.load();
        let is_here =
            |slot| snapshot.is_full(slot) || !ring.owners(slot).iter().any(|it| *it == own);
        let has_copied = snapshot.slots().all(is_here);
        self.has_copied.store(has_copied, Ordering::Relaxed);
        has_copied
    }
}

/// Puts the label `what` in front of `names`. Returns an empty string if `names` is empty.
fn labelled(what: &str, names: String) -> String {
    if names.is_empty() {
        names
    } else {
        format!("{what}{names}")
    }
}

fn moving(wanting: usize, unsettled: usize) -> String {
    match (wanting, unsettled) {
        (0, 0) => String::new(),
        (0, _) => format!("{unsettled} slots are not settled"),
        _ => {
            format!(
                "{unsettled} slots are not settled, and this node has no full copy of {wanting} of them"
            )
        }
    }
}

/// Describes the share of slots without a quorum, and the members that they wait for.
fn unavailable(service: &Availability, absent: &str) -> String {
    if service.unavailable() == 0 {
        return String::new();
    }
    let share = 100.0 * service.unavailable() as f64 / service.known as f64;
    let waiting = if service.waiting == 0 {
        String::new()
    } else {
        format!(", {} of them because of {absent}", service.waiting)
    };
    format!("{share:.1} % of the slots lack a quorum{waiting}")
}
