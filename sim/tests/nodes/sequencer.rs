//! The clients of all nodes compete for the same keys.

use std::{collections::BTreeSet, sync::mpsc::Receiver, time::Duration};

use shard_cache_sim::world::{HostId, HostState};

use super::{
    redis_cluster::{RedisCluster, execute, path},
    run_for,
};

const ROUND_TRIP: Duration = Duration::from_millis(4);
const CALLS: usize = 100;
/// Increments two keys, and returns the first.
const SCRIPT: &str =
    "EVAL redis.call('INCR',KEYS[2])return(redis.call('INCR',KEYS[1])) 2 first second";

fn start_clients(
    cluster: &RedisCluster,
    nodes: impl Iterator<Item = u16>,
) -> Vec<Receiver<Vec<String>>> {
    let start = |node| {
        cluster.spawn(node, |mut client| async move {
            let mut replies = Vec::new();
            for _ in 0..CALLS {
                replies.push(execute(&mut client, SCRIPT).await);
            }
            replies
        })
    };
    nodes.flat_map(|it| [it, it]).map(start).collect()
}

fn find_sequencer(cluster: &RedisCluster) -> u16 {
    let position = cluster
        .nodes
        .iter()
        .position(|it| it.coordinator().sequencer([].into_iter(), &[]).is_none());
    position.unwrap().try_into().unwrap()
}

#[test]
fn each_transaction_succeeds_once_whenever_the_sequencer_fails() {
    // The steps cover all rounds of a forward.
    for (size, step) in [3, 5]
        .into_iter()
        .flat_map(|size| (0..8).map(move |step| (size, step)))
    {
        let cluster = RedisCluster::new(size, ROUND_TRIP);
        let sequencer = find_sequencer(&cluster);
        let others = (0..size).filter(|it| *it != sequencer);
        let clients = start_clients(&cluster, others.clone());
        run_for(
            &cluster.world,
            Duration::from_millis(300) + ROUND_TRIP / 2 * step,
        );
        match step % 2 {
            0 => cluster.world.crash(HostId(sequencer), HostState::Ended),
            _ => cluster
                .world
                .pause(HostId(sequencer), Duration::from_secs(1)),
        }
        run_for(&cluster.world, Duration::from_secs(20));

        let count = clients.len() * CALLS;
        let replies = BTreeSet::from_iter(clients.iter().flat_map(|it| it.try_recv().unwrap()));
        assert_eq!(
            replies,
            (1..=count).map(|it| format!(":{it}")).collect(),
            "{size} nodes, step {step}"
        );
        for node in others {
            let metrics = &cluster.nodes[usize::from(node)].guard().metrics;
            assert!(metrics.transactions_forwarded.get() > 0);
            assert_eq!(
                cluster.execute(node, "INCRBY second 0").0,
                format!(":{count}")
            );
        }
    }
}

#[test]
fn a_slow_node_is_named_and_is_not_the_sequencer() {
    let cluster = RedisCluster::new(3, ROUND_TRIP);
    let slow = find_sequencer(&cluster);
    for other in (0..3).filter(|it| *it != slow) {
        for (from, to) in [(slow, other), (other, slow)] {
            cluster
                .world
                .network(|it| it.set(HostId(from), HostId(to), path(20 * ROUND_TRIP)));
        }
    }
    let _clients = start_clients(&cluster, 0..3);
    run_for(&cluster.world, Duration::from_secs(10));

    assert_ne!(find_sequencer(&cluster), slow);
    let named = (0..3).filter(|it| cluster.nodes[usize::from(*it)].queries().report().slow);
    assert_eq!(Vec::from_iter(named), [slow]);
}

#[test]
fn a_blocked_consumer_gets_each_entry_of_a_contended_stream() {
    let cluster = RedisCluster::new(5, ROUND_TRIP);
    // Without a copy, the consumer's node checks the stream before it takes an entry.
    let stream = cluster.keys(false).next().unwrap();
    cluster.execute(0, &format!("XGROUP CREATE {stream} group $ MKSTREAM"));
    let add = format!("MULTI; XADD {stream} * entry 1; INCR added; EXEC");
    let read = format!("XREADGROUP GROUP group consumer BLOCK 1000 STREAMS {stream} >");
    let consumed = cluster.spawn(0, |mut client| async move {
        let mut count = 0;
        while let more @ 1.. = execute(&mut client, &read).await.matches("entry").count() {
            count += more;
        }
        count
    });
    for node in 0..3 {
        let (add, world) = (add.clone(), cluster.world.clone());
        cluster.spawn(node, |mut client| async move {
            for _ in 0..CALLS / 4 {
                execute(&mut client, &add).await;
                world.sleep(20 * ROUND_TRIP).await;
            }
        });
    }
    run_for(&cluster.world, Duration::from_secs(15));
    assert_eq!(consumed.try_recv(), Ok(3 * (CALLS / 4)));
}
