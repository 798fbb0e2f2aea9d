//! Exports finished spans to a collector with OTLP. The exporter has its own thread and runtime, so that a
//! slow or unreachable collector does not affect requests.
//!
//! If an export fails, its spans are dropped and counted. A lasting failure is logged once a minute.

use std::{sync::Arc, thread, time::Duration};

use opentelemetry_http::hyper::HyperClient;
use opentelemetry_otlp::{
    Protocol, RetryPolicy, SpanExporter, WithExportConfig as _, WithHttpConfig, WithTonicConfig,
};
use opentelemetry_sdk::{
    Resource,
    error::OTelSdkError,
    trace::{SpanData, SpanExporter as _},
};
use thiserror::Error;
use tokio::{runtime, sync::oneshot};
use tokio_util::sync::CancellationToken;
use tonic::transport::Endpoint;
use tracing::{Dispatch, instrument::WithSubscriber as _};

use super::{
    KeyValue,
    connector::{ConnectFailure, connector},
    queue::SpanQueue,
    rejected,
};
use crate::{
    clock::{Clock, Monotonic},
    config::{TracesConfig, TracesProtocol, redact_url},
    security::SecurityError,
};

/// How long a node tries to export the remaining spans when it stops.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum interval between warnings about a lasting failure.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct ExporterSettings {
    /// The URL of the collector. It may have credentials.
    pub url: String,
    pub traces: TracesConfig,
    /// The resource attributes of this node, which apply to all of its spans.
    pub resource: Vec<KeyValue>,
}

/// Why the exporter could not be started. The node then runs without exporting spans.
#[derive(Debug, Error)]
pub enum ExporterError {
    #[error("the thread of the span exporter could not be started: {0}")]
    Thread(#[from] std::io::Error),
    /// A setting of the exporter, or an environment variable that the OTLP library reads, is invalid.
    #[error("the settings of the span exporter are invalid: {0}")]
    Settings(#[from] opentelemetry_otlp::ExporterBuildError),
    #[error("the endpoint of the span exporter is invalid: {0}")]
    Endpoint(#[from] tonic::transport::Error),
    #[error("TLS for the collector: {0}")]
    Tls(#[from] SecurityError),
}

/// The exporter's thread. Dropping it stops the thread without waiting for it.
#[derive(Debug)]
pub struct Exporter {
    stop: CancellationToken,
    ended: Option<oneshot::Receiver<()>>,
}

impl Exporter {
    /// Starts the thread that exports the spans of `queue`.
    ///
    /// # Errors
    /// [`ExporterError`].
    pub fn start(
        settings: ExporterSettings,
        queue: Arc<SpanQueue>,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, ExporterError> {
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let subscriber = rejected::subscriber(Arc::clone(&queue));
        let connect_failure = ConnectFailure::default();
        let exporter = {
            // The gRPC channel has to be created inside its runtime.
            let _entered = runtime.enter();
            tracing::dispatcher::with_default(&subscriber, || {
                build(&settings, connect_failure.clone())
            })
        };
        let exporter = match exporter {
            Ok(exporter) => exporter,
            Err(error) => {
                // Dropping the runtime would block, which panics in the caller's runtime.
                runtime.shutdown_background();
                return Err(error);
            }
        };
        let stop = CancellationToken::new();
        let (end, ended) = oneshot::channel();
        let work = ExportTask {
            exporter,
            subscriber,
            queue,
            clock,
            settings,
            stop: stop.clone(),
            failing: None,
            connect_failure,
            has_exported: false,
        };
        thread::Builder::new()
            .name("span exporter".to_owned())
            .spawn(move || {
                runtime.block_on(work.run());
                // Sending fails if the `Exporter` was dropped without a call of `stop`.
                let _dropped = end.send(());
            })?;
        Ok(Self {
            stop,
            ended: Some(ended),
        })
    }

    /// Exports the remaining spans, for at most two seconds, and stops the thread.
    pub async fn stop(mut self, clock: &dyn Clock) {
        self.stop.cancel();
        let Some(ended) = self.ended.take() else {
            return;
        };
        tokio::select! {
            biased;
            _ended = ended => {}
            () = clock.sleep(FLUSH_TIMEOUT) => tracing::warn!("the remaining spans were not exported in time"),
        }
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

fn build(
    settings: &ExporterSettings,
    failure: ConnectFailure,
) -> Result<SpanExporter, ExporterError> {
    let (url, timeout) = (settings.url.clone(), settings.traces.export_timeout);
    let connector = connector(&settings.traces, failure)?;
    // Without retries, a failed batch is dropped and counted. Retries would only fill the queue, so that newer spans are
    // dropped instead.
    let retries = RetryPolicy::disabled();
    let mut exporter = match settings.traces.protocol {
        TracesProtocol::Grpc => {
            let endpoint = Endpoint::from_shared(url)?.timeout(timeout);
            let builder = SpanExporter::builder().with_tonic().with_timeout(timeout);
            let builder = builder.with_channel(endpoint.connect_with_connector_lazy(connector));
            WithTonicConfig::with_retry_policy(builder, retries).build()?
        }
        TracesProtocol::HttpProtobuf => {
            let builder = SpanExporter::builder().with_http().with_timeout(timeout);
            let builder = builder
                .with_protocol(Protocol::HttpBinary)
                .with_endpoint(url);
            let builder = builder.with_http_client(HyperClient::new(connector, timeout, None));
            WithHttpConfig::with_retry_policy(builder, retries).build()?
        }
    };
    let resource = Resource::builder_empty().with_attributes(settings.resource.clone());
    exporter.set_resource(&resource.build());
    Ok(exporter)
}

struct ExportTask {
    exporter: SpanExporter,
    /// Receives the log events of `exporter`.
    subscriber: Dispatch,
    queue: Arc<SpanQueue>,
    clock: Arc<dyn Clock>,
    settings: ExporterSettings,
    stop: CancellationToken,
    /// While exports fail: the time of the last warning, and the number of spans lost since then.
    failing: Option<(Monotonic, usize)>,
    connect_failure: ConnectFailure,
    has_exported: bool,
}

impl ExportTask {
    async fn run(mut self) {
        while !self.stop.is_cancelled() {
            let stop = self.stop.clone();
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = self.queue.full_batch() => {}
                () = self.clock.sleep(self.settings.traces.flush_interval) => {}
            }
            self.export_pending().await;
        }
        // Export the spans that were added during the last export.
        self.export_pending().await;
        self.queue.abandon();
    }

    /// Exports one batch, and then only full batches, because each export has a fixed cost. During shutdown, exports all
    /// spans. Returns at the first failure.
    async fn export_pending(&mut self) {
        loop {
            let batch = self.queue.take_batch();
            let count = batch.len();
            if count == 0 {
                return;
            }
            match self.export(batch).await {
                Ok(()) => self.note_success(),
                Err(reason) => {
                    self.queue.lost(count);
                    self.note_failure(count, &reason);
                    return;
                }
            }
            if !self.queue.has_full_batch() && !self.stop.is_cancelled() {
                return;
            }
        }
    }

    async fn export(&self, batch: Vec<SpanData>) -> Result<(), String> {
        // The timeout of the OTLP library does not include connecting, so this function applies its own timeout to the
        // whole export.
        let limit = if self.stop.is_cancelled() {
            self.settings.traces.export_timeout.min(FLUSH_TIMEOUT)
        } else {
            self.settings.traces.export_timeout
        };
        let export = self
            .exporter
            .export(batch)
            .with_subscriber(self.subscriber.clone());
        tokio::select! {
            biased;
            exported = export => exported.map_err(|error| match error {
                OTelSdkError::Timeout(after) => format!("no answer within {after:?}"),
                other => other.to_string(),
            }),
            () = self.clock.sleep(limit) => Err(format!("no answer within {limit:?}")),
        }
    }

    fn note_failure(&mut self, lost: usize, reason: &str) {
        let now = self.clock.monotonic();
        let (last, before) = self.failing.unwrap_or((Monotonic::ZERO, 0));
        let lost = before + lost;
        let is_due = self.failing.is_none() || now.saturating_sub(last) >= WARNING_INTERVAL;
        let reason = self.with_remedy(reason);
        if is_due {
            let endpoint = redact_url(&self.settings.url);
            tracing::warn!(%endpoint, reason, lost, "spans could not be exported and were dropped");
        }
        self.failing = Some(if is_due { (now, 0) } else { (last, lost) });
    }

    fn with_remedy(&self, reason: &str) -> String {
        let is_refusal = ["401", "403", "Unauthenticated", "PermissionDenied"]
            .iter()
            .any(|it| reason.contains(it));
        match self.connect_failure.take() {
            Some(cause) if cause.contains("UnknownIssuer") => {
                format!(
                    "cannot connect: {cause}. Set OTEL_EXPORTER_OTLP_CERTIFICATE to the CA of the collector"
                )
            }
            Some(cause) if cause.contains("corrupt message") => {
                format!("cannot connect: {cause}. If this port has no TLS, use an http URL")
            }
            Some(cause) => format!("cannot connect: {cause}"),
            None if is_refusal => {
                format!("{reason}. Check the credentials in OTEL_EXPORTER_OTLP_HEADERS")
            }
            None if self.has_exported => reason.to_owned(),
            None => {
                let remedy = self.settings.traces.protocol.remedy();
                format!(
                    "{reason}. Check the scheme and the path of the URL. If this port speaks another protocol, {remedy}"
                )
            }
        }
    }

    fn note_success(&mut self) {
        self.has_exported = true;
        if self.failing.take().is_some() {
            tracing::info!("spans are exported again");
        }
    }
}
