//! Executes requests on keys, and turns their results into replies.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;

use super::{
    absent_watches::AbsentWatches,
    errors::{is_leased, refused},
    reply_order::{ReplyPlace, SentReplies},
    think_time::ThinkTime,
};
use crate::{
    clock::{BoxFuture, Monotonic},
    collections::kind_of,
    config::Isolation,
    coordinator::{
        Command, CommandResult, Consistency, Degrade, Detail, Hit, Request, RequestOptions, Ttl,
    },
    frontend::{
        ApiError, Invalid, Limits, RequestGuard, Transit, convert,
        deadline::UPDATE_TIMEOUT_FACTOR,
        limits::{MAX_RESP_VALUE_SIZE, MAX_VALUE_SIZE},
    },
    key::{Database, Key},
    notifications::OpenWrite,
    resp::{
        Port, PortKind,
        commands::{
            call::KeyFunction,
            command::Plain,
            entry::{Caller, Context, Entry, Life},
            events,
        },
        push::tracking::Tracked,
        wire::{
            fault::Fault,
            reply::streamed::substring,
            reply::{OK, Reply},
        },
    },
    store::Value,
    telemetry::{Api, Op, traces::SpanScope},
    update::{Change, Condition},
};

/// Pause before a request is repeated that this node has delayed.
const REPEAT_PAUSE: Duration = Duration::from_millis(20);

/// Converts a key name from a client to the stored key, which includes the database. Fails if the name is too long.
pub(in crate::resp) fn key_of(
    limits: &Limits,
    database: Database,
    name: Bytes,
) -> Result<Key, Invalid> {
    let (size, max) = (name.len(), limits.max_key_size);
    if size > max {
        return Err(Invalid::LongKey { size, max });
    }
    Ok(Key::new(database.stored(name)))
}

/// Converts a plain command (GET, EXISTS, DEL or an unconditional SET of one key) to a request. Also returns the form
/// of its reply.
pub(in crate::resp) fn request_of(
    plain: Plain,
    system_millis: impl FnOnce() -> u64,
) -> (Command, Form) {
    match plain {
        Plain::Get => (Command::Get, Form::Value),
        Plain::Exists => (Command::Exists, Form::Found),
        Plain::Delete => (Command::Delete, Form::Found),
        Plain::Set { value, life } => {
            let value = crate::resp::commands::entry::value_of(value);
            let command = match ttl_of(life, system_millis) {
                Some(ttl) => Command::Set { value, ttl },
                // The expiry time has already passed, so the key is deleted.
                None => Command::Delete,
            };
            (command, Form::Ok)
        }
    }
}

/// How the result of a plain request is returned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::resp) enum Form {
    Value,
    Ok,
    /// 1 if the key has a value (EXISTS), or had one before it was deleted (DEL). Otherwise 0.
    Found,
}

impl Form {
    pub(in crate::resp) fn reply(self, done: CommandResult) -> Reply {
        match self {
            Self::Value => match done.hit {
                None => Reply::Null,
                Some(hit) if kind_of(&hit.value).is_some() => Fault::WrongType.into(),
                Some(Hit {
                    value: Value::Flat { bytes, .. },
                    ..
                }) => Reply::Bytes(bytes),
                Some(Hit { value, .. }) => substring(&value, 0..value.size()),
            },
            Self::Ok => OK,
            Self::Found => Reply::flag(done.found),
        }
    }
}

/// The components that the requests of a connection use.
pub(in crate::resp) struct Route {
    pub(in crate::resp) guard: Arc<RequestGuard>,
    /// Memory for large values on their way to the client.
    pub(in crate::resp) transit: Transit,
    pub(in crate::resp) port: Arc<Port>,
    /// Set for the requests of a client that has CLIENT TRACKING on.
    pub(in crate::resp) tracked: Option<Tracked>,
    pub(super) absent_watches: AbsentWatches,
    pub(in crate::resp) sent_replies: Arc<SentReplies>,
    /// Number of MGETs since the last one with large values. At most this many MGETs start together, because their values use
    /// memory before they reserve it.
    pub(in crate::resp) small_multi_gets: AtomicUsize,
    pub(super) think_time: ThinkTime,
    /// Whether scans and counts cover only this node's ranges, as on the cluster port.
    pub(super) has_ranges: AtomicBool,
}

impl Route {
    pub(in crate::resp) fn new(port: &Arc<Port>) -> Arc<Self> {
        Self::for_port(port, PortKind::Standalone)
    }

    pub(in crate::resp) fn for_port(port: &Arc<Port>, port_kind: PortKind) -> Arc<Self> {
        Arc::new(Self {
            has_ranges: AtomicBool::new(port_kind == PortKind::Cluster),
            guard: Arc::clone(&port.guard),
            transit: port.guard.transit.for_connection(),
            port: Arc::clone(port),
            tracked: None,
            absent_watches: AbsentWatches::default(),
            sent_replies: Arc::default(),
            small_multi_gets: AtomicUsize::new(0),
            think_time: ThinkTime::default(),
        })
    }

    /// Makes scans and counts cover all slots.
    pub(in crate::resp) fn serve_all_keys(&self) {
        self.has_ranges.store(false, Relaxed);
    }

    pub(in crate::resp) fn isolation(&self) -> Isolation {
        self.guard.limits.isolation
    }

    /// Converts the result of a read to an `Entry`, on which commands can be executed.
    pub(in crate::resp) fn entry(&self, hit: Option<Hit>, caller: Caller) -> Entry {
        let coordinator = &self.guard.coordinator;
        let context = Context {
            now_millis: hit
                .as_ref()
                .map_or_else(|| coordinator.now_millis(), |it| it.as_of_millis),
            limits: coordinator.value_limits(),
            caller,
        };
        let expires_at = hit.as_ref().and_then(Hit::expires_at);
        Entry::new(hit.map(|it| it.value), expires_at, context)
    }
}

/// Executes requests whose deadlines count from `arrived`, the time at which the node began to execute their command.
#[derive(Clone)]
pub(in crate::resp) struct Requests {
    pub(in crate::resp) route: Arc<Route>,
    pub(in crate::resp) arrived: Monotonic,
    /// The span of the command, if it is sampled for tracing.
    pub(in crate::resp) trace: Option<Arc<SpanScope>>,
    pub(in crate::resp) place: ReplyPlace,
    /// Whether an owner may answer the command's reads from its own copy.
    pub(in crate::resp) accepts_local: bool,
}

impl Requests {
    /// The options of a batch of reads.
    pub(super) fn read_options(&self) -> Result<RequestOptions, ApiError> {
        Ok(RequestOptions {
            accepts_local: self.accepts_local,
            ..self.route.guard.default_options(self.arrived)?
        })
    }

    /// Returns a copy whose deadlines count from now, so that each part of a long command has its own timeout.
    pub(in crate::resp) fn with_new_deadline(&self) -> Self {
        Self {
            route: Arc::clone(&self.route),
            arrived: self.route.guard.clock.monotonic(),
            trace: self.trace.clone(),
            place: self.place,
            accepts_local: self.accepts_local,
        }
    }

    /// Returns a copy with another value of [`Route::tracked`], whose deadlines count from now.
    pub(in crate::resp) fn tracked_by(&self, tracked: Option<Tracked>) -> Self {
        let route = Route {
            guard: Arc::clone(&self.route.guard),
            transit: self.route.transit.clone(),
            port: Arc::clone(&self.route.port),
            tracked,
            has_ranges: AtomicBool::new(self.route.has_ranges.load(Relaxed)),
            absent_watches: self.route.absent_watches.clone(),
            sent_replies: Arc::clone(&self.route.sent_replies),
            small_multi_gets: AtomicUsize::new(0),
            think_time: ThinkTime::default(),
        };
        Self {
            arrived: route.guard.clock.monotonic(),
            route: Arc::new(route),
            trace: self.trace.clone(),
            place: self.place,
            accepts_local: false,
        }
    }

    /// Executes a request of a client that has CLIENT TRACKING on.
    fn ask_tracked(
        &self,
        tracked: Tracked,
        key: Key,
        command: Command,
        detail: Detail,
    ) -> BoxFuture<Result<CommandResult, ApiError>> {
        let untracked = self.tracked_by(None);
        Box::pin(async move {
            let request = tracked.begin(&key, &command).await;
            let result = untracked
                .with_new_deadline()
                .ask_for(key, command, detail)
                .await;
            request.end(result.as_ref().ok());
            result
        })
    }

    /// The deadline of a request.
    pub(in crate::resp) fn deadline(&self, op: Op) -> Result<Monotonic, ApiError> {
        self.deadline_from(self.arrived, op)
    }

    pub(super) fn deadline_from(&self, began: Monotonic, op: Op) -> Result<Monotonic, ApiError> {
        let guard = &self.route.guard;
        let timeout = guard.limits.request_timeout;
        let budget = (op == Op::Update).then(|| timeout.saturating_mul(UPDATE_TIMEOUT_FACTOR));
        guard.deadline(began, budget)
    }

    /// Waits for admission, and executes `work` as one request. `work` gets the time from which its deadline counts.
    pub(in crate::resp) async fn execute<F: Future<Output = Result<CommandResult, ApiError>>>(
        &self,
        op: Op,
        work: impl FnOnce(Monotonic) -> F,
    ) -> Result<CommandResult, ApiError> {
        let guard = &self.route.guard;
        let (permit, began) = match guard.admit_in_order(1, self.arrived).await {
            Ok((permit, began)) => (Ok(permit), began),
            Err(refusal) => (Err(refusal), self.arrived),
        };
        let outcome = guard
            .execute_admitted(permit, Api::Resp, op, self.arrived, None, pin!(work(began)))
            .await;
        self.note_exemplar(op);
        outcome
    }

    fn note_exemplar(&self, op: Op) {
        if let Some(trace) = &self.trace {
            let taken = trace.now().saturating_sub(self.arrived);
            (self.route.guard).note_exemplar(Api::Resp, op, trace, taken);
        }
    }

    /// Executes a request on one key.
    pub(in crate::resp) fn ask(
        &self,
        key: Key,
        command: Command,
    ) -> impl Future<Output = Result<CommandResult, ApiError>> {
        self.ask_for(key, command, Detail::ResultOnly)
    }

    /// As [`Requests::ask`], with more than the result.
    pub(in crate::resp) async fn ask_for(
        &self,
        key: Key,
        command: Command,
        detail: Detail,
    ) -> Result<CommandResult, ApiError> {
        if let Some(tracked) = &self.route.tracked {
            return self
                .ask_tracked(tracked.clone(), key, command, detail)
                .await;
        }
        match self.ask_once(key.clone(), command.clone(), detail).await {
            Err(refusal) if self.may_repeat(&refusal) => {
                Box::pin(self.ask_after_lease(key, command, detail)).await
            }
            result => result,
        }
    }

    /// Whether a request has had no effect, because a transaction holds its key or this node has delayed it.
    pub(in crate::resp) fn may_repeat(&self, refusal: &ApiError) -> bool {
        is_leased(refusal) || self.is_delayed(refusal)
    }

    pub(super) fn is_delayed(&self, refusal: &ApiError) -> bool {
        matches!(refusal, ApiError::Request(it) if self.route.guard.is_delayed(it, self.arrived))
    }

    /// Pauses before a request that began with `self` is repeated. Returns whether it has time left.
    pub(super) async fn await_repetition(&self, refusal: &ApiError) -> bool {
        let guard = &self.route.guard;
        if !is_leased(refusal) {
            guard.clock.sleep(REPEAT_PAUSE).await;
        }
        guard.clock.monotonic() < self.arrived + guard.limits.max_request_timeout
    }

    /// Repeats a request while it [may be repeated](Self::may_repeat), for `server.limits.max_request_timeout`.
    pub(super) async fn ask_after_lease(
        &self,
        key: Key,
        command: Command,
        detail: Detail,
    ) -> Result<CommandResult, ApiError> {
        loop {
            let next = self.with_new_deadline();
            match next.ask_once(key.clone(), command.clone(), detail).await {
                Err(refusal) if next.may_repeat(&refusal) => {
                    if !self.await_repetition(&refusal).await {
                        return Err(refusal);
                    }
                }
                result => return result,
            }
        }
    }

    fn ask_once(
        &self,
        key: Key,
        command: Command,
        detail: Detail,
    ) -> impl Future<Output = Result<CommandResult, ApiError>> {
        let Self { route, trace, .. } = self;
        let (guard, op) = (&route.guard, command.op());
        self.execute(op, move |arrived| async move {
            let deadline = self.deadline_from(arrived, op)?;
            let command = checked(command, guard)?;
            let degrade = match command {
                Command::Update { .. } => Degrade::Refuse,
                // A backup must not take a degraded miss for a deleted key.
                _ if detail.is_peek() => Degrade::Refuse,
                Command::Get
                | Command::Evaluate(_)
                | Command::Exists
                | Command::Set { .. }
                | Command::Delete => guard.limits.degrade,
            };
            let options = RequestOptions {
                consistency: Consistency::Quorum,
                degrade,
                arrived,
                deadline,
                update_grace_millis: if op == Op::Update {
                    0
                } else {
                    guard.update_grace_millis(None)
                },
                awaits_outcome: true,
                detail,
                accepts_local: self.accepts_local && route.tracked.is_none() && !detail.is_peek(),
            };
            let read =
                (!op.is_write() && !route.absent_watches.is_empty()).then(|| Box::new(key.clone()));
            let request = Request {
                key,
                command,
                options,
                trace: trace.clone(),
            };
            let done = guard.coordinate(request).await.result?;
            if let Some(key) = read {
                route.absent_watches.note_read(&key, done.found);
            }
            Ok(done)
        })
    }

    /// Deletes a key with an atomic update, and returns whether it had a value. A plain `Command::Delete` could not
    /// tell for certain, because it only learns what the first owners to answer had stored.
    pub(in crate::resp) async fn delete(&self, key: Key) -> Result<CommandResult, ApiError> {
        let what = Box::new(removal());
        let ttl = Ttl::Keep(None);
        let done = self.ask(key, Command::Update { what, ttl }).await?;
        Ok(CommandResult {
            found: was_present(&done),
            ..CommandResult::default()
        })
    }

    /// Executes commands that may change one key, as one atomic update.
    pub(in crate::resp) async fn change(&self, key: Key, function: Arc<KeyFunction>) -> Reply {
        let notified = self.notified(&key, &function);
        match self.ask(key, update_of(function)).await {
            Ok(done) => self.reply_of_update(done, notified),
            Err(refusal) => refused(&refusal),
        }
    }

    /// Call this before the update of a function. `None` unless its reply ends with events.
    pub(in crate::resp) fn notified(
        &self,
        key: &Key,
        function: &KeyFunction,
    ) -> Option<Box<(Key, OpenWrite<'_>)>> {
        let begin = || Box::new((key.clone(), self.route.guard.notifications.begin_write()));
        function.has_events().then(begin)
    }

    /// Extracts the reply of an update, and publishes its events. `notified` is the result of [`Self::notified`].
    pub(in crate::resp) fn reply_of_update(
        &self,
        done: CommandResult,
        notified: Option<Box<(Key, OpenWrite<'_>)>>,
    ) -> Reply {
        let (version, mut reply) = (done.version, encoded_reply(done));
        if let (Some(notified), Reply::Encoded(encoded)) = (notified, &mut reply) {
            self.route.guard.notifications.publish_events(
                &notified.0,
                version,
                events::split_off(encoded),
            );
        }
        self.route.counted(reply)
    }
}

/// The atomic update that executes `function`, a list of commands on one key.
pub(in crate::resp) fn update_of(function: Arc<KeyFunction>) -> Command {
    let what = Box::new((Condition::Always, Change::Function(function)));
    let ttl = Ttl::Keep(None);
    Command::Update { what, ttl }
}

/// Extracts the encoded reply of the commands that a request has executed on a key.
pub(super) fn encoded_reply(done: CommandResult) -> Reply {
    let reply = done.updated.and_then(|updated| updated.reply);
    reply.map_or(Reply::Null, Reply::Encoded)
}

pub(in crate::resp) fn checked(command: Command, guard: &RequestGuard) -> Result<Command, Invalid> {
    if let Command::Set { value, .. } = &command
        && value.size() > guard.limits.smallest_value_limit()
    {
        let (max, setting) = match guard.limits.max_resp_value_size {
            Some(max) => (max, MAX_RESP_VALUE_SIZE),
            None => (guard.limits.max_value_size, MAX_VALUE_SIZE),
        };
        convert::check_size(value.size(), max, setting)?;
    }
    Ok(command)
}

/// The update that executes DEL.
pub(super) const fn removal() -> (Condition, Change) {
    (Condition::Present, Change::Remove)
}

/// Whether a [`removal`] has found a value.
pub(super) fn was_present(done: &CommandResult) -> bool {
    done.updated.as_ref().is_none_or(|it| it.unmet.is_none())
}

/// The time to live as of now. `None` if the expiry time has passed.
fn ttl_of(life: Life, now_millis: impl FnOnce() -> u64) -> Option<Ttl> {
    let after = |millis: i64| {
        let millis = u64::try_from(millis).ok().filter(|millis| *millis > 0);
        millis.map(|millis| Ttl::After(Duration::from_millis(millis)))
    };
    match life {
        Life::Forever => Some(Ttl::Never),
        Life::Kept => Some(Ttl::Keep(None)),
        Life::For(millis) => after(millis),
        Life::Until(at) => after(at.saturating_sub_unsigned(now_millis())),
    }
}
