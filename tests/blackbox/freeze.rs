//! A frozen peer: its sockets are open, but it does not respond. `tests/timings` measures the effect on latency.

use std::time::Duration;

use crate::harness::{
    Cluster, Options,
    load::{Load, LoadOptions, read_back, some},
};

const LOAD: LoadOptions = LoadOptions {
    writers: 4,
    pause: Duration::from_millis(10),
};
const ACKED_PER_PHASE: usize = 100;

#[tokio::test]
async fn a_frozen_peer_causes_no_failed_requests() {
    let cluster = Cluster::start(3, Options::default()).await;
    let clients = [cluster.client(0).await, cluster.client(1).await];
    let load = Load::start(&clients, LOAD);
    load.wait_for_more(ACKED_PER_PHASE).await;
    cluster[2].freeze();
    load.wait_for_more(ACKED_PER_PHASE).await;
    let report = load.finish().await;
    // All requests have completed, although the node is still frozen.
    let (_, failed) = report.tally(|_| true);
    assert!(failed.is_empty(), "{}", some(&failed));
    cluster[2].thaw();
    cluster.wait_until_ready().await;
    cluster.wait_until_nothing_is_owed(&[0, 1, 2]).await;
    let lost = read_back(&cluster.clients().await, &report.acked).await;
    assert!(lost.is_empty(), "{}", some(&lost));
}
