//! A trace collector (OTLP over gRPC and HTTP) in the test's process. It keeps all spans. Tests can make it hang, or report
//! spans as rejected. Dropping the collector closes its port.

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
};

use axum::routing::post;
use bytes::Bytes;
use http::{Extensions, HeaderMap};
use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_server::{TraceService, TraceServiceServer},
    },
    common::v1::{KeyValue, any_value},
    trace::v1::{self, span::SpanKind, status::StatusCode},
};
use prost::Message as _;
use tokio::{
    net::TcpListener,
    runtime::{Builder, Runtime},
};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, metadata::MetadataMap, service::Routes, transport::Server};

/// An exported span.
#[derive(Clone, Debug)]
pub(crate) struct Span {
    /// `service.instance.id` of its resource.
    pub(crate) node: String,
    /// `service.name` of its resource.
    pub(crate) service: String,
    /// All attributes of its resource.
    pub(crate) resource: Vec<KeyValue>,
    /// The span itself.
    pub(crate) span: v1::Span,
}

impl Span {
    pub(crate) fn trace_id(&self) -> String {
        hex(&self.span.trace_id)
    }

    pub(crate) fn id(&self) -> String {
        hex(&self.span.span_id)
    }

    pub(crate) fn parent(&self) -> String {
        hex(&self.span.parent_span_id)
    }

    /// Ignores the name of a node at the end of the span's name.
    pub(crate) fn is(&self, name: &str, kind: SpanKind) -> bool {
        self.span
            .name
            .split(" n")
            .next()
            .map(|it| it.trim_end_matches(" at"))
            == Some(name)
            && self.span.kind() == kind
    }

    /// The message of its error status. `None` if it has not failed.
    pub(crate) fn failure(&self) -> Option<&str> {
        let status = self.span.status.as_ref()?;
        (status.code() == StatusCode::Error).then_some(status.message.as_str())
    }

    /// An attribute of its resource.
    pub(crate) fn resource(&self, name: &str) -> Option<String> {
        text_of(&self.resource, name)
    }

    /// The names of its events, in order.
    pub(crate) fn events(&self) -> Vec<&str> {
        let events = self.span.events.iter();
        events.map(|event| event.name.as_str()).collect()
    }

    pub(crate) fn attribute(&self, name: &str) -> Option<String> {
        text_of(&self.span.attributes, name)
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn text_of(attributes: &[KeyValue], name: &str) -> Option<String> {
    let found = attributes.iter().find(|attribute| attribute.key == name)?;
    match found.value.as_ref()?.value.as_ref()? {
        any_value::Value::StringValue(text) => Some(text.clone()),
        any_value::Value::IntValue(number) => Some(number.to_string()),
        any_value::Value::BoolValue(truth) => Some(truth.to_string()),
        other => Some(format!("{other:?}")),
    }
}

#[derive(Clone, Default)]
struct CollectorState {
    spans: Arc<Mutex<Vec<Span>>>,
    hangs: Arc<AtomicBool>,
    rejects: Arc<AtomicI64>,
    headers: Arc<Mutex<MetadataMap>>,
}

#[tonic::async_trait]
impl TraceService for CollectorState {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        if self.hangs.load(Ordering::Acquire) {
            std::future::pending::<()>().await;
        }
        let headers = request.metadata().clone();
        *self.headers.lock().unwrap_or_else(PoisonError::into_inner) = headers;
        let mut kept = self.spans.lock().unwrap_or_else(PoisonError::into_inner);
        for resource_spans in request.into_inner().resource_spans {
            let resource = resource_spans.resource.unwrap_or_default().attributes;
            let of = |name| text_of(&resource, name).unwrap_or_default();
            let (node, service) = (of("service.instance.id"), of("service.name"));
            for span in resource_spans
                .scope_spans
                .into_iter()
                .flat_map(|scope| scope.spans)
            {
                kept.push(Span {
                    node: node.clone(),
                    service: service.clone(),
                    resource: resource.clone(),
                    span,
                });
            }
        }
        let partial_success = ExportTracePartialSuccess {
            rejected_spans: self.rejects.load(Ordering::Acquire),
            error_message: String::new(),
        };
        Ok(Response::new(ExportTraceServiceResponse {
            partial_success: Some(partial_success),
        }))
    }
}

/// A running collector.
pub(crate) struct Collector {
    address: SocketAddr,
    kept: CollectorState,
    /// The collector has its own runtime, so that dropping the collector closes all connections.
    runtime: Option<Runtime>,
}

impl Collector {
    pub(crate) async fn start() -> Self {
        Self::start_at("127.0.0.1:0".parse().expect("an address")).await
    }

    /// Starts a collector at a given address, for example to replace a collector that was dropped.
    pub(crate) async fn start_at(address: SocketAddr) -> Self {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime");
        let listening = runtime.spawn(TcpListener::bind(address));
        let listener = listening.await.expect("no panic").expect("a free port");
        let address = listener.local_addr().expect("an address");
        let kept = CollectorState::default();
        let state = kept.clone();
        let over_http = post(async move |headers: HeaderMap, body: Bytes| {
            let message = ExportTraceServiceRequest::decode(body).expect("an export");
            let request = Request::from_parts(
                MetadataMap::from_headers(headers),
                Extensions::new(),
                message,
            );
            state
                .export(request)
                .await
                .expect("accepted")
                .into_inner()
                .encode_to_vec()
        });
        let routes = Routes::new(TraceServiceServer::new(kept.clone())).into_axum_router();
        let routes = routes.route("/otlp/v1/traces", over_http);
        let serving = async move {
            let serving = Server::builder()
                .accept_http1(true)
                .add_routes(routes.into())
                .serve_with_incoming(TcpListenerStream::new(listener));
            serving.await.expect("the collector serves");
        };
        drop(runtime.spawn(serving));
        Self {
            address,
            kept,
            runtime: Some(runtime),
        }
    }

    pub(crate) const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The endpoint for the nodes' configuration.
    pub(crate) fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Stops responding. The collector still accepts requests.
    pub(crate) fn hang(&self) {
        self.kept.hangs.store(true, Ordering::Release);
    }

    /// Makes the response to each further export report this number of rejected spans. The collector keeps all spans
    /// anyway.
    pub(crate) fn reject(&self, spans: i64) {
        self.kept.rejects.store(spans, Ordering::Release);
    }

    /// A header of the last export.
    pub(crate) fn header(&self, name: &str) -> Option<String> {
        let headers = self.kept.headers.lock();
        let headers = headers.unwrap_or_else(PoisonError::into_inner);
        let value = headers.get(name)?.to_str().ok()?;
        Some(value.to_owned())
    }

    /// All spans so far.
    pub(crate) fn spans(&self) -> Vec<Span> {
        let kept = self.kept.spans.lock();
        kept.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// All spans of one trace so far.
    pub(crate) fn trace(&self, trace_id: &str) -> Vec<Span> {
        let mut spans = self.spans();
        spans.retain(|span| span.trace_id() == trace_id);
        spans
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
