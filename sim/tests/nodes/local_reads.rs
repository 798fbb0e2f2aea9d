//! What local reads promise, and when they need a quorum.

use std::{sync::mpsc, time::Duration};

use shard_cache_node::{grpc::cache::CacheApi, key::Key, telemetry::NonLocalCause};
use shard_cache_proto::cache::{SetRequest, set_request::Data};
use shard_cache_sim::world::{HostId, HostState, network::Path};
use tonic::metadata::MetadataMap;

use super::{
    redis_cluster::{RedisCluster, execute, path},
    run_for,
};

const ROUND_TRIP: Duration = Duration::from_millis(20);

fn cluster_of(size: u16) -> RedisCluster {
    RedisCluster::with(size, ROUND_TRIP, |_, _| {})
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

/// Repeats commands at node 0 until it answers without a round trip. Returns that reply.
fn until_local(cluster: &RedisCluster, commands: &'static str) -> String {
    let reply = (0..200).find_map(|_| local(cluster, commands));
    reply.unwrap_or_else(|| panic!("{commands} has not become local"))
}

/// Executes commands at a node. Returns the last reply as soon as it has arrived, and the simulated time that it took.
fn promptly(cluster: &RedisCluster, node: u16, commands: &str) -> (String, Duration) {
    let commands = commands.to_owned();
    let reply = cluster.spawn(node, |mut client| async move {
        execute(&mut client, &commands).await
    });
    let replied = (1..5000).find_map(|millis| {
        run_for(&cluster.world, Duration::from_millis(1));
        Some((reply.try_recv().ok()?, Duration::from_millis(millis)))
    });
    replied.unwrap()
}

#[test]
fn only_read_only_commands_are_local() {
    let cluster = cluster_of(3);
    cluster.execute(
        1,
        "MSET a 1 b 2; SADD s x; SADD t x y; HSET h f v; RPUSH l x",
    );
    for (commands, reply) in [
        // The first one makes the node ask for permits.
        ("SINTER s t", "*1\r\n$1\r\nx"),
        ("GET a", "$1\r\n1"),
        ("GET none", "$-1"),
        ("MGET a b", "*2\r\n$1\r\n1\r\n$1\r\n2"),
        ("EXISTS a b c", ":2"),
        ("HGET h f", "$1\r\nv"),
        ("LRANGE l 0 -1", "*1\r\n$1\r\nx"),
        ("MULTI; GET a; HGET h f; EXEC", "*2\r\n$1\r\n1\r\n$1\r\nv"),
    ] {
        assert_eq!(until_local(&cluster, commands), reply, "{commands}");
    }
    for commands in [
        "MULTI; GET a; INCR n; EXEC",
        "WATCH b; MULTI; GET a; EXEC",
        "HELLO 3; CLIENT TRACKING ON; MULTI; GET a; GET b; EXEC",
        "EVAL_RO return(redis.call('GET',KEYS[1])) 1 a",
        "SET a 1 NX",
    ] {
        assert_eq!(local(&cluster, commands), None, "{commands}");
    }
    for prelude in ["WATCH b", "HELLO 3; CLIENT TRACKING ON"] {
        until_local(&cluster, "GET a");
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
fn a_write_at_another_node_is_read_locally_after_its_report() {
    let cluster = cluster_of(3);
    until_local(&cluster, "GET a");
    promptly(&cluster, 1, "SET a 1");
    run_for(&cluster.world, ROUND_TRIP * 2);
    assert_eq!(local(&cluster, "GET a").as_deref(), Some("$1\r\n1"));
}

#[test]
fn a_node_without_a_copy_asks_one_owner() {
    let cluster = cluster_of(5);
    let key = cluster.keys(false).next().unwrap();
    cluster.execute(1, &format!("SET {key} 1"));
    let read = || promptly(&cluster, 0, &format!("GET {key}"));
    let sent = || {
        cluster.nodes[0]
            .metrics()
            .nonlocal_reads
            .get(NonLocalCause::OneOwner)
            .get()
    };
    (0..100).for_each(|_| _ = read());
    let before = sent();
    let (reply, took) = read();
    assert_eq!(
        (
            &*reply,
            took.as_micros() / ROUND_TRIP.as_micros(),
            sent() - before
        ),
        ("$1\r\n1", 1, 1)
    );
}

#[test]
fn no_change_is_missed_behind_broken_links() {
    for peers in [&[1][..], &[2], &[1, 2]] {
        for change in [
            "DEL a",
            "FLUSHDB",
            "MULTI; DEL a; SET b 1; EXEC",
            "RENAME a b",
        ] {
            let cluster = cluster_of(3);
            cluster.execute(1, "SET a 1");
            until_local(&cluster, "GET a");
            peers
                .iter()
                .for_each(|peer| connect(&cluster, 0, *peer, true));
            assert!(local(&cluster, "GET a").is_some());
            let (reply, _) = promptly(&cluster, 1, change);
            assert!(!reply.starts_with('-'), "{peers:?} {change}: {reply}");
            assert_ne!(
                promptly(&cluster, 0, "GET a").0,
                "$1\r\n1",
                "{peers:?} {change}"
            );
        }
    }
}

/// A client of node 0 with `BCAST`, which reloads the key `a` on another connection after each invalidation. Node 1 cannot reach
/// node 0, and is paused after its change has reached node 2, so that it revokes the permits of node 0 late. Returns the reloads.
fn reloads_behind_a_broken_link(change: &'static str, tracks_before: bool) -> Vec<String> {
    let cluster = cluster_of(3);
    connect(&cluster, 0, 1, true);
    run_for(&cluster.world, Duration::from_secs(10));
    cluster.execute(2, "SET a 1");
    // The first registration after the cut waits for node 1.
    cluster.execute(0, "CLIENT TRACKING ON BCAST PREFIX other");
    let track = || {
        let client = cluster.spawn(0, |mut client| async move {
            execute(&mut client, "HELLO 3; CLIENT TRACKING ON BCAST").await;
            client
        });
        let tracking = (0..5000).find_map(|_| {
            run_for(&cluster.world, Duration::from_millis(1));
            client.try_recv().ok()
        });
        tracking.unwrap()
    };
    let mut tracking = tracks_before.then(track);
    run_for(&cluster.world, Duration::from_secs(5));
    assert_eq!(until_local(&cluster, "GET a"), "$1\r\n1");
    tracking.iter_mut().for_each(|it| drop(it.take_pushes()));

    let changed = cluster.spawn(
        1,
        |mut client| async move { execute(&mut client, change).await },
    );
    let state = || {
        let store = cluster.nodes[2].store();
        (store.flushed(), store.newest_version(&Key::new("a".into())))
    };
    let before = state();
    let has_arrived = (0..5000).any(|_| {
        run_for(&cluster.world, Duration::from_millis(1));
        state() != before
    });
    assert!(has_arrived, "{change} has not reached node 2");
    cluster.world.pause(HostId(1), Duration::from_millis(400));
    let reload = || promptly(&cluster, 0, "GET a").0;
    let mut tracking = tracking.unwrap_or_else(track);
    let mut reloads = Vec::from_iter((!tracks_before).then(reload));
    for _ in 0..3000 {
        run_for(&cluster.world, Duration::from_millis(1));
        if !tracking.take_pushes().is_empty() {
            reloads.push(reload());
        }
    }
    assert!(!changed.try_recv().unwrap().starts_with('-'), "{change}");
    reloads
}

#[test]
fn a_client_with_bcast_keeps_no_old_value_behind_a_broken_link() {
    for change in ["FLUSHDB", "SET a 2 PX 1"] {
        let reloads = reloads_behind_a_broken_link(change, true);
        assert_eq!(reloads.last().unwrap(), "$-1", "{change}: {reloads:?}");
    }
}

#[test]
fn a_client_that_turns_bcast_on_during_a_change_keeps_no_old_value() {
    for (change, current) in [("FLUSHDB", "$-1"), ("SET a 2", "$1\r\n2")] {
        let reloads = reloads_behind_a_broken_link(change, false);
        assert_eq!(reloads.last().unwrap(), current, "{change}: {reloads:?}");
    }
}

#[test]
fn a_paused_reader_delays_a_write_by_its_permit_and_then_reads_it() {
    let cluster = cluster_of(3);
    cluster.execute(1, "SET a 1");
    until_local(&cluster, "GET a");
    cluster.world.pause(HostId(0), Duration::from_secs(2));
    let read = cluster.spawn(0, |mut client| async move {
        execute(&mut client, "GET a").await
    });
    let (reply, took) = promptly(&cluster, 1, "SET a 2");
    assert!(
        reply == "+OK" && took < Duration::from_millis(200) + ROUND_TRIP * 2,
        "{reply} after {took:?}"
    );
    run_for(&cluster.world, Duration::from_secs(3));
    assert_eq!(read.try_recv().unwrap(), "$1\r\n2");
}

#[test]
fn local_reads_resume_after_a_pause_without_writes() {
    let cluster = cluster_of(3);
    cluster.execute(1, "SET a 1");
    for _ in 0..8 {
        until_local(&cluster, "GET a");
        // This quorum read is in flight during the pause, and so is measured as slow.
        let _read = cluster.spawn(0, |mut client| async move {
            execute(&mut client, "WATCH a; GET a").await
        });
        run_for(&cluster.world, ROUND_TRIP / 2);
        cluster.world.pause(HostId(0), Duration::from_millis(600));
        run_for(&cluster.world, Duration::from_secs(2));
    }
    assert_eq!(until_local(&cluster, "GET a"), "$1\r\n1");
}

#[test]
fn local_reads_continue_while_another_owner_is_down() {
    let cluster = cluster_of(3);
    cluster.execute(1, "SET a 1");
    until_local(&cluster, "GET a");
    [0, 1]
        .into_iter()
        .for_each(|peer| connect(&cluster, 2, peer, true));
    assert!((0..1000).all(|_| local(&cluster, "GET a").is_some()));
}

#[test]
fn slots_with_few_keys_become_whole_within_a_few_round_trips() {
    let cluster = RedisCluster::with(3, ROUND_TRIP, |_, config| {
        config.cluster.slots = Some(4096);
    });
    until_local(&cluster, "GET a");
    let local_misses = |prefix: &str| {
        let reads = Vec::from_iter((0..900).map(|number| {
            let read = format!("GET {prefix}{number}");
            cluster.spawn(
                0,
                |mut client| async move { execute(&mut client, &read).await },
            )
        }));
        run_for(&cluster.world, ROUND_TRIP / 2);
        let replies = reads.iter().filter_map(|it| it.try_recv().ok());
        replies.filter(|it| it == "$-1").count()
    };
    assert!(local_misses("first") < 50);
    run_for(&cluster.world, ROUND_TRIP * 8);
    let count = local_misses("second");
    assert!(count > 800, "{count} of 900 misses are local");
}

/// Nodes 1 and 2 get 20 000 gRPC writes per second in total, and `fault` hits the reader. A shed write is not repeated.
fn write_while_the_reader_fails(fault: impl Fn(&RedisCluster)) {
    let cluster = RedisCluster::new(3, Duration::from_millis(2));
    let _reads = cluster.spawn(0, |mut client| {
        let world = cluster.world.clone();
        async move {
            loop {
                execute(&mut client, "GET a").await;
                world.sleep(Duration::from_millis(10)).await;
            }
        }
    });
    run_for(&cluster.world, Duration::from_secs(1));
    let (sender, results) = mpsc::channel();
    for number in 0..6000 {
        if number == 1000 {
            assert!(cluster.nodes[0].metrics().local_read_slots.get() > 0);
            fault(&cluster);
        }
        let node = 1 + number % 2;
        let api = CacheApi::new(cluster.nodes[usize::from(node)].guard());
        let (world, sender) = (cluster.world.clone(), sender.clone());
        cluster.world.spawn(HostId(node), async move {
            let request = SetRequest {
                key: format!("key{number}"),
                data: Some(Data::Value("1".into())),
                ..SetRequest::default()
            };
            let began = world.now();
            let result = api.execute(&MetadataMap::new(), request).await;
            drop(sender.send(result.map(|_| Duration::from_nanos(world.now() - began))));
        });
        run_for(&cluster.world, Duration::from_micros(50));
    }
    run_for(&cluster.world, Duration::from_secs(1));
    let pauses = Vec::from_iter(results.try_iter().map(Result::unwrap));
    assert_eq!(pauses.len(), 6000);
    let longest = pauses.into_iter().max().unwrap();
    assert!((100..200).contains(&longest.as_millis()), "{longest:?}");
}

#[test]
fn no_write_is_shed_while_a_crashed_reader_has_its_permits() {
    write_while_the_reader_fails(|it| it.world.crash(HostId(0), HostState::Ended));
}

#[test]
fn no_write_is_shed_while_a_frozen_reader_has_its_permits() {
    write_while_the_reader_fails(|it| it.world.pause(HostId(0), Duration::from_secs(5)));
}
