//! Keeps the members of two clusters apart if one gets an address that the other still contacts.
//!
//! A *stranger* is a sender that this node does not know, and that does not know this node's boot id. The agent drops its
//! datagram, and requests a push-pull instead. The caller merges the stranger's members only if they belong to this
//! cluster. A *newcomer* belongs to no cluster yet, so a node accepts its request to join, unless its name is in use.

use std::{net::SocketAddr, sync::Arc};

use foca::{AccumulatingRuntime, Foca, Header, Message};
use rand::{SeedableRng as _, rngs::SmallRng};

use super::{Agent, Departure, Now, foca_config};
use crate::{
    codec::{RecordBroadcasts, WireCodec},
    identity::{BootId, NodeIdentity},
    timers::Timers,
};

/// The boot id in the destination of a request to join, if the sender is not a newcomer.
const NOT_A_NEWCOMER: BootId = BootId(1);

impl Agent {
    /// Sets whether this node belongs to no cluster yet. A new agent is a newcomer.
    pub const fn set_newcomer(&mut self, is_newcomer: bool) {
        self.is_newcomer = is_newcomer;
    }

    /// The destination of a request to join.
    pub(super) const fn join_target(&self, addr: SocketAddr) -> NodeIdentity {
        let target = NodeIdentity::unknown_at(addr);
        match self.is_newcomer {
            true => target,
            false => NodeIdentity {
                boot_id: NOT_A_NEWCOMER,
                ..target
            },
        }
    }

    pub(super) fn is_from_stranger(&self, header: &Header<NodeIdentity>) -> bool {
        let (own, Header { src, dst, .. }) = (self.swim.identity(), header);
        let is_newcomer =
            header.message == Message::Announce && *dst == NodeIdentity::unknown_at(dst.addr);
        // The caller checks whether a namesake still runs.
        let is_namesake = |it: &foca::Member<NodeIdentity>| {
            it.id().node_id == src.node_id && it.id().addr != src.addr
        };
        let is_newcomer =
            is_newcomer && src.node_id != own.node_id && !self.swim.iter_members().any(is_namesake);
        let knows_own = (dst.node_id, dst.boot_id) == (own.node_id, own.boot_id);
        // A node of an older release answers any request to join, and so learns boot ids of other clusters.
        if (knows_own || is_newcomer) && src.protocol_max >= own.protocol_max {
            return false;
        }
        let mut members = self.swim.iter_membership_state().map(foca::Member::id);
        !members.any(|it| (it.node_id, it.boot_id) == (src.node_id, src.boot_id))
    }

    /// Forgets all members, and continues under a boot id that none of them knows.
    pub(super) fn start_over(&mut self, now: Now, boot_id: BootId) {
        if self.departure != Departure::Staying {
            return;
        }
        let own = *self.swim.identity();
        let bump = own.bump.saturating_add(1);
        self.swim = Foca::with_custom_broadcast(
            NodeIdentity {
                bump,
                boot_id,
                ..own
            },
            foca_config(&self.config, self.applied_score),
            SmallRng::from_rng(&mut self.rng),
            WireCodec::new(Arc::clone(&self.context)),
            RecordBroadcasts::new(Arc::clone(&self.context)),
        );
        (self.effects, self.timers) = (AccumulatingRuntime::new(), Timers::new());
        (self.is_only_member, self.is_newcomer, self.incarnation) = (true, false, 0);
        self.context.restart_incarnation();
        self.context.records().clear_others();
        self.change_record(now.monotonic, |record| {
            record.boot_id = boot_id;
            record.bump = record.bump.max(bump);
        });
        self.publish(now.monotonic);
    }
}
