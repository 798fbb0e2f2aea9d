//! Repeats the attempts of a group of transactions until one completes.

use std::{sync::Arc, time::Duration};

use super::{
    ClientTransaction, Item,
    attempt::{GroupAttempt, Plan},
    group::{Group, Part, PartResults},
    run::{Member, Results},
    unfinished::Unfinished,
};
use crate::{
    coordinator::{
        Command, CommandResult, Degrade,
        transaction::{self, TransactionOptions},
    },
    key::Key,
    resp::{
        execute::{
            requests::Requests,
            transaction_limits::{
                ATTEMPTS_MIN, LEASED_FORWARDS_MAX, RETRY_TIME, UNLEASED_ATTEMPTS_MAX,
            },
        },
        push::pubsub,
        wire::{fault::Fault, reply::Reply},
    },
    telemetry::Op,
};

/// The pause after the first attempt that has found a lease. It doubles this many times.
const PAUSE_MIN: Duration = Duration::from_micros(500);
const PAUSE_DOUBLINGS_MAX: u32 = 5;

/// How the first attempt of a transaction reads its keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    /// Without leases and outside the schedule. The transaction must only read.
    Unleased,
    /// From this node's copies if it has them all, and otherwise with leases.
    Scheduled,
    /// With leases, because the keys keep changing.
    Leased,
}

pub(super) enum Ended {
    Committed(Vec<PartResults>),
    /// Nothing was stored, and the jobs return to the schedule.
    Rescheduled,
    Failed(Unfinished),
}

impl Requests {
    /// Executes a transaction that needs the values of several keys at once.
    pub(super) async fn transact_on_several_keys(
        &self,
        transaction: ClientTransaction,
        reading: Reading,
    ) -> Reply {
        let mut unknown_scripts = Vec::new();
        for (place, item) in transaction.items.iter().enumerate() {
            if let Item::Script(script) = item
                && let Err(reply) = self.with_new_deadline().find_script(script).await
            {
                unknown_scripts.push((place, reply));
            }
        }
        let part = Arc::new(Part {
            members: vec![Member {
                transaction,
                unknown_scripts,
            }],
            forward: None,
            avoids_copies: reading != Reading::Scheduled,
        });
        let mut results = None;
        if reading == Reading::Unleased {
            results = Box::pin(self.read_without_leases(&part)).await;
        }
        let Results {
            reply, messages, ..
        } = match results {
            Some(results) => results,
            // A node whose disk hangs could not end its leases, so other nodes would wait until they expire.
            None => match Box::pin(self.route.guard.await_late_disk()).await {
                Ok(()) => self.admit_and_schedule(part).await,
                Err(timeout) => Unfinished::Refused(timeout.into()).results(),
            },
        };
        pubsub::execute_all(&self.route.guard, self.trace.as_deref(), messages).await;
        reply
    }

    /// Waits until the links can carry the arguments of a transaction, and then executes it.
    async fn admit_and_schedule(&self, part: Arc<Part>) -> Results {
        let items = part.members.iter().flat_map(|it| &it.transaction.items);
        let bytes = items.filter(|it| it.may_write()).map(|item| match item {
            Item::Call(_, call) => call.size(),
            Item::Plain(_, Command::Set { value, .. }, _) => value.size(),
            Item::Script(script) => script.size().unwrap_or_default(),
            _ => 0,
        });
        let bytes = bytes.sum();
        match self.route.guard.coordinator.admit_transaction(bytes).await {
            Ok(_permit) => self.schedule(part).await,
            Err(refusal) => Unfinished::Refused(refusal.into()).results(),
        }
    }

    /// Returns `None` if the keys keep changing.
    async fn read_without_leases(&self, part: &Arc<Part>) -> Option<Results> {
        let group = Group::of([part]);
        // Own copies need a quorum that confirms them.
        let mut plan = Plan::new(false, self.route.guard.limits.degrade == Degrade::Refuse);
        for _ in 0..UNLEASED_ATTEMPTS_MAX {
            match self
                .attempt(&group, &mut plan, 0)
                .await
                .map(|mut it| it.pop())
            {
                Ok(Some(PartResults::Client(results))) => return Some(results),
                Ok(_) | Err(Unfinished::Leased | Unfinished::Conflict) => plan.uses_copies = false,
                Err(unfinished) => return Some(unfinished.results()),
            }
            self.route.guard.metrics.update_retries.inc();
        }
        None
    }

    /// Executes a group. After each conflict, `reschedule` gets the hashes of the keys that its scripts have used, and may end it.
    pub(super) async fn execute_group(
        &self,
        group: Arc<Group>,
        mut reschedule: impl FnMut(&[u64]) -> bool,
    ) -> Ended {
        let (guard, may_use_copies) = (&self.route.guard, !group.avoids_copies());
        let mut plan = Plan::new(true, may_use_copies);

        // The first attempt would compete with the updates that have begun before it.
        guard
            .coordinator
            .updates
            .await_updates(
                group
                    .transactions()
                    .flat_map(ClientTransaction::declared_keys),
            )
            .await;
        let mut end = guard.clock.monotonic() + RETRY_TIME;
        let end_of_leases =
            guard.clock.monotonic() + RETRY_TIME.max(guard.limits.max_request_timeout);
        let (mut attempts, mut conflicts, mut leased) = (0, 0, 0);
        while attempts < ATTEMPTS_MIN || guard.clock.monotonic() < end {
            let began = guard.clock.monotonic();
            match self.attempt(&group, &mut plan, conflicts).await {
                Ok(results) => return Ended::Committed(results),
                Err(Unfinished::Leased) => {
                    leased += 1;
                    // The holder is alive, because it renews its lease.
                    end = end_of_leases.min(guard.clock.monotonic() + RETRY_TIME);
                }
                Err(Unfinished::Conflict) => {
                    let taken = guard.clock.monotonic().saturating_sub(began);
                    conflicts += u32::from(transaction::DistributedTransaction::is_slow(
                        taken, conflicts,
                    ));
                    leased = 0;
                }
                Err(unfinished) => return Ended::Failed(unfinished),
            }
            guard.metrics.update_retries.inc();
            if !plan.is_long
                && reschedule(&Vec::from_iter(plan.keys.iter().map(|it| Key::hash(&it.0))))
            {
                return Ended::Rescheduled;
            }
            if leased >= LEASED_FORWARDS_MAX && group.forwards().next().is_some() {
                return Ended::Failed(Unfinished::Leased);
            }
            attempts += 1;
            // Own copies are up to date when the transaction that has held them ends.
            (plan.is_optimistic, plan.uses_copies) = (
                false,
                (attempts, leased) == (1, 1) && may_use_copies && !plan.is_long,
            );
            if attempts > 1 || leased > 0 {
                let pause = PAUSE_MIN * (1 << leased.saturating_sub(1).min(PAUSE_DOUBLINGS_MAX));
                guard
                    .clock
                    .sleep(guard.coordinator.with_jitter(pause, attempts))
                    .await;
            }
        }
        Ended::Failed(Unfinished::Fault(Fault::Contended))
    }

    /// Executes an attempt. Repeats it if it has had no effect, because this node has delayed it.
    async fn attempt(
        &self,
        group: &Arc<Group>,
        plan: &mut Plan,
        conflicts: u32,
    ) -> Result<Vec<PartResults>, Unfinished> {
        let (first, mut again) = (self.with_new_deadline(), None);
        loop {
            let present: &Self = again.as_ref().unwrap_or(&first);
            match present.attempt_once(group, plan, conflicts).await {
                // The origin of a forward repeats it itself.
                Err(Unfinished::Refused(refusal))
                    if present.is_delayed(&refusal) && group.forwards().next().is_none() =>
                {
                    if !first.await_repetition(&refusal).await {
                        return Err(refusal.into());
                    }
                }
                result => return result,
            }
            again = Some(self.with_new_deadline());
        }
    }

    /// Executes an attempt as one request, so that a graceful shutdown waits for it. The leases end before the request waits for
    /// the disk. Otherwise a node whose disk hangs would keep the transactions of other nodes from these keys.
    async fn attempt_once(
        &self,
        group: &Arc<Group>,
        plan: &mut Plan,
        conflicts: u32,
    ) -> Result<Vec<PartResults>, Unfinished> {
        let op = if group.may_write() {
            Op::Update
        } else {
            Op::Get
        };
        let mut outcome = Err(Unfinished::Conflict);
        let result = &mut outcome;
        let work = |began| async move {
            let timeout = self.deadline_from(began, Op::Update)?.saturating_sub(began);
            loop {
                let (degrade, waiting_since, was_long) = (
                    self.route.guard.limits.degrade,
                    plan.waiting_since,
                    plan.is_long,
                );
                let options = TransactionOptions {
                    timeout,
                    degrade,
                    conflicts,
                    waiting_since,
                };
                match Box::pin(GroupAttempt::new(self, group, plan, options).execute()).await {
                    Err(Unfinished::Refused(refusal)) => return Err(refusal),
                    // In the next attempt, the killed script only replies with an error.
                    Err(Unfinished::Killed) => {}
                    // A long run begins with leases.
                    Err(Unfinished::Long) if group.is_single() && !was_long => {}
                    // The values may be outdated own copies, which only a commit confirms.
                    Err(Unfinished::Fault(
                        Fault::LargeValues { .. } | Fault::ReplyBytes { .. },
                    )) if group.is_single() && plan.uses_copies => plan.uses_copies = false,
                    other => {
                        *result = other;
                        return Ok(CommandResult::default());
                    }
                }
            }
        };
        self.execute(op, work).await?;
        outcome
    }
}
