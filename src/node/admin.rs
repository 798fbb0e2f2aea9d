//! Operator commands, as executed by the node.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use shard_cache_membership::{
    identity::NodeId,
    view::{Liveness, View},
};
use shard_cache_proto::cluster as pb;
use tokio::sync::watch;

use super::{
    push_pull::{CommandEvent, exchange},
    safety::{self, OwnSafety},
    status::{NodeStatus, is_present},
};
use crate::{
    clock::BoxFuture,
    frontend::{AdminActions, AdminError, ClusterQueries as _, HintTarget},
    hints::TargetHints,
    peer::PeerQueries as _,
    ring::{RingMember, affiliation::Cause},
    transport::CallError,
};

/// Longest wait for a push-pull that passes an operator command on to another member.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

impl AdminActions for NodeStatus {
    fn safe_to_stop(&self, nodes: Vec<String>) -> BoxFuture<pb::SafeToStopResponse> {
        let own = self.own_safety();
        let group = match nodes.is_empty() {
            true => vec![self.name.clone()],
            false => nodes.clone(),
        };
        let (ring, quorums) = (self.context.map.ring.load_full(), self.slots.quorums());
        let node = self.name.clone();
        let status = self.status();
        Box::pin(async move {
            let reports = status.await.nodes;
            let mut reasons = safety::reasons_against(&own, &reports);
            if let Some(ring) = ring {
                reasons.extend(safety::reasons_against_group(
                    &group, &reports, &ring, quorums,
                ));
            }
            pb::SafeToStopResponse {
                node,
                safe: reasons.is_empty(),
                reasons,
                nodes,
            }
        })
    }

    fn drain(&self) -> watch::Receiver<pb::DrainProgress> {
        self.departure.request()
    }

    fn drain_member(&self, node: &str) -> BoxFuture<Result<(), AdminError>> {
        let (view, name) = (self.view(), node.to_owned());
        let member = view
            .members
            .iter()
            .find(|it| has_name_or_id(it.node_id, node));
        let result = match member {
            None => Err(AdminError::NoMember { node: name }),
            Some(member) if member.node_id == view.own => self.drain_for_peer(),
            Some(member) => {
                let call = self.context.transport.drain(member.node_id);
                let failed = |error| match error {
                    CallError::Refused { reason } => AdminError::RefusedByMember { reason },
                    error => AdminError::NotConfirmed {
                        name,
                        reason: error.to_string(),
                    },
                };
                return Box::pin(async { call.await.map_err(failed) });
            }
        };
        Box::pin(std::future::ready(result))
    }

    fn diagnostics(&self, cpu_profile: Duration) -> BoxFuture<pb::DiagnosticsResponse> {
        self.diagnostic_files(cpu_profile)
    }

    fn forget(
        &self,
        request: pb::ForgetRequest,
    ) -> BoxFuture<Result<pb::ForgetResponse, AdminError>> {
        let view = self.view();
        let first = Some(&request.node).filter(|it| !it.is_empty() || request.nodes.is_empty());
        let nodes = first.into_iter().chain(&request.nodes);
        let found: Result<BTreeMap<_, _>, _> = nodes.map(|it| self.find(&view, it)).collect();
        let (state_exchange, sync) = (
            self.ring_controller.state_exchange.clone(),
            self.sync_members(&view),
        );
        Box::pin(async move {
            let (members, mut messages): (_, Vec<_>) = found?.into_iter().unzip();
            let forgotten = state_exchange.command(|done| CommandEvent::Forget {
                members,
                accepts_losses: request.accept_losses,
                done,
            });
            let slots_lost = forgotten.await.ok_or(AdminError::Stopped)?? as u64;
            let (told, untold) = sync.await;
            messages.sort_by(|a, b| a.name.cmp(&b.name));
            Ok(pb::ForgetResponse {
                member: messages.first().cloned(),
                members: messages,
                slots_lost,
                told,
                untold,
            })
        })
    }

    fn discard_ring(&self, id: &str) -> BoxFuture<Result<pb::DiscardRingResponse, AdminError>> {
        let (state_exchange, id) = (self.ring_controller.state_exchange.clone(), id.to_owned());
        Box::pin(async move {
            let (ring, other) = state_exchange
                .gate
                .conflict(false)
                .ok_or(AdminError::NoOtherRing)?;
            if ring.to_string() != id {
                return Err(AdminError::NotOwnRing {
                    own: ring.to_string(),
                    ring: id,
                });
            }
            let cause = Cause::Discarded;
            let given_way = state_exchange.command(|done| CommandEvent::GiveWay {
                ring,
                other,
                cause,
                done,
            });
            match given_way.await {
                Some(true) => Ok(pb::DiscardRingResponse {
                    joined_ring: other.ring.to_string(),
                }),
                Some(false) | None => Err(AdminError::Stopped),
            }
        })
    }

    fn accept_losses(&self) -> BoxFuture<pb::AcceptLossesResponse> {
        let (state_exchange, sync) = (
            self.ring_controller.state_exchange.clone(),
            self.sync_members(&self.view()),
        );
        Box::pin(async move {
            let accepted = state_exchange.command(|done| CommandEvent::AcceptLosses { done });
            if accepted.await.is_none() {
                return pb::AcceptLossesResponse::default();
            }
            let (told, untold) = sync.await;
            pb::AcceptLossesResponse { told, untold }
        })
    }

    fn reload(&self) -> Result<pb::ReloadResponse, AdminError> {
        self.reload_config()
            .map_err(|error| AdminError::Config(error.to_string()))
    }

    fn set_log_level(&self, level: &str) -> Result<pb::SetLogLevelResponse, AdminError> {
        let before = self.change_log_level(level)?;
        tracing::info!(before, after = level, "an operator changed the log level");
        Ok(pb::SetLogLevelResponse {
            node: self.name.clone(),
            before,
        })
    }

    fn list_hints(&self) -> pb::ListHintsResponse {
        pb::ListHintsResponse {
            node: self.name.clone(),
            targets: self.hints_for(|_| true),
        }
    }

    fn drop_hints(&self, target: HintTarget) -> Result<pb::DropHintsResponse, AdminError> {
        let dropped = match target {
            HintTarget::All => self.hints_for(|_| true),
            HintTarget::Node(node) => {
                let matches = |node_id| has_name_or_id(node_id, &node);
                let hints = self.hints_for(matches);
                let is_member = || {
                    let view = self.view();
                    view.members.iter().any(|member| matches(member.node_id))
                };
                if hints.is_empty() && !is_member() {
                    return Err(AdminError::NoHintTarget { node });
                }
                hints
            }
        };
        for hints in &dropped {
            let pb::TargetHints { node, pending, .. } = hints;
            tracing::warn!(target_node = %node, pending, "an operator dropped hints");
            self.hints.discard(NodeId(hints.node_id));
        }
        Ok(pb::DropHintsResponse { dropped })
    }
}

fn has_name_or_id(node_id: NodeId, node: &str) -> bool {
    node_id == NodeId::of_name(node) || node_id.to_string() == node
}

impl NodeStatus {
    pub(super) fn own_safety(&self) -> OwnSafety {
        let view = self.view();
        let ring = self.context.map.ring.load_full();
        let absent = ring.as_deref().map_or_else(Vec::new, |ring| {
            let members = ring.members().iter();
            members
                .filter(|it| {
                    !is_present(&view, **it)
                        || (it.node_id != view.own && self.is_unlinked(it.node_id))
                })
                .map(|member| self.name_of(&view, member.node_id))
                .collect()
        });
        OwnSafety {
            ring_hash: ring.as_deref().map(|ring| format!("{:016x}", ring.hash())),
            ring_members: ring.as_deref().map_or(0, |ring| ring.members().len()),
            absent,
        }
    }

    /// Hints for the selected members, sorted by name.
    fn hints_for(&self, matches: impl Fn(NodeId) -> bool) -> Vec<pb::TargetHints> {
        let view = self.view();
        let targets = self.hints.stats().into_iter();
        let mut hints: Vec<_> = targets
            .filter(|hints| matches(hints.target))
            .map(|hints| hints_to_proto(self.name_of(&view, hints.target), hints))
            .collect();
        hints.sort_by(|a, b| a.node.cmp(&b.node));
        hints
    }

    /// Finds the member that `cluster forget` names, by name or id. Returns the member with the boot id to forget, and
    /// its description for the response. The boot id is the one that the ring lists or, if the member is not in the
    /// ring, the last one that this node saw. Fails if the member is unknown, alive or suspect.
    fn find(&self, view: &View, node: &str) -> Result<(RingMember, pb::Member), AdminError> {
        let matches = |node_id| has_name_or_id(node_id, node);
        let seen = view.members.iter().find(|member| matches(member.node_id));
        if let Some(seen) = seen.filter(|seen| seen.liveness != Liveness::Down) {
            return Err(AdminError::NotDown {
                name: view.name_of(seen.node_id),
                liveness: seen.liveness.as_str(),
            });
        }
        let ring = self.context.map.ring.load_full();
        let in_ring = ring.as_deref().and_then(|ring| {
            let members = ring.members().iter();
            members.copied().find(|member| matches(member.node_id))
        });
        let phase = self.ring_controller.node_phase.borrow();
        let mut awaited = phase.recovery.iter().flat_map(|it| it.awaited());
        let awaited = awaited.find(|member| matches(member.node_id));
        let Some(member) = in_ring.or(awaited).or_else(|| seen.map(RingMember::of)) else {
            return Err(AdminError::NoMember {
                node: node.to_owned(),
            });
        };
        let member_message = seen.map_or_else(
            || pb::Member {
                name: self.name_of(view, member.node_id),
                node_id: member.node_id.0,
                boot_id: member.boot_id.0,
                ..pb::Member::default()
            },
            |seen| self.member_to_proto(seen),
        );
        Ok((member, member_message))
    }

    /// Runs a push-pull with each member that is alive or suspect, so that the members receive this node's operator
    /// commands.
    ///
    /// Returns two lists of names: this node and the members whose push-pull succeeded, and the members whose push-pull
    /// failed.
    fn sync_members(&self, view: &View) -> BoxFuture<(Vec<String>, Vec<String>)> {
        let peers = view.present().filter(|member| member.node_id != view.own);
        let calls = peers.map(|member| {
            let name = view.name_of(member.node_id);
            let address = member.peer_addr;
            let (state_exchange, transport) = (
                self.ring_controller.state_exchange.clone(),
                Arc::clone(&self.context.transport),
            );
            let timeout = self.context.clock.sleep(CONFIRM_TIMEOUT);
            async move {
                let is_confirmed = tokio::select! {
                    biased;
                    exchanged = exchange(address, &state_exchange, &*transport) => exchanged.is_ok(),
                    () = timeout => false,
                };
                (name, is_confirmed)
            }
        });
        let calls = join_all(calls.collect::<Vec<_>>());
        let own = self.name.clone();
        Box::pin(async move {
            let (mut confirmed, mut unconfirmed) = (vec![own], Vec::new());
            for (name, is_confirmed) in calls.await {
                if is_confirmed {
                    &mut confirmed
                } else {
                    &mut unconfirmed
                }
                .push(name);
            }
            (confirmed, unconfirmed)
        })
    }
}

fn hints_to_proto(node: String, hints: TargetHints) -> pb::TargetHints {
    pb::TargetHints {
        node,
        node_id: hints.target.0,
        pending: hints.pending as u64,
        refused: hints.refused as u64,
        bytes: hints.bytes as u64,
        oldest_age_millis: hints.oldest_age_millis,
    }
}
