//! `shard-cache usage`.

use serde_json::{Value as Json, json};
use shard_cache_client::{CallOptions, Ttl, Value};

use crate::{
    harness::{Cluster, Options, PATIENCE, http, met, until},
    resp::{Connection, encoded},
};

/// These fields of each row of a table.
fn columns(table: &Json, fields: &[&str]) -> Vec<Json> {
    let rows = table.as_array().expect("it is a table");
    Vec::from_iter(
        rows.iter()
            .map(|row| Json::from_iter(fields.iter().map(|it| row[it].clone()))),
    )
}

#[tokio::test]
async fn any_node_names_the_keys_and_clients_of_all_nodes_and_protocols() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    cluster.wait_until_safe().await;
    let (mut shop, mut search) = (
        Connection::to(&cluster[1]).await,
        Connection::to(&cluster[2]).await,
    );
    let sets = String::from_iter((0..300).map(|it| format!("SET cart:{it}:items x EX 9000\r\n")));
    shop.expect(
        format!("CLIENT SETNAME shop\r\nSELECT 1\r\n{sets}"),
        "+OK\r\n".repeat(302),
    )
    .await;
    let value = "v".repeat(400_000);
    let reply = format!("$400000\r\n{value}\r\n");
    search
        .expect("CLIENT SETNAME search\r\nSELECT 2\r\n", "+OK\r\n+OK\r\n")
        .await;
    search
        .expect(encoded('*', &["SET", "result:large", &value]), "+OK\r\n")
        .await;
    for _ in 0..20 {
        search
            .expect(
                "EXISTS other\r\nGET result:large\r\nPING\r\n",
                format!(":0\r\n{reply}+PONG\r\n"),
            )
            .await;
        search
            .expect(
                "MULTI\r\nGET result:large\r\nEXEC\r\n",
                format!("+OK\r\n+QUEUED\r\n*1\r\n{reply}"),
            )
            .await;
    }
    let (client, options) = (cluster.client(0).await, CallOptions::default());
    for (key, size) in [("by-grpc", 200_000), ("by-http", 100_000)] {
        client
            .set(key, Value::from(&value[..size]), Ttl::Never, &options)
            .await
            .expect("it is stored");
    }
    for _ in 0..5 {
        client.get("by-grpc", &options).await.expect("an answer");
        http::get(cluster[0].addresses().http, "/v1/keys/by-http")
            .await
            .expect("an answer");
    }
    let databases = [json!([2, 1]), json!([0, 2]), json!([1, 300])];
    let usage = until("all nodes report all keys", PATIENCE, async || {
        let usage = cluster[0].run("usage -o json").await.exits(0).json();
        let is_complete = usage["errors"] == json!([])
            && columns(&usage["databases"], &["database", "keys"]) == databases;
        met(is_complete, &usage).map(|()| usage)
    })
    .await;
    assert_eq!(
        columns(&usage["prefixes"], &["prefix", "keys"]),
        [
            json!(["result:", 1]),
            json!(["by-", 2]),
            json!(["cart:", 300])
        ]
    );
    assert_eq!(
        columns(&usage["largest_keys"], &["key"])[..3],
        [["result:large"], ["by-grpc"], ["by-http"]].map(|it| json!(it))
    );
    assert_eq!(
        columns(&usage["busiest_keys"], &["database", "key"])[0],
        json!([2, "result:large"])
    );
    assert_eq!(
        columns(&usage["clients"], &["name", "address", "user"])[0],
        json!(["search", "127.0.0.1", "default"])
    );
    let (keys, apis) = (
        columns(&usage["busiest_keys"], &["key"]),
        columns(&usage["clients"], &["api"]),
    );
    assert!(
        ["grpc", "http"]
            .iter()
            .all(|it| apis.contains(&json!([it])) && keys.contains(&json!([format!("by-{it}")]))),
        "{usage}"
    );
    let sent = |table: &str| {
        usage[table][0]["sent_bytes_per_second"]
            .as_f64()
            .expect("a rate")
    };
    assert!(sent("busiest_keys") > 0.9 * sent("clients"), "{usage}");
    assert!(
        !cluster[2]
            .http("/metrics")
            .await
            .expect("an answer")
            .text()
            .contains("result:")
    );

    cluster[2].kill9();
    let ended = cluster[1]
        .run("usage")
        .await
        .exits(0)
        .complains(&["no report from n3"]);
    ended.says(&["Memory by database", "result:large", "(estimate)"]);
}

#[tokio::test]
async fn a_sample_estimates_many_keys_and_finds_a_single_large_one() {
    let cluster = Cluster::start(1, Options::default()).await;
    let mut writer = Connection::to(&cluster[0]).await;
    for first in (0..30_000).step_by(1000) {
        let sets = (first..first + 1000).map(|it| {
            format!(
                "SET {}:{it} x\r\n",
                if it % 3 == 0 { "few" } else { "many" }
            )
        });
        writer
            .expect(String::from_iter(sets), "+OK\r\n".repeat(1000))
            .await;
    }
    writer
        .expect(
            encoded('*', &["SET", "large", &"v".repeat(5000)]),
            "+OK\r\n",
        )
        .await;
    let usage = cluster[0].run("usage -o json").await.exits(0).json();
    assert_eq!(
        (
            &usage["databases"][0]["keys"],
            &usage["largest_keys"][0]["key"]
        ),
        (&json!(30_001), &json!("large"))
    );
    assert_eq!(
        (&usage["estimates"][0], &usage["prefixes"][0]["prefix"]),
        (&json!("prefixes"), &json!("many:"))
    );
    assert!(
        (19_000..21_000).contains(&usage["prefixes"][0]["keys"].as_u64().expect("a count")),
        "{usage}"
    );
}
