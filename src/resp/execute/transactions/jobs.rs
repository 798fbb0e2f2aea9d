//! A *job* is the transaction of a client, or the transactions of a forward. One task executes each group of jobs. It also
//! completes a commit whose clients have disconnected.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use shard_cache_membership::identity::NodeId;
use tokio::sync::oneshot;

use super::{
    gather::Gathering,
    group::{Group, Part, PartResults},
    retries::Ended,
    run::Results,
    schedule::{Scheduled, Started},
    unfinished::Unfinished,
};
use crate::{
    coordinator::{ForwardOutcome, RequestError},
    frontend::ApiError,
    resp::{
        execute::{
            errors::may_be_applied, requests::Requests, transaction_limits::SCHEDULED_KEYS_MAX,
        },
        wire::fault::Fault,
    },
    sync::lock,
};

/// Gets the outcome of a job.
pub(super) enum Recipient {
    Client(oneshot::Sender<Results>),
    /// Answers a forward.
    Origin(Box<dyn FnOnce(ForwardOutcome) + Send + Sync>),
}

pub(super) struct Job {
    pub(super) part: Arc<Part>,
    pub(super) requests: Requests,
    pub(super) recipient: Recipient,
    /// The hashes of its declared keys, and of those that its scripts have found.
    pub(super) hashes: Vec<u64>,
    /// Whether it needs a group of its own.
    pub(super) is_alone: bool,
    /// Whether it has returned to the schedule after a conflict.
    pub(super) is_rescheduled: bool,
    /// How long after its last reply the client has sent it. `None` for a forward.
    think_time: Option<Duration>,
    /// How often it has been forwarded. `None` if this node has to execute it.
    pub(super) forwards: Option<u32>,
    /// The sequencers that have failed to execute it.
    pub(super) failed: Vec<NodeId>,
    _counted: Arc<()>,
}

impl Scheduled for Job {
    fn hashes(&self) -> &[u64] {
        &self.hashes
    }

    fn members(&self) -> Option<usize> {
        (!self.is_alone).then_some(self.part.members.len())
    }
}

impl Job {
    pub(super) fn new(part: Arc<Part>, requests: Requests, recipient: Recipient) -> Self {
        let hashes = part.hashes();
        let coordinator = &requests.route.guard.coordinator;
        let is_alone = part.members.iter().any(|it| {
            it.transaction.has_questions() || requests.route.notes_reads(&it.transaction)
        });
        Self {
            forwards: (!is_alone && part.forward.is_none()).then_some(0),
            think_time: part.forward.is_none().then(|| {
                requests
                    .route
                    .think_time
                    .note_request(requests.route.guard.clock.monotonic())
            }),
            _counted: coordinator.transactions.count_waiting(),
            part,
            requests,
            recipient,
            hashes,
            is_alone,
            is_rescheduled: false,
            failed: Vec::new(),
        }
    }

    /// Adds keys for which the job waits. Returns whether one is new.
    pub(super) fn add_keys(&mut self, hashes: &[u64]) -> bool {
        let count = self.hashes.len();
        self.hashes.extend(hashes.iter().take(SCHEDULED_KEYS_MAX));
        self.hashes.sort_unstable();
        self.hashes.dedup();
        self.hashes.len() > count
    }

    pub(super) fn is_abandoned(&self) -> bool {
        matches!(&self.recipient, Recipient::Client(client) if client.is_closed())
    }

    pub(super) fn finish(self, results: PartResults) {
        match (self.recipient, results) {
            (Recipient::Client(client), PartResults::Client(results)) => {
                let route = &self.requests.route;
                route.think_time.note_reply(route.guard.clock.monotonic());
                drop(client.send(results));
            }
            (Recipient::Origin(answer), PartResults::Forward(outcome)) => answer(outcome),
            // Does not occur. Dropping the recipient leaves the outcome unknown.
            _ => {}
        }
    }

    /// The origin of a forward that has had no effect executes it itself, and so gets its own error.
    pub(super) fn fail(self, unfinished: &Unfinished) {
        let results = match (&self.recipient, unfinished) {
            (Recipient::Client(_), _) => PartResults::Client(unfinished.results()),
            (Recipient::Origin(_), Unfinished::Refused(refusal)) if may_be_applied(refusal) => {
                PartResults::Forward(ForwardOutcome::Unknown)
            }
            (Recipient::Origin(_), _) => PartResults::Forward(ForwardOutcome::Declined),
        };
        self.finish(results);
    }

    /// Forwards the job if it should be, and otherwise lets it wait for its keys.
    pub(super) fn submit(self) {
        if self.sequencer().is_some() {
            return self.forward();
        }
        let requests = self.requests.clone();
        if self.part.forward.is_none() {
            let (coordinator, now) = (
                &requests.route.guard.coordinator,
                requests.route.guard.clock.monotonic(),
            );
            for hash in self
                .hashes
                .iter()
                .filter(|it| coordinator.is_sequenced(**it, now))
            {
                if lock(&requests.route.port.transactions.shared_keys).note(*hash, None, now) {
                    coordinator.note_sequenced(*hash, now);
                }
            }
        }
        if let Some(started) = requests.route.port.transactions.push(self) {
            requests.start(started);
        }
    }
}

pub(super) fn unknown() -> Unfinished {
    ApiError::from(RequestError::Unknown {
        stored: 0,
        needed: 1,
    })
    .into()
}

/// The keys of a running group. Dropping it starts the next groups, so that no job waits for a task that has ended.
struct Busy {
    requests: Requests,
    hashes: Vec<u64>,
    unfinished: Vec<Job>,
}

impl Drop for Busy {
    fn drop(&mut self) {
        let next = self
            .requests
            .route
            .port
            .transactions
            .end(&self.hashes, std::mem::take(&mut self.unfinished));
        next.into_iter().for_each(|it| self.requests.start(it));
    }
}

impl Requests {
    pub(super) async fn schedule(&self, part: Arc<Part>) -> Results {
        let (client, results) = oneshot::channel();
        Job::new(part, self.clone(), Recipient::Client(client)).submit();
        results.await.unwrap_or_else(|_stopped| unknown().results())
    }

    fn start(&self, Started { jobs, hashes }: Started<Job>) {
        // The shared rounds appear in the first trace.
        let first = jobs
            .iter()
            .find(|it| it.requests.trace.is_some())
            .or(jobs.first());
        let requests = first.map_or(self, |it| &it.requests).clone();
        // A task that never runs drops its jobs. It must not start further ones from within this call.
        let serve = async move {
            Busy {
                requests,
                hashes,
                unfinished: Vec::new(),
            }
            .serve(jobs)
            .await
        };
        self.route
            .guard
            .coordinator
            .workers()
            .spawn_on_current("transactions", Box::pin(serve));
    }
}

impl Busy {
    async fn serve(mut self, mut jobs: Vec<Job>) {
        jobs.retain(|it| !it.is_abandoned());
        jobs.extract_if(.., |it| it.sequencer().is_some())
            .for_each(Job::forward);
        let clients = jobs
            .iter()
            .filter_map(|it| Some((&it.requests.route, it.think_time?)));
        let (gathering, is_shared) = (
            Gathering::begin(&self.requests.route, clients),
            jobs.len() > 1,
        );
        let mut groups = vec![jobs];
        while let Some(jobs) = groups.pop().filter(|it| !it.is_empty()) {
            groups.extend(self.execute(jobs).await.into_iter().flatten());
        }
        let route = &self.requests.route;
        if self.unfinished.is_empty()
            && (is_shared || route.port.transactions.is_awaited(&self.hashes))
        {
            gathering.await_clients(route).await;
        }
    }

    /// Executes jobs as a group. If one of them may prevent that, returns their second and their first half.
    async fn execute(&mut self, mut jobs: Vec<Job>) -> Option<[Vec<Job>; 2]> {
        let group = Group::of(jobs.iter().map(|it| &it.part));
        let reschedule = |found: &[u64]| {
            jobs.iter_mut()
                .map(|it| it.note_conflict(found))
                .filter(|is_better| *is_better)
                .count()
                > 0
        };
        match self.requests.execute_group(group, reschedule).await {
            Ended::Committed(results) => jobs
                .into_iter()
                .zip(results)
                .for_each(|(job, results)| job.finish(results)),
            Ended::Rescheduled => self.unfinished.extend(jobs),
            // A transaction of another node holds a key for long. Its waiters must not hold up the sequencer.
            Ended::Failed(Unfinished::Leased) => {
                jobs.extract_if(.., |it| it.part.forward.is_some())
                    .for_each(|it| it.fail(&Unfinished::Leased));
                self.unfinished.extend(jobs);
            }
            // Without a quorum, each job may wait for its timeout, so they must not wait for each other.
            Ended::Failed(unfinished @ Unfinished::Refused(_))
                if jobs.len() > 1 && may_concern_one(&unfinished) =>
            {
                join_all(jobs.into_iter().map(Job::execute_alone)).await;
            }
            Ended::Failed(unfinished) if jobs.len() > 1 && may_concern_one(&unfinished) => {
                return Some([jobs.split_off(jobs.len() / 2), jobs]);
            }
            Ended::Failed(unfinished) => jobs.into_iter().for_each(|it| it.fail(&unfinished)),
        }
        None
    }
}

impl Job {
    /// Notes that its group has lost an attempt, in which scripts have used the `found` keys. Returns whether the job should be
    /// forwarded, or wait for further keys.
    fn note_conflict(&mut self, found: &[u64]) -> bool {
        let has_more_keys = !std::mem::replace(&mut self.is_rescheduled, true)
            && self.part.has_scripts()
            && self.add_keys(found);
        let guard = &self.requests.route.guard;
        let now = guard.clock.monotonic();
        self.hashes
            .iter()
            .for_each(|it| guard.coordinator.note_sequenced(*it, now));
        has_more_keys || self.sequencer().is_some()
    }

    async fn execute_alone(self) {
        match self
            .requests
            .execute_group(Group::of([&self.part]), |_| false)
            .await
        {
            Ended::Committed(mut results) => {
                if let Some(results) = results.pop() {
                    self.finish(results);
                }
            }
            Ended::Failed(unfinished) => self.fail(&unfinished),
            Ended::Rescheduled => self.fail(&Unfinished::Conflict),
        }
    }
}

/// Whether a group has stored nothing, and some of its jobs may succeed without the others.
fn may_concern_one(unfinished: &Unfinished) -> bool {
    match unfinished {
        Unfinished::Refused(refusal) => !may_be_applied(refusal),
        Unfinished::Fault(Fault::Contended) => false,
        Unfinished::Leased
        | Unfinished::Conflict
        | Unfinished::Long
        | Unfinished::Killed
        | Unfinished::Fault(_) => true,
    }
}
