//! Connection handling of the HTTP port, with correct and incorrect clients.

use tokio::net::TcpStream;

use crate::harness::{
    Cluster, LaunchOptions, Options, PATIENCE,
    http::{self, PersistentConnection},
    met, until,
};

const LIVE: &str = "GET /livez HTTP/1.1\r\nhost: cache\r\n\r\n";

#[tokio::test]
async fn a_request_is_rejected_during_its_upload_and_the_connection_stays_usable() {
    let cluster = Cluster::shared().await;
    let mut client = PersistentConnection::open(cluster[0].addresses().http).await;
    let large = 3_000_000;
    for (request, length, status) in [
        ("PUT /v1/keys/refused", large, 413),
        ("PUT /v1/keys/refused?ttl=soon", large, 400),
        ("PUT /nowhere", large, 404),
        ("PATCH /v1/keys/refused", 1000, 405),
        ("GET /v1/keys/refused", large, 404),
    ] {
        let head = format!("{request} HTTP/1.1\r\nhost: cache\r\ncontent-length: {length}\r\n\r\n");
        client.send(head).await;
        client.send(vec![b'x'; length / 2]).await;
        let refused = client.response().await;
        assert_eq!(refused.status, status, "{request}: {}", refused.text());
        assert_eq!(refused.header("connection"), None, "{request}");
        client.send(vec![b'x'; length - length / 2]).await;
        client.send(LIVE).await;
        assert_eq!(client.response().await.status, 200, "after {request}");
    }
    // A chunked body, whose length is unknown in advance.
    client
        .send("PUT /v1/keys/refused HTTP/1.1\r\nhost: cache\r\ntransfer-encoding: chunked\r\n\r\n")
        .await;
    for _ in 0..30 {
        client
            .send(format!("186a0\r\n{}\r\n", "x".repeat(100_000)))
            .await;
    }
    assert_eq!(client.response().await.status, 413);
    client.send("0\r\n\r\n").await;
    client.send(LIVE).await;
    assert_eq!(client.response().await.status, 200);
}

#[tokio::test]
async fn a_request_with_expect_100_continue_is_rejected_before_its_body() {
    let cluster = Cluster::shared().await;
    let ask = async |length: usize| {
        let mut client = PersistentConnection::open(cluster[0].addresses().http).await;
        let head = format!(
            "PUT /v1/keys/http-expect HTTP/1.1\r\nhost: cache\r\nexpect: 100-continue\r\ncontent-length: {length}\r\n\r\n"
        );
        client.send(head).await;
        let response = client.response().await;
        (client, response)
    };
    let (mut client, refused) = ask(3_000_000).await;
    assert_eq!(refused.status, 413);
    // The client may or may not send the body after this response, so the connection cannot be reused.
    assert_eq!(refused.header("connection"), Some("close"));
    client.ended().await;

    let (mut client, go_on) = ask(1).await;
    assert_eq!(go_on.status, 100);
    client.send("x").await;
    assert_eq!(client.response().await.status, 204);
}

#[tokio::test]
async fn a_client_that_closes_its_sending_side_gets_its_response() {
    let cluster = Cluster::shared().await;
    let ask = async |request: &str| {
        let mut client = PersistentConnection::open(cluster[0].addresses().http).await;
        client.send(request).await;
        client.close_half().await;
        let response = client.response().await;
        client.ended().await;
        response.status
    };
    for number in 0..10 {
        let key = format!("/v1/keys/http-half-{number} HTTP/1.1\r\nhost: cache\r\n");
        assert_eq!(
            ask(&format!("PUT {key}content-length: 1\r\n\r\nx")).await,
            204
        );
        assert_eq!(ask(&format!("GET {key}\r\n")).await, 200);
    }
}

#[tokio::test]
async fn responses_are_not_cacheable_and_unmet_conditions_change_nothing() {
    let cluster = Cluster::shared().await;
    let at = cluster[0].addresses().http;
    let key = "/v1/keys/http-conditions";
    let ask = async |method: &str, path: &str, headers: &[(&str, &str)], body: &str| {
        let response = http::request(at, method, path, headers, body.as_bytes()).await;
        let response = response.expect("an answer");
        let kept = response.header("cache-control");
        assert_eq!(kept, Some("no-store"), "{method} {path}");
        response
    };
    assert_eq!(ask("PUT", key, &[], "first").await.status, 204);
    for (method, header, value, status) in [
        ("PUT", "if-none-match", "*", 412),
        ("DELETE", "if-match", "\"1.0.00\"", 412),
        ("PUT", "if-match", "\"1\", \"2\"", 501),
        ("PUT", "content-range", "bytes 7-9/10", 400),
        ("PUT", "content-encoding", "gzip", 415),
    ] {
        let refused = ask(method, key, &[(header, value)], "second").await;
        assert_eq!(refused.status, status, "{}", refused.text());
        assert!(refused.text().contains("nothing was changed"));
    }
    let read = ask("GET", key, &[], "").await;
    assert_eq!(read.text(), "first");
    let tag = read.header("etag").expect("an entity tag").to_owned();
    let known = ask("GET", key, &[("if-none-match", &tag)], "").await;
    assert_eq!((known.status, known.body.len()), (304, 0));
    for (method, path, status) in [
        ("GET", "/livez", 200),
        ("GET", "/readyz", 200),
        ("GET", "/metrics", 200),
        ("GET", "/nowhere", 404),
        ("DELETE", "/metrics", 405),
    ] {
        assert_eq!(ask(method, path, &[], "").await.status, status, "{path}");
    }
    let options = ask("OPTIONS", key, &[], "").await;
    assert_eq!(options.status, 204);
    assert_eq!(options.header("allow"), Some("GET,HEAD,PUT,POST,DELETE"));
}

#[tokio::test]
async fn idle_connections_are_closed_in_favour_of_probes() {
    let node = LaunchOptions::new("n1", 1).start().await;
    node.limit_files(200);
    let mut silent = Vec::new();
    for number in 0..250 {
        let ports = node.addresses();
        let port = [ports.http, ports.grpc, ports.peer][number % 3];
        silent.push(TcpStream::connect(port).await.expect("a connection"));
    }
    // At its limit on connections, the node closes the connection that has been idle longest. While it is still
    // accepting the connections above, that can be the connection of a health probe. Retry in that case.
    until(
        "probes are answered, idle connections closed",
        PATIENCE,
        async || {
            let response = node.http("/livez").await?;
            let ended = [("reason", "room")];
            let ended = node.metric("shardcache_connections_ended_total", &ended);
            met(response.status == 200 && ended.await? > 0, response.status)
        },
    )
    .await;
}

#[tokio::test]
async fn a_draining_node_closes_persistent_connections_after_a_response() {
    let mut cluster = Cluster::start(1, Options::default()).await;
    let node = &cluster[0];
    let mut idle = PersistentConnection::open(node.addresses().http).await;
    let mut used = PersistentConnection::open(node.addresses().http).await;
    for client in [&mut idle, &mut used] {
        client.send(LIVE).await;
        assert_eq!(client.response().await.header("connection"), None);
    }
    node.terminate();
    // Send requests until the node announces that it closes the connection. It can also close the connection between
    // two requests, without a response.
    let last = loop {
        used.send("GET /v1/keys/absent HTTP/1.1\r\nhost: cache\r\n\r\n")
            .await;
        match used.response_if_any().await {
            Some(response) if response.header("connection").is_none() => {
                assert_eq!(response.status, 404);
            }
            last => break last,
        }
    };
    if let Some(last) = last {
        assert_eq!(last.status, 404, "{}", last.text());
        assert_eq!(last.header("connection"), Some("close"));
    }
    used.ended().await;
    idle.ended().await;
    assert_eq!(cluster[0].ended(PATIENCE).await.code(), Some(0));
}
