//! The connection to a collector: OTLP over gRPC.
//!
//! It uses the generated client, because the exporter of `opentelemetry-otlp` does not return the number of spans that
//! the collector rejects (`partial_success`).

use std::{
    collections::BTreeMap,
    error::Error,
    io,
    task::{Context, Poll},
    time::Duration,
};

use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use hyper_util::rt::TokioIo;
use opentelemetry_proto::{
    tonic::collector::trace::v1::{
        ExportTraceServiceRequest, trace_service_client::TraceServiceClient,
    },
    transform::{
        common::tonic::ResourceAttributesWithSchema,
        trace::tonic::group_spans_by_resource_and_scope,
    },
};
use opentelemetry_sdk::{Resource, trace::SpanData};
use percent_encoding::percent_decode_str;
use shard_cache_membership::resolver::HostResolver;
use tokio::net::TcpStream;
use tonic::{
    Request, Status,
    metadata::MetadataMap,
    transport::{Channel, Endpoint},
};

use crate::{clock::BoxFuture, config::environment};

/// The default port of `http` URLs.
const HTTP_PORT: u16 = 80;
/// The variables with headers for the collector. Only the first one that is set counts.
const HEADER_VARIABLES: [&str; 2] = [
    "OTEL_EXPORTER_OTLP_TRACES_HEADERS",
    "OTEL_EXPORTER_OTLP_HEADERS",
];

pub(super) struct Collector {
    client: TraceServiceClient<Channel>,
    headers: MetadataMap,
    resource: ResourceAttributesWithSchema,
}

impl Collector {
    /// Call this inside the runtime that exports. The first export opens the connection.
    pub(super) fn new(
        endpoint: String,
        timeout: Duration,
        resource: &Resource,
    ) -> Result<Self, tonic::transport::Error> {
        let endpoint = Endpoint::from_shared(endpoint)?.timeout(timeout);
        Ok(Self {
            client: TraceServiceClient::new(endpoint.connect_with_connector_lazy(Connector)),
            headers: MetadataMap::from_headers(headers_of(&environment::variables())),
            resource: resource.into(),
        })
    }

    /// Sends a batch. Returns the number of spans that the collector has rejected, or why the export has failed.
    ///
    /// It does not retry, because retries would fill the queue, so that newer spans are dropped instead.
    pub(super) async fn export(&self, batch: Vec<SpanData>) -> Result<usize, String> {
        let resource_spans = group_spans_by_resource_and_scope(batch, &self.resource);
        let mut request = Request::new(ExportTraceServiceRequest { resource_spans });
        *request.metadata_mut() = self.headers.clone();
        let response = self.client.clone().export(request).await;
        let response = response.map_err(|status| reason_of(&status))?.into_inner();
        let rejected = response.partial_success.map_or(0, |it| it.rejected_spans);
        Ok(usize::try_from(rejected).unwrap_or_default())
    }
}

/// The status code and its local causes. Omits the collector's message, which may quote secret headers.
fn reason_of(status: &Status) -> String {
    let causes = std::iter::successors(status.source(), |&cause| cause.source());
    let code = format!("gRPC status {:?}", status.code());
    causes.fold(code, |reason, cause| format!("{reason}: {cause}"))
}

/// Parses `name=value,name=value`, where the values are percent-encoded. Skips invalid entries.
fn headers_of(variables: &BTreeMap<String, String>) -> HeaderMap {
    let list = HEADER_VARIABLES
        .iter()
        .find_map(|name| variables.get(*name));
    let header = |entry: &str| {
        let (name, value) = entry.split_once('=').filter(|it| !it.1.trim().is_empty())?;
        let value: Vec<u8> = percent_decode_str(value.trim()).collect();
        let name = HeaderName::try_from(name.trim()).ok()?;
        Some((name, HeaderValue::try_from(value).ok()?))
    };
    let entries = list.into_iter().flat_map(|list| list.split(','));
    entries.filter_map(header).collect()
}

/// Opens TCP connections. It resolves host names without the C library.
struct Connector;

impl tower_service::Service<Uri> for Connector {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = BoxFuture<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, collector: Uri) -> Self::Future {
        Box::pin(async move {
            let host = collector.host().unwrap_or_default();
            let host = host.trim_start_matches('[').trim_end_matches(']');
            let port = collector.port_u16().unwrap_or(HTTP_PORT);
            let addresses = HostResolver::default().lookup(host, port).await?;
            let stream = TcpStream::connect(&addresses[..]).await?;
            stream.set_nodelay(true)?;
            Ok(TokioIo::new(stream))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_decoded_and_those_for_traces_replace_the_general_ones() {
        let [traces, general] = HEADER_VARIABLES.map(str::to_owned);
        let list = " Key = Basic%20YQ== ,no value,empty=,bad name=1,bad=%0A,b=100%";
        let mut variables = BTreeMap::from([(general, list.to_owned())]);
        let shown = |variables: &_| format!("{:?}", headers_of(variables));
        assert_eq!(shown(&variables), r#"{"key": "Basic YQ==", "b": "100%"}"#);
        variables.insert(traces, "c=1".to_owned());
        assert_eq!(shown(&variables), r#"{"c": "1"}"#);
    }
}
