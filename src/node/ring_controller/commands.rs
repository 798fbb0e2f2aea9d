//! Executes `cluster forget` and `cluster accept-losses`, whether an operator or a peer has sent them.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use shard_cache_membership::{identity::NodeId, view::View};

use super::RingController;
use crate::{
    frontend::AdminError,
    node::push_pull::CommandEvent,
    ring::{RingMember, table::SlotTable},
    telemetry::{RemovalReason, StartOutcome},
};

/// For this long after `shard-cache cluster accept-losses`, nodes may declare slots lost although `cluster.on_loss` is
/// `manual`. Such a slot then serves requests again, without the lost data.
const LOSS_ACCEPTANCE: Duration = Duration::from_secs(60);

impl RingController {
    /// Processes operator commands, and applies new ones.
    pub(super) async fn process_command(&mut self, event: CommandEvent) {
        let before = self.commands.clone();
        let now_millis = self.context.clock.wall_millis();
        // Sending a result fails if the operator's request has already ended. The failure is ignored.
        match event {
            CommandEvent::Received(commands) => {
                self.commands.merge(&commands);
            }
            CommandEvent::Forget {
                members,
                accepts_losses,
                done,
            } => {
                let lost = self.check_forget(&members, accepts_losses);
                if let Ok(slots) = lost {
                    for member in members {
                        self.commands.forget(member, now_millis);
                    }
                    if slots > 0 {
                        self.commands.accept_losses(now_millis);
                    }
                }
                drop(done.send(lost));
            }
            CommandEvent::GiveWay {
                ring,
                other,
                cause,
                done,
            } => {
                let has_given_way = self.give_way(ring, other, cause).await;
                return done.send(has_given_way).unwrap_or_default();
            }
            CommandEvent::AcceptLosses { done } => {
                self.commands.accept_losses(now_millis);
                done.send(()).unwrap_or_default();
            }
        }
        if self.commands != before {
            self.apply_commands().await;
        }
    }

    /// Returns the number of slots that are lost without these members.
    fn check_forget(
        &self,
        members: &[RingMember],
        accepts_losses: bool,
    ) -> Result<usize, AdminError> {
        let view = self.view.borrow().clone();
        let names = |nodes: &BTreeSet<NodeId>| {
            let names = nodes.iter().map(|it| self.context.map.names.of(&view, *it));
            Vec::from_iter(BTreeSet::from_iter(names)).join(", ")
        };
        let nodes = members.iter().map(|it| it.node_id).collect();
        match self.roster.ring() {
            None if self.waiting.is_none() => {
                return Err(AdminError::NoRing {
                    name: names(&nodes),
                });
            }
            Some(ring) if ring.members().iter().all(|it| members.contains(it)) => {
                return Err(AdminError::OnlyMember {
                    name: names(&nodes),
                });
            }
            None | Some(_) => {}
        }
        let (slots, mut needed) = self.slots_needing(&nodes, &view);
        if slots == 0 || accepts_losses {
            return Ok(slots);
        }
        needed.retain(|it| view.member(*it).is_none_or(|it| !it.liveness.is_present()));
        Err(AdminError::LosesSlots {
            slots,
            total: self.context.map.partitioner.slots,
            needed: names(&needed),
        })
    }

    /// See [`SlotTable::slots_needing`]. A node that still waits for its ring takes the slots from its log.
    fn slots_needing(&self, nodes: &BTreeSet<NodeId>, view: &View) -> (usize, BTreeSet<NodeId>) {
        let present = |node| view.member(node).filter(|it| it.liveness.is_present());
        let Some(waiting) = &self.waiting else {
            let is_reached = |it: RingMember| present(it.node_id).map(RingMember::of) == Some(it);
            return self.parts.slots.needing(nodes, is_reached);
        };
        let mut table = SlotTable::new(self.context.map.partitioner, self.own, self.parts.quorums);
        table.restore(waiting.loaded.slots.clone(), Vec::new());
        // After a power loss, a node has its log under another boot id.
        let has_log = |node| node == self.own.node_id || waiting.recovery.has_same_ring(node);
        table.slots_needing(nodes, |it| {
            present(it.node_id).is_some() && has_log(it.node_id)
        })
    }

    pub(super) async fn apply_commands(&mut self) {
        let accepted = self.commands.losses_accepted_millis();
        let until = accepted.saturating_add(crate::node::millis(LOSS_ACCEPTANCE));
        self.parts
            .slots
            .apply_commands(&self.commands, if accepted == 0 { 0 } else { until });
        self.roster.forget(self.commands.forgotten());
        self.context.wal.save_commands(&self.commands);
        let commands = self.context.wal.write(Arc::new(self.commands.clone()));
        self.state_exchange
            .known_commands
            .store(commands.into_inner());
        if self.is_forgotten() {
            tracing::warn!(
                "an operator has removed this node from the cluster: discarding its data"
            );
            let aside_reason = self.aside_reason(StartOutcome::NotMember);
            self.start_over(RemovalReason::Operator, aside_reason).await;
        }
    }
}
