//! Changes while a node runs: reloads of the configuration, and the log level.

mod service;

use std::{fs, path::Path};

use shard_cache_client::{CallOptions, Ttl, Value};

use crate::harness::{
    LaunchOptions, PATIENCE, met,
    node::{NodeProcess, scratch_file},
    until,
};

fn write(file: &Path, text: &str) {
    fs::write(file, text).expect("the file can be written");
}

/// Writes a key without a time to live, and returns whether the node gave it an expiry.
async fn expires(node: &NodeProcess) -> bool {
    let client = node.client().await;
    let call = CallOptions::default();
    let value = Value::from("v");
    let set = async || {
        let set = client.set("k", value.clone(), Ttl::Default, &call).await;
        set.map_err(|error| error.to_string())
    };
    until("the node serves", PATIENCE, set).await;
    let got = client.get("k", &call).await.expect("the node serves");
    got.hit.expect("it was set").expires_in.is_some()
}

#[tokio::test]
async fn sighup_reloads_the_configuration() {
    let file = scratch_file("node.yaml");
    write(&file, "server:\n  cache:\n    default_ttl: 0s\n");
    let node = LaunchOptions::new("n1", 1)
        .argument("--config")
        .argument(file.display())
        .start()
        .await;
    assert!(!expires(&node).await);
    write(
        &file,
        "server:\n  cache:\n    default_ttl: 60s\n  limits:\n    max_batch_items: 7\n",
    );
    node.hang_up();
    until("the new time to live", PATIENCE, async || {
        met(expires(&node).await, node.log())
    })
    .await;
    let log = node.log();
    assert!(
        log.contains("server.limits.max_batch_items") && log.contains("a restart is needed"),
        "{log}"
    );
    // One invalid setting: the whole file is rejected.
    write(
        &file,
        "server:\n  cache:\n    default_ttl: 0s\n    capacity: many\n",
    );
    let refused = node.run("node reload").await.exits(1);
    assert!(refused.stderr.contains("capacity"), "{refused:?}");
    assert!(expires(&node).await, "the configuration in use stays");
    let successful = "shardcache_config_last_reload_successful";
    assert_eq!(node.figure(successful, &[]).await, 0);
    write(&file, "server:\n  cache:\n    default_ttl: 0s\n");
    let reload = node.run("node reload -o json").await;
    let changed = &reload.json()["changed"][0];
    assert_eq!(
        (&changed["path"], &changed["before"]),
        (&"server.cache.default_ttl".into(), &"1m".into()),
        "{reload:?}"
    );
    assert!(!expires(&node).await);
    assert_eq!(node.figure(successful, &[]).await, 1);
    drop(fs::remove_file(file));
}

#[tokio::test]
async fn the_log_level_can_be_changed_at_runtime() {
    let node = LaunchOptions::new("n1", 1).start().await;
    let level = async |level: &str| node.run(&format!("node log-level {level}")).await;
    let finished = || node.log().matches("request finished").count();
    expires(&node).await;
    assert_eq!(finished(), 0);
    let changed = level("debug").await;
    assert_eq!(
        changed.stdout.trim(),
        "n1 changed its log level from info to debug"
    );
    expires(&node).await;
    until("lines at debug", PATIENCE, async || {
        met(finished() >= 2, node.log())
    })
    .await;
    let refused = level("loud").await;
    assert_eq!(refused.code, 1, "{refused:?}");
    assert!(refused.stderr.contains("loud"), "{refused:?}");
    assert_eq!(level("info").await.code, 0);
    let before = finished();
    expires(&node).await;
    assert_eq!(finished(), before);
}
