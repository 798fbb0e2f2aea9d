//! Scripts and transactions that write and ask about all keys, beside clients that create and delete keys.

use std::{sync::mpsc::Receiver, time::Duration};

use shard_cache_sim::world::{HostId, nanos};

use super::{
    redis_cluster::{RedisCluster, execute},
    run_for,
};

const ROUND_TRIP: Duration = Duration::from_millis(4);
const STALL: Duration = Duration::from_millis(900);

fn send(cluster: &RedisCluster, node: u16, commands: &str) -> Receiver<String> {
    let commands = commands.to_owned();
    cluster.spawn(node, |mut client| async move {
        execute(&mut client, &commands).await
    })
}

/// A client of node 0 sends `first`, and one of node 1 sends `second` after various delays. Each changes a key that the other reads.
/// The second part of each pair is the reply that shows a missed change. At most one client may get it.
fn race(
    cluster: &RedisCluster,
    stall: Duration,
    setup: &str,
    first: (&str, &str),
    second: (&str, &str),
) {
    let (size, mut outcomes) = (cluster.nodes.len(), Vec::new());
    for delay in (0..32).map(|it| ROUND_TRIP * it / 2) {
        send(cluster, 2, setup);
        run_for(&cluster.world, Duration::from_millis(300));
        let early = send(cluster, 0, first.0);
        run_for(&cluster.world, delay);
        if !stall.is_zero() {
            cluster.world.pause(HostId(0), stall);
            run_for(&cluster.world, stall / 2);
        }
        let late = send(cluster, 1, second.0);
        run_for(&cluster.world, stall * 3 + Duration::from_millis(500));
        let replies = [early, late].map(|it| it.try_recv().unwrap());
        assert!(!replies.iter().any(|it| it.starts_with('-')), "{replies:?}");
        let outcome = [replies[0] == first.1, replies[1] == second.1];
        assert_ne!(outcome, [true; 2], "{size} nodes, {delay:?}, {stall:?}");
        outcomes.push(outcome);
    }
    let has_both_orders = outcomes.contains(&[true, false]) && outcomes.contains(&[false, true]);
    assert!(has_both_orders, "{size} nodes, {stall:?}: {outcomes:?}");
}

/// Runs [`race`] on three and five nodes, and with a stall of node 0.
fn assert_one_sees_the_other(setup: &str, first: (&str, &str), second: (&str, &str)) {
    for (size, stall) in [(3, Duration::ZERO), (5, Duration::ZERO), (3, STALL)] {
        race(
            &RedisCluster::new(size, ROUND_TRIP),
            stall,
            setup,
            first,
            second,
        );
    }
}

fn lock_if(condition: &str) -> String {
    format!("EVAL if({condition})then\treturn(redis.call('INCR',KEYS[1]))end 1 writer")
}

#[test]
fn a_script_that_finds_no_key_precedes_the_plain_write_that_creates_it() {
    let script = lock_if("#redis.call('KEYS','*reader')==0");
    let second = ("SET areader 1; EXISTS writer", ":0");
    assert_one_sees_the_other("DEL writer areader", (&script, ":1"), second);
}

#[test]
fn a_script_that_counts_a_key_precedes_the_transaction_that_deletes_it() {
    let script = lock_if("redis.call('DBSIZE')==2");
    let second = ("DEL a b; EXISTS writer", ":0");
    assert_one_sees_the_other("DEL writer; MSET a 1 b 1", (&script, ":1"), second);
}

#[test]
fn a_script_misses_no_write_when_it_counts_a_large_database_that_has_evicted() {
    let cluster = RedisCluster::with(3, ROUND_TRIP, |_, config| {
        config.server.cache.capacity = 18_000;
    });
    let batch = |command: &str, thousand: u32, value: &str| {
        let arguments = (0..1000).map(|it| format!(" page{thousand}.{it}{value}"));
        cluster.execute(0, &format!("{command}{}", String::from_iter(arguments)))
    };
    for thousand in 0..20 {
        assert_eq!(batch("MSET", thousand, " 1").0, "+OK");
    }
    // The free room keeps the race's keys from evicting others.
    batch("DEL", 19, "");
    let count: u32 = cluster.execute(0, "DBSIZE").0[1..].parse().unwrap();
    assert!((16_500..18_000).contains(&count), "{count}");
    let script = lock_if(&format!("redis.call('DBSIZE')=={count}"));
    let second = ("SET a 1; EXISTS writer", ":0");
    let setup = "DEL writer a";
    race(&cluster, Duration::ZERO, setup, (&script, ":1"), second);
}

#[test]
fn a_script_whose_second_pattern_widens_its_lease_keeps_the_first_one() {
    let script = lock_if("#redis.call('KEYS','a*')==0\tand#redis.call('KEYS','b*')==1");
    let second = ("INCR a; EXISTS writer", ":0");
    assert_one_sees_the_other("DEL writer a; SET b 1", (&script, ":1"), second);
}

#[test]
fn a_transaction_that_lists_a_key_precedes_the_plain_write_that_deletes_it() {
    let first = (
        "MULTI; INCR writer; KEYS reader*; EXEC",
        "*2\r\n:1\r\n*1\r\n$6\r\nreader",
    );
    let second = ("DEL reader; EXISTS writer", ":0");
    assert_one_sees_the_other("DEL writer; SET reader 1", first, second);
}

#[test]
fn a_script_that_clears_a_group_leaves_no_key_that_depends_on_a_cleared_one() {
    let clear = "EVAL return(redis.call('DEL',unpack(redis.call('KEYS','user*')))) 0";
    let add = "EVAL if(redis.call('EXISTS',KEYS[1])==1)then\treturn(redis.call('INCR',KEYS[2]))end \
               2 user user:session";
    assert_one_sees_the_other("DEL user:session; SET user 1", (clear, ":1"), (add, ":1"));
}

/// Repeats commands for 3 s, with a new number for each `%`. The result is the longest time that they took.
fn repeat(cluster: &RedisCluster, node: u16, commands: &'static str) -> Receiver<Duration> {
    let world = cluster.world.clone();
    cluster.spawn(node, |mut client| async move {
        let (until, mut longest) = (world.now() + nanos(Duration::from_secs(3)), 0);
        while let began = world.now()
            && began < until
        {
            let numbered = commands.replace('%', &format!("{node}.{began}"));
            let reply = execute(&mut client, &numbered).await;
            assert!(!reply.starts_with('-'), "{commands}: {reply}");
            longest = longest.max(world.now() - began);
            world.sleep(ROUND_TRIP / 4).await;
        }
        Duration::from_nanos(longest)
    })
}

#[test]
fn scanning_writers_complete_beside_constant_writes_and_block_only_matching_keys() {
    let scanners = [
        "EVAL for\t_,key\tin\tipairs(redis.call('KEYS','*page'))do\tredis.call('DEL',key)end 0",
        "MULTI; INCR generation; KEYS *page; EXEC",
        "EVAL if(#redis.call('KEYS','*page')>0)then\tredis.call('SET','n',#redis.call('KEYS','*cart'))end 0",
    ];
    for (size, capacity) in [(3, 100_000), (5, 100_000), (3, 150)] {
        let cluster = RedisCluster::with(size, ROUND_TRIP, |index, config| {
            config.server.cache.capacity = capacity + 20 * usize::from(index);
        });
        for scanner in scanners {
            let matching = [
                (0, "SET %page 1"),
                (1, "MSET a%page 1 b%page 1; DEL a%page b%page"),
                (2, "RPUSH queuepage 1; LPOP queuepage"),
                (1, "SET %page 1; GET %page"),
                (0, scanner),
            ];
            let matching = matching.map(|(node, commands)| repeat(&cluster, node, commands));
            let other = repeat(&cluster, 2, "SET %other 1");
            run_for(&cluster.world, Duration::from_secs(6));
            let longest = matching.map(|it| it.try_recv().unwrap());
            let context = format!("{size} nodes, {capacity} keys, {scanner}: {longest:?}");
            assert!(longest.iter().all(|it| it.as_secs() < 1), "{context}");
            assert!(other.try_recv().unwrap() <= ROUND_TRIP * 5, "{context}");
        }
    }
}
