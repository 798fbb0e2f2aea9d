//! Asks a node who it is, without an exchange of members.

use std::{net::SocketAddr, time::Duration};

use shard_cache_membership::inquiry::{self, InquiryResponse};

use crate::{
    clock::{BoxFuture, Clock},
    protocol,
    transport::{CallError, PeerTransport, PushPull},
};

/// Timeout for resolving a name, and for asking a node. A node that does not answer in time counts as absent.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Asks the node at `address` for its identity and its members, without joining the cluster.
///
/// # Errors
/// [`CallError`].
pub(super) async fn inquire(
    address: SocketAddr,
    cluster_id: &str,
    transport: &dyn PeerTransport,
) -> Result<InquiryResponse, CallError> {
    let question = PushPull {
        members: inquiry::encode_request(cluster_id).into(),
        ..PushPull::default()
    };
    let response = transport.push_pull(address, question).await?;
    let response = inquiry::decode_response(cluster_id, &response.members);
    let response = response.map_err(|error| CallError::Malformed {
        reason: error.to_string(),
    })?;
    check_versions(&response)?;
    Ok(response)
}

/// Refuses a peer whose cluster has a node that is older than release 1.0.0.
pub(super) fn check_versions(peer: &InquiryResponse) -> Result<(), CallError> {
    protocol::check_versions(peer).map_err(|outdated| CallError::Refused {
        reason: outdated.to_string(),
    })
}

/// The result of a future, or `None` after [`RESPONSE_TIMEOUT`].
pub(super) async fn with_timeout<T>(
    clock: &dyn Clock,
    response: impl Future<Output = Option<T>>,
) -> Option<T> {
    let timeout: BoxFuture<()> = clock.sleep(RESPONSE_TIMEOUT);
    tokio::select! {
        biased;
        response = response => response,
        () = timeout => None,
    }
}
