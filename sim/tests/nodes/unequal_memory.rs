//! The evictions of a small node remove no value that the other owners have room for.

use std::time::Duration;

use super::{
    redis_cluster::{RedisCluster, execute},
    run_for,
};

const KEYS: usize = 400;

#[test]
fn a_graceful_restart_beside_a_small_node_loses_nothing() {
    for (size, offline_seconds) in [(3, 0), (3, 90), (4, 0), (5, 90)] {
        let small = size - 1;
        let mut cluster = RedisCluster::with(size, Duration::from_millis(2), |index, config| {
            if index == small {
                config.server.cache.capacity = 20;
                config.server.cache.ghosts_max = Some(10);
            }
        });
        let keys = Vec::from_iter((0..KEYS).map(|it| format!("key{it}")));
        let sets = Vec::from_iter(keys.iter().map(|it| format!("SET {it} value"))).join("; ");
        let stored = cluster.spawn(
            0,
            |mut client| async move { execute(&mut client, &sets).await },
        );
        run_for(&cluster.world, Duration::from_secs(20));
        assert_eq!(stored.try_recv().unwrap(), "+OK");
        for restarted in [1, small, 2] {
            cluster.restart_gracefully(restarted, Duration::from_secs(offline_seconds));
            let found = cluster.execute(0, &format!("EXISTS {}", keys.join(" "))).0;
            assert_eq!(found, format!(":{KEYS}"), "node {restarted} of {size}");
        }
    }
}
