//! Any node reports the state of the whole cluster: health, views of the members, and hot keys.

use futures_util::future::try_join_all;
use serde_json::Value;
use shard_cache_client::{CallOptions, Ttl, Value as Stored};

use crate::harness::{
    Cluster, Options, PATIENCE,
    command::{closed_port, endpoints, run},
    met, until,
};

/// Number of requests for the hot key. Many are needed, because a node counts only a sample of its requests to find hot
/// keys.
const REQUESTS: usize = 4000;
/// Number of concurrent requests.
const TOGETHER: usize = 40;

fn names(list: &Value) -> Vec<String> {
    let list = list.as_array().into_iter().flatten();
    let mut names: Vec<String> = list
        .filter_map(|name| name.as_str())
        .map(str::to_owned)
        .collect();
    names.sort();
    names
}

#[tokio::test]
async fn the_health_command_waits_and_reports_the_problem() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    let at = endpoints(&cluster);
    let health = async |more: &[&str], node: usize| {
        let mut arguments = vec!["cluster", "health", "--endpoint", &at[node]];
        arguments.extend(more);
        run(&arguments).await
    };
    let well = health(&["--wait", "100s", "-o", "json"], 0).await;
    assert_eq!(well.code, 0, "{well:?}");
    assert_eq!(well.json()["healthy"], true);
    let lost = cluster[2].name().to_owned();
    cluster[2].kill9();
    until("the loss is reported", PATIENCE, async || {
        let ill = health(&["-o", "json"], 0).await;
        let problems = names(&ill.json()["problems"]);
        let told = problems.iter().any(|problem| problem.starts_with(&lost));
        met(ill.code == 6 && told, format!("{ill:?}"))
    })
    .await;
    cluster[2].restart().await;
    let again = health(&["--wait", "100s"], 1).await;
    assert_eq!(again.code, 0, "{again:?}");
    let closed = closed_port();
    let address = closed.address.to_string();
    run(&["cluster", "health", "--endpoint", &address])
        .await
        .exits(4);
}

#[tokio::test]
async fn any_node_reports_the_views_of_all_nodes() {
    let cluster = Cluster::shared().await;
    for node in cluster.nodes() {
        // On a slow machine, the status report of a peer can arrive too late for the overview, so retry.
        let overview = until("the views agree", PATIENCE, async || {
            let overview = node.http("/api/v1/overview").await?.json();
            if overview["views_agree"] == true {
                Ok(overview)
            } else {
                Err(overview.to_string())
            }
        })
        .await;
        assert_eq!(overview["asked"], node.name());
        let all: Vec<_> = cluster.nodes().iter().map(|node| node.name()).collect();
        assert_eq!(overview["views"].as_array().map(Vec::len), Some(1));
        assert_eq!(names(&overview["views"][0]["seen_by"]), all);
        assert_eq!(names(&overview["views"][0]["alive"]), all);
        assert_eq!(names(&overview["views"][0]["not_alive"]), [""; 0]);
    }
}

#[tokio::test]
async fn hot_keys_are_reported() {
    let cluster = Cluster::start(1, Options::default()).await;
    let client = cluster.client(0).await;
    let call = CallOptions::default();
    let set = client.set("celebrity", Stored::from("v"), Ttl::Default, &call);
    set.await.expect("the node serves");
    for _ in 0..REQUESTS / TOGETHER {
        let reads = (0..TOGETHER).map(|_| client.get("celebrity", &call));
        try_join_all(reads).await.expect("the node serves");
    }
    let status = cluster[0].run("cluster status").await;
    status.says(&["hot key celebrity: "]);
    let overview = cluster[0]
        .http("/api/v1/overview")
        .await
        .expect("an answer");
    let hot = &overview.json()["nodes"][0]["report"]["hot_keys"][0];
    assert_eq!(hot["key"], "celebrity", "{hot}");
    assert_eq!(hot["key_base64"], "Y2VsZWJyaXR5", "{hot}");
    assert!(
        hot["share"].as_f64().is_some_and(|share| share > 0.9),
        "{hot}"
    );
}
