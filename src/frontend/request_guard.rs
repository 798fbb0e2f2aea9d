//! Admission, deadlines and metrics of client requests, for all client protocols.
//!
//! Every request is measured from its arrival to its end, including requests that the client cancels.

mod batches;
mod logged;
mod refusals;
mod retries;
mod single_owner;
mod traced;
mod traffic;
mod value_sizes;

pub use refusals::Refusals;
pub(crate) use single_owner::SingleOwnerRequests;
pub(crate) use traced::{SpanResult, in_call_span, within_span};
pub(crate) use traffic::Origin;

use std::{pin::Pin, sync::Arc, time::Duration};

use crate::{
    clock::{Clock, Monotonic},
    coordinator::{CommandResult, Consistency, Coordinator, Detail, RequestOptions, Unavailable},
    keyspace::Keyspace,
    notifications::Notifications,
    overload::{Admission, Class, Overloaded, Permit},
    security::{Accounts, ClientPorts},
    telemetry::{
        Api, Code, LogLimiter, Metrics, Op, ShedReason,
        traces::{Span, Tracer},
    },
    usage::traffic::Traffic,
    wal::Wal,
};

use super::{
    cluster::ClusterQueries, deadline, idle::OpenConnections, limits::Limits, status::ApiError,
    transit::Transit,
};

/// The components that a client request passes on its way to the coordinator.
pub struct RequestGuard {
    /// Name of this node.
    pub node: String,
    /// Executes requests on single keys.
    pub coordinator: Arc<Coordinator>,
    /// Executes scans and flushes.
    pub keyspace: Keyspace,
    /// Delivers published messages, and watches keys for changes.
    pub notifications: Arc<Notifications>,
    /// Reports the status of the node and its cluster.
    pub queries: Arc<dyn ClusterQueries>,
    pub wal: Wal,
    /// Limits the requests in flight, and sheds load.
    pub admission: Arc<Admission>,
    /// Closes idle connections.
    pub connections: OpenConnections,
    /// Limits the memory for large requests and responses.
    pub transit: Transit,
    /// Accepts client connections, with or without TLS.
    pub ports: Arc<ClientPorts>,
    /// Authenticates clients, and knows their permissions.
    pub accounts: Arc<Accounts>,
    /// Limits the log lines about rejected clients.
    pub log_limiter: LogLimiter,
    /// Limits the log lines about values above their size limit.
    pub too_large_log: LogLimiter,
    pub limits: Limits,
    pub clock: Arc<dyn Clock>,
    pub metrics: Arc<Metrics>,
    /// Starts the spans of sampled requests.
    pub tracer: Tracer,
    /// Delays rejections under overload, so that clients retry less often.
    pub refusals: Refusals,
    /// Finds the keys and clients with the most traffic.
    pub traffic: Arc<Traffic>,
}

impl RequestGuard {
    /// Admits a request, executes `work`, and records the metrics. Dropping the future counts the request as cancelled.
    ///
    /// The duration is measured from `arrived`. `span` is `None` if the request is not sampled. The caller pins `work`.
    /// If `work` were passed by value, the future of this method would contain two copies of it and be twice as large.
    pub(crate) fn execute(
        &self,
        api: Api,
        op: Op,
        arrived: Monotonic,
        span: Option<Box<Span>>,
        work: Pin<&mut impl Future<Output = Result<CommandResult, ApiError>>>,
    ) -> impl Future<Output = Result<CommandResult, ApiError>> {
        self.execute_admitted(
            self.admit(Requests::Single(op)),
            api,
            op,
            arrived,
            span,
            work,
        )
    }

    /// As [`Self::execute`], after the admission.
    pub(crate) async fn execute_admitted(
        &self,
        admitted: Result<Permit<'_>, ApiError>,
        api: Api,
        op: Op,
        arrived: Monotonic,
        span: Option<Box<Span>>,
        work: Pin<&mut impl Future<Output = Result<CommandResult, ApiError>>>,
    ) -> Result<CommandResult, ApiError> {
        let mut recorder = Recorder::begin(self, api, op, arrived, 1, span);
        let _permit = match admitted {
            Ok(permit) => permit,
            Err(error) => {
                let rejected = Err(error);
                recorder.end(&rejected);
                return rejected;
            }
        };
        if op.is_write() && self.keyspace.is_paused(arrived) {
            Box::pin(self.keyspace.await_resume()).await;
        }
        // A node whose disk hangs gets no writes from its peers. Its updates would conflict with theirs, and time out anyway.
        if op == Op::Update
            && self.wal.is_behind()
            && let Err(timeout) = Box::pin(self.await_late_disk()).await
        {
            let rejected = Err(timeout.into());
            recorder.end(&rejected);
            return rejected;
        }
        let epoch = self.wal.epoch();
        let work = within_span(recorder.span.as_deref(), work);
        let (mut outcome, needed) = logged::run(&self.wal, op, work).await;
        if !self.wal.is_written(needed) {
            self.write_log().await;
        }
        if self.wal.is_behind()
            && outcome.is_ok()
            && let Err(timeout) = Box::pin(self.await_disk(api, op, needed)).await
        {
            outcome = Err(timeout.into());
        }
        match &mut outcome {
            Ok(done) => {
                if let Err(error) = self.check_logged(op, epoch, done) {
                    outcome = Err(error.into());
                }
            }
            Err(ApiError::Request(error)) => self.name_failed_logs(op, error),
            Err(_) => {}
        }
        recorder.end(&outcome);
        outcome
    }

    /// Records a request that is shed before its message is read, and returns its error.
    pub(crate) fn shed(
        &self,
        overloaded: Overloaded,
        api: Api,
        op: Op,
        arrived: Monotonic,
        span: Option<Box<Span>>,
    ) -> ApiError {
        self.metrics.requests_shed.get(reason(overloaded)).inc();
        Recorder::begin(self, api, op, arrived, 1, span).end(&Err(overloaded.into()));
        overloaded.into()
    }

    /// Admits requests, or sheds them.
    ///
    /// # Errors
    /// The node is overloaded or draining.
    fn admit(&self, requests: Requests) -> Result<Permit<'_>, ApiError> {
        let permit = match requests {
            Requests::Single(op) => {
                let class = if op.is_write() {
                    Class::Write
                } else {
                    Class::Read
                };
                self.admission.admit(class).inspect_err(|overloaded| {
                    self.metrics.requests_shed.get(reason(*overloaded)).inc();
                })?
            }
            Requests::Group { places } => {
                let permit = self.admission.admit_group(places);
                permit.ok_or(Unavailable::Overloaded)?
            }
        };
        // The permit must be taken before this check. When the node shuts down, it first makes the check fail, and then
        // waits for all requests that hold a permit. Every request is therefore either rejected here or waited for.
        self.coordinator.check_admitting()?;
        Ok(permit)
    }

    /// Records requests that have ended with the same code.
    fn record(&self, api: Api, op: Op, code: Code, count: u64, duration: Duration) {
        self.metrics.requests.get((api, op, code)).inc_by(count);
        let durations = self.metrics.request_duration.get((api, op));
        durations.observe_each(count, duration);
    }

    /// The options of a request for which the client has set none.
    pub(crate) fn default_options(&self, arrived: Monotonic) -> Result<RequestOptions, ApiError> {
        Ok(RequestOptions {
            consistency: Consistency::Quorum,
            degrade: self.limits.degrade,
            arrived,
            deadline: self.deadline(arrived, None)?,
            update_grace_millis: self.update_grace_millis(None),
            awaits_outcome: true,
            detail: Detail::ResultOnly,
            accepts_local: false,
        })
    }

    /// See [`RequestOptions::update_grace_millis`]. `caller` is the client's timeout.
    #[inline]
    pub(crate) fn update_grace_millis(&self, caller: Option<Duration>) -> u32 {
        caller.map_or_else(|| deadline::update_grace_millis(&self.limits), |_| 0)
    }

    /// The deadline of a request that arrived at `arrived`. `caller` is the client's timeout.
    ///
    /// # Errors
    /// [`ApiError::Expired`] if the timeout is zero.
    pub(crate) fn deadline(
        &self,
        arrived: Monotonic,
        caller: Option<Duration>,
    ) -> Result<Monotonic, ApiError> {
        let budget = deadline::budget(caller, &self.limits);
        if budget.is_zero() {
            return Err(ApiError::Expired);
        }
        Ok(arrived.saturating_add(budget))
    }
}

/// Requests that are admitted with one `Permit`. They count as in flight until the permit is dropped.
enum Requests {
    Single(Op),
    /// Requests that are executed together. A group is admitted only while the node is not shedding load. If it is
    /// rejected, the caller retries it, or submits each of its requests as `Single`. `admit` counts only the rejections
    /// of single requests in the metrics.
    Group {
        /// The group counts as this many requests in flight.
        places: usize,
    },
}

const fn reason(overloaded: Overloaded) -> ShedReason {
    match overloaded {
        Overloaded::Concurrency { .. } => ShedReason::Concurrency,
        Overloaded::Cpu { .. } => ShedReason::Cpu,
        Overloaded::Transit { .. } => ShedReason::Transit,
    }
}

/// Measures requests of the same kind (`Op`), such as Sets, that arrived together. Dropping it records their metrics.
struct Recorder<'a> {
    guard: &'a RequestGuard,
    api: Api,
    op: Op,
    arrived: Monotonic,
    /// Number of requests that are not recorded yet. [`Self::fail_one`] records a failed request at once and decrements
    /// this number. The remaining requests are recorded on drop.
    count: u64,
    /// The result of the requests. [`Code::Cancelled`] until they have ended.
    code: Code,
    span: Option<Box<Span>>,
}

impl<'a> Recorder<'a> {
    fn begin(
        guard: &'a RequestGuard,
        api: Api,
        op: Op,
        arrived: Monotonic,
        count: u64,
        span: Option<Box<Span>>,
    ) -> Self {
        guard.metrics.requests_in_flight.get(api).inc_by(count);
        Self {
            guard,
            api,
            op,
            arrived,
            count,
            code: Code::Cancelled,
            span,
        }
    }

    /// Notes the result of a single request.
    fn end(&mut self, outcome: &Result<CommandResult, ApiError>) {
        let refused = outcome.as_ref().err();
        if let Some(ApiError::Invalid(invalid)) = refused
            && invalid.is_large_value()
        {
            self.guard.note_too_large(invalid);
        }
        self.code = refused.map_or(Code::Ok, |error| error.statuses().label);
        if let Some(span) = &mut self.span {
            traced::conclude(span, self.api, self.op, outcome);
        }
    }

    /// Records the failure of one of several requests.
    fn fail_one(&mut self, code: Code) {
        self.finish(1, code);
        self.count -= 1;
    }

    /// Leaves out one of several requests. It will be executed and recorded on its own.
    fn withdraw_one(&mut self) {
        self.guard.metrics.requests_in_flight.get(self.api).dec();
        self.count -= 1;
    }

    /// Records `count` of the requests. Returns their duration.
    fn finish(&self, count: u64, code: Code) -> Duration {
        let Self { guard, api, op, .. } = *self;
        let duration = guard.clock.monotonic().saturating_sub(self.arrived);
        guard.metrics.requests_in_flight.get(api).dec_by(count);
        guard.record(api, op, code, count, duration);
        duration
    }
}

impl Drop for Recorder<'_> {
    fn drop(&mut self) {
        let Self {
            guard,
            api,
            op,
            code,
            ..
        } = *self;
        if code == Code::Cancelled
            && let Some(span) = &mut self.span
        {
            traced::abandon(span, api);
        }
        let duration = self.finish(self.count, code);
        if let Some(span) = &self.span {
            guard.note_exemplar(api, op, span.scope(), duration);
        }
        traced::log_finished(self.span.as_deref(), api, op, code, duration);
    }
}
