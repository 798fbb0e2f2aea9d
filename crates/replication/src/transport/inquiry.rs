//! Push-pull (an exchange of the complete member lists) for a node that has not joined yet.
//!
//! Such a node has no long-lived connections to peers and stores no data. It does not send its time, because its clock
//! may be wrong.

use std::net::SocketAddr;

use bytes::Bytes;
use shard_cache_proto::peer;

use crate::{
    transport::{CallError, PushPull, dial::Dialer, streams::call_error},
    version::Stamp,
};

/// The cluster to join, and the settings that must match.
#[derive(Clone, Debug)]
pub struct ClusterIdentity {
    /// The setting `cluster.id`.
    pub cluster_id: String,
    /// Settings that must be equal on all nodes.
    pub parameters: String,
}

/// Sends the membership state to the node at an address. Returns that node's state and the time of its hybrid clock.
/// Has no timeout: drop the future to cancel it.
///
/// # Errors
/// [`CallError`]. The other node may have merged the state nevertheless.
pub async fn push_pull(
    dialer: &dyn Dialer,
    cluster: &ClusterIdentity,
    address: SocketAddr,
    members: Bytes,
) -> Result<(PushPull, Stamp), CallError> {
    let request = peer::PushPullRequest {
        cluster_id: cluster.cluster_id.clone(),
        parameters: cluster.parameters.clone(),
        members,
        ..peer::PushPullRequest::default()
    };
    let connection = dialer.dial(address).await?;
    let response = connection.push_pull(request).await.map_err(call_error)?;
    let offer = PushPull {
        members: response.members,
        ring: response.ring,
        commands: response.orders,
        recovery: response.recovery,
        affiliation: response.affiliation,
    };
    Ok((offer, Stamp::from_raw(response.clock)))
}
