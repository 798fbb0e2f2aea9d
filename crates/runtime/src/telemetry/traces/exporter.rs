//! Exports finished spans to a collector with OTLP over gRPC. The exporter has its own thread and runtime, so that a
//! slow or unreachable collector does not affect requests.
//!
//! If an export fails, its spans are dropped and counted. A lasting failure is logged once a minute.

use std::{sync::Arc, thread, time::Duration};

use opentelemetry_otlp::{RetryPolicy, SpanExporter, WithExportConfig as _, WithTonicConfig as _};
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

use super::{KeyValue, connector::Connector, queue::SpanQueue, rejected};
use crate::{
    clock::{Clock, Monotonic},
    config::redact_url,
};

/// How long a node tries to export the remaining spans when it stops.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum interval between warnings about a lasting failure.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct ExporterSettings {
    /// The `http` URL of the collector. It may have credentials.
    pub endpoint: String,
    /// Maximum time that a span waits for a batch to fill.
    pub flush_interval: Duration,
    pub export_timeout: Duration,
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
        let exporter = {
            // The gRPC channel has to be created inside its runtime.
            let _entered = runtime.enter();
            tracing::dispatcher::with_default(&subscriber, || build(&settings))?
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

fn build(settings: &ExporterSettings) -> Result<SpanExporter, ExporterError> {
    let endpoint =
        Endpoint::from_shared(settings.endpoint.clone())?.timeout(settings.export_timeout);
    let mut exporter = SpanExporter::builder()
        .with_tonic()
        .with_channel(endpoint.connect_with_connector_lazy(Connector))
        .with_timeout(settings.export_timeout)
        // Without retries, a failed batch is dropped and counted. Retries would only fill the queue, so that newer
        // spans are dropped instead.
        .with_retry_policy(RetryPolicy::disabled())
        .build()?;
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
}

impl ExportTask {
    async fn run(mut self) {
        while !self.stop.is_cancelled() {
            let stop = self.stop.clone();
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = self.queue.full_batch() => {}
                () = self.clock.sleep(self.settings.flush_interval) => {}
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
            self.settings.export_timeout.min(FLUSH_TIMEOUT)
        } else {
            self.settings.export_timeout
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
        if is_due {
            let endpoint = redact_url(&self.settings.endpoint);
            tracing::warn!(%endpoint, reason, lost, "spans could not be exported and were dropped");
        }
        self.failing = Some(if is_due { (now, 0) } else { (last, lost) });
    }

    fn note_success(&mut self) {
        if self.failing.take().is_some() {
            tracing::info!("spans are exported again");
        }
    }
}
