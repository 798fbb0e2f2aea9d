//! Keeps a joining node from connecting two groups of nodes that use the same names.
//!
//! If gossip lists two processes with one name, the older one exits. A new cluster whose first node has joined another
//! cluster as its restarted member would thus end all other members of that cluster.

use std::net::SocketAddr;

use futures_util::future::join_all;
use shard_cache_membership::{
    identity::{BootId, NodeIdentity},
    inquiry,
};

use super::inquiry::{inquire, with_timeout};
use crate::{context::NodeContext, transport::PushPull};

/// Maximum number of names that one check examines.
const NAMES_MAX: usize = 8;

/// Two running processes with one name.
#[derive(Debug, thiserror::Error)]
#[error("the node name {name:?} is in use at {ours} and at {}", theirs.peer_addr())]
pub(super) struct Namesakes {
    pub(super) name: String,
    ours: SocketAddr,
    pub(super) theirs: NodeIdentity,
}

/// Checks the members of a peer that gossip does not list yet.
///
/// # Errors
/// If two processes with one name answer: a member of this node, and one of the peer. This node's own name comes first.
pub(super) async fn check(
    context: &NodeContext,
    cluster_id: &str,
    state: &PushPull,
) -> Result<(), Namesakes> {
    let Ok(theirs) = inquiry::decode_response(cluster_id, &state.members) else {
        return Ok(());
    };
    let view = context.view.borrow().clone();
    let namesake = |it: &NodeIdentity| view.present().find(|ours| ours.node_id == it.node_id);
    if namesake(&theirs.by).is_some_and(|it| it.boot_id == theirs.by.boot_id) {
        return Ok(());
    }
    let answers = async |address, boot_id: BootId| {
        let response = async { inquire(address, cluster_id, &*context.transport).await.ok() };
        let response = with_timeout(&*context.clock, response).await;
        response.is_some_and(|it| it.by.boot_id == boot_id)
    };
    let pairs = [&theirs.by].into_iter().chain(&theirs.present);
    let pairs = pairs.filter_map(|it| Some((namesake(it)?, it)));
    let pairs = pairs.filter(|(ours, theirs)| ours.peer_addr != theirs.peer_addr());
    let checks = pairs.take(NAMES_MAX).map(|(ours, theirs)| {
        let (here, there) = (ours.peer_addr, theirs.peer_addr());
        let both = join_all([answers(here, ours.boot_id), answers(there, theirs.boot_id)]);
        let name = view.name_of(ours.node_id);
        async move {
            let are_running = both.await == [true, true];
            are_running.then_some(Namesakes {
                name,
                ours: here,
                theirs: *theirs,
            })
        }
    });
    let conflicts = join_all(Vec::from_iter(checks)).await;
    let is_other = |it: &Namesakes| it.theirs.node_id != view.own;
    conflicts
        .into_iter()
        .flatten()
        .min_by_key(is_other)
        .map_or(Ok(()), Err)
}
