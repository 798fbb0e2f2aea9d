//! `shard-cache bench`: how it counts requests, and how it classifies them as succeeded, failed or unknown.
//! `bench/src/worker.rs` tests the open loop with an injected clock, and `tests/timings` with a stalled node.

use serde_json::Value;

use crate::harness::{
    Cluster, NodeProcess, Options, PATIENCE,
    command::{Ended, Running, closed_port, endpoints, run},
    until,
};

/// Number of requests of each kind that a node must serve before the test interrupts a run.
const ENOUGH: u64 = 50;
/// Flags for runs that the test interrupts.
const ENDLESS: &str = "--duration 1h --warm-up 0s --timeout 30s";

#[tokio::test]
async fn both_generators_count_requests_and_exceeded_thresholds_set_the_exit_code() {
    const KEYS: u64 = 300;
    let cluster = Cluster::start(1, Options::default()).await;
    let at = &endpoints(&cluster)[0];
    for generator in ["wire", "client"] {
        let flags = format!(
            "{ENDLESS} --keys {KEYS} --value-size 0..3000 --generator {generator} --distribution zipf \
             --fail-if unknown>0 --fail-if throughput<1000M"
        );
        let (reads, writes) = (served(&cluster[0], "get"), served(&cluster[0], "set"));
        let (reads, writes) = (reads.await + ENOUGH, writes.await + KEYS + ENOUGH);
        let running = start("ycsb-a", at, &flags);
        wait_for(&cluster[0], "get", reads).await;
        wait_for(&cluster[0], "set", writes).await;
        running.interrupt();
        let ended = running.finish().await;
        assert_eq!(ended.code, 8, "{ended:?}");
        assert!(ended.stderr.contains("throughput<1000M"), "{ended:?}");
        assert!(!ended.stderr.contains("unknown>0"), "{ended:?}");
        let report = ended.json();
        let count = |kind: &str, what: &str| report[kind][what].as_u64().unwrap_or_default();
        assert!(count("reads", "hits") >= ENOUGH, "{report:#}");
        assert!(count("writes", "stored") >= ENOUGH, "{report:#}");
        for none in ["misses", "corrupt", "failed", "unknown"] {
            assert_eq!(count("all", none), 0, "{none}: {report:#}");
        }
        assert_eq!(
            count("all", "ok"),
            count("reads", "ok") + count("writes", "ok")
        );
        assert!(report["all"]["latency"]["p50_us"].as_f64() > Some(0.0));
        assert_eq!(report["cpu"]["servers"].as_array().map(Vec::len), Some(1));
        assert_eq!(report["thresholds"][1]["broken"], true);
    }
}

#[tokio::test]
async fn an_interrupted_open_loop_reports_each_request_that_the_node_has_served() {
    let cluster = Cluster::start(1, Options::default()).await;
    // On a busy machine, due requests pile up. The timeout also limits the time for sending them after the interrupt.
    let flags =
        "--duration 1h --warm-up 0s --timeout 60s --rate 20 --connections 1 --outstanding 1";
    let running = start("set", &endpoints(&cluster)[0], flags);
    wait_for(&cluster[0], "set", ENOUGH).await;
    running.interrupt();
    let ended = running.finish().await.exits(0);
    let report = ended.json();
    assert_eq!(report["interrupted"], true);
    assert_eq!(report["plan"]["rate"], 20.0);
    let made = report["writes"]["ok"].as_u64().expect("a number");
    assert_eq!(report["writes"]["ended"], made, "{report:#}");
    wait_for(&cluster[0], "set", made).await;
    assert_eq!(served(&cluster[0], "set").await, made, "{report:#}");
}

#[tokio::test]
async fn unknown_and_failed_requests_are_counted_separately_after_a_kill() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    let at = endpoints(&cluster);
    let running = start(
        "set",
        &at.join(","),
        &format!("{ENDLESS} --consistency one"),
    );
    wait_for(&cluster[2], "set", ENOUGH).await;
    // A frozen (SIGSTOP) node accepts requests without responding, so that some are in flight when it is killed.
    cluster[2].freeze();
    wait_for_more(&cluster[0], 4 * ENOUGH).await;
    cluster[2].kill9();
    wait_for_more(&cluster[0], 4 * ENOUGH).await;
    running.interrupt();
    let ended = running.finish().await;
    assert_eq!(ended.code, 0, "{ended:?}");
    let report = ended.json();
    // Requests in flight to the killed node may have been applied. With the default flags, these are at most 32: 16 on
    // each of two connections. Later requests to this node fail to connect.
    let interrupted = failures(&report, "unknown", "interrupted");
    assert!((1..=32).contains(&interrupted), "{report:#}");
    assert!(failures(&report, "failed", "connect") > 0, "{report:#}");

    cluster[1].kill9();
    let flags = "--duration 300ms --warm-up 0s --timeout 30s";
    until(
        "writes are refused before anything is sent",
        PATIENCE,
        async || {
            let ended = bench("set", &at[0], flags).await;
            let report = ended.json();
            let refused = failures(&report, "failed", "no_quorum");
            if ended.code == 5 && refused > 0 && report["all"]["unknown"] == 0 {
                return Ok(());
            }
            Err(format!("{ended:?}"))
        },
    )
    .await;
}

#[tokio::test]
async fn corrupt_values_are_counted_and_fail_the_run() {
    let cluster = Cluster::start(1, Options::default()).await;
    let at = &endpoints(&cluster)[0];
    let key = "bench-00000000000000000000000000";
    run(&["set", key, "foreign", "--endpoint", at])
        .await
        .exits(0);
    for generator in ["wire", "client"] {
        let flags = format!("{ENDLESS} --keys 1 --load=false --generator {generator}");
        let ended = enough_reads(&cluster[0], &flags).await;
        assert_eq!(ended.code, 1, "{ended:?}");
        let report = ended.json();
        assert!(report["all"]["corrupt"].as_u64() > Some(0), "{report:#}");
        assert_eq!(report["all"]["ok"], 0, "{report:#}");
        let ended = enough_reads(&cluster[0], &format!("{flags} --verify off")).await;
        assert_eq!(ended.code, 0, "{ended:?}");
    }
}

#[tokio::test]
async fn the_exit_code_reports_invalid_flags_and_unreachable_nodes() {
    let closed = closed_port();
    let nowhere = closed.address.to_string();
    let unreachable = bench("set", &nowhere, "").await;
    assert_eq!(unreachable.code, 4, "{unreachable:?}");
    for (flags, word) in [
        ("--connections 0", "connections"),
        ("--key-size 4", "4 bytes"),
        ("--fail-if p99", "p99>10ms"),
        ("--rate 1 --duration 30d", "604800s"),
    ] {
        let refused = bench("set", &nowhere, flags).await;
        assert_eq!(refused.code, 2, "{flags}: {refused:?}");
        assert!(refused.stderr.contains(word), "{flags}: {refused:?}");
    }
}

#[tokio::test]
async fn loading_keys_fails_if_one_of_the_nodes_is_unreachable() {
    let cluster = Cluster::start(1, Options::default()).await;
    let closed = closed_port();
    let both = format!("{},{}", endpoints(&cluster)[0], closed.address);
    for generator in ["wire", "client"] {
        let flags = format!("--keys 100 --timeout 30s --generator {generator}");
        let ended = bench("get", &both, &flags).await.exits(1);
        assert!(ended.stderr.contains("UNREACHABLE"), "{ended:?}");
    }
}

fn start(shape: &str, endpoint: &str, flags: &str) -> Running {
    let mut arguments = vec!["bench", shape, "--endpoint", endpoint, "-o", "json"];
    arguments.extend(flags.split_ascii_whitespace());
    Running::start(&arguments)
}

async fn bench(shape: &str, endpoint: &str, flags: &str) -> Ended {
    start(shape, endpoint, flags).finish().await
}

/// Runs reads until the node has served [`ENOUGH`] of them.
async fn enough_reads(node: &NodeProcess, flags: &str) -> Ended {
    let wanted = served(node, "get").await + ENOUGH;
    let running = start("get", &node.addresses().grpc.to_string(), flags);
    wait_for(node, "get", wanted).await;
    running.interrupt();
    running.finish().await
}

/// Number of successful requests of a kind.
async fn served(node: &NodeProcess, op: &str) -> u64 {
    let labels = [("op", op), ("code", "OK")];
    node.figure("shardcache_requests_total", &labels).await
}

async fn wait_for(node: &NodeProcess, op: &str, wanted: u64) {
    until(
        "enough requests are made",
        PATIENCE,
        async || match served(node, op).await {
            served if served >= wanted => Ok(()),
            served => Err(format!("{served} of {wanted}")),
        },
    )
    .await;
}

/// Waits until the node has served this many more writes.
async fn wait_for_more(node: &NodeProcess, writes: u64) {
    wait_for(node, "set", served(node, "set").await + writes).await;
}

fn failures(report: &Value, outcome: &str, reason: &str) -> u64 {
    let all = report["failures"].as_array().cloned().unwrap_or_default();
    all.iter()
        .filter(|one| one["outcome"] == outcome && one["reason"] == reason)
        .filter_map(|one| one["count"].as_u64())
        .sum()
}
