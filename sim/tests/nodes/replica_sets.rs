//! Replica sets, hash tags and zones decide which nodes take part in a request.

use std::{collections::BTreeSet, time::Duration};

use shard_cache_node::{
    config::KeyHash,
    key::Key,
    telemetry::{ReplicaOp, ReplicaOutcome},
};
use shard_cache_sim::world::{HostId, HostState};

use super::{
    redis_cluster::{RedisCluster, execute, path},
    run_for,
};

const ROUND_TRIP: Duration = Duration::from_millis(20);

/// Three sets, with a node in each of three zones.
fn nine_nodes() -> RedisCluster {
    RedisCluster::with(9, ROUND_TRIP, |index, config| {
        config.cluster.key_hash = KeyHash::Redis;
        config.node.replica_set = format!("set-{}", index / 3);
        config.node.zone = format!("zone-{}", index % 3);
    })
}

/// Each answer counts at the node that has asked.
fn reads(cluster: &RedisCluster, at: usize, from: u16) -> u64 {
    let from =
        shard_cache_membership::identity::NodeId::of_name(&shard_cache_sim::node::name(from));
    let requests = cluster.nodes[at].metrics().peers.of(from);
    requests
        .ended
        .get((ReplicaOp::Read, ReplicaOutcome::Ok))
        .get()
}

#[test]
fn a_transaction_within_a_hash_tag_takes_two_round_trips_and_has_an_owner_as_its_sequencer() {
    let cluster = nine_nodes();
    let mut sequencers = BTreeSet::new();
    for tag in 0..12 {
        let keys = ["a", "b"].map(|it| Key::new(format!("{{{tag}}}{it}").into()));
        let is_sequencer = |node: &usize| {
            cluster.nodes[*node]
                .coordinator()
                .sequencer(keys.iter(), &[])
                .is_none()
        };
        let [sequencer] = Vec::from_iter((0..9).filter(is_sequencer))[..] else {
            panic!("the nodes disagree");
        };
        assert_eq!(
            cluster.nodes[sequencer].coordinator().owner_rank(&keys[1]),
            Some(0)
        );
        sequencers.insert(sequencer / 3);

        let (node, transaction) = (
            sequencer.try_into().unwrap(),
            format!("MULTI; INCR {{{tag}}}a; INCR {{{tag}}}b; EXEC"),
        );
        // The first transaction of a node also creates a decision record.
        cluster.execute(node, &transaction);
        let (reply, took) = cluster.execute(node, &transaction);
        assert_eq!(
            (&*reply, took.as_micros() / ROUND_TRIP.as_micros()),
            ("*2\r\n:2\r\n:2", 2)
        );
    }
    assert_eq!(sequencers.len(), 3);
}

/// Hash tags whose keys this node owns.
fn tags_of(cluster: &RedisCluster, node: usize) -> impl Iterator<Item = String> {
    let coordinator = cluster.nodes[node].coordinator();
    let tags = (0..).map(|it| format!("{{{it}}}"));
    tags.filter(|it| {
        coordinator
            .owner_rank(&Key::new(it.clone().into()))
            .is_some()
    })
}

#[test]
fn keys_stay_available_and_consistent_if_the_set_of_their_coordinator_fails() {
    let cluster = nine_nodes();
    let (own, other) = (tags_of(&cluster, 0), tags_of(&cluster, 3));
    let tags = Vec::from_iter(own.zip(other).take(16));
    for (number, (own, other)) in tags.iter().enumerate() {
        // Every other transaction also changes a key of the failing set.
        let third = [own, other][number % 2];
        let transaction = format!("MULTI; INCR {third}c; INCR {other}a; INCR {other}b; EXEC");
        cluster.spawn(0, |mut client| async move {
            while execute(&mut client, &transaction).await.starts_with('*') {}
        });
        // The failure meets the clients in different rounds.
        run_for(&cluster.world, ROUND_TRIP / 4);
    }
    run_for(&cluster.world, 20 * ROUND_TRIP);
    (0..3).for_each(|it| cluster.world.crash(HostId(it), HostState::Ended));
    assert!(cluster.nodes[3].store().intents() > 0);

    let gets = tags
        .iter()
        .map(|it| format!("; INCRBY {0}a 0; INCRBY {0}b 0", it.1));
    let (reply, _) = cluster.execute(3, &format!("MULTI{}; EXEC", String::from_iter(gets)));
    let sums = Vec::from_iter(reply.lines().skip(1));
    assert_eq!(sums.len(), 2 * tags.len(), "{reply}");
    assert!(
        sums.chunks(2)
            .all(|it| it[0] == it[1] && it[0] != ":0" && it[0].starts_with(':')),
        "{reply}"
    );
}

#[test]
fn a_node_reuses_one_decision_record_for_each_set() {
    let cluster = nine_nodes();
    let transactions = (0..12).map(|it| format!("MSET {{{it}}}a 1 {{{it}}}b 1"));
    for transaction in transactions {
        cluster.execute(0, &transaction);
    }
    assert_eq!(cluster.nodes[0].metrics().decision_records_created.get(), 3);
}

#[test]
fn a_read_asks_the_owner_in_its_zone_unless_that_is_slow() {
    let cluster = nine_nodes();
    let key = cluster.keys(false).next().unwrap();
    let stored = Key::new(key.clone().into());
    let near = [3, 6]
        .into_iter()
        .find(|it| {
            cluster.nodes[usize::from(*it)]
                .coordinator()
                .owner_rank(&stored)
                .is_some()
        })
        .unwrap();
    cluster.execute(0, &format!("SET {key} 1"));
    let asked_at = |round_trip| {
        for (from, to) in [(0, near), (near, 0)] {
            cluster
                .world
                .network(|it| it.set(HostId(from), HostId(to), path(round_trip)));
        }
        let commands = format!("{}GET {key}", format!("GET {key}; ").repeat(19));
        cluster.execute(0, &commands);
        let before = reads(&cluster, 0, near);
        cluster.execute(0, &commands);
        reads(&cluster, 0, near) - before
    };
    assert_eq!(asked_at(ROUND_TRIP * 3 / 2), 20);
    assert_eq!(asked_at(ROUND_TRIP * 5), 0);
}
