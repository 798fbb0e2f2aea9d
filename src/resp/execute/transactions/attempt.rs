//! An *attempt* reads the keys of a group of transactions, runs them until nothing is missing, and commits the changes.

mod all_keys;
mod kills;
mod phantoms;
mod reads;
mod tracking;

use std::{collections::HashMap, sync::Arc};

use super::{
    deletes,
    group::{Group, PartResults},
    long_run,
    markers::Markers,
    scope::Scope,
    unfinished::Unfinished,
};
use crate::{
    coordinator::transaction::{self, Locking, Need, TransactionOptions},
    event::Event,
    key::Key,
    keyspace::LeasedDatabases,
    resp::{
        execute::{
            requests::Requests,
            scripts::{LoadTime, TransactionState},
            transaction_limits::{
                RESTARTS_MAX, RUNS_TIME, SCHEDULED_KEYS_MAX, SHORT_RUN_MAX, TIME_PER_KEY,
            },
        },
        push::tracking::TrackedRequest,
        wire::fault::Fault,
    },
    sync::lock,
    version::Version,
};

/// What the attempts of a group pass on to each other.
#[derive(Default)]
pub(super) struct Plan {
    /// Whether to lease the keys.
    pub(super) is_leasing: bool,
    /// Whether this is the first attempt.
    pub(super) is_optimistic: bool,
    /// Whether to read this node's own copies, where it has them.
    pub(super) uses_copies: bool,
    /// The keys that the scripts or the flushes of the last attempt have found. The next one leases them at once.
    pub(super) keys: Vec<(Key, Need)>,
    /// Whether the runs need a separate thread.
    pub(super) is_long: bool,
    /// Whether other clients have written keys that a command on all keys covers. Attempts then block these clients.
    has_phantoms: bool,
    /// The id of the first attempt that has failed.
    pub(super) waiting_since: Option<Version>,
}

impl Plan {
    pub(super) fn new(is_leasing: bool, uses_copies: bool) -> Self {
        Self {
            is_leasing,
            is_optimistic: true,
            uses_copies,
            ..Self::default()
        }
    }
}

pub(super) struct GroupAttempt<'a> {
    requests: &'a Requests,
    group: &'a Arc<Group>,
    plan: &'a mut Plan,
    transaction: transaction::DistributedTransaction<'a>,
    /// For a client with CLIENT TRACKING, a request for each key.
    tracked: Vec<TrackedRequest<'a>>,
    markers: Markers,
    scope: Scope,
    /// The lease of the scope.
    databases: Option<Box<LeasedDatabases>>,
    /// The node's number of kills when the attempt began.
    kills: u64,
}

impl<'a> GroupAttempt<'a> {
    pub(super) fn new(
        requests: &'a Requests,
        group: &'a Arc<Group>,
        plan: &'a mut Plan,
        options: TransactionOptions,
    ) -> Self {
        let coordinator = &requests.route.guard.coordinator;
        Self {
            requests,
            group,
            plan,
            transaction: coordinator
                .transactions
                .begin_transaction(options, requests.trace.clone()),
            tracked: Vec::new(),
            markers: Markers::default(),
            scope: Scope::default(),
            databases: None,
            kills: requests.route.port.busy_scripts.kills(),
        }
    }

    /// Returns the results of the parts, in order.
    pub(super) async fn execute(mut self) -> Result<Vec<PartResults>, Unfinished> {
        let results = self.run_and_commit().await;
        let (outcome, has_failed) = match &results {
            Ok(_) => ("committed", false),
            Err(Unfinished::Leased) => ("leased", false),
            Err(Unfinished::Conflict) => ("conflict", false),
            Err(Unfinished::Long) => ("long", false),
            Err(Unfinished::Killed) => ("killed", false),
            Err(Unfinished::Fault(_)) => ("limit", true),
            Err(Unfinished::Refused(refusal)) => (refusal.reason(), true),
        };
        self.transaction.conclude(outcome, has_failed);
        match results {
            Ok(_) => self.end_tracking(),
            Err(_) => {
                self.plan.waiting_since.get_or_insert(self.transaction.id());
                self.tracked.drain(..).for_each(|request| request.end(None));
                self.keep_watches();
            }
        }
        results
    }

    async fn run_and_commit(&mut self) -> Result<Vec<PartResults>, Unfinished> {
        let (group, route) = (self.group, &self.requests.route);
        self.resume_scripts();
        let mut state = route.begin_state(group.first(), group.transactions());
        state.is_killable = true;
        let records = group.forwards().map(|id| (id.decision_key(), Need::Value));
        for (key, need) in self.plan.keys.iter().cloned().chain(records) {
            let place = state.workspace.declare(&key);
            state.workspace.request(place, need);
        }
        // A transaction with questions has a group of its own.
        let has_questions = group.first().has_questions();
        if has_questions {
            self.request_markers(&mut state);
        }
        let commands: usize = group.transactions().map(|it| it.items.len()).sum();
        self.plan.is_long |= commands.max(state.workspace.len()) > SHORT_RUN_MAX;

        let uses_copies =
            self.plan.uses_copies && !has_questions && !route.notes_reads(group.first());
        state.workspace.copies = route
            .guard
            .coordinator
            .transactions
            .own_copies()
            .filter(|_| uses_copies);
        // Other clients would change the keys of a long run before it ends.
        let is_speculative = !self.plan.is_long && state.workspace.read_copies()?;
        if !is_speculative {
            self.load(&mut state, true).await?;
        }
        if has_questions {
            Box::pin(self.lease_for_commands()).await?;
            Box::pin(self.load_all_keys(&mut state)).await?;
        }
        let mut repeats = 0;
        let results = loop {
            // All commands see the same time. It is not earlier than the time that the previous holder of the leases saw.
            state
                .workspace
                .set_time(route.guard.coordinator.now_millis());
            let results;
            let renewal = self.transaction.renew_leases();
            (results, state) = tokio::select! {
                biased;
                ended = self.run_until_complete(state, is_speculative) => ended?,
                never = renewal => match never {},
            };
            if self.databases.is_none()
                || Box::pin(self.check_phantoms(&mut state, repeats)).await?
            {
                break results;
            }
            repeats += 1;
        };
        self.prevent_kills()?;
        if self.markers.len() > 0
            && (group.first().has_flush() || state.workspace.all_changed_keys().next().is_some())
        {
            self.markers.change(&mut state.workspace);
        }
        let events = std::mem::take(&mut state.events);
        let open = (!events.is_empty()).then(|| route.guard.notifications.begin_write());
        self.commit(state).await?;
        if open.is_some() {
            self.publish(events);
        }
        Ok(results)
    }

    /// Publishes the events of all parts after the commit. Only this node knows their order and their versions.
    #[cold]
    fn publish(&self, events: Vec<(Key, Event)>) {
        let versions = HashMap::<_, _>::from_iter(
            self.transaction
                .rewritten
                .iter()
                .map(|it| (&it.key, it.after)),
        );
        let notifications = &self.requests.route.guard.notifications;
        for (key, event) in events {
            notifications.publish_events(&key, versions.get(&key).copied(), [event]);
        }
    }

    /// Runs the group until nothing is missing. `is_speculative` is whether the declared keys have no leases.
    async fn run_until_complete(
        &mut self,
        mut state: TransactionState,
        is_speculative: bool,
    ) -> Result<(Vec<PartResults>, TransactionState), Unfinished> {
        let clock = &self.requests.route.guard.clock;
        let began = clock.monotonic();
        let (mut restarts, mut load_time) = (0, LoadTime::default());
        loop {
            let mut results = None;
            self.plan.is_long |= state.workspace.len() > SHORT_RUN_MAX || restarts >= RESTARTS_MAX;
            if !self.plan.is_long {
                state.work.begin_run(true);
                let (short, after) = self.group.run(state);
                state = after;
                self.plan.is_long =
                    state.work.is_run_long() || state.workspace.len() > SHORT_RUN_MAX;
                match self.plan.is_long {
                    true => state.workspace.reset(),
                    false => results = Some(short),
                }
            }
            let results = match results {
                Some(results) => results,
                None if !self.group.is_single() || is_speculative && self.plan.is_leasing => {
                    return Err(Unfinished::Long);
                }
                None => {
                    let results;
                    (results, state) =
                        Box::pin(self.run_long(state, restarts >= RESTARTS_MAX, &mut load_time))
                            .await?;
                    results
                }
            };
            self.check_kills()?;
            let results = results.map_err(Unfinished::Fault)?;
            if !state.has_missing() {
                return Ok((results, state));
            }
            state.workspace.reset();
            restarts += u32::from(state.workspace.has_missing());
            if state.answers.has_missing() {
                self.request_markers(&mut state);
            }
            self.load(&mut state, false).await?;
            if state.answers.has_missing() {
                Box::pin(self.lease_for_run(&mut state)).await?;
                let (keyspace, workspace) = (self.keyspace(), &mut state.workspace);
                let loaded =
                    (state.answers).load(self.requests, &keyspace, workspace, &mut load_time);
                Box::pin(self.unless_killed(self.renewing(loaded)))
                    .await?
                    .map_err(Unfinished::Fault)?;
            }
            state.reserve_memory();
            let time_max =
                RUNS_TIME + TIME_PER_KEY * state.workspace.len() as u32 + load_time.spent();
            if state.workspace.is_too_large() {
                return Err(Unfinished::Fault(state.workspace.size_fault()));
            } else if clock.monotonic() > began + time_max {
                return Err(Unfinished::Fault(Fault::SlowScripts));
            }
        }
    }

    /// Runs the group on a separate thread. With `waits`, the run waits for each missing key.
    async fn run_long(
        &mut self,
        state: TransactionState,
        waits: bool,
        load_time: &mut LoadTime,
    ) -> Result<(Result<Vec<PartResults>, Fault>, TransactionState), Unfinished> {
        let route = &self.requests.route;
        route.port.transactions.note_long(
            self.group
                .first()
                .declared_keys()
                .take(SCHEDULED_KEYS_MAX)
                .map(Key::hash),
        );
        let _permit = self
            .unless_killed(route.port.transactions.long_runs.acquire())
            .await?;
        let mut run = long_run::start(&route.guard, Arc::clone(self.group), state, waits);
        while let Some(wanted) = run.next_wanted().await {
            load_time.check().map_err(Unfinished::Fault)?;
            let began = route.guard.clock.monotonic();
            let locking = match self.needs_lease(&wanted.key) {
                true => Locking::Lease,
                false => Locking::None,
            };
            let read = self
                .read(&[(wanted.key, wanted.need, locking)])
                .await?
                .pop();
            if let Some(read) = read {
                let taken = route.guard.clock.monotonic().saturating_sub(began);
                load_time.note_key(read.0.has_value, taken);
                drop(wanted.answer.send(read));
            }
        }
        run.end().await.map_err(Unfinished::Fault)
    }

    async fn commit(&mut self, mut state: TransactionState) -> Result<(), Unfinished> {
        let (may_write, has_scripts, workspace) = (
            self.group.may_write(),
            self.group.has_scripts(),
            &mut state.workspace,
        );
        if has_scripts {
            self.plan.keys = workspace.known_keys();
        }

        let mut keys = workspace.take_keys(may_write);
        let markers = Vec::from_iter(self.markers.keys());
        let keys_max = self.requests.route.port.key_budget.keys_max();
        let changes = (keys.iter().filter(|it| !markers.contains(&it.key)))
            .filter_map(|it| Some(it.change.as_ref()?.content.is_none()));
        if let Some(databases) = self.databases.take() {
            return Box::pin(self.commit_leased(keys, databases)).await;
        } else if has_scripts && deletes::needs_parts(changes, keys_max) {
            keys.retain(|it| !markers.contains(&it.key));
            self.transaction.confirm(&keys).await?;
            self.transaction.release_leases();
            self.transaction.rewritten = self.requests.delete_in_parts(keys).await?;
            return Ok(());
        }
        Ok(self.transaction.commit(keys, None).await?)
    }

    /// An aborted attempt gives keys new versions without changing them. This must not fail the next one.
    fn keep_watches(&self) {
        let mut watched = self
            .group
            .transactions()
            .flat_map(|it| &it.watched)
            .peekable();
        if watched.peek().is_none() {
            return;
        }
        let rewritten: HashMap<_, _> = self
            .transaction
            .rewritten
            .iter()
            .map(|it| (&it.key, it))
            .collect();
        for watched in watched {
            if let (Some(state), Some(rewritten)) = (
                &mut *lock(&watched.state.found),
                rewritten.get(&watched.key),
            ) && rewritten.before <= state.newest
            {
                state.newest = Some(rewritten.after);
            }
        }
    }
}
