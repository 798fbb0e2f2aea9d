//! A node keeps working if its log is not read, or if its log pipe is closed.

use std::{fs, net::SocketAddr, process::Stdio};

use futures_util::future::join_all;
use serde_json::Value;
use shard_cache_client::{CallOptions, Client, ClientOptions};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
};

use crate::harness::{
    LaunchOptions, PATIENCE, http,
    node::{binary, scratch_file},
    until,
};

/// Number of concurrent calls, each of which logs a line.
const CALLS: usize = 256;

#[tokio::test]
async fn a_node_with_an_unread_log_keeps_serving_and_counts_dropped_lines() {
    let flags = ["--grpc-port=0", "--http-port=0", "--gossip-port=0"];
    let mut node = Command::from(binary())
        .args(["serve", "--print-addresses", "--log-level=debug"])
        .args(flags)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("the binary can be started");
    let stdout = node.stdout.take().expect("stdout is a pipe");
    let line = BufReader::new(stdout).lines().next_line().await;
    let told: Value = serde_json::from_str(&line.expect("text").expect("a line")).expect("JSON");
    let address = |face: &str| -> SocketAddr {
        let address = told[face].as_str().expect("an address");
        address.parse().expect("an address")
    };
    let endpoint = address("grpc").to_string();
    let client = Client::connect(&endpoint, ClientOptions::default()).await;
    let client = client.expect("a connection");
    let call = CallOptions {
        timeout: Some(PATIENCE),
        ..CallOptions::default()
    };
    until("lines are dropped", PATIENCE, async || {
        // Each call is answered and logged, even if the node is not ready.
        drop(join_all((0..CALLS).map(|_| client.get("k", &call))).await);
        let metrics = http::get(address("http"), "/metrics?format=json").await?;
        let dropped = &metrics.json()["shardcache_log_lines_dropped_total"][0]["value"];
        match dropped.as_u64() {
            Some(1..) => Ok(()),
            _ => Err(format!("{dropped} dropped")),
        }
    })
    .await;
    // A closed pipe does not affect the node either.
    drop(node.stderr.take());
    let alive = http::get(address("http"), "/livez").await;
    assert_eq!(alive.expect("an answer").status, 200);
}

#[tokio::test]
async fn the_health_check_works_with_an_invalid_configuration_file() {
    let node = LaunchOptions::new("n1", 1).start().await;
    let port = node.addresses().http.port();
    let file = scratch_file("broken.yaml");
    for (rest, is_sound) in [
        ("", true),
        ("  cache:\n    capacty: 5\n", false),
        ("client: [\n", false),
    ] {
        let text = format!("server:\n  http:\n    port: {port}\n{rest}");
        fs::write(&file, text).expect("the file can be written");
        let check = Command::from(binary())
            .args(["healthcheck", "--probe=live", "--timeout=60s"])
            .env("SHARD_CACHE_CONFIG", &file)
            .output();
        let check = check.await.expect("it ends");
        let told = String::from_utf8_lossy(&check.stderr);
        assert!(check.status.success(), "{rest}: {told}");
        assert_eq!(told.is_empty(), is_sound, "{told}");
    }
    fs::remove_file(&file).expect("the file can be removed");
}
