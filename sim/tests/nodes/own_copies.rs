//! Transactions at a node whose own copies are outdated.

use std::time::Duration;

use shard_cache_sim::world::{HostId, network::Path};

use super::{
    redis_cluster::{RedisCluster, execute},
    run_for,
};

#[test]
fn a_deleted_value_exceeds_no_limit() {
    let cluster = RedisCluster::new(3, Duration::from_millis(2));
    // Without the write, a transaction beyond the limit would run in parts.
    let transaction = format!("MULTI; {}SET small 1; EXEC", "GET large; ".repeat(200));
    cluster.execute(1, "SETRANGE large 500000 end");
    assert!(cluster.execute(0, &transaction).0.starts_with("-ERR"));

    let cut = Path {
        cut: true,
        ..Path::default()
    };
    cluster
        .world
        .network(|it| it.set(HostId(1), HostId(0), cut));
    let deleted = cluster.spawn(1, |mut client| async move {
        execute(&mut client, "DEL large").await
    });
    run_for(&cluster.world, Duration::from_millis(200));
    assert_eq!(deleted.try_recv().unwrap(), ":1");

    assert_eq!(
        cluster.execute(0, &transaction).0,
        format!("*201{}\r\n+OK", "\r\n$-1".repeat(200))
    );
}
