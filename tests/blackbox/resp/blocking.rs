//! BLPOP and its relatives.

use std::{cell::Cell, collections::BTreeSet};

use futures_util::future::join_all;
use serde_json::Value;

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

/// The list `each:jobs`, whose elements are distinct numbers.
#[derive(Default)]
struct Jobs {
    pushes: Cell<usize>,
    /// Commands with an unknown outcome. They occur if a node gets no CPU time between the two rounds of an update.
    unknown: Cell<usize>,
}

impl Jobs {
    /// The commands of all four clients can share one pair of rounds.
    const UNKNOWN_MAX: usize = 4;

    async fn push(&self, connection: &mut Connection) {
        loop {
            let job = self.pushes.replace(self.pushes.get() + 1);
            let reply = connection.json(&format!("LPUSH each:jobs {job}")).await;
            if reply.is_number() {
                return;
            }
            self.count_unknown(&reply);
        }
    }

    async fn pop(&self, connection: &mut Connection) -> usize {
        loop {
            let reply = connection.json("BRPOP each:jobs 0").await;
            if let (Some("each:jobs"), Some(job)) = (reply[0].as_str(), reply[1].as_str()) {
                return job.parse().expect("a number");
            }
            self.count_unknown(&reply);
            // The command may have removed an element.
            self.push(connection).await;
        }
    }

    fn count_unknown(&self, reply: &Value) {
        let text = reply.to_string();
        assert!(text.contains("outcome not known"), "{text}");
        assert!(text.contains("the other owners refused"), "{text}");
        self.unknown.set(self.unknown.get() + 1);
        assert!(self.unknown.get() <= Self::UNKNOWN_MAX, "{text}");
    }
}

#[tokio::test]
async fn each_element_goes_to_one_of_the_waiting_clients() {
    const EACH: usize = 20;
    let cluster = Cluster::shared().await;
    let (jobs, count) = (Jobs::default(), cluster.nodes().len() * EACH);
    let consumers = cluster.nodes().iter().map(async |node| {
        let (mut connection, mut popped) = (Connection::to(node).await, Vec::new());
        for _ in 0..EACH {
            popped.push(jobs.pop(&mut connection).await);
        }
        popped
    });
    let mut producer = Connection::to(&cluster[0]).await;
    let produce = async {
        for _ in 0..count {
            jobs.push(&mut producer).await;
        }
    };
    let (popped, ()) = tokio::join!(join_all(consumers), produce);
    let distinct = BTreeSet::from_iter(popped.concat());
    assert_eq!(distinct.len(), count, "{popped:?}");
    assert!(distinct.last() < Some(&jobs.pushes.get()), "{popped:?}");
    let left = producer.json("LLEN each:jobs").await;
    assert!((0..=jobs.unknown.get()).any(|it| left == it), "{left}");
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
