//! Queues the atomic updates of each key.
//!
//! Normally the node that receives an update executes it. If several nodes update the same key, they forward their
//! updates to the first reachable owner in the slot's configuration, which executes them in order. An update takes two
//! message rounds among the owners (see `rounds`). Queued updates share these rounds, so concurrent increments
//! cost little more than one. Forwarding is only an optimisation: if two nodes execute updates of a key at once, the
//! results are still correct.
//!
//! A key has a queue, and a task that processes it, only while updates are waiting or a *group commit* waits for more:
//! clients that have just received a result often send another update at once, which should share the next rounds.

use std::{
    collections::{HashMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use shard_cache_membership::identity::NodeId;
use tokio::sync::oneshot;

use crate::{
    clock::Monotonic,
    coordinator::{
        Coordinator, count_owners,
        exchange::Exchange,
        explanation::Stage,
        in_flight::ExchangeHandle,
        pending::{Schedule, Token},
        recorder::Recorder,
        request::{
            CommandResult, Consistency, Hit, RequestError, RequestOptions, Ttl, Unavailable,
            UpdateReply,
        },
        rounds::Tries,
    },
    key::{Key, Slot},
    operation::{
        Failure, ForwardedUpdates, Kind, Operation, OperationReply, QueuedUpdate, UpdateResults,
    },
    protocol::Feature,
    ring::SlotConfiguration,
    store::Body,
    sync::{Mutex, lock},
    telemetry::traces::{Span, SpanKind, SpanScope},
    transport::{Completions as _, LinkState},
    update::{
        Change, Condition, DecodeFunction, Expiry, NotUpdated, Update, UpdateError, UpdateOutcome,
        ValueLimits,
    },
    value::FLAT_BYTES_MAX,
};

/// Limits for the updates that share one pair of rounds: their number, and the total bytes of their values.
const SHARED_UPDATES_MAX: usize = 1024;
const SHARED_BYTES_MAX: usize = 1024 * 1024;
/// A group commit waits only after rounds that have answered at least this many clients of this node.
const GROUP_COMMIT_CLIENTS_MIN: usize = 2;
/// Longest wait of a group commit.
const GROUP_COMMIT_WAIT: Monotonic = Monotonic::from_millis(1);
/// Number of batches of the queue that start without a wait after a group commit has timed out.
const GROUP_COMMIT_SKIPS: u32 = 8;
/// A key is *contended* if several clients write it concurrently. These are the size of the table of contended keys,
/// and how long a key counts as contended after the last conflict.
const CONTENDED_KEYS: usize = 1024;
const CONTENDED_FOR_MILLIS: u64 = 10_000;
/// Pause before another attempt to settle a key if the outcome of the last one is unknown.
const SETTLE_PAUSE: Monotonic = Monotonic::from_millis(10);
/// Updates are not forwarded to an owner whose answers take longer, for example because they wait for a slow disk.
const FORWARD_ROUND_TRIP_MAX: Duration = Duration::from_millis(500);
/// A node that waits for the results of forwarded updates checks its link to the owner at this interval.
const LINK_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Deadline for returning results to the node that forwarded the updates.
const REPORT_TIMEOUT: Monotonic = Monotonic::from_secs(5);

type Result<T = UpdateOutcome> = std::result::Result<T, UpdateError>;

/// Limits for atomic updates.
#[derive(Clone, Copy, Debug)]
pub struct UpdateLimits {
    /// Maximum number of updates of one key that are queued at this node.
    pub queue_max: u32,
    /// An update fails after other writes of the key have preempted it between its two rounds this many times.
    pub tries_max: u32,
    pub values: ValueLimits,
    /// Decodes the functions in updates that other nodes forward. A function, such as a Redis command, computes the new
    /// value from the current one.
    pub decode_function: DecodeFunction,
}

/// Updates of one key that another node has forwarded in one message, or a single update from a client of this node.
struct Group {
    updates: Vec<QueuedUpdate>,
    /// The node that waits for the results, and the token by which that node matches them to its request.
    reply_to: (NodeId, u64),
    /// Set if the request is sampled. It ends when the updates have been executed.
    span: Option<Box<Span>>,
}

/// The name of the span of a [`Group`].
const SPAN_NAME: &str = "update.rounds";

/// The queued updates of all keys.
pub(super) struct UpdateQueues {
    queues: Mutex<HashMap<Key, Queue>>,
    /// When a key was last contended, indexed by its hash, in milliseconds of the monotonic clock. Keys with the same
    /// index share an entry.
    contended: Box<[AtomicU64]>,
}

impl Default for UpdateQueues {
    fn default() -> Self {
        Self {
            queues: Mutex::default(),
            contended: (0..CONTENDED_KEYS).map(|_| AtomicU64::new(0)).collect(),
        }
    }
}

#[derive(Default)]
struct Queue {
    groups: VecDeque<Group>,
    updates: usize,
    /// The length of the queue for which a group commit waits, and the channel that ends the wait.
    awaited: Option<(usize, oneshot::Sender<()>)>,
}

impl UpdateQueues {
    /// Appends updates to the queue of their key. Returns whether the queue is new and needs a task.
    fn push(&self, key: &Key, max: u32, group: Group) -> std::result::Result<bool, NotUpdated> {
        let mut queues = lock(&self.queues);
        let is_new = !queues.contains_key(key);
        let queue = queues.entry(key.clone()).or_default();
        // A new queue accepts a group of any size.
        if !is_new && queue.updates + group.updates.len() > max as usize {
            return Err(NotUpdated::QueueFull { max });
        }
        queue.updates += group.updates.len();
        queue.groups.push_back(group);
        let length = queue.updates;
        if let Some((_, waiter)) = queue.awaited.take_if(|(awaited, _)| length >= *awaited) {
            // The wait may have timed out.
            let _ = waiter.send(());
        }
        Ok(is_new)
    }

    /// Returns a channel that completes when `count` more updates of the key have been queued.
    fn await_more(&self, key: &Key, count: usize) -> oneshot::Receiver<()> {
        let (waiter, arrived) = oneshot::channel();
        if let Some(queue) = lock(&self.queues).get_mut(key) {
            queue.awaited = Some((queue.updates + count, waiter));
        }
        arrived
    }

    /// Takes the next updates to execute. If there are none, removes the queue.
    fn next(&self, key: &Key) -> Vec<Group> {
        let mut queues = lock(&self.queues);
        let Some(queue) = queues.get_mut(key) else {
            return Vec::new();
        };
        let (mut updates, mut bytes) = (0, 0);
        let fits = |group: &Group| {
            let is_first = updates == 0;
            updates += group.updates.len();
            let values = group
                .updates
                .iter()
                .map(|queued| queued.update.payload_bytes());
            bytes += values.sum::<usize>();
            is_first || (updates <= SHARED_UPDATES_MAX && bytes <= SHARED_BYTES_MAX)
        };
        let count = queue
            .groups
            .iter()
            .map(fits)
            .take_while(|fits| *fits)
            .count();
        let groups: Vec<Group> = queue.groups.drain(..count).collect();
        queue.updates -= groups
            .iter()
            .map(|group| group.updates.len())
            .sum::<usize>();
        if groups.is_empty() {
            queues.remove(key);
        }
        groups
    }

    /// Removes the group with this `reply_to` from the queue. Returns whether the group was still queued, in which case
    /// its updates have not been applied.
    fn withdraw(&self, key: &Key, reply_to: (NodeId, u64)) -> bool {
        let mut queues = lock(&self.queues);
        let Some(queue) = queues.get_mut(key) else {
            return false;
        };
        let position = queue
            .groups
            .iter()
            .position(|group| group.reply_to == reply_to);
        let group = position.and_then(|position| queue.groups.remove(position));
        queue.updates -= group.as_ref().map_or(0, |group| group.updates.len());
        group.is_some()
    }

    /// Marks the key as contended: several clients are writing it.
    pub(super) fn note_contended(&self, key: &Key, now: Monotonic) {
        self.contended_since(key)
            .store(millis(now), Ordering::Relaxed);
    }

    /// Whether the key was contended in the last `CONTENDED_FOR_MILLIS`.
    pub(super) fn is_contended(&self, key: &Key, now: Monotonic) -> bool {
        let last = self.contended_since(key).load(Ordering::Relaxed);
        last > 0 && millis(now) < last + CONTENDED_FOR_MILLIS
    }

    fn contended_since(&self, key: &Key) -> &AtomicU64 {
        &self.contended[key.hash() as usize % self.contended.len()]
    }

    /// Number of queued updates of all keys.
    pub(super) fn len(&self) -> usize {
        let queues = lock(&self.queues);
        queues.values().map(|queue| queue.updates).sum()
    }
}

impl Coordinator {
    /// Number of updates and transactions that are queued at this node.
    #[must_use]
    pub fn updates_waiting(&self) -> usize {
        self.queues.len() + self.turns.waiting()
    }

    /// Executes an update and returns its result.
    pub(super) async fn update(
        &self,
        key: &Key,
        (condition, change): (Condition, Change),
        ttl: Ttl,
        options: RequestOptions,
        recorder: &Recorder<'_>,
    ) -> std::result::Result<CommandResult, RequestError> {
        // Records the owners, in case the client has asked for an explanation of how the request was executed. The
        // explanation omits the two rounds, because another node may execute them.
        let placement = self.placement(key)?;
        recorder.attempt();
        recorder.planned(
            &placement,
            self.requirement(&placement, options, self.policy.write_quorum),
        );
        recorder.enter(Stage::Quorum);
        let fresh = self.effective_ttl(ttl);
        let expiry = match (ttl, &change) {
            (Ttl::Default, Change::Touch) | (Ttl::Never | Ttl::After(_), _) => {
                Expiry::Replace(fresh)
            }
            (Ttl::Default | Ttl::Keep(_), _) => Expiry::Keep(fresh),
        };
        let update = Update {
            condition,
            change,
            expiry,
        };
        let outcome = self.queue_update(key, update, options, recorder.trace());
        Ok(self.done(outcome.await?))
    }

    /// Stores a value or a tombstone through the queue of the key's updates.
    pub(super) async fn write_queued(
        &self,
        key: &Key,
        body: Body,
        ttl: Option<Duration>,
        options: RequestOptions,
        recorder: &Recorder<'_>,
    ) -> std::result::Result<CommandResult, RequestError> {
        let update = Update {
            condition: Condition::Always,
            change: match body {
                Body::Value(value) => Change::Set(value),
                Body::Tombstone => Change::Delete,
            },
            expiry: Expiry::Replace(ttl),
        };
        let outcome = self
            .queue_update(key, update, options, recorder.trace())
            .await?;
        Ok(CommandResult {
            hit: None,
            updated: None,
            ..self.done(outcome)
        })
    }

    /// Settles a key: completes an update that a failed coordinator left unfinished. Returns the key's value.
    pub(super) async fn settle(
        &self,
        key: &Key,
        options: RequestOptions,
    ) -> std::result::Result<CommandResult, RequestError> {
        loop {
            match self.queue_update(key, Update::KEEP, options, None).await {
                // Settling keeps the value, so it can be repeated.
                Err(RequestError::Unknown { .. } | RequestError::Unanswered)
                    if self.clock.monotonic() < options.deadline =>
                {
                    self.clock.sleep(SETTLE_PAUSE).await;
                }
                outcome => {
                    return Ok(CommandResult {
                        updated: None,
                        ..self.done(outcome?)
                    });
                }
            }
        }
    }

    pub(super) fn done(&self, outcome: UpdateOutcome) -> CommandResult {
        let now_millis = self.hybrid.now(self.clock.wall_millis()).millis();
        let expires_in = outcome
            .expires_at
            .map(|at| Monotonic::from_millis(at.saturating_sub(now_millis)));
        CommandResult {
            may_be_evicted: false,
            mark_millis: 0,
            is_near_transaction: false,
            hit: outcome.before.map(|value| Hit {
                value,
                expires_in,
                as_of_millis: now_millis,
            }),
            found: outcome.found,
            version: Some(outcome.version),
            stored: outcome.stored,
            degraded: false,
            updated: Some(Box::new(UpdateReply {
                unmet: outcome.unmet,
                number: outcome.number,
                expires_in,
                reply: outcome.reply,
            })),
        }
    }

    pub(super) async fn queue_update(
        &self,
        key: &Key,
        update: Update,
        options: RequestOptions,
        trace: Option<&Arc<SpanScope>>,
    ) -> std::result::Result<UpdateOutcome, RequestError> {
        if !self.may_update() {
            return Err(UpdateError::NotApplied(NotUpdated::OldMember).into());
        }
        let options = options.for_transfer(update.payload_bytes());
        let queued = QueuedUpdate {
            update,
            deadline: options.deadline,
            needs_all: options.consistency == Consistency::All,
        };
        let handle = self.expect_results(options.deadline)?;
        let reply_to = (self.own, handle.token(0));
        let updates = vec![queued];
        let span = trace.map(|scope| scope.child(SPAN_NAME, SpanKind::Internal));
        self.enqueue(
            key,
            Group {
                updates,
                reply_to,
                span,
            },
        )?;
        handle.wait().await;
        match handle.update_results().and_then(std::result::Result::ok) {
            Some(mut results) => match results.pop() {
                Some(result) => Ok(result?),
                None => Err(RequestError::Unanswered),
            },
            None if self.queues.withdraw(key, reply_to) => {
                Err(UpdateError::NotApplied(NotUpdated::Late).into())
            }
            None => Err(RequestError::WriteTimeout {
                stored: 0,
                needed: 1,
            }),
        }
    }

    /// Creates an entry in the table of in-flight requests. The results of the updates arrive at this entry.
    pub(super) fn expect_results(
        &self,
        deadline: Monotonic,
    ) -> std::result::Result<ExchangeHandle<'_>, Unavailable> {
        let schedule = Schedule::until(deadline);
        self.in_flight.begin(Exchange::Updates(None), schedule)
    }

    fn enqueue(&self, key: &Key, group: Group) -> std::result::Result<(), Unavailable> {
        let entered = self.queues.push(key, self.updates.queue_max, group);
        let is_new = entered.inspect_err(|_full| {
            self.metrics.updates_refused.inc();
        })?;
        if is_new && let Some(own) = self.weak_self.upgrade() {
            let serve = own.serve_queue(key.clone());
            self.workers.spawn_on_current("updates", Box::pin(serve));
        }
        Ok(())
    }

    /// Whether all members support updates by a [`Function`](crate::update::Function), and the types of values that
    /// functions create, such as lists and sets.
    #[must_use]
    pub fn supports_functions(&self) -> bool {
        Feature::Functions.is_supported_by_all(&self.view.borrow())
    }

    pub(super) fn may_update(&self) -> bool {
        Feature::Updates.is_supported_by_all(&self.view.borrow())
    }

    /// Accepts updates that another node has forwarded, the results of updates that this node has forwarded, or a
    /// request for a turn.
    pub fn receive(&self, operation: Operation) -> OperationReply {
        match operation.kind {
            Kind::Updates(updates) => {
                let ForwardedUpdates {
                    key,
                    reply_to,
                    updates,
                } = *updates;
                let (count, reply_to) = (updates.len(), (reply_to, operation.token));
                let Some(updates) = self.decode_functions(updates) else {
                    let undone = UpdateError::NotApplied(NotUpdated::OldMember);
                    self.report(reply_to, vec![Err(undone); count]);
                    return OperationReply::Accepted;
                };
                let span =
                    (operation.trace).and_then(|it| self.tracer.begin_operation(SPAN_NAME, &it));
                if let Err(Unavailable::Update(full)) = self.enqueue(
                    &key,
                    Group {
                        updates,
                        reply_to,
                        span,
                    },
                ) {
                    self.report(reply_to, vec![Err(UpdateError::NotApplied(full)); count]);
                }
                OperationReply::Accepted
            }
            Kind::UpdateResults(results) => {
                let UpdateResults { token, results } = *results;
                self.in_flight
                    .complete(token, OperationReply::UpdateResults(results));
                OperationReply::Accepted
            }
            Kind::Turn(turn) => {
                self.receive_turn(&turn, operation.token);
                OperationReply::Accepted
            }
            Kind::Write { .. } | Kind::Read { .. } | Kind::Reads { .. } => {
                OperationReply::Failed(Failure::Broken)
            }
        }
    }

    /// Decodes the functions among forwarded updates. `None` if this release does not know one of them.
    fn decode_functions(&self, mut updates: Vec<QueuedUpdate>) -> Option<Vec<QueuedUpdate>> {
        for queued in &mut updates {
            if let Change::Encoded(function) = &queued.update.change {
                queued.update.change = Change::Function((self.updates.decode_function)(function)?);
            }
        }
        Some(updates)
    }

    /// Executes queued updates of a key until its queue is empty.
    async fn serve_queue(self: Arc<Self>, key: Key) {
        let mut skips = 0;
        loop {
            let groups = self.queues.next(&key);
            if groups.is_empty() {
                return;
            }
            let is_own = |group: &&Group| group.reply_to.0 == self.own;
            let clients = groups.iter().filter(is_own).count();
            self.execute_groups(&key, groups).await;
            if skips > 0 {
                skips -= 1;
            } else if clients >= GROUP_COMMIT_CLIENTS_MIN && !self.gather(&key, clients).await {
                skips = GROUP_COMMIT_SKIPS;
            }
        }
    }

    /// Waits for `count` more updates of a key. Returns whether they have arrived within [`GROUP_COMMIT_WAIT`].
    async fn gather(&self, key: &Key, count: usize) -> bool {
        tokio::select! {
            biased;
            _ = self.queues.await_more(key, count) => true,
            () = self.clock.sleep(GROUP_COMMIT_WAIT) => false,
        }
    }

    async fn execute_groups(&self, key: &Key, mut groups: Vec<Group>) {
        let mut spans = Vec::from_iter(groups.iter_mut().filter_map(|it| it.span.take()));
        // The quorum span reports failures. Shared rounds appear only in the first trace.
        spans.iter_mut().for_each(|span| span.succeed());
        let trace = spans.first().map(|span| span.scope());
        let is_forwarded = |group: &Group| group.reply_to.0 != self.own;
        let has_function = |group: &Group| group.updates.iter().any(|it| it.update.is_function());
        let is_large = |group: &Group| {
            group
                .updates
                .iter()
                .any(|it| it.update.payload_bytes() > FLAT_BYTES_MAX)
        };
        let is_bound_here = groups.iter().any(is_forwarded)
            || groups.iter().any(is_large)
            || groups.iter().any(has_function) && !self.supports_functions();
        // Updates that were forwarded to this node are executed here, even if this node is not the first reachable
        // owner, so that no update is forwarded twice. Functions are also executed here while a member runs an older
        // release that does not support them. Large arguments do not fit into a message.
        let first = if is_bound_here {
            None
        } else {
            self.first_reachable(key)
        };
        let is_single = groups.len() == 1 && first.is_some();
        let (destinations, updates): (Vec<_>, Vec<_>) = groups
            .into_iter()
            .map(|group| ((group.reply_to, group.updates.len()), group.updates))
            .unzip();
        let updates: Vec<QueuedUpdate> = updates.into_iter().flatten().collect();
        let count = updates.len();
        self.metrics.updates_served.inc_by(count as u64);
        let mut results = None;
        if is_single && !self.queues.is_contended(key, self.clock.monotonic()) {
            results = self.execute_uncontended(key, &updates, trace).await;
        }
        if let (None, Some(owner)) = (&results, first) {
            self.queues.note_contended(key, self.clock.monotonic());
            results = self.forward(owner, key, &updates, trace).await;
        }
        let results = match results {
            Some(results) => results,
            None => {
                let outcome = self.execute_updates(key, &updates, Tries::UntilDeadline, trace);
                per_update(outcome.await, count)
            }
        };
        if self.wal.is_behind() && destinations.iter().any(|((node, _), _)| *node != self.own) {
            // This node may be part of the quorum, and the node that replies to the client waits only for its own disk.
            self.wal.sync().await;
        }
        let mut results = results.into_iter();
        for (reply_to, count) in destinations {
            let mut results = Vec::from_iter(results.by_ref().take(count));
            if reply_to.0 != self.own {
                (results.iter_mut().flatten())
                    .for_each(|outcome| self.stage_large_part(key, outcome));
            }
            self.report(reply_to, results);
        }
    }

    /// Tries once to execute updates of a key that is not contended. Returns `None` without changing anything if the
    /// updates should be forwarded to the first reachable owner. This is the case if other updates compete with them,
    /// or if they have a condition or a function and this node is not an owner.
    async fn execute_uncontended(
        &self,
        key: &Key,
        updates: &[QueuedUpdate],
        trace: Option<&Arc<SpanScope>>,
    ) -> Option<Vec<Result>> {
        // Conditions and functions are cheaper on an owner. An owner can see in its own store that a condition is not
        // met, whereas any other node needs both rounds for that. To execute a function, any other node must also fetch
        // the value and send the new value back.
        let is_owner = || {
            let placement = self.placement(key).ok();
            placement
                .is_some_and(|placement| count_owners(&placement, |owner| owner == self.own) > 0)
        };
        let is_unconditional = |QueuedUpdate { update, .. }: &QueuedUpdate| {
            update.condition == Condition::Always && !update.is_function()
        };
        if !updates.iter().all(is_unconditional) && !is_owner() {
            return None;
        }
        match self.execute_updates(key, updates, Tries::Once, trace).await {
            Err(UpdateError::NotApplied(NotUpdated::Contended { .. })) => None,
            outcome => Some(per_update(outcome, updates.len())),
        }
    }

    /// Returns the first reachable owner, or `None` if that is this node or no owner is reachable.
    pub(super) fn first_reachable(&self, key: &Key) -> Option<NodeId> {
        let placement = self.placement(key).ok()?;
        let mut owners = placement
            .configuration
            .owners()
            .iter()
            .map(|owner| owner.node_id);
        let answers_promptly = |owner| {
            let health = self.transport.peer_health(owner, self.clock.monotonic());
            health.reach == LinkState::Up && health.round_trip <= FORWARD_ROUND_TRIP_MAX
        };
        owners
            .find(|owner| *owner == self.own || answers_promptly(*owner))
            .filter(|owner| *owner != self.own)
    }

    /// Forwards updates to another node and waits for the results. If the node does not reply, their outcome is
    /// unknown. Returns `None` if nothing was sent.
    async fn forward(
        &self,
        owner: NodeId,
        key: &Key,
        updates: &[QueuedUpdate],
        trace: Option<&Arc<SpanScope>>,
    ) -> Option<Vec<Result>> {
        let count = updates.len();
        let deadline = updates.iter().map(|update| update.deadline).max();
        let deadline = deadline.unwrap_or_default();
        let Ok(handle) = self.expect_results(deadline) else {
            return Some(vec![
                Err(UpdateError::NotApplied(NotUpdated::Overloaded));
                count
            ]);
        };
        let updates = ForwardedUpdates {
            key: key.clone(),
            reply_to: self.own,
            updates: updates.to_vec(),
        };
        let operation = Operation {
            trace: trace.map(|scope| Box::new(scope.parent())),
            ..operation(handle.token(0), deadline, Kind::Updates(Box::new(updates)))
        };
        if self
            .transport
            .submit(owner, operation, self.clock.now(), true)
            .is_err()
        {
            handle.not_sent(0);
        }
        // After the owner has accepted the updates, the link no longer reports a failure for them.
        tokio::select! {
            biased;
            _ = handle.wait() => {}
            () = self.await_link_down(owner) => {}
        }
        match handle.update_results() {
            Some(Ok(mut results)) if results.len() == count => {
                for result in &mut results {
                    if let Ok(
                        outcome @ UpdateOutcome {
                            staged: Some(_), ..
                        },
                    ) = result
                        && let Err(error) =
                            Box::pin(self.fetch_staged_part((key, owner, deadline), outcome)).await
                    {
                        *result = Err(error);
                    }
                }
                Some(results)
            }
            Some(Err(Failure::NotSent)) => None,
            Some(Ok(_) | Err(_)) | None => Some(vec![Err(UpdateError::Unanswered); count]),
        }
    }

    async fn await_link_down(&self, peer: NodeId) {
        loop {
            self.clock.sleep(LINK_CHECK_INTERVAL).await;
            if self.transport.reach(peer) == LinkState::Down {
                return;
            }
        }
    }

    /// Sends the results of updates to the node that waits for them. If the message is lost, that node reports the
    /// outcome as unknown.
    pub(super) fn report(&self, (node, token): (NodeId, u64), mut results: Vec<Result>) {
        if node == self.own {
            self.in_flight
                .complete(token, OperationReply::UpdateResults(results));
            return;
        }
        self.make_compatible(&mut results);
        let results = Kind::UpdateResults(Box::new(UpdateResults { token, results }));
        let deadline = self.clock.monotonic() + REPORT_TIMEOUT;
        let operation = operation(Token::NONE.raw(), deadline, results);
        let now = self.clock.now();
        if let Err(error) = self.transport.submit(node, operation, now, true) {
            tracing::debug!(peer = %node, %error, "cannot return the results of updates to the node that forwarded them");
        }
    }
}

/// Returns one result for each of `count` updates that were executed together.
fn per_update(outcome: Result<Vec<Result>>, count: usize) -> Vec<Result> {
    outcome.unwrap_or_else(|error| vec![Err(error); count])
}

fn millis(time: Monotonic) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// An operation for the coordinator of another node. The slot and configuration are not used.
pub(super) const fn operation(token: u64, deadline: Monotonic, kind: Kind) -> Operation {
    Operation {
        token,
        slot: Slot(0),
        configuration: SlotConfiguration {
            root: 0,
            number: 0,
            owners: 0,
        },
        deadline,
        trace: None,
        kind,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_nodes::key;

    #[test]
    fn a_group_commit_ends_with_the_last_awaited_update() {
        let (queues, key) = (UpdateQueues::default(), key("counter"));
        let push = || {
            let updates = vec![QueuedUpdate {
                update: Update::KEEP,
                deadline: Monotonic::ZERO,
                needs_all: false,
            }];
            let reply_to = (NodeId(1), 0);
            queues
                .push(
                    &key,
                    8,
                    Group {
                        updates,
                        reply_to,
                        span: None,
                    },
                )
                .unwrap();
        };
        push();
        let mut arrived = queues.await_more(&key, 2);
        push();
        assert_eq!(arrived.try_recv(), Err(oneshot::error::TryRecvError::Empty));
        push();
        assert_eq!(arrived.try_recv(), Ok(()));
        assert_eq!(queues.next(&key).len(), 3);
    }
}
