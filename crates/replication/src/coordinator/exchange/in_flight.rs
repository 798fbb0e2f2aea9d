//! The exchanges in flight: operations that this node has sent to owners, and the replies so far. When the exchange of
//! a write has ended, the node keeps a *hint* for every owner that may lack the record: a copy of the record, which it
//! delivers later.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    iter::{from_fn, once},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use shard_cache_membership::identity::NodeId;
use tokio::sync::Notify;

use crate::{
    clock::{Clock, Monotonic},
    coordinator::{
        exchange::{
            Exchange, ReadExchange, UpdateReplies, WriteBatch, WriteExchange,
            pending::{Exchange as _, PendingTable, Schedule, Token, WakeReason},
            read_batch::ReadBatch,
            readers::{NamedReader, ReaderWait, Waiter},
            replica_requests::ReplicaSpans,
        },
        explanation::{Hint, ReplicaRequest},
        quorum::OwnerSet,
        request::Unavailable,
    },
    hints::PendingHints,
    operation::{Failure, OperationReply, ReadReply, WriteReply},
    ring::slot_snapshot::PublishedSlots,
    telemetry::Metrics,
    trace::TraceParent,
    transport::Completions,
    version::{HybridClock, Stamp, Version},
};

/// Number of independently locked parts of the table.
const STRIPES: usize = 16;
/// Shortest time between two checks of deadlines. A check can be late by this much.
const SWEEP_INTERVAL: Monotonic = Monotonic::from_millis(2);

/// All exchanges in flight of one node.
pub struct InFlightRequests {
    pending: PendingTable<Exchange>,
    hints: Arc<PendingHints>,
    snapshot: Arc<PublishedSlots>,
    clock: Arc<dyn Clock>,
    hybrid: Arc<HybridClock>,
    metrics: Arc<Metrics>,
    /// Whether an exchange has involved readers since the last tick of [`Self::check_readers`].
    has_readers: AtomicBool,
    /// Notified when `has_readers` is set, and when a reader must be informed.
    pub(in crate::coordinator) has_reader_news: Notify,
}

/// What [`InFlightRequests::check_readers`] has found.
#[derive(Default)]
pub(in crate::coordinator) struct ReaderCheck {
    pub(in crate::coordinator) uninformed: BTreeMap<NamedReader, Vec<Waiter>>,
    /// The number of keys that only wait for readers.
    pub(in crate::coordinator) waiting: usize,
    /// Whether a further tick is needed.
    pub(in crate::coordinator) has_readers: bool,
}

impl InFlightRequests {
    /// The owners that may lack a write that this node has stamped up to `until`, because they have not confirmed it yet, or
    /// because hints are pending for them.
    pub(in crate::coordinator) fn lagging_owners(&self, until: Stamp) -> BTreeSet<NodeId> {
        let mut lagging = BTreeSet::new();
        self.pending.for_each(|exchange| {
            let writes = match exchange {
                Exchange::Write(write) => std::slice::from_ref(write),
                Exchange::WriteBatch(batch) => &batch.writes,
                Exchange::Read(_)
                | Exchange::ReadBatch(_)
                | Exchange::Updates(_)
                | Exchange::Permit(_) => &[],
            };
            for write in writes.iter().filter(|it| it.record.version.stamp <= until) {
                let owners = write.configuration.owners();
                let missing = write
                    .tally
                    .missing()
                    .filter_map(|it| owners.get(usize::from(it)));
                lagging.extend(missing.map(|it| it.node_id));
            }
        });
        lagging.extend(self.hints.targets_or_marked());
        lagging
    }

    /// Creates an empty table. Hints for owners that missed a write go to `hints`.
    #[must_use]
    pub fn new(
        hints: Arc<PendingHints>,
        snapshot: Arc<PublishedSlots>,
        clock: Arc<dyn Clock>,
        hybrid: Arc<HybridClock>,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self {
            pending: PendingTable::new(STRIPES),
            hints,
            snapshot,
            clock,
            hybrid,
            metrics,
            has_readers: AtomicBool::new(false),
            has_reader_news: Notify::new(),
        }
    }

    /// Finds the readers that the coordinator must inform. Report each waiter to [`Self::note_informed`] afterwards.
    pub(in crate::coordinator) fn check_readers(&self, is_tick: bool) -> ReaderCheck {
        let mut check = ReaderCheck::default();
        let mut has_any = false;
        self.pending.update_each(|token, exchange| {
            let has_readers = exchange.reader_wait() != ReaderWait::None;
            if has_readers {
                check.waiting += exchange.check_readers(token, is_tick, |reader, waiter| {
                    check.uninformed.entry(reader).or_default().push(waiter);
                });
            }
            has_any |= has_readers;
            has_readers
        });
        // The next exchange with readers sets the flag again.
        check.has_readers = has_any || !is_tick || self.has_readers.swap(false, SeqCst);
        check
    }

    pub(in crate::coordinator) fn note_informed(&self, waiter: Waiter) {
        self.update(waiter.token, |exchange| exchange.note_informed(waiter));
    }

    pub(in crate::coordinator) fn is_waiting(&self, waiter: &Waiter) -> bool {
        self.contains(waiter.token.raw())
    }

    #[inline]
    fn update(&self, token: Token, change: impl FnOnce(&mut Exchange)) {
        let mut wait = ReaderWait::None;
        let ended = self.pending.update(token, |exchange| {
            change(exchange);
            wait = exchange.reader_wait();
        });
        if wait == ReaderWait::Due || wait == ReaderWait::Possible && !self.has_readers.load(SeqCst)
        {
            self.has_readers.store(true, SeqCst);
            self.has_reader_news.notify_one();
        }
        if let Some(ended) = ended {
            self.follow_up(&ended);
        }
    }

    /// Ends exchanges whose deadline has passed. Runs until the node stops.
    pub async fn sweep(self: Arc<Self>) {
        loop {
            self.clock.sleep(SWEEP_INTERVAL).await;
            self.await_due().await;
            self.sweep_once();
        }
    }

    pub(in crate::coordinator) fn sweep_once(&self) {
        for ended in self.pending.sweep(self.clock.monotonic()) {
            self.follow_up(&ended);
        }
    }

    /// Sleeps until an exchange may have reached its deadline or its time for hedging.
    async fn await_due(&self) {
        loop {
            let Some(due) = self.pending.next_due() else {
                self.pending.due_before(Monotonic::MAX).await;
                continue;
            };
            let wait = due.saturating_sub(self.clock.monotonic());
            if wait.is_zero() {
                return;
            }
            tokio::select! {
                biased;
                () = self.pending.due_before(due.saturating_sub(SWEEP_INTERVAL)) => {}
                () = self.clock.sleep(wait) => return,
            }
        }
    }

    /// Number of exchanges that have not ended.
    pub fn count(&self) -> usize {
        self.pending.len()
    }

    /// Whether the exchange with this token has not ended.
    pub(in crate::coordinator) fn contains(&self, token: u64) -> bool {
        (self.pending.inspect(Token::from_raw(token), |_| ())).is_some()
    }

    /// Adds an exchange to the table, where it stays at least until the returned handle is dropped.
    pub(in crate::coordinator) fn begin(
        &self,
        exchange: Exchange,
        schedule: Schedule,
    ) -> Result<ExchangeHandle<'_>, Unavailable> {
        let spans = exchange.requests().and_then(|it| it.spans.clone());
        let token = self.pending.insert(exchange, schedule);
        let token = token.inspect_err(|_full| {
            self.metrics.pending_full.inc();
        })?;
        Ok(ExchangeHandle {
            in_flight: self,
            token,
            spans,
        })
    }

    /// Completes an exchange that has ended: keeps hints for owners that missed the write, and reports spans. For a
    /// single write, returns the owners that get a hint. For other exchanges, returns an empty set.
    fn follow_up(&self, exchange: &Exchange) -> OwnerSet {
        let kept = match exchange {
            Exchange::Write(write) => self.keep_hints(write),
            Exchange::WriteBatch(batch) => {
                batch.writes.iter().for_each(|write| {
                    self.keep_hints(write);
                });
                OwnerSet::default()
            }
            Exchange::Read(_)
            | Exchange::ReadBatch(_)
            | Exchange::Updates(_)
            | Exchange::Permit(_) => OwnerSet::default(),
        };
        if let Some(requests) = exchange.requests() {
            requests.end(kept);
        }
        kept
    }

    fn keep_hints(&self, write: &WriteExchange) -> OwnerSet {
        let mut kept = OwnerSet::default();
        if !write.has_hint_targets() {
            return kept;
        }
        // If the slot has been declared lost since the write was sent, it has a new root. Its owners then reject
        // records from before the loss, so a hint would be useless.
        if self.snapshot.root(write.slot) != Some(write.configuration.id().root) {
            return kept;
        }
        for position in write.tally.missing() {
            if let Some(owner) = write.configuration.owners().get(usize::from(position))
                && self.hints.add(owner.node_id, &write.key, &write.record)
            {
                kept.insert(position);
                if let Some(spans) = write.requests.as_ref().and_then(|it| it.spans.as_ref()) {
                    let origins = self.hints.origins();
                    origins.note(owner.node_id, &write.key, spans.request());
                }
            }
        }
        kept
    }

    /// Replaces each answer whose version is more than `DRIFT_MAX_MILLIS` ahead of this node's clock by
    /// [`Failure::Ahead`], so that one owner with a wrong clock cannot advance the hybrid logical clocks of other nodes.
    /// Any other version advances the clock, which an invalidation of readers relies on.
    pub(in crate::coordinator) fn check_drift(
        &self,
        mut reply: OperationReply,
        wall_millis: impl FnOnce() -> u64,
    ) -> OperationReply {
        let wall_millis = LazyCell::new(wall_millis);
        let is_ahead = |version: Option<Version>| {
            version
                .filter(|it| self.hybrid.observe(it.stamp, *wall_millis).is_err())
                .inspect(|_| _ = self.metrics.hlc_rejected.inc())
                .is_some()
        };
        let version = match &mut reply {
            OperationReply::Write(
                WriteReply::Newer { version, .. } | WriteReply::Promised { version, .. },
            ) => Some(*version),
            OperationReply::Read(reply) => reply.version(),
            OperationReply::Promised(reply, _) => reply.version(),
            OperationReply::Reads(replies) => {
                let ahead = replies.iter_mut().filter(|it| is_ahead(it.version()));
                ahead.for_each(|it| *it = ReadReply::Failed(Failure::Ahead));
                None
            }
            OperationReply::Write(_)
            | OperationReply::Failed(_)
            | OperationReply::Accepted
            | OperationReply::Permit(_)
            | OperationReply::UpdateResults(_) => None,
        };
        if is_ahead(version) {
            return OperationReply::Failed(Failure::Ahead);
        }
        reply
    }
}

impl Completions for InFlightRequests {
    fn complete(&self, token: u64, reply: OperationReply) {
        let reply = self.check_drift(reply, || self.clock.wall_millis());
        let token = Token::from_raw(token);
        self.update(token, |exchange| {
            exchange.record_reply(token.owner(), reply)
        });
    }

    fn complete_together(&self, replies: Vec<(u64, OperationReply)>) {
        let checked = |reply| self.check_drift(reply, || self.clock.wall_millis());
        let replies = replies.into_iter();
        let mut replies = replies
            .map(|(token, reply)| (Token::from_raw(token), reply))
            .peekable();
        while let Some((token, first)) = replies.next() {
            let rest = from_fn(|| replies.next_if(|(next, _)| next.is_same_exchange(token)));
            let all = once((token, first)).chain(rest);
            self.update(token, |exchange| {
                all.for_each(|(token, reply)| exchange.record_reply(token.owner(), checked(reply)));
            });
        }
    }

    fn stall(&self, token: u64) {
        let token = Token::from_raw(token);
        self.update(token, |exchange| exchange.stall(token.owner()));
    }
}

/// The caller's access to an exchange. Dropping the handle ends a read. A write continues until all owners have replied
/// or its deadline has passed.
pub(in crate::coordinator) struct ExchangeHandle<'a> {
    in_flight: &'a InFlightRequests,
    token: Token,
    /// Set if the request is sampled for tracing.
    spans: Option<Arc<ReplicaSpans>>,
}

impl ExchangeHandle<'_> {
    /// The token for the operation sent to the owner at `position`.
    pub(in crate::coordinator) fn token(&self, position: u8) -> u64 {
        self.token.for_owner(position).raw()
    }

    /// The parent for the span of the owner at `position`. Set only for sampled requests.
    pub(in crate::coordinator) fn trace(&self, position: u8) -> Option<Box<TraceParent>> {
        let spans = self.spans.as_ref();
        spans.map(|spans| Box::new(spans.to_owner(position)))
    }

    /// Waits until the exchange has an outcome, another owner must be asked, or the deadline has passed. Cancel-safe.
    pub(in crate::coordinator) async fn wait(&self) -> WakeReason {
        self.in_flight.pending.wait(self.token).await
    }

    /// Like [`Self::wait`], with a later deadline.
    pub(in crate::coordinator) async fn wait_until(&self, deadline: Monotonic) -> WakeReason {
        self.in_flight.pending.extend(self.token, deadline);
        self.wait().await
    }

    pub(in crate::coordinator) fn not_sent(&self, position: u8) {
        self.in_flight.complete(
            self.token(position),
            OperationReply::Failed(Failure::NotSent),
        );
    }

    /// Gives up the access to the exchange, like dropping the handle. Returns its requests to owners and their replies
    /// so far, for explanations.
    pub(in crate::coordinator) fn finish(self) -> Vec<ReplicaRequest> {
        let requests = self.inspect(|exchange| Some(exchange.explained()));
        let mut requests = requests.unwrap_or_default();
        // If the exchange has ended, it is now certain which owners get a hint.
        if let Some(kept) = self.release() {
            for request in &mut requests {
                request.hint = if kept.contains(request.position) {
                    Hint::Kept
                } else {
                    Hint::None
                };
            }
        }
        requests
    }

    /// Gives up the caller's access to the exchange. Returns the owners that get a hint, or `None` if replies are still
    /// missing or `follow_up` has nothing to do.
    fn release(&self) -> Option<OwnerSet> {
        let ended = self.in_flight.pending.release(self.token)?;
        Some(self.in_flight.follow_up(&ended))
    }

    fn inspect<R>(&self, access: impl FnOnce(&mut Exchange) -> Option<R>) -> Option<R> {
        let pending = &self.in_flight.pending;
        pending.inspect(self.token, access).flatten()
    }

    pub(in crate::coordinator) fn write<R>(
        &self,
        access: impl FnOnce(&mut WriteExchange) -> R,
    ) -> Option<R> {
        self.inspect(|exchange| match exchange {
            Exchange::Write(write) => Some(access(write)),
            _ => None,
        })
    }

    pub(in crate::coordinator) fn write_batch<R>(
        &self,
        access: impl FnOnce(&mut WriteBatch) -> R,
    ) -> Option<R> {
        self.inspect(|exchange| match exchange {
            Exchange::WriteBatch(batch) => Some(access(batch)),
            _ => None,
        })
    }

    pub(in crate::coordinator) fn read<R>(
        &self,
        access: impl FnOnce(&mut ReadExchange) -> R,
    ) -> Option<R> {
        self.inspect(|exchange| match exchange {
            Exchange::Read(read) => Some(access(read)),
            _ => None,
        })
    }

    pub(in crate::coordinator) fn read_batch<R>(
        &self,
        access: impl FnOnce(&mut ReadBatch) -> R,
    ) -> Option<R> {
        self.inspect(|exchange| match exchange {
            Exchange::ReadBatch(batch) => Some(access(batch)),
            _ => None,
        })
    }

    /// The answer to a message about local reads. `None` until it has arrived.
    pub(in crate::coordinator) fn permit_reply(&self) -> Option<OperationReply> {
        self.inspect(|exchange| match exchange {
            Exchange::Permit(answer) => answer.take(),
            _ => None,
        })
    }

    /// The results of updates. `None` until they have been executed.
    pub(in crate::coordinator) fn update_results(&self) -> Option<UpdateReplies> {
        self.inspect(|exchange| match exchange {
            Exchange::Updates(results) => results.take(),
            _ => None,
        })
    }
}

impl Drop for ExchangeHandle<'_> {
    fn drop(&mut self) {
        self.release();
    }
}
