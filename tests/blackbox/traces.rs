//! Traces: one per request, across all nodes that take part. A failing collector does not affect requests.
//! `tests/timings` measures the latency of requests while the collector fails.

use std::collections::BTreeSet;

use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use serde_json::Value as Json;
use shard_cache_proto::cache::{
    Consistency, GetManyRequest, GetRequest, SetRequest, cache_service_client::CacheServiceClient,
    set_request::Data,
};
use tonic::{Request, transport::Channel};

use crate::harness::{
    Cluster, LaunchOptions, NodeProcess, Options, PATIENCE,
    collector::{Collector, Span},
    exporting::{exporting_all, load, load_until_dropped},
    http, met, node, until,
};

const KEY: &str = "a-key-that-stays-at-home";
const VALUE: &str = "a-value-that-stays-at-home";
const CALLER: &str = "00f067aa0ba902b7";
const NODES: [&str; 3] = ["n1", "n2", "n3"];

fn traced(collector: &Collector) -> Options {
    Options::default()
        .setting("telemetry.traces.endpoint", collector.endpoint())
        .setting("telemetry.traces.flush_interval", "50ms")
        .setting("telemetry.log_format", "json")
        .setting("telemetry.log_level", "debug")
}

/// A trace id that is unique for each number.
fn trace_id(number: u32) -> String {
    format!("4bf92f3577b34da6a3ce929d{number:08x}")
}

/// Creates a request whose parent is the span `CALLER` of this trace. `flags` is `01` if the trace is sampled, else
/// `00`.
fn within<T>(message: T, trace_id: &str, flags: &str) -> Request<T> {
    let mut request = Request::new(message);
    let parent = format!("00-{trace_id}-{CALLER}-{flags}");
    let metadata = request.metadata_mut();
    metadata.insert("traceparent", parent.parse().expect("ascii"));
    metadata.insert("tracestate", "vendor=1".parse().expect("ascii"));
    request
}

fn set() -> SetRequest {
    SetRequest {
        key: KEY.to_owned(),
        data: Some(Data::Value(VALUE.to_owned())),
        ..SetRequest::default()
    }
}

fn get() -> GetRequest {
    GetRequest {
        key: KEY.to_owned(),
        ..GetRequest::default()
    }
}

async fn grpc(node: &NodeProcess) -> CacheServiceClient<Channel> {
    let endpoint = format!("http://{}", node.addresses().grpc);
    until("a connection", PATIENCE, async || {
        CacheServiceClient::connect(endpoint.clone())
            .await
            .map_err(|error| error.to_string())
    })
    .await
}

/// Waits until the trace has this many spans.
async fn trace_of(collector: &Collector, trace_id: &str, spans_min: usize) -> Vec<Span> {
    until("the trace is complete", PATIENCE, async || {
        let spans = collector.trace(trace_id);
        if spans.len() >= spans_min {
            Ok(spans)
        } else {
            Err(format!("{} of {spans_min} spans: {spans:?}", spans.len()))
        }
    })
    .await
}

/// The only span with this name and kind.
fn only<'a>(spans: &'a [Span], name: &str, kind: SpanKind) -> &'a Span {
    let found: Vec<&Span> = spans.iter().filter(|span| span.is(name, kind)).collect();
    assert_eq!(found.len(), 1, "{name}: {spans:?}");
    found[0]
}

/// Checks the tree of a request that n1 coordinated: the caller's span, the server span, the quorum span, and a client
/// span for each owner that was asked, with the server span of that owner. Returns the owners that took part.
fn check_tree(spans: &[Span], server: &str, quorum: &str, replica: &str) -> BTreeSet<String> {
    let server = only(spans, server, SpanKind::Server);
    assert_eq!(
        (server.node.as_str(), server.parent().as_str()),
        ("n1", CALLER)
    );
    let quorum = only(spans, quorum, SpanKind::Internal);
    assert_eq!((quorum.node.as_str(), quorum.parent()), ("n1", server.id()));
    let asked = spans
        .iter()
        .filter(|span| span.is(replica, SpanKind::Client));
    let mut owners = BTreeSet::new();
    for asked in asked {
        assert_eq!((asked.node.as_str(), asked.parent()), ("n1", quorum.id()));
        let peer = asked
            .attribute("shard_cache.peer.name")
            .expect("a peer's name");
        let mut responses = spans.iter().filter(|span| span.parent() == asked.id());
        let response = responses.next().expect("the owner's span");
        assert!(responses.next().is_none(), "one span per operation");
        assert!(response.is(replica, SpanKind::Server), "{response:?}");
        assert_eq!(response.node, peer);
        assert_eq!(asked.span.name, format!("{replica} {peer}"));
        assert_eq!(response.span.name, format!("{replica} at {peer}"));
        assert!(owners.insert(peer), "an owner is asked once");
    }
    assert_eq!(spans.len(), 2 + 2 * owners.len(), "{spans:?}");
    for span in spans {
        assert_eq!(span.failure(), None, "{span:?}");
        assert_eq!(span.service, "shard-cache");
        assert_eq!(span.span.trace_state, "vendor=1");
        assert!(span.span.end_time_unix_nano >= span.span.start_time_unix_nano);
        let told = format!("{span:?}");
        assert!(!told.contains(KEY) && !told.contains(VALUE), "{told}");
    }
    owners
}

/// Checks the attributes of every span in a trace.
#[tokio::test]
async fn a_request_is_one_trace_across_the_nodes_that_take_part() {
    let collector = Collector::start().await;
    // Hedging is off, because on a slow machine a read would ask a further owner, which adds spans. A local read
    // would ask none.
    let options = traced(&collector)
        .setting("telemetry.traces.ratio", 0)
        .setting("client.quorum.reads", "quorum")
        .setting("client.hedging.enabled", false);
    let cluster = Cluster::start(3, options).await;
    let mut client = grpc(&cluster[0]).await;

    // These requests are not sampled: the caller opts out, sends no trace context, or an invalid one.
    let unsampled = within(set(), &trace_id(0), "00");
    client.set(unsampled).await.expect("stored");
    client.get(Request::new(get())).await.expect("read");
    let mut nonsense = Request::new(get());
    let junk = "00-what-is-this-01".parse().expect("ascii");
    nonsense.metadata_mut().insert("traceparent", junk);
    client.get(nonsense).await.expect("read");

    let written = trace_id(1);
    client
        .set(within(set(), &written, "01"))
        .await
        .expect("stored");
    let spans = trace_of(&collector, &written, 8).await;
    let owners = check_tree(
        &spans,
        "cache.CacheService/Set",
        "quorum.write",
        "replica.write",
    );
    assert!(owners.iter().eq(NODES), "{owners:?}");
    let server = only(&spans, "cache.CacheService/Set", SpanKind::Server);
    for (name, value) in [
        ("rpc.system.name", "grpc"),
        ("rpc.method", "cache.CacheService/Set"),
        ("rpc.response.status_code", "OK"),
        ("db.system.name", "shard-cache"),
        ("db.operation.name", "set"),
    ] {
        assert_eq!(server.attribute(name).as_deref(), Some(value), "{name}");
    }

    let quorum = only(&spans, "quorum.write", SpanKind::Internal);
    for (name, value) in [
        ("shard_cache.attempts", "1"),
        ("shard_cache.restamps", "0"),
        ("shard_cache.hedged", "false"),
        ("shard_cache.degraded", "false"),
    ] {
        assert_eq!(quorum.attribute(name).as_deref(), Some(value), "{name}");
    }

    let read = trace_id(2);
    client.get(within(get(), &read, "01")).await.expect("read");
    let spans = trace_of(&collector, &read, 6).await;
    let owners = check_tree(
        &spans,
        "cache.CacheService/Get",
        "quorum.read",
        "replica.read",
    );
    assert!(owners.len() >= 2, "{owners:?}");

    let over_http = trace_id(3);
    let parent = format!("00-{over_http}-{CALLER}-01");
    let headers = [("traceparent", parent.as_str()), ("tracestate", "vendor=1")];
    let path = format!("/v1/keys/{KEY}");
    let address = cluster[0].addresses().http;
    let response = http::request(address, "PUT", &path, &headers, VALUE.as_bytes()).await;
    assert_eq!(response.expect("an answer").status, 204);
    let spans = trace_of(&collector, &over_http, 8).await;
    check_tree(
        &spans,
        "PUT /v1/keys/{key}",
        "quorum.write",
        "replica.write",
    );
    let server = only(&spans, "PUT /v1/keys/{key}", SpanKind::Server);
    let status = server.attribute("http.response.status_code");
    assert_eq!(status.as_deref(), Some("204"));

    // If the unsampled requests had created spans, those spans would have arrived by now.
    let seen: BTreeSet<String> = collector.spans().iter().map(Span::trace_id).collect();
    assert_eq!(seen, BTreeSet::from([written.clone(), read, over_http]));

    until("a log line has the trace id", PATIENCE, async || {
        let log = cluster[0].log();
        assert!(!log.contains(KEY) && !log.contains(VALUE), "{log}");
        let mut lines = log
            .lines()
            .filter_map(|line| serde_json::from_str(line).ok());
        let is_ours = |line: &Json| {
            line["message"] == "request finished"
                && line["trace_id"] == written.as_str()
                && line["op"] == "set"
                && line["code"] == "OK"
                && line["span_id"].is_string()
        };
        lines
            .find(is_ours)
            .map(drop)
            .ok_or_else(|| "no such line".to_owned())
    })
    .await;
}

#[tokio::test]
async fn an_unreachable_owner_is_a_failed_span_of_a_successful_request() {
    let collector = Collector::start().await;
    let options = traced(&collector).setting("telemetry.traces.ratio", 0);
    let mut cluster = Cluster::start(3, options).await;
    let mut client = grpc(&cluster[0]).await;
    cluster[1].freeze();
    check_failed(&collector, &mut client, 10, "n2").await;
    cluster[1].thaw();
    cluster.wait_until_ready().await;
    until("all owners store again", PATIENCE, async || {
        let everywhere = SetRequest {
            consistency: Consistency::All.into(),
            ..set()
        };
        let stored = client.clone().set(everywhere).await;
        stored.map(drop).map_err(|status| status.to_string())
    })
    .await;
    check_delivery(&collector, 10).await;
    cluster[2].kill9();
    check_failed(&collector, &mut client, 20, "n3").await;
}

/// Waits for the span of a hint delivery. It has its own trace, with a link to the trace of the write.
async fn check_delivery(collector: &Collector, number: u32) {
    let delivery = until("the span of the delivery", PATIENCE, async || {
        let mut spans = collector.spans().into_iter();
        let found = spans.find(|span| span.is("hint.delivery", SpanKind::Internal));
        found.ok_or_else(|| "no delivery".to_owned())
    })
    .await;
    let write = collector.trace(&trace_id(number));
    let write = only(&write, "quorum.write", SpanKind::Internal);
    let links: Vec<_> = delivery
        .span
        .links
        .iter()
        .map(|link| (link.trace_id.clone(), link.span_id.clone()))
        .collect();
    let origin = (write.span.trace_id.clone(), write.span.span_id.clone());
    assert_eq!(links, [origin], "{delivery:?}");
    assert_eq!((delivery.parent().as_str(), delivery.failure()), ("", None));
    assert_ne!(delivery.trace_id(), write.trace_id());
}

/// Writes a key, and checks that only the coordinator's span for the request to `owner` reports a failure.
async fn check_failed(
    collector: &Collector,
    client: &mut CacheServiceClient<Channel>,
    number: u32,
    owner: &str,
) {
    let trace_id = trace_id(number);
    client
        .set(within(set(), &trace_id, "01"))
        .await
        .expect("a quorum stored it");
    let spans = until("the failed owner's span", PATIENCE, async || {
        let spans = collector.trace(&trace_id);
        let failed = spans.iter().any(|span| span.failure().is_some());
        if failed && spans.len() >= 7 {
            Ok(spans)
        } else {
            Err(format!("{spans:?}"))
        }
    })
    .await;
    for span in &spans {
        let peer = span.attribute("shard_cache.peer.name");
        let expected = if peer.as_deref() == Some(owner) {
            assert!(span.is("replica.write", SpanKind::Client), "{span:?}");
            let reason = span.failure().expect("it failed");
            assert!(["unreachable", "pending"].contains(&reason), "{reason}");
            Some(reason.to_owned())
        } else {
            None
        };
        assert_eq!(span.failure().map(str::to_owned), expected, "{span:?}");
        assert_eq!(span.attribute("error.type"), expected, "{span:?}");
        // Only the failed owner gets a hint.
        let events: &[&str] = if expected.is_some() {
            &["hint_kept"]
        } else {
            &[]
        };
        assert_eq!(span.events(), events, "{span:?}");
    }
}

#[tokio::test]
async fn a_failing_collector_fails_no_request_and_dropped_spans_are_counted() {
    let collector = Collector::start().await;
    let options = exporting_all(&collector);
    let mut cluster = Cluster::start(3, options).await;
    load(&cluster).await;
    assert!(!collector.spans().is_empty());
    collector.hang();
    load_until_dropped(&cluster).await;
    // The hanging collector does not prevent a graceful shutdown.
    cluster[2].terminate();
    let status = cluster[2].ended(PATIENCE).await;
    assert!(status.success(), "{status}");
    let address = collector.address();
    drop(collector);
    load_until_dropped(&cluster).await;
    let log = cluster[0].log();
    assert!(log.contains("spans could not be exported"), "{log}");

    let collector = Collector::start_at(address).await;
    until("spans are exported again", PATIENCE, async || {
        load(&cluster).await;
        let told = cluster[0].log().contains("spans are exported again");
        met(
            told && !collector.spans().is_empty(),
            "none came".to_owned(),
        )
    })
    .await;
}

#[tokio::test]
async fn a_node_exports_its_remaining_spans_before_it_exits() {
    let collector = Collector::start().await;
    let options = traced(&collector).setting("telemetry.traces.flush_interval", "1h");
    let mut cluster = Cluster::start(1, options).await;
    let trace_id = trace_id(30);
    let mut client = grpc(&cluster[0]).await;
    client
        .set(within(set(), &trace_id, "01"))
        .await
        .expect("stored");
    assert!(collector.spans().is_empty());
    cluster[0].terminate();
    let status = cluster[0].ended(PATIENCE).await;
    assert!(status.success(), "{status}");
    assert_eq!(collector.trace(&trace_id).len(), 4);
}

#[tokio::test]
async fn opentelemetry_variables_alone_enable_traces() {
    let collector = Collector::start().await;
    let node = LaunchOptions::new("n1", 1)
        .setting("cluster.bootstrap_wait", "100ms")
        .setting("node.zone", "z1")
        // No setting of the node configures traces, only these standard variables of OpenTelemetry.
        .variable("OTEL_EXPORTER_OTLP_ENDPOINT", collector.endpoint())
        .variable("OTEL_EXPORTER_OTLP_HEADERS", "x-tenant=cache")
        .variable("OTEL_SERVICE_NAME", "my-cache")
        .variable(
            "OTEL_RESOURCE_ATTRIBUTES",
            "deployment.environment.name=a%20test",
        )
        .variable("OTEL_TRACES_SAMPLER", "always_on")
        .variable("OTEL_BSP_SCHEDULE_DELAY", "50");
    let cluster = Cluster::of(vec![node.start().await]);
    cluster.wait_until_ready().await;
    let mut client = grpc(&cluster[0]).await;
    collector.reject(2);
    client.set(Request::new(set())).await.expect("stored");
    until("rejected spans", PATIENCE, async || {
        let dropped = cluster[0].metric("shardcache_otel_spans_dropped_total", &[]);
        match dropped.await? {
            0 => Err("none".to_owned()),
            _ => Ok(()),
        }
    })
    .await;
    let spans = until("spans", PATIENCE, async || match &collector.spans()[..] {
        [] => Err("none".to_owned()),
        spans => Ok(spans.to_vec()),
    })
    .await;
    for (name, value) in [
        ("service.name", "my-cache"),
        ("service.instance.id", "n1"),
        ("service.version", env!("CARGO_PKG_VERSION")),
        ("deployment.environment.name", "a test"),
        ("node.zone", "z1"),
    ] {
        assert_eq!(spans[0].resource(name).as_deref(), Some(value), "{name}");
    }
    assert_eq!(collector.header("x-tenant").as_deref(), Some("cache"));
}

#[tokio::test]
async fn the_log_and_the_printed_configuration_hide_the_credentials_of_the_collector() {
    let collector = crate::harness::command::closed_port();
    let endpoint = format!("http://shop:hunter2@{}", collector.address);
    let shown = endpoint.replace("shop:hunter2", "REDACTED");
    let node = LaunchOptions::new("n1", 1)
        .setting("cluster.bootstrap_wait", "100ms")
        .setting("telemetry.log_level", "trace")
        .variable("OTEL_EXPORTER_OTLP_ENDPOINT", &endpoint)
        .variable("OTEL_EXPORTER_OTLP_HEADERS", "authorization=hunter2")
        .variable("OTEL_TRACES_SAMPLER", "always_on")
        .variable("OTEL_BSP_SCHEDULE_DELAY", "50");
    let cluster = Cluster::of(vec![node.start().await]);
    cluster.wait_until_ready().await;
    cluster[0].run("set k v").await.exits(0);
    until("a failed export is logged", PATIENCE, async || {
        let log = cluster[0].log();
        assert!(!log.contains("hunter2"), "{log}");
        log.contains(&shown).then_some(()).ok_or(log)
    })
    .await;
    for format in ["table", "json"] {
        let output = node::binary()
            .args(["config", "print", "-o", format])
            .env("OTEL_EXPORTER_OTLP_ENDPOINT", &endpoint)
            .output()
            .expect("the binary runs");
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(printed.contains(&shown), "{printed}");
    }
}

#[test]
fn unusable_opentelemetry_variables_are_reported_and_ignored() {
    let output = node::binary()
        .args(["config", "check"])
        .env("OTEL_TRACES_SAMPLER", "sometimes")
        .output()
        .expect("the binary runs");
    let told = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{told}");
    assert!(told.contains("OTEL_TRACES_SAMPLER"), "{told}");
    assert!(told.contains("parentbased_traceidratio"), "{told}");
}

#[tokio::test]
async fn invalid_requests_are_not_recorded_as_errors_of_the_node() {
    let collector = Collector::start().await;
    let node = LaunchOptions::new("n1", 1)
        .setting("cluster.bootstrap_wait", "100ms")
        .variable("OTEL_EXPORTER_OTLP_ENDPOINT", collector.endpoint())
        .variable("OTEL_TRACES_SAMPLER", "always_on")
        .variable("OTEL_BSP_SCHEDULE_DELAY", "50");
    let cluster = Cluster::of(vec![node.start().await]);
    cluster.wait_until_ready().await;
    let mut client = grpc(&cluster[0]).await;
    let no_payload = SetRequest {
        data: None,
        ..set()
    };
    let refused = client.set(Request::new(no_payload)).await;
    assert_eq!(
        refused.expect_err("no payload").code(),
        tonic::Code::InvalidArgument
    );
    let refused = cluster[0].http("/v1/keys/a?consistency=most").await;
    assert_eq!(refused.expect("an answer").status, 400);
    let spans = until(
        "two spans",
        PATIENCE,
        async || match &collector.spans()[..] {
            [one, other] => Ok([one.clone(), other.clone()]),
            spans => Err(format!("{spans:?}")),
        },
    )
    .await;
    for span in &spans {
        assert_eq!(span.failure(), None, "{span:?}");
        assert_eq!(span.attribute("error.type"), None, "{span:?}");
        let refusal = span.attribute("shard_cache.refusal");
        assert_eq!(refusal.as_deref(), Some("invalid_argument"), "{span:?}");
    }
}

#[tokio::test]
async fn a_batch_has_one_server_span_and_spans_for_its_first_keys() {
    let collector = Collector::start().await;
    let options = traced(&collector).setting("telemetry.log_level", "info");
    let cluster = Cluster::start(1, options).await;
    let request = GetManyRequest {
        keys: (0..1000).map(|it| format!("key-{it}")).collect(),
        ..GetManyRequest::default()
    };
    let (mut client, trace_id) = (grpc(&cluster[0]).await, trace_id(1));
    client
        .get_many(within(request, &trace_id, "01"))
        .await
        .expect("answered");
    // Each of 64 keys has a span for its quorum, and two for its owner.
    let spans = trace_of(&collector, &trace_id, 1 + 64 * 3).await;
    let server = only(&spans, "cache.CacheService/GetMany", SpanKind::Server);
    assert_eq!(
        spans.iter().filter(|it| it.parent() == server.id()).count(),
        64
    );
    assert_eq!(
        server.attribute("shard_cache.parts_omitted").as_deref(),
        Some("936")
    );
    assert_eq!(
        server.attribute("shard_cache.misses").as_deref(),
        Some("1000")
    );
}
