//! Tests the client with a mock node that responds, hangs or closes the connection.

#![allow(
    clippy::unwrap_used,
    reason = "a test that cannot be set up has failed"
)]

mod common;

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt as _;
use opentelemetry::{
    global,
    trace::{SpanKind, Status as SpanStatus},
};
use opentelemetry_sdk::{
    error::OTelSdkResult,
    trace::{SdkTracerProvider, SpanData, SpanExporter},
};
use shard_cache_client::{
    CallOptions, Client, ClientError, ClientOptions, HealthResponse, Outcome, Routing, Ttl, Value,
};
use shard_cache_proto::cache::{
    DeleteManyRequest, DeleteManyResponse, DeleteRequest, DeleteResponse, Failure, GetManyRequest,
    GetManyResponse, GetRequest, GetResponse, GetResult, HealthRequest, SetManyRequest,
    SetManyResponse, SetRequest, SetResponse, SetResult, Version,
    cache_service_server::{CacheService, CacheServiceServer},
    get_response, get_result, set_result,
};
use shard_cache_proto::cluster::cluster_server::ClusterServer;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Code, Request, Response, Status, transport::Server};

use common::{Members, long_timeouts};

const VERSION: Version = Version {
    millis: 1,
    counter: 2,
    writer: 3,
};

/// A mock node. The key of a read selects the response. Some responses echo a part of the request, such as its timeout.
struct Mirror;

#[tonic::async_trait]
impl CacheService for Mirror {
    async fn set(&self, request: Request<SetRequest>) -> Result<Response<SetResponse>, Status> {
        let ttl = request.into_inner().ttl.map_or(0, |ttl| ttl.seconds);
        let stored = u32::try_from(ttl).unwrap_or_default();
        Ok(Response::new(SetResponse {
            version: Some(VERSION),
            stored,
            ..SetResponse::default()
        }))
    }

    async fn get(&self, request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        let timeout = request.metadata().get("grpc-timeout").cloned();
        let parent = request.metadata().get("traceparent").cloned();
        match request.into_inner().key.as_str() {
            "silent" => std::future::pending().await,
            "large" => Ok(Response::new(found(vec![0; 2 * 1024 * 1024].into()))),
            "refused" => Err(Status::invalid_argument("key is wrong")),
            "parent" => {
                let parent = parent.map(|parent| parent.as_bytes().to_vec());
                Ok(Response::new(found(parent.unwrap_or_default().into())))
            }
            "timeout" => {
                let timeout = timeout.map(|timeout| timeout.as_bytes().to_vec());
                Ok(Response::new(found(timeout.unwrap_or_default().into())))
            }
            _ => Ok(Response::new(GetResponse {
                found: Some(false),
                ..GetResponse::default()
            })),
        }
    }

    async fn delete(&self, _: Request<DeleteRequest>) -> Result<Response<DeleteResponse>, Status> {
        Err(Status::unavailable("draining: this node is leaving"))
    }

    async fn get_many(
        &self,
        request: Request<GetManyRequest>,
    ) -> Result<Response<GetManyResponse>, Status> {
        let result = |key: String| {
            let failed = |code: Code| {
                Some(get_result::Result::Failure(Failure {
                    code: code.into(),
                    reason: "no_quorum".to_owned(),
                    message: key.clone(),
                    retry_after_ms: 7,
                }))
            };
            let result = match key.as_str() {
                "shed" => failed(Code::ResourceExhausted),
                "lonely" => failed(Code::Unavailable),
                "late" => failed(Code::DeadlineExceeded),
                "illegal" => failed(Code::InvalidArgument),
                "nothing" => None,
                _ => Some(get_result::Result::Response(found(key.into()))),
            };
            GetResult { result }
        };
        let keys = request.into_inner().keys.into_iter();
        let answered = keys.filter(|key| key != "forgotten");
        Ok(Response::new(GetManyResponse {
            results: answered.map(result).collect(),
        }))
    }

    async fn set_many(
        &self,
        _request: Request<SetManyRequest>,
    ) -> Result<Response<SetManyResponse>, Status> {
        let failure = Failure {
            code: Code::Unknown.into(),
            ..Failure::default()
        };
        let unknown = SetResult {
            result: Some(set_result::Result::Failure(failure)),
        };
        Ok(Response::new(SetManyResponse {
            results: vec![unknown],
        }))
    }

    async fn delete_many(
        &self,
        _request: Request<DeleteManyRequest>,
    ) -> Result<Response<DeleteManyResponse>, Status> {
        Err(Status::unavailable("draining: this node is leaving"))
    }

    async fn health(&self, _: Request<HealthRequest>) -> Result<Response<HealthResponse>, Status> {
        Ok(Response::new(HealthResponse {
            status: "ok".to_owned(),
            ..HealthResponse::default()
        }))
    }
}

fn found(bytes: bytes::Bytes) -> GetResponse {
    GetResponse {
        found: Some(true),
        data: Some(get_response::Data::ValueBytes(bytes)),
        ..GetResponse::default()
    }
}

async fn listener() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Runs `test` with a client of the mock node, and stops the node afterwards.
async fn with_mirror<F: Future<Output = ()>>(test: impl FnOnce(Client) -> F) {
    with_mirror_for(long_timeouts(), test).await;
}

async fn with_mirror_for<F: Future<Output = ()>>(
    options: ClientOptions,
    test: impl FnOnce(Client) -> F,
) {
    let (listener, address) = listener().await;
    let server = Server::builder()
        .add_service(CacheServiceServer::new(Mirror))
        .serve_with_incoming(TcpListenerStream::new(listener));
    let test = async {
        let client = Client::connect(&address.to_string(), options).await;
        test(client.unwrap()).await;
    };
    tokio::select! {
        biased;
        () = test => {}
        ended = server => panic!("the server ended: {ended:?}"),
    }
}

fn within(millis: u64) -> CallOptions {
    CallOptions {
        timeout: Some(Duration::from_millis(millis)),
        ..CallOptions::default()
    }
}

#[tokio::test]
async fn responses_are_converted_to_values() {
    with_mirror(|client| async move {
        let call = CallOptions::default();
        let ttl = Ttl::After(Duration::from_secs(7));
        let written = client.set("k", Value::from("v"), ttl, &call).await.unwrap();
        assert_eq!((written.stored, written.version.writer), (7, 3));
        assert_eq!(client.get("absent", &call).await.unwrap().hit, None);
        assert_eq!(client.health().await.unwrap().status, "ok");
    })
    .await;
}

#[tokio::test]
async fn the_timeout_is_sent_to_the_node() {
    with_mirror(|client| async move {
        let read = client.get("timeout", &within(61_234)).await.unwrap();
        assert_eq!(read.hit.unwrap().value.as_bytes(), b"61234000u");
    })
    .await;
}

#[tokio::test]
async fn a_call_to_a_hanging_node_times_out_with_an_unknown_outcome() {
    with_mirror(|client| async move {
        let error = client.get("silent", &within(50)).await.unwrap_err();
        assert_eq!(error.code(), "DEADLINE_EXCEEDED", "{error:?}");
        assert_eq!(error.outcome(), Outcome::Unknown);
    })
    .await;
}

#[tokio::test]
async fn a_call_times_out_if_the_server_accepts_connections_but_never_responds() {
    let (_listener, address) = listener().await;
    let client = Client::connect(&address.to_string(), long_timeouts())
        .await
        .unwrap();
    let error = client.get("k", &within(50)).await.unwrap_err();
    assert_eq!(error.code(), "DEADLINE_EXCEEDED", "{error:?}");
}

#[tokio::test]
async fn rejected_calls_were_not_applied() {
    with_mirror(|client| async move {
        let refused = client
            .get("refused", &CallOptions::default())
            .await
            .unwrap_err();
        assert_eq!(refused.code(), "REJECTED", "{refused:?}");
        assert!(refused.to_string().contains("key is wrong"), "{refused}");
        let error = client
            .delete("k", &CallOptions::default())
            .await
            .unwrap_err();
        assert_eq!(error.outcome(), Outcome::NotApplied);
        let ClientError::Unavailable { reason, .. } = error else {
            panic!("{error:?}")
        };
        assert_eq!(reason, "draining");
    })
    .await;
}

#[tokio::test]
async fn the_next_endpoint_is_tried_if_one_is_unreachable() {
    let (closed, address) = listener().await;
    drop(closed);
    let closed = address.to_string();
    let options = long_timeouts();
    let error = Client::connect(&closed, options).await.unwrap_err();
    assert_eq!(error.code(), "UNREACHABLE", "{error:?}");
    assert!(error.to_string().contains(&closed), "{error}");
    with_mirror(|client| async move {
        let endpoints = [closed, client.endpoint().to_owned()];
        let second = Client::connect_any(&endpoints, options).await.unwrap();
        assert_eq!(second.endpoint(), client.endpoint());
    })
    .await;
}

#[tokio::test]
async fn a_response_above_the_size_limit_has_an_unknown_outcome() {
    let options = ClientOptions {
        message_bytes_max: 1024 * 1024,
        ..long_timeouts()
    };
    with_mirror_for(options, |client| async move {
        let error = client.get("large", &CallOptions::default()).await;
        let error = error.unwrap_err();
        assert_eq!(error.code(), "BAD_ANSWER", "{error:?}");
        assert_eq!(error.outcome(), Outcome::Unknown);
    })
    .await;
}

#[tokio::test]
async fn responses_up_to_the_nodes_limit_are_accepted() {
    with_mirror(|client| async move {
        let read = client.get("large", &CallOptions::default()).await.unwrap();
        assert_eq!(read.hit.unwrap().value.as_bytes().len(), 2 * 1024 * 1024);
    })
    .await;
}

#[tokio::test]
async fn calls_go_to_the_connected_node_while_owners_are_unreachable() {
    let (closed, nowhere) = listener().await;
    drop(closed);
    let (listener, address) = listener().await;
    let has_told = Arc::new(AtomicBool::new(false));
    let unreachable = Members {
        addresses: vec![nowhere],
        has_told: Arc::clone(&has_told),
    };
    let server = Server::builder()
        .add_service(CacheServiceServer::new(Mirror))
        .add_service(ClusterServer::new(unreachable))
        .serve_with_incoming(TcpListenerStream::new(listener));
    let test = async {
        let options = ClientOptions {
            routing: Routing::Owners,
            ..long_timeouts()
        };
        let client = Client::connect(&address.to_string(), options)
            .await
            .unwrap();
        // Read 100 more times after the client has requested the members. That gives it time to try the unreachable
        // owner.
        let mut knowing = 0;
        while knowing < 100 {
            let read = client.get("absent", &CallOptions::default()).await;
            assert_eq!(read.unwrap().hit, None);
            knowing += u32::from(has_told.load(Ordering::Relaxed));
        }
    };
    tokio::select! {
        biased;
        () = test => {}
        ended = server => panic!("the server ended: {ended:?}"),
    }
}

#[tokio::test]
async fn each_item_of_a_batch_has_its_own_result() {
    with_mirror(async |client| {
        let options = CallOptions::default();
        let keys = ["a", "shed", "lonely", "late", "illegal", "nothing", "b"];
        let results = client.get_many(&keys, &options).await.unwrap();
        assert!(results[0].is_ok() && results[6].is_ok());
        let failed: Vec<_> = results
            .iter()
            .filter_map(|one| one.as_ref().err())
            .collect();
        let told = failed.iter().map(|error| (error.code(), error.outcome()));
        assert_eq!(
            told.collect::<Vec<_>>(),
            [
                ("SHED", Outcome::NotApplied),
                ("UNAVAILABLE", Outcome::NotApplied),
                ("DEADLINE_EXCEEDED", Outcome::Unknown),
                ("REJECTED", Outcome::NotApplied),
                ("BAD_ANSWER", Outcome::Unknown),
            ]
        );
        let short = client.get_many(&["a", "forgotten"], &options).await;
        assert_eq!(short.unwrap_err().code(), "BAD_ANSWER");
        let value = ("k".to_owned(), Value::from("v"), Ttl::Default);
        let written = client.set_many(vec![value], &options).await.unwrap();
        let error = written[0].as_ref().unwrap_err();
        assert_eq!(error.outcome(), Outcome::Unknown);
        let refused = client.delete_many(&["k"], &options).await;
        assert_eq!(refused.unwrap_err().code(), "UNAVAILABLE");
    })
    .await;
}

/// Collects finished spans.
#[derive(Clone, Debug, Default)]
struct Ended(Arc<Mutex<Vec<SpanData>>>);

impl SpanExporter for Ended {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.0.lock().unwrap().extend(batch);
        Ok(())
    }
}

/// This test sets the global tracer provider. That does not affect the other tests of this file, which record no spans.
#[tokio::test]
async fn calls_record_spans_and_send_their_context() {
    let ended = Ended::default();
    let provider = SdkTracerProvider::builder()
        .with_simple_exporter(ended.clone())
        .build();
    global::set_tracer_provider(provider.clone());
    let options = ClientOptions {
        spans: true,
        ..long_timeouts()
    };
    with_mirror_for(options, |client| async move {
        let call = CallOptions::default();
        let read = client.get("parent", &call).await.unwrap();
        let sent = match read.hit.unwrap().value {
            Value::Bytes(bytes) => String::from_utf8(bytes.to_vec()).unwrap(),
            Value::Text(text) => text,
        };
        client.delete("k", &call).await.unwrap_err();
        client.get_many(&["a", "b"], &call).await.unwrap();
        let silent = client.get("silent", &call);
        // Polls the call once and drops it, which cancels it.
        assert!(silent.now_or_never().is_none());

        let spans = ended.0.lock().unwrap().clone();
        let [get, delete, get_many, cancelled] = spans.try_into().unwrap();
        let of = |span: &SpanData, name: &str| {
            let found = span.attributes.iter().find(|it| it.key.as_str() == name);
            found.map(|it| it.value.to_string())
        };
        let context = &get.span_context;
        let (trace_id, span_id) = (context.trace_id(), context.span_id());
        assert_eq!(sent, format!("00-{trace_id}-{span_id}-01"));
        assert_eq!((&*get.name, &get.span_kind), ("GET", &SpanKind::Client));
        assert_eq!(of(&get, "server.address").unwrap(), "127.0.0.1");
        assert_eq!(of(&get, "db.system.name").unwrap(), "shard-cache");
        assert_eq!(get.status, SpanStatus::Unset);
        assert_eq!(of(&delete, "error.type").unwrap(), "UNAVAILABLE");
        assert_eq!(
            of(&delete, "db.response.status_code").unwrap(),
            "Unavailable"
        );
        assert_eq!(of(&get_many, "db.operation.batch.size").unwrap(), "2");
        assert_eq!(of(&cancelled, "error.type").unwrap(), "cancelled");
    })
    .await;
}
