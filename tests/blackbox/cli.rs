//! The command line: output, exit codes and JSON.

use std::fs;

use serde_json::Value;

use crate::harness::{
    Cluster, LaunchOptions, Options, PATIENCE,
    command::{closed_port, endpoints, parse, run},
    met,
    node::{Style, scratch_file},
    until,
};

#[tokio::test]
async fn keys_are_set_read_and_deleted_at_any_node() {
    let cluster = Cluster::shared().await;
    let at = endpoints(&cluster);
    let set = cluster[0]
        .run("set cli:greeting hello --ttl 1h")
        .await
        .exits(0);
    assert!(set.stdout.starts_with("OK"), "{set:?}");
    cluster[2].run("get cli:greeting").await.prints(0, "hello");
    let get = cluster[1].run("get cli:greeting -o json").await;
    let document = get.json();
    assert_eq!(
        (&document["found"], &document["value"]),
        (&true.into(), &"hello".into())
    );
    assert!(
        document["ttl_seconds"]
            .as_f64()
            .is_some_and(|left| left > 0.0 && left <= 3600.0)
    );
    cluster[1].run("del cli:greeting").await.exits(0);
    let get = cluster[0].run("get cli:greeting").await.prints(3, "");
    assert!(!get.stderr.is_empty());
    let get = cluster[2].run("get cli:greeting -o json").await;
    assert_eq!((get.code, &get.json()["found"]), (3, &false.into()));
    cluster[0].run("del cli:greeting").await.exits(3);
    // The command uses the first reachable endpoint, and prints the errors that the node returns.
    let closed = closed_port();
    let both = format!("{},{}", closed.address, at[1]);
    run(&["set", "cli:k", "--endpoint", &both, "--", "-v"])
        .await
        .exits(0);
    let set = run(&["set", "", "v", "--endpoint", &at[0]]).await.exits(1);
    assert!(set.stderr.contains("key is empty"), "{set:?}");
}

#[tokio::test]
async fn any_node_shows_the_cluster() {
    let cluster = Cluster::shared().await;
    let at = endpoints(&cluster);
    // A node waits only briefly for the status reports of the other nodes. On a busy machine, a report can be missing,
    // so the test retries.
    let status = until("all nodes report", PATIENCE, async || {
        match cluster[1].run("cluster status --exit-code").await {
            status if status.code == 0 => Ok(status),
            status => Err(format!("{status:?}")),
        }
    })
    .await;
    status.says(&["n1", "n2", "n3", "rings agree: yes", "views agree: yes"]);
    until("the status as JSON", PATIENCE, async || {
        let status = cluster[2].run("cluster status -o json").await.json();
        let nodes = status["nodes"].as_array().expect("a list of nodes");
        assert_eq!(nodes.len(), 3);
        let is_whole =
            |node: &Value| node["report"]["status"] == "ok" && node["report"]["owned_ratio"] == 1.0;
        met(
            status["rings_agree"] == true && nodes.iter().all(is_whole),
            status,
        )
    })
    .await;
    let members = cluster[0].run("cluster members -o jsonl").await;
    let members: Vec<Value> = members.stdout.lines().map(parse).collect();
    let version = run(&["version", "-o", "json"]).await.json();
    assert_eq!(version["log_format"], shard_cache::wal::FORMAT_VERSION);
    for document in members.iter().chain([&version]) {
        assert_eq!(document["protocol_max"], shard_cache::protocol::NEWEST);
    }
    let names: Vec<_> = members
        .iter()
        .map(|member| member["name"].clone())
        .collect();
    assert_eq!(names, ["n1", "n2", "n3"]);
    for (member, endpoint) in members.iter().zip(&at) {
        assert_eq!(member["grpc_address"], endpoint.as_str());
    }
    let mut owners = Vec::new();
    for node in cluster.nodes() {
        let response = node.run("ring owners k -o jsonl").await;
        owners.push(response.json()["owners"].clone());
    }
    assert_eq!(owners[0].as_array().map(Vec::len), Some(3));
    assert!(
        owners.iter().all(|one| *one == owners[0]),
        "owners differ: {owners:?}"
    );
    let table = cluster[0].run("ring owners k").await.exits(0);
    table.says(&["OWNER"]);
    let (http, closed) = (cluster[0].addresses().http.to_string(), closed_port());
    let ready = run(&["healthcheck", "--http", &http, "--probe", "ready"]).await;
    ready.exits(0);
    let http = closed.address.to_string();
    run(&["healthcheck", "--http", &http]).await.exits(1);
}

#[tokio::test]
async fn the_exit_code_reports_an_unreachable_node() {
    let closed = closed_port();
    let address = closed.address.to_string();
    let nowhere = ["--endpoint", &address];
    for command in [
        vec!["get", "k"],
        vec!["set", "k", "v"],
        vec!["del", "k"],
        vec!["cluster", "status"],
        vec!["ring", "owners", "k"],
    ] {
        let refused = run(&[command.as_slice(), &nowhere].concat()).await;
        assert_eq!(refused.code, 4, "{command:?}: {refused:?}");
        assert!(refused.stderr.contains(&address) && refused.stdout.is_empty());
    }
    assert_eq!(run(&["get"]).await.code, 2);
    assert_eq!(run(&["no-such-command"]).await.code, 2);
    assert_eq!(run(&["--help"]).await.code, 0);
}

#[tokio::test]
async fn the_exit_code_reports_a_lost_quorum_and_degraded_service_is_opt_in() {
    let mut cluster = Cluster::start(2, Options::default()).await;
    cluster[0].run("set k v --consistency all").await.exits(0);
    cluster[1].kill9();
    until(
        "writes are refused before anything is sent",
        PATIENCE,
        async || {
            let set = cluster[0].run("set k w").await;
            let refused = set.code == 5 && set.stderr.contains("no_quorum");
            met(refused, format!("{set:?}"))
        },
    )
    .await;
    cluster[0].run("get k").await.prints(5, "");
    cluster[0].run("cluster status --exit-code").await.exits(6);
    let get = cluster[0].run("get k --degrade").await.exits(0);
    assert!(get.stderr.contains("degraded"), "{get:?}");
    let health = cluster[0].health().await.expect("an answer");
    assert_eq!(health["status"], "degraded", "{health}");
}

#[tokio::test]
async fn a_node_reports_whether_it_is_safe_to_stop_and_drains_on_command() {
    // With the `wan` profile, gossip is too slow to declare the frozen (SIGSTOP) node down during the test.
    let options = Options::default().setting("server.gossip.profile", "wan");
    let mut cluster = Cluster::start(3, options).await;
    let safe = cluster[0]
        .run("node safe-to-stop --wait 60s")
        .await
        .exits(0);
    safe.says(&["n1 is safe to stop"]);

    cluster[1].freeze();
    let frozen = cluster[0].run("node safe-to-stop").await.exits(3);
    frozen.says(&["n2 did not report"]);
    cluster[1].thaw();
    cluster.wait_until_safe().await;

    cluster[0].run("set k v").await.exits(0);
    let drained = cluster[2].run("node drain -o json").await.exits(0);
    drained.says(&["\"safe\": true"]);
    let status = cluster[2].ended(PATIENCE).await;
    assert_eq!(status.code(), Some(0));
    cluster[1].run("get k").await.exits(0);
}

#[tokio::test]
async fn the_error_for_an_invalid_configuration_has_line_and_column() {
    let file = scratch_file("bad.yaml");
    let name = file.to_str().expect("a path that is text");
    for (text, place, words) in [
        (
            "server:\n  grpc:\n    prot: 8080\n",
            "3:5",
            vec!["prot", "port"],
        ),
        (
            "server:\n  cache:\n    capacity: 0\n",
            "3:15",
            vec!["capacity"],
        ),
        (
            "server:\n  cache:\n    default_ttl: 60 parsecs\n",
            "3:18",
            vec!["default_ttl"],
        ),
        (
            "client:\n  quorum:\n    read_quorum: 5\n",
            "3:18",
            vec!["read_quorum", "3"],
        ),
    ] {
        fs::write(&file, text).expect("the file can be written");
        for command in [
            vec!["config", "check", name],
            vec!["serve", "--config", name],
        ] {
            let refused = run(&command).await;
            assert_eq!(refused.code, 7, "{command:?}: {refused:?}");
            let place = format!("{name}:{place}");
            assert!(
                refused.stderr.contains(&place),
                "no {place}: {}",
                refused.stderr
            );
            let all = words.iter().all(|word| refused.stderr.contains(word));
            assert!(all, "no {words:?}: {}", refused.stderr);
        }
    }
    let example = run(&["config", "example"]).await;
    fs::write(&file, &example.stdout).expect("the file can be written");
    assert_eq!(
        run(&["config", "check", name]).await.code,
        0,
        "the example is legal"
    );
    fs::remove_file(&file).expect("the file can be removed");
    let refused = run(&["serve", "--grpc-port=http"]).await;
    assert!(
        refused.code == 7 && refused.stderr.contains("grpc-port"),
        "{refused:?}"
    );
}

#[tokio::test]
async fn flags_in_the_original_style_start_a_node() {
    let mut launch = LaunchOptions::new("go", 1).argument("-log-level=debug");
    launch = launch.setting("cluster.bootstrap_wait", "100ms");
    launch.style = Style::Go;
    let node = launch.start().await;
    let endpoint = node.addresses().grpc.to_string();
    until("it serves", PATIENCE, async || {
        let set = run(&["set", "k", "v", "--endpoint", &endpoint]).await;
        met(set.code == 0, set.stderr)
    })
    .await;
    assert_eq!(
        run(&["get", "k", "--endpoint", &endpoint]).await.stdout,
        "v"
    );
}

#[tokio::test]
async fn the_program_has_no_test_features() {
    let version = run(&["version", "-o", "json"]).await;
    let document = version.json();
    assert_eq!(document["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(document["features"], Value::Array(Vec::new()));
}
