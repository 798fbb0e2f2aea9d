//! The requests of one exchange to its owners, as recorded for traces and explanations. An *exchange* is the operations
//! of one attempt and the owners' replies to them. A *hint* is a copy of a record that the coordinator keeps for an
//! owner that missed it.

use std::{fmt, sync::Arc};

use crate::{
    clock::{Clock, Monotonic},
    coordinator::{
        explanation::{Choice, OwnerAnswer, OwnerReply, Purpose, ReplicaRequest},
        quorum::OwnerSet,
    },
    key::Slot,
    telemetry::traces::{FinishedSpan, KeyValue, SpanEvent, SpanKind, SpanScope},
    trace::TraceParent,
};

/// The recorded requests of one exchange. They are part of the exchange, so that late replies are recorded as well.
pub(in crate::coordinator) struct ReplicaRequests {
    pub(in crate::coordinator) clock: Arc<dyn Clock>,
    pub(in crate::coordinator) since: Monotonic,
    /// In the order in which they were sent. Times are relative to `since`.
    pub(in crate::coordinator) requests: Vec<ReplicaRequest>,
    /// Set if the client's request is sampled for tracing.
    pub(in crate::coordinator) spans: Option<Arc<ReplicaSpans>>,
}

impl fmt::Debug for ReplicaRequests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(&self.requests).finish()
    }
}

impl ReplicaRequests {
    /// Records that the owner at `position` has replied or failed.
    pub(in crate::coordinator) fn record_reply(&mut self, position: u8, reply: OwnerReply) {
        let now = self.clock.monotonic().saturating_sub(self.since);
        let mut requests = self.requests.iter_mut();
        if let Some(request) = requests.find(|request| request.position == position) {
            request.answered.get_or_insert(now);
            request.reply = reply;
        }
    }

    /// Reports the spans of an exchange that has ended, if the request is sampled. The spans of requests without a
    /// reply end now. `kept` are the owners that get a hint.
    pub(in crate::coordinator) fn end(&self, kept: OwnerSet) {
        let Some(spans) = &self.spans else { return };
        let now = self.clock.monotonic();
        for request in &self.requests {
            let (answer, choice) = (request.reply.answer, request.choice);
            let (name, verb) = match request.purpose {
                Purpose::Read | Purpose::Fetch | Purpose::Prepare => ("replica.read", "read"),
                Purpose::Write | Purpose::WriteBack => ("replica.write", "write"),
            };
            let attributes = vec![
                KeyValue::new("db.system.name", "shard-cache"),
                KeyValue::new("db.operation.name", verb),
                KeyValue::new("shard_cache.replica.purpose", request.purpose.as_str()),
                KeyValue::new("shard_cache.attempt", i64::from(request.attempt)),
                spans.key_hash.clone(),
                KeyValue::new("shard_cache.slot", i64::from(spans.slot.0)),
                KeyValue::new("shard_cache.peer.name", request.name.clone()),
                KeyValue::new("shard_cache.replica.outcome", answer.as_str()),
                KeyValue::new("shard_cache.replica.later_choice", choice != Choice::First),
                KeyValue::new("shard_cache.replica.hedge", choice == Choice::Hedge),
            ];
            let hint_kept = kept.contains(request.position).then_some(SpanEvent {
                name: "hint_kept",
                at: now,
            });
            // A prepare round asks all owners, and ends when enough of them have answered.
            let is_surplus = request.purpose == Purpose::Prepare && answer == OwnerAnswer::Pending;
            spans.scope.report(FinishedSpan {
                span_id: spans.to_owner(request.position).span_id,
                name: format!("{name} {}", request.name).into(),
                kind: SpanKind::Client,
                begun: self.since + request.sent,
                ended: request.answered.map_or(now, |after| self.since + after),
                attributes,
                events: hint_kept.into_iter().collect(),
                failure: (is_failure(answer) && !is_surplus).then(|| answer.as_str()),
            });
        }
    }
}

/// The common data of the spans of one exchange.
pub(in crate::coordinator) struct ReplicaSpans {
    pub(in crate::coordinator) scope: Arc<SpanScope>,
    pub(in crate::coordinator) family: u64,
    pub(in crate::coordinator) key_hash: KeyValue,
    pub(in crate::coordinator) slot: Slot,
}

impl ReplicaSpans {
    /// The span of the client's whole request.
    pub(in crate::coordinator) fn request(&self) -> TraceParent {
        self.scope.parent()
    }

    /// The span of the request to the owner at `position`. Operations contain it, so that the owner's span becomes its
    /// child.
    pub(super) fn to_owner(&self, position: u8) -> TraceParent {
        self.scope.member(self.family, position)
    }
}

/// Whether the span of a request with this answer counts as failed. An owner that reports a newer version has not
/// failed.
const fn is_failure(answer: OwnerAnswer) -> bool {
    match answer {
        OwnerAnswer::Ok | OwnerAnswer::Newer | OwnerAnswer::Miss | OwnerAnswer::NotAsked => false,
        OwnerAnswer::WrongConfig
        | OwnerAnswer::Drift
        | OwnerAnswer::Shed
        | OwnerAnswer::Unsettled
        | OwnerAnswer::Expired
        | OwnerAnswer::Unreachable
        | OwnerAnswer::Pending => true,
    }
}
