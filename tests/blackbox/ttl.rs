//! Values expire after their time to live.

use std::{collections::BTreeSet, time::Duration};

use shard_cache_client::{CallOptions, Ttl, Value};
use shard_cache_proto::cache::{self, SetRequest, cache_service_client::CacheServiceClient};
use tonic::Code;

use crate::harness::{
    Cluster, Options, PATIENCE, controlled_clocks::three_nodes, http, node::client_of, until,
};

const HOUR: Duration = Duration::from_hours(1);

/// Checks the expiry to the millisecond, which is possible because the test controls the clock.
#[tokio::test]
async fn a_value_is_served_until_it_expires_and_not_afterwards() {
    let (nodes, wall_clock) = three_nodes().await;
    let mut clients = Vec::new();
    for node in &nodes {
        clients.push(client_of(node).await);
    }
    let call = CallOptions::default();
    let set = clients[0].set("mortal", Value::from("v"), Ttl::After(HOUR), &call);
    set.await.expect("a healthy cluster accepts writes");
    let left = async || {
        let mut left = BTreeSet::new();
        for client in &clients {
            let read = client.get("mortal", &call).await.expect("an answer");
            left.insert(read.hit.map(|hit| hit.expires_in.expect("it has a TTL")));
        }
        left
    };
    let millisecond = Duration::from_millis(1);
    assert_eq!(left().await, BTreeSet::from([Some(HOUR)]));
    wall_clock.forward(HOUR - millisecond);
    assert_eq!(left().await, BTreeSet::from([Some(millisecond)]));
    wall_clock.forward(millisecond);
    assert_eq!(left().await, BTreeSet::from([None]));

    until("it is removed from every store", PATIENCE, async || {
        let mut expired = 0;
        for node in &nodes {
            let metrics = http::get(node.addresses().http, "/metrics?format=json").await?;
            let metrics = metrics.json();
            let figure = |name: &str| metrics[name][0]["value"].as_u64();
            if figure("shardcache_entries") != Some(0) {
                return Err(metrics["shardcache_entries"].to_string());
            }
            expired += figure("shardcache_expired_total").unwrap_or_default();
        }
        assert!(expired >= 2, "{expired} copies have expired");
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_missing_ttl_means_the_default_and_zero_means_no_expiry() {
    let options = Options::default().setting("server.cache.default_ttl", "10h");
    let cluster = Cluster::start(2, options).await;
    let clients = cluster.clients().await;
    let call = CallOptions::default();
    for (key, ttl) in [
        ("default", Ttl::Default),
        ("never", Ttl::Never),
        ("day", Ttl::After(24 * HOUR)),
    ] {
        clients[0]
            .set(key, Value::from("v"), ttl, &call)
            .await
            .expect("a write");
    }
    for client in &clients {
        let mut left = Vec::new();
        for key in ["default", "never", "day"] {
            let read = client.get(key, &call).await.expect("an answer");
            left.push(read.hit.expect("a hit").expires_in);
        }
        let is_of = |left: Option<Duration>, life: Duration| {
            left.is_some_and(|left| left <= life && left > life - HOUR)
        };
        assert!(is_of(left[0], 10 * HOUR), "{left:?}");
        assert_eq!(left[1], None);
        assert!(is_of(left[2], 24 * HOUR), "{left:?}");
    }
    let http = cluster[1].addresses().http;
    for (query, shown) in [
        ("?ttl=20h", Some("72000")),
        ("?ttl=0", None),
        ("", Some("36000")),
    ] {
        let put = http::request(http, "PUT", &format!("/v1/keys/h{query}"), &[], b"v").await;
        assert_eq!(put.expect("an answer").status, 204);
        let read = cluster[0].http("/v1/keys/h").await.expect("an answer");
        let left = read.header("x-shardcache-ttl-seconds");
        let whole = |text: Option<&str>| text.and_then(|text| text.parse::<i64>().ok());
        match (whole(left), whole(shown)) {
            (Some(left), Some(shown)) => assert!((shown - 3600..=shown).contains(&left), "{left}"),
            (left, shown) => assert_eq!(left, shown, "{query}"),
        }
    }
}

#[tokio::test]
async fn the_error_for_an_invalid_ttl_names_the_value_and_the_limit() {
    let cluster = Cluster::shared().await;
    let endpoint = format!("http://{}", cluster[0].addresses().grpc);
    let mut service = CacheServiceClient::connect(endpoint)
        .await
        .expect("a connection");
    let years = 315_360_000;
    let set = |ttl| SetRequest {
        key: "ttl:long".to_owned(),
        data: Some(cache::set_request::Data::Value("v".to_owned())),
        ttl: Some(ttl),
        ..SetRequest::default()
    };
    for (seconds, nanos, words) in [
        (-1, 0, ["negative", "-1"]),
        (0, -1, ["negative", "-1"]),
        (years + 1, 0, ["315360001", "315360000"]),
        (years, 1, ["315360000", "10 years"]),
        (i64::MAX, 0, ["9223372036854775807", "10 years"]),
        (1, 1_000_000_000, ["1000000000", "999999999"]),
    ] {
        let ttl = cache::Ttl { seconds, nanos };
        let refused = service.set(set(ttl)).await.expect_err("an illegal ttl");
        assert_eq!(refused.code(), Code::InvalidArgument, "{ttl:?}: {refused}");
        let message = refused.message();
        assert!(
            words.iter().all(|word| message.contains(word)),
            "{ttl:?}: {message}"
        );
    }
    let ten_years = cache::Ttl {
        seconds: years,
        nanos: 0,
    };
    let stored = service.set(set(ten_years)).await;
    stored.expect("ten years are legal");
    let http = cluster[0].addresses().http;
    for ttl in ["-1", "11years", "soon"] {
        let path = format!("/v1/keys/ttl-wrong?ttl={ttl}");
        let put = http::request(http, "PUT", &path, &[], b"v").await;
        assert_eq!(put.expect("an answer").status, 400, "{ttl}");
    }
}
