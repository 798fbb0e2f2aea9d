//! What local reads promise, and when they need a quorum.

use std::time::Duration;

use shard_cache_node::config::Reads;
use shard_cache_sim::world::{HostId, network::Path};

use super::{
    redis_cluster::{RedisCluster, execute, path},
    run_for,
};

const ROUND_TRIP: Duration = Duration::from_millis(20);

fn cluster_of(size: u16) -> RedisCluster {
    RedisCluster::with(size, ROUND_TRIP, |_, config| {
        config.server.resp.reads = Reads::Local
    })
}

fn connect(cluster: &RedisCluster, one: u16, other: u16, is_cut: bool) {
    let path = Path {
        cut: is_cut,
        ..path(ROUND_TRIP)
    };
    for (from, to) in [(one, other), (other, one)] {
        cluster
            .world
            .network(|it| it.set(HostId(from), HostId(to), path));
    }
}

/// The reply of node 0, if it comes without a round trip.
fn local(cluster: &RedisCluster, commands: &'static str) -> Option<String> {
    let reply = cluster.spawn(0, |mut client| async move {
        execute(&mut client, commands).await
    });
    run_for(&cluster.world, ROUND_TRIP / 2);
    reply.try_recv().ok().filter(|it| !it.starts_with('-'))
}

#[test]
fn only_read_only_commands_are_local() {
    let cluster = cluster_of(3);
    cluster.execute(1, "MSET a 1 b 2; SADD s x; SADD t x y");
    for (commands, reply) in [
        ("GET a", "$1\r\n1"),
        ("MGET a b", "*2\r\n$1\r\n1\r\n$1\r\n2"),
        ("EXISTS a b c", ":2"),
        ("SCARD t", ":2"),
        ("SINTER s t", "*1\r\n$1\r\nx"),
    ] {
        assert_eq!(
            local(&cluster, commands).as_deref(),
            Some(reply),
            "{commands}"
        );
    }
    for commands in [
        "MULTI; GET a; EXEC",
        "EVAL_RO return(redis.call('GET',KEYS[1])) 1 a",
        "SET a 1 NX",
    ] {
        assert_eq!(local(&cluster, commands), None, "{commands}");
    }
    for prelude in ["WATCH b", "HELLO 3; CLIENT TRACKING ON"] {
        let before = cluster.nodes[0].metrics().local_reads.get();
        assert_eq!(
            cluster.execute(0, &format!("{prelude}; GET a")).0,
            "$1\r\n1"
        );
        assert_eq!(
            cluster.nodes[0].metrics().local_reads.get(),
            before,
            "{prelude}"
        );
    }
}

#[test]
fn a_node_without_a_copy_asks_the_owners() {
    let cluster = cluster_of(5);
    for (is_owned, round_trips) in [(true, 0), (false, 1)] {
        let key = cluster.keys(is_owned).next().unwrap();
        cluster.execute(1, &format!("SET {key} 1"));
        let (reply, took) = cluster.execute(0, &format!("GET {key}"));
        assert_eq!(
            (&*reply, took.as_micros() / ROUND_TRIP.as_micros()),
            ("$1\r\n1", round_trips)
        );
    }
}

#[test]
fn a_node_that_is_cut_off_stops_within_a_second_and_catches_up_before_it_resumes() {
    let cluster = cluster_of(3);
    cluster.execute(1, "SET a 1");
    [1, 2]
        .into_iter()
        .for_each(|peer| connect(&cluster, 0, peer, true));
    assert!(local(&cluster, "GET a").is_some());
    run_for(&cluster.world, Duration::from_secs(1));
    assert_eq!(local(&cluster, "GET a"), None);
    assert_eq!(cluster.execute(1, "SET a 2").0, "+OK");

    // Only anti-entropy with node 2 can deliver the write, because node 1 keeps the hint.
    connect(&cluster, 0, 2, false);
    let first = (0..6000).find_map(|_| local(&cluster, "GET a"));
    assert_eq!(first.as_deref(), Some("$1\r\n2"));
}

#[test]
fn a_node_does_not_read_locally_right_after_a_pause() {
    let cluster = cluster_of(3);
    cluster.execute(1, "SET a 1");
    cluster.world.pause(HostId(0), Duration::from_secs(6));
    let read = cluster.spawn(0, |mut client| async move {
        execute(&mut client, "GET a").await
    });
    assert_eq!(cluster.execute(1, "SET a 2").0, "+OK");
    run_for(&cluster.world, Duration::from_secs(3));
    assert_eq!(read.try_recv().unwrap(), "$1\r\n2");
    assert_eq!(cluster.nodes[0].metrics().local_reads.get(), 0);
}

#[test]
fn local_reads_continue_while_another_owner_is_down() {
    let cluster = cluster_of(3);
    cluster.execute(1, "SET a 1");
    [0, 1]
        .into_iter()
        .for_each(|peer| connect(&cluster, 2, peer, true));
    assert!((0..1000).all(|_| local(&cluster, "GET a").is_some()));
}

#[test]
fn a_backlog_of_hints_stops_local_reads_until_it_is_delivered() {
    let cluster = RedisCluster::with(3, ROUND_TRIP, |_, config| {
        config.server.resp.reads = Reads::Local;
        config.background.bytes_per_second_max = 64 << 10;
    });
    connect(&cluster, 0, 1, true);
    let value = "x".repeat(10_000);
    cluster.execute(
        1,
        &format!(
            "{}SET last 1",
            String::from_iter((0..100).map(|it| format!("SET k{it} {value}; ")))
        ),
    );
    run_for(&cluster.world, Duration::from_secs(10));
    assert_eq!(
        local(&cluster, "EXISTS last").as_deref(),
        Some(":0"),
        "node 0 cannot know of the hints"
    );

    connect(&cluster, 0, 1, false);
    assert!((0..3000).any(|_| local(&cluster, "EXISTS last").is_none()));
    let first = (0..6000).find_map(|_| local(&cluster, "EXISTS last"));
    assert_eq!(first.as_deref(), Some(":1"));
}
