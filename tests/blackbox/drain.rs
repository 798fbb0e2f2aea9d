//! Graceful shutdown (drain) of a node.

use std::{
    os::{linux::net::SocketAddrExt as _, unix::net},
    time::Duration,
};

use shard_cache_client::{CallOptions, ClientError, Consistency, Ttl, Value};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::harness::{
    Cluster, LaunchOptions, NodeProcess, Options, PATIENCE,
    load::{Load, LoadOptions, read_back, some},
    met,
    relay::{SharedLink, relayed_pair},
    until,
};

const ACKED_PER_PHASE: usize = 100;
const LOAD: LoadOptions = LoadOptions {
    writers: 3,
    pause: Duration::from_millis(25),
};
/// Exit code of a node whose drain did not complete.
const UNSAFE_DRAIN: i32 = 3;
/// Number of writes that the unreachable node misses. Each leaves a hint.
const OWED: usize = 100;
/// The log line of a node that continues its handoff past the timeout.
const EXTENDED: &str = "the handoff takes longer than node.drain_timeout";

#[tokio::test]
async fn sigterm_under_load_costs_at_most_one_retry_and_no_acknowledged_write() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    // The node that is shutting down receives requests as well.
    let clients = cluster.clients().await;
    let load = Load::start_retrying(&clients, LOAD);
    load.wait_for_more(ACKED_PER_PHASE).await;
    cluster[2].terminate();
    let status = cluster[2].ended(PATIENCE).await;
    until("the other nodes stay ready", PATIENCE, async || {
        for node in [&cluster[0], &cluster[1]] {
            let health = node.health().await?;
            if health["status"] != "ok" || health["members_alive"] != 2 {
                return Err(format!("{}: {health}", node.name()));
            }
        }
        Ok(())
    })
    .await;
    load.wait_for_more(ACKED_PER_PHASE).await;
    cluster[2].restart().await;
    cluster.wait_until_ready().await;
    load.wait_for_more(ACKED_PER_PHASE).await;
    let report = load.finish().await;
    cluster.wait_until_safe().await;
    let lost = read_back(&clients, &report.acked).await;
    let (ok, failed) = report.tally(|_| true);
    let all = ok + failed.len();
    let (at_first, _) = report.tally(|attempt| !attempt.retried);
    println!(
        "SIGTERM to one of three nodes, all under load: ended with {status}; of {all} requests \
         {at_first} OK at the first try ({:.2} %), {ok} with one retry ({:.3} %); {} writes acknowledged, {} lost",
        100.0 * at_first as f64 / all as f64,
        100.0 * ok as f64 / all as f64,
        report.acked.len(),
        lost.len(),
    );
    assert_eq!(status.code(), Some(0));
    assert!(lost.is_empty(), "{}", some(&lost));
    assert!(report.wrong().is_empty(), "{}", some(&report.wrong()));
    assert!(failed.is_empty(), "{}", some(&failed));

    // Kill the other two nodes one after the other. Each time, the two remaining nodes must still have every
    // acknowledged write. One of them is the node that was restarted.
    for (killed, name) in [(1, "n2"), (0, "n1")] {
        cluster[killed].kill9();
        let others: Vec<usize> = (0..3).filter(|node| *node != killed).collect();
        cluster.wait_until_down(&others, name).await;
        let left: Vec<_> = others.iter().map(|node| clients[*node].clone()).collect();
        let lost = read_back(&left, &report.acked).await;
        println!(
            "once it was back, kill -9 of {name}: {} of {} acknowledged lost",
            lost.len(),
            report.acked.len()
        );
        assert!(lost.is_empty(), "{}", some(&lost));
        cluster[killed].restart().await;
        cluster.wait_until_safe().await;
    }
}

#[tokio::test]
async fn a_drain_waits_until_pending_hints_are_delivered() {
    let cable = SharedLink::new();
    // With the `wan` profile, gossip is too slow to declare the disconnected node down during the test.
    let settings = [
        ("server.gossip.profile", "wan"),
        ("node.drain_timeout", "10m"),
    ];
    let (mut cluster, _relays) = relayed_pair(&cable, &settings).await;
    let client = cluster.client(0).await;
    cable.cut();
    until("the link counts as broken", PATIENCE, async || {
        let labels = [("to", "open")];
        match cluster[0]
            .metric("shardcache_breaker_transitions_total", &labels)
            .await?
        {
            0 => Err("it is not".to_owned()),
            _ => Ok(()),
        }
    })
    .await;
    let one = CallOptions {
        consistency: Consistency::One,
        ..CallOptions::default()
    };
    // A single batch, so that the hints exist before the other node is declared down.
    let value = |number| (format!("owed-{number}"), Value::from("v"), Ttl::Default);
    let written = client.set_many((0..OWED).map(value).collect(), &one).await;
    let written = written.expect("an answer");
    assert!(written.iter().all(Result::is_ok), "one owner is enough");
    let owed = cluster[0].figure("shardcache_hints_pending", &[]).await;
    assert_eq!(owed, OWED as u64);
    assert_eq!(cluster[1].figure("shardcache_entries", &[]).await, 0);

    let mut drain = client.drain().await.expect("the node leaves");
    let mut next = async || {
        let told = tokio::time::timeout(PATIENCE, drain.next()).await;
        let told = told.expect("progress in time").expect("an answer");
        told.expect("the stream ends only after `done`")
    };
    // The drain has started, and waits for the hints.
    while next().await.hints != owed {}
    cable.heal();
    let last = loop {
        let progress = next().await;
        if progress.done {
            break progress;
        }
    };
    assert_eq!((last.hints, last.reason.as_str()), (0, ""));
    let status = cluster[0].ended(PATIENCE).await;
    assert_eq!(status.code(), Some(0));
    // The second node can have received these entries only through the hints.
    let entries = cluster[1].figure("shardcache_entries", &[]).await;
    assert_eq!(entries, OWED as u64);
}

/// Stops a node with SIGTERM, and checks its exit code. Returns its log.
async fn terminated(node: &mut NodeProcess, code: i32) -> String {
    node.terminate();
    assert_eq!(node.ended(PATIENCE).await.code(), Some(code));
    node.log()
}

/// Starts a `PUT` and sends only a part of its body, so that the request stays in flight.
async fn begin_put(node: &NodeProcess) -> TcpStream {
    let mut request = TcpStream::connect(node.addresses().http)
        .await
        .expect("a connection");
    request
        .write_all(
            b"PUT /v1/keys/slow HTTP/1.1\r\nhost: n\r\nconnection: close\r\ncontent-length: 2\r\n\r\nv",
        )
        .await
        .expect("it can be sent");
    until("the request is in flight", PATIENCE, async || {
        let labels = [("api", "http")];
        match node
            .metric("shardcache_requests_in_flight", &labels)
            .await?
        {
            1 => Ok(()),
            count => Err(format!("{count} in flight")),
        }
    })
    .await;
    request
}

#[tokio::test]
async fn a_request_in_flight_at_sigterm_completes_and_new_ones_are_rejected() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    let client = cluster.client(0).await;
    let mut slow = begin_put(&cluster[0]).await;
    cluster[0].terminate();
    until("new requests are refused", PATIENCE, async || {
        let over_grpc = client.get("another", &CallOptions::default()).await;
        let over_http = cluster[0].http("/v1/keys/another").await?;
        let refused = matches!(
            over_grpc,
            Err(ClientError::Unavailable { .. } | ClientError::Unreachable { .. })
        );
        met(
            refused && over_http.status == 503 && over_http.text().contains("draining"),
            format!("{over_grpc:?}, {}", over_http.text()),
        )
    })
    .await;
    slow.write_all(b"2").await.expect("the rest can be sent");
    let mut response = String::new();
    slow.read_to_string(&mut response).await.expect("an answer");
    assert!(response.starts_with("HTTP/1.1 204"), "{response}");
    let status = cluster[0].ended(PATIENCE).await;
    assert_eq!(status.code(), Some(0));
    let read = cluster[1].http("/v1/keys/slow").await.expect("an answer");
    assert_eq!((read.status, read.body.as_slice()), (200, b"v2".as_slice()));
}

#[tokio::test]
async fn a_drain_ends_at_its_timeout_and_logs_what_is_unfinished() {
    let options = Options::default().setting("node.drain_timeout", "5s");
    let mut cluster = Cluster::start(2, options).await;
    // The node waits up to `max_request_timeout` (30 s) for the rest of the request body, so the drain timeout expires
    // first.
    let slow = begin_put(&cluster[0]).await;
    let log = terminated(&mut cluster[0], UNSAFE_DRAIN).await;
    assert!(log.contains("1 requests in flight"), "{log}");
    drop(slow);
}

#[tokio::test]
async fn a_drain_that_no_member_confirms_ends_at_its_timeout() {
    let cable = SharedLink::new();
    let settings = [("node.drain_timeout", "6s")];
    let (mut cluster, _relays) = relayed_pair(&cable, &settings).await;
    cable.cut();
    let log = terminated(&mut cluster[0], UNSAFE_DRAIN).await;
    assert!(
        log.contains("none of 1 other members has confirmed"),
        "{log}"
    );
}

#[tokio::test]
async fn a_drain_waits_for_running_peers_that_refuse_connections() {
    let cable = SharedLink::new();
    let settings = [
        ("node.drain_timeout", "20s"),
        ("server.gossip.profile", "local"),
    ];
    let (mut cluster, _relays) = relayed_pair(&cable, &settings).await;
    cable.refuse();
    cluster.wait_until_down(&[0], "n2").await;
    let log = terminated(&mut cluster[0], UNSAFE_DRAIN).await;
    assert!(log.contains("no other member can be reached"), "{log}");
    assert!(
        log.contains("none of 1 other members has confirmed"),
        "{log}"
    );
}

#[tokio::test]
async fn a_drain_does_not_wait_for_a_crashed_peer() {
    // The drain timeout is longer than the test waits, so a drain that waits for the peer fails the test.
    let options = Options::default().setting("node.drain_timeout", "1h");
    let mut cluster = Cluster::start(2, options).await;
    cluster[1].kill9();
    terminated(&mut cluster[0], 0).await;
}

#[tokio::test]
async fn a_second_signal_interrupts_the_graceful_shutdown() {
    let options = Options::default().setting("node.drain_timeout", "1h");
    let mut cluster = Cluster::start(2, options).await;
    // The node waits up to `max_request_timeout` (30 s) for the rest of the request body, which keeps the graceful
    // shutdown from finishing.
    let slow = begin_put(&cluster[0]).await;
    cluster[0].terminate();
    until("it drains", PATIENCE, async || {
        let health = cluster[0].health().await?;
        met(health["status"] == "draining", health)
    })
    .await;
    let log = terminated(&mut cluster[0], UNSAFE_DRAIN).await;
    assert!(
        log.contains("a second signal interrupted the shutdown"),
        "{log}"
    );
    drop(slow);
}

/// Starts nodes with the shortest drain timeout and the lowest handoff rate, and stores 2 MiB. Returns the keys too.
async fn filled_for_slow_handoff(nodes: usize) -> (Cluster, Vec<String>) {
    let options = Options::default()
        .setting("node.drain_timeout", "5s")
        .setting("handoff.bytes_per_second_max", "64KiB");
    let cluster = Cluster::start(nodes, options).await;
    cluster.wait_until_safe().await;
    let (client, options) = (cluster.client(0).await, CallOptions::default());
    let keys = Vec::from_iter((0..512).map(|it| format!("key-{it}")));
    for some in keys.chunks(32) {
        let item = |key: &String| (key.clone(), Value::from("v".repeat(4096)), Ttl::Never);
        let written = client
            .set_many(some.iter().map(item).collect(), &options)
            .await;
        assert!(written.expect("an answer").iter().all(Result::is_ok));
    }
    cluster.wait_until_safe().await;
    (cluster, keys)
}

#[tokio::test]
async fn three_of_six_nodes_that_stop_together_hand_over_all_keys_past_their_timeout() {
    let (mut cluster, keys) = filled_for_slow_handoff(6).await;
    let one = cluster[0].run("node safe-to-stop n4 --wait 60s").await;
    one.exits(0).says(&["n4 is safe to stop"]);
    let three = cluster[0].run("node safe-to-stop n4 n5 n6").await;
    three
        .exits(3)
        .says(&["n4, n5, n6 are not safe to stop together", "too few owners"]);
    let unknown = cluster[0].run("node safe-to-stop n7").await;
    unknown.exits(3).says(&["n7 is not a member"]);

    (3..6).for_each(|node| cluster[node].terminate());
    for node in 3..6 {
        assert_eq!(cluster[node].ended(PATIENCE).await.code(), Some(0));
    }
    assert!((3..6).any(|node| cluster[node].log().contains(EXTENDED)));
    let client = cluster.client(0).await;
    for key in &keys {
        let read = client.get(key, &CallOptions::default()).await;
        assert!(read.expect("an answer").hit.is_some(), "{key}");
    }
}

#[tokio::test]
async fn a_drain_whose_handoff_stalls_ends() {
    let (mut cluster, _keys) = filled_for_slow_handoff(4).await;
    (2..4).for_each(|node| cluster[node].terminate());
    until("the timeout has passed", PATIENCE, async || {
        met(
            (2..4).all(|node| cluster[node].log().contains(EXTENDED)),
            "not yet",
        )
    })
    .await;
    (0..2).for_each(|node| cluster[node].freeze());
    for node in 2..4 {
        assert_eq!(
            cluster[node].ended(PATIENCE).await.code(),
            Some(UNSAFE_DRAIN)
        );
    }
}

#[tokio::test]
async fn a_node_asks_systemd_for_more_time_while_one_large_slot_is_copied() {
    let name = format!("shard-cache-drain-{}", std::process::id());
    let address = net::SocketAddr::from_abstract_name(&name).expect("a short name");
    let systemd = net::UnixDatagram::bind_addr(&address).expect("a free name");
    systemd.set_nonblocking(true).expect("a socket");
    let systemd = tokio::net::UnixDatagram::from_std(systemd).expect("a socket");
    let launch = |name: &str| {
        LaunchOptions::new(name, 2)
            .setting("cluster.slots", 1)
            .setting("cluster.replication_factor", 1)
            .setting("client.quorum.read_quorum", 1)
            .setting("client.quorum.write_quorum", 1)
            .setting("node.drain_timeout", "5s")
            .setting("handoff.bytes_per_second_max", "64KiB")
    };
    let supervised = |node| launch(node).variable("NOTIFY_SOCKET", format!("@{name}"));
    let mut cluster = Cluster::launch(["n1", "n2"].map(supervised)).await;
    let (client, options) = (cluster.client(0).await, CallOptions::default());
    // The copy of 3 MiB takes longer than the 30 s after which a handoff without progress ends.
    for number in 0..96 {
        let (key, value) = (format!("key-{number}"), Value::from("v".repeat(32 << 10)));
        let written = client.set(&key, value, Ttl::Never, &options).await;
        written.expect("the owner is up");
    }
    let owner = usize::from(cluster[1].figure("shardcache_entries", &[]).await > 0);

    cluster[owner].terminate();
    let (mut extensions, mut message) = (0, [0; 256]);
    while extensions < 4 {
        let received = tokio::time::timeout(PATIENCE, systemd.recv(&mut message)).await;
        let length = received.expect("a message in time").expect("a message");
        extensions += u32::from(message[..length].starts_with(b"EXTEND_TIMEOUT_USEC="));
    }
    assert_eq!(cluster[owner].ended(PATIENCE).await.code(), Some(0));
    let entries = cluster[1 - owner].figure("shardcache_entries", &[]).await;
    assert_eq!(entries, 96);
}
