//! The owners of a key are in different zones, so that the loss of a zone costs each key one copy. `tests/timings`
//! measures the effect on clients.

use std::{collections::BTreeSet, time::Duration};

use shard_cache_client::{CallOptions, Ttl, Value};

use crate::harness::{
    Cluster, LaunchOptions, PATIENCE,
    load::{Load, LoadOptions, read_back, some},
    met, until,
    zones::{LOST, SURVIVORS, ZONES, start_in_zones},
};

/// Number of keys whose owners are checked.
const KEYS: usize = 100;
/// Number of writes that must be acknowledged in each phase: before the zone is lost, right after the loss, and after
/// all surviving nodes have detected the loss.
const ACKED_PER_PHASE: usize = 100;
const LOAD: LoadOptions = LoadOptions {
    writers: 6,
    pause: Duration::from_millis(5),
};

/// Checks that each key has an owner in every zone, and that all nodes agree on its owners.
async fn assert_owners_are_spread(cluster: &Cluster) {
    let clients = cluster.clients().await;
    for number in 0..KEYS {
        let key = format!("key-{number}");
        let mut responses = BTreeSet::new();
        for client in &clients {
            let response = client.owners(&key).await.expect("the owners");
            let owners = response.owners.into_iter().filter_map(|owner| owner.member);
            let owners: Vec<_> = owners.map(|owner| (owner.zone, owner.name)).collect();
            responses.insert((response.ring_hash, owners));
        }
        assert_eq!(
            responses.len(),
            1,
            "nodes differ about {key}: {responses:?}"
        );
        let (_, owners) = responses.first().expect("an answer");
        let zones: Vec<&str> = owners.iter().map(|(zone, _)| zone.as_str()).collect();
        let different: BTreeSet<&str> = zones.iter().copied().collect();
        assert_eq!(different, BTreeSet::from(ZONES), "{key}: {owners:?}");
        assert_eq!(zones.len(), ZONES.len(), "{key}: {owners:?}");
    }
}

#[tokio::test]
async fn writes_continue_and_survive_the_loss_of_a_zone() {
    let mut cluster = start_in_zones().await;
    assert_owners_are_spread(&cluster).await;
    let one_zone = cluster[0].run("node safe-to-stop n3 n6 --wait 60s").await;
    one_zone
        .exits(0)
        .says(&["n3, n6 are safe to stop together"]);
    let two_zones = cluster[0].run("node safe-to-stop n2 n3").await;
    two_zones.exits(3).says(&["too few owners"]);

    let mut clients = Vec::new();
    for node in SURVIVORS {
        clients.push(cluster.client(node).await);
    }
    let load = Load::start(&clients, LOAD);
    load.wait_for(ACKED_PER_PHASE).await;
    for (node, _) in LOST {
        cluster[node].kill9();
    }
    load.wait_for_more(ACKED_PER_PHASE).await;
    for (_, name) in LOST {
        cluster.wait_until_down(&SURVIVORS, name).await;
    }
    load.wait_for_more(ACKED_PER_PHASE).await;
    let report = load.finish().await;

    assert!(report.wrong().is_empty(), "{}", some(&report.wrong()));
    let lost = read_back(&clients, &report.acked).await;
    assert!(lost.is_empty(), "{}", some(&lost));
    let few = report.acked_with_fewer_than(2);
    assert!(few.is_empty(), "{}", some(&few));
}

#[tokio::test]
async fn a_node_alone_in_its_zone_is_a_note_until_it_exceeds_its_limit() {
    let launch = |(zone, number): (char, u32)| {
        LaunchOptions::new(&format!("n{number}"), 5)
            .setting("node.zone", zone)
            .setting("server.cache.eviction", "none")
            .setting("server.cache.capacity", 100)
    };
    let cluster = Cluster::launch("ababc".chars().zip(1..).map(launch)).await;
    cluster.wait_until_safe().await;
    let health = cluster[0].run("cluster health --wait 60s").await;
    health.exits(0).says(&["note: uneven zones", "c has 1"]);

    // The other nodes store half of the keys each, and accept them without n5.
    let item = |number| (format!("key-{number}"), Value::from("v"), Ttl::Never);
    let (client, options) = (cluster.client(0).await, CallOptions::default());
    let written = client
        .set_many((0..140).map(item).collect(), &options)
        .await;
    assert!(written.expect("an answer").iter().all(Result::is_ok));
    until("n5 is above its limit", PATIENCE, async || {
        let health = cluster[0].run("cluster health").await;
        let problem = "n5: degraded: this node is above server.cache.capacity";
        met(health.stdout.contains(problem), &health.stdout).map(|()| health)
    })
    .await
    .exits(6);

    // n3 would have to store all keys.
    let lack = "n3 lacks room for the entries that it may not evict";
    for (node, command) in [(0, "node safe-to-stop"), (1, "node safe-to-stop n1")] {
        cluster[node].run(command).await.exits(3).says(&[lack]);
    }
}
