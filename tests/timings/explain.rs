//! The times in the explanation of a request match those that the caller measures.

use std::time::{Duration, Instant};

use shard_cache_client::{CallOptions, Consistency, Explained, Ttl, Value};

use crate::harness::{Cluster, Options};

const KEY: &str = "explained";
const DEADLINE: Duration = Duration::from_secs(2);
/// Maximum relative difference in two comparisons: the explanation's total time against the caller's measurement, and
/// the time of the `quorum` stage against the total time.
const SHARE_MAX: f64 = 0.05;

#[tokio::test]
async fn the_explanation_of_a_slow_write_shows_the_stage_that_waited() {
    let cluster = Cluster::start(3, Options::default()).await;
    let client = cluster[0].client_with(DEADLINE).await;
    cluster[2].freeze();
    // With `degrade`, a write at level ALL waits for the paused owner, and succeeds without it.
    let all = CallOptions {
        consistency: Consistency::All,
        degrade: true,
        ..CallOptions::default()
    };
    let begun = Instant::now();
    let set = client.set_explained(KEY, Value::from("v"), Ttl::Default, &all);
    let Explained { outcome, explain } = set.await;
    let measured = begun.elapsed();
    let explain = explain.expect("an explanation was requested");
    assert!(outcome.expect("an answer").degraded);
    assert!(measured >= DEADLINE / 2, "{measured:?}");
    let total = u128::from(explain.total_micros);
    assert!(total <= measured.as_micros());
    assert_is_near(total, measured.as_micros());
    let quorum = explain.stages.iter().find(|stage| stage.name == "quorum");
    assert_is_near(u128::from(quorum.expect("a stage").micros), total);
}

fn assert_is_near(micros: u128, expected: u128) {
    let off = micros.abs_diff(expected) as f64;
    assert!(
        off <= expected as f64 * SHARE_MAX,
        "{micros} us, not {expected} us"
    );
}
