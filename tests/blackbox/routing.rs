//! `Routing::Owners`: the client sends calls to the owners of keys, and keeps working when one of them is killed.

use std::{collections::BTreeSet, time::Duration};

use shard_cache_client::{
    CallOptions, Client, ClientError, ClientOptions, Explain, Ring, Routing, Ttl, Value,
};

use crate::harness::{
    Cluster, LaunchOptions, Options, PATIENCE, RESPONSE_TIMEOUT, node::client_options, until,
};

const KEYS: usize = 100;

fn key(number: usize) -> String {
    format!("routed:{number}")
}

/// Writes a key. Returns how the node executed the request.
async fn set(client: &Client, number: usize) -> Result<Explain, String> {
    let call = CallOptions::default();
    let key = key(number);
    let value = Value::from(key.clone());
    let set = client.set_explained(&key, value, Ttl::Default, &call).await;
    set.outcome.map_err(|error| error.to_string())?;
    set.explain.ok_or_else(|| "no explanation".to_owned())
}

/// Writes each key, and checks that its coordinator is the first of its owners that is not named `except`. Returns the
/// coordinators.
async fn all_at_owners(client: &Client, except: &str) -> Result<BTreeSet<String>, String> {
    let mut coordinators = BTreeSet::new();
    for number in 0..KEYS {
        let explain = set(client, number).await?;
        let owners = explain.owners.iter().map(|owner| owner.node.as_str());
        let first = owners.clone().find(|owner| *owner != except);
        if first != Some(explain.coordinator.as_str()) {
            let owners: Vec<_> = owners.collect();
            return Err(format!("{} of {owners:?}", explain.coordinator));
        }
        coordinators.insert(explain.coordinator);
    }
    Ok(coordinators)
}

#[tokio::test]
async fn a_client_routes_by_replica_sets_and_hash_slots() {
    let launches = (0..5).map(|index| {
        LaunchOptions::new(&format!("n{index}"), 5)
            .setting("node.replica_set", format!("set{}", index / 3))
            .setting("cluster.key_hash", "redis")
    });
    let cluster = Cluster::launch(launches).await;
    let options = ClientOptions {
        routing: Routing::Owners,
        ..client_options(RESPONSE_TIMEOUT)
    };
    let client = Client::connect(&cluster[0].addresses().grpc.to_string(), options).await;
    let client = client.expect("a node that runs");
    until("calls go to owners", PATIENCE, async || {
        all_at_owners(&client, "").await
    })
    .await;

    let ring = Ring::of_members(client.cluster_members().await.expect("members")).expect("a ring");
    let sets = (0..KEYS).map(|number| {
        Vec::from_iter(
            ring.owners(key(number).as_bytes())
                .map(|it| it.replica_set.as_str()),
        )
    });
    assert_eq!(
        BTreeSet::from_iter(sets),
        [vec!["set0"; 3], vec!["set1", "set1", "set0"]].into()
    );
    assert!(ring.owners(b"a{tag}").eq(ring.owners(b"{tag}b")));
    let status = cluster[0].run("cluster status").await;
    status
        .exits(0)
        .says(&["SET", "replica set set1 needs 3 members, and has 2: n3, n4"]);
}

#[tokio::test]
async fn a_client_sends_calls_to_owners_and_tolerates_the_loss_of_one() {
    let mut cluster = Cluster::start(5, Options::default()).await;
    let options = ClientOptions {
        routing: Routing::Owners,
        ..client_options(RESPONSE_TIMEOUT)
    };
    let endpoint = cluster[0].addresses().grpc.to_string();
    let client = Client::connect(&endpoint, options).await;
    let client = client.expect("a node that runs");

    let ring = Ring::of_members(client.cluster_members().await.expect("members"));
    let ring = ring.expect("the cluster has a ring");
    for number in 0..KEYS {
        let told = client.owners(&key(number)).await.expect("owners").owners;
        let told = told.into_iter().filter_map(|owner| owner.member);
        assert!(ring.owners(key(number).as_bytes()).cloned().eq(told));
    }

    until("calls go to owners", PATIENCE, async || {
        let coordinators = all_at_owners(&client, "").await?;
        assert_eq!(coordinators.len(), 5, "each is a first owner");
        Ok(())
    })
    .await;

    // Kill the node that the client was connected to first.
    cluster[0].kill9();
    let mut failed = Vec::new();
    for number in 0..KEYS {
        failed.extend(set(&client, number).await.err());
    }
    // A call in flight when the connection broke may have been applied, so the client does not retry it. One call may
    // therefore fail.
    assert!(failed.len() <= 1, "{failed:?}");
    until("calls go to the other owners", PATIENCE, async || {
        let coordinators = all_at_owners(&client, "n1").await?;
        assert_eq!(coordinators.len(), 4, "each is a first owner");
        Ok(())
    })
    .await;
    for number in 0..KEYS {
        let read = client.get(&key(number), &CallOptions::default()).await;
        let hit = read.expect("two owners of three are left").hit;
        assert_eq!(hit.map(|hit| hit.value), Some(Value::from(key(number))));
    }

    // Let calls to all nodes time out. The client must use the nodes again after they resume.
    for node in &cluster.nodes()[1..] {
        node.freeze();
    }
    let impatient = CallOptions {
        timeout: Some(Duration::from_millis(100)),
        ..CallOptions::default()
    };
    for number in 0..10 {
        client.get(&key(number), &impatient).await.unwrap_err();
    }
    for node in &cluster.nodes()[1..] {
        node.thaw();
    }
    until("keys are read", PATIENCE, async || {
        let read = client.get(&key(0), &CallOptions::default()).await;
        if let Err(error @ ClientError::Unreachable { .. }) = read {
            panic!("four nodes can be reached: {error}");
        }
        read.map(drop).map_err(|error| error.to_string())
    })
    .await;
}
