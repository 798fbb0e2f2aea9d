//! BLPOP and its relatives.

use futures_util::future::join_all;

use super::{Connection, encoded, until_metric};
use crate::harness::{Cluster, NodeProcess, Options};

/// A new connection that waits in a command. `before` is the number of clients that already wait at the node.
pub(super) async fn blocked(node: &NodeProcess, command: &str, before: u64) -> Connection {
    let mut connection = Connection::to(node).await;
    connection.expect(format!("{command}\r\n"), "").await;
    until_metric(node, "blocked_clients", before + 1).await;
    connection
}

#[tokio::test]
async fn clients_are_served_in_their_order_by_writes_at_other_nodes() {
    let cluster = Cluster::start(3, Options::default()).await;
    let mut first = blocked(&cluster[0], "BLPOP other jobs 0\r\nPING", 0).await;
    let gone = blocked(&cluster[0], "BLPOP jobs 0", 1).await;
    let mut second = blocked(&cluster[0], "BLMOVE jobs done LEFT LEFT 0", 2).await;
    let mut scores = blocked(&cluster[2], "BZPOPMIN scores 0", 0).await;
    drop(gone);
    until_metric(&cluster[0], "blocked_clients", 2).await;
    let mut writer = Connection::to(&cluster[1]).await;
    writer
        .expect("RPUSH jobs a b c\r\nZADD scores 1.5 m\r\n", ":3\r\n:1\r\n")
        .await;
    first
        .expect("", encoded('*', &["jobs", "a"]) + "+PONG\r\n")
        .await;
    second.expect("", "$1\r\nb\r\n").await;
    scores
        .expect("", encoded('*', &["scores", "m", "1.5"]))
        .await;
    for (list, left) in [("jobs", "c"), ("done", "b")] {
        writer
            .expect(format!("LRANGE {list} 0 -1\r\n"), encoded('*', &[left]))
            .await;
    }
    for node in cluster.nodes() {
        until_metric(node, "watched_keys", 0).await;
        until_metric(node, "reported_keys", 0).await;
    }
}

#[tokio::test]
async fn each_element_goes_to_one_of_the_waiting_clients() {
    const EACH: usize = 20;
    let cluster = Cluster::shared().await;
    let count = cluster.nodes().len() * EACH;
    let consumers = cluster.nodes().iter().map(async |node| {
        let (mut connection, mut popped) = (Connection::to(node).await, Vec::new());
        for _ in 0..EACH {
            let reply = connection.json("BRPOP each:jobs 0").await;
            assert_eq!(reply[0], "each:jobs", "{reply}");
            popped.push(reply[1].as_str().and_then(|job| job.parse().ok()));
        }
        popped
    });
    let mut producer = Connection::to(&cluster[0]).await;
    let produce = async {
        for job in 0..count {
            let reply = producer.json(&format!("LPUSH each:jobs {job}")).await;
            assert!(reply.is_number(), "{reply}");
        }
    };
    let (popped, ()) = tokio::join!(join_all(consumers), produce);
    let mut popped: Vec<Option<usize>> = popped.concat();
    popped.sort_unstable();
    assert_eq!(popped, Vec::from_iter((0..count).map(Some)));
    assert_eq!(producer.json("LLEN each:jobs").await, 0);
}

#[tokio::test]
async fn a_client_keeps_waiting_through_the_loss_of_an_owner() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    cluster.wait_until_safe().await;
    let mut waiting = blocked(&cluster[0], "BLPOP jobs 0", 0).await;
    cluster[1].kill9();
    Connection::to(&cluster[2])
        .await
        .expect("RPUSH jobs a\r\n", ":1\r\n")
        .await;
    waiting.expect("", encoded('*', &["jobs", "a"])).await;
}

#[tokio::test]
async fn a_wait_ends_at_its_timeout_on_request_and_when_the_node_stops() {
    let cluster = Cluster::start(1, Options::default()).await;
    let mut client = Connection::to(&cluster[0]).await;
    client.expect("BLPOP jobs 0.01\r\n", "*-1\r\n").await;
    client
        .expect(
            "MULTI\r\nBLPOP jobs 0\r\nEXEC\r\n",
            "+OK\r\n+QUEUED\r\n*1\r\n*-1\r\n",
        )
        .await;
    let id = client.line("CLIENT ID").await;
    client.expect("BLPOP jobs 0\r\n", "").await;
    until_metric(&cluster[0], "blocked_clients", 1).await;
    let unblock = format!("CLIENT UNBLOCK {} ERROR\r\n", &id[1..]);
    Connection::to(&cluster[0])
        .await
        .expect(unblock, ":1\r\n")
        .await;
    client.expect("", "-UNBLOCKED").await;
    let mut waiting = blocked(&cluster[0], "BLPOP jobs 0", 0).await;
    cluster[0].terminate();
    waiting.expect("", "-LOADING shard-cache: draining").await;
}
