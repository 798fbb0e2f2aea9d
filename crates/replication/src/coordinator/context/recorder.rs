//! Records how a request is executed. The coordinator reports each event once: an attempt, a request to an owner, a
//! reply, a hedge, a retry, the end. From these events, a [`Recorder`] derives the metrics. It also derives spans if
//! the request is *sampled* for tracing, and an [`Explanation`] if the request is *explained*, which means that the
//! client asked for one.
//!
//! An *exchange* consists of the operations of one attempt and the owners' replies to them.

use std::sync::Arc;

use shard_cache_membership::identity::NodeId;

use crate::{
    clock::Monotonic,
    coordinator::{
        context::{CoordinatorContext, RequestAttempt},
        exchange::{
            in_flight::ExchangeHandle,
            replica_requests::{ReplicaRequests, ReplicaSpans},
        },
        explanation::{
            Choice, Event, ExplainedOwner, Explanation, Hint, OwnerAnswer, OwnerReply, Purpose,
            ReplicaRequest, Stage,
        },
        placement::Placement,
        quorum::QuorumRequirement,
        request::{CommandResult, RequestError, RequestOptions},
    },
    key::Key,
    ring::Ring,
    sync::{Mutex, lock},
    telemetry::{
        HedgeOutcome, NonLocalCause, Op, RepairMode,
        traces::{KeyValue, Span, SpanEvent, SpanKind, SpanScope},
    },
    transport::LinkState,
};

/// Maximum number of requests to owners in an explanation. The oldest ones are dropped.
const REQUESTS_MAX: usize = 64;
/// Maximum number of recorded stages. The time of further stages counts towards the last recorded one.
const STAGES_MAX: usize = 128;
/// Maximum number of events of a span. Later ones are dropped.
const EVENTS_MAX: usize = 32;

pub(in crate::coordinator) struct Recorder<'a> {
    context: &'a CoordinatorContext,
    /// Set if the request is sampled or explained.
    recording: Option<Box<Recording>>,
}

struct Recording {
    is_explained: bool,
    /// The span of the request, if it is sampled. A round has none.
    span: Option<Box<Span>>,
    /// The parent of the spans of requests to owners.
    scope: Option<Arc<SpanScope>>,
    timeline: Mutex<Timeline>,
}

struct Timeline {
    since: Monotonic,
    /// Stages that have ended, each with its end relative to `since`.
    stages: Vec<(Stage, Monotonic)>,
    present: Stage,
    requests: Vec<ReplicaRequest>,
    events: Vec<(Event, Monotonic)>,
    attempts: u32,
    /// The slot and owners of the last attempt, and the number of owners that the attempt needs. Set only for explained
    /// requests.
    planned: Option<(Placement, u8)>,
    /// See [`Explanation::read_path`].
    read_path: Option<&'static str>,
}

impl<'a> Recorder<'a> {
    /// Creates a recorder that only updates metrics.
    pub(in crate::coordinator) const fn off(context: &'a CoordinatorContext) -> Self {
        Self {
            context,
            recording: None,
        }
    }

    /// Creates a recorder for rounds of an update or a transaction. Their requests to owners get spans below `trace`.
    pub(in crate::coordinator) fn of_round(
        context: &'a CoordinatorContext,
        trace: Option<&Arc<SpanScope>>,
    ) -> Self {
        let recording = trace.filter(|it| it.admit_part()).map(|scope| Recording {
            is_explained: false,
            span: None,
            scope: Some(Arc::clone(scope)),
            timeline: Mutex::new(Timeline {
                attempts: 1,
                ..Timeline::new(scope.now(), Monotonic::ZERO)
            }),
        });
        Self {
            context,
            recording: recording.map(Box::new),
        }
    }

    /// Starts recording a request. The time since its arrival counts as `Stage::Admission`. `trace` is set if the
    /// request is sampled.
    pub(in crate::coordinator) fn begin(
        context: &'a CoordinatorContext,
        op: Op,
        key: &Key,
        options: RequestOptions,
        trace: Option<&Arc<SpanScope>>,
    ) -> Self {
        let is_explained = options.detail.is_explained();
        let trace = trace.filter(|it| it.admit_part());
        if trace.is_none() && !is_explained {
            return Self::off(context);
        }
        let admitted = context.clock.monotonic().saturating_sub(options.arrived);
        let timeline = Timeline::new(options.arrived, admitted);
        let span = trace.map(|scope| {
            let name = if op.is_write() {
                "quorum.write"
            } else {
                "quorum.read"
            };
            let mut span = scope.child(name, SpanKind::Internal);
            span.note([key_hash(key)]);
            let slot = i64::from(key.slot(context.map.partitioner).0);
            span.note([KeyValue::new("shard_cache.slot", slot)]);
            span
        });
        let recording = Recording {
            is_explained,
            scope: span.as_deref().map(|span| Arc::clone(span.scope())),
            span,
            timeline: Mutex::new(timeline),
        };
        Self {
            context,
            recording: Some(Box::new(recording)),
        }
    }

    /// Whether the request is sampled or explained.
    pub(in crate::coordinator) const fn is_on(&self) -> bool {
        self.recording.is_some()
    }

    /// The parent of further spans, if the request is sampled.
    pub(in crate::coordinator) fn trace(&self) -> Option<&Arc<SpanScope>> {
        self.recording.as_ref()?.scope.as_ref()
    }

    fn record(&self, change: impl FnOnce(&mut Timeline, Monotonic)) {
        if let Some(recording) = &self.recording {
            let now = self.context.clock.monotonic();
            change(&mut lock(&recording.timeline), now);
        }
    }

    pub(in crate::coordinator) fn attempt(&self) {
        self.record(|timeline, now| {
            timeline.attempts = timeline.attempts.saturating_add(1);
            timeline.enter(Stage::Plan, now);
        });
    }

    pub(in crate::coordinator) fn planned(
        &self,
        placement: &Placement,
        requirement: QuorumRequirement,
    ) {
        if let Some(recording) = self.explained() {
            lock(&recording.timeline).planned = Some((placement.clone(), requirement.required));
        }
    }

    /// Records why a read was not local. `None` means that it was.
    pub(in crate::coordinator) fn note_read_path(&self, cause: Option<NonLocalCause>) {
        self.record(|timeline, _| {
            timeline.read_path =
                Some(cause.map_or("local", crate::telemetry::labels::Label::as_str))
        });
    }

    /// Ends the current stage and starts another one.
    pub(in crate::coordinator) fn enter(&self, stage: Stage) {
        self.record(|timeline, now| timeline.enter(stage, now));
    }

    pub(in crate::coordinator) fn note(&self, event: Event) {
        let metrics = &self.context.metrics;
        let counter = match event {
            Event::HedgeRefused => Some(metrics.hedges.get(HedgeOutcome::NoBudget)),
            Event::Restamped => Some(&metrics.restamps),
            Event::WriteBack => Some(metrics.read_repairs.get(RepairMode::Blocking)),
            // `HedgeSent` updates no metric here, because `Coordinator::next_step` counts hedges itself. That method
            // counts a hedge even if no owner is left to ask, in which case there is no `HedgeSent` event.
            Event::HedgeSent | Event::OwnerReplaced | Event::Reconfigured => None,
        };
        if let Some(counter) = counter {
            counter.inc();
        }
        self.record(|timeline, now| {
            if timeline.events.len() < EVENTS_MAX {
                timeline.events.push((event, now));
            }
        });
    }

    /// Records the requests of a new exchange to the owners at `positions`. Returns `None` if the request is neither
    /// sampled nor explained.
    pub(in crate::coordinator) fn begin_exchange(
        &self,
        attempt: RequestAttempt<'_>,
        purpose: Purpose,
        positions: impl IntoIterator<Item = u8>,
    ) -> Option<Box<ReplicaRequests>> {
        let recording = self.recording.as_deref()?;
        let spans = recording.scope.as_ref().map(|scope| ReplicaSpans {
            scope: Arc::clone(scope),
            family: scope.family(),
            key_hash: key_hash(attempt.key),
            slot: attempt.placement.slot,
        });
        Some(Box::new(ReplicaRequests {
            clock: Arc::clone(&self.context.clock),
            since: attempt.options.arrived,
            requests: self.requests(recording, attempt, purpose, Choice::First, positions),
            spans: spans.map(Arc::new),
        }))
    }

    /// Records that a read asks further owners because others failed or are late.
    pub(in crate::coordinator) fn query_more(
        &self,
        handle: &ExchangeHandle<'_>,
        attempt: RequestAttempt<'_>,
        positions: &[u8],
        choice: Choice,
    ) {
        self.note(match choice {
            Choice::Hedge => Event::HedgeSent,
            Choice::First | Choice::Next => Event::OwnerReplaced,
        });
        if let Some(recording) = &self.recording {
            let positions = positions.iter().copied();
            let more = self.requests(recording, attempt, Purpose::Read, choice, positions);
            handle.read(|read| {
                if let Some(requests) = &mut read.requests {
                    requests.requests.extend(more);
                }
            });
        }
    }

    fn requests(
        &self,
        recording: &Recording,
        attempt: RequestAttempt<'_>,
        purpose: Purpose,
        choice: Choice,
        positions: impl IntoIterator<Item = u8>,
    ) -> Vec<ReplicaRequest> {
        let now = self.context.clock.monotonic();
        let number = lock(&recording.timeline).attempts;
        let view = Arc::clone(&self.context.view.borrow());
        let owners = attempt.placement.configuration.owners();
        let requests = positions.into_iter().filter_map(|position| {
            let node_id = owners.get(usize::from(position))?.node_id;
            Some(ReplicaRequest {
                position,
                node_id,
                name: self.context.map.names.of(&view, node_id),
                is_local: node_id == self.context.own,
                purpose,
                attempt: number,
                choice,
                sent: now.saturating_sub(attempt.options.arrived),
                answered: None,
                reply: OwnerReply::bare(OwnerAnswer::Pending),
                hint: Hint::None,
            })
        });
        requests.collect()
    }

    /// Releases an exchange that has an outcome, and adds its requests to the explanation.
    pub(in crate::coordinator) fn finish_exchange(&self, handle: ExchangeHandle<'_>) {
        let Some(recording) = self.explained() else {
            return;
        };
        let mut finished = handle.finish();
        let requests = &mut lock(&recording.timeline).requests;
        requests.append(&mut finished);
        let excess = requests.len().saturating_sub(REQUESTS_MAX);
        requests.drain(..excess);
    }

    fn explained(&self) -> Option<&Recording> {
        let recording = self.recording.as_deref();
        recording.filter(|recording| recording.is_explained)
    }

    /// Records the result of the request. Returns the explanation if the client asked for one, unless the request
    /// failed before its owners were known.
    pub(in crate::coordinator) fn end(
        self,
        op: Op,
        result: &Result<CommandResult, RequestError>,
        options: RequestOptions,
    ) -> Option<Box<Explanation>> {
        self.context.count(op, result, options);
        self.end_uncounted(result)
    }

    /// Like [`Self::end`], for a request that does not count in the metrics.
    #[inline]
    pub(in crate::coordinator) fn end_uncounted(
        self,
        result: &Result<CommandResult, RequestError>,
    ) -> Option<Box<Explanation>> {
        self.enter(Stage::Answer);
        let Self { context, recording } = self;
        let Recording {
            is_explained,
            span,
            timeline,
            ..
        } = *recording?;
        let mut timeline = lock(&timeline);
        if let Some(mut span) = span {
            timeline.end_span(&mut span, result);
        }
        is_explained.then(|| context.explain(&mut timeline))?
    }
}

impl Timeline {
    /// `admitted` is the end of `Stage::Admission`, relative to `since`.
    fn new(since: Monotonic, admitted: Monotonic) -> Self {
        Self {
            since,
            stages: vec![(Stage::Admission, admitted)],
            present: Stage::Plan,
            requests: Vec::new(),
            events: Vec::new(),
            attempts: 0,
            planned: None,
            read_path: None,
        }
    }

    fn enter(&mut self, stage: Stage, now: Monotonic) {
        let ended = now.saturating_sub(self.since);
        let is_full = self.stages.len() >= STAGES_MAX;
        match self.stages.last_mut() {
            Some(last) if last.0 == self.present || is_full => last.1 = ended,
            Some(_) | None => self.stages.push((self.present, ended)),
        }
        self.present = stage;
    }

    fn count(&self, wanted: Event) -> u32 {
        let events = self.events.iter().filter(|(event, _)| *event == wanted);
        // At most EVENTS_MAX.
        u32::try_from(events.count()).unwrap_or(u32::MAX)
    }

    fn end_span(&self, span: &mut Span, result: &Result<CommandResult, RequestError>) {
        span.note([
            KeyValue::new("shard_cache.attempts", i64::from(self.attempts)),
            KeyValue::new("shard_cache.hedged", self.count(Event::HedgeSent) > 0),
            KeyValue::new("shard_cache.wrote_back", self.count(Event::WriteBack) > 0),
            KeyValue::new(
                "shard_cache.restamps",
                i64::from(self.count(Event::Restamped)),
            ),
        ]);
        span.note(
            self.read_path
                .map(|it| KeyValue::new("shard_cache.read_path", it)),
        );
        span.happened(self.events.iter().map(|(event, at)| SpanEvent {
            name: event.as_str(),
            at: *at,
        }));
        match result {
            Ok(done) => {
                span.note([KeyValue::new("shard_cache.degraded", done.degraded)]);
                span.succeed();
            }
            Err(error) => span.fail(error.reason()),
        }
    }
}

impl CoordinatorContext {
    fn explain(&self, timeline: &mut Timeline) -> Option<Box<Explanation>> {
        let (placement, needed) = timeline.planned.take()?;
        let owners = placement.configuration.owners().iter();
        let owners = owners.map(|owner| {
            let is_for_owner = |request: &&ReplicaRequest| request.node_id == owner.node_id;
            let requests = || timeline.requests.iter().rev().filter(is_for_owner);
            let is_first = |purpose| matches!(purpose, Purpose::Read | Purpose::Write);
            let last = requests().find(|request| is_first(request.purpose));
            let last = last.or_else(|| requests().next());
            let last = last.filter(|request| request.attempt == timeline.attempts);
            let answer = last.map_or(OwnerAnswer::NotAsked, |request| request.reply.answer);
            let is_full = requests().find_map(|request| request.reply.is_full);
            self.explained_owner(&placement, owner.node_id, answer, is_full)
        });
        Some(Box::new(Explanation {
            slot: placement.slot,
            configuration: placement.configuration.id(),
            ring_hash: self.map.ring.load().as_deref().map(Ring::hash),
            owners: owners.collect(),
            needed,
            read_path: timeline.read_path,
            attempts: timeline.attempts,
            restamps: timeline.count(Event::Restamped),
            requests: std::mem::take(&mut timeline.requests),
            since: timeline.since,
            stages: std::mem::take(&mut timeline.stages),
        }))
    }

    fn explained_owner(
        &self,
        placement: &Placement,
        node_id: NodeId,
        answer: OwnerAnswer,
        is_full: Option<bool>,
    ) -> ExplainedOwner {
        let is_own = node_id == self.own;
        let view = Arc::clone(&self.view.borrow());
        let member = view.member(node_id);
        let record = member.and_then(|member| member.record.as_ref());
        let reach = (!is_own).then(|| self.transport.reach(node_id));
        let answer = match (answer, reach) {
            // The owner was not asked, because it was unreachable.
            (OwnerAnswer::NotAsked, Some(LinkState::Down)) => OwnerAnswer::Unreachable,
            (answer, _) => answer,
        };
        ExplainedOwner {
            name: self.map.names.of(&view, node_id),
            answer,
            score: Ring::score(node_id, placement.slot),
            zone: record.map(|record| record.zone.clone()).unwrap_or_default(),
            liveness: member.map(|member| member.liveness),
            reach,
            is_full: is_full
                .or_else(|| is_own.then(|| self.map.snapshot.load().is_full(placement.slot))),
        }
    }
}

/// The hash of the key as a span attribute. Keys may be personal data and never appear in traces.
fn key_hash(key: &Key) -> KeyValue {
    KeyValue::new("shard_cache.key_hash", format!("{:016x}", key.hash()))
}
