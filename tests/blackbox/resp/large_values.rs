//! Large collections and strings: traffic between nodes, pages, and size limits.

use super::{Connection, encoded};
use crate::harness::{
    Cluster, Options,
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
async fn an_update_sends_only_the_elements_that_have_changed() {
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
    for node in cluster.nodes() {
        let mut connection = Connection::to(node).await;
        connection
            .expect("SMEMBERS set\r\n", format!("*{MEMBERS}\r\n"))
            .await;
    }
}

#[tokio::test]
async fn http_returns_a_collection_in_pages_at_any_node() {
    let (cluster, _relays) = pair_with_set(&[]).await;
    let (mut members, mut cursor) = (std::collections::BTreeSet::new(), "0".to_owned());
    for node in cluster.nodes().iter().cycle().take(MEMBERS / 500) {
        let page = node
            .http(&format!("/v1/keys/set?cursor={cursor}&count=500"))
            .await;
        let page = page.expect("a response");
        assert_eq!(page.header("x-shardcache-elements"), Some("10000"));
        members.extend(serde_json::from_slice::<Vec<String>>(&page.body).expect("an array"));
        cursor = page
            .header("x-shardcache-cursor")
            .expect("a cursor")
            .to_owned();
    }
    assert_eq!((members.len(), cursor.as_str()), (MEMBERS, "0"));
}

#[tokio::test]
async fn a_long_string_reaches_all_nodes_and_http_names_its_limit() {
    let cluster = Cluster::start(4, Options::default()).await;
    let text = String::from_iter((0..300_000).map(|number| format!("{number:9} ")));
    let mut connection = Connection::to(&cluster[0]).await;
    connection
        .expect(encoded('*', &["SET", "page", &text]), "+OK\r\n")
        .await;
    connection
        .expect("APPEND page end\r\n", ":3000003\r\n")
        .await;
    for node in cluster.nodes() {
        let reply = format!("$3000003\r\n{text}end\r\n");
        Connection::to(node)
            .await
            .expect("GET page\r\n", reply)
            .await;
    }
    let refused = cluster[1].http("/v1/keys/page").await.expect("a response");
    assert_eq!(refused.status, 400);
    assert!(String::from_utf8_lossy(&refused.body).contains("server.cache.max_value_size"));
}

#[tokio::test]
async fn a_value_above_the_limit_changes_nothing_and_is_counted() {
    let cluster = Cluster::start(
        1,
        Options::default().setting("server.resp.max_value_size", "8KiB"),
    )
    .await;
    let (mut connection, element) = (Connection::to(&cluster[0]).await, "x".repeat(5000));
    assert_eq!(
        connection.line(&format!("RPUSH queue {element}")).await,
        ":1"
    );
    for command in [
        format!("RPUSH queue {element}"),
        format!("SET queue {element}{element}"),
    ] {
        let error = connection.line(&command).await;
        assert!(
            error.contains("8192") && error.contains("server.resp.max_value_size"),
            "{error}"
        );
    }
    assert_eq!(connection.line("LLEN queue").await, ":1");
    assert_eq!(
        cluster[0]
            .figure("shardcache_values_too_large_total", &[])
            .await,
        2
    );
}
