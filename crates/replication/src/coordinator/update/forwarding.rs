//! Forwards the updates of a contended key to its [executor](crate::coordinator::context::executors). If that node fails, the origin
//! repeats the request at the next owner, and finally executes it itself. Receipts keep it from being applied twice.

use std::{slice, sync::Arc, time::Duration};

use shard_cache_membership::identity::NodeId;

use crate::{
    coordinator::{
        context::{executors::is_responsive, messages::operation},
        update::{
            UpdateCoordinator,
            queue::{Group, SPAN_NAME},
            request::UpdateRequest,
            rounds::Tries,
        },
    },
    key::Key,
    operation::{Failure, ForwardedUpdates, Kind, Operation, OperationReply, QueuedUpdate},
    receipts::is_recent,
    telemetry::traces::SpanScope,
    trace::TraceParent,
    update::{Change, Condition, NotUpdated, UpdateError},
    value::FLAT_BYTES_MAX,
    version::Version,
};

/// The origin repeats a request elsewhere after half of its remaining time, within these limits. An executor that
/// still answers usually waits for transactions, and a second executor would compete with it.
const PATIENCE_MIN: Duration = Duration::from_millis(200);
const PATIENCE_MAX: Duration = Duration::from_millis(600);

impl UpdateCoordinator {
    /// Lets other owners execute a request of this node if that is better. The request stays open if this node must execute it.
    pub(super) async fn delegate(
        &self,
        key: &Key,
        request: &mut UpdateRequest,
        trace: Option<&Arc<SpanScope>>,
    ) {
        // Large arguments do not fit into a message.
        let is_bound_here = |it: &QueuedUpdate| it.update.payload_bytes() > FLAT_BYTES_MAX;
        // The sequencer executes updates between its groups of transactions, which would starve them elsewhere.
        let is_sequenced = self
            .context
            .is_sequenced(key.hash(), self.context.clock.monotonic());
        let next_executor = |failed: &[NodeId]| match is_sequenced {
            true => self.context.sequencer([key].into_iter(), failed),
            false => self.context.executor_of(key, failed),
        };
        if request.updates.iter().any(is_bound_here) || next_executor(&[]).is_none() {
            return;
        }
        if !is_sequenced && self.is_cheaper_here(key, &request.updates) {
            self.execute_requests(key, slice::from_mut(request), Tries::Once, trace)
                .await;
            if request.is_open() {
                self.note_contended(key);
            }
        }
        let mut failed = Vec::new();
        while request.is_open()
            && let Some(executor) = next_executor(&failed)
            && let Some(_forwarding) = self.queues.begin_forward(key, self.context.own)
        {
            self.forward(executor, key, request, trace).await;
            if request.is_open() {
                self.context.metrics.forwards_repeated.inc();
                failed.push(executor);
            }
        }
    }

    /// Whether this node should try the updates once before it forwards them. An owner can see in its own store that a
    /// condition is not met, and has the value for a function. Any other node needs more rounds for that.
    fn is_cheaper_here(&self, key: &Key, updates: &[QueuedUpdate]) -> bool {
        let [QueuedUpdate { update, .. }] = updates else {
            return false;
        };
        let is_unconditional = update.condition == Condition::Always && !update.is_function();
        !self.is_contended(key, self.context.clock.monotonic())
            && (is_unconditional
                || self
                    .context
                    .placement(key)
                    .is_ok_and(|it| self.context.is_owner(&it)))
    }

    /// Whether another owner of the key is late. Probes the owners, so that a later call can tell.
    pub(super) fn has_silent_owner(&self, key: &Key) -> bool {
        let is_silent = |peer| {
            self.context.probe(peer);
            !is_responsive(
                self.context
                    .transport
                    .peer_health(peer, self.context.clock.monotonic()),
            )
        };
        self.context.placement(key).is_ok_and(|placement| {
            let mut owners = placement.configuration.owners().iter();
            owners.any(|it| it.node_id != self.context.own && is_silent(it.node_id))
        })
    }

    async fn forward(
        &self,
        executor: NodeId,
        key: &Key,
        request: &mut UpdateRequest,
        trace: Option<&Arc<SpanScope>>,
    ) {
        let deadline = request.updates.iter().map(|it| it.deadline).max();
        let (deadline, now) = (deadline.unwrap_or_default(), self.context.clock.now());
        if deadline <= now.monotonic {
            return request.fail(UpdateError::NotApplied(NotUpdated::Late));
        }
        request.renew_id(|| Some(self.context.next_version()));
        let patience =
            (deadline.saturating_sub(now.monotonic) / 2).clamp(PATIENCE_MIN, PATIENCE_MAX);
        let until = request
            .id
            .map_or(deadline, |_| deadline.min(now.monotonic + patience));
        let Ok(handle) = self.context.expect_results(until) else {
            return request.fail(UpdateError::NotApplied(NotUpdated::Overloaded));
        };
        let updates = ForwardedUpdates {
            key: key.clone(),
            reply_to: self.context.own,
            updates: request.updates.clone(),
            id: request.id,
            needs_accept: request.needs_accept,
        };
        let operation = Operation {
            trace: trace.map(|scope| Box::new(scope.parent())),
            ..operation(handle.token(0), deadline, Kind::Updates(Box::new(updates)))
        };
        if self
            .context
            .transport
            .submit(executor, operation, now, true)
            .is_err()
        {
            return;
        }
        tokio::select! {
            biased;
            _ = handle.wait() => {}
            () = self.context.await_failure(executor, request.id.is_some()) => {}
        }
        match handle.update_results() {
            Some(Ok(mut results)) if results.len() == request.updates.len() => {
                for result in &mut results {
                    if let Ok(outcome) = result
                        && outcome.staged.is_some()
                        && let Err(error) = Box::pin(
                            self.context
                                .fetch_staged_part(key, executor, deadline, outcome),
                        )
                        .await
                    {
                        if request.id.is_some() {
                            // The receipt has the replies.
                            return request.doubt(error);
                        }
                        *result = Err(error);
                    }
                }
                request.take_answer(results);
            }
            Some(Err(Failure::NotSent | Failure::NotFull)) => {}
            Some(Ok(_) | Err(_)) | None => request.doubt(UpdateError::Unanswered),
        }
    }

    /// Queues updates that another node has forwarded to this one.
    pub(in crate::coordinator) fn receive_updates(
        &self,
        forwarded: ForwardedUpdates,
        token: u64,
        trace: Option<Box<TraceParent>>,
    ) -> OperationReply {
        let ForwardedUpdates {
            key,
            reply_to,
            updates,
            id,
            needs_accept,
        } = forwarded;
        let may_deadlock = || reply_to < self.context.own && self.queues.is_forwarding(&key);
        if id.is_some_and(|id| may_deadlock() || !self.may_execute(id, reply_to)) {
            return OperationReply::Failed(Failure::NotFull);
        }
        let (count, reply_to) = (updates.len(), (reply_to, token));
        let queued = self.decode_functions(updates).and_then(|updates| {
            let request = UpdateRequest {
                updates,
                id,
                needs_accept,
                is_forwarded: true,
                ..UpdateRequest::default()
            };
            let span = trace.and_then(|it| self.context.tracer.begin_operation(SPAN_NAME, &it));
            self.enqueue(
                &key,
                Group {
                    request,
                    reply_to,
                    span,
                },
            )
        });
        if let Err(reason) = queued {
            self.context
                .report(reply_to, vec![Err(UpdateError::NotApplied(reason)); count]);
        }
        OperationReply::Accepted
    }

    /// Whether this node takes a forwarded request. It also advances its clock, because all ballots must exceed the id.
    fn may_execute(&self, id: Version, origin: NodeId) -> bool {
        self.context.takes_forwards_of(origin)
            && self
                .context
                .version_above(id)
                .is_some_and(|now| is_recent(id, now.stamp.millis()))
    }

    /// Decodes the functions among forwarded updates. Fails if this release does not know one of them.
    fn decode_functions(
        &self,
        mut updates: Vec<QueuedUpdate>,
    ) -> Result<Vec<QueuedUpdate>, NotUpdated> {
        for queued in &mut updates {
            if let Change::Encoded(function) = &queued.update.change {
                let decoded = (self.limits.decode_function)(function);
                queued.update.change = Change::Function(decoded.ok_or(NotUpdated::OldMember)?);
            }
        }
        Ok(updates)
    }
}
