//! The effects of scripts on a node and on each other.

use std::collections::BTreeSet;

use super::Connection;
use crate::harness::{Cluster, LaunchOptions, Options};

#[tokio::test]
async fn refused_scripts_evict_nothing() {
    // A release purges jemalloc before it evicts. Tests use the allocator of glibc, which needs this variable to return the
    // memory of a script's run. It would otherwise keep that memory once for each thread.
    let node = LaunchOptions::new("filled", 1)
        .variable("MALLOC_MMAP_THRESHOLD_", 128 << 10)
        .setting("server.resp.script_timeout", "5s")
        .setting("server.cache.max_memory", "128MiB");
    let cluster = Cluster::launch([node]).await;
    cluster.wait_until_ready().await;
    let mut connection = Connection::to(&cluster[0]).await;
    for number in 0..900 {
        let fill = format!("SETRANGE other:{number} 99999 x");
        assert_eq!(connection.line(&fill).await, ":100000");
    }
    for (step, limit) in [
        ("redis.call('SET', 'copy:' .. i, long)", "64 MiB"),
        (
            "redis.call('MSET', 'a' .. i, 'x', 'b' .. i, long)",
            "64 MiB",
        ),
        ("redis.pcall('KEYS', long .. i)", "64 MiB"),
        ("kept[i] = long .. i", "32 MiB"),
    ] {
        let script =
            format!("local long, kept = string.rep('d', 5e5), {{}} for i = 1, 1000 do {step} end");
        let reply = connection.line(&format!("EVAL \"{script}\" 0")).await;
        assert!(reply.contains(limit), "{step}: {reply}");
        assert_eq!(connection.line("DBSIZE").await, ":900", "{step}");
    }
}

#[tokio::test]
async fn each_call_of_a_script_draws_other_random_numbers() {
    let cluster = Cluster::shared().await;
    let mut numbers = BTreeSet::new();
    let script = "return math.random(2^30) * 2^20 + math.random(2^20)";
    for node in 0..2 {
        let mut connection = Connection::to(&cluster[node]).await;
        for keys in ["0", "1 random:a", "2 random:a random:b"].repeat(5) {
            let number = connection.line(&format!("EVAL \"{script}\" {keys}")).await;
            assert!(number.starts_with(':'), "{number}");
            assert!(numbers.insert(number), "{keys}");
        }
    }
}

#[tokio::test]
async fn a_script_follows_a_chain_through_the_keys_of_other_nodes_in_one_long_run() {
    const LINKS: usize = 300;
    const RESTARTS_MAX: u64 = 16;
    let cluster = Cluster::start(4, Options::default()).await;
    let mut connection = Connection::to(&cluster[0]).await;
    for link in 0..LINKS {
        assert_eq!(
            connection
                .line(&format!("SET link:{link} link:{}", link + 1))
                .await,
            "+OK"
        );
    }
    let follow = "local key, count = 'link:0', -1 while key do key, count = redis.call('GET', key), count + 1 end \
                  return redis.call('INCRBY', 'followed', count)";
    assert_eq!(
        connection.line(&format!("EVAL \"{follow}\" 0")).await,
        format!(":{LINKS}")
    );
    // A busy machine can cause further attempts, but not one for each missing key.
    let retries = cluster.sum(&[0], "shardcache_update_retries_total", &[]);
    let attempts = 1 + retries.await;
    assert!(attempts < 10, "{attempts}");
    // It can also make the runs before the one that waits take over 5 ms. These then count as long.
    let long_runs = cluster.sum(&[0], "shardcache_long_runs_total", &[]).await;
    let most = (RESTARTS_MAX + 1) * attempts;
    assert!((1..=most).contains(&long_runs), "{long_runs}");
}
