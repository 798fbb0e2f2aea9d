//! An *attempt* reads the keys of a group of transactions, runs them until nothing is missing, and commits the changes.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;

use super::{
    CONCURRENT_REQUESTS, Item, deletes,
    group::{Group, PartResults, SCHEDULED_KEYS_MAX},
    long_run,
    run::Results,
};
use crate::{
    coordinator::{
        Command, CommandResult, Leases,
        transaction::{
            self, KeyRead, Locking, Need, PROMISED_KEYS_MAX, Setback, TransactionOptions,
        },
    },
    frontend::ApiError,
    key::Key,
    resp::{
        execute::{
            requests::{Requests, refused},
            scripts::TransactionState,
        },
        push::tracking::TrackedRequest,
        wire::fault::Fault,
    },
    sync::lock,
    version::Version,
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
/// After this many runs with missing keys, a run is long, and waits for each further key. Its cost thus stays linear.
const RESTARTS_MAX: u32 = 16;

/// Why an attempt has not completed.
#[derive(Debug)]
pub(super) enum Unfinished {
    /// Another transaction holds the lease of a key. Nothing was stored.
    Leased,
    /// Another client has changed a key. Nothing was stored.
    Conflict,
    /// A member needs a long run, for which this attempt is not prepared. Nothing was stored.
    Long,
    Fault(Fault),
    Refused(ApiError),
}

impl Unfinished {
    pub(super) fn results(&self) -> Results {
        Results::of(match self {
            Self::Leased | Self::Conflict | Self::Long => Fault::Contended.into(),
            Self::Fault(fault) => fault.clone().into(),
            Self::Refused(refusal) => refused(refusal),
        })
    }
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
    /// Whether this is the first attempt.
    pub(super) is_optimistic: bool,
    /// Whether to read this node's own copies, where it has them.
    pub(super) uses_copies: bool,
    /// The keys that the scripts of the last attempt have read. The next one leases them at once.
    pub(super) keys: Vec<(Key, Need)>,
    /// Whether the runs need a separate thread.
    pub(super) is_long: bool,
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

    /// Returns the results of the parts, in order.
    pub(super) async fn execute(mut self) -> Result<Vec<PartResults>, Unfinished> {
        let results = self.run_and_commit().await;
        let (outcome, has_failed) = match &results {
            Ok(_) => ("committed", false),
            Err(Unfinished::Leased) => ("leased", false),
            Err(Unfinished::Conflict) => ("conflict", false),
            Err(Unfinished::Long) => ("long", false),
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
        let mut state = route.begin_state(group.first(), group.transactions());
        let records = group.forwards().map(|id| (id.decision_key(), Need::Value));
        for (key, need) in self.plan.keys.iter().cloned().chain(records) {
            let place = state.workspace.declare(&key);
            state.workspace.request(place, need);
        }
        let commands: usize = group.transactions().map(|it| it.items.len()).sum();
        self.plan.is_long |= commands.max(state.workspace.len()) > SHORT_RUN_MAX;

        let uses_copies =
            self.plan.uses_copies && self.per_key.is_none() && !route.notes_reads(group.first());
        state.workspace.copies = route.guard.coordinator.own_copies().filter(|_| uses_copies);
        // Other clients would change the keys of a long run before it ends.
        let is_speculative = !self.plan.is_long && state.workspace.read_copies()?;
        if !is_speculative {
            self.load(&mut state, true).await?;
        }
        // All commands see the same time. It is not earlier than the time that the previous holder of the leases saw.
        state
            .workspace
            .set_time(route.guard.coordinator.now_millis());
        let renewal = self.transaction.renew_leases();
        let (results, state) = tokio::select! {
            biased;
            ended = self.run_until_complete(state, is_speculative) => ended?,
            never = renewal => match never {},
        };
        self.commit(state).await?;
        Ok(results)
    }

    /// Runs the group until nothing is missing. `is_speculative` is whether the declared keys have no leases.
    async fn run_until_complete(
        &mut self,
        mut state: TransactionState,
        is_speculative: bool,
    ) -> Result<(Vec<PartResults>, TransactionState), Unfinished> {
        let clock = &self.requests.route.guard.clock;
        let began = clock.monotonic();
        let is_late = |keys: usize, answers: usize| {
            clock.monotonic()
                > began + RUNS_TIME + TIME_PER_KEY * keys as u32 + TIME_PER_ANSWER * answers as u32
        };
        let mut restarts = 0;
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
                        Box::pin(self.run_long(state, restarts >= RESTARTS_MAX)).await?;
                    results
                }
            };
            let results = results.map_err(Unfinished::Fault)?;
            if !state.has_missing() {
                return Ok((results, state));
            }
            state.workspace.reset();
            restarts += u32::from(state.workspace.has_missing());
            self.load(&mut state, false).await?;
            let keys = state.workspace.len();
            state
                .answers
                .load(self.requests, &mut state.workspace, |answers| {
                    is_late(keys, answers)
                })
                .await;
            state.reserve_memory();
            if state.workspace.is_too_large() {
                return Err(Unfinished::Fault(state.workspace.size_fault()));
            } else if is_late(keys, state.answers.len()) {
                return Err(Unfinished::Fault(Fault::SlowScripts));
            }
        }
    }

    /// Runs the group on a separate thread. With `waits`, the run waits for each missing key.
    async fn run_long(
        &mut self,
        state: TransactionState,
        waits: bool,
    ) -> Result<(Result<Vec<PartResults>, Fault>, TransactionState), Unfinished> {
        let route = &self.requests.route;
        route.port.transactions.note_long(
            self.group
                .first()
                .declared_keys()
                .take(SCHEDULED_KEYS_MAX)
                .map(Key::hash),
        );
        let _permit = route.port.transactions.long_runs.acquire().await;
        let mut run = long_run::start(&route.guard, Arc::clone(self.group), state, waits);
        while let Some(wanted) = run.next_wanted().await {
            let read = self
                .read(&[(wanted.key, wanted.need, Locking::None)])
                .await?
                .pop();
            if let Some(read) = read {
                drop(wanted.answer.send(read));
            }
        }
        run.end().await.map_err(Unfinished::Fault)
    }

    async fn read(&mut self, reads: &[(Key, Need, Locking)]) -> Result<Vec<KeyRead>, Unfinished> {
        self.begin_tracking(reads).await;
        let results = self.transaction.read(reads).await?;
        for ((key, ..), read) in reads.iter().zip(&results) {
            self.requests
                .route
                .absent_watches
                .note_read(key, read.0.has_value);
        }
        Ok(results)
    }

    /// Reads the missing keys. `is_first` is whether they are the declared ones.
    async fn load(
        &mut self,
        state: &mut TransactionState,
        is_first: bool,
    ) -> Result<(), Unfinished> {
        let missing = state.workspace.take_missing();
        if !is_first && self.group.has_scripts() && state.workspace.len() <= LEASED_KEYS_MAX {
            // If one of them is leased, the next attempt waits for it.
            self.plan.keys = state.workspace.known_keys();
            self.plan.keys.extend(
                missing
                    .iter()
                    .map(|(place, need)| (state.workspace.key(*place).clone(), *need)),
            );
        }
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
            for ((place, need), read) in some.iter().zip(self.read(&reads).await?) {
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
        let is_predictable = self
            .group
            .transactions()
            .all(|it| it.watched.is_empty() && it.scripts().next().is_none());
        let changes = |item: &&Item| match item {
            Item::Call(_, call) => call.usually_changes(),
            Item::Plain(_, command, _) => matches!(command, Command::Set { .. }),
            Item::Answer(_) | Item::Ask(..) | Item::Script(_) => false,
        };
        let changing = self
            .group
            .transactions()
            .flat_map(|it| &it.items)
            .filter(changes);
        (self.plan.is_optimistic && is_predictable && count <= PROMISED_KEYS_MAX)
            .then(|| changing.flat_map(Item::keys).collect())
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

        if let Some(leases) = &self.per_key {
            if !workspace.has_changes(may_write) {
                return Ok(());
            }
            let shrinking = workspace.shrinking_keys().cloned().collect();
            let keys = workspace.take_keys(may_write);
            if !(has_scripts && deletes::needs_parts(&keys)) {
                return self
                    .requests
                    .commit_per_key(self.group.first(), (keys, shrinking), leases)
                    .await;
            }
            self.requests.delete_in_parts(keys).await?;
            return Ok(());
        }
        let keys = workspace.take_keys(may_write);
        if has_scripts && deletes::needs_parts(&keys) {
            self.transaction.confirm(&keys).await?;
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
        let first = self.group.first().items.first();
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
