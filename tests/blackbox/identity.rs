//! The name and the address of a node are unique in a cluster. A second process with the same name or address is
//! rejected. A restarted node rejoins, even at another address.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use futures_util::FutureExt as _;
use shard_cache::node::{Dependencies, Drained, DuplicateNode, Node, StartError};
use shard_cache_client::{CallOptions, Ttl};
use shard_cache_membership::resolver::{Resolution, Resolver};

use crate::harness::{
    Cluster, LaunchOptions, NodeProcess, Options, PATIENCE, gossip::wait_until_heard, http, inside,
    met, until,
};

/// How long a member that is down stays in the ring. With this short time, other nodes take over its slots soon.
const GRACE: (&str, &str) = ("cluster.ring_down_grace", "1s");

/// The number of slots that the harness gives to node processes. Nodes inside the test's process need the same number,
/// because all members must agree on it.
const SLOTS: (&str, &str) = ("cluster.slots", "512");

/// With this profile, nodes often exchange their complete member lists over TCP (push-pull).
///
/// If a node advertises the address of another node, no gossip datagrams reach it. It then learns about the members
/// only through push-pull.
const EXCHANGES: (&str, &str) = ("server.gossip.profile", "local");

/// What each node knows: its ring, the number of ring changes, and the members.
async fn node_views(cluster: &Cluster) -> Result<Vec<NodeView>, String> {
    let mut found = Vec::new();
    for node in cluster.nodes() {
        let health = node.health().await?;
        let changes = node.metric("shardcache_ring_changes_total", &[]).await?;
        let members = node.members().await?.into_iter();
        let members = members.map(|it| {
            // On a slow machine, a member can be suspected for a moment.
            let is_present = it.liveness != "down";
            (it.name, it.boot_id, it.peer_address, is_present)
        });
        found.push((health["ring_hash"].to_string(), changes, members.collect()));
    }
    Ok(found)
}

/// Hash of the ring, number of ring changes, and for each member its name, boot id, address and whether it is alive or
/// suspect, rather than down.
type NodeView = (String, u64, BTreeSet<(String, u64, String, bool)>);

/// Checks that the views have not changed, after enough time for gossip to spread.
async fn assert_nobody_notices(cluster: &Cluster, before: &[NodeView]) {
    let nodes = cluster.nodes().iter();
    wait_until_heard(nodes.map(|node| node.addresses().http)).await;
    let now = node_views(cluster).await.expect("all answer");
    assert_eq!(now, before);
}

/// Waits until each of `nodes` sees the member `name` alive and in the ring at the address `at`. The nodes must also
/// see `count` members alive, and agree on the ring.
async fn wait_until_member(nodes: &[&NodeProcess], name: &str, at: SocketAddr, count: usize) {
    let address = at.to_string();
    until(&format!("{name} is a member"), PATIENCE, async || {
        let mut rings = BTreeSet::new();
        for node in nodes {
            let members = node.members().await?;
            let health = node.health().await?;
            let alive = members.iter().filter(|member| member.liveness == "alive");
            let is_in = members.iter().any(|member| {
                (&member.name[..], &member.peer_address) == (name, &address)
                    && member.liveness == "alive"
                    && member.in_ring
            });
            if !is_in || alive.count() != count {
                return Err(format!("{} sees {members:?}", node.name()));
            }
            rings.insert(health["ring_hash"].to_string());
        }
        met(rings.len() == 1, format!("rings differ: {rings:?}"))
    })
    .await;
}

#[tokio::test]
async fn a_new_node_with_the_name_or_address_of_a_member_is_rejected_without_effect() {
    // A new node waits 1 s for a member to report a duplicate name or address, which can be too short on a busy
    // machine. The new node then joins, and one of the two conflicting processes exits later. Other tests in this file
    // cover that case. If it occurs here, this test starts again with a new cluster.
    let mut tries = 0;
    while !is_refused_unnoticed().await {
        tries += 1;
        assert!(tries < 20, "no newcomer was refused");
    }
}

async fn is_refused_unnoticed() -> bool {
    let cluster = Cluster::start(3, Options::default()).await;
    let before = node_views(&cluster).await.expect("all answer");
    let taken = cluster[1].addresses().peer;
    // The new nodes know only their seed, not the member that has their name or address.
    let newcomer = |name| LaunchOptions::new(name, 2).seed(cluster[0].addresses().peer);
    let same_name = newcomer("n2");
    let same_address = newcomer("n4").setting("server.advertise", taken);
    for (newcomer, name, setting) in [
        (same_name, "\"n2\"", "node.name"),
        (same_address, "\"n4\"", "server.advertise"),
    ] {
        let Some((status, said)) = newcomer.refused().await else {
            return false;
        };
        assert_eq!(status.code(), Some(1), "{said}");
        for part in [name, taken.to_string().as_str(), setting] {
            assert!(said.contains(part), "{part} is not in:\n{said}");
        }
    }
    assert_nobody_notices(&cluster, &before).await;
    true
}

#[tokio::test]
async fn a_frozen_node_that_was_replaced_exits_and_its_successor_stays() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    cluster[1].freeze();
    let successor = LaunchOptions::new("n2", 2)
        .seed(cluster[0].addresses().peer)
        .start()
        .await;
    let at = successor.addresses().peer;
    wait_until_member(&[&cluster[0], &cluster[2], &successor], "n2", at, 3).await;
    cluster[1].thaw();
    let status = cluster[1].ended(PATIENCE).await;
    let log = cluster[1].log();
    assert_eq!(status.code(), Some(1), "{log}");
    assert!(log.contains(&at.to_string()), "{log}");
    wait_until_member(&[&cluster[0], &cluster[2], &successor], "n2", at, 3).await;
    let client = successor.client().await;
    let set = client
        .set("k", "v".into(), Ttl::Default, &CallOptions::default())
        .await;
    assert!(set.expect("the cluster serves").stored >= 2);
}

/// The new node advertises the address of n2. n2 is frozen while the new node checks for duplicates, so the check
/// passes. Afterwards, requests for the new node reach n2.
#[tokio::test]
async fn a_node_that_is_unreachable_at_its_advertised_address_exits() {
    let options = Options::default().setting(EXCHANGES.0, EXCHANGES.1);
    let cluster = Cluster::start(3, options).await;
    let taken = cluster[1].addresses().peer;
    cluster[1].freeze();
    let mut newcomer = LaunchOptions::new("n4", 2)
        .seed(cluster[0].addresses().peer)
        .setting("server.advertise", taken)
        .setting(EXCHANGES.0, EXCHANGES.1)
        .start()
        .await;
    cluster[1].thaw();
    let status = newcomer.ended(PATIENCE).await;
    let log = newcomer.log();
    assert_eq!(status.code(), Some(1), "{log}");
    assert!(log.contains("server.advertise"), "{log}");
    let all = [&cluster[0], &cluster[1], &cluster[2]];
    wait_until_member(&all, "n2", taken, 3).await;
}

#[tokio::test]
async fn exactly_one_of_two_new_nodes_with_the_same_name_exits() {
    let seed = LaunchOptions::new("n1", 2).start().await;
    let seeds = seed.addresses().peer.to_string();
    let settings = [
        ("cluster.seeds", seeds.as_str()),
        ("cluster.min_members", "2"),
        ("node.name", "n2"),
        SLOTS,
    ];
    let twin = || Node::start(inside::configuration(&settings), Dependencies::system());
    let (one, other) = match tokio::join!(twin(), twin()) {
        (Ok(one), Ok(other)) => (one, other),
        // One node had joined before the second node checked for duplicates, so the second node was rejected at its
        // start.
        (Ok(_), Err(StartError::DuplicateNode(_))) | (Err(StartError::DuplicateNode(_)), Ok(_)) => {
            return;
        }
        (one, other) => panic!("{:?}; {:?}", one.err(), other.err()),
    };
    let ends = async {
        tokio::select! {
            biased;
            duplicate = one.superseded() => (&one, &other, duplicate),
            duplicate = other.superseded() => (&other, &one, duplicate),
        }
    };
    let ended = tokio::time::timeout(PATIENCE, ends).await;
    let (ended, stays, duplicate) = ended.expect("one node detects the other");
    let is_expected = matches!(&duplicate, DuplicateNode::Name { address, .. } if *address == stays.addresses().peer);
    assert!(is_expected, "{duplicate}");
    assert_ne!(ended.addresses().peer, stays.addresses().peer);
    wait_until_heard([seed.addresses().http, stays.addresses().http]).await;
    let both = stays.superseded().now_or_never();
    assert_eq!(both, None, "only one of them has to exit");
}

/// A cluster does not depend on its seed. New nodes can join through any member, and a node that restarts at its old
/// address is found by members that knew it.
#[tokio::test]
async fn nodes_join_and_restart_after_the_seed_is_permanently_lost() {
    let options = Options::default().setting(GRACE.0, GRACE.1);
    let mut cluster = Cluster::start(3, options).await;
    cluster[0].kill9();
    cluster.wait_until_down(&[1, 2], "n1").await;
    let joined = LaunchOptions::new("n4", 2)
        .setting(GRACE.0, GRACE.1)
        .seed(cluster[0].addresses().peer)
        .seed(cluster[1].addresses().peer)
        .start()
        .await;
    let at = joined.addresses().peer;
    wait_until_member(&[&cluster[1], &cluster[2], &joined], "n4", at, 3).await;

    // Wait until n4 has taken over the slots of n1. Otherwise, after n3 is killed, only one of the three copies of each
    // key would be left.
    let all = [&cluster[1], &cluster[2], &joined];
    until("n1 is replaced", PATIENCE, async || replaced(&all).await).await;
    // The only configured seed of n3 is n1, which is dead.
    cluster[2].kill9();
    cluster[2].restart().await;
    let at = cluster[2].addresses().peer;
    wait_until_member(&[&cluster[1], &cluster[2], &joined], "n3", at, 3).await;
    let client = cluster[2].client().await;
    let set = client
        .set("k", "v".into(), Ttl::Default, &CallOptions::default())
        .await;
    assert!(set.expect("the cluster serves").stored >= 2);
}

/// Checks that only these nodes are in the ring, and that all slots are settled.
async fn replaced(nodes: &[&NodeProcess]) -> Result<(), String> {
    for node in nodes {
        let members = node.members().await?;
        let in_ring = members.iter().filter(|member| member.in_ring).count();
        let unsettled = node.metric("shardcache_slots_unsettled", &[]).await?;
        if in_ring != nodes.len() || unsettled > 0 {
            return Err(format!(
                "{}: {unsettled} unsettled, {members:?}",
                node.name()
            ));
        }
    }
    Ok(())
}

/// After the seed has moved, its name resolves to the new address. The two nodes have no other way to find each other.
#[tokio::test]
async fn a_seed_with_a_new_address_is_found_by_its_name() {
    const NAME: &str = "seed.shard-cache.test:7946";
    let mut seed = LaunchOptions::new("n1", 2).start().await;
    let names = Arc::new(MovingHost(Mutex::new(seed.addresses().peer)));
    let dependencies = Dependencies {
        resolver: Arc::clone(&names) as Arc<dyn Resolver>,
        ..Dependencies::system()
    };
    let settings = [
        ("cluster.seeds", NAME),
        ("cluster.min_members", "2"),
        ("node.name", "n2"),
        SLOTS,
    ];
    let node = Node::start(inside::configuration(&settings), dependencies)
        .await
        .expect("the node starts");
    let at = node.addresses().http;
    let agree = async |seed: &NodeProcess| {
        until("both agree", PATIENCE, async || {
            let (own, other) = (http::get(at, "/health").await?.json(), seed.health().await?);
            let are_whole = [&own, &other]
                .iter()
                .all(|health| health["status"] == "ok" && health["members_alive"] == 2);
            met(
                are_whole && own["ring_hash"] == other["ring_hash"],
                format!("{own}; {other}"),
            )
        })
        .await;
    };
    agree(&seed).await;
    seed.kill9();
    let moved = LaunchOptions::new("n1", 2).start().await;
    assert_ne!(moved.addresses().peer, seed.addresses().peer);
    *names.0.lock().expect("no holder panics") = moved.addresses().peer;
    agree(&moved).await;
    assert_eq!(node.drain().await, Drained::Clean);
}

/// A host name whose address changes.
struct MovingHost(Mutex<SocketAddr>);

impl Resolver for MovingHost {
    fn resolve<'a>(&'a self, _name: &'a str) -> Resolution<'a> {
        let address = *self.0.lock().expect("no holder panics");
        Box::pin(std::future::ready(Ok(vec![address])))
    }
}
