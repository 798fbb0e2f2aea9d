//! The state of the link (the long-lived connection) to one peer: queue, in-flight operations and circuit breaker.
//!
//! This module does no I/O and reads no clock. The connection's writer drains the queue, its reader passes in the
//! answers, and a monitor calls [`Link::tick`]. Each operation has a *token*, a number that matches it to its answer.
//!
//! **Batching.** Whenever the writer is ready, it sends everything that is queued as one batch. Batches therefore grow
//! with load, and a single operation is sent without delay. Depending on their [`Urgency`], operations wait to share a
//! batch with later ones. The peer answers in the order of the operations.
//!
//! **Priority.** If the queue does not fit into one batch, small operations pass the large ones of other slots. Each batch
//! still has room for the oldest large operation.
//!
//! **Circuit breaker.** While the link is disconnected, operations fail immediately. If the oldest operation stays
//! unanswered for longer than `server.peer.stall_timeout`, the link counts as stalled. Waiting requests are notified,
//! so that reads can ask other owners. Coordinators prefer other owners to this peer until it answers again, even if
//! the link reconnects meanwhile: a peer whose disk hangs accepts connections, but answers nothing. An unanswered clock
//! probe also stalls the link.
//!
//! **Patches and references.** The link keeps a write with such a substitute until the peer answers. If the peer cannot
//! construct the value, the link repeats the write with a reference, which makes the peer fetch the value. It repeats
//! this until the deadline, after growing pauses. The coordinator only sees the last answer.
//!
//! **Deltas.** If the peer lacks the base of a delta, the link repeats the write once, with its value.
//!
//! **Clock probes.** If a peer has answered nothing for two seconds, the link sends an empty batch, whose answer has
//! the time of the peer's clock. The node uses it to measure the clock skew.

use std::{collections::VecDeque, sync::Arc, task::Waker, time::Duration};

use shard_cache_membership::identity::NodeId;

use crate::{
    clock::Monotonic,
    operation::{Failure, Kind, Operation, OperationReply, Substitute},
    slot_set::SlotSet,
    store::Value,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU8, Ordering},
        lock,
    },
    telemetry::PeerRequests,
    transport::{LinkState, NotSent, PeerHealth, deferral::Urgency, label::Label, wire::Malformed},
};

/// Maximum size of a batch without the operations that pass others, in bytes. A larger operation is sent as a batch of its own.
const BATCH_BYTES_MAX: usize = 256 * 1024;
/// Maximum number of operations in a batch.
const BATCH_OPERATIONS_MAX: usize = 1024;
/// Smaller operations pass one with more bytes than this while the queue exceeds a batch.
const LARGE_OPERATION_BYTES: usize = 16 * 1024;
/// If this many bytes wait to be sent, operations are no longer deferred. Batching saves little for large operations.
const DEFERRED_BYTES_MAX: usize = 32 * 1024;
/// Estimated size of an operation without its key and value, in bytes.
const OPERATION_OVERHEAD_BYTES: usize = 96;
/// A new sample enters the smoothed round-trip time with the weight `1 / SMOOTHING`. RFC 6298 also uses 1/8.
const SMOOTHING: u32 = 8;

/// The percentile of round-trip times that is used as the hedging delay: how long a read waits for this peer before it
/// also asks another owner.
const HEDGE_PERCENTILE: u64 = 95;
/// Number of round trips that must be measured before the link reports a hedging delay.
const LATE_SAMPLES_MIN: u32 = 32;
/// One sample changes the hedging delay by at most `delay / LATE_STEP_SHARE + LATE_STEP_NANOS`.
const LATE_STEP_SHARE: u64 = 32;
const LATE_STEP_NANOS: u64 = 2_000;

/// Minimum interval between the round trips that are used to compare clocks.
const SAMPLE_PAUSE: Duration = Duration::from_millis(100);
/// If a peer has answered nothing for this long, the link sends a clock probe.
pub(super) const QUIET_MAX: Duration = Duration::from_secs(2);

/// A link is *congested* if more than this many bytes are unanswered, and the oldest operation has waited `CONGESTED_DELAY`
/// longer than the shortest recent round trip. That round trip counts up to `CONGESTED_ROUND_TRIP_MAX`.
const CONGESTED_BYTES: usize = 128 * 1024;
const CONGESTED_DELAY: Duration = Duration::from_millis(40);
const CONGESTED_ROUND_TRIP_MAX: Duration = Duration::from_millis(200);

/// The pause before a write is repeated is the time since its first attempt, divided by this number.
const REPEAT_DIVISOR: u32 = 8;
/// An estimate of the memory that a version of a tree does not share with the next one, in bytes.
const TREE_VERSION_BYTES: usize = 8 * 1024;

pub(super) struct LinkSettings {
    /// Called when the link needs a call of [`Link::flush`] for repeated writes.
    pub(super) want_flush: Box<dyn Fn() + Send + Sync>,
    /// This node, which the link names in references.
    pub(super) own: NodeId,
    /// Maximum size of the queue, in bytes.
    pub(super) queue_bytes_max: usize,
    /// If the oldest operation is unanswered for longer than this, the link counts as stalled.
    pub(super) stall_timeout: Duration,
}

/// One link to a peer.
pub(super) struct Link {
    settings: LinkSettings,
    /// Metrics of the operations on this link.
    requests: Arc<PeerRequests>,
    state: Mutex<State>,
    /// A copy of [`State::reach`] that requests read without the lock.
    reach: AtomicU8,
    pub(super) is_in_own_zone: AtomicBool,
}

#[derive(Default)]
struct State {
    /// The session number, which identifies the current connection. The writer of an old connection has a lower number,
    /// so `Link::drain` gives it no operations.
    session: u64,
    connected: bool,
    stalled: bool,
    queue: VecDeque<Queued>,
    /// Writes that the link repeats, each with the time at which it joins the queue.
    repeats: Vec<(Monotonic, Queued)>,
    /// Size of the queue in bytes. Includes writes with substitutes until their last answer, because the link keeps their
    /// values.
    queued_bytes: usize,
    /// Size of the operations that were queued since the last call of `State::flush`, in bytes. For a write with a
    /// patch, the size of the patch counts instead of the key and value.
    deferred_bytes: usize,
    /// Whether the queue is to be sent now. Otherwise its operations are deferred.
    is_flushing: bool,
    /// Whether sending is paused until a new connection replaces the current one.
    is_paused: bool,
    /// When a batch was last sent on this connection.
    last_sent: Option<Monotonic>,
    in_flight: VecDeque<InFlight>,
    writer: Option<Waker>,
    round_trip: Duration,
    recent_min: RecentMinimum,
    /// What the peer has last published as its round-trip time.
    published: Option<Duration>,
    hedge_delay: HedgeDelay,
    /// When the peer last answered on this connection.
    last_reply: Option<Monotonic>,
    /// When `Link::record_replies` last returned a round-trip time for comparing clocks.
    last_sample: Option<Monotonic>,
    probe: Probe,
}

/// The state of a clock probe.
#[derive(Clone, Copy, Default)]
enum Probe {
    #[default]
    None,
    Wanted,
    Sent(Monotonic),
}

/// An operation in the queue.
pub(super) struct Queued {
    pub(super) operation: Operation,
    bytes: usize,
    at: Monotonic,
    /// When it was queued for the first time.
    since: Monotonic,
    reported: bool,
}

struct InFlight {
    token: u64,
    label: Label,
    bytes: u32,
    at: Monotonic,
    reported: bool,
    /// For a write with a substitute, a copy that is sent if the peer cannot construct the value.
    kept: Option<Box<Queued>>,
}

impl Queued {
    /// A copy of a write with a substitute, if this node can offer its value. `None` for other operations.
    fn kept(&self) -> Option<Box<Self>> {
        let Kind::Write {
            substitute: Some(substitute),
            ..
        } = &self.operation.kind
        else {
            return None;
        };
        if matches!(**substitute, Substitute::BarePatch(_)) {
            return None;
        }
        let operation = self.operation.clone();
        Some(Box::new(Self { operation, ..*self }))
    }

    /// Replaces a patch by a reference to `own`, and a delta by the value. Returns whether the write had either.
    fn refer_to(&mut self, own: NodeId) -> bool {
        let Kind::Write { substitute, .. } = &mut self.operation.kind else {
            return false;
        };
        *substitute = match substitute.as_deref() {
            Some(Substitute::Patch(_)) => Some(Arc::new(Substitute::Reference(own))),
            Some(Substitute::Delta(_)) => None,
            _ => return false,
        };
        true
    }
}

/// The memory that a write with a substitute keeps allocated besides its payload, in bytes.
fn retained_bytes(operation: &Operation) -> usize {
    match &operation.kind {
        Kind::Write {
            record,
            substitute: Some(_),
            ..
        } => match record.value() {
            Some(Value::Tree(tree)) => tree.bytes().min(TREE_VERSION_BYTES),
            Some(Value::Flat { .. }) | None => record.payload_bytes(),
        },
        _ => 0,
    }
}

/// The number of operations at the front of the queue that fit into a batch. The first one always fits.
fn fitting(queue: &VecDeque<Queued>) -> usize {
    let mut bytes = 0;
    let fits = |queued: &&Queued| {
        bytes += queued.bytes;
        bytes <= BATCH_BYTES_MAX || bytes == queued.bytes
    };
    let first = queue.iter().take(BATCH_OPERATIONS_MAX);
    first.take_while(fits).count()
}

/// Moves small operations ahead of the large ones that follow the first `batch` operations, and returns the new size of the
/// batch. The operations of a slot keep their order. Adds at most a further `BATCH_BYTES_MAX`.
fn advance_small(queue: &mut VecDeque<Queued>, batch: usize) -> usize {
    let (mut passed_slots, mut advanced, mut bytes) = (SlotSet::new(), Vec::new(), 0);
    for (index, queued) in queue.iter().enumerate().skip(batch) {
        let slot = queued.operation.slot;
        if queued.bytes > LARGE_OPERATION_BYTES || passed_slots.contains(slot) {
            passed_slots.insert(slot);
            continue;
        }
        bytes += queued.bytes;
        if bytes > BATCH_BYTES_MAX || batch + advanced.len() >= BATCH_OPERATIONS_MAX {
            break;
        }
        advanced.push(index);
    }
    let passing = advanced.iter().rev().filter_map(|it| queue.remove(*it));
    for queued in Vec::from_iter(passing) {
        queue.insert(batch, queued);
    }
    batch + advanced.len()
}

/// The result of [`Link::submit`].
pub(super) struct Submitted {
    /// Tokens of the operations that were not queued.
    pub(super) refused: Vec<(u64, NotSent)>,
    /// Whether the operations wait, and nothing is scheduled to send them yet. The caller then has to schedule a call of
    /// [`Link::flush`].
    pub(super) needs_timer: bool,
}

/// What the writer has to do next.
pub(super) enum Drained {
    /// Send this batch. An empty one is a clock probe.
    Batch(VecDeque<Queued>),
    /// Wait until the registered waker is called.
    Empty,
    /// Stop: the connection was closed or replaced.
    Closed,
}

impl Link {
    pub(super) fn new(settings: LinkSettings, requests: Arc<PeerRequests>) -> Self {
        Self {
            settings,
            requests,
            state: Mutex::new(State::default()),
            reach: AtomicU8::new(LinkState::Down as u8),
            is_in_own_zone: AtomicBool::new(false),
        }
    }

    /// Queues operations.
    pub(super) fn submit(
        &self,
        operations: impl IntoIterator<Item = Operation>,
        now: Monotonic,
        urgency: Urgency,
    ) -> Submitted {
        let mut state = lock(&self.state);
        let was_empty = state.queue.is_empty();
        let mut refused = Vec::new();
        for operation in operations {
            let token = operation.token;
            if let Err(refusal) = self.queue(&mut state, operation, now) {
                refused.push((token, refusal));
            }
        }
        let (writer, needs_timer) = match urgency {
            Urgency::Deferrable { period } if state.may_wait() && state.is_busy(now, period) => {
                (None, was_empty)
            }
            Urgency::Prompt | Urgency::Deferrable { .. } => (state.flush(), false),
        };
        drop(state);
        writer.into_iter().for_each(Waker::wake);
        Submitted {
            refused,
            needs_timer,
        }
    }

    /// Sends the queue if an operation has waited for `age`, or a repeated write is due. Returns whether operations or
    /// repeated writes still wait.
    pub(super) fn flush(&self, now: Monotonic, age: Duration) -> bool {
        let mut state = lock(&self.state);
        let State { repeats, queue, .. } = &mut *state;
        let is_old = queue.front().is_some_and(|it| it.at + age <= now);
        let deferred = queue.len();
        let due = repeats.extract_if(.., |(due, _)| *due <= now);
        queue.extend(due.map(|(_, write)| Queued { at: now, ..write }));
        let is_due = is_old || queue.len() > deferred;
        let writer = is_due.then(|| state.flush()).flatten();
        let is_deferring = !state.is_flushing && !state.queue.is_empty();
        let is_waiting = is_deferring || !state.repeats.is_empty();
        drop(state);
        writer.into_iter().for_each(Waker::wake);
        is_waiting
    }

    pub(super) fn queued_bytes(&self) -> usize {
        lock(&self.state).queued_bytes
    }

    fn queue(
        &self,
        state: &mut State,
        operation: Operation,
        now: Monotonic,
    ) -> Result<(), NotSent> {
        let label = Label::of(&operation);
        let sent_bytes =
            operation.kind.payload_bytes() + OPERATION_OVERHEAD_BYTES * label.requests();
        let bytes = sent_bytes + retained_bytes(&operation);
        if !state.connected {
            label.count_unreachable(&self.requests);
            return Err(NotSent::Disconnected);
        }
        if state.queued_bytes + bytes > self.settings.queue_bytes_max {
            label.count_unreachable(&self.requests);
            return Err(NotSent::QueueFull {
                queued_bytes: state.queued_bytes,
                queue_bytes_max: self.settings.queue_bytes_max,
            });
        }
        state.queued_bytes += bytes;
        state.deferred_bytes += sent_bytes;
        state.queue.push_back(Queued {
            operation,
            bytes,
            at: now,
            since: now,
            reported: false,
        });
        Ok(())
    }

    /// Returns the session number for the next connection. Call it after the previous connection was closed. The link
    /// accepts operations only after [`Link::accept`].
    pub(super) fn open(&self) -> u64 {
        lock(&self.state).session
    }

    /// Marks the link as connected, so that it accepts operations.
    pub(super) fn accept(&self, session: u64) {
        let mut state = lock(&self.state);
        if state.session == session {
            state.connected = true;
            self.publish(&state);
        }
    }

    /// Pauses sending, so that a new connection can replace the current one. The queue still accepts operations.
    pub(super) fn pause(&self, session: u64) {
        let mut state = lock(&self.state);
        if state.session == session {
            state.is_paused = true;
        }
    }

    /// Replaces a paused connection by a new one, and returns the new session number. Returns `None` while the old
    /// connection has unanswered operations.
    pub(super) fn replace(&self, session: u64) -> Option<u64> {
        let mut state = lock(&self.state);
        let is_probing = matches!(state.probe, Probe::Sent(_));
        if state.session != session || !state.is_paused || is_probing || !state.in_flight.is_empty()
        {
            return None;
        }
        state.is_paused = false;
        state.session += 1;
        Some(state.session)
    }

    /// Ends a connection. The caller has to report the returned operations as failed: [`Failure::NotSent`] for queued
    /// operations, and [`Failure::Broken`] for those in flight, whose outcome is unknown.
    pub(super) fn close(&self, session: u64) -> Vec<(u64, Failure)> {
        let mut state = lock(&self.state);
        if state.session != session {
            return Vec::new();
        }
        state.session += 1;
        let severed = state.sever(&self.requests);
        self.publish(&state);
        severed
    }

    /// Returns the next batch for the writer of `session`. If no batch is ready, registers `waker`.
    pub(super) fn drain(&self, session: u64, waker: &Waker, now: Monotonic) -> Drained {
        let mut state = lock(&self.state);
        if state.session != session {
            return Drained::Closed;
        }
        if state.is_paused || !state.is_flushing {
            if let Probe::Wanted = state.probe
                && !state.is_paused
            {
                state.probe = Probe::Sent(now);
                return Drained::Batch(VecDeque::new());
            }
            match &mut state.writer {
                Some(writer) => writer.clone_from(waker),
                None => state.writer = Some(waker.clone()),
            }
            return Drained::Empty;
        }
        let State {
            queue,
            queued_bytes,
            is_flushing,
            last_sent,
            in_flight,
            ..
        } = &mut *state;
        let operations = match fitting(queue) {
            all if all == queue.len() => all,
            first => advance_small(queue, first),
        };
        for queued in queue.iter().take(operations) {
            let kept = queued.kept();
            if kept.is_none() {
                *queued_bytes -= queued.bytes;
            }
            in_flight.push_back(InFlight {
                token: queued.operation.token,
                label: Label::of(&queued.operation),
                // The size of a queue is far below 4 GiB.
                bytes: queued.bytes as u32,
                at: now,
                reported: queued.reported,
                kept,
            });
        }
        *is_flushing = operations < queue.len();
        *last_sent = Some(now);
        // Usually the whole queue fits into the batch. Moving it avoids a copy, and the next queue probably needs the
        // same capacity.
        Drained::Batch(if operations == queue.len() {
            std::mem::replace(queue, VecDeque::with_capacity(operations))
        } else {
            queue.drain(..operations).collect()
        })
    }

    /// Matches the peer's answers to the operations in flight, and passes them to `complete`.
    ///
    /// An empty list answers a clock probe. Returns the shortest round trip among these answers, which the caller uses
    /// to compare the peer's clock with its own. Returns at most one round trip per [`SAMPLE_PAUSE`], because comparing
    /// clocks costs more than handling an answer.
    pub(super) fn record_replies(
        &self,
        replies: impl IntoIterator<Item = (u64, OperationReply)>,
        now: Monotonic,
        complete: impl FnOnce(Vec<(u64, OperationReply)>),
    ) -> Result<Option<Duration>, Malformed> {
        let replies = replies.into_iter();
        let mut taken = Vec::with_capacity(replies.size_hint().1.unwrap_or_default());
        let mut quickest: Option<Duration> = None;
        let (mut broken, mut writer) = (None, None);
        let mut state = lock(&self.state);
        for (token, reply) in replies {
            let next = state.in_flight.front();
            let Some(answered) = next.filter(|next| next.token == token) else {
                let expected = next.map(|next| next.token);
                broken = Some(Malformed::OutOfOrder {
                    answered: token,
                    expected,
                });
                break;
            };
            let round_trip = now.saturating_sub(answered.at);
            self.requests.duration.observe(round_trip);
            answered.label.count(&reply, &self.requests);
            let kept = state.in_flight.pop_front().and_then(|it| it.kept);
            state.measure(round_trip);
            quickest = Some(quickest.map_or(round_trip, |quickest| quickest.min(round_trip)));
            let lacks_value = matches!(reply, OperationReply::Failed(Failure::NoBase));
            match kept {
                Some(mut write) if lacks_value && now < write.operation.deadline => {
                    if write.refer_to(self.settings.own) {
                        state.queue.push_back(*write);
                        writer = writer.or(state.flush());
                    } else {
                        let pause = now.saturating_sub(write.since) / REPEAT_DIVISOR;
                        state.repeats.push((now + pause, *write));
                        (self.settings.want_flush)();
                    }
                    continue;
                }
                Some(write) => state.queued_bytes -= write.bytes,
                None => {}
            }
            taken.push((token, reply));
        }
        let sample = match quickest {
            Some(quickest) => {
                state.recent_min.measure(quickest, now);
                state.last_reply = Some(now);
                state.is_sample_due(now).then_some(quickest)
            }
            None if broken.is_none() => state.probed(now),
            None => None,
        };
        self.publish(&state);
        drop(state);
        writer.into_iter().for_each(Waker::wake);
        complete(taken);
        broken.map_or(Ok(sample), Err)
    }

    /// Requests a clock probe if the peer has answered nothing for `quiet_max` and no operation is queued or in
    /// flight. Returns whether the link had no pending operation or probe.
    pub(super) fn probe_if_quiet(&self, now: Monotonic, quiet_max: Duration) -> bool {
        let mut state = lock(&self.state);
        let is_quiet = state
            .last_reply
            .is_none_or(|last| now.saturating_sub(last) >= quiet_max);
        let is_idle = state.queue.is_empty()
            && state.in_flight.is_empty()
            && matches!(state.probe, Probe::None);
        if state.connected && is_quiet && is_idle {
            state.probe = Probe::Wanted;
            let writer = state.writer.take();
            drop(state);
            writer.into_iter().for_each(Waker::wake);
        }
        is_idle
    }

    /// Updates whether the link is stalled. If it is, returns the tokens of all queued and in-flight operations that no
    /// earlier call has returned.
    pub(super) fn tick(&self, now: Monotonic) -> Vec<u64> {
        let mut state = lock(&self.state);
        let oldest = match (state.probe, state.in_flight.front(), state.queue.front()) {
            (Probe::Sent(at), ..) => at,
            (_, Some(in_flight), _) => in_flight.at,
            (_, None, Some(queued)) => queued.at,
            (_, None, None) => return Vec::new(),
        };
        state.stalled |= now.saturating_sub(oldest) > self.settings.stall_timeout;
        self.publish(&state);
        if !state.stalled {
            return Vec::new();
        }
        let State {
            in_flight, queue, ..
        } = &mut *state;
        let mut tokens = Vec::new();
        for sent in in_flight.iter_mut().filter(|sent| !sent.reported) {
            sent.reported = true;
            tokens.push(sent.token);
        }
        // Queued operations are late too, because the peer would answer them after the stalled one.
        for queued in queue.iter_mut().filter(|queued| !queued.reported) {
            queued.reported = true;
            tokens.push(queued.operation.token);
        }
        tokens
    }

    /// Whether more bytes wait for the peer than it has been taking.
    pub(super) fn is_congested(&self, now: Monotonic) -> bool {
        let state = lock(&self.state);
        let usual = state.recent_min.get().unwrap_or_default();
        let patience = usual.min(CONGESTED_ROUND_TRIP_MAX) + CONGESTED_DELAY;
        let sent = state.in_flight.iter().map(|it| it.bytes as usize);
        let mut bytes = 0;
        (state.in_flight.front()).is_some_and(|it| it.at + patience < now)
            && (sent.chain(state.queue.iter().map(|it| it.bytes))).any(|next| {
                bytes += next;
                bytes > CONGESTED_BYTES
            })
    }

    /// The shortest of the recent round trips, and the time that the peer has published. `None` while there is no connection.
    pub(super) fn round_trips(&self) -> (Option<Duration>, Option<Duration>) {
        let state = lock(&self.state);
        (state.recent_min.get(), state.published)
    }

    /// Notes the round-trip time that the peer has published.
    pub(super) fn note_published(&self, round_trip: Option<Duration>) {
        lock(&self.state).published = round_trip;
    }

    pub(super) fn reach(&self) -> LinkState {
        match self.reach.load(Ordering::Acquire) {
            up if up == LinkState::Up as u8 => LinkState::Up,
            stalled if stalled == LinkState::Stalled as u8 => LinkState::Stalled,
            _ => LinkState::Down,
        }
    }

    fn publish(&self, state: &State) {
        self.reach.store(state.reach() as u8, Ordering::Release);
    }

    pub(super) fn peer_health(&self, now: Monotonic) -> PeerHealth {
        let state = lock(&self.state);
        let unanswered = state.in_flight.front();
        let unanswered = unanswered.map_or(Duration::ZERO, |it| now.saturating_sub(it.at));
        PeerHealth {
            reach: state.reach(),
            round_trip: state.round_trip.max(unanswered),
            late_after: state.hedge_delay.after(),
            has_batch: state.is_flushing,
            is_in_own_zone: self.is_in_own_zone.load(Ordering::Relaxed),
            is_reader: false,
        }
    }
}

/// The shortest round trip in the last two intervals that had one. Unlike a mean, it ignores short queues and pauses.
#[derive(Clone, Copy, Default)]
struct RecentMinimum {
    began: Monotonic,
    present: Option<Duration>,
    previous: Option<Duration>,
}

impl RecentMinimum {
    const INTERVAL: Duration = Duration::from_secs(1);

    fn measure(&mut self, sample: Duration, now: Monotonic) {
        if now >= self.began + Self::INTERVAL {
            (self.began, self.previous) = (now, self.present.take());
        }
        self.present = Some(self.present.map_or(sample, |it| it.min(sample)));
    }

    /// `None` before the second interval.
    fn get(self) -> Option<Duration> {
        self.present.min(self.previous)
    }
}

/// Estimates the 95th percentile of the round-trip times, which is used as the hedging delay. Each sample moves the
/// estimate one step towards the sample. An upward step is 19 times as large as a downward step, so the steps balance
/// when 5 % of the samples are above the estimate. See Ma, Muthukrishnan and Sandler, "Frugal streaming for estimating
/// quantiles" (2013), section 3.
#[derive(Clone, Copy, Default)]
struct HedgeDelay {
    nanos: u64,
    samples: u32,
}

impl HedgeDelay {
    fn measure(&mut self, sample: Duration) {
        let sample = u64::try_from(sample.as_nanos()).unwrap_or(u64::MAX);
        if self.samples == 0 {
            self.nanos = sample.saturating_mul(2);
        }
        self.samples = self.samples.saturating_add(1);
        let step = self.nanos / LATE_STEP_SHARE + LATE_STEP_NANOS;
        self.nanos = if sample > self.nanos {
            // At most up to the sample, so that the estimate does not overshoot.
            self.nanos.saturating_add(step).min(sample)
        } else {
            self.nanos
                .saturating_sub(step * (100 - HEDGE_PERCENTILE) / HEDGE_PERCENTILE)
        };
    }

    fn after(self) -> Option<Duration> {
        (self.samples >= LATE_SAMPLES_MIN).then(|| Duration::from_nanos(self.nanos))
    }
}

impl State {
    const fn reach(&self) -> LinkState {
        match (self.connected, self.stalled) {
            (false, _) => LinkState::Down,
            (true, true) => LinkState::Stalled,
            (true, false) => LinkState::Up,
        }
    }

    /// Whether the queue has operations, and is small enough to wait for more.
    fn may_wait(&self) -> bool {
        !self.queue.is_empty()
            && self.deferred_bytes < DEFERRED_BYTES_MAX
            && self.queued_bytes < BATCH_BYTES_MAX
    }

    /// Whether the link has sent a batch within `interval`.
    fn is_busy(&self, now: Monotonic, interval: Duration) -> bool {
        self.last_sent
            .is_some_and(|last| now.saturating_sub(last) < interval)
    }

    /// Marks the queue to be sent now. Returns the writer's waker if it is waiting.
    fn flush(&mut self) -> Option<Waker> {
        self.deferred_bytes = 0;
        if self.queue.is_empty() {
            return None;
        }
        self.is_flushing = true;
        self.writer.take()
    }

    fn is_sample_due(&mut self, now: Monotonic) -> bool {
        let is_due = self
            .last_sample
            .is_none_or(|last| now.saturating_sub(last) >= SAMPLE_PAUSE);
        if is_due {
            self.last_sample = Some(now);
        }
        is_due
    }

    /// Handles the answer to a clock probe. Returns its round trip, or `None` if no probe was sent.
    fn probed(&mut self, now: Monotonic) -> Option<Duration> {
        let Probe::Sent(at) = self.probe else {
            return None;
        };
        (self.probe, self.stalled) = (Probe::None, false);
        self.recent_min.measure(now.saturating_sub(at), now);
        self.last_reply = Some(now);
        Some(now.saturating_sub(at))
    }

    fn measure(&mut self, sample: Duration) {
        self.stalled = false;
        self.hedge_delay.measure(sample);
        self.round_trip = if self.round_trip.is_zero() {
            sample
        } else {
            self.round_trip - self.round_trip / SMOOTHING + sample / SMOOTHING
        };
    }

    fn sever(&mut self, requests: &PeerRequests) -> Vec<(u64, Failure)> {
        let unconnected = Self {
            session: self.session,
            stalled: self.stalled,
            round_trip: self.round_trip,
            hedge_delay: self.hedge_delay,
            ..Self::default()
        };
        let lost_state = std::mem::replace(self, unconnected);
        let sent = lost_state.in_flight.into_iter().map(|in_flight| {
            in_flight.label.count_unreachable(requests);
            (in_flight.token, Failure::Broken)
        });
        let mut tokens: Vec<_> = sent.collect();
        let repeats = lost_state.repeats.into_iter().map(|(_, write)| write);
        tokens.extend(lost_state.queue.into_iter().chain(repeats).map(|queued| {
            Label::of(&queued.operation).count_unreachable(requests);
            (queued.operation.token, Failure::NotSent)
        }));
        lost_state.writer.into_iter().for_each(Waker::wake);
        tokens
    }
}

#[cfg(test)]
mod tests;
