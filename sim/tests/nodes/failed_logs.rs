//! A node whose log fails keeps it, and counts towards no write quorum until it works again.

use std::{ops::Range, time::Duration};

use shard_cache_node::{config::SyncPolicy, wal::DiskFault};
use shard_cache_sim::world::{HostId, HostState};

use super::{
    redis_cluster::{RedisCluster, execute},
    run_for,
};

const FAULTS: [DiskFault; 3] = [DiskFault::Full, DiskFault::ReadOnly, DiskFault::FailingSync];
const WRITES: [&str; 7] = [
    "SET old new",
    "DEL old",
    "INCR counter",
    "MSET old new other new",
    "MULTI; INCR counter; SET old new; EXEC",
    "RENAME old other",
    "FLUSHALL",
];

fn cluster(size: u16, sync: SyncPolicy) -> RedisCluster {
    let cluster = RedisCluster::with_disks(size, |_, config| config.persistence.sync = sync);
    assert_eq!(cluster.execute(0, "SET old value; INCR counter").0, ":1");
    cluster
}

fn set_fault(cluster: &RedisCluster, nodes: Range<usize>, fault: Option<DiskFault>) {
    (cluster.disks[nodes].iter()).for_each(|it| it.files.set_fault(fault));
}

/// Lets the disks of some nodes fail, and sends the write that notices it.
fn fail(cluster: &RedisCluster, nodes: Range<usize>, fault: DiskFault) {
    set_fault(cluster, nodes.clone(), Some(fault));
    for index in nodes.clone() {
        let _may_be_refused = cluster.execute(
            index.try_into().unwrap(),
            &format!("SET probe{index} value"),
        );
    }
    assert!(cluster.nodes[nodes].iter().any(|it| it.wal().has_failure()));
}

fn assert_read_only(cluster: &RedisCluster, node: u16, counter: &str) {
    for write in WRITES {
        let reply = cluster.execute(node, write).0;
        assert!(
            reply.contains("log_failed, not applied"),
            "{write}: {reply}"
        );
    }
    let values = format!("*3\r\n$5\r\nvalue\r\n$1\r\n{counter}\r\n$-1");
    for read in [
        "MGET old counter other",
        "MULTI; GET old; GET counter; GET other; EXEC",
    ] {
        assert_eq!(cluster.execute(node, read).0, values, "{read}");
    }
}

#[test]
fn without_a_quorum_of_logs_writes_are_refused_and_reads_continue() {
    for (sync, fault) in [SyncPolicy::Second, SyncPolicy::Batch]
        .into_iter()
        .flat_map(|sync| FAULTS.map(|it| (sync, it)))
    {
        let mut cluster = cluster(3, sync);
        fail(&cluster, 0..1, fault);
        assert_eq!(
            cluster.execute(0, "INCR counter").0,
            ":2",
            "{sync:?}, {fault:?}"
        );
        assert_eq!(
            cluster
                .execute(0, "MULTI; INCR counter; SET old value; EXEC")
                .0,
            "*2\r\n:3\r\n+OK"
        );
        for failed in 1..3 {
            fail(&cluster, failed..failed + 1, fault);
            (0..3).for_each(|node| assert_read_only(&cluster, node, "3"));
            if fault != DiskFault::Full {
                // No write reaches the third disk, so it cannot report an error.
                break;
            }
        }
        set_fault(&cluster, 0..3, None);
        run_for(&cluster.world, Duration::from_secs(3));
        assert_eq!(
            cluster.execute(0, "INCR counter").0,
            ":4",
            "{sync:?}, {fault:?}"
        );
        cluster.restart_all();
        assert_eq!(cluster.execute(1, "GET counter").0, "$1\r\n4");
    }
}

#[test]
fn a_failed_log_does_not_replace_an_owner_that_is_down() {
    let cluster = cluster(3, SyncPolicy::Second);
    fail(&cluster, 0..1, DiskFault::Full);
    cluster.world.crash(HostId(2), HostState::Ended);
    run_for(&cluster.world, Duration::from_secs(1));
    (0..2).for_each(|node| assert_read_only(&cluster, node, "1"));
}

#[test]
fn a_write_that_only_one_owner_has_logged_does_not_block_reads() {
    let mut cluster = cluster(3, SyncPolicy::Second);
    run_for(&cluster.world, Duration::from_secs(5));
    set_fault(&cluster, 0..2, Some(DiskFault::Full));
    let write = cluster.spawn(0, |mut client| async move {
        execute(&mut client, "SET old new").await
    });
    run_for(&cluster.world, Duration::from_secs(5));
    let write = write.try_recv().unwrap();
    assert!(write.contains("may be applied"), "{write}");
    cluster.restart_all();
    for node in 0..3 {
        assert_eq!(cluster.execute(node, "GET old").0, "$5\r\nvalue");
    }
}

#[test]
fn nodes_that_restart_on_full_disks_serve_reads_and_recover() {
    for size in [1, 3] {
        let (mut cluster, all) = (cluster(size, SyncPolicy::Second), 0..usize::from(size));
        fail(&cluster, all.clone(), DiskFault::Full);
        cluster.restart_all();
        assert_read_only(&cluster, 0, "1");
        set_fault(&cluster, all, None);
        run_for(&cluster.world, Duration::from_secs(3));
        assert_eq!(cluster.execute(0, "INCR counter").0, ":2");
    }
}

#[test]
fn each_write_that_is_acknowledged_while_all_disks_fail_survives_a_restart() {
    let kinds = ["SET KEY 1", "INCR KEY", "MULTI; INCR KEY; INCR KEY-; EXEC"];
    for (size, fault) in [1, 3]
        .into_iter()
        .flat_map(|size| FAULTS.map(|it| (size, it)))
    {
        let (mut cluster, all) = (cluster(size, SyncPolicy::Second), 0..usize::from(size));
        let writers = [0, 1, 2].map(|kind| {
            cluster.spawn(kind % size, move |mut client| async move {
                let mut keys = Vec::new();
                for key in (0..2000).map(|it| format!("key{kind}:{it}")) {
                    let write = kinds[usize::from(kind)].replace("KEY", &key);
                    if execute(&mut client, &write).await.starts_with('-') {
                        break;
                    }
                    keys.push(key);
                }
                keys
            })
        });
        if size > 1 {
            run_for(&cluster.world, Duration::from_millis(50));
        }
        set_fault(&cluster, all.clone(), Some(fault));
        run_for(&cluster.world, Duration::from_secs(20));
        let keys = writers.map(|it| it.try_recv().unwrap()).concat();
        assert!(cluster.nodes.iter().any(|it| it.wal().has_failure()));
        set_fault(&cluster, all, None);
        cluster.restart_all();
        let found = cluster
            .execute(0, &format!("EXISTS old {}", keys.join(" ")))
            .0;
        assert_eq!(
            found,
            format!(":{}", keys.len() + 1),
            "{size} nodes, {fault:?}"
        );
    }
}
