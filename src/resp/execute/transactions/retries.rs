//! Repeats the attempts of a group of transactions until one completes.

use std::{pin::pin, sync::Arc, time::Duration};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    Item, Transaction,
    attempt::{Attempt, Plan, Unfinished},
    run::{Group, Results},
};
use crate::{
    coordinator::{
        CommandResult, Coordinator, Turn,
        transaction::{self, LeaseWait, TransactionOptions},
    },
    resp::{
        execute::requests::{Requests, refused},
        push::pubsub,
        wire::{fault::Fault, reply::Reply},
    },
    telemetry::Op,
};

/// A node retries a transaction whose keys other clients keep changing for this long, and at least `ATTEMPTS_MIN` times. The
/// client then gets [`Fault::Contended`], whose message repeats this time.
const RETRY_TIME: Duration = Duration::from_secs(10);
const ATTEMPTS_MIN: u32 = 8;
/// Initial and highest upper bound of the random pause before the next attempt, in microseconds. The bound doubles after
/// each conflict.
///
/// The pause stays below `YIELD_MILLIS` in `store::shard::leases`. For that time, owners deny a contended lease to the
/// node that has just released it, so that a waiting node can take it.
const PAUSE_MICROS_MIN: u64 = 250;
const PAUSE_MICROS_MAX: u64 = 2_000;
/// A transaction that only reads takes leases after this many conflicts.
const UNLEASED_ATTEMPTS_MAX: u32 = 2;
/// After this many failed attempts, a transaction takes the cluster-wide turn, and waits longer for leases.
const STARVING_ATTEMPTS: u32 = 4;

impl Requests {
    /// Executes a transaction that needs the values of several keys at once.
    pub(super) async fn transact_on_several_keys(&self, transaction: Transaction) -> Reply {
        let mut unknown_scripts = Vec::new();
        for (place, item) in transaction.items.iter().enumerate() {
            if let Item::Script(script) = item
                && let Err(reply) = self.next_turn().find_script(script).await
            {
                unknown_scripts.push((place, reply));
            }
        }
        let member = Member {
            transaction: Arc::new(transaction),
            unknown_scripts,
        };
        let mut results = None;
        if !member.transaction.may_write() {
            results = self.read_without_leases(&member).await;
        }
        let (reply, messages) = match results {
            Some(results) => results,
            // A node whose disk hangs could not end its leases and turns, so other nodes would wait until they expire.
            None => match Box::pin(self.route.guard.await_late_disk()).await {
                Ok(()) => self.queue_transaction(member).await,
                Err(timeout) => Unfinished::Refused(timeout.into()).into(),
            },
        };
        pubsub::execute_all(&self.route.guard, self.trace.as_deref(), messages).await;
        reply
    }

    /// Returns `None` if the keys keep changing.
    async fn read_without_leases(&self, member: &Member) -> Option<Results> {
        let (group, mut plan) = (Arc::new(Group::of([member])), Plan::new(false, false));
        for _ in 0..UNLEASED_ATTEMPTS_MAX {
            match self.attempt(&group, &mut plan, (0, false), None).await {
                Ok(mut results) => return results.pop(),
                Err(Unfinished::Leased | Unfinished::Conflict) => {}
                Err(unfinished) => return Some(unfinished.into()),
            }
            self.route.guard.metrics.update_retries.inc();
        }
        None
    }

    /// Waits for the turn of a contended key of these transactions, if they have one.
    pub(super) async fn await_turn(&self, members: &[Arc<Transaction>]) -> Option<Turn<'_>> {
        let coordinator = &self.route.guard.coordinator;
        let key = coordinator.contended_key(members.iter().flat_map(|it| it.declared_keys()))?;
        match coordinator.supports_transactions() {
            true => Some(coordinator.await_turn(key).await),
            false => None,
        }
    }

    /// Executes a group with leases. `turn` is for the first attempt.
    pub(super) async fn execute_group<'a>(
        &'a self,
        group: Group,
        mut turn: Option<Turn<'a>>,
    ) -> Result<Vec<Results>, Unfinished> {
        let (guard, group) = (&self.route.guard, Arc::new(group));
        let mut plan = Plan::new(true, turn.is_none());
        let end = guard.clock.monotonic() + RETRY_TIME;
        let (mut attempts, mut conflicts, mut is_starving) = (0, 0, false);
        while attempts < ATTEMPTS_MIN || guard.clock.monotonic() < end {
            let began = guard.clock.monotonic();
            match self
                .attempt(&group, &mut plan, (conflicts, is_starving), turn)
                .await
            {
                Err(Unfinished::Leased) => {}
                Err(Unfinished::Conflict) => {
                    let taken = guard.clock.monotonic().saturating_sub(began);
                    conflicts += u32::from(transaction::Transaction::is_slow(taken, conflicts));
                }
                results => return results,
            }
            guard.metrics.update_retries.inc();
            (attempts, plan.is_optimistic) = (attempts + 1, false);
            // Hashing the current time makes the pause differ between attempts.
            let nanos = guard.clock.monotonic().subsec_nanos().to_le_bytes();
            let random = xxh3_64_with_seed(&nanos, group.members[0].caller.seed);
            let pause_micros = (PAUSE_MICROS_MIN << (attempts - 1).min(16)).min(PAUSE_MICROS_MAX);
            guard
                .clock
                .sleep(Duration::from_micros(1 + random % pause_micros))
                .await;
            is_starving =
                attempts >= STARVING_ATTEMPTS && guard.coordinator.supports_transactions();
            turn = match is_starving {
                true => Some(
                    guard
                        .coordinator
                        .await_turn(Coordinator::starvation_key())
                        .await,
                ),
                false => self.await_turn(&group.members).await,
            };
        }
        Err(Unfinished::Fault(Fault::Contended))
    }

    /// Executes an attempt as one request, so that load shedding rejects all of it or nothing, and a graceful shutdown waits
    /// for it. The leases and the turn end before the request waits for the disk. Otherwise a node whose disk hangs would keep
    /// the transactions of other nodes from these keys.
    async fn attempt(
        &self,
        group: &Arc<Group>,
        plan: &mut Plan,
        (conflicts, is_starving): (u32, bool),
        turn: Option<Turn<'_>>,
    ) -> Result<Vec<Results>, Unfinished> {
        let (guard, began) = (&self.route.guard, self.next_turn());
        let deadline = began.deadline(Op::Update)?;
        let options = TransactionOptions {
            timeout: deadline.saturating_sub(began.arrived),
            degrade: guard.limits.degrade,
            conflicts,
            lease_wait: match (is_starving, &turn) {
                (true, _) => LeaseWait::Long,
                (false, Some(_)) => LeaseWait::Short,
                (false, None) => LeaseWait::None,
            },
        };
        let op = if group.members.iter().any(|it| it.may_write()) {
            Op::Update
        } else {
            Op::Get
        };
        let mut outcome = Err(Unfinished::Conflict);
        {
            let work = pin!(async {
                let (_turn, attempt) = (turn, Attempt::new(self, group, plan, options));
                match Box::pin(attempt.execute()).await {
                    Err(Unfinished::Refused(refusal)) => return Err(refusal),
                    other => outcome = other,
                }
                Ok(CommandResult::default())
            });
            began.execute(op, deadline, work).await?;
        }
        outcome
    }
}

/// A transaction whose scripts have been looked up.
pub(super) struct Member {
    pub(super) transaction: Arc<Transaction>,
    /// The error replies for scripts that cannot be run, by place.
    unknown_scripts: Vec<(usize, Reply)>,
}

impl Group {
    pub(super) fn of<'a>(members: impl IntoIterator<Item = &'a Member>) -> Self {
        let mut group = Self::default();
        for (index, member) in members.into_iter().enumerate() {
            group.members.push(Arc::clone(&member.transaction));
            let unknown = member.unknown_scripts.iter().cloned();
            (group.unknown_scripts).extend(unknown.map(|(place, reply)| ((index, place), reply)));
        }
        group
    }
}

impl Unfinished {
    pub(super) fn reply(&self) -> Reply {
        match self {
            Self::Leased | Self::Conflict | Self::Long => Fault::Contended.into(),
            Self::Fault(fault) => fault.clone().into(),
            Self::Refused(refusal) => refused(refusal),
        }
    }
}

impl From<Unfinished> for Results {
    fn from(unfinished: Unfinished) -> Self {
        (unfinished.reply(), Vec::new())
    }
}
