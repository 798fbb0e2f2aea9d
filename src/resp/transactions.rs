//! MULTI, EXEC and WATCH, and commands on several keys, which are executed in the same way.
//!
//! A transaction reads all its keys, executes its commands on these values, and stores the changes. Each change depends
//! on the version that was read. If another client has changed a key meanwhile, and nothing has been stored yet, the
//! transaction starts again. If something has been stored, the reply says that the outcome is unknown. To make that
//! rare, a transaction that changes several keys locks them ([`super::key_locks`]) and reads them again before it
//! stores anything.

pub(super) mod commands;

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::future::join_all;

use super::{
    call::{Call, KeyFunction, Replies, ReplyLimit, WatchedState},
    command::Question,
    entry::Caller,
    fault::Fault,
    key_locks::LockedKeys,
    reply::{OK, Reply},
    requests::{Requests, refused},
    scripts::{Missing, ScriptStep, ScriptWork, TransactionState},
    workspace::{PendingChange, Workspace},
};
use crate::{
    api::ApiError,
    coordinator::{Command, CommandResult, RequestError, Unavailable},
    key::{Database, Key},
    update::{Change, NotUpdated, UnchangedReason},
};

/// How long a node retries a transaction whose keys other clients keep changing. After that, the transaction fails.
const RETRY_TIME: Duration = Duration::from_secs(10);
/// Bounds of the random pause before the next try, in microseconds. It grows with each try.
const PAUSE_MICROS_MIN: u64 = 100;
const PAUSE_MICROS_MAX: u64 = 20_000;
/// Maximum total size of the values that a transaction or a command on several keys reads, in bytes.
const VALUE_BYTES_MAX: usize = 64 << 20;
/// Requests in progress at a time.
const CONCURRENT_REQUESTS: usize = 64;

/// A watched key, and what was known of it when it was first watched. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct Watched {
    pub(super) key: Key,
    state: Arc<OnceLock<WatchedState>>,
}

impl Watched {
    pub(super) fn new(key: Key) -> Self {
        Self {
            key,
            state: Arc::default(),
        }
    }

    /// What was known of the key. `None` if the read failed.
    pub(super) fn state(&self) -> Option<WatchedState> {
        self.state.get().copied()
    }
}

/// A command of a transaction.
#[derive(Debug)]
pub(super) enum Item {
    /// The reply is known.
    Answer(Reply),
    /// A command on these keys.
    Call(Vec<Key>, Call),
    /// A question: a command on the whole cluster, such as KEYS or FLUSHDB. It is not isolated from other clients.
    Ask(Database, Question),
    /// A script. It runs on the values that the transaction has read.
    Script(Box<ScriptStep>),
}

impl Item {
    /// The keys that it declares.
    fn keys(&self) -> &[Key] {
        match self {
            Self::Call(keys, _) => keys,
            Self::Script(script) => &script.keys,
            Self::Answer(_) | Self::Ask(..) => &[],
        }
    }
}

/// Commands that are executed together.
#[derive(Debug)]
pub(super) struct Transaction {
    pub(super) items: Vec<Item>,
    pub(super) watched: Vec<Watched>,
    /// The reply is an array with the replies of all commands. Otherwise there is one command.
    pub(super) is_exec: bool,
    pub(super) caller: Caller,
}

impl Transaction {
    /// Returns the places of the commands on each key if each key can be handled on its own. That requires that each command
    /// has one key, and that no key is watched, unless it is the only one.
    fn by_key(&self) -> Option<Vec<(&Key, Vec<usize>)>> {
        let mut places: HashMap<&Key, usize> = HashMap::new();
        let mut groups: Vec<(&Key, Vec<usize>)> = Vec::new();
        for (place, item) in self.items.iter().enumerate() {
            let key = match item {
                Item::Answer(_) => continue,
                Item::Call(keys, _) => match &keys[..] {
                    [key] => key,
                    _ => return None,
                },
                Item::Ask(..) | Item::Script(_) => return None,
            };
            let group = *places.entry(key).or_insert_with(|| {
                groups.push((key, Vec::new()));
                groups.len() - 1
            });
            groups[group].1.push(place);
        }
        let is_independent = match (&self.watched[..], &groups[..]) {
            ([], _) => true,
            ([watched], [(key, _)]) => watched.key == **key,
            _ => false,
        };
        is_independent.then_some(groups)
    }

    /// The key, if there is only one.
    pub(super) fn single_key(&self) -> Option<&Key> {
        match &self.by_key()?[..] {
            [(key, _)] => Some(key),
            _ => None,
        }
    }
}

/// Why a transaction has no reply yet.
enum Unfinished {
    /// Another client has changed a key. Nothing was stored.
    Conflict,
    /// The transaction must lock these keys first. Nothing was stored.
    Unlocked(Vec<Key>),
    Failed(Reply),
}

/// Combines the commands at these indexes, which all use the same key, into one function of its value.
fn function_of(transaction: &Transaction, places: &[usize]) -> KeyFunction {
    let calls = places
        .iter()
        .filter_map(|place| match &transaction.items[*place] {
            Item::Call(_, call) => Some(call.clone()),
            Item::Answer(_) | Item::Ask(..) | Item::Script(_) => None,
        });
    let watched = transaction.watched.first().and_then(Watched::state);
    KeyFunction {
        watched: watched.map(Box::new),
        ..KeyFunction::of(calls, Replies::Transaction, transaction.caller)
    }
}

impl Requests {
    /// Executes WATCH: records the newest version of each key, and whether the key has a value.
    pub(super) async fn watch(&self, watched: &[Watched]) -> Reply {
        for some in watched.chunks(CONCURRENT_REQUESTS) {
            let turn = &self.next_turn();
            let reads = some.iter().map(|watched| async move {
                let done = turn.ask(watched.key.clone(), Command::Exists).await?;
                // A key that was watched before is compared with its first state.
                watched.state.get_or_init(|| WatchedState {
                    newest: done.version,
                    has_value: done.found,
                });
                Ok::<_, ApiError>(())
            });
            if let Some(refusal) = join_all(reads).await.into_iter().find_map(Result::err) {
                return refused(&refusal);
            }
        }
        OK
    }

    /// Executes a transaction.
    pub(super) async fn transact(&self, transaction: Transaction) -> Reply {
        if transaction.is_exec {
            let is_question = |item: &Item| matches!(item, Item::Ask(..));
            if transaction.items.iter().any(is_question) {
                return Box::pin(self.transact_in_parts(transaction)).await;
            }
            if let Some(groups) = transaction.by_key() {
                return self.transact_by_key(&transaction, groups).await;
            }
        }
        let mut locked = LockedKeys::default();
        let reply = self.try_repeatedly(&transaction, &mut locked).await;
        self.unlock_keys(&mut locked).await;
        reply
    }

    async fn try_repeatedly(&self, transaction: &Transaction, locked: &mut LockedKeys) -> Reply {
        let clock = &self.route.guard.clock;
        let end = clock.monotonic() + RETRY_TIME;
        let (mut tries, mut pause_micros) = (0, PAUSE_MICROS_MIN);
        while clock.monotonic() < end {
            tries += 1;
            match self.next_turn().try_transaction(transaction, locked).await {
                Ok(reply) | Err(Unfinished::Failed(reply)) => return reply,
                Err(Unfinished::Conflict) => {}
                Err(Unfinished::Unlocked(keys)) => match self.lock_keys(keys, locked).await {
                    Ok(true) => continue,
                    Ok(false) => {}
                    Err(refusal) => return refused(&refusal),
                },
            }
            let random = transaction.caller.seed.rotate_left(tries) % pause_micros;
            clock.sleep(Duration::from_micros(random)).await;
            pause_micros = (pause_micros * 2).min(PAUSE_MICROS_MAX);
        }
        let contended = NotUpdated::Contended { tries };
        refused(&Unavailable::Update(contended).into())
    }

    /// Executes a transaction that contains questions (commands such as KEYS). The commands between two questions run
    /// as a transaction of their own.
    async fn transact_in_parts(&self, transaction: Transaction) -> Reply {
        let (mut replies, mut watched) = (Vec::new(), transaction.watched);
        let mut items = transaction.items.into_iter().peekable();
        loop {
            let is_command = |item: &Item| !matches!(item, Item::Ask(..));
            let commands: Vec<Item> = std::iter::from_fn(|| items.next_if(is_command)).collect();
            // The first part checks the watched keys, even without commands.
            if !(commands.is_empty() && watched.is_empty()) {
                let part = Transaction {
                    items: commands,
                    watched: std::mem::take(&mut watched),
                    is_exec: true,
                    caller: transaction.caller,
                };
                match self.transact(part).await {
                    Reply::Array(more) => replies.extend(more),
                    failed => return failed,
                }
            }
            match items.next() {
                Some(Item::Ask(database, question)) => {
                    replies.push(self.next_turn().ask_cluster(database, question).await);
                }
                _ => return Reply::Array(replies),
            }
        }
    }

    /// Executes the commands on each key as one function of its value.
    async fn transact_by_key(
        &self,
        transaction: &Transaction,
        groups: Vec<(&Key, Vec<usize>)>,
    ) -> Reply {
        // If WATCH could not read a key, the transaction is aborted.
        if transaction.watched.iter().any(|it| it.state().is_none()) {
            return Reply::NullArray;
        }
        let mut replies = transaction.items.iter().map(|item| match item {
            Item::Answer(reply) => reply.clone(),
            Item::Call(..) | Item::Ask(..) | Item::Script(_) => Reply::Null,
        });
        let mut replies: Vec<Reply> = replies.by_ref().collect();
        let mut limit = ReplyLimit::default();
        for some in groups.chunks(CONCURRENT_REQUESTS) {
            let turn = self.next_turn();
            let answers = some.iter().map(|(key, places)| {
                let function = function_of(transaction, places);
                turn.answer_together((*key).clone(), function, limit.is_exceeded())
            });
            for ((_, places), answer) in some.iter().zip(join_all(answers).await) {
                limit.count(&answer);
                let Reply::Array(answers) = answer else {
                    // The watched key has changed.
                    return answer;
                };
                for (place, reply) in places.iter().zip(answers) {
                    replies[*place] = reply;
                }
            }
        }
        let is_refused = |reply: &Reply| Fault::LargeReplies.is_in(reply);
        if groups.len() == 1 && replies.iter().any(is_refused) {
            return Fault::LargeReplies.into();
        }
        Reply::Array(replies)
    }

    /// Executes the commands of a transaction on one key. If `is_refused` is set, replies with errors instead.
    async fn answer_together(&self, key: Key, function: KeyFunction, is_refused: bool) -> Reply {
        if is_refused {
            return Reply::Array(vec![Fault::LargeReplies.into(); function.calls.len()]);
        }
        self.change_together(key, Arc::new(function)).await
    }

    async fn try_transaction(
        &self,
        transaction: &Transaction,
        locked: &LockedKeys,
    ) -> Result<Reply, Unfinished> {
        let caller = transaction.caller;
        let mut state = TransactionState {
            work: ScriptWork::new(&caller),
            ..TransactionState::default()
        };
        let watched = transaction.watched.iter().map(|watched| &watched.key);
        let of_items = transaction.items.iter().flat_map(Item::keys);
        self.load(
            &mut state.workspace,
            watched.chain(of_items).cloned().collect(),
            caller,
        )
        .await?;
        let holds = |watched: &Watched| {
            let read = state.workspace.read_state(&watched.key);
            let known = watched.state().zip(read);
            known.is_some_and(|(state, (version, has_value))| state.holds(version, has_value))
        };
        if !transaction.watched.iter().all(holds) {
            return Ok(Reply::NullArray);
        }
        // The errors of scripts that cannot be run, by their places.
        let mut not_run = HashMap::new();
        for (place, item) in transaction.items.iter().enumerate() {
            if let Item::Script(script) = item
                && let Err(reply) = self.find_script(script).await
            {
                not_run.insert(place, reply);
            }
        }
        let mut replies = loop {
            let mut replies = Vec::with_capacity(transaction.items.len());
            let (mut missing, mut limit) = (Missing::default(), ReplyLimit::default());
            for (place, item) in transaction.items.iter().enumerate() {
                if let Some(error) = not_run.get(&place) {
                    replies.push(error.clone());
                    continue;
                }
                let reply = limit.execute(|| match item {
                    Item::Answer(reply) => reply.clone(),
                    Item::Call(keys, call) => {
                        state.workspace.apply(keys, call).unwrap_or(Reply::Null)
                    }
                    // Questions are executed between the parts of a transaction.
                    Item::Ask(..) => Reply::Null,
                    Item::Script(script) => {
                        let ran = script.run(std::mem::take(&mut state));
                        state = ran.state;
                        missing.add(ran.missing);
                        ran.reply
                    }
                });
                replies.push(reply);
            }
            if limit.is_exceeded() && transaction.is_exec {
                return Err(Unfinished::Failed(Fault::LargeReplies.into()));
            }
            if state.work.is_exceeded() {
                return Err(Unfinished::Failed(Fault::SlowScripts.into()));
            }
            if missing.is_empty() {
                break replies;
            }
            state.workspace.reset();
            self.load(&mut state.workspace, missing.keys, caller)
                .await?;
            for (asked, question) in missing.questions {
                let answer = self.ask_cluster(asked.0, question).await;
                state.answers.insert(asked, answer);
            }
        };
        let watched: HashSet<&Key> = transaction.watched.iter().map(|it| &it.key).collect();
        let is_watched = |key: &Key| watched.contains(key);
        let changes = state.workspace.into_changes(is_watched);
        if changes.len() > 1 && !changes.iter().all(|pending| locked.contains(&pending.key)) {
            let keys = changes.into_iter().map(|pending| pending.key);
            return Err(Unfinished::Unlocked(keys.collect()));
        }
        self.store_all(changes).await?;
        Ok(if transaction.is_exec {
            Reply::Array(replies)
        } else {
            replies.pop().unwrap_or(Reply::Null)
        })
    }

    /// Reads keys that the workspace does not have yet.
    async fn load(
        &self,
        workspace: &mut Workspace,
        keys: Vec<Key>,
        caller: Caller,
    ) -> Result<(), Unfinished> {
        let mut seen = HashSet::new();
        let keys = keys.into_iter();
        let keys: Vec<Key> = keys
            .filter(|key| !workspace.contains(key) && seen.insert(key.clone()))
            .collect();
        for some in keys.chunks(CONCURRENT_REQUESTS) {
            let turn = self.next_turn();
            let reads = some.iter().map(|key| turn.ask(key.clone(), Command::Get));
            for (key, read) in some.iter().zip(join_all(reads).await) {
                let CommandResult { hit, version, .. } =
                    read.map_err(|refusal| Unfinished::Failed(refused(&refusal)))?;
                let seed = caller.seed ^ key.hash();
                let entry = self.route.entry(hit, Caller { seed, ..caller });
                workspace.add(key.clone(), entry, version);
            }
            if workspace.value_bytes() > VALUE_BYTES_MAX {
                return Err(Unfinished::Failed(Fault::LargeValues.into()));
            }
        }
        Ok(())
    }

    /// Stores changes one at a time until one of them has changed a value. Up to then, a conflict can restart the
    /// transaction. Then stores the remaining changes concurrently.
    async fn store_all(&self, mut changes: Vec<PendingChange>) -> Result<(), Unfinished> {
        // Watched keys that stay as they are come first: if one of them has changed, nothing is stored. Values that shrink
        // come last: if LMOVE or RENAME fails in between, it leaves its element in both keys and not in neither.
        changes.sort_by_key(|pending| (!matches!(pending.change, Change::Keep), pending.shrinks));
        let mut changes = changes.into_iter();
        let mut has_stored = false;
        while !has_stored && let Some(pending) = changes.next() {
            let is_kept = matches!(pending.change, Change::Keep);
            match self.next_turn().store(pending).await {
                Ok(true) => has_stored = !is_kept,
                Ok(false) => return Err(Unfinished::Conflict),
                Err(refusal) => return Err(Unfinished::Failed(refused(&refusal))),
            }
        }
        while changes.len() > 0 {
            let turn = self.next_turn();
            let some = changes.by_ref().take(CONCURRENT_REQUESTS);
            let outcomes = join_all(some.map(|pending| turn.store(pending))).await;
            if !outcomes.iter().all(|outcome| matches!(outcome, Ok(true))) {
                let (stored, needed) = (0, 1);
                let unknown = RequestError::Unknown { stored, needed };
                return Err(Unfinished::Failed(refused(&unknown.into())));
            }
        }
        Ok(())
    }

    /// Returns whether the change was stored. It was not if the key has changed since it was read.
    async fn store(&self, pending: PendingChange) -> Result<bool, ApiError> {
        let what = Box::new((pending.condition, pending.change));
        let ttl = pending.ttl;
        let done = self.ask(pending.key, Command::Update { what, ttl }).await?;
        let unmet = done.updated.and_then(|updated| updated.unmet);
        Ok(unmet != Some(UnchangedReason::Condition))
    }
}
