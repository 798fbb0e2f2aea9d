//! Effect of a failing trace collector on requests and on the shutdown of a node.

use std::time::{Duration, Instant};

use crate::harness::{
    Cluster, PATIENCE,
    collector::Collector,
    exporting::{exporting_all, load, load_until_dropped},
};

/// Highest p99 latency while the collector fails.
const P99_MAX: Duration = Duration::from_millis(400);
/// Maximum duration of a shutdown.
///
/// A node takes 1 s for load balancers to notice the shutdown, 2 s to leave gossip, and up to 2 s to export its last
/// spans. The rest is a margin for a slow machine.
const STOP_MAX: Duration = Duration::from_secs(8);

#[tokio::test]
async fn a_failing_collector_delays_neither_requests_nor_a_shutdown() {
    let collector = Collector::start().await;
    let options = exporting_all(&collector);
    let mut cluster = Cluster::start(3, options).await;
    let healthy = load(&cluster).await;
    collector.hang();
    let hanging = load_until_dropped(&cluster).await;

    let stopped = Instant::now();
    cluster[2].terminate();
    let status = cluster[2].ended(PATIENCE).await;
    assert!(status.success(), "{status}");
    let stopping = stopped.elapsed();

    drop(collector);
    let without = load_until_dropped(&cluster).await;
    println!(
        "{healthy:?} with a collector, {hanging:?} while it hangs, {without:?} without; a node stopped \
         within {stopping:.1?} while it hung"
    );
    assert!(hanging.p99 < P99_MAX && without.p99 < P99_MAX);
    assert_eq!(
        (hanging.repeated, without.repeated),
        (0, 0),
        "no request fails"
    );
    assert!(stopping < STOP_MAX, "{stopping:?}");
    // The node logs at most one warning per minute, regardless of the number of lost spans.
    let log = cluster[0].log();
    let warnings = log.matches("spans could not be exported").count();
    assert!((1..=4).contains(&warnings), "{warnings} warnings");
}
