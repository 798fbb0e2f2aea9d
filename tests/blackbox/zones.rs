//! The owners of a key are in different zones, so that the loss of a zone costs each key one copy. `tests/timings`
//! measures the effect on clients.

use std::{collections::BTreeSet, time::Duration};

use crate::harness::{
    Cluster,
    load::{Load, LoadOptions, read_back, some},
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
