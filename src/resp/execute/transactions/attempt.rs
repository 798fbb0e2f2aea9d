//! An *attempt* reads the keys of a group of transactions, runs them until nothing is missing, and commits the changes.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use tokio::sync::oneshot;

use super::{
    CONCURRENT_REQUESTS, Item, deletes,
    run::{Group, Results, run},
};
use crate::{
    coordinator::{
        Command, CommandResult, Leases,
        transaction::{self, Locking, Need, PROMISED_KEYS_MAX, Setback, TransactionOptions},
    },
    frontend::ApiError,
    key::Key,
    resp::{
        execute::{requests::Requests, scripts::TransactionState},
        push::tracking::TrackedRequest,
        wire::fault::Fault,
    },
    sync::lock,
    workers::yield_to_ready_tasks,
};

/// The time for the runs of an attempt. Each key and each reply that its scripts need adds to it.
const RUNS_TIME: Duration = Duration::from_secs(10);
const TIME_PER_KEY: Duration = Duration::from_millis(1);
const TIME_PER_ANSWER: Duration = Duration::from_millis(10);
/// Keys that scripts find get a lease only while the workspace has at most this many. Otherwise the commit or the next
/// attempt leases them.
const LEASED_KEYS_MAX: usize = 64;
/// Number of keys that are read before the size of the workspace is checked again, without and with their values.
const LOADED_KEYS: usize = PROMISED_KEYS_MAX;
const LOADED_VALUES: usize = 128;
/// A run of more commands, or on more keys, is long.
const SHORT_RUN_MAX: usize = 2048;

/// Why an attempt has not completed.
#[derive(Debug)]
pub(super) enum Unfinished {
    /// Another transaction holds the lease of a key. Nothing was stored.
    Leased,
    /// Another client has changed a key. Nothing was stored.
    Conflict,
    /// The group has several members, and one of them needs a long run. Nothing was stored.
    Long,
    Fault(Fault),
    Refused(ApiError),
}

impl From<ApiError> for Unfinished {
    fn from(refusal: ApiError) -> Self {
        Self::Refused(refusal)
    }
}

impl From<Setback> for Unfinished {
    fn from(setback: Setback) -> Self {
        match setback {
            Setback::Leased => Self::Leased,
            Setback::Conflict => Self::Conflict,
            Setback::Failed(error) => Self::Refused(error.into()),
        }
    }
}

/// What the attempts of a group pass on to each other.
#[derive(Default)]
pub(super) struct Plan {
    /// Whether to lease the keys.
    pub(super) is_leasing: bool,
    /// Whether this is the first attempt, and no key is known to be contended.
    pub(super) is_optimistic: bool,
    /// The keys that the last attempt has read. The next one leases them at once.
    keys: Vec<(Key, Need)>,
    /// Whether the runs need a separate thread.
    is_long: bool,
}

impl Plan {
    pub(super) fn new(is_leasing: bool, is_optimistic: bool) -> Self {
        Self {
            is_leasing,
            is_optimistic,
            ..Self::default()
        }
    }
}

pub(super) struct Attempt<'a> {
    requests: &'a Requests,
    group: &'a Arc<Group>,
    plan: &'a mut Plan,
    transaction: transaction::Transaction<'a>,
    /// Set while a member runs a release without intents.
    per_key: Option<Leases<'a>>,
    /// For a client with CLIENT TRACKING, a request for each key.
    tracked: Vec<TrackedRequest<'a>>,
}

impl<'a> Attempt<'a> {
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
            transaction: coordinator.begin_transaction(options, requests.trace.clone()),
            per_key: (!coordinator.supports_transactions()).then(|| coordinator.leases()),
            tracked: Vec::new(),
        }
    }

    /// Returns the results of the members, in order.
    pub(super) async fn execute(mut self) -> Result<Vec<Results>, Unfinished> {
        let results = self.run_and_commit().await;
        match results {
            Ok(_) => self.end_tracking(),
            Err(_) => {
                self.tracked.drain(..).for_each(|request| request.end(None));
                self.keep_watches();
            }
        }
        results
    }

    async fn run_and_commit(&mut self) -> Result<Vec<Results>, Unfinished> {
        let (members, clock) = (&self.group.members, &self.requests.route.guard.clock);
        let mut state = self
            .requests
            .route
            .begin_state(&members[0], members.iter().map(|it| &**it));
        for (key, need) in &self.plan.keys {
            let place = state.workspace.declare(key);
            state.workspace.request(place, *need);
        }
        self.load(&mut state, true).await?;
        // All commands see the same time. It is not earlier than the time that the previous holder of the leases saw.
        state
            .workspace
            .set_time(self.requests.route.guard.coordinator.now_millis());
        let began = clock.monotonic();
        let is_late = |keys: usize, answers: usize| {
            clock.monotonic()
                > began + RUNS_TIME + TIME_PER_KEY * keys as u32 + TIME_PER_ANSWER * answers as u32
        };
        loop {
            let results;
            (results, state) = self.run(state).await?;
            if !state.has_missing() {
                let events = state.workspace.take_events();
                self.commit(state).await?;
                for (key, event) in events {
                    self.requests
                        .route
                        .guard
                        .notifications
                        .publish_events(&key, [event]);
                }
                return Ok(results);
            }
            state.workspace.reset();
            self.load(&mut state, false).await?;
            let keys = state.workspace.len();
            (state
                .answers
                .load(self.requests, &mut state.workspace, |answers| {
                    is_late(keys, answers)
                }))
            .await;
            state.reserve_memory();
            if state.workspace.is_too_large() {
                return Err(Unfinished::Fault(state.workspace.size_fault()));
            } else if is_late(keys, state.answers.len()) {
                return Err(Unfinished::Fault(Fault::SlowScripts));
            }
        }
    }

    /// Runs the members once. A long run is repeated on a separate thread.
    async fn run(
        &mut self,
        mut state: TransactionState,
    ) -> Result<(Vec<Results>, TransactionState), Unfinished> {
        let run_group = |group: &Group, mut state: TransactionState, is_shared| {
            state.work.begin_run(is_shared);
            run(
                group.members.iter().map(|it| &**it),
                &group.unknown_scripts,
                state,
            )
        };
        let commands: usize = self.group.members.iter().map(|it| it.items.len()).sum();
        self.plan.is_long |= commands.max(state.workspace.len()) > SHORT_RUN_MAX;
        if !self.plan.is_long {
            let results;
            (results, state) = run_group(self.group, state, true);
            if !state.work.is_run_long() {
                return Ok((results.map_err(Unfinished::Fault)?, state));
            }
            self.plan.is_long = true;
            state.workspace.reset();
        }
        if self.group.members.len() > 1 {
            return Err(Unfinished::Long);
        }
        let route = &self.requests.route;
        let _permit = route.port.transactions.long_runs.acquire().await;
        route.guard.metrics.long_runs.inc();
        let (group, (sender, receiver)) = (Arc::clone(self.group), oneshot::channel());
        (route.guard.coordinator.workers()).compute(Box::new(move || {
            drop(sender.send(run_group(&group, state, false)))
        }));
        let (results, state) = receiver
            .await
            .map_err(|_panicked| Unfinished::Fault(Fault::Other("ERR the script has failed")))?;
        Ok((results.map_err(Unfinished::Fault)?, state))
    }

    /// Reads the missing keys. `is_first` is whether they are the declared ones.
    async fn load(
        &mut self,
        state: &mut TransactionState,
        is_first: bool,
    ) -> Result<(), Unfinished> {
        let missing = state.workspace.take_missing();
        let is_leasing =
            self.plan.is_leasing && (is_first || state.workspace.len() <= LEASED_KEYS_MAX);
        let promised = (is_leasing && is_first)
            .then(|| self.promised_keys(missing.len()))
            .flatten();
        let has_values = missing.iter().any(|(_, need)| *need != Need::Presence);
        for some in missing.chunks(if has_values {
            LOADED_VALUES
        } else {
            LOADED_KEYS
        }) {
            let reads = some.iter().map(|(place, need)| {
                let key = state.workspace.key(*place);
                let locking = match &promised {
                    _ if !is_leasing || self.per_key.is_some() => Locking::None,
                    Some(promised) if promised.contains(key) => Locking::Promise,
                    Some(_) | None => Locking::Lease,
                };
                (key.clone(), *need, locking)
            });
            let reads = Vec::from_iter(reads);
            if let Some(leases) = self.per_key.as_mut().filter(|_| self.plan.is_leasing)
                && !leases
                    .acquire(&Vec::from_iter(reads.iter().map(|it| it.0.clone())))
                    .await
            {
                return Err(Unfinished::Leased);
            }
            self.begin_tracking(&reads).await;
            let results = self.transaction.read(&reads).await?;

            for ((place, need), read) in some.iter().zip(results) {
                (self.requests.route.absent_watches)
                    .note_read(state.workspace.key(*place), read.0.has_value);
                state.workspace.store(*place, *need, read);
            }
            state.reserve_memory();
            if state.workspace.is_too_large() {
                return Err(Unfinished::Fault(state.workspace.size_fault()));
            }
            if missing.len() > some.len() {
                yield_to_ready_tasks().await;
            }
        }
        Ok(())
    }

    /// The keys that will probably change, if their first round should ask for promises.
    fn promised_keys(&self, count: usize) -> Option<HashSet<&'a Key>> {
        let members = &self.group.members;
        let is_predictable = members
            .iter()
            .all(|it| it.watched.is_empty() && it.scripts().next().is_none());
        let changes = |item: &&Item| match item {
            Item::Call(_, call) => call.usually_changes(),
            Item::Plain(_, command, _) => matches!(command, Command::Set { .. }),
            Item::Answer(_) | Item::Ask(..) | Item::Script(_) => false,
        };
        let changing = members.iter().flat_map(|it| &it.items).filter(changes);
        (self.plan.is_optimistic && is_predictable && count <= PROMISED_KEYS_MAX)
            .then(|| changing.flat_map(Item::keys).collect())
    }

    async fn commit(&mut self, mut state: TransactionState) -> Result<(), Unfinished> {
        let (members, workspace) = (&self.group.members, &mut state.workspace);
        let may_write = members.iter().any(|it| it.may_write());
        let has_scripts = members.iter().any(|it| it.scripts().next().is_some());
        if has_scripts {
            self.plan.keys = workspace.known_keys();
        }

        if let Some(leases) = &self.per_key {
            if !workspace.has_changes(may_write) {
                return Ok(());
            }
            let shrinking = workspace.shrinking_keys().cloned().collect();
            let keys = workspace.take_keys(may_write);
            if !(has_scripts && deletes::needs_parts(&keys)) {
                return self
                    .requests
                    .commit_per_key(&members[0], (keys, shrinking), leases)
                    .await;
            }
            self.requests.delete_in_parts(keys).await?;
            return Ok(());
        }
        let keys = workspace.take_keys(may_write);
        if has_scripts && deletes::needs_parts(&keys) {
            self.transaction.release_leases();
            self.transaction.rewritten = self.requests.delete_in_parts(keys).await?;
            return Ok(());
        }
        Ok(self.transaction.commit(keys).await?)
    }

    /// Holds back the invalidations of keys, and watches them if the client keeps copies.
    async fn begin_tracking(&mut self, reads: &[(Key, Need, Locking)]) {
        let Some(tracked) = &self.requests.route.tracked else {
            return;
        };
        let first = self.group.members[0].items.first();
        // Only MSET has such items, and it overwrites all its keys.
        let command = match first {
            Some(Item::Plain(_, set @ Command::Set { .. }, _)) => set,
            _ => &Command::Get,
        };
        for some in reads.chunks(CONCURRENT_REQUESTS) {
            self.tracked
                .extend(join_all(some.iter().map(|(key, ..)| tracked.begin(key, command))).await);
        }
    }

    fn end_tracking(&mut self) {
        let Some(tracked) = &self.requests.route.tracked else {
            return;
        };
        let done = |version| CommandResult {
            version: Some(version),
            ..CommandResult::default()
        };
        let written: HashMap<_, _> = self
            .transaction
            .rewritten
            .iter()
            .map(|it| (&it.key, it.after))
            .collect();
        for it in &self.transaction.rewritten {
            tracked.note_written(&it.key, &done(it.after));
        }
        for request in self.tracked.drain(..) {
            let written = written.get(request.key()).copied().map(done);
            request.end(written.as_ref());
        }
    }

    /// An aborted attempt gives keys new versions without changing them. This must not fail the next one.
    fn keep_watches(&self) {
        let mut watched = self
            .group
            .members
            .iter()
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
