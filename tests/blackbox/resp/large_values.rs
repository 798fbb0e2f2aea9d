//! Commands that use a small part of a large collection cause little traffic, because nodes do not send each other the
//! whole collection.

use super::Connection;
use crate::harness::{
    Cluster,
    relay::{Relay, SharedLink, relayed_pair},
};

/// Number of members of the test's set, which makes the set about 200 kB large.
const MEMBERS: usize = 10_000;
const COMMANDS: usize = 50;
/// Limit on the traffic between the nodes: a tenth of what they would send if each command transferred the whole set.
const TRAFFIC_BYTES_MAX: usize = COMMANDS * 20_000;

/// Starts two nodes with these settings, and stores the set.
async fn pair_with_set(settings: &[(&str, &str)]) -> (Cluster, [Relay; 2]) {
    let (cluster, relays) = relayed_pair(&SharedLink::new(), settings).await;
    let mut connection = Connection::to(&cluster[0]).await;
    for first in (0..MEMBERS).step_by(1000) {
        let members: Vec<_> = (first..first + 1000)
            .map(|it| format!("member:{it}"))
            .collect();
        let command = format!("SADD set {}\r\n", members.join(" "));
        connection.expect(command, ":1000\r\n").await;
    }
    (cluster, relays)
}

fn traffic_bytes(relays: &[Relay]) -> usize {
    relays.iter().map(|relay| relay.seen().len()).sum()
}

#[tokio::test]
async fn an_update_sends_only_the_bytes_that_have_changed() {
    let (cluster, relays) = pair_with_set(&[]).await;
    let before = traffic_bytes(&relays);
    let mut connection = Connection::to(&cluster[0]).await;
    for number in 0..COMMANDS {
        let command = format!("SADD set member:{number}:new\r\n");
        connection.expect(command, ":1\r\n").await;
    }
    let sent = traffic_bytes(&relays) - before;
    assert!(sent < TRAFFIC_BYTES_MAX, "{sent} bytes");
    // Each node executes reads on its own copy, so this checks that both copies have the changes.
    for node in cluster.nodes() {
        let commands = "SCARD set\r\nSISMEMBER set member:49:new\r\n";
        let replies = format!(":{}\r\n:1\r\n", MEMBERS + COMMANDS);
        Connection::to(node).await.expect(commands, replies).await;
    }
}

#[tokio::test]
async fn the_owner_executes_reads_for_a_node_without_a_copy() {
    let single_owner = [
        ("cluster.replication_factor", "1"),
        ("client.quorum.read_quorum", "1"),
        ("client.quorum.write_quorum", "1"),
    ];
    let (cluster, relays) = pair_with_set(&single_owner).await;
    let before = traffic_bytes(&relays);
    for node in cluster.nodes() {
        let mut connection = Connection::to(node).await;
        for number in 0..COMMANDS {
            let commands = format!("SISMEMBER set member:{number}\r\nSISMEMBER set {number}\r\n");
            connection.expect(commands, ":1\r\n:0\r\n").await;
        }
    }
    let sent = traffic_bytes(&relays) - before;
    assert!(sent < TRAFFIC_BYTES_MAX, "{sent} bytes");
    // If the reply is large, the node without a copy fetches the whole value from the owner.
    for node in cluster.nodes() {
        let first = format!("*{MEMBERS}\r\n$8\r\nmember:0\r\n");
        Connection::to(node)
            .await
            .expect("SMEMBERS set\r\n", first)
            .await;
    }
}
