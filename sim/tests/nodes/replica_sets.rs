//! Replica sets, hash tags and zones decide which nodes take part in a request.

use std::{collections::BTreeSet, time::Duration};

use shard_cache_node::{
    config::KeyHash,
    key::Key,
    telemetry::{ReplicaOp, ReplicaOutcome},
};
use shard_cache_sim::world::HostId;

use super::redis_cluster::{RedisCluster, path};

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
