//! The routes of the console, `shard-cache top` and `shard-cache debug bundle`. `tests/console/check.py` tests the page.

use std::{collections::BTreeMap, fs::File, io::Read as _};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::{
    harness::{
        Cluster, LaunchOptions, NodeProcess, Options, PATIENCE,
        command::parse,
        files::Files,
        http::{self, Response},
        met, until,
    },
    resp::Connection,
};

const CONSOLE: (&str, &str) = ("x-shardcache-console", "1");

/// `line` is the method and the path. The body is `v`.
async fn ask(node: &NodeProcess, line: &str, headers: &[(&str, &str)]) -> Response {
    let (method, path) = line.split_once(' ').expect("a method and a path");
    let body: &[u8] = if method == "PUT" { b"v" } else { b"" };
    let response = http::request(node.addresses().http, method, path, headers, body).await;
    response.expect("an answer")
}

async fn history(node: &NodeProcess, from: u64) -> Value {
    let line = format!("GET /api/v1/history?from={from}");
    ask(node, &line, &[]).await.json()
}

async fn until_history(node: &NodeProcess, is_met: impl Fn(&Value) -> bool) -> Value {
    let attempt = async || {
        let history = history(node, 0).await;
        met(is_met(&history), &history).map(|()| history)
    };
    until("the history is as expected", PATIENCE, attempt).await
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().expect("a list").iter()
}

fn has_event(history: &Value, text: &str) -> bool {
    items(&history["events"]).any(|event| event["text"] == text)
}

async fn look_up(node: &NodeProcess, database: u8, key: &[u8]) -> Value {
    let key = BASE64.encode(key);
    let line = format!("GET /api/v1/console/key?database={database}&key={key}");
    ask(node, &line, &[]).await.json()
}

#[tokio::test]
async fn any_node_has_the_samples_and_events_of_all_and_says_what_to_do() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    for line in [
        "PUT /v1/keys/a",
        "GET /v1/keys/a",
        "GET /v1/keys/a",
        "GET /v1/keys/b",
    ] {
        ask(&cluster[1], line, &[]).await;
    }
    let counts_of_n2 = |history: &Value| {
        let n2 = items(&history["nodes"]).filter(|it| it["node"] == "n2");
        let samples = Vec::from_iter(n2.flat_map(|it| items(&it["samples"])));
        ["requests", "hits", "misses"].map(|name| {
            samples
                .iter()
                .filter_map(|it| it[name].as_u64())
                .sum::<u64>()
        })
    };
    let healthy = until_history(&cluster[0], |it| {
        counts_of_n2(it) == [4, 2, 1] && it["summary"]["advice"] == "any one may be stopped"
    })
    .await;
    assert_eq!(healthy["summary"]["state"], "3 of 3 nodes are up");
    let seen = healthy["until_millis"].as_u64().expect("a time");
    assert_eq!(counts_of_n2(&history(&cluster[0], seen).await), [0; 3]);

    let pages = join_all((0..40).map(|_| history(&cluster[0], seen))).await;
    let mut collections = Vec::from_iter(pages.iter().filter_map(|it| it["until_millis"].as_u64()));
    collections.sort_unstable();
    collections.dedup();
    assert!(
        collections.windows(2).all(|it| it[1] - it[0] >= 990),
        "{collections:?}"
    );

    cluster[1].kill9();
    // On a busy machine, the remaining nodes can seem unreachable for a moment.
    let expected = [
        "n2 is unreachable",
        "no data is lost",
        "check the network to n2; start n2 if stopped, and don't stop another node",
    ];
    let degraded = until_history(&cluster[0], |it| {
        has_event(it, "n2 is down")
            && ["state", "risk", "advice"].map(|part| &it["summary"][part]) == expected
    })
    .await;
    assert!(degraded["summary"]["since_millis"].is_u64());
    let table = until("top names the killed node", PATIENCE, async || {
        let table = cluster[2].run("top").await;
        met(table.stdout.starts_with("n2 is unreachable"), &table.stdout).map(|()| table)
    })
    .await;
    let table = table.exits(0).says(&["REQ/S", "n2    unreachable"]);
    assert!(
        table.stdout.lines().count() == 6 && !table.stdout.contains('\x1b'),
        "{table:?}"
    );

    cluster[2].kill9();
    let alone = until_history(&cluster[0], |it| it["summary"]["severity"] == "critical").await;
    assert_eq!(
        alone["summary"]["risk"],
        "100 % of the keys are unavailable, and data may be lost"
    );
    until_history(&cluster[0], |it| {
        let advice = it["summary"]["advice"].as_str().unwrap_or_default();
        advice.starts_with("check the network first, because n1 may be the one that is cut off")
            && advice.ends_with("delete the unavailable keys with `shard-cache cluster forget n2 n3 --accept-losses`")
    })
    .await;
    let health = cluster[0].run("cluster health").await;
    health.exits(6).says(&[
        "this node may be the one that is cut off",
        "step 1: check the network",
        "cluster forget n2 n3",
    ]);
    let failed = look_up(&cluster[0], 0, b"a").await;
    assert_eq!(items(&failed["explain"]["owners"]).count(), 3, "{failed}");
}

#[tokio::test]
async fn a_node_that_waits_for_others_says_so() {
    let node = LaunchOptions::new("n1", 3).start().await;
    let history = until_history(&node, |it| it["nodes"][0]["samples"][0].is_object()).await;
    let state = history["summary"]["state"].as_str().expect("a text");
    assert!(
        state.starts_with("n1 is starting (waiting for enough members"),
        "{state}"
    );
}

#[tokio::test]
async fn a_look_up_does_not_count_as_an_access_on_any_owner() {
    let cluster = Cluster::start(3, Options::default().setting("server.cache.capacity", 2)).await;
    cluster.wait_until_safe().await;
    let set = async |key| {
        let line = format!("PUT /v1/keys/{key}?consistency=all&ttl=1h");
        assert_eq!(ask(&cluster[0], &line, &[]).await.status, 204);
    };
    set("older").await;
    set("newer").await;
    let found = look_up(&cluster[0], 0, b"older").await;
    assert_eq!(
        (&found["value"]["beginning"], &found["value"]["size_bytes"]),
        (&json!("dg"), &json!(1))
    );
    assert!(found["value"]["expires_in_millis"].is_u64(), "{found}");
    let versions = items(&found["explain"]["requests"]).map(|it| &it["version"]);
    assert_eq!(Vec::from_iter(versions), [&found["version"]; 3]);
    set("third").await;
    let evicted = look_up(&cluster[1], 0, b"older").await;
    let causes = items(&evicted["explain"]["requests"]).map(|it| &it["miss"]);
    assert_eq!(Vec::from_iter(causes), ["evicted"; 3], "{evicted}");
    assert_eq!(
        cluster.sum(&[0, 1], "shardcache_lookups_total", &[]).await,
        0
    );
}

#[tokio::test]
async fn the_console_reaches_binary_keys_large_values_and_all_databases() {
    let cluster = Cluster::start(1, Options::default()).await;
    let (node, mut redis) = (&cluster[0], Connection::to(&cluster[0]).await);
    let sent =
        b"SET p other\r\nSELECT 3\r\nSET \"p\\xff\" 1\r\nSETRANGE p 99999 x\r\nRPUSH q a\r\n";
    redis
        .expect(sent, "+OK\r\n+OK\r\n+OK\r\n:100000\r\n:1\r\n")
        .await;
    let large = &look_up(node, 3, b"p").await["value"];
    assert_eq!(
        (&large["size_bytes"], &large["is_truncated"]),
        (&json!(100_000), &json!(true))
    );
    assert_eq!(large["beginning"], BASE64.encode([0; 64 * 1024]));
    assert_eq!(look_up(node, 3, b"q").await["value"]["kind"], "list");
    let page = ask(node, "GET /api/v1/console/keys?database=3&prefix=cP8", &[])
        .await
        .json();
    assert_eq!(
        page,
        json!({ "keys": [BASE64.encode(b"p\xff")], "next_cursor": null })
    );
    let touched = ask(
        node,
        "PATCH /api/v1/console/key?database=3&key=cQ&ttl=1h",
        &[CONSOLE],
    )
    .await;
    assert_eq!(touched.json(), json!({ "found": true }));
    let deleted = ask(
        node,
        "DELETE /api/v1/console/keys?database=3&prefix=cA",
        &[CONSOLE],
    )
    .await;
    assert_eq!(deleted.json(), json!({ "deleted": 2, "next_cursor": null }));
    let sent = "DBSIZE\r\nPERSIST q\r\nLLEN q\r\nSELECT 0\r\nGET p\r\n";
    redis
        .expect(sent, ":1\r\n:1\r\n:1\r\n+OK\r\n$5\r\nother\r\n")
        .await;
    let invalid = ask(node, "GET /api/v1/console/key?database=16&key=cA", &[]).await;
    assert_eq!(
        invalid.json()["error"]["message"],
        "database: `16`; expected 0 to 15"
    );
}

#[tokio::test]
async fn a_node_drains_another_one_unless_its_console_forbids_that() {
    let launches = [
        ("n1", "on"),
        ("n2", "read-only"),
        ("n3", "off"),
        ("n4", "on"),
    ];
    let launches = launches
        .map(|(name, mode)| LaunchOptions::new(name, 2).setting("server.http.console", mode));
    let mut cluster = Cluster::launch(launches).await;
    cluster.wait_until_safe().await;
    let html = ("accept", "text/html");
    for (node, line, headers, status) in [
        (0, "GET /", &[html][..], 200),
        (0, "GET /", &[], 404),
        (0, "POST /", &[html], 404),
        (0, "POST /api/v1/console/drain?node=n4", &[], 403),
        (
            0,
            "POST /api/v1/console/drain?node=n4",
            &[CONSOLE, ("via", "1.1 proxy")],
            403,
        ),
        (0, "POST /api/v1/console/drain?node=n2", &[CONSOLE], 409),
        (0, "POST /api/v1/console/drain?node=n5", &[CONSOLE], 404),
        (0, "PUT /api/v1/console/key?key=aw", &[], 403),
        (1, "GET /api/v1/console/key?key=aw", &[], 200),
        (1, "PUT /api/v1/console/key?key=aw", &[CONSOLE], 403),
        (
            1,
            "PATCH /api/v1/console/key?key=aw&ttl=1s",
            &[CONSOLE],
            403,
        ),
        (1, "DELETE /api/v1/console/key?key=aw", &[CONSOLE], 403),
        (1, "DELETE /api/v1/console/keys?prefix=", &[CONSOLE], 403),
        (1, "POST /api/v1/console/drain?node=n4", &[CONSOLE], 403),
        (2, "GET /", &[html], 404),
        (2, "GET /api/v1/history", &[], 404),
        (0, "POST /api/v1/console/drain?node=n4", &[CONSOLE], 204),
    ] {
        let response = ask(&cluster[node], line, headers).await;
        assert_eq!(
            response.status,
            status,
            "{line} at {node}: {}",
            response.text()
        );
    }
    assert!(cluster[3].ended(PATIENCE).await.success());
    until_history(&cluster[0], |it| {
        has_event(it, "n4 has left the cluster") && it["summary"]["state"] == "3 of 3 nodes are up"
    })
    .await;
}

#[tokio::test]
async fn other_sites_change_nothing_and_proxied_requests_are_not_local() {
    let cluster = Cluster::start(1, Options::default()).await;
    let node = &cluster[0];
    assert_eq!(
        ask(node, "PUT /v1/keys/k", &[("sec-fetch-site", "same-origin")])
            .await
            .status,
        204
    );
    let cross_site = [("sec-fetch-site", "cross-site"), CONSOLE];
    for line in [
        "POST /v1/flush",
        "POST /v1/keys/k?append",
        "DELETE /v1/keys/k",
        "DELETE /api/v1/console/key?key=aw",
    ] {
        assert_eq!(ask(node, line, &cross_site).await.status, 403, "{line}");
    }
    assert_eq!(ask(node, "GET /v1/keys/k", &cross_site).await.text(), "v");
    for (header, status) in [
        (("host", "LocalHost:1"), 200),
        (("host", "[::1]:1"), 200),
        (("host", "10.0.0.1"), 200),
        (("host", "cache.example:1"), 403),
        (("host", "localhost.example"), 403),
        (("forwarded", "for=10.0.0.1"), 403),
        (("x-forwarded-for", "127.0.0.1"), 403),
        (("via", "1.1 proxy"), 403),
    ] {
        assert_eq!(
            ask(node, "GET /debug/pprof/", &[header]).await.status,
            status,
            "{header:?}"
        );
    }
}

#[tokio::test]
async fn a_bundle_has_all_parts_and_no_keys_values_or_secrets() {
    let mut files = Files::default();
    let (secret, archive) = (
        files.secret("cluster.secret").await,
        files.add("bundle.tar.gz"),
    );
    let options = Options::default()
        .setting("security.secret_file", secret.display())
        .setting("telemetry.traces.endpoint", "http://me:hunter2@127.0.0.1:9")
        .setting("telemetry.traces.enabled", false)
        .setting("telemetry.log_level", "debug");
    let cluster = Cluster::start(1, options).await;
    let (node, mut redis) = (&cluster[0], Connection::to(&cluster[0]).await);
    until("the key is hot", PATIENCE, async || {
        for _ in 0..200 {
            redis
                .expect("SET private-key private-value\r\n", "+OK\r\n")
                .await;
        }
        let hot = &history(node, 0).await["hot_keys"][0]["key"];
        met(*hot == BASE64.encode("private-key"), hot)
    })
    .await;
    let command = format!(
        "debug bundle {} --cpu-profile 1s --timeout 1m",
        archive.display()
    );
    let done = node.run(&command).await.exits(0);
    node.run(&command).await.exits(1);
    let file = File::open(&archive).expect("the archive exists");
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(file));
    let mut texts = BTreeMap::new();
    for entry in archive.entries().expect("an archive") {
        let (mut entry, mut content) = (entry.expect("a file"), Vec::new());
        entry.read_to_end(&mut content).expect("its content");
        let path = entry.path().expect("its name").display().to_string();
        texts.insert(
            path.replace("shard-cache-bundle/", ""),
            String::from_utf8_lossy(&content).into_owned(),
        );
    }
    assert_eq!(parse(&texts["status.json"])["asked"], "n1");
    assert!(parse(&texts["history.json"])["nodes"][0]["samples"][0].is_object());
    assert_eq!(parse(&texts["events.json"])[0]["observer"], "n1");
    assert!(texts["metrics.txt"].contains("shardcache_entries 1"));
    assert!(
        texts["config.txt"].contains("telemetry.traces.endpoint: http://REDACTED@127.0.0.1:9\n")
    );
    assert!(texts["log.txt"].contains("DEBUG") && texts["tasks.txt"].contains("history"));
    for profile in ["cpu.pb.gz", "heap.pb.gz"] {
        let is_built_in = cfg!(feature = "profiling");
        assert_eq!(texts.contains_key(profile), is_built_in, "{done:?}");
        assert_eq!(done.stderr.contains(profile), !is_built_in, "{done:?}");
    }
    let secret = crate::harness::files::read(&secret);
    let secret = secret
        .lines()
        .max_by_key(|line| !line.starts_with('#'))
        .expect("a secret");
    for (name, text) in texts {
        for private in ["private-", &BASE64.encode("private-key"), "hunter2", secret] {
            assert!(!text.contains(private), "{name} has {private}");
        }
    }
}
