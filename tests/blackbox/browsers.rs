//! A page of another site cannot use a browser to reach a node on loopback.

use crate::{
    harness::{
        Cluster, NodeProcess, Options,
        command::run,
        files::Files,
        http::{self, PersistentConnection},
    },
    resp::Connection,
};

const BROWSER: [(&str, &str); 2] = [("user-agent", "Mozilla/5.0"), ("accept-language", "en")];
const FOREIGN: (&str, &str) = ("host", "site.example:8081");

async fn status(node: &NodeProcess, line: &str, headers: &[(&str, &str)]) -> u16 {
    let (method, target) = line.split_once(' ').expect("a method and a target");
    let response = http::request(node.addresses().http, method, target, headers, b"v").await;
    response.expect("a response").status
}

#[tokio::test]
async fn foreign_host_names_get_only_health_probes() {
    let cluster = Cluster::start(1, Options::default()).await;
    let node = &cluster[0];
    assert_eq!(status(node, "PUT /v1/keys/k", &[]).await, 204);
    for line in [
        "GET /v1/keys",
        "GET /v1/keys/k",
        "DELETE /v1/keys/k",
        "POST /v1/flush",
        "GET /metrics",
        "GET /api/v1/overview",
        "GET /api/v1/usage",
        "GET /api/v1/console/key?key=aw",
    ] {
        assert_eq!(status(node, line, &[FOREIGN]).await, 403, "{line}");
    }
    assert_eq!(
        status(node, "GET http://site.example/v1/keys/k", &[]).await,
        403
    );
    for (host, of_program, of_browser) in [
        ("LocalHost:1", 200, 200),
        ("cache.localhost.", 200, 200),
        ("[::1]:1", 200, 200),
        ("127.0.0.1", 200, 200),
        ("cache", 200, 403),
        ("cache.", 403, 403),
        ("localhost.example", 403, 403),
        ("127.0.0.1.example:1", 403, 403),
    ] {
        let headers = [("host", host), BROWSER[0], BROWSER[1]];
        assert_eq!(
            status(node, "GET /v1/keys/k", &headers[..1]).await,
            of_program,
            "{host}"
        );
        assert_eq!(
            status(node, "GET /v1/keys/k", &headers).await,
            of_browser,
            "{host}"
        );
    }
    let health = http::request(node.addresses().http, "GET", "/health", &[FOREIGN], b"").await;
    let health = health.expect("a response").json();
    assert!(
        health["ready"] == true && health["ring_hash"].is_null(),
        "{health}"
    );
}

#[tokio::test]
async fn a_change_from_another_origin_is_refused_without_sec_fetch_site() {
    let cluster = Cluster::start(1, Options::default()).await;
    for (origin, expected) in [
        ("http://site.example", 403),
        ("http://192.0.2.1", 403),
        ("null", 403),
        ("http://0.0.0.0:8081", 204),
    ] {
        let headers = [("host", "0.0.0.0:8081"), ("origin", origin)];
        assert_eq!(
            status(&cluster[0], "POST /v1/flush", &headers).await,
            expected,
            "{origin}"
        );
    }
}

#[tokio::test]
async fn a_proxy_needs_an_allowed_name_or_a_token() {
    let mut files = Files::default();
    let users = files.add("users.yaml").display().to_string();
    let user = run(&["user", "new", "shop", "--right=write", "--users", &users]).await;
    let bearer = format!("Bearer {}", user.exits(0).stdout.trim());
    let options = Options::default()
        .setting("security.allowed_hosts", "Cache.example:443")
        .setting("security.users_file", &users)
        .setting("security.mode", "accept");
    let cluster = Cluster::start(1, options).await;
    for (headers, expected) in [
        (&[("host", "cache.example")][..], 204),
        (&[("origin", "http://cache.example")], 204),
        (&[FOREIGN], 403),
        (&[FOREIGN, ("authorization", "Bearer guess")], 403),
        (&[FOREIGN, ("authorization", &bearer)], 204),
    ] {
        assert_eq!(
            status(&cluster[0], "PUT /v1/keys/k", headers).await,
            expected,
            "{headers:?}"
        );
    }
}

#[tokio::test]
async fn a_request_line_is_not_executed_as_a_redis_command() {
    let cluster = Cluster::start(1, Options::default()).await;
    let mut redis = Connection::to(&cluster[0]).await;
    redis.expect("SET /k v\r\n", "+OK\r\n").await;
    let mut page = PersistentConnection::open(cluster[0].addresses().grpc).await;
    page.send("DEL /k HTTP/1.1\r\n").await;
    page.ended().await;
    redis.expect("EXISTS /k\r\n", ":1\r\n").await;
}
