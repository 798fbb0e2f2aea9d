//! Keeps former boot ids out of a recovered roster. After a restart, gossip no longer knows which boot id of a member is the
//! later one, and a paused or leaving peer may report the former one as alive. If it replaced the one in the roster, the
//! member would have to give up its data.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use shard_cache_membership::{
    identity::{BootId, NodeId},
    record::Phase,
    view::View,
};

use crate::{
    clock::Monotonic,
    ring::{RingMember, roster::ADOPT_INTERVAL},
};

/// Gossip declares a process that has ended down within this time. The limit lets rings agree although a link is cut.
const CONFIRMATION_TIME: Duration = Duration::from_secs(30);

/// The peers in the recovered roster that this node has neither seen under that boot id, nor had a push-pull with.
#[derive(Default)]
pub(super) struct Unconfirmed {
    boots: BTreeMap<NodeId, BootId>,
    until: Monotonic,
    asks_at: Monotonic,
}

impl Unconfirmed {
    pub(super) fn new(peers: impl Iterator<Item = RingMember>, now: Monotonic) -> Self {
        Self {
            boots: peers.map(|it| (it.node_id, it.boot_id)).collect(),
            until: now + CONFIRMATION_TIME,
            asks_at: now,
        }
    }

    pub(super) fn confirm(&mut self, node_id: NodeId) {
        self.boots.remove(&node_id);
    }

    /// The view without the records by which the roster would admit an unconfirmed boot id. Calls `push_pull` for these
    /// members, at most once per [`ADOPT_INTERVAL`].
    pub(super) fn filter(
        &mut self,
        view: &Arc<View>,
        now: Monotonic,
        push_pull: impl Fn(SocketAddr),
    ) -> Arc<View> {
        self.boots.retain(|node_id, boot_id| {
            now < self.until
                && view
                    .member(*node_id)
                    .is_none_or(|it| it.boot_id != *boot_id)
        });
        let (mut filtered, is_due) = (Arc::clone(view), now >= self.asks_at);
        for (index, seen) in view.members.iter().enumerate() {
            if self.boots.contains_key(&seen.node_id)
                && seen.liveness.is_present()
                && (seen.record.as_ref()).is_some_and(|it| it.phase == Phase::Active)
            {
                Arc::make_mut(&mut filtered).members[index].record = None;
                if is_due {
                    push_pull(seen.peer_addr);
                    self.asks_at = now + ADOPT_INTERVAL;
                }
            }
        }
        filtered
    }
}
