//! Counts the spans that a collector rejects in a successful export (`partial_success`). The OTLP library reports this number
//! only in a log event, which needs its feature `internal-logs`.

use std::{fmt, sync::Arc};

use tracing::{
    Dispatch, Event,
    field::{Field, Visit},
    level_filters::LevelFilter,
};
use tracing_subscriber::{
    Layer, Registry,
    layer::{Context, SubscriberExt as _},
};

use super::queue::SpanQueue;

/// The subscriber for all calls of the OTLP library. It adds rejected spans to the dropped spans of `queue`. It logs nothing,
/// because the library's events may contain secret headers.
pub(super) fn subscriber(queue: Arc<SpanQueue>) -> Dispatch {
    let warnings = Registry::default().with(LevelFilter::WARN);
    Dispatch::new(warnings.with(RejectedSpans(queue)))
}

struct RejectedSpans(Arc<SpanQueue>);

impl<S: tracing::Subscriber> Layer<S> for RejectedSpans {
    fn on_event(&self, event: &Event<'_>, _context: Context<'_, S>) {
        event.record(&mut &*self);
    }
}

impl Visit for &RejectedSpans {
    fn record_i64(&mut self, field: &Field, value: i64) {
        if field.name() == "rejected_spans" {
            self.0.lost(usize::try_from(value).unwrap_or_default());
        }
    }

    fn record_debug(&mut self, _field: &Field, _value: &dyn fmt::Debug) {}
}
