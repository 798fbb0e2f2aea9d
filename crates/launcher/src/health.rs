//! Health of nodes, from `/health`.

use std::{net::SocketAddr, time::Duration};

use serde::Deserialize;

use crate::http;

/// The fields of `/health` that are used here. This module sends no token, so if the cluster requires authentication, a
/// node returns only `status` of these fields.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
pub struct Health {
    /// `ok`, `degraded`, `joining` or `draining`.
    pub status: String,
    /// Reason of a status other than `ok`.
    #[serde(default)]
    pub reason: String,
    /// Name of the node. Empty if the response omits it.
    #[serde(default)]
    pub node: String,
    /// Number of members that the node sees alive, including itself.
    #[serde(default)]
    pub members_alive: usize,
    /// Hash of the ring. Empty until the node has joined a ring.
    #[serde(default)]
    pub ring_hash: String,
}

impl Health {
    /// Queries the health of a node.
    ///
    /// # Errors
    /// If the node does not respond in time, or the response is invalid.
    pub async fn of(address: SocketAddr, timeout: Duration) -> Result<Self, String> {
        let response = http::get(address, "/health", timeout).await?;
        serde_json::from_slice(&response.body).map_err(|error| format!("{address}: {error}"))
    }
}

/// Checks that all nodes are healthy, see exactly `nodes` members, and use the same ring.
///
/// # Errors
/// The first unmet condition.
pub fn agree<'a>(all: impl IntoIterator<Item = &'a Health>, nodes: usize) -> Result<(), String> {
    let mut ring = None;
    for health in all {
        let Health {
            status,
            reason,
            node,
            members_alive,
            ring_hash,
        } = health;
        if status != "ok" {
            return Err(format!("{node} is {status}: {reason}"));
        }
        if *members_alive != nodes {
            return Err(format!("{node} sees {members_alive} of {nodes} members"));
        }
        if ring_hash != *ring.get_or_insert(ring_hash) {
            return Err(format!("{node} has another ring"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_agree_if_all_are_healthy_with_the_same_members_and_ring() {
        let health = |status: &str, members_alive, ring: &str| Health {
            status: status.to_owned(),
            reason: String::new(),
            node: "n".to_owned(),
            members_alive,
            ring_hash: ring.to_owned(),
        };
        let healthy = health("ok", 2, "a");
        assert_eq!(agree([&healthy, &healthy], 2), Ok(()));
        for unhealthy in [
            health("joining", 2, "a"),
            health("ok", 1, "a"),
            health("ok", 2, "b"),
        ] {
            agree([&healthy, &unhealthy], 2).unwrap_err();
        }
    }
}
