//! MULTI, EXEC and WATCH, and commands on several keys. Such a command is executed as a transaction of its own.
//!
//! The commands of a transaction on one key are combined into a *function*, which computes the replies and the new value
//! from the key's value in one atomic update. All other transactions read their keys, execute their commands on these
//! values, and commit the changes.
//!
//! - `path`: chooses how a transaction is executed.
//! - `run`: executes the commands once. `group`: runs several transactions. `long_run`: does so on a separate thread.
//!   `attempt`: reads, runs and commits. `unfinished`: why it can fail. `retries`: repeats attempts.
//! - `jobs`: executes the transactions that share a key as groups. `schedule`: forms the groups. `scheduler`: their shared state.
//!   `gather`: waits for the clients of the next group.
//! - `outbox`: forwards transactions to the sequencer. `sequencer`: takes them. `encoding`: their messages.
//! - `questions`: commands on the whole cluster. `markers`: orders the transactions that have them. `scope`: the keys that
//!   they cover.
//! - `budget`: limits the number of keys.
//! - `rewrites`: repeats a transaction whose watched keys have new versions, but no changes.
//! - `deletes`: commits a script that deletes very many keys.
//! - `watch_checks`: reads watched keys without a value again. `own_flush`: keeps them across a flush of their connection.

mod attempt;
pub(in crate::resp) mod budget;
mod deletes;
mod encoding;
mod gather;
mod group;
mod jobs;
mod long_run;
mod markers;
mod outbox;
mod own_flush;
pub(super) mod path;
mod questions;
mod retries;
mod rewrites;
pub(super) mod run;
mod schedule;
pub(in crate::resp) mod scheduler;
mod scope;
mod sequencer;
mod unfinished;
mod watch_checks;

use std::sync::Arc;

use futures_util::future::join_all;

use self::{
    path::{KeyGroups, TransactionPath},
    retries::Reading,
};
use super::{
    absent_watches::State,
    errors::refused,
    reply_order::ReplyPlace,
    requests::{Form, Requests},
    scripts::ScriptStep,
};
use crate::{
    coordinator::{Command, Coordinator},
    frontend::ApiError,
    key::{Database, Key},
    resp::{
        commands::{
            call::{Call, KeyFunction, Replies, ReplyLimit, WatchedState, split_replies},
            command::Question,
            entry::Caller,
        },
        execute::transaction_limits::CONCURRENT_REQUESTS,
        wire::{
            fault::Fault,
            reply::{OK, Reply},
        },
    },
    sync::lock,
};

/// A watched key, with its newest version and whether it had a value when it was first watched. Clones share this
/// state.
#[derive(Clone)]
pub(in crate::resp) struct Watched {
    pub(in crate::resp) key: Key,
    state: Arc<State>,
}

impl Watched {
    pub(in crate::resp) fn new(key: Key) -> Self {
        Self {
            key,
            state: Arc::default(),
        }
    }

    /// The state that WATCH has read. `None` if that read failed.
    pub(in crate::resp) fn state(&self) -> Option<WatchedState> {
        *lock(&self.state.found)
    }
}

/// A command of a transaction.
#[derive(Clone, Debug)]
pub(in crate::resp) enum Item {
    /// A command whose reply is known without reading a key, such as PING or a rejected command.
    Answer(Reply),
    /// A command on these keys.
    Call(Vec<Key>, Call),
    /// A part of MGET, MSET, DEL or EXISTS, or such a command of a pipeline.
    Plain(Key, Command, Form),
    /// A question: a command on the whole cluster, such as KEYS or FLUSHDB.
    Ask(Database, Question),
    /// A script. It runs on the values that the transaction has read.
    Script(Box<ScriptStep>),
}

impl Item {
    /// The keys that the command names in its arguments. A script may access further keys.
    fn keys(&self) -> &[Key] {
        match self {
            Self::Call(keys, _) => keys,
            Self::Plain(key, ..) => std::slice::from_ref(key),
            Self::Script(script) => &script.keys,
            Self::Answer(_) | Self::Ask(..) => &[],
        }
    }

    /// Whether the command is a script, or only reads its keys.
    pub(in crate::resp) const fn may_read(&self) -> bool {
        match self {
            Self::Plain(_, command, _) => !command.op().is_write(),
            Self::Call(_, call) => !call.is_write,
            Self::Script(_) => true,
            Self::Answer(_) | Self::Ask(..) => false,
        }
    }

    fn may_write(&self) -> bool {
        match self {
            Self::Call(_, call) => call.is_write,
            Self::Plain(_, command, _) => command.op().is_write(),
            Self::Script(script) => !script.is_read_only,
            Self::Ask(_, question) => question.is_flush(),
            Self::Answer(_) => false,
        }
    }
}

/// Commands that are executed together.
pub(in crate::resp) struct ClientTransaction {
    pub(in crate::resp) items: Vec<Item>,
    pub(in crate::resp) watched: Vec<Watched>,
    /// Whether this is an EXEC, whose reply is an array with the replies of all commands. Otherwise `items` has one
    /// command, whose reply is returned directly.
    pub(in crate::resp) is_exec: bool,
    pub(in crate::resp) caller: Caller,
}

impl ClientTransaction {
    /// The key, if there is only one.
    pub(in crate::resp) fn single_key(&self) -> Option<&Key> {
        let first = self.declared_keys().next()?;
        let is_on_key = |item: &Item| {
            matches!(item, Item::Answer(_))
                || matches!(item, Item::Call(keys, _) if keys.len() == 1)
        };
        (self.declared_keys().all(|key| key == first) && self.items.iter().all(is_on_key))
            .then_some(first)
    }

    /// The watched keys and those that the commands name. A key can appear twice.
    pub(in crate::resp) fn declared_keys(&self) -> impl Iterator<Item = &Key> {
        let watched = self.watched.iter().map(|watched| &watched.key);
        watched.chain(self.items.iter().flat_map(Item::keys))
    }

    /// Whether the commands only read the keys that they name, as SUNION does, and no key is watched.
    pub(in crate::resp) fn is_read(&self) -> bool {
        let is_read = |item: &Item| match item {
            Item::Answer(_) => true,
            Item::Call(_, call) => !call.is_write && !call.is_backup(),
            Item::Plain(..) => !item.may_write(),
            Item::Ask(..) | Item::Script(_) => false,
        };
        self.watched.is_empty() && self.items.iter().all(is_read)
    }

    fn may_write(&self) -> bool {
        self.items.iter().any(Item::may_write)
    }

    fn needs_watch_check(&self, coordinator: &Coordinator) -> bool {
        (self.watched.iter()).any(|it| it.state.needs_check(coordinator.now_millis()))
    }

    fn scripts(&self) -> impl Iterator<Item = &ScriptStep> {
        self.items.iter().filter_map(|item| match item {
            Item::Script(script) => Some(&**script),
            _ => None,
        })
    }

    /// Commands that reply with an array, without watched keys.
    pub(in crate::resp) const fn of_items(items: Vec<Item>, caller: Caller) -> Self {
        Self {
            items,
            watched: Vec::new(),
            is_exec: true,
            caller,
        }
    }
}

/// Combines the commands at these indexes, which all use the same key, into one atomic update of that key.
fn function_of(transaction: &ClientTransaction, places: &[usize]) -> KeyFunction {
    let calls = places
        .iter()
        .filter_map(|place| match &transaction.items[*place] {
            Item::Call(_, call) => Some(call.clone()),
            Item::Answer(_) | Item::Plain(..) | Item::Ask(..) | Item::Script(_) => None,
        });
    let watched = transaction.watched.first().and_then(Watched::state);
    KeyFunction {
        watched: watched.map(Box::new),
        ..KeyFunction::of(calls, Replies::Transaction, transaction.caller)
    }
}

impl Requests {
    /// Executes WATCH: records the newest version of each key, and whether the key has a value.
    pub(in crate::resp) async fn watch(&self, watched: &[Watched]) -> Reply {
        for some in watched.chunks(CONCURRENT_REQUESTS) {
            let renewed = &self.with_new_deadline();
            let began_millis = self.route.guard.coordinator.now_millis();
            let reads = some.iter().map(|watched| async move {
                let done = renewed.ask(watched.key.clone(), Command::Exists).await?;
                watched.state.begin(&done, began_millis);
                if !done.found {
                    renewed
                        .route
                        .absent_watches
                        .add(&watched.key, &watched.state);
                    renewed.check_watches_in_background();
                }
                Ok::<_, ApiError>(())
            });
            if let Some(refusal) = join_all(reads).await.into_iter().find_map(Result::err) {
                return refused(&refusal);
            }
        }
        OK
    }

    /// Executes a transaction. Its messages are published after its changes are stored.
    pub(in crate::resp) async fn transact(&self, mut transaction: ClientTransaction) -> Reply {
        let _share = match self.route.port.admit(&transaction).await {
            Ok(share) => share,
            Err(fault) => return fault.into(),
        };
        if transaction.needs_watch_check(&self.route.guard.coordinator) {
            let watched =
                Vec::from_iter(transaction.watched.iter().map(|it| (&it.key, &*it.state)));
            if let Err(refusal) = Box::pin(self.check_watches(&watched)).await {
                return refused(&refusal);
            }
        }
        if !transaction.has_questions() {
            return self.transact_on_keys(transaction).await;
        }
        let deferred = match self.defer_questions(&mut transaction) {
            Ok(deferred) => deferred,
            Err(fault) => return fault.into(),
        };
        let mut reply = self.transact_on_keys(transaction).await;
        if let Reply::Array(replies) = &mut reply {
            Box::pin(self.ask_deferred(deferred, replies)).await;
        }
        reply
    }

    /// Executes a transaction that only reads, and whose keys have just changed between two reads without leases.
    pub(super) async fn read_with_leases(&self, transaction: ClientTransaction) -> Reply {
        match self.route.port.admit(&transaction).await {
            Ok(_share) => self.transact_combined(transaction, Reading::Leased).await,
            Err(fault) => fault.into(),
        }
    }

    async fn transact_on_keys(&self, transaction: ClientTransaction) -> Reply {
        if transaction.watched.is_empty() {
            self.transact_once(transaction).await
        } else {
            Box::pin(self.transact_past_rewrites(transaction)).await
        }
    }

    async fn transact_once(&self, transaction: ClientTransaction) -> Reply {
        let reading = match self.route.path_of(&transaction, false, self.arrived) {
            TransactionPath::ByKey(groups) => {
                return self.transact_by_key(&transaction, groups).await;
            }
            TransactionPath::Unleased => Reading::Unleased,
            TransactionPath::SingleOwner | TransactionPath::Scheduled => Reading::Scheduled,
        };
        self.transact_combined(transaction, reading).await
    }

    async fn transact_combined(&self, transaction: ClientTransaction, reading: Reading) -> Reply {
        // The transaction may run together with those of other connections, so it must not wait for this one.
        let combined = Self {
            place: ReplyPlace::Combined,
            ..self.clone()
        };
        self.route.counted(
            combined
                .transact_on_several_keys(transaction, reading)
                .await,
        )
    }

    /// Executes the commands on each key as one atomic update of that key.
    async fn transact_by_key(
        &self,
        transaction: &ClientTransaction,
        groups: KeyGroups<'_>,
    ) -> Reply {
        // If WATCH could not read a key, the transaction is aborted.
        if transaction.watched.iter().any(|it| it.state().is_none()) {
            return Reply::NullArray;
        }
        let mut replies = transaction.items.iter().map(|item| match item {
            Item::Answer(reply) => reply.clone(),
            Item::Call(..) | Item::Plain(..) | Item::Ask(..) | Item::Script(_) => Reply::Null,
        });
        let mut replies: Vec<Reply> = replies.by_ref().collect();
        let mut limit = ReplyLimit::of_transaction(transaction.caller);
        for some in groups.chunks(CONCURRENT_REQUESTS) {
            let renewed = self.with_new_deadline();
            let answers = some.iter().map(|(key, places)| {
                let function = function_of(transaction, places);
                renewed.answer_together((*key).clone(), function, limit.is_exceeded())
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

    /// Executes the commands of a transaction on one key. `is_refused` means that earlier replies have exceeded the
    /// size limit of `ReplyLimit`.
    ///
    /// The commands are then not executed, and each gets an error.
    async fn answer_together(&self, key: Key, function: KeyFunction, is_refused: bool) -> Reply {
        if is_refused {
            return Reply::Array(vec![Fault::LargeReplies.into(); function.calls.len()]);
        }
        if function.is_write() || function.watched.is_some() {
            return self.change_together(key, Arc::new(function)).await;
        }
        // An atomic update would give the key a new version, which invalidates the local copies of clients.
        let count = function.calls.len();
        match self.read(key, function).await {
            Reply::Encoded(replies) => Reply::Array(split_replies(replies)),
            Reply::Array(replies) => Reply::Array(replies),
            error => Reply::Array(vec![error; count]),
        }
    }
}
