//! The number of round trips of each kind of request, as `docs/performance.md` states it. `local_reads` tests the reads without any.

use std::time::Duration;

use shard_cache_node::config::Reads;

use super::redis_cluster::RedisCluster;

const ROUND_TRIP: Duration = Duration::from_millis(20);

/// Commands on the keys `$a` and `$b`, with their round trips at an owner and at another node.
const REQUESTS: &[(&str, u128, u128)] = &[
    ("GET $a", 1, 1),
    ("STRLEN $a", 1, 1),
    ("SET $a 1", 1, 2),
    ("INCR $a", 1, 2),
    ("EXPIRE $a 1000", 1, 2),
    ("DEL $a", 1, 2),
    ("MULTI; INCR $a; INCR $a; EXEC", 1, 2),
    ("EVAL return(redis.call('INCR',KEYS[1])) 1 $a", 1, 2),
    ("MSET $a 1 $b 2", 2, 3),
    ("MULTI; INCR $a; INCR $b; EXEC", 2, 3),
    ("RENAME $a $b", 2, 4),
    (
        "EVAL return(redis.call('INCRBY',KEYS[1],redis.call('GET',KEYS[2]))) 2 $a $b",
        2,
        4,
    ),
    (
        "EVAL return(redis.call('INCRBY',KEYS[1],redis.call('GET',KEYS[2])..'')+redis.call('STRLEN','$c')) 2 $a $b",
        2,
        5,
    ),
    ("MULTI; GET $a; GET $b; EXEC", 1, 2),
];

fn assert_round_trips(size: u16, is_owned: bool) {
    let cluster = RedisCluster::with(size, ROUND_TRIP, |_, config| {
        config.client.quorum.reads = Reads::Quorum
    });
    let keys = Vec::from_iter(cluster.keys(is_owned).take(3));
    let named = |text: &str| {
        text.replace("$a", &keys[0])
            .replace("$b", &keys[1])
            .replace("$c", &keys[2])
    };
    let counts = REQUESTS.iter().map(|(commands, ..)| {
        // The first transaction of a node also creates a decision record.
        cluster.execute(0, &named("MSET $a 1 $b 1 $c 1"));
        let (reply, took) = cluster.execute(0, &named(commands));
        assert!(!reply.starts_with('-'), "{commands}: {reply}");
        (*commands, took.as_micros() / ROUND_TRIP.as_micros())
    });
    let expected = REQUESTS.iter().map(|(commands, at_owner, elsewhere)| {
        (*commands, if is_owned { *at_owner } else { *elsewhere })
    });
    assert_eq!(Vec::from_iter(counts), Vec::from_iter(expected));
}

#[test]
fn with_three_nodes() {
    assert_round_trips(3, true);
}

#[test]
fn at_an_owner_among_five_nodes() {
    assert_round_trips(5, true);
}

#[test]
fn at_another_of_five_nodes() {
    assert_round_trips(5, false);
}
