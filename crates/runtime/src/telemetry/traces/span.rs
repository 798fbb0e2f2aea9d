//! Spans in progress, and the scopes in which their children are created.

use std::{
    borrow::Cow,
    str::FromStr as _,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use opentelemetry::{
    Context, KeyValue, SpanId, TraceFlags, TraceId,
    trace::{Event, Link, SpanContext, SpanKind, Status, TraceContextExt as _, TraceState},
};
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanLinks};

use super::{Recorder, sampling};
use crate::{clock::Monotonic, trace::TraceParent};

/// The `error.type` of a span that was dropped without an outcome.
const CANCELLED: &str = "cancelled";
/// Maximum number of parts of a span's work that get spans of their own, such as the reads of an MGET or the rounds of a
/// transaction. The attribute `shard_cache.parts_omitted` counts the others.
const PARTS_MAX: u32 = 64;

/// The trace context of a span, together with the state of the tracer. Used to create child spans, and to add the
/// span's ids to log lines.
pub struct SpanScope {
    recorder: Arc<Recorder>,
    own: TraceParent,
    /// Number of calls of [`Self::admit_part`].
    parts: AtomicU32,
}

/// A finished span whose times the caller has recorded.
pub struct FinishedSpan {
    /// The id of the span, from [`SpanScope::member`].
    pub span_id: u64,
    pub name: Cow<'static, str>,
    pub kind: SpanKind,
    pub begun: Monotonic,
    pub ended: Monotonic,
    pub attributes: Vec<KeyValue>,
    pub events: Vec<SpanEvent>,
    /// The `error.type`. `None` if the work succeeded.
    pub failure: Option<&'static str>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SpanEvent {
    pub name: &'static str,
    pub at: Monotonic,
}

/// A span in progress. It ends when it is dropped. Without [`Self::succeed`] or [`Self::fail`] it counts as cancelled.
pub struct Span {
    scope: Arc<SpanScope>,
    parent_id: u64,
    is_parent_remote: bool,
    kind: SpanKind,
    name: Cow<'static, str>,
    begun: Monotonic,
    attributes: Vec<KeyValue>,
    links: Vec<SpanContext>,
    events: Vec<SpanEvent>,
    outcome: Option<Result<(), &'static str>>,
}

impl SpanScope {
    pub(super) const fn new(recorder: Arc<Recorder>, own: TraceParent) -> Self {
        Self {
            recorder,
            own,
            parts: AtomicU32::new(0),
        }
    }

    /// Counts a part of the span's work. Returns whether the part may create spans.
    pub fn admit_part(&self) -> bool {
        self.parts.fetch_add(1, Ordering::Relaxed) < PARTS_MAX
    }

    /// Begins a child span in the same node.
    #[must_use]
    pub fn child(&self, name: &'static str, kind: SpanKind) -> Box<Span> {
        let own = TraceParent {
            span_id: self.recorder.ids.next(),
            ..self.own.clone()
        };
        let scope = Self::new(Arc::clone(&self.recorder), own);
        let begun = self.now();
        let mut span = Span::begin(Arc::new(scope), self.own.span_id, kind, name, begun);
        span.is_parent_remote = false;
        Box::new(span)
    }

    /// Generates the number that identifies a *family*, which is a group of child spans. [`Self::member`] derives the
    /// id of each span in the family from this number.
    pub fn family(&self) -> u64 {
        self.recorder.ids.next()
    }

    /// The trace context of the `nth` child span of a family, to be sent to another node.
    pub fn member(&self, family: u64, nth: u8) -> TraceParent {
        TraceParent {
            span_id: sampling::nth(family, nth),
            ..self.own.clone()
        }
    }

    pub const fn trace_id(&self) -> u128 {
        self.own.trace_id
    }

    /// The current time, for the begin and end of spans.
    pub fn now(&self) -> Monotonic {
        self.recorder.clock.monotonic()
    }

    /// Queues a finished child span for export.
    pub fn report(&self, finished: FinishedSpan) {
        self.recorder
            .queue
            .push(self.data(self.own.span_id, false, finished));
    }

    /// The trace context of this span, for links and children.
    pub fn parent(&self) -> TraceParent {
        self.own.clone()
    }

    /// An OpenTelemetry context. While it is attached, log lines carry this span's ids.
    pub fn context(&self) -> Context {
        Context::new().with_remote_span_context(self.span_context(self.own.span_id))
    }

    fn span_context(&self, span_id: u64) -> SpanContext {
        span_context(&self.own, span_id)
    }

    fn data(
        &self,
        parent_id: u64,
        parent_span_is_remote: bool,
        finished: FinishedSpan,
    ) -> SpanData {
        let FinishedSpan {
            span_id,
            name,
            kind,
            begun,
            ended,
            mut attributes,
            events,
            failure,
        } = finished;
        let mut span_events = SpanEvents::default();
        let events = events.into_iter();
        span_events.events.extend(
            events.map(|SpanEvent { name, at }| {
                Event::new(name, self.recorder.wall(at), Vec::new(), 0)
            }),
        );
        let status = match failure {
            None => Status::Unset,
            Some(reason) => {
                attributes.push(KeyValue::new("error.type", reason));
                Status::error(reason)
            }
        };
        SpanData {
            span_context: self.span_context(span_id),
            parent_span_id: SpanId::from_bytes(parent_id.to_be_bytes()),
            parent_span_is_remote,
            span_kind: kind,
            name,
            start_time: self.recorder.wall(begun),
            end_time: self.recorder.wall(ended),
            attributes,
            dropped_attributes_count: 0,
            events: span_events,
            links: SpanLinks::default(),
            status,
            instrumentation_scope: self.recorder.library.clone(),
        }
    }
}

fn span_context(of: &TraceParent, span_id: u64) -> SpanContext {
    let state = of.state.as_deref();
    let state = state.and_then(|state| TraceState::from_str(state).ok());
    SpanContext::new(
        TraceId::from_bytes(of.trace_id.to_be_bytes()),
        SpanId::from_bytes(span_id.to_be_bytes()),
        TraceFlags::SAMPLED,
        false,
        state.unwrap_or_default(),
    )
}

impl std::fmt::Debug for SpanScope {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Scope({})", self.own.traceparent())
    }
}

impl Span {
    pub(super) fn begin(
        scope: Arc<SpanScope>,
        parent_id: u64,
        kind: SpanKind,
        name: &'static str,
        begun: Monotonic,
    ) -> Self {
        Self {
            scope,
            parent_id,
            is_parent_remote: parent_id != 0,
            kind,
            name: name.into(),
            begun,
            attributes: Vec::new(),
            links: Vec::new(),
            events: Vec::new(),
            outcome: None,
        }
    }

    /// The scope for child spans.
    pub const fn scope(&self) -> &Arc<SpanScope> {
        &self.scope
    }

    /// Appends words to the name, such as the node that the span is about.
    pub fn extend_name(&mut self, words: impl std::fmt::Display) {
        self.name = format!("{} {words}", self.name).into();
    }

    pub fn note(&mut self, attributes: impl IntoIterator<Item = KeyValue>) {
        self.attributes.extend(attributes);
    }

    /// Adds links to spans of other traces.
    pub(super) fn link(&mut self, to: &[TraceParent]) {
        let contexts = to.iter().map(|it| span_context(it, it.span_id));
        self.links.extend(contexts);
    }

    pub fn happened(&mut self, events: impl IntoIterator<Item = SpanEvent>) {
        self.events.extend(events);
    }

    pub const fn succeed(&mut self) {
        self.outcome = Some(Ok(()));
    }

    /// Marks the span as failed. `reason` becomes its `error.type`.
    pub const fn fail(&mut self, reason: &'static str) {
        self.outcome = Some(Err(reason));
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        let parts = self.scope.parts.load(Ordering::Relaxed);
        if parts > PARTS_MAX {
            let omitted = i64::from(parts - PARTS_MAX);
            self.note([KeyValue::new("shard_cache.parts_omitted", omitted)]);
        }
        let finished = FinishedSpan {
            span_id: self.scope.own.span_id,
            name: std::mem::take(&mut self.name),
            kind: self.kind.clone(),
            begun: self.begun,
            ended: self.scope.now(),
            attributes: std::mem::take(&mut self.attributes),
            events: std::mem::take(&mut self.events),
            failure: self.outcome.unwrap_or(Err(CANCELLED)).err(),
        };
        let mut data = self
            .scope
            .data(self.parent_id, self.is_parent_remote, finished);
        let links = std::mem::take(&mut self.links).into_iter();
        let link = |context| Link::new(context, Vec::new(), 0);
        data.links.links = links.map(link).collect();
        self.scope.recorder.queue.push(data);
    }
}
