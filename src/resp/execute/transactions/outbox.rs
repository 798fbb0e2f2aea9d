//! Forwards the jobs of this node's clients to the sequencer. Jobs that arrive while forwards are in flight share the next one.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use shard_cache_membership::identity::NodeId;

use super::{
    Item, encoding,
    group::PartResults,
    jobs::{Job, unknown},
};
use crate::{
    coordinator::{Command, CommandResult, ForwardOutcome},
    resp::execute::{
        requests::Requests,
        transaction_limits::{
            FORWARD_BYTES_MAX, FORWARD_ITEMS_MAX, FORWARD_MEMBERS_MAX, SCHEDULED_KEYS_MAX,
        },
    },
    sync::lock,
    telemetry::Op,
};

/// Maximum number of forwards in flight.
const SENDERS_MAX: usize = 4;
/// How long the first forward of a job may take. It doubles for each further one. After `FORWARDS_MAX`, this node executes it.
const PATIENCE: Duration = Duration::from_millis(400);
const FORWARDS_MAX: u32 = 4;

/// The number of commands that connections may execute concurrently bounds its jobs.
#[derive(Default)]
pub(super) struct Outbox {
    waiting: VecDeque<Job>,
    senders: usize,
}

impl Outbox {
    /// The jobs of the next forward. If there are none, the sender has to end.
    fn take(&mut self) -> Vec<Job> {
        let (mut items, mut bytes) = (0, 0);
        let fits = |job: &&Job| {
            (items, bytes) = (
                items + job.items().count(),
                bytes + job.bytes().unwrap_or_default(),
            );
            items <= FORWARD_ITEMS_MAX && bytes <= FORWARD_BYTES_MAX
        };
        let count = self
            .waiting
            .iter()
            .take(FORWARD_MEMBERS_MAX)
            .take_while(fits)
            .count();
        self.senders -= usize::from(self.waiting.is_empty());
        self.waiting
            .drain(..count.max(1).min(self.waiting.len()))
            .collect()
    }
}

impl Job {
    fn items(&self) -> impl Iterator<Item = &Item> {
        self.part
            .members
            .iter()
            .flat_map(|it| &it.transaction.items)
    }

    /// The size of its arguments. `None` if a command cannot be forwarded.
    fn bytes(&self) -> Option<usize> {
        let of_item = |item: &Item| match item {
            Item::Answer(reply) => Some(reply.encoded_bytes()),
            Item::Call(_, call) => Some(call.size()),
            Item::Plain(key, Command::Set { value, .. }, _) => {
                Some(key.bytes().len() + value.flat()?.len())
            }
            Item::Plain(key, ..) => Some(key.bytes().len()),
            Item::Script(script) => script.size(),
            Item::Ask(..) => None,
        };
        self.items().map(of_item).sum()
    }

    /// The node to which the job should be forwarded now.
    pub(super) fn sequencer(&self) -> Option<NodeId> {
        let guard = &self.requests.route.guard;
        let (coordinator, now) = (&guard.coordinator, guard.clock.monotonic());
        let is_forwarded = self.forwards.is_some_and(|it| it < FORWARDS_MAX)
            && (self.hashes.iter().any(|it| coordinator.is_sequenced(*it, now)) || coordinator.is_slow())
            // The sequencer would overtake a write of this node whose outcome is unknown.
            && coordinator.fences() == 0
            && self.part.members.iter().all(|it| it.transaction.declared_keys().nth(SCHEDULED_KEYS_MAX).is_none())
            && self.items().nth(FORWARD_ITEMS_MAX).is_none()
            && self.bytes().is_some_and(|it| it <= FORWARD_BYTES_MAX);
        is_forwarded.then(|| self.sequencer_without(&self.failed))?
    }

    fn sequencer_without(&self, failed: &[NodeId]) -> Option<NodeId> {
        let keys = self.items().flat_map(Item::keys);
        self.requests
            .route
            .guard
            .coordinator
            .sequencer(keys, failed)
    }

    pub(super) fn forward(self) {
        let requests = self.requests.clone();
        {
            let outbox = &mut *lock(&requests.route.port.transactions.outbox);
            outbox.waiting.push_back(self);
            if outbox.senders == SENDERS_MAX {
                return;
            }
            outbox.senders += 1;
        }
        let guard = Arc::clone(&requests.route.guard);
        let port = Arc::clone(&requests.route.port);
        let send = async move {
            loop {
                let mut jobs = lock(&port.transactions.outbox).take();
                if jobs.is_empty() {
                    return;
                }
                jobs.retain(|it| !it.is_abandoned());
                let mut by_sequencer = BTreeMap::<_, Vec<Job>>::new();
                for job in jobs {
                    by_sequencer
                        .entry(job.sequencer_without(&[]))
                        .or_default()
                        .push(job);
                }
                join_all(by_sequencer.into_values().map(send_together)).await;
            }
        };
        guard
            .coordinator
            .workers()
            .spawn_on_current("forwards", Box::pin(send));
    }
}

impl Requests {
    /// Forwards at least one job. All have the same sequencer.
    async fn send(&self, mut jobs: Vec<Job>) {
        let coordinator = &self.route.guard.coordinator;
        let earlier = jobs
            .iter()
            .filter_map(|it| it.forwards)
            .max()
            .unwrap_or_default();
        jobs.iter_mut()
            .for_each(|it| it.forwards = it.forwards.map(|count| count + 1));
        let Some(sequencer) = jobs[0].sequencer_without(&Vec::from_iter(
            jobs.iter().flat_map(|it| it.failed.iter().copied()),
        )) else {
            return jobs.into_iter().for_each(Job::submit);
        };
        let members = jobs.iter().flat_map(|it| &it.part.members);
        let payload = encoding::encode_forward(
            members,
            jobs.iter()
                .filter(|it| it.is_rescheduled)
                .flat_map(|it| it.hashes.iter().copied()),
        );
        let op = match jobs.iter().flat_map(Job::items).any(Item::may_write) {
            true => Op::Update,
            false => Op::Get,
        };
        // If the request fails before it is sent, the jobs get their errors when this node executes them.
        let mut outcome = ForwardOutcome::Declined;
        let result = &mut outcome;
        let work = |began| async move {
            let timeout = self.deadline_from(began, Op::Update)?.saturating_sub(began);
            *result = coordinator
                .transactions
                .forward_transactions(
                    sequencer,
                    payload,
                    PATIENCE * (1 << earlier),
                    timeout,
                    self.trace.as_ref(),
                )
                .await?;
            Ok(CommandResult::default())
        };
        let _is_in_outcome = self.execute(op, work).await;

        if let ForwardOutcome::Executed(encoded) = &outcome
            && let Some(encoding::ForwardResults { results, shared }) =
                encoding::decode_results(encoded.clone())
                    .filter(|it| it.results.len() == jobs.len())
        {
            let guard = &self.route.guard;
            guard
                .metrics
                .transactions_forwarded
                .inc_by(jobs.len() as u64);
            let now = guard.clock.monotonic();
            shared
                .into_iter()
                .for_each(|hash| coordinator.note_sequenced(hash, now));
            return jobs
                .into_iter()
                .zip(results)
                .for_each(|(job, results)| job.finish(PartResults::Client(results)));
        }
        for mut job in jobs {
            match outcome {
                ForwardOutcome::Executed(_) | ForwardOutcome::Unknown
                    if job.items().any(Item::may_write) =>
                {
                    job.items()
                        .flat_map(Item::keys)
                        .for_each(|key| coordinator.fence_key(key));
                    job.fail(&unknown());
                    continue;
                }
                ForwardOutcome::Executed(_)
                | ForwardOutcome::Unknown
                | ForwardOutcome::Declined => job.forwards = None,
                ForwardOutcome::SequencerFailed => job.failed.push(sequencer),
                ForwardOutcome::Late => {}
            }
            job.submit();
        }
    }
}

/// Forwards jobs that have the same sequencer.
async fn send_together(jobs: Vec<Job>) {
    let traced = jobs.iter().find(|it| it.requests.trace.is_some());
    let requests = traced.unwrap_or(&jobs[0]).requests.with_new_deadline();
    requests.send(jobs).await;
}
