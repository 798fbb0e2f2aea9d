//! Fills: reads that get the token to load a missing value, or wait for the caller that has it.
//! `docs/internals/fills.md` has the rules.

use std::{pin::pin, sync::Arc, time::Duration};

use http::StatusCode;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::{ApiError, Invalid, RequestGuard, request_guard::SpanResult};
use crate::{
    clock::Monotonic,
    coordinator::{Command, CommandResult, Detail, Hit, Request, RequestOptions, Ttl},
    envelope::{Envelope, FillChange, Token},
    key::Key,
    notifications::Alarm,
    overload::{Overloaded, RETRY_PUSHBACK},
    store::Value,
    telemetry::{
        Api, FillOutcome, Op,
        traces::{KeyValue, Span, SpanScope},
    },
    update::{Change, Condition},
};

const TOKEN_TTL_DEFAULT: Duration = Duration::from_secs(5);
const TOKEN_TTL_MAX: Duration = Duration::from_mins(10);
/// Maximum number of reads that wait for fills at one node. Further ones are shed.
const WAITERS_MAX: usize = 65_536;
/// Maximum number of concurrent requests of one call.
const CONCURRENT_REQUESTS: usize = 64;
/// A wait ends a tenth of the client's timeout before its deadline, but at most this long.
const HEAD_START_MAX: Duration = Duration::from_millis(100);
/// Pause before a caller asks for a token again, if a grant has ended only by the clock of its own node.
const GRANT_PAUSE: Duration = Duration::from_millis(20);

/// How a client wants its misses to be filled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fill {
    token_ttl: Duration,
    /// `None` waits until the deadline.
    wait: Option<Duration>,
    accepts_stale: bool,
}

impl Fill {
    pub(crate) fn new(
        token_ttl: Option<Duration>,
        wait: Option<Duration>,
        accepts_stale: bool,
    ) -> Result<Self, Invalid> {
        let token_ttl = token_ttl.unwrap_or(TOKEN_TTL_DEFAULT);
        if !(Duration::from_millis(1)..=TOKEN_TTL_MAX).contains(&token_ttl) {
            return Err(Invalid::Parameter {
                name: "token_ttl",
                reason: format!("{token_ttl:?}; expected 1ms to {TOKEN_TTL_MAX:?}"),
            });
        }
        Ok(Self {
            token_ttl,
            wait,
            accepts_stale,
        })
    }
}

/// The result of a read that fills its misses.
#[derive(Debug)]
pub struct Filled {
    pub read: CommandResult,
    /// Set if the client must load the value.
    pub token: Option<Token>,
    pub is_stale: bool,
}

impl From<CommandResult> for Filled {
    fn from(read: CommandResult) -> Self {
        Self {
            read,
            token: None,
            is_stale: false,
        }
    }
}

impl SpanResult for Filled {
    fn http_status(&self, op: Op) -> StatusCode {
        self.read.http_status(op)
    }

    fn describe(&self, op: Op, span: &mut Span) {
        self.read.describe(op, span);
        span.note([
            KeyValue::new("shard_cache.stale", self.is_stale),
            KeyValue::new("shard_cache.fill_token", self.token.is_some()),
        ]);
    }
}

/// The token that a client has sent. No key accepts the result for 0, which stands for no token in responses.
pub(crate) fn token(sent: u64) -> Token {
    Token::new(sent).unwrap_or(Token::MIN)
}

/// A Set, which needs this token if there is one.
pub(crate) fn set(value: Value, ttl: Ttl, token: Option<Token>) -> Command {
    match token {
        None => Command::Set { value, ttl },
        Some(token) => Command::Update {
            what: Box::new((Condition::Token(token), Change::Set(value))),
            ttl,
        },
    }
}

pub(crate) fn change(change: FillChange) -> Command {
    Command::Update {
        what: Box::new((Condition::Always, Change::Fill(change))),
        ttl: Ttl::Default,
    }
}

impl RequestGuard {
    /// Puts the value of a write into an envelope if it has a time after which it is stale. Zero stands for never.
    ///
    /// # Errors
    /// The command stores an envelope, and a member does not know envelopes.
    #[inline]
    pub(crate) fn seal(
        &self,
        command: &mut Command,
        stale_after: Option<Duration>,
    ) -> Result<(), ApiError> {
        let stale_after = stale_after.filter(|it| !it.is_zero());
        let (value, is_fill) = match command {
            Command::Set { value, .. } => (Some(value), false),
            Command::Update { what, .. } => match &mut **what {
                (condition, Change::Set(value)) => {
                    (Some(value), matches!(condition, Condition::Token(_)))
                }
                (_, change) => (None, matches!(change, Change::Fill(_))),
            },
            Command::Get | Command::Evaluate(_) | Command::Exists | Command::Delete => {
                return Ok(());
            }
        };
        if is_fill || stale_after.is_some() {
            self.coordinator.check_fills()?;
        }
        if let Some((value, time)) = value.zip(stale_after) {
            let until = self.coordinator.now_millis() + time.as_millis() as u64;
            *value = Envelope::fresh_until(value.clone(), until).seal();
        }
        Ok(())
    }

    /// Whether a read has found a value that needs no fill.
    #[inline]
    pub(crate) fn is_fresh(&self, read: &CommandResult) -> bool {
        match &read.envelope {
            None => read.found,
            Some(envelope) => envelope.is_fresh(self.coordinator.now_millis()),
        }
    }
}

/// Completes the reads of one call that have found no fresh value.
pub(crate) struct Filler<'a> {
    guard: &'a RequestGuard,
    api: Api,
    fill: Fill,
    /// The options of the first reads.
    options: RequestOptions,
    trace: Option<Arc<SpanScope>>,
    wait_until: Monotonic,
    /// Cancelled when the call gets a token. If it then waited for another key, two calls could wait for each other. Also
    /// cancelled when the client is gone, which would waste a token.
    stop_waiting: CancellationToken,
    requests: Semaphore,
}

/// Counts a read as waiting until it is dropped.
struct Waiter<'a> {
    guard: &'a RequestGuard,
    alarm: Alarm<'a>,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.guard.metrics.fill_waiters.dec();
    }
}

impl<'a> Filler<'a> {
    pub(crate) fn new(
        guard: &'a RequestGuard,
        api: Api,
        fill: Fill,
        options: RequestOptions,
        trace: Option<Arc<SpanScope>>,
    ) -> Self {
        let budget = options.deadline.saturating_sub(options.arrived);
        let longest = match options.awaits_outcome {
            true => guard.limits.max_request_timeout,
            false => budget - HEAD_START_MAX.min(budget / 10),
        };
        Self {
            guard,
            api,
            fill,
            options,
            trace,
            wait_until: options.arrived + fill.wait.unwrap_or(longest).min(longest),
            stop_waiting: CancellationToken::new(),
            requests: Semaphore::new(CONCURRENT_REQUESTS),
        }
    }

    /// Like [`Self::complete`], but the wait ends when `gone` completes.
    pub(crate) async fn complete_unless(
        &self,
        key: &Key,
        read: CommandResult,
        gone: impl Future,
    ) -> Result<Filled, ApiError> {
        let mut completion = pin!(self.complete(key, read));
        tokio::select! {
            biased;
            _ = gone => self.stop_waiting.cancel(),
            filled = &mut completion => return filled,
        }
        completion.await
    }

    /// Continues after the first read of a key. A waiting read counts towards no limit on requests in flight.
    pub(crate) async fn complete(
        &self,
        key: &Key,
        mut read: CommandResult,
    ) -> Result<Filled, ApiError> {
        let (guard, mut waiter) = (self.guard, None);
        while !guard.is_fresh(&read) {
            let now_millis = guard.coordinator.now_millis();
            let granted_until =
                (read.envelope.as_ref()).and_then(|it| it.granted_until(now_millis));
            let token = match granted_until {
                None => self.ask_for_token(key).await?,
                Some(_) => None,
            };
            let unfilled = self.unfilled(read, token, now_millis);
            if token.is_some() || unfilled.is_stale || self.has_waited_enough() {
                return Ok(self.counted(unfilled));
            }
            let Waiter { alarm, .. } = match &waiter {
                // The key may have changed before the watch begins, so the first round only reads it again.
                None => waiter.insert(self.begin_wait()?),
                Some(waiter) => {
                    let left = granted_until.map(|it| Duration::from_millis(it - now_millis));
                    if !self.wait(&waiter.alarm, left.unwrap_or(GRANT_PAUSE)).await {
                        return Ok(self.counted(unfilled));
                    }
                    waiter
                }
            };
            alarm.watch(key).await;
            read = self.execute(key, Command::Get).await?;
        }
        if waiter.is_some() {
            guard.metrics.fills.get(FillOutcome::Waited).inc();
        }
        Ok(read.into())
    }

    /// `None` if the key has changed, or another caller was faster.
    async fn ask_for_token(&self, key: &Key) -> Result<Option<Token>, ApiError> {
        self.guard.coordinator.check_fills()?;
        let done = self
            .execute(key, change(FillChange::Grant(self.fill.token_ttl)))
            .await?;
        let number = done.updated.and_then(|it| it.number);
        let token = number.and_then(|it| Token::new(it.cast_unsigned()));
        if token.is_some() {
            self.stop_waiting.cancel();
        }
        Ok(token)
    }

    /// The result without a fresh value: a miss, or the stale value if the client accepts it.
    fn unfilled(&self, mut read: CommandResult, token: Option<Token>, now_millis: u64) -> Filled {
        let envelope = read.envelope.take().filter(|_| self.fill.accepts_stale);
        read.hit = envelope.and_then(|envelope| match envelope.kept_until() {
            None => read.hit.take(),
            Some(until) => Some(Hit {
                value: envelope.stale_value(now_millis)?.clone(),
                expires_in: Some(Duration::from_millis(until - now_millis)),
                as_of_millis: now_millis,
            }),
        });
        read.found = read.hit.is_some();
        Filled {
            is_stale: read.found,
            read,
            token,
        }
    }

    fn counted(&self, unfilled: Filled) -> Filled {
        let outcome = match unfilled {
            Filled { token: Some(_), .. } => FillOutcome::Token,
            Filled { is_stale: true, .. } => FillOutcome::Stale,
            Filled { .. } => FillOutcome::Unfilled,
        };
        self.guard.metrics.fills.get(outcome).inc();
        unfilled
    }

    fn has_waited_enough(&self) -> bool {
        self.stop_waiting.is_cancelled() || self.guard.clock.monotonic() >= self.wait_until
    }

    fn begin_wait(&self) -> Result<Waiter<'a>, Overloaded> {
        let guard = self.guard;
        let count = guard.metrics.fill_waiters.inc();
        let waiter = Waiter {
            guard,
            alarm: guard.notifications.alarm(),
        };
        match count < WAITERS_MAX as i64 {
            true => Ok(waiter),
            false => Err(Overloaded::Concurrency {
                requests_max: WAITERS_MAX,
                pushback: RETRY_PUSHBACK,
            }),
        }
    }

    /// Waits until the key changes, or its grant ends after `grant_left`. Returns `false` if the call must end instead.
    async fn wait(&self, alarm: &Alarm<'_>, grant_left: Duration) -> bool {
        let clock = &self.guard.clock;
        let left = self.wait_until.saturating_sub(clock.monotonic());
        tokio::select! {
            biased;
            () = self.stop_waiting.cancelled() => false,
            () = alarm.changed() => true,
            () = clock.sleep(grant_left.min(left)) => grant_left < left,
        }
    }

    /// Executes a further request of the call. It has a timeout of its own, unless the client has set a deadline.
    async fn execute(&self, key: &Key, command: Command) -> Result<CommandResult, ApiError> {
        let _turn = self.requests.acquire().await;
        let (guard, op, arrived) = (self.guard, command.op(), self.guard.clock.monotonic());
        let deadline = match self.options.awaits_outcome {
            true => guard.deadline(arrived, None)?,
            false => self.options.deadline,
        };
        let request = Request {
            key: key.clone(),
            command,
            options: RequestOptions {
                arrived,
                deadline,
                detail: Detail::ResultOnly,
                accepts_local: false,
                ..self.options
            },
            trace: self.trace.clone(),
        };
        let work = pin!(async { Ok(guard.coordinate(request).await.result?) });
        guard.execute(self.api, op, arrived, None, work).await
    }
}
