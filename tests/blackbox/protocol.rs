//! Parts of the gRPC protocol that libraries, load balancers and tools rely on, besides the cache methods.

use std::io::Write as _;

use flate2::{
    Compression,
    write::{GzEncoder, ZlibEncoder},
};
use prost::Message as _;
use shard_cache_client::CallOptions;
use shard_cache_proto::cache::{SetRequest, set_request::Data};
use tonic::{Code, transport::Channel};
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};
use tonic_reflection::pb::v1::{
    ServerReflectionRequest, ServerReflectionResponse, server_reflection_request::MessageRequest,
    server_reflection_response::MessageResponse,
};

use crate::harness::{
    Cluster,
    wire::{Wire, framed},
};

const SET: &str = "/cache.CacheService/Set";
const GET: &str = "/cache.CacheService/Get";
const MIB: usize = 1024 * 1024;

fn set(key: &str, value: Vec<u8>) -> Vec<u8> {
    let request = SetRequest {
        key: key.to_owned(),
        data: Some(Data::ValueBytes(value.into())),
        ..SetRequest::default()
    };
    request.encode_to_vec()
}

fn gzip(message: &[u8]) -> Vec<u8> {
    let mut packed = GzEncoder::new(Vec::new(), Compression::best());
    packed.write_all(message).expect("memory");
    packed.finish().expect("memory")
}

#[tokio::test]
async fn compressed_messages_are_limited_and_unknown_compression_is_rejected() {
    let cluster = Cluster::shared().await;
    let (wire, client) = (Wire::to(&cluster[0]).await, cluster.client(1).await);
    let mut deflated = ZlibEncoder::new(Vec::new(), Compression::best());
    let text = vec![b'x'; 100_000];
    deflated
        .write_all(&set("protocol:deflate", text.clone()))
        .expect("memory");
    for (encoding, packed) in [
        ("gzip", gzip(&set("protocol:gzip", text.clone()))),
        ("deflate", deflated.finish().expect("memory")),
    ] {
        let headers = [("grpc-encoding", encoding)];
        let told = wire.call(SET, &headers, [framed(1, &packed)]).await;
        assert_eq!(told.code(), Code::Ok, "{told:?}");
        let accepted = told.headers["grpc-accept-encoding"].to_str();
        assert!(accepted.expect("text").contains("gzip"));
        let key = format!("protocol:{encoding}");
        let read = client.get(&key, &CallOptions::default()).await;
        let hit = read.expect("an answer").hit.expect("it was stored");
        assert_eq!(hit.value.as_bytes(), text);
    }
    let bomb = gzip(&set("protocol:bomb", vec![0; 4 * MIB]));
    let told = wire.call(SET, &[("grpc-encoding", "gzip")], [framed(1, &bomb)]);
    let told = told.await;
    assert_eq!(told.code(), Code::InvalidArgument);
    assert!(told.message().contains("max_value_size"), "{told:?}");
    // All services accept compressed messages.
    for path in [
        "/grpc.health.v1.Health/Check",
        "/shardcache.v1.Cluster/Members",
    ] {
        let told = wire.call(path, &[("grpc-encoding", "gzip")], [framed(1, &gzip(b""))]);
        assert_eq!(told.await.code(), Code::Ok, "{path}");
    }
    let told = wire.call(GET, &[("grpc-encoding", "snappy")], [framed(1, b"")]);
    let told = told.await;
    assert_eq!(told.code(), Code::Unimplemented);
    assert_eq!(
        told.headers["grpc-accept-encoding"],
        "identity,deflate,gzip"
    );
}

#[tokio::test]
async fn large_metadata_is_limited_and_the_connection_stays_open() {
    let cluster = Cluster::shared().await;
    let wire = Wire::to(&cluster[0]).await;
    for (size, code) in [
        (10_000, Code::Ok),
        (64 * 1024, Code::Ok),
        (100_000, Code::InvalidArgument),
        (400_000, Code::InvalidArgument),
        (1, Code::Ok),
    ] {
        let baggage = [("baggage", &*"x".repeat(size))];
        let told = wire.call("/cache.CacheService/Health", &baggage, [framed(0, b"")]);
        let told = told.await;
        assert_eq!(told.code(), code, "{size}: {told:?}");
    }
}

#[tokio::test]
async fn invalid_and_oversized_messages_leave_the_connection_usable() {
    let cluster = Cluster::shared().await;
    let wire = Wire::to(&cluster[0]).await;
    for method in ["Set", "Get", "Delete", "SetMany", "GetMany", "DeleteMany"] {
        let path = format!("/cache.CacheService/{method}");
        let told = wire
            .call(&path, &[], [framed(0, b"\x0a\x02\xff\xfe")])
            .await;
        assert_eq!(told.code(), Code::InvalidArgument, "{method}");
        // The four messages together exceed the flow-control window of the connection. The calls therefore hang unless
        // the node releases the window for a rejected message.
        for _ in 0..4 {
            let told = wire.call(&path, &[], [framed(0, &vec![0; 4 * MIB])]).await;
            assert_eq!(told.code(), Code::InvalidArgument, "{method}");
            let limit = match method {
                "Set" => "1048576%20(server.cache.max_value_size",
                "Get" | "Delete" => "1024%20(server.cache.max_key_size",
                _ => "2097152%20(server.limits.max_batch_bytes",
            };
            let message = told.message();
            assert!(message.contains(limit), "{method}: {message}");
            assert!(message.contains("4194304"), "{method}: {message}");
        }
    }
    let value = framed(0, &set("protocol:after", vec![1; MIB]));
    assert_eq!(wire.call(SET, &[], [value]).await.code(), Code::Ok);
}

#[tokio::test]
async fn a_unary_call_without_exactly_one_message_has_no_effect() {
    let cluster = Cluster::shared().await;
    let wire = Wire::to(&cluster[0]).await;
    let one = framed(0, &set("protocol:two", vec![1]));
    for frames in [
        vec![],
        vec![one.clone(), one.clone()],
        vec![[&one[..], &one].concat()],
    ] {
        let told = wire.call(SET, &[], frames).await;
        assert_eq!(told.code(), Code::Unimplemented, "{told:?}");
    }
    let read = cluster.client(0).await;
    let read = read.get("protocol:two", &CallOptions::default()).await;
    assert_eq!(read.expect("an answer").hit, None);
}

#[tokio::test]
async fn requests_that_are_not_grpc_get_an_http_error() {
    let cluster = Cluster::shared().await;
    let wire = Wire::to(&cluster[0]).await;
    for path in [
        GET,
        "/cache.CacheService/Health",
        "/grpc.health.v1.Health/Check",
        "/",
        "/other",
    ] {
        for kind in ["application/json", "text/plain", "application/grpc-web"] {
            let told = wire.post(path, &[("content-type", kind)], []).await;
            assert_eq!(told.status, 415, "{path}: {kind}");
        }
        assert_eq!(wire.post(path, &[], []).await.status, 415, "{path}");
    }
    let told = wire
        .call("/cache.CacheService/Other", &[], [framed(0, b"")])
        .await;
    assert_eq!((told.status, told.code()), (200, Code::Unimplemented));
}

#[tokio::test]
async fn reflection_continues_after_a_query_for_an_unknown_symbol() {
    let cluster = Cluster::shared().await;
    let wire = Wire::to(&cluster[0]).await;
    let questions = [
        "other.Service",
        "cache.CacheService",
        "google.rpc.ErrorInfo",
    ]
    .map(|symbol| {
        let question = ServerReflectionRequest {
            host: "a host".to_owned(),
            message_request: Some(MessageRequest::FileContainingSymbol(symbol.to_owned())),
        };
        framed(0, &question.encode_to_vec())
    });
    for version in ["v1", "v1alpha"] {
        let path = format!("/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo");
        let told = wire.call(&path, &[], questions.clone()).await;
        assert_eq!(told.code(), Code::Ok);
        let responses: Vec<ServerReflectionResponse> = told.messages();
        assert!(
            responses
                .iter()
                .all(|response| response.valid_host == "a host")
        );
        let [error, cache, details] = &responses[..] else {
            panic!("{responses:?}")
        };
        let is_file = |response: &ServerReflectionResponse| {
            matches!(
                response.message_response,
                Some(MessageResponse::FileDescriptorResponse(_))
            )
        };
        assert!(matches!(
            error.message_response,
            Some(MessageResponse::ErrorResponse(_))
        ));
        assert!(is_file(cache) && is_file(details));
    }
}

#[tokio::test]
async fn watching_the_health_of_an_unknown_service_reports_service_unknown() {
    let cluster = Cluster::shared().await;
    let address = format!("http://{}", cluster[0].addresses().grpc);
    let endpoint = Channel::from_shared(address).expect("an address");
    let mut health = HealthClient::new(endpoint.connect().await.expect("a connection"));
    let of = |service: &str| HealthCheckRequest {
        service: service.to_owned(),
    };
    let unknown = health.watch(of("other")).await.expect("it is watched");
    let mut unknown = unknown.into_inner();
    let first = unknown
        .message()
        .await
        .expect("the stream stays open")
        .expect("a status");
    assert_eq!(first.status(), ServingStatus::ServiceUnknown);
    for service in [
        "",
        "cache.CacheService",
        "shardcache.v1.Cluster",
        "grpc.health.v1.Health",
    ] {
        let status = health.check(of(service)).await.expect("a known service");
        assert_eq!(
            status.into_inner().status(),
            ServingStatus::Serving,
            "{service}"
        );
    }
    let refused = health
        .check(of("other"))
        .await
        .expect_err("an unknown service");
    assert_eq!(refused.code(), Code::NotFound);
    let more = tokio::select! {
        biased;
        more = unknown.message() => Some(more),
        () = std::future::ready(()) => None,
    };
    assert!(more.is_none(), "{more:?}");
}
