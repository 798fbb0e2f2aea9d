//! RANDOMKEY in databases that need several pages of a scan.

use std::{collections::BTreeSet, time::Duration};

use super::{
    redis_cluster::{RedisCluster, execute},
    run_for,
};

const ROUND_TRIP: Duration = Duration::from_millis(2);
const PAGE_KEYS: usize = 100;
const KEYS: usize = 6 * PAGE_KEYS;

fn names() -> impl Iterator<Item = String> {
    (0..KEYS).map(|it| format!("key{it}"))
}

fn filled(size: u16, round_trip: Duration) -> RedisCluster {
    let cluster = RedisCluster::with(size, round_trip, |_, config| {
        config.server.limits.max_batch_items = PAGE_KEYS;
    });
    let pairs = Vec::from_iter(names().map(|it| it + " 1")).join(" ");
    assert_eq!(cluster.execute(0, &format!("MSET {pairs}")).0, "+OK");
    cluster
}

#[test]
fn the_only_key_of_a_database_is_found_beside_a_large_database() {
    // A page ends after one round trip.
    let cluster = filled(3, Duration::from_millis(60));
    assert_eq!(cluster.execute(0, "SELECT 1; RANDOMKEY").0, "$-1");
    for name in ["a", "b", "c"] {
        let set = format!("SELECT 1; FLUSHDB; SET {name} 1");
        assert_eq!(cluster.execute(0, &set).0, "+OK");
        for form in [
            "RANDOMKEY",
            "EVAL return(redis.call('RANDOMKEY')) 0",
            "MULTI; GET other; RANDOMKEY; EXEC",
        ] {
            let (reply, _) = cluster.execute(0, &format!("SELECT 1; {form}"));
            assert_eq!(reply.lines().last(), Some(name), "{form}");
        }
    }
}

#[test]
fn random_keys_come_from_all_pages() {
    let cluster = filled(3, ROUND_TRIP);
    let first_page = cluster.execute(0, "SCAN 0").0;
    let first_page = BTreeSet::from_iter(first_page.lines());
    let replies = Vec::from_iter(
        (0..60).map(|_| cluster.spawn(0, async |mut it| execute(&mut it, "RANDOMKEY").await)),
    );
    run_for(&cluster.world, Duration::from_secs(1));
    let replies = replies.iter().map(|it| it.try_recv().unwrap());
    let later = replies.filter(|it| !first_page.contains(it.lines().last().unwrap()));
    assert!(later.count() > 30);
}

#[test]
fn each_script_can_draw_all_keys_of_a_small_database_and_its_own() {
    let cluster = RedisCluster::new(3, ROUND_TRIP);
    assert_eq!(cluster.execute(0, "MSET a 1 b 1 c 1 d 1").0, "+OK");
    let script = "redis.call('SET','own',1)\
        local\tseen={}for\ti=1,200\tdo\tseen[redis.call('RANDOMKEY')]=1\tend\t\
        redis.call('DEL','own')return(seen.a+seen.b+seen.c+seen.d+seen.own)";
    for node in 0..3 {
        assert_eq!(cluster.execute(node, &format!("EVAL {script} 0")).0, ":5");
    }
}

#[test]
fn a_transaction_finds_the_key_that_it_has_not_deleted() {
    let cluster = filled(3, ROUND_TRIP);
    let listed = cluster.execute(0, "KEYS *").0;
    let last = listed.lines().last().unwrap();
    let deleted = Vec::from_iter(names().filter(|it| it != last)).join(" ");
    let (reply, _) = cluster.execute(0, &format!("MULTI; DEL {deleted}; RANDOMKEY; EXEC"));
    assert_eq!(reply.lines().last(), Some(last));
}

#[test]
fn a_script_deletes_random_keys_until_none_is_left() {
    let script = "for\tkey\tin(function()return(redis.call('RANDOMKEY')or(nil))end)do\tredis.call('DEL',key)end";
    for size in [3, 5] {
        let cluster = filled(size, ROUND_TRIP);
        assert_eq!(cluster.execute(0, &format!("EVAL {script} 0")).0, "$-1");
        assert_eq!(cluster.execute(0, "DBSIZE").0, ":0");
    }
}
