//! A command that is ready to be executed.

use std::sync::Arc;

use super::{
    access_set::{AccessSet, Order, RunKind},
    blocking::Blocked,
    errors::refused,
    requests::{Form, Requests, update_of},
    scripts::ScriptStep,
    transactions::{ClientTransaction, Item, Watched},
};
use crate::{
    clock::BoxFuture,
    config::Isolation,
    coordinator::Command,
    frontend::{ApiError, RequestGuard},
    key::{Database, Key},
    resp::{
        commands::{
            call::{Call, KeyFunction, split_replies},
            command::{ChannelCommand, Keys, Question},
            entry::Caller,
        },
        push::tracking::Tracked,
        wire::{
            fault::Fault,
            reply::{NOTHING, Reply},
        },
    },
};

pub(in crate::resp) enum Step {
    /// The reply is known.
    Answer(Reply),
    /// A request on one key that the coordinator supports directly, such as GET or an unconditional SET.
    Plain(Key, Command, Form),
    /// Deletes a key, and returns whether it had a value.
    Delete(Key),
    /// A command that computes its reply, and possibly a new value, from the current value of one key.
    Call(Key, Call, Caller),
    /// MGET, MSET, DEL or EXISTS.
    Each(Database, Keys, Caller),
    /// A command on the whole cluster, such as KEYS, FLUSHDB or SCRIPT LOAD.
    Ask(Database, Question),
    Watch(Vec<Watched>),
    /// Commands on several keys that are executed together.
    Transaction(Box<ClientTransaction>),
    Script(Box<ScriptStep>, Caller),
    /// A command that may wait for a key, such as BLPOP. A connection runs no other command at the same time.
    Block(Box<Blocked>),
    /// A command on the connection that needs the answers of other nodes, such as SUBSCRIBE.
    Task(BoxFuture<Reply>),
    /// A command of a client that has CLIENT TRACKING on.
    Tracked(Box<(Self, Tracked)>),
    /// A command whose reply the client does not want.
    Muted(Box<Self>),
}

impl Step {
    pub(in crate::resp) fn access_set(&self) -> AccessSet {
        let key = |key: &Key, is_write| AccessSet::Key {
            hash: key.hash(),
            is_write,
        };
        match self {
            Self::Answer(_) => AccessSet::Empty,
            Self::Plain(it, command, _) => key(it, command.op().is_write()),
            Self::Delete(it) => key(it, true),
            Self::Call(it, call, _) => key(it, call.is_write),
            Self::Transaction(transaction) => transaction
                .single_key()
                .map_or(AccessSet::Many, |it| key(it, true)),
            Self::Ask(_, Question::Channels(ChannelCommand::Publish(..))) => AccessSet::Message,
            Self::Tracked(tracked) => tracked.0.access_set(),
            Self::Muted(step) => step.access_set(),
            Self::Watch(_)
            | Self::Each(..)
            | Self::Ask(..)
            | Self::Script(..)
            | Self::Block(_)
            | Self::Task(_) => AccessSet::Many,
        }
    }

    /// The key of a single-key command, or the first key of a script or a transaction.
    pub(in crate::resp) fn first_key(&self) -> Option<&Key> {
        match self {
            Self::Plain(key, ..) | Self::Call(key, ..) | Self::Delete(key) => Some(key),
            Self::Script(script, _) => script.keys.first(),
            Self::Transaction(transaction) => transaction.declared_keys().next(),
            _ => None,
        }
    }

    /// The place of this step among the writes of a pipeline.
    #[inline]
    pub(in crate::resp) fn order(&self, guard: &RequestGuard) -> Order {
        let command = self.unwrapped();
        let is_write = match (guard.limits.isolation, command) {
            (Isolation::PerKey, _) | (_, Self::Answer(_)) => false,
            (Isolation::Strict, _) => return Order::Always,
            (_, Self::Transaction(_) | Self::Delete(_)) => true,
            (_, Self::Plain(_, command, _)) => command.op().is_write(),
            (_, Self::Call(_, call, _)) => call.is_write,
            // All other writes wait for each command on a key anyway.
            _ => false,
        };
        match command {
            _ if !is_write => Order::Free,
            Self::Plain(_, Command::Set { value, .. }, _) if guard.is_small(value) => {
                Order::Run(RunKind::Set)
            }
            Self::Delete(_) => Order::Run(RunKind::Update),
            Self::Call(.., caller) if !caller.has_events => Order::Run(RunKind::Update),
            _ => Order::Always,
        }
    }

    /// The command without its tracking and muting.
    #[inline]
    fn unwrapped(&self) -> &Self {
        let mut step = self;
        loop {
            step = match step {
                Self::Tracked(tracked) => &tracked.0,
                Self::Muted(muted) => muted,
                _ => return step,
            };
        }
    }

    /// Like [`Self::unwrapped`], by value.
    #[inline]
    pub(in crate::resp) fn into_unwrapped(mut self) -> Self {
        loop {
            self = match self {
                Self::Tracked(tracked) => tracked.0,
                Self::Muted(muted) => *muted,
                command => return command,
            };
        }
    }

    /// The tracking of the command, if its client has CLIENT TRACKING on.
    #[inline]
    pub(in crate::resp) fn tracked(&self) -> Option<&Tracked> {
        let unmuted = match self {
            Self::Muted(step) => step,
            step => step,
        };
        match unmuted {
            Self::Tracked(tracked) => Some(&tracked.1),
            _ => None,
        }
    }

    /// Whether a run executes this step and the next one as one update. Their replies are short, so they fit into it.
    #[inline]
    pub(in crate::resp) fn merges_with(&self, next: &Self) -> bool {
        let has_short_reply = |call: &Call| {
            call.is_expiry()
                || call.usually_changes() && !call.command().get(0).eq_ignore_ascii_case(b"set")
        };
        match (self, next) {
            (Self::Call(key, call, caller), Self::Call(next_key, next_call, next_caller)) => {
                key.hash() == next_key.hash()
                    && key == next_key
                    && caller.protocol == next_caller.protocol
                    && has_short_reply(call)
                    && has_short_reply(next_call)
            }
            _ => false,
        }
    }

    /// Whether later commands on other keys may start while this step waits for a read or a write of its key. Writes that wait
    /// for a write are better executed together.
    pub(in crate::resp) fn may_be_overtaken(&self, awaits_write: bool) -> bool {
        match self {
            Self::Plain(_, command, _) => !awaits_write || !command.op().is_write(),
            Self::Call(_, call, _) => !awaits_write || !call.is_write || call.is_expiry(),
            Self::Delete(_) => !awaits_write,
            _ => false,
        }
    }

    /// Returns the parts of this step if it is a `Call` that may change its key. If such calls on one key follow each
    /// other, they are executed as one atomic update.
    pub(in crate::resp) const fn change(&self) -> Option<(&Key, &Call, Caller)> {
        match self {
            Self::Call(key, call, caller) if call.is_write => Some((key, call, *caller)),
            _ => None,
        }
    }

    /// Executes the command. Rare commands are boxed, so that the futures of a Get and a Set are small.
    pub(in crate::resp) async fn run(self, requests: Requests) -> Reply {
        match self {
            Self::Plain(key, command, form) => requests.plain(key, command, form).await,
            Self::Call(key, call, caller) if call.is_write => {
                let function = Arc::new(KeyFunction::single(call, caller));
                requests.change(key, function).await
            }
            other => Box::pin(other.run_rare(requests)).await,
        }
    }

    async fn run_rare(self, requests: Requests) -> Reply {
        match self {
            Self::Answer(reply) => reply,
            Self::Plain(key, command, form) => requests.plain(key, command, form).await,
            Self::Delete(key) => requests.delete_one(key).await,
            Self::Call(key, call, caller) if call.is_write => {
                let function = Arc::new(KeyFunction::single(call, caller));
                requests.change(key, function).await
            }
            Self::Call(key, call, caller) => {
                requests.read(key, KeyFunction::single(call, caller)).await
            }
            Self::Each(database, keys, caller) => requests.ask_many(database, keys, caller).await,
            Self::Ask(database, question) => {
                let keyspace = &requests.route.guard.keyspace;
                let reply = requests.ask_for_client(keyspace, database, question).await;
                requests.route.counted(reply)
            }
            Self::Watch(watched) => requests.watch(&watched).await,
            Self::Transaction(transaction) => requests.transact(*transaction).await,
            Self::Script(script, caller) => requests.run_script(script, caller, true).await,
            Self::Block(blocked) => blocked.run(&requests).await,
            Self::Task(task) => task.await,
            Self::Tracked(tracked) => tracked.0.run_tracked(requests, tracked.1).await,
            Self::Muted(step) => step.run_muted(requests).await,
        }
    }

    fn run_muted(self, requests: Requests) -> BoxFuture<Reply> {
        Box::pin(async move {
            requests.run_step(self).await;
            NOTHING
        })
    }

    fn run_tracked(self, requests: Requests, tracked: Tracked) -> BoxFuture<Reply> {
        Box::pin(async move {
            let reply = self
                .run_rare(requests.tracked_by(Some(tracked.clone())))
                .await;
            // The connection reads the remaining values of a large MGET without this step.
            if let Reply::Begun(begun) = &reply {
                let (_, _, rest) = &**begun;
                for name in &rest.names {
                    tracked
                        .watch(&Key::new(rest.database.stored(name.clone())))
                        .await;
                }
            }
            reply
        })
    }

    /// Whether a client may keep a local copy of what the command returns. `None` if the command uses no key.
    pub(in crate::resp) fn is_cacheable(&self) -> Option<bool> {
        Some(match self {
            Self::Plain(_, command, _) => !command.op().is_write(),
            Self::Call(_, call, _) => !call.is_write,
            Self::Each(_, keys, _) => matches!(keys, Keys::Get(_) | Keys::Exist(_)),
            Self::Transaction(transaction) => transaction.items.iter().any(Item::may_read),
            Self::Script(..) => true,
            Self::Delete(_) => false,
            Self::Answer(_)
            | Self::Ask(..)
            | Self::Watch(_)
            | Self::Block(_)
            | Self::Task(_)
            | Self::Tracked(_)
            | Self::Muted(_) => return None,
        })
    }
}

impl Requests {
    /// Executes a script. With `may_be_update`, a script that declares one key is first tried as a request on that key.
    pub(super) async fn run_script(
        &self,
        script: Box<ScriptStep>,
        caller: Caller,
        may_be_update: bool,
    ) -> Reply {
        if let Err(reply) = self.find_script(&script).await {
            return reply;
        }
        // The script may have been killed in the failed transaction of its pipeline.
        if let Err(reply) = script.begin_commit() {
            return reply;
        }
        if may_be_update && let Some((key, call)) = script.call() {
            let (key, function) = (key.clone(), KeyFunction::single(call, caller));
            let reply = if !function.is_write() {
                self.read(key, function).await
            } else {
                self.change(key, Arc::new(function)).await
            };
            if !Fault::MoreKeys.is_in(&reply) {
                return reply;
            }
        }
        let transaction = ClientTransaction {
            items: vec![Item::Script(script)],
            watched: Vec::new(),
            is_exec: false,
            caller,
        };
        self.with_new_deadline().transact(transaction).await
    }

    /// Executes one request. Reserves memory for a large value in the reply. If no memory is available, the connection
    /// reads the value again after it has written all earlier replies.
    async fn plain(&self, key: Key, command: Command, form: Form) -> Reply {
        let again = matches!(command, Command::Get).then(|| key.clone());
        let reply = match self.ask(key, command).await {
            Ok(done) => form.reply(done),
            Err(refusal) => return refused(&refusal),
        };
        match again {
            // A connection holds one fetched string at a time.
            Some(key)
                if matches!(reply, Reply::Streamed(_))
                    && self.is_ahead()
                    && !self.route.is_owner(&key) =>
            {
                Reply::Deferred(Box::new((key, 0)))
            }
            Some(key) => self.route.reserve(reply, &key),
            None => reply,
        }
    }

    async fn delete_one(&self, key: Key) -> Reply {
        self.delete(key)
            .await
            .map_or_else(|refusal| refused(&refusal), |done| Form::Found.reply(done))
    }

    /// Executes consecutive commands on one key as one atomic update. Returns an array with the reply to each, or a
    /// null array if the commands are a transaction whose watched key has changed.
    pub(in crate::resp) async fn change_together(
        &self,
        key: Key,
        function: Arc<KeyFunction>,
    ) -> Reply {
        let count = function.calls.len();
        let notified = self.notified(&key, &function);
        match self.ask(key, update_of(function)).await {
            Ok(done) => match self.reply_of_update(done, notified) {
                // The watched key has changed.
                Reply::Encoded(replies) if replies.is_empty() => Reply::NullArray,
                Reply::Encoded(replies) => Reply::Array(split_replies(replies)),
                reply => reply,
            },
            Err(refusal) => Reply::Array(vec![refused(&refusal); count]),
        }
    }

    /// Executes consecutive commands of a pipeline on one key as one atomic update. If their replies are too large for
    /// one update, further updates execute the remaining commands.
    pub(in crate::resp) async fn change_pipeline(
        mut self,
        key: Key,
        function: KeyFunction,
    ) -> Reply {
        let (mut function, mut replies) = (Arc::new(function), Vec::new());
        loop {
            let next = self.change_together(key.clone(), Arc::clone(&function));
            let Reply::Array(next) = next.await else {
                return Reply::Array(replies);
            };
            if next.len() > 1 && Fault::OutOfMemory.is_in(&next[0]) {
                replies.extend(Box::pin(self.change_each(&key, &function)).await);
                return Reply::Array(replies);
            }
            let is_executed = |reply: &&Reply| !Fault::LargeReplies.is_in(reply);
            let executed = next.iter().take_while(is_executed).count();
            replies.extend(next.into_iter().take(executed));
            if executed == 0 || executed >= function.calls.len() {
                return Reply::Array(replies);
            }
            function = Arc::new(KeyFunction {
                calls: function.calls[executed..].into(),
                ..KeyFunction::clone(&function)
            });
            self = self.with_new_deadline();
        }
    }

    /// Executes each command as an update of its own, so that owners without room reject only those that need more.
    async fn change_each(&self, key: &Key, function: &KeyFunction) -> Vec<Reply> {
        let mut replies = Vec::with_capacity(function.calls.len());
        for call in &function.calls {
            let single = Arc::new(KeyFunction::single(call.clone(), function.caller));
            replies.push(self.with_new_deadline().change(key.clone(), single).await);
        }
        replies
    }
}

/// A step that only replies with this error, in the format of Redis.
pub(in crate::resp) fn answer(refusal: impl Into<ApiError>) -> Step {
    Step::Answer(refused(&refusal.into()))
}
