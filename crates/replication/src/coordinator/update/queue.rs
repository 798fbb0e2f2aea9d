//! Queues the atomic updates of each key.
//!
//! Normally the node that receives an update executes it. If several nodes update the same key, they forward their
//! updates to its executor, which executes them in order. An update takes one or two
//! message rounds among the owners (see `rounds`). Queued updates share these rounds, so concurrent increments
//! cost little more than one. Forwarding is only an optimisation: if two nodes execute updates of a key at once, the
//! results are still correct.
//!
//! A key has a queue, and a task that processes it, only while updates are waiting or a *group commit* waits for more:
//! clients that have just received a result often send another update at once, which should share the next rounds.

use std::{
    collections::{HashMap, VecDeque, hash_map::Entry},
    slice,
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use shard_cache_membership::identity::NodeId;
use tokio::sync::oneshot;

use crate::{
    clock::Monotonic,
    coordinator::{
        context::recorder::Recorder,
        exchange::pending::WakeReason,
        explanation::Stage,
        request::{
            CommandResult, Consistency, Hit, RequestError, RequestOptions, Ttl, UNKNOWN,
            Unavailable, UpdateReply,
        },
        update::{UpdateCoordinator, request::UpdateRequest, rounds::Tries},
    },
    key::Key,
    operation::QueuedUpdate,
    store::{Body, lease_times::LEASE_PATIENCE},
    sync::{Mutex, lock},
    telemetry::traces::{Span, SpanKind, SpanScope},
    update::{
        Change, Condition, DecodeFunction, Expiry, NotUpdated, Update, UpdateError, UpdateOutcome,
        ValueLimits,
    },
    version::Version,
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
/// Longest time for which a transaction waits until this node's updates of its keys have ended.
const IDLE_WAIT_MAX: Monotonic = Monotonic::from_millis(50);

/// Interval at which updates that need all owners check whether they hold up others.
const BLOCKAGE_INTERVAL: Monotonic = Monotonic::from_millis(10);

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
pub(super) struct Group {
    pub(super) request: UpdateRequest,
    /// The node that waits for the results, and the token by which that node matches them to its request.
    pub(super) reply_to: (NodeId, u64),
    /// Set if the request is sampled. It ends when the updates have been executed.
    pub(super) span: Option<Box<Span>>,
}

/// The name of the span of a [`Group`].
pub(super) const SPAN_NAME: &str = "update.rounds";

/// The queued updates of all keys.
#[derive(Default)]
pub(super) struct UpdateQueues {
    queues: Mutex<HashMap<Key, Queue, foldhash::fast::FixedState>>,
}

#[derive(Default)]
struct Queue {
    groups: VecDeque<Group>,
    updates: usize,
    /// The length of the queue for which a group commit waits, and the channel that ends the wait.
    awaited: Option<(usize, oneshot::Sender<()>)>,
    /// These channels close when the queue is removed.
    idle: Vec<oneshot::Sender<()>>,
    /// Whether the queue waits for another node, to which it has forwarded updates.
    is_forwarding: bool,
}

/// Marks a queue as waiting for another node, until it is dropped.
///
/// While nodes disagree about the executor of a key, they can forward to each other. To prevent a cycle of waits, the request of a
/// node never waits in the forwarding queue of a node with a higher id.
pub(super) struct Forwarding<'a> {
    queues: &'a UpdateQueues,
    key: &'a Key,
}

impl Drop for Forwarding<'_> {
    fn drop(&mut self) {
        if let Some(queue) = lock(&self.queues.queues).get_mut(self.key) {
            queue.is_forwarding = false;
        }
    }
}

impl UpdateQueues {
    /// Appends updates to the queue of their key. Returns whether the queue is new and needs a task.
    fn push(&self, key: &Key, max: u32, group: Group) -> Result<bool, NotUpdated> {
        let mut queues = lock(&self.queues);
        let is_new = !queues.contains_key(key);
        let queue = queues.entry(key.clone()).or_default();
        // A new queue accepts a group of any size.
        if !is_new && queue.updates + group.request.updates.len() > max as usize {
            return Err(NotUpdated::QueueFull { max });
        }
        queue.updates += group.request.updates.len();
        queue.groups.push_back(group);
        let length = queue.updates;
        if let Some((_, waiter)) = queue.awaited.take_if(|(awaited, _)| length >= *awaited) {
            // The wait may have timed out.
            let _ = waiter.send(());
        }
        Ok(is_new)
    }

    /// Returns `None` if the node `own`, which is this one, must not forward updates of the key now.
    pub(super) fn begin_forward<'a>(&'a self, key: &'a Key, own: NodeId) -> Option<Forwarding<'a>> {
        if let Some(queue) = lock(&self.queues).get_mut(key) {
            if queue.groups.iter().any(|it| it.reply_to.0 < own) {
                return None;
            }
            queue.is_forwarding = true;
        }
        Some(Forwarding { queues: self, key })
    }

    pub(super) fn is_forwarding(&self, key: &Key) -> bool {
        lock(&self.queues)
            .get(key)
            .is_some_and(|it| it.is_forwarding)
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
        // An update that needs all owners must not fail those that need only a quorum.
        let needs_all = |group: &Group| group.request.updates.iter().any(|it| it.needs_all);
        let level = queue.groups.front().map(needs_all);
        let fits = |group: &Group| {
            let is_first = updates == 0;
            updates += group.request.updates.len();
            let values = group
                .request
                .updates
                .iter()
                .map(|queued| queued.update.payload_bytes());
            bytes += values.sum::<usize>();
            is_first
                || (updates <= SHARED_UPDATES_MAX
                    && bytes <= SHARED_BYTES_MAX
                    && level == Some(needs_all(group)))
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
            .map(|group| group.request.updates.len())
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
        queue.updates -= group
            .as_ref()
            .map_or(0, |group| group.request.updates.len());
        group.is_some()
    }

    fn has_quorum_updates(&self, key: &Key) -> bool {
        let queues = lock(&self.queues);
        let mut groups = queues.get(key).into_iter().flat_map(|it| &it.groups);
        groups.any(|it| it.request.updates.iter().any(|it| !it.needs_all))
    }

    /// Number of queued updates of all keys.
    pub(super) fn len(&self) -> usize {
        let queues = lock(&self.queues);
        queues.values().map(|queue| queue.updates).sum()
    }
}

/// The duty to serve the queue of a key, while this node executes a request on it without that queue. An origin must not have two
/// open requests on one key. Dropping it passes the duty on to a task, if updates have been queued meanwhile.
pub(super) struct OpenRequest<'a> {
    coordinator: &'a UpdateCoordinator,
    key: &'a Key,
    /// Whether the request may still take effect. Dropping it then fences the key.
    pub(super) is_in_doubt: bool,
}

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        let Self {
            coordinator, key, ..
        } = *self;
        if self.is_in_doubt {
            coordinator.context.fences.add(key);
        }
        let mut queues = lock(&coordinator.queues.queues);
        if let Some((key, queue)) = queues
            .remove_entry(key)
            .filter(|it| !it.1.groups.is_empty())
        {
            queues.insert(key.clone(), queue);
            drop(queues);
            coordinator.spawn_queue(key);
        }
    }
}

impl UpdateCoordinator {
    /// Number of updates in the queues of all keys.
    pub(in crate::coordinator) fn queued_updates(&self) -> usize {
        self.queues.len()
    }

    /// Whether any key has updates that are queued or in progress.
    pub(in crate::coordinator) fn has_queues(&self) -> bool {
        !lock(&self.queues.queues).is_empty()
    }

    /// Marks the key as *contended*: several clients are writing it.
    pub(in crate::coordinator) fn note_contended(&self, key: &Key) {
        self.contended
            .insert(key.hash(), self.context.clock.monotonic());
    }

    #[inline]
    pub(super) fn is_contended(&self, key: &Key, now: Monotonic) -> bool {
        self.contended.contains(key.hash(), now)
    }

    /// Whether a contended key has a queue, which plain writes then join.
    #[inline]
    pub(in crate::coordinator) fn is_busy(&self, key: &Key, now: Monotonic) -> bool {
        self.is_contended(key, now) && lock(&self.queues.queues).contains_key(key)
    }

    /// Returns `None` if the key has a queue.
    pub(super) fn open_request<'a>(&'a self, key: &'a Key) -> Option<OpenRequest<'a>> {
        match lock(&self.queues.queues).entry(key.clone()) {
            Entry::Occupied(_) => return None,
            Entry::Vacant(vacant) => vacant.insert(Queue::default()),
        };
        Some(OpenRequest {
            coordinator: self,
            key,
            is_in_doubt: false,
        })
    }

    /// Waits until this node's updates of these keys have ended, at most for `IDLE_WAIT_MAX`.
    pub async fn await_updates<'a>(&self, keys: impl Iterator<Item = &'a Key>) {
        let mut ends = Vec::new();
        {
            let mut queues = lock(&self.queues.queues);
            let any = if queues.is_empty() { 0 } else { usize::MAX };
            for key in keys.take(any) {
                if let Some(queue) = queues.get_mut(key) {
                    let (end, ended) = oneshot::channel();
                    queue.idle.retain(|it| !it.is_closed());
                    queue.idle.push(end);
                    ends.push(ended);
                }
            }
        }
        if !ends.is_empty() {
            tokio::select! {
                biased;
                _ = join_all(ends) => {}
                () = self.context.clock.sleep(IDLE_WAIT_MAX) => {}
            }
        }
    }

    /// Executes an update and returns its result.
    pub(in crate::coordinator) async fn update(
        &self,
        key: &Key,
        what: (Condition, Change),
        ttl: Ttl,
        mut options: RequestOptions,
        recorder: &Recorder<'_>,
    ) -> Result<CommandResult, RequestError> {
        // Records the owners, in case the client has asked for an explanation of how the request was executed. The
        // explanation omits the two rounds, because another node may execute them.
        let placement = self.context.placement(key)?;
        recorder.attempt();
        recorder.planned(
            &placement,
            self.context
                .requirement(&placement, options, self.context.policy.write_quorum),
        );
        self.context.check_logs(key, options)?;
        recorder.enter(Stage::Quorum);
        let update = self.update_of(what, ttl);
        let bytes = update.payload_bytes();
        let _permit = match self.context.try_admit_bytes(bytes) {
            Ok(permit) => permit,
            Err(_) => Box::pin(self.context.await_links_for(bytes, &mut options)).await?,
        };
        let (queued, until) = (
            options.queued(update),
            self.context.outcome_deadline(options),
        );
        let outcome = match recorder.trace() {
            None => self
                .update_together(slice::from_ref(key), vec![queued], options)
                .await
                .pop(),
            trace => Some(Box::pin(self.queue_until(key, queued, until, trace)).await),
        };
        Ok(self.done(outcome.unwrap_or(Err(UNKNOWN.into()))?))
    }

    pub(super) fn update_of(&self, (condition, change): (Condition, Change), ttl: Ttl) -> Update {
        let fresh = self.context.effective_ttl(ttl);
        let expiry = match (ttl, &change) {
            (Ttl::Default, Change::Touch) | (Ttl::Never | Ttl::After(_), _) => {
                Expiry::Replace(fresh)
            }
            // A fill is a Set.
            (Ttl::Default, _) if matches!(condition, Condition::Token(_)) => Expiry::Replace(fresh),
            (Ttl::Default | Ttl::Keep(_), _) => Expiry::Keep(fresh),
        };
        Update {
            condition,
            change,
            expiry,
        }
    }

    /// Stores a value or a tombstone through the queue of the key's updates. `continues` is the version under which owners may
    /// already have stored it.
    pub(in crate::coordinator) async fn write_queued(
        &self,
        key: &Key,
        body: Body,
        ttl: Option<Duration>,
        continues: Option<Version>,
        options: RequestOptions,
        recorder: &Recorder<'_>,
    ) -> Result<UpdateOutcome, RequestError> {
        let update = Update {
            condition: Condition::Always,
            change: match body {
                Body::Value(value) => Change::Set(value),
                Body::Tombstone => Change::Delete,
            },
            expiry: Expiry::Replace(ttl),
        };
        let queued = QueuedUpdate {
            omits_before: true,
            continues,
            ..options.queued(update)
        };
        let until = self.context.outcome_deadline(options);
        let deadline = queued.deadline.max(until.unwrap_or_default());
        let outcome = self.queue_until(key, queued, until, recorder.trace());
        let outcome = outcome.await?;
        // Another task has stored this node's copy, so the request guard does not know that the reply needs it.
        let left = || deadline.saturating_sub(self.context.clock.monotonic());
        tokio::select! {
            biased;
            logged = self.context.wal.commit(outcome) => Ok(logged.into_inner()),
            () = async { self.context.clock.sleep(left()).await } => Err(RequestError::WriteTimeout { stored: 0, needed: 1 }),
        }
    }

    pub(super) fn done(&self, outcome: UpdateOutcome) -> CommandResult {
        Self::done_at(outcome, self.context.now_millis())
    }

    pub(super) fn done_at(outcome: UpdateOutcome, now_millis: u64) -> CommandResult {
        let expires_in = outcome
            .expires_at
            .map(|at| Monotonic::from_millis(at.saturating_sub(now_millis)));
        let mut done = CommandResult {
            envelope: None,
            needs_tombstone: false,
            mark_millis: 0,
            is_near_transaction: false,
            is_simultaneous: false,
            is_local: false,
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
        };
        done.open_envelope();
        done
    }

    /// Executes an update in its turn. If the future is dropped, the update may still be applied, and its key is fenced.
    pub(in crate::coordinator) async fn queue_update(
        &self,
        key: &Key,
        queued: QueuedUpdate,
        trace: Option<&Arc<SpanScope>>,
    ) -> Result<UpdateOutcome, RequestError> {
        self.queue_until(key, queued, None, trace).await
    }

    /// Like [`Self::queue_update`]. Once the update has left the queue, this waits for its outcome until `outcome_deadline`.
    pub(super) async fn queue_until(
        &self,
        key: &Key,
        queued: QueuedUpdate,
        outcome_deadline: Option<Monotonic>,
        trace: Option<&Arc<SpanScope>>,
    ) -> Result<UpdateOutcome, RequestError> {
        let _open = self.context.flow.confirmations.open_writes();
        loop {
            let once = self.queue_once(key, queued.clone(), outcome_deadline, trace);
            match once.await {
                Err(RequestError::Unavailable(Unavailable::Update(NotUpdated::Leased)))
                    if self.context.clock.monotonic() + 2 * LEASE_PATIENCE < queued.deadline =>
                {
                    self.context.note_leased(key)
                }
                result => return result,
            }
        }
    }

    async fn queue_once(
        &self,
        key: &Key,
        queued: QueuedUpdate,
        outcome_deadline: Option<Monotonic>,
        trace: Option<&Arc<SpanScope>>,
    ) -> Result<UpdateOutcome, RequestError> {
        let changed = (!matches!(queued.update.change, Change::Keep)).then_some(key);
        if changed.is_some() && self.context.fences.is_full() {
            return Err(Unavailable::Overloaded.into());
        }
        let handle = self.context.expect_results(queued.deadline)?;
        let reply_to = (self.context.own, handle.token(0));
        let group = Group {
            request: UpdateRequest {
                updates: vec![queued],
                outcome_deadline,
                ..UpdateRequest::default()
            },
            reply_to,
            span: trace.map(|scope| scope.child(SPAN_NAME, SpanKind::Internal)),
        };
        self.enqueue(key, group).map_err(Unavailable::Update)?;
        let mut guard = FenceGuard {
            coordinator: self,
            key: changed,
        };
        let is_late = handle.wait().await == WakeReason::Expired;
        let is_withdrawn = is_late && self.queues.withdraw(key, reply_to);
        if let Some(until) = outcome_deadline.filter(|_| is_late && !is_withdrawn) {
            handle.wait_until(until).await;
        }
        let result = match handle.update_results().and_then(Result::ok) {
            Some(mut results) => results
                .pop()
                .unwrap_or(Err(UpdateError::Unanswered))
                .map_err(RequestError::from),
            None if is_withdrawn => Err(UpdateError::NotApplied(NotUpdated::Late).into()),
            None => Err(RequestError::WriteTimeout {
                stored: 0,
                needed: 1,
            }),
        };
        guard
            .key
            .take_if(|_| !result.as_ref().is_err_and(RequestError::is_unknown));
        result
    }

    pub(super) fn enqueue(&self, key: &Key, group: Group) -> Result<(), NotUpdated> {
        let entered = self.queues.push(key, self.limits.queue_max, group);
        let is_new = entered.inspect_err(|_full| {
            self.context.metrics.updates_refused.inc();
        })?;
        if is_new {
            self.spawn_queue(key.clone());
        }
        Ok(())
    }

    fn spawn_queue(&self, key: Key) {
        if let Some(own) = self.weak_self.upgrade() {
            self.context
                .workers
                .spawn_on_current("updates", Box::pin(own.serve_queue(key)));
        }
    }

    /// Executes queued updates of a key until its queue is empty.
    async fn serve_queue(self: Arc<Self>, key: Key) {
        let mut skips = 0;
        loop {
            let groups = self.queues.next(&key);
            if groups.is_empty() {
                return;
            }
            let is_own = |group: &&Group| group.reply_to.0 == self.context.own;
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
            () = self.context.clock.sleep(GROUP_COMMIT_WAIT) => false,
        }
    }

    pub(super) async fn execute_or_delegate(
        &self,
        key: &Key,
        requests: &mut [UpdateRequest],
        trace: Option<&Arc<SpanScope>>,
    ) {
        // Forwarded requests are executed here, so that none is forwarded twice.
        if let [own] = requests
            && !own.is_forwarded
        {
            self.delegate(key, own, trace).await;
        }
        if requests.iter().any(UpdateRequest::is_open) {
            self.execute_requests(key, requests, Tries::UntilDeadline, trace)
                .await;
        }
    }

    /// Repeats a request of this node while its outcome is unknown, and while a client waits for it.
    pub(super) async fn decide_outcome(
        &self,
        key: &Key,
        request: &mut UpdateRequest,
        is_awaited: impl Fn() -> bool,
        trace: Option<&Arc<SpanScope>>,
    ) {
        let since = self.context.clock.monotonic();
        while let Some(until) = request.outcome_deadline.filter(|_| request.may_resume)
            && let Some(deadline) = self.context.await_repetition(key, since, until).await
            && is_awaited()
        {
            self.context.metrics.update_retries.inc();
            request.resume(deadline);
            self.execute_or_delegate(key, slice::from_mut(request), trace)
                .await;
        }
    }

    /// Waits until an owner of the key is late while updates that do not need it are queued.
    async fn await_blockage(&self, key: &Key) {
        while !(self.queues.has_quorum_updates(key) && self.has_silent_owner(key)) {
            self.context.clock.sleep(BLOCKAGE_INTERVAL).await;
        }
    }

    /// Executes the groups of this node's clients as one request, and each forwarded group as another.
    async fn execute_groups(&self, key: &Key, mut groups: Vec<Group>) {
        let mut spans = Vec::from_iter(groups.iter_mut().filter_map(|it| it.span.take()));
        // The quorum span reports failures. Shared rounds appear only in the first trace.
        spans.iter_mut().for_each(|span| span.succeed());
        let trace = spans.first().map(|span| span.scope());
        groups.sort_by_key(|it| !it.request.is_forwarded);
        let destinations = Vec::from_iter(
            groups
                .iter()
                .map(|it| (it.reply_to, it.request.updates.len())),
        );
        self.context
            .metrics
            .updates_served
            .inc_by(destinations.iter().map(|it| it.1 as u64).sum());
        let mut requests: Vec<UpdateRequest> = Vec::with_capacity(1);
        for Group { request, .. } in groups {
            match requests.last_mut().filter(|it| !it.is_forwarded) {
                Some(own) => {
                    own.updates.extend(request.updates);
                    own.outcome_deadline = own.outcome_deadline.max(request.outcome_deadline);
                }
                None => requests.push(request),
            }
        }
        let mut fence = None;
        if let Some(own) = requests.last_mut().filter(|it| !it.is_forwarded) {
            fence = self.context.fences.get(key);
            let has_receipts = fence.is_some()
                || self
                    .context
                    .placement(key)
                    .is_ok_and(|it| self.context.has_receipts(&it));
            (own.id, own.needs_accept) = (
                has_receipts.then(|| self.context.next_version()),
                fence.is_some(),
            );
            let deadline = own
                .updates
                .iter()
                .map(|it| it.deadline)
                .min()
                .unwrap_or_default();
            if fence.is_some() && !self.fence_lost_forwards(deadline).await {
                own.fail(UpdateError::NotApplied(NotUpdated::Late));
            }
        }
        let epoch = self.context.wal.epoch();
        let needs_all = requests
            .iter()
            .flat_map(|it| &it.updates)
            .any(|it| it.needs_all);
        tokio::select! {
            biased;
            () = self.execute_or_delegate(key, &mut requests, trace) => {}
            () = self.await_blockage(key), if needs_all => requests.iter_mut().for_each(|it| it.fail(UNKNOWN)),
        }
        if let Some(own) = requests.last_mut().filter(|it| it.may_resume) {
            let is_awaited = || {
                destinations.iter().any(|&((node, token), _)| {
                    node == self.context.own && self.context.in_flight.contains(token)
                })
            };
            Box::pin(self.decide_outcome(key, own, is_awaited, trace)).await;
        }
        let own_results = requests.last().and_then(|it| it.results.as_ref());
        if let Some(fence) = fence
            && own_results.is_some_and(|it| it.iter().any(Result::is_ok))
        {
            self.context.fences.remove(key, fence);
        }
        if self.context.wal.is_enabled() && requests.iter().any(|it| it.is_forwarded) {
            // This node may be part of the quorum, and the node that replies to the client waits only for its own disk.
            self.context.wal.commit(()).await.into_inner();
        }
        if self.context.wal.has_failed_since(epoch) {
            let results = requests.iter_mut().flat_map(|it| &mut it.results).flatten();
            results
                .filter(|it| it.is_ok())
                .for_each(|it| *it = Err(UNKNOWN));
        }
        let mut results = requests.into_iter().flat_map(|it| it.results).flatten();
        for (reply_to, count) in destinations {
            let mut results = Vec::from_iter(results.by_ref().take(count));
            if reply_to.0 != self.context.own {
                (results.iter_mut().flatten())
                    .for_each(|outcome| self.context.stage_large_part(key, outcome));
            }
            self.context.report(reply_to, results);
        }
    }
}

impl RequestOptions {
    /// An update with these options.
    pub(in crate::coordinator) fn queued(self, update: Update) -> QueuedUpdate {
        QueuedUpdate {
            deadline: self
                .for_update()
                .for_transfer(update.payload_bytes())
                .deadline,
            update,
            needs_all: self.consistency == Consistency::All,
            omits_before: false,
            continues: None,
        }
    }
}

/// Fences a key when it is dropped, unless `key` was cleared because the outcome of its update is known.
struct FenceGuard<'a> {
    coordinator: &'a UpdateCoordinator,
    key: Option<&'a Key>,
}

impl Drop for FenceGuard<'_> {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.coordinator.context.fences.add(key);
        }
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
                continues: None,
                omits_before: false,
            }];
            let reply_to = (NodeId(1), 0);
            queues
                .push(
                    &key,
                    8,
                    Group {
                        request: UpdateRequest {
                            updates,
                            ..UpdateRequest::default()
                        },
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
