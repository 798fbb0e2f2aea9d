//! `shard-cache bench` avoids coordinated omission: a stall counts for each request that it delays.

use std::time::Duration;

use crate::harness::{
    Cluster, Options, PATIENCE,
    command::{Running, endpoints},
    until,
};

/// How long the node is paused.
const STALL: Duration = Duration::from_millis(300);

#[tokio::test]
async fn in_an_open_loop_a_stall_counts_for_each_delayed_request() {
    let cluster = Cluster::start(1, Options::default()).await;
    let flags = "bench set -o json --rate 500 --duration 2s --warm-up 0s --connections 1 --outstanding 1 --timeout 5s";
    let at = endpoints(&cluster);
    let mut arguments: Vec<&str> = flags.split(' ').collect();
    arguments.extend(["--endpoint", &at[0]]);
    let running = Running::start(&arguments);
    until("writes are made", PATIENCE, async || {
        let labels = [("op", "set"), ("code", "OK")];
        let node = &cluster[0];
        match node.metric("shardcache_requests_total", &labels).await? {
            writes if writes >= 50 => Ok(()),
            writes => Err(format!("{writes} writes")),
        }
    })
    .await;
    cluster[0].freeze();
    tokio::time::sleep(STALL).await;
    cluster[0].thaw();
    let report = running.finish().await.json();
    assert_eq!(report["writes"]["ok"], 1000, "{report:#}");
    let stall = STALL.as_micros() as f64;
    let latency = |what: &str| report["all"]["latency"][what].as_f64().unwrap_or_default();
    assert!(latency("max_us") > 0.9 * stall, "{report:#}");
    // 150 of 1000 requests were due during the stall, so the stall must show in the p95 latency. Only one request was
    // sent during the stall, because `--outstanding` is 1. A closed loop would have recorded the stall only for that
    // request.
    assert!(latency("p95_us") > 0.4 * stall, "{report:#}");
    let service = report["service"]["p95_us"].as_f64().unwrap_or(f64::MAX);
    assert!(service < 0.4 * stall, "{report:#}");
}
