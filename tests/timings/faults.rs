//! Errors and latency at the other nodes while nodes are paused, killed or restarted under load.

use std::time::{Duration, Instant};

use crate::harness::{
    Cluster, Options,
    load::{Attempt, Load, LoadOptions, Report, quantile, some},
    zones::{LOST, SURVIVORS, start_in_zones},
};

/// Deadline of requests. It is longer than the default of 500 ms, so that short pauses of the machine cause no errors.
/// `P99_MAX` limits the latency.
const DEADLINE: Duration = Duration::from_secs(2);
const P99_MAX: Duration = Duration::from_millis(400);
/// Acknowledged writes per phase of a test.
const ACKED_PER_PHASE: usize = 600;
/// Duration of the pause of a node.
const PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of rounds in the test of a paused node. One fast round is enough to pass, because other load on the
/// machine may slow a round down.
const ROUNDS_MAX: usize = 3;
const SEED: usize = 0;

/// Sends requests to these nodes until the load is finished. Failed requests are not retried.
async fn load(cluster: &Cluster, nodes: &[usize]) -> Load {
    let mut clients = Vec::new();
    for node in nodes {
        clients.push(cluster[*node].client_with(DEADLINE).await);
    }
    let options = LoadOptions {
        writers: 8,
        pause: Duration::from_millis(5),
    };
    Load::start(&clients, options)
}

/// Panics if the share of the selected requests that succeeded is below `least`.
fn assert_served(report: &Report, least: f64, selected: impl Fn(&Attempt) -> bool) {
    let (ok, failed) = report.tally(selected);
    let share = ok as f64 / (ok + failed.len()) as f64;
    println!(
        "{ok} requests OK, {} failed ({:.3} % OK)",
        failed.len(),
        share * 100.0
    );
    assert!(share >= least, "{}", some(&failed));
}

#[tokio::test]
async fn a_frozen_peer_causes_no_errors_and_little_latency() {
    let cluster = Cluster::start(3, Options::default()).await;
    let mut slowness = Vec::new();
    for _ in 0..ROUNDS_MAX {
        let p99 = freeze_once(&cluster).await;
        if p99 < P99_MAX {
            return;
        }
        slowness.push(p99);
    }
    panic!("p99 of {ROUNDS_MAX} rounds: {slowness:?}");
}

/// Freezes the third node while the others are under load. Returns the p99 latency of the requests that began
/// meanwhile. Panics if a request fails.
async fn freeze_once(cluster: &Cluster) -> Duration {
    let load = load(cluster, &[0, 1]).await;
    load.wait_for(ACKED_PER_PHASE).await;
    cluster[2].freeze();
    let frozen_at = Instant::now();
    tokio::time::sleep(PAUSE).await;
    let report = load.finish().await;
    cluster[2].thaw();
    cluster.wait_until_ready().await;
    cluster.wait_until_nothing_is_owed(&[0, 1, 2]).await;

    assert_served(&report, 1.0, |_| true);
    let attempts = report.attempts.iter();
    let frozen: Vec<_> = attempts
        .filter(|attempt| (frozen_at..frozen_at + PAUSE).contains(&attempt.begun))
        .collect();
    let (p50, p99) = (quantile(&frozen, 0.5), quantile(&frozen, 0.99));
    println!(
        "frozen peer: {} requests, p50 {p50:.1?}, p99 {p99:.1?}",
        frozen.len()
    );
    assert!(frozen.len() >= 50, "only {} requests", frozen.len());
    p99
}

#[tokio::test]
async fn killing_one_of_three_nodes_under_load_fails_few_requests() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    let load = load(&cluster, &[0, 1]).await;
    // Only 0.1 % of the requests may fail, so the test needs thousands of them.
    load.wait_for(4 * ACKED_PER_PHASE).await;
    let killed_at = Instant::now();
    cluster[2].kill9();
    cluster.wait_until_down(&[0, 1], "n3").await;
    let known_after = killed_at.elapsed();
    load.wait_for_more(4 * ACKED_PER_PHASE).await;
    let report = load.finish().await;

    let all: Vec<_> = report.attempts.iter().collect();
    let (p99, slowest) = (quantile(&all, 0.99), quantile(&all, 1.0));
    println!("known down after {known_after:.1?}, p99 {p99:.0?}, slowest {slowest:.0?}");
    assert_served(&report, 0.999, |_| true);
    assert!(p99 < P99_MAX, "{p99:?}");
}

#[tokio::test]
async fn the_loss_of_a_zone_fails_few_requests() {
    let mut cluster = start_in_zones().await;
    let load = load(&cluster, &SURVIVORS).await;
    load.wait_for(ACKED_PER_PHASE).await;
    for (node, _) in LOST {
        cluster[node].kill9();
    }
    let killed_at = Instant::now();
    for (_, name) in LOST {
        cluster.wait_until_down(&SURVIVORS, name).await;
    }
    load.wait_for_more(ACKED_PER_PHASE).await;
    let report = load.finish().await;
    assert_served(&report, 0.99, |attempt| attempt.begun > killed_at);
}

#[tokio::test]
async fn requests_to_other_nodes_succeed_while_the_seed_restarts() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    let load = load(&cluster, &[0, 1, 2]).await;
    load.wait_for(ACKED_PER_PHASE).await;
    let killed_at = Instant::now();
    cluster[SEED].kill9();
    load.wait_for_more(ACKED_PER_PHASE).await;
    cluster[SEED].restart().await;
    load.wait_for_more(ACKED_PER_PHASE).await;
    cluster.wait_until_ready().await;
    load.wait_for_more(ACKED_PER_PHASE).await;
    let report = load.finish().await;
    // Do not count requests to the seed that ended after it was killed.
    assert_served(&report, 0.99, |attempt| {
        attempt.target != SEED || attempt.begun + attempt.took <= killed_at
    });
}
