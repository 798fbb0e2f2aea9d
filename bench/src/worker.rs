//! The requests of one connection: which are due to be sent, which are outstanding, and their outcomes. Both load
//! generators (`wire.rs` and `client.rs`) use this module.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::{Duration, Instant},
};

use crate::{
    load_loop::Schedule,
    operation::{Operation, Outcome, Ticket},
    plan::Plan,
    recorder::{Recorder, Sample},
    workload::Workload,
};

/// Timeout of a connection attempt.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause after a failed connection attempt.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Maximum number of failed connection attempts of one worker while the run writes all keys before the measurement.
const LOAD_CONNECTS_MAX: u32 = 30;
/// Pause of a connection before it retries a failed write, while the run writes all keys before the measurement.
const RELOAD_PAUSE: Duration = Duration::from_millis(5);
/// How often deadlines are checked within one request timeout. The interval between two checks is clamped to the range
/// from `SWEEP_MIN` to `SWEEP_MAX`.
const SWEEPS_PER_TIMEOUT: u32 = 50;
const SWEEP_MIN: Duration = Duration::from_millis(1);
const SWEEP_MAX: Duration = Duration::from_millis(50);
/// Maximum number of distinct texts that `Shared::note` counts. It drops further texts.
const NOTES_MAX: usize = 16;

/// State that all workers of a run share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) recorder: RefCell<Recorder>,
    /// End of the run. Requests that are due later are not sent.
    pub(crate) end: Cell<Option<Instant>>,
    /// Whether workers abandon their outstanding requests and return.
    pub(crate) abandon: Cell<bool>,
    pub(crate) timeout: Duration,
    notes: RefCell<BTreeMap<String, u64>>,
}

impl Shared {
    /// Creates the state of a run. Its recorder ignores requests that are due before `from`.
    pub(crate) fn new(plan: &Plan, from: Instant) -> Self {
        Self {
            recorder: RefCell::new(Recorder::new(from)),
            end: Cell::new(None),
            abandon: Cell::new(false),
            timeout: plan.timeout,
            notes: RefCell::new(BTreeMap::new()),
        }
    }

    /// Whether no more requests are due.
    pub(crate) fn is_over(&self, now: Instant) -> bool {
        self.abandon.get() || self.end.get().is_some_and(|end| now >= end)
    }

    /// Counts a problem, such as a protocol error, under this text in `Report::notes`.
    pub(crate) fn note(&self, text: &str) {
        let mut notes = self.notes.borrow_mut();
        if notes.len() < NOTES_MAX || notes.contains_key(text) {
            *notes.entry(text.to_owned()).or_default() += 1;
        }
    }

    pub(crate) fn notes(&self) -> BTreeMap<String, u64> {
        self.notes.borrow().clone()
    }
}

/// The requests of one connection.
#[derive(Debug)]
pub(crate) struct Worker {
    workload: Workload,
    schedule: Schedule,
    /// Outstanding requests. A request's `Ticket` is its index here.
    outstanding: Vec<Option<Outstanding>>,
    free: Vec<Ticket>,
    exhausted: bool,
    failed_connects: u32,
    /// No request starts before this time.
    paused: Option<Instant>,
    /// When deadlines are checked next.
    next_sweep: Instant,
    /// Interval between two checks of deadlines.
    sweep: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Outstanding {
    operation: Operation,
    due: Instant,
    sent: Instant,
}

impl Worker {
    pub(crate) fn new(
        plan: &Plan,
        workload: Workload,
        schedule: Schedule,
        outstanding: usize,
        now: Instant,
    ) -> Self {
        let tickets = u32::try_from(outstanding).unwrap_or(u32::MAX);
        Self {
            workload,
            schedule,
            outstanding: vec![None; outstanding],
            free: (0..tickets).rev().map(Ticket).collect(),
            exhausted: false,
            failed_connects: 0,
            paused: None,
            next_sweep: now,
            sweep: (plan.timeout / SWEEPS_PER_TIMEOUT).clamp(SWEEP_MIN, SWEEP_MAX),
        }
    }

    /// The next request, if one is due and the limit of outstanding requests permits it.
    pub(crate) fn begin(&mut self, shared: &Shared, now: Instant) -> Option<(Ticket, Operation)> {
        let due = self.schedule.due(now);
        self.paused = self.paused.filter(|until| *until > now);
        let idle = self.exhausted || self.paused.is_some() || self.free.is_empty();
        if idle || due > now || shared.is_over(due) {
            return None;
        }
        let Some(operation) = self.workload.next() else {
            self.exhausted = true;
            return None;
        };
        let ticket = self.free.pop()?;
        self.schedule.advance();
        self.outstanding[ticket.0 as usize] = Some(Outstanding {
            operation,
            due,
            sent: now,
        });
        Some((ticket, operation))
    }

    pub(crate) fn end(&mut self, shared: &Shared, ticket: Ticket, ended: Outcome, now: Instant) {
        if let Some(request) = self.outstanding[ticket.0 as usize].take() {
            self.free.push(ticket);
            let sample = Sample {
                kind: request.operation.kind,
                due: request.due,
                sent: request.sent,
                ended: now,
            };
            shared.recorder.borrow_mut().record(&sample, &ended);
            if !matches!(ended, Outcome::Ok(_)) && self.workload.retry(&request.operation) {
                self.exhausted = false;
                self.pause(now + RELOAD_PAUSE);
            }
        }
    }

    /// Starts no request before this time.
    pub(crate) const fn pause(&mut self, until: Instant) {
        self.paused = Some(until);
    }

    /// Whether no request is outstanding.
    pub(crate) fn is_idle(&self) -> bool {
        self.free.len() == self.outstanding.len()
    }

    /// Whether all requests have ended and no more will start, or the run is being abandoned.
    pub(crate) fn is_finished(&self, shared: &Shared, now: Instant) -> bool {
        if shared.abandon.get() {
            return true;
        }
        let over = self.exhausted || shared.is_over(self.schedule.due(now));
        over && self.is_idle()
    }

    pub(crate) fn sweep_is_due(&self, now: Instant) -> bool {
        now >= self.next_sweep
    }

    pub(crate) fn put_off_sweep(&mut self, now: Instant) {
        self.next_sweep = now + self.sweep;
    }

    pub(crate) const fn is_open(&self) -> bool {
        self.schedule.is_open()
    }

    /// Ends all requests whose deadline has passed, and returns their tickets.
    pub(crate) fn expire(&mut self, shared: &Shared, now: Instant) -> Vec<Ticket> {
        self.put_off_sweep(now);
        let mut expired = Vec::new();
        for number in 0..self.outstanding.len() {
            if let Some(request) = self.outstanding[number]
                && now.saturating_duration_since(request.sent) >= shared.timeout
            {
                let ticket = Ticket(number as u32);
                self.end(shared, ticket, Outcome::timed_out(), now);
                expired.push(ticket);
            }
        }
        expired
    }

    /// The next time at which a request is due or deadlines must be checked. `room` is whether the connection can take
    /// another request now.
    pub(crate) fn wakes_at(&self, shared: &Shared, now: Instant, room: bool) -> Instant {
        let due = self.schedule.due(now);
        let may_begin = room && !self.exhausted && !self.free.is_empty() && !shared.is_over(due);
        match self.paused {
            Some(until) if may_begin => until.max(due).min(self.next_sweep),
            None if may_begin && self.schedule.is_open() => due.min(self.next_sweep),
            Some(_) | None => self.next_sweep,
        }
    }

    /// Ends all outstanding requests with an unknown outcome, because the connection broke.
    pub(crate) fn interrupt(&mut self, shared: &Shared, now: Instant) {
        for number in 0..self.outstanding.len() {
            if self.outstanding[number].is_some() {
                let ended = Outcome::interrupted("interrupted");
                self.end(shared, Ticket(number as u32), ended, now);
            }
        }
    }

    /// Records all due requests as failed, because the node is unreachable, and then pauses.
    ///
    /// In a closed loop, another request is due as soon as one ends. To avoid an endless loop, this call then fails
    /// only as many requests as may be outstanding at once.
    pub(crate) async fn unreachable(&mut self, shared: &Shared) {
        let now = Instant::now();
        let mut room = self.outstanding.len();
        while (self.schedule.is_open() || room > 0)
            && let Some((ticket, _)) = self.begin(shared, now)
        {
            self.end(shared, ticket, Outcome::unreachable(), now);
            room = room.saturating_sub(1);
        }
        self.failed_connects = self.failed_connects.saturating_add(1);
        tokio::time::sleep(RETRY_PAUSE).await;
    }

    /// Whether the worker should connect to its node. A measurement ends at a fixed time. The writing of all keys has
    /// no such time, so the number of failed attempts limits it.
    pub(crate) fn should_connect(&self, shared: &Shared) -> bool {
        let may_retry = shared.end.get().is_some() || self.failed_connects < LOAD_CONNECTS_MAX;
        may_retry && !shared.is_over(Instant::now())
    }

    /// Ends the worker: outstanding requests get an unknown outcome, and requests that were due but have not been sent
    /// count as failed.
    pub(crate) fn give_up(&mut self, shared: &Shared) {
        let Some(end) = shared.end.get() else {
            return;
        };
        self.interrupt(shared, Instant::now());
        // `begin` does not serve here, because it starts nothing during a pause or after the run has been abandoned.
        let mut recorder = shared.recorder.borrow_mut();
        while self.schedule.is_open()
            && let due = self.schedule.due(end)
            && due < end
        {
            let sample = Sample {
                kind: self.workload.next_kind(),
                due,
                sent: end,
                ended: end,
            };
            recorder.record(&sample, &Outcome::not_sent());
            self.schedule.advance();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{operation::ResponseKind, plan::LoadLoop};

    const MILLISECOND: Duration = Duration::from_millis(1);

    /// A worker that sends one request at a time. A request is due every millisecond, from `start` until `end`.
    fn open_loop(start: Instant, end: Instant) -> (Shared, Worker) {
        let plan = Plan {
            load_loop: LoadLoop::Open { rate: 1000.0 },
            connections: 1,
            ..Plan::default()
        };
        let shared = Shared::new(&plan, start);
        shared.end.set(Some(end));
        let (workload, schedule) = (
            Workload::mix(&plan, 0, None),
            Schedule::new(&plan, 0, start),
        );
        (shared, Worker::new(&plan, workload, schedule, 1, start))
    }

    /// Sends the requests that are due at `now`, and answers each at once. Returns their number.
    fn serve(worker: &mut Worker, shared: &Shared, now: Instant) -> usize {
        std::iter::from_fn(|| {
            let (ticket, _) = worker.begin(shared, now)?;
            worker.end(shared, ticket, Outcome::Ok(ResponseKind::Stored), now);
            Some(())
        })
        .count()
    }

    #[test]
    fn an_open_loop_sends_exactly_the_requests_that_are_due_before_an_interrupt() {
        let start = Instant::now();
        let (shared, mut worker) = open_loop(start, start + Duration::from_hours(1));
        let after = |millis| start + MILLISECOND * millis + MILLISECOND / 2;
        assert_eq!(serve(&mut worker, &shared, after(0)), 1);
        assert_eq!(serve(&mut worker, &shared, after(1)), 1);
        assert_eq!(serve(&mut worker, &shared, after(11)), 10);
        shared.end.set(Some(after(49)));
        assert!(!worker.is_finished(&shared, after(500)));
        assert_eq!(serve(&mut worker, &shared, after(500)), 38);
        assert!(worker.is_finished(&shared, after(500)));
        worker.give_up(&shared);
        let all = shared.recorder.borrow().all(after(49) - start);
        assert_eq!((all.ok, all.ended), (50, 50));
    }

    #[test]
    fn in_an_open_loop_a_stall_counts_for_each_delayed_request() {
        let start = Instant::now();
        let (shared, mut worker) = open_loop(start, start + MILLISECOND * 99 + MILLISECOND / 2);
        let (stalled, _) = worker.begin(&shared, start).unwrap();
        let now = start + MILLISECOND * 100;
        assert!(worker.begin(&shared, now).is_none());
        worker.end(&shared, stalled, Outcome::Ok(ResponseKind::Stored), now);
        assert_eq!(serve(&mut worker, &shared, now), 99);
        let recorder = shared.recorder.borrow();
        // The latencies are 1 to 100 ms. Only the first request has waited for the node.
        let (latency, service) = (recorder.all(now - start).latency, recorder.service());
        let millis = |micros: f64| (micros / 1000.0).round() as u64;
        assert_eq!([latency.p50_us, latency.max_us].map(millis), [50, 100]);
        assert_eq!([service.p95_us, service.max_us].map(millis), [0, 100]);
    }

    #[test]
    fn an_abandoned_run_counts_every_request_that_was_not_sent() {
        let start = Instant::now();
        let (shared, mut worker) = open_loop(start, start + Duration::from_micros(999_500));
        assert!(worker.begin(&shared, start).is_some());
        worker.pause(start + Duration::from_secs(60));
        shared.abandon.set(true);
        worker.give_up(&shared);
        let failures = shared.recorder.borrow().failures();
        let not_sent = failures.iter().find(|it| it.code == "NOT_SENT");
        assert_eq!(not_sent.map(|it| it.count), Some(999));
    }
}
