//! The client's deadline limits each step of a request.

use std::{net::SocketAddr, time::Duration};

use shard_cache_client::{CallOptions, Client, ClientError, Ttl, Value};

use crate::harness::{Cluster, Options, PATIENCE, http, until};

/// Much shorter than the client's default timeout.
const DEADLINE: Duration = Duration::from_millis(400);

#[tokio::test]
async fn an_expired_request_is_rejected_before_any_work() {
    let cluster = Cluster::start(2, Options::default()).await;
    let figures = async || {
        let node = &cluster[0];
        let operations = node
            .figure("shardcache_coordinator_operations_total", &[])
            .await;
        (
            operations,
            node.figure("shardcache_replica_requests_total", &[]).await,
        )
    };
    let before = figures().await;
    for method in ["GET", "PUT", "DELETE"] {
        let target = "/v1/keys/key?timeout=0s";
        let response = http::request(cluster[0].addresses().http, method, target, &[], b"v").await;
        let response = response.expect("an answer");
        assert_eq!(response.status, 504, "{method}");
        assert!(
            response.text().contains("nothing was done"),
            "{}",
            response.text()
        );
    }
    assert_eq!(figures().await, before);
    let missing = cluster[1].http("/v1/keys/key").await.expect("an answer");
    assert_eq!(missing.status, 404);
}

#[tokio::test]
async fn requests_end_at_their_deadline_if_owners_do_not_respond() {
    let options = Options::default()
        .setting("server.peer.stall_timeout", "30s")
        .setting("server.gossip.profile", "wan");
    let cluster = Cluster::start(3, options).await;
    let client = cluster.client(0).await;
    let what = "requests reach their deadlines before the links to frozen nodes break";
    until(what, PATIENCE, async || {
        cluster.wait_until_safe().await;
        cluster[1].freeze();
        cluster[2].freeze();
        let long = CallOptions::default();
        // The request with the long timeout must still be in flight when the requests with short timeouts have ended.
        let answered = tokio::select! {
            biased;
            answered = hurried(&client, cluster[0].addresses().http) => answered,
            read = client.get("key", &long) => Err(format!("{read:?}")),
        };
        cluster[1].thaw();
        cluster[2].thaw();
        answered
    })
    .await;
    // The cluster recovers after the frozen nodes resume.
    cluster.wait_until_ready().await;
}

/// Sends reads and writes with a short deadline over gRPC and HTTP at once. Returns an error unless every request fails
/// because of its deadline.
async fn hurried(client: &Client, http: SocketAddr) -> Result<(), String> {
    let short = CallOptions {
        timeout: Some(DEADLINE),
        ..CallOptions::default()
    };
    let target = format!("/v1/keys/key?timeout={}ms", DEADLINE.as_millis());
    let value = Value::from("v");
    let (read, written, got, put) = tokio::join!(
        client.get("key", &short),
        client.set("key", value, Ttl::Default, &short),
        http::request(http, "GET", &target, &[], b""),
        http::request(http, "PUT", &target, &[], b"v"),
    );
    for error in [read.err(), written.err()] {
        if !matches!(error, Some(ClientError::DeadlineExceeded { .. })) {
            return Err(format!("{error:?}"));
        }
    }
    // Over HTTP, only the node enforces the deadline. Its error tells how many owners had responded.
    for (response, words) in [
        (got?, "1 of 2 owners had answered"),
        // An owner stores its own copy only after a peer has accepted the write.
        (put?, "0 of 2 owners had stored it"),
    ] {
        if response.status != 504 || !response.text().contains(words) {
            return Err(format!("{}: {}", response.status, response.text()));
        }
    }
    Ok(())
}
