//! Flushes, scans and counts in transactions, beside other clients and faults.

use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use shard_cache_sim::world::{HostId, HostState, nanos, network::Path};

use super::{
    redis_cluster::{RedisCluster, execute, path},
    run_for,
};

const ROUND_TRIP: Duration = Duration::from_millis(4);
const STALL: Duration = Duration::from_millis(900);
const PAIRS: usize = 40;

/// Node 0 flushes in a transaction, and `fault` follows after `delay`. Meanwhile, a client of node 1 creates pairs of keys. It
/// reads a flushed key after every fourth pair, which shows whether the pair precedes the flush.
fn flush_beside_inserts(cluster: &RedisCluster, delay: Duration, fault: impl FnOnce()) {
    assert_eq!(cluster.execute(0, "FLUSHDB; SET old 1").0, "+OK");
    let reads = cluster.spawn(1, |mut client| async move {
        let mut last_before_flush = None;
        for pair in 0..PAIRS {
            let write = format!("MSET left{pair} 1 right{pair} 1");
            assert_eq!(execute(&mut client, &write).await, "+OK");
            if pair % 4 == 3 && execute(&mut client, "EXISTS old").await == ":1" {
                last_before_flush = Some(pair);
            }
        }
        last_before_flush
    });
    let flushed = cluster.spawn(0, |mut client| async move {
        execute(&mut client, "MULTI; FLUSHDB; SET new 1; EXEC").await
    });
    run_for(&cluster.world, delay);
    fault();
    run_for(&cluster.world, Duration::from_secs(10));
    assert_eq!(flushed.try_recv().unwrap(), "*2\r\n+OK\r\n+OK");
    let last_before_flush = reads.try_recv().unwrap();
    let counts = cluster.spawn(1, |mut client| async move {
        let mut counts = Vec::new();
        for pair in 0..PAIRS {
            counts.push(execute(&mut client, &format!("EXISTS left{pair} right{pair}")).await);
        }
        counts
    });
    run_for(&cluster.world, Duration::from_secs(2));
    let counts = counts.try_recv().unwrap();
    let deleted = counts.iter().take_while(|it| *it == ":0").count();
    assert!(
        counts[deleted..].iter().all(|it| it == ":2") && last_before_flush < Some(deleted),
        "after {delay:?}, pairs up to {last_before_flush:?} precede the flush: {counts:?}"
    );
}

fn delays() -> impl Iterator<Item = Duration> {
    (0..16).map(|it| ROUND_TRIP * it / 2)
}

#[test]
fn a_flush_in_a_transaction_is_serializable_although_its_node_stalls() {
    for size in [3, 5] {
        let cluster = RedisCluster::new(size, ROUND_TRIP);
        for delay in delays() {
            flush_beside_inserts(&cluster, delay, || cluster.world.pause(HostId(0), STALL));
        }
    }
}

#[test]
fn a_flush_in_a_transaction_is_serializable_although_another_node_stalls() {
    let cluster = RedisCluster::new(3, ROUND_TRIP);
    for delay in delays() {
        flush_beside_inserts(&cluster, delay, || cluster.world.pause(HostId(2), STALL));
    }
}

/// A transaction that is blocked until its timeout then outlasts a round of [`repeat_beside_stalls`].
fn patient_cluster(size: u16) -> RedisCluster {
    RedisCluster::with(size, Duration::from_millis(10), |_, config| {
        config.server.limits.request_timeout = Duration::from_secs(30);
    })
}

/// In each round, clients repeat their commands for 3 s, while random nodes stall. A client is its node, its commands, and the
/// start of their last reply.
fn repeat_beside_stalls(cluster: &RedisCluster, clients: &[(u16, &str, &str)]) {
    let (world, rng) = (&cluster.world, &mut SmallRng::seed_from_u64(1));
    let size = u16::try_from(cluster.nodes.len()).unwrap();
    for round in 0..8 {
        let until = world.now() + nanos(Duration::from_secs(3));
        let replies = Vec::from_iter(clients.iter().map(|&(node, commands, _)| {
            let (world, commands) = (world.clone(), commands.to_owned());
            cluster.spawn(node, |mut client| async move {
                loop {
                    let reply = execute(&mut client, &commands).await;
                    if reply.starts_with('-') || world.now() >= until {
                        return reply;
                    }
                    world.sleep(ROUND_TRIP).await;
                }
            })
        }));
        while world.now() < until {
            let stall = Duration::from_millis(rng.random_range(0..300));
            world.pause(HostId(rng.random_range(0..size)), stall);
            run_for(world, Duration::from_millis(rng.random_range(0..300)));
        }
        run_for(world, Duration::from_secs(10));
        for (reply, (_, commands, expected)) in replies.iter().zip(clients) {
            let reply = reply.try_recv();
            let is_expected = reply.as_ref().is_ok_and(|it| it.starts_with(expected));
            assert!(is_expected, "round {round}, {commands}: {reply:?}");
        }
    }
}

#[test]
fn flushes_that_lose_their_leases_wait_neither_for_each_other_nor_for_their_node() {
    let reloaded = "*3\r\n+OK\r\n+OK\r\n:2";
    let clients = [
        (0, "MULTI; FLUSHDB; MSET a1 1 a2 1; DBSIZE; EXEC", reloaded),
        (1, "MULTI; FLUSHDB; MSET b1 1 b2 1; DBSIZE; EXEC", reloaded),
        (2, "MGET a1 a2 b1 b2", "*4"),
    ];
    repeat_beside_stalls(&patient_cluster(3), &clients);
}

#[test]
fn a_script_that_counts_keys_does_not_wait_for_an_earlier_transaction_on_its_keys() {
    let cluster = patient_cluster(5);
    let names = Vec::from_iter(cluster.keys(false).take(2));
    let (first, second) = (&names[0], &names[1]);
    let script = "redis.call('DEL',KEYS[1],KEYS[2])return(redis.call('DBSIZE'))";
    let commands = format!("MSET {first} 1 {second} 1; EVAL {script} 2 {first} {second}");
    let read = format!("MGET {first} {second}");
    repeat_beside_stalls(&cluster, &[(0, &commands, ":"), (1, &read, "*2")]);
}

#[test]
fn counts_scans_and_flushes_see_a_transaction_that_is_still_resolving() {
    let steps = "MSET a 1 b 1 c 1; MULTI; DEL a b; SET d 1; EXEC";
    for size in [3, 5] {
        let cluster = RedisCluster::new(size, ROUND_TRIP);
        for node in 0..size {
            for (question, expected) in [
                ("DBSIZE", ":2"),
                ("KEYS [abd]", "*1\r\n$1\r\nd"),
                ("MULTI; SET a 1; DBSIZE; EXEC", "*2\r\n+OK\r\n:3"),
                ("FLUSHDB; EXISTS a b c d", ":0"),
            ] {
                let (reply, _) = cluster.execute(node, &format!("{steps}; {question}"));
                assert_eq!(reply, expected, "{question} at node {node} of {size}");
            }
            assert_eq!(cluster.execute(node, "DBSIZE").0, ":0");
        }
    }
}

#[test]
fn the_database_lease_of_a_crashed_node_expires() {
    let cluster = RedisCluster::new(3, ROUND_TRIP);
    let _flushed = cluster.spawn(0, |mut client| async move {
        execute(&mut client, "MULTI; FLUSHDB; SET new 1; EXEC").await
    });
    run_for(&cluster.world, ROUND_TRIP * 2);
    cluster.world.crash(HostId(0), HostState::Ended);
    let (reply, taken) = cluster.execute(1, "SET other 1");
    assert_eq!(reply, "+OK");
    // The lease lasts 200 ms.
    assert!((150..400).contains(&taken.as_millis()), "{taken:?}");
}

#[test]
fn the_miss_of_a_scan_behind_a_broken_link_is_final() {
    let cluster = RedisCluster::with(3, ROUND_TRIP, |index, config| {
        if index == 1 {
            config.server.cache.capacity = 20;
        }
    });
    let connect = |cut| {
        let path = Path {
            cut,
            ..path(ROUND_TRIP)
        };
        for (from, to) in [(0, 2), (2, 0)] {
            (cluster.world).network(|it| it.set(HostId(from), HostId(to), path));
        }
    };
    connect(true);
    run_for(&cluster.world, Duration::from_secs(15));
    // Node 0 misses the pages, and node 1 evicts most of them.
    let pages = Vec::from_iter((0..60).map(|it| format!("page{it}")));
    let sets = Vec::from_iter(pages.iter().map(|it| format!("SET {it} old"))).join("; ");
    assert_eq!(cluster.execute(2, &sets).0, "+OK");
    let listed = cluster.execute(0, "KEYS page*").0;
    let is_missed = |page: &&String| !listed.lines().any(|it| it == *page);
    let missed = Vec::from_iter(pages.iter().filter(is_missed).cloned());
    assert!((20..60).contains(&missed.len()), "{listed}");
    connect(false);
    run_for(&cluster.world, Duration::from_secs(30));
    let found = cluster.execute(2, &format!("EXISTS {}", missed.join(" ")));
    assert_eq!(found.0, ":0");
}

/// Node 1 has evicted most pages, and node 2 has crashed. A scan must settle each page that only node 0 lists.
fn pages_that_need_settling() -> (RedisCluster, Vec<String>) {
    let cluster = RedisCluster::with(3, ROUND_TRIP, |index, config| {
        if index == 1 {
            config.server.cache.capacity = 20;
        }
    });
    let pages = Vec::from_iter((0..60).map(|it| format!("page{it}")));
    let sets = Vec::from_iter(pages.iter().map(|it| format!("SET {it} old"))).join("; ");
    assert_eq!(cluster.execute(2, &sets).0, "+OK");
    cluster.world.crash(HostId(2), HostState::Ended);
    run_for(&cluster.world, Duration::from_secs(1));
    (cluster, pages)
}

#[test]
fn a_scan_settles_the_keys_that_its_own_transaction_has_leased() {
    for form in [
        "EVAL return(redis.call('KEYS','page*')) 60 PAGES",
        "MULTI; SET other 1; EXISTS PAGES; KEYS page*; EXEC",
    ] {
        let (cluster, pages) = pages_that_need_settling();
        let (reply, taken) = cluster.execute(0, &form.replace("PAGES", &pages.join(" ")));
        assert!(reply.starts_with('*') && !reply.contains("\n-"), "{reply}");
        assert!(taken < Duration::from_secs(1), "{form}: {taken:?}");
    }
}

#[test]
fn transactions_that_scan_each_others_keys_do_not_wait_for_each_other() {
    let (cluster, pages) = pages_that_need_settling();
    let replies = [(0, "page2", "page3"), (1, "page3", "page2")].map(|(node, own, other)| {
        let keys = Vec::from_iter(pages.iter().filter(|it| it.starts_with(own)).cloned()).join(" ");
        let commands = format!("MULTI; SET own{own} 1; EXISTS {keys}; KEYS {other}*; EXEC");
        cluster.spawn(node, |mut client| async move {
            execute(&mut client, &commands).await
        })
    });
    run_for(&cluster.world, Duration::from_secs(2));
    for reply in replies.map(|it| it.try_recv().unwrap()) {
        assert!(reply.starts_with("*3") && !reply.contains("\n-"), "{reply}");
    }
}

#[test]
fn scripts_that_decide_by_all_keys_run_one_after_the_other() {
    for size in [1, 3, 5] {
        let cluster = RedisCluster::new(size, ROUND_TRIP);
        for count in ["#redis.call('KEYS','seat*')", "redis.call('DBSIZE')"] {
            assert_eq!(cluster.execute(0, "FLUSHDB").0, "+OK");
            let script = format!("if({count}<2)then\tredis.call('SET',KEYS[1],1)end");
            let replies = Vec::from_iter((0..6).map(|client| {
                let command = format!("EVAL {script} 1 seat{client}");
                cluster.spawn(client % size, |mut it| async move {
                    execute(&mut it, &command).await
                })
            }));
            run_for(&cluster.world, Duration::from_secs(2));
            assert!(replies.iter().all(|it| it.try_recv().unwrap() == "$-1"));
            assert_eq!(cluster.execute(0, "DBSIZE").0, ":2", "{count} on {size}");
        }
    }
}

#[test]
fn a_scan_by_type_counts_no_hits() {
    let cluster = RedisCluster::new(3, ROUND_TRIP);
    let (reply, _) = cluster.execute(0, "SET string 1; HSET hash a 1; SCAN 0 TYPE hash");
    assert!(reply.ends_with("*1\r\n$4\r\nhash"), "{reply}");
    let (stats, _) = cluster.execute(0, "INFO stats");
    assert!(stats.lines().any(|it| it == "keyspace_hits:0"), "{stats}");
}
