//! Waits for gossip to spread, so that a test can check that something has not happened.

use std::net::SocketAddr;

use super::{PATIENCE, http, until};

/// After receiving this many datagrams, a node of a small cluster knows everything that was gossiped before them.
const ENOUGH: u64 = 12;

/// Waits until the nodes with these HTTP addresses have received all current gossip.
pub(crate) async fn wait_until_heard(nodes: impl IntoIterator<Item = SocketAddr>) {
    for node in nodes {
        let before = heard(node).await.expect("the node answers");
        until("a node receives gossip", PATIENCE, async || {
            match heard(node).await? - before {
                ENOUGH.. => Ok(()),
                some => Err(format!("{some} of {ENOUGH} datagrams")),
            }
        })
        .await;
    }
}

async fn heard(node: SocketAddr) -> Result<u64, String> {
    let metrics = http::get(node, "/metrics?format=json").await?.json();
    let all = metrics["shardcache_gossip_messages_total"].as_array();
    let mut all = all.into_iter().flatten();
    let received = all.find(|one| one["labels"]["direction"] == "received");
    let received = received.and_then(|one| one["value"].as_u64());
    received.ok_or_else(|| "no count of datagrams".to_owned())
}
