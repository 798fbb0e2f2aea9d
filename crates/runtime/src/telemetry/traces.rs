//! Distributed tracing: spans of sampled requests, exported with OTLP.
//!
//! This module creates the spans itself, with times from the node's clock and ids from a seeded random generator. It
//! does not export the spans of the `tracing` crate, which libraries create as well. Otherwise each export would create
//! further spans. Requests that are not sampled create no spans. A node handles requests in the same way whether
//! tracing is on or off.
//!
//! - `sampling`: decides which requests are recorded, and generates ids.
//! - `span`: spans in progress.
//! - `queue`: a bounded queue of finished spans.
//! - `exporter`: sends finished spans to the collector, on its own thread.
//! - `connector`: connects to the collector.
//! - `rejected`: counts the spans that the collector rejects.

mod connector;
mod exporter;
mod queue;
mod rejected;
mod sampling;
mod span;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use opentelemetry::{InstrumentationScope, SpanId, TraceId, trace::TraceContextExt as _};

use self::sampling::Ids;
pub use self::{
    exporter::{Exporter, ExporterError, ExporterSettings},
    queue::SpanQueue,
    sampling::Sampler,
    span::{FinishedSpan, Span, SpanEvent, SpanScope},
};
use crate::{
    clock::{Clock, Monotonic, Now},
    trace::TraceParent,
};

/// Threshold for detecting that the wall clock was set back, in nanoseconds. It applies to how far the wall clock lags
/// behind the time that the monotonic clock predicts. A smaller lag is a rounding error, because readings of the wall
/// clock are truncated to milliseconds.
const WALL_LAG_MAX_NANOS: u64 = 2_000_000;

/// The role of a span, such as client or server.
pub use opentelemetry::trace::SpanKind;

pub use opentelemetry::KeyValue;

/// Creates spans of sampled requests. Creates none if tracing is off. Clones share the state.
#[derive(Clone, Default)]
pub struct Tracer(Option<Arc<Recorder>>);

/// The state of a tracer that is on.
struct Recorder {
    /// The name of this node.
    node: String,
    sampler: Sampler,
    ids: Ids,
    clock: Arc<dyn Clock>,
    /// Wall-clock time at the origin of the monotonic clock, in nanoseconds since the Unix epoch.
    origin_nanos: AtomicU64,
    queue: Arc<SpanQueue>,
    library: InstrumentationScope,
}

impl Tracer {
    pub const fn off() -> Self {
        Self(None)
    }

    /// Creates a tracer that adds finished spans to `queue`. `seed` initialises the generator of ids.
    pub fn new(
        node: &str,
        sampler: Sampler,
        seed: u64,
        clock: Arc<dyn Clock>,
        queue: Arc<SpanQueue>,
    ) -> Self {
        let library = InstrumentationScope::builder("shard-cache")
            .with_version(env!("CARGO_PKG_VERSION"))
            .build();
        Self(Some(Arc::new(Recorder {
            node: node.to_owned(),
            sampler,
            ids: Ids::new(seed),
            clock,
            origin_nanos: AtomicU64::new(0),
            queue,
            library,
        })))
    }

    /// Whether any request can be sampled.
    #[inline]
    pub const fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Begins the server span of a client request. `None` if the request is not sampled. `state` returns the
    /// `tracestate` of the request, and is only called for sampled requests.
    pub fn begin_request(
        &self,
        name: &'static str,
        parent: impl FnOnce() -> Option<TraceParent>,
        state: impl FnOnce() -> Option<Arc<str>>,
    ) -> Option<Box<Span>> {
        let recorder = self.0.as_ref()?;
        let parent = parent();
        let low = parent
            .as_ref()
            .map_or_else(|| recorder.ids.next(), |parent| parent.trace_id as u64);
        if !recorder.sampler.records(parent.as_ref(), low) {
            return None;
        }
        let parent = parent.map(|parent| TraceParent {
            state: state(),
            ..parent
        });
        Some(Box::new(Recorder::begin(
            recorder,
            name,
            SpanKind::Server,
            parent,
            low,
        )))
    }

    /// Begins the root span of background work, with links to the spans in `links`. If `links` is not empty, the span
    /// is always recorded. Otherwise the sampler decides. Returns `None` if the span is not recorded.
    #[must_use]
    pub fn begin_root(&self, name: &'static str, links: &[TraceParent]) -> Option<Box<Span>> {
        let recorder = self.0.as_ref()?;
        let low = recorder.ids.next();
        if links.is_empty() && !recorder.sampler.records(None, low) {
            return None;
        }
        let mut span = Recorder::begin(recorder, name, SpanKind::Internal, None, low);
        span.link(links);
        Some(Box::new(span))
    }

    /// Begins an owner's server span for a read or write that a coordinator has sent to it. `parent` is the
    /// coordinator's span. The span's name ends with that of this node. `None` if the operation is not sampled.
    #[must_use]
    pub fn begin_operation(&self, name: &'static str, parent: &TraceParent) -> Option<Box<Span>> {
        let mut span =
            self.begin_request(name, || Some(parent.clone()), || parent.state.clone())?;
        span.extend_name(format_args!("at {}", self.0.as_ref()?.node));
        Some(span)
    }
}

impl std::fmt::Debug for Tracer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.0.is_some() {
            "Tracer(on)"
        } else {
            "Tracer(off)"
        })
    }
}

impl Recorder {
    fn begin(
        recorder: &Arc<Self>,
        name: &'static str,
        kind: SpanKind,
        parent: Option<TraceParent>,
        low: u64,
    ) -> Span {
        let now = recorder.clock.now();
        recorder.set_origin(now);
        let (trace_id, parent_id, state) = match parent {
            Some(parent) => (parent.trace_id, parent.span_id, parent.state),
            None => {
                let high = u128::from(recorder.ids.next());
                ((high << 64) | u128::from(low), 0, None)
            }
        };
        let own = TraceParent {
            trace_id,
            span_id: recorder.ids.next(),
            sampled: true,
            state,
        };
        let scope = SpanScope::new(Arc::clone(recorder), own);
        Span::begin(Arc::new(scope), parent_id, kind, name, now.monotonic)
    }

    /// Updates `origin_nanos`, the estimated wall-clock time at which the monotonic clock was zero. Readings of the
    /// wall clock are truncated to milliseconds, so each reading gives an estimate that is up to 1 ms too low. The
    /// highest estimate is therefore kept, unless the wall clock was set back.
    fn set_origin(&self, now: Now) {
        let wall = now.wall_millis.saturating_mul(1_000_000);
        let seen = wall.saturating_sub(nanos(now.monotonic));
        let known = self.origin_nanos.load(Ordering::Relaxed);
        if seen > known || known - seen > WALL_LAG_MAX_NANOS {
            self.origin_nanos.store(seen, Ordering::Relaxed);
        }
    }

    fn wall(&self, at: Monotonic) -> SystemTime {
        let origin = Duration::from_nanos(self.origin_nanos.load(Ordering::Relaxed));
        UNIX_EPOCH + origin + at
    }
}

pub fn whole(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

/// Ends the span of background work, if there is one. `counts` become attributes. If `failure` is set, the span fails
/// with it as the attribute `error.type`.
pub fn end<const N: usize>(
    span: &mut Option<Box<Span>>,
    counts: [(&'static str, usize); N],
    failure: Option<&'static str>,
) {
    let Some(mut span) = span.take() else { return };
    span.note(counts.map(|(name, count)| KeyValue::new(name, whole(count))));
    match failure {
        None => span.succeed(),
        Some(word) => span.fail(word),
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// The trace id and span id of the sampled request that the current thread executes, for log lines.
pub fn current() -> Option<(TraceId, SpanId)> {
    opentelemetry::Context::map_current(|context| {
        context.has_active_span().then(|| {
            let span = context.span();
            let ids = span.span_context();
            (ids.trace_id(), ids.span_id())
        })
    })
}

#[cfg(test)]
mod tests;
