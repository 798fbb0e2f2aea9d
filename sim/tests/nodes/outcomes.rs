//! A write that was sent waits for its outcome. A write that was not sent is refused if its node has no quorum.

use std::time::Duration;

use shard_cache_sim::world::{HostId, network::Path};

use super::{
    redis_cluster::{RedisCluster, execute, path},
    run_for,
};

const ROUND_TRIP: Duration = Duration::from_millis(20);
/// Exceeds the time for which owners keep confirmed receipts, and that after which gossip declares a node down.
const OUTAGE: Duration = Duration::from_secs(12);
/// The writes begin at this many times before an outage, half a round trip apart, so that it interrupts each of their rounds.
const STEPS: u32 = 10;

/// Commands with their replies, and a read with its reply afterwards. `$` stands for the number of the step.
const WRITES: [[&str; 4]; 5] = [
    ["SET plain$ v", "+OK", "STRLEN plain$", ":1"],
    ["INCR counter$", ":1", "INCRBY counter$ 0", ":1"],
    ["BRPOP jobs$ 0", "first", "LLEN jobs$", ":1"],
    ["MULTI; INCR a$; INCR b$; EXEC", ":1", "INCRBY b$ 0", ":1"],
    [
        "EVAL return(redis.call('INCR',KEYS[1])+redis.call('INCR',KEYS[2])) 2 c$ d$",
        ":2",
        "INCRBY d$ 0",
        ":1",
    ],
];

fn cut_off_first_node(cluster: &RedisCluster, cut: bool) {
    let path = Path {
        cut,
        ..path(ROUND_TRIP)
    };
    for other in (1..).take(cluster.nodes.len() - 1) {
        (cluster.world).network(|it| it.set(HostId(other), HostId(0), path));
        (cluster.world).network(|it| it.set(HostId(0), HostId(other), path));
    }
}

/// `may_refuse` permits errors that say that a write was not applied.
fn assert_true_replies(size: u16, may_refuse: bool, outage: impl Fn(&RedisCluster)) {
    let cluster = RedisCluster::new(size, ROUND_TRIP);
    let pushes = (0..STEPS).map(|it| format!("LPUSH jobs{it} first second"));
    cluster.execute(1, &Vec::from_iter(pushes).join("; "));
    let mut sent = Vec::new();
    for step in 0..STEPS {
        for texts in WRITES {
            let [write, rest @ ..] = texts.map(|it| it.replace('$', &step.to_string()));
            let reply = cluster.spawn(0, |mut it| async move { execute(&mut it, &write).await });
            sent.push((reply, rest));
        }
        run_for(&cluster.world, ROUND_TRIP / 2);
    }
    outage(&cluster);
    run_for(&cluster.world, Duration::from_secs(15));
    let reads = sent
        .into_iter()
        .filter_map(|(reply, [expected, read, result])| {
            let reply = reply.try_recv().unwrap();
            if may_refuse && reply.contains("not applied") {
                return None;
            }
            assert!(reply.ends_with(&expected), "before {read}: {reply}");
            let reply = cluster.spawn(1, |mut it| async move { execute(&mut it, &read).await });
            Some((reply, result))
        });
    let reads = Vec::from_iter(reads);
    run_for(&cluster.world, Duration::from_secs(2));
    for (reply, expected) in reads {
        assert_eq!(reply.try_recv().unwrap(), expected);
    }
}

#[test]
fn the_commands_of_a_paused_node_succeed_once() {
    for size in [3, 5] {
        assert_true_replies(size, false, |cluster| {
            cluster.world.pause(HostId(0), OUTAGE);
            run_for(&cluster.world, OUTAGE);
        });
    }
}

#[test]
fn a_node_that_is_cut_off_waits_only_for_the_writes_that_it_has_sent() {
    for size in [3, 5] {
        assert_true_replies(size, true, |cluster| {
            cut_off_first_node(cluster, true);
            run_for(&cluster.world, OUTAGE / 2);
            let (reply, _) = cluster.execute(0, "INCR counter9");
            assert!(reply.contains("not applied"), "{reply}");
            cut_off_first_node(cluster, false);
        });
    }
}
