//! Spans of sampled requests: their durations and outcomes.

use opentelemetry::trace::{SpanKind, Status};
use opentelemetry_sdk::trace::SpanData;
use prometheus_client::metrics::counter::Counter;

use super::*;
use crate::telemetry::traces::{Sampler, Span, SpanQueue};

/// A cluster whose requests are all sampled.
struct Recorded {
    world: TestCluster,
    tracer: Tracer,
    queue: Arc<SpanQueue>,
}

impl Recorded {
    fn new() -> Self {
        let clock = Arc::new(LeapClock::default());
        let queue = Arc::new(SpanQueue::new(64, 64, Counter::default()));
        let seam = Arc::clone(&clock) as Arc<dyn Clock>;
        let tracer = Tracer::new("n1", Sampler::ratio(1.0), 1, seam, Arc::clone(&queue));
        Self {
            world: TestCluster::traced(clock, tracer.clone()),
            tracer,
            queue,
        }
    }

    fn root(&self) -> Box<Span> {
        let begun = self.tracer.begin_request("root", || None, || None);
        begun.expect("all requests are sampled")
    }

    async fn ask(&self, command: Command) -> Result<CommandResult, RequestError> {
        let mut root = self.root();
        let request = Request {
            key: key(),
            command,
            options: self.world.options(50),
            trace: Some(Arc::clone(root.scope())),
        };
        let executed = self.world.coordinator.execute(request);
        let outcome = self.world.run(executed).await;
        root.succeed();
        outcome.result
    }

    fn spans(&self) -> Vec<SpanData> {
        self.queue.take_batch()
    }
}

fn of<'a>(spans: &'a [SpanData], name: &str, kind: SpanKind) -> Vec<&'a SpanData> {
    let matching = spans
        .iter()
        .filter(|span| span.name.split(' ').next() == Some(name) && span.span_kind == kind);
    matching.collect()
}

fn events(span: &SpanData) -> Vec<&str> {
    span.events
        .iter()
        .map(|event| event.name.as_ref())
        .collect()
}

fn attribute(span: &SpanData, name: &str) -> Option<opentelemetry::Value> {
    let mut attributes = span.attributes.iter();
    let found = attributes.find(|attribute| attribute.key.as_str() == name)?;
    Some(found.value.clone())
}

fn failures<'a>(spans: &[&'a SpanData]) -> Vec<&'a str> {
    let reason = |span: &&'a SpanData| match &span.status {
        Status::Error { description } => Some(description.as_ref()),
        Status::Unset | Status::Ok => None,
    };
    spans.iter().filter_map(reason).collect()
}

#[tokio::test]
async fn the_span_of_a_silent_owner_fails_and_ends_with_the_exchange() {
    let recorded = Recorded::new();
    recorded.world.set_behaviour(1, Behaviour::Silent);
    recorded.ask(set_to("one")).await.unwrap();
    recorded.world.settle().await;
    let spans = recorded.spans();
    let queried = of(&spans, "replica.write", SpanKind::Client);
    assert_eq!(queried.len(), 3);
    assert_eq!(failures(&queried), ["pending"]);
    let longest = queried
        .iter()
        .map(|span| span.end_time.duration_since(span.start_time).unwrap())
        .max()
        .unwrap();
    assert!(longest >= Duration::from_millis(49), "{longest:?}");
    assert_eq!(of(&spans, "replica.write", SpanKind::Server).len(), 2);
    assert_eq!(
        failures(&of(&spans, "quorum.write", SpanKind::Internal)),
        [""; 0]
    );
}

#[tokio::test]
async fn a_late_reply_ends_its_span() {
    let recorded = Recorded::new();
    recorded.world.set_behaviour(2, Behaviour::Late);
    recorded.ask(set_to("one")).await.unwrap();
    let early = recorded.spans();
    assert!(of(&early, "replica.write", SpanKind::Client).is_empty());
    let quorum = of(&early, "quorum.write", SpanKind::Internal)[0];
    recorded.world.clock.sleep(Duration::from_millis(1)).await;
    let late = std::mem::take(&mut *crate::sync::lock(&recorded.world.peers.late));
    for (token, reply) in late {
        recorded.world.in_flight.complete(token, reply);
    }
    let spans = recorded.spans();
    let queried = of(&spans, "replica.write", SpanKind::Client);
    assert_eq!(queried.len(), 3);
    assert_eq!(failures(&queried), [""; 0]);
    for span in &queried {
        assert_eq!(span.parent_span_id, quorum.span_context.span_id());
    }
    let after = queried
        .iter()
        .filter(|span| span.end_time > quorum.end_time);
    assert_eq!(after.count(), 1);
}

#[tokio::test]
async fn spans_show_failed_owners_and_their_replacements() {
    let recorded = Recorded::new();
    recorded.ask(set_to("one")).await.unwrap();
    recorded.world.settle().await;
    recorded.spans();
    // The read asks only one of these two nodes at first.
    let mut spans = Vec::new();
    for broken in [1, 2] {
        recorded.world.set_behaviour(broken, Behaviour::Breaks);
        recorded.ask(Command::Get).await.unwrap();
        recorded.world.set_behaviour(broken, Behaviour::Answers);
        spans.extend(recorded.spans());
    }
    let queried = of(&spans, "replica.read", SpanKind::Client);
    assert_eq!(failures(&queried), ["unreachable"]);
    let is_later = |span: &&&SpanData| {
        attribute(span, "shard_cache.replica.later_choice") == Some(true.into())
    };
    assert_eq!(queried.iter().filter(is_later).count(), 1);
    let turned: Vec<_> = of(&spans, "quorum.read", SpanKind::Internal)
        .iter()
        .flat_map(|span| events(span))
        .collect();
    assert_eq!(turned, ["owner_replaced"]);
}

#[tokio::test]
async fn hedges_restamps_write_backs_and_hints_are_span_events() {
    let recorded = Recorded::new();
    let world = &recorded.world;
    let ahead = record(&world.clock, 300, "ahead");
    world.put(1, ahead.clone());
    world.put(2, ahead);
    world.set_behaviour(0, Behaviour::Unreachable);
    recorded.ask(set_to("one")).await.unwrap();
    recorded.world.settle().await;
    let spans = recorded.spans();
    let quorum = of(&spans, "quorum.write", SpanKind::Internal)[0];
    assert_eq!(events(quorum), ["restamped"]);
    assert_eq!(attribute(quorum, "shard_cache.attempts"), Some(2.into()));
    assert_eq!(attribute(quorum, "shard_cache.restamps"), Some(1.into()));
    let hinted = of(&spans, "replica.write", SpanKind::Client);
    let hinted: Vec<_> = hinted
        .iter()
        .filter(|span| events(span) == ["hint_kept"])
        .collect();
    assert_eq!(
        hinted.len(),
        1,
        "only the last of two attempts leaves a hint"
    );
    assert_eq!(attribute(hinted[0], "shard_cache.attempt"), Some(2.into()));

    world.set_behaviour(0, Behaviour::Answers);
    world.put(0, record(&world.clock, 450, "newest"));
    recorded.ask(Command::Get).await.unwrap();
    let spans = recorded.spans();
    let quorum = of(&spans, "quorum.read", SpanKind::Internal)[0];
    assert_eq!(events(quorum), ["write_back"]);
    assert_eq!(
        attribute(quorum, "shard_cache.wrote_back"),
        Some(true.into())
    );

    let mut hedged = Vec::new();
    for silent in [1, 2] {
        world.set_behaviour(silent, Behaviour::Silent);
        recorded.ask(Command::Get).await.unwrap();
        world.set_behaviour(silent, Behaviour::Answers);
        let spans = recorded.spans();
        let quorum = of(&spans, "quorum.read", SpanKind::Internal)[0];
        if events(quorum).contains(&"hedge_sent") {
            assert_eq!(attribute(quorum, "shard_cache.hedged"), Some(true.into()));
            let queried = of(&spans, "replica.read", SpanKind::Client);
            let is_hedge = |span: &&&SpanData| {
                attribute(span, "shard_cache.replica.hedge") == Some(true.into())
            };
            assert_eq!(queried.iter().filter(is_hedge).count(), 1);
            hedged.push(silent);
        }
    }
    assert_eq!(hedged.len(), 1, "only one of the two is asked at first");
}

#[tokio::test]
async fn a_request_without_a_quorum_fails_its_span_with_the_reason() {
    let recorded = Recorded::new();
    recorded.world.set_behaviour(1, Behaviour::Unreachable);
    recorded.world.set_behaviour(2, Behaviour::Unreachable);
    assert!(recorded.ask(set_to("one")).await.is_err());
    let spans = recorded.spans();
    let quorum = of(&spans, "quorum.write", SpanKind::Internal);
    assert_eq!(failures(&quorum), ["no_quorum"]);
}

#[tokio::test]
async fn a_request_that_is_not_sampled_leaves_no_span() {
    let recorded = Recorded::new();
    recorded.world.set("one").await.unwrap();
    recorded.world.get().await.unwrap();
    recorded.world.settle().await;
    assert!(recorded.spans().is_empty());
}
