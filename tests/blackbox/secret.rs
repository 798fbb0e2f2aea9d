//! A cluster with a secret: processes without it cannot join, and a running cluster can introduce and rotate a secret
//! without failed requests.

use std::{net::UdpSocket, time::Duration};

use serde_json::Value;

use crate::harness::{
    Cluster, LaunchOptions, NodeProcess, PATIENCE,
    files::{Files, read, write},
    load::{Load, LoadOptions, read_back, some},
    met,
    relay::{SharedLink, relayed_pair},
    until,
};

pub(crate) const LOAD: LoadOptions = LoadOptions {
    writers: 3,
    pause: Duration::from_millis(10),
};
pub(crate) const ACKED_PER_STEP: usize = 50;

#[tokio::test]
async fn nodes_without_the_secret_and_replayed_gossip_have_no_effect() {
    let mut files = Files::default();
    let ours = files.secret("ours").await.display().to_string();
    let other = files.secret("other").await.display().to_string();
    let (cluster, relays) =
        relayed_pair(&SharedLink::new(), &[("security.secret_file", &ours)]).await;
    let node = &cluster[0];
    let rejected = async |reason: &str| {
        let labels = [("reason", reason)];
        node.figure("shardcache_gossip_rejected_total", &labels)
            .await
    };
    assert_eq!(rejected("seal").await + rejected("plain").await, 0);

    let passed = relays[0].passed();
    assert!(!passed.is_empty());
    // Gossip datagrams contain addresses in plain text unless they are encrypted.
    let reported = b"127.0.0.1:".as_slice();
    let is_shown = |datagram: &Vec<u8>| {
        datagram
            .windows(reported.len())
            .any(|part| part == reported)
    };
    assert!(!passed.iter().any(is_shown));
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port is free");
    for datagram in &passed {
        let sent = socket.send_to(datagram, node.addresses().peer);
        sent.expect("it is sent");
    }
    until("replayed gossip is rejected", PATIENCE, async || {
        met(rejected("replay").await > 0, "none yet")
    })
    .await;

    for (secret, reason, refusal) in [(None, "plain", "plain"), (Some(&other), "seal", "secret")] {
        let mut launch = LaunchOptions::new("stranger", 2).seed(node.addresses().peer);
        if let Some(secret) = secret {
            launch = launch.setting("security.secret_file", secret);
        }
        let stranger = launch.start().await;
        until("the stranger is rejected", PATIENCE, async || {
            let labels = [("reason", refusal)];
            let refused = node.figure("shardcache_peers_refused_total", &labels).await;
            met(rejected(reason).await > 0 && refused > 0, node.log())
        })
        .await;
        let health = stranger.health().await.expect("an answer");
        assert_eq!(health["members_known"], 1, "{health}");
    }
    cluster.wait_until_ready().await;
    let members = node.members().await.expect("an answer");
    assert_eq!(members.len(), 2, "{members:?}");
}

#[tokio::test]
async fn a_secret_is_introduced_and_rotated_without_failed_requests() {
    let mut files = Files::default();
    let (first, second) = (files.secret("first").await, files.secret("second").await);
    let (first, second) = (read(&first), read(&second));
    let (secrets, config) = (files.add("secrets"), files.add("node.yaml"));
    write(&config, "");
    let cluster = Cluster::start_by(&config).await;
    let clients = cluster.clients().await;
    let load = Load::start(&clients, LOAD);
    let steps = [
        ("accept", first.clone()),
        ("send", first.clone()),
        ("require", first.clone()),
        // Rotation: a node encrypts with the first secret in the file, and can decrypt with any of them. The new secret
        // is appended, then moved to the front, and then the old one is removed.
        ("require", format!("{first}{second}")),
        ("require", format!("{second}{first}")),
        ("require", second),
    ];
    for (mode, text) in steps {
        let file = secrets.display();
        let settings = format!("security:\n  mode: {mode}\n  secret_file: {file}\n");
        write(&secrets, &text);
        write(&config, &settings);
        for node in cluster.nodes() {
            node.run("node reload").await.exits(0);
            load.wait_for_more(ACKED_PER_STEP).await;
        }
        let secrets = text.lines().count();
        until("all nodes report the same", PATIENCE, async || {
            let reported = reported(&cluster[0]).await;
            let is_used = |(reported_mode, names): &(Value, Value)| {
                let count = names.as_array().map(Vec::len);
                *reported_mode == mode && count == Some(secrets) && *names == reported[0].1
            };
            met(
                reported.len() == 3 && reported.iter().all(is_used),
                format!("{reported:?}"),
            )
        })
        .await;
    }
    let report = load.finish().await;
    let (ok, failed) = report.tally(|_| true);
    assert!(ok > 0 && failed.is_empty(), "{}", some(&failed));
    let lost = read_back(&clients, &report.acked).await;
    assert!(lost.is_empty(), "{}", some(&lost));
    let down = [("to", "down")];
    for node in cluster.nodes() {
        let downs = node
            .figure("shardcache_member_transitions_total", &down)
            .await;
        assert_eq!(downs, 0, "{}", node.log());
    }
}

/// Security mode and secret fingerprints, as each node reports them.
async fn reported(node: &NodeProcess) -> Vec<(Value, Value)> {
    let status = node.run("cluster status -o json").await.exits(0).json();
    let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
    let reports = nodes.iter().map(|node| &node["report"]);
    let reported = reports.map(|report| (report["security"].clone(), report["secrets"].clone()));
    reported.collect()
}
