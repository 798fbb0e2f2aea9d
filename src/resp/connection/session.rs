//! The state of a connection: protocol, database, user, transaction. It determines what a command means.

mod copies;
mod monitoring;
mod pushes;
mod queue;
mod redirections;
mod replies;
mod subscribers;

use std::{
    collections::{BTreeMap, HashSet, VecDeque},
    sync::Arc,
};

use bytes::Bytes;

use self::{
    copies::Writes,
    queue::{Effect, Queue, QueueMemory},
};
use crate::{
    clock::Monotonic,
    config::{Isolation, Reads},
    frontend::ApiError,
    key::{Database, Key},
    resp::{
        Port,
        clients::{
            ConnectedClient, PortKind, Socket,
            identity::{Identity, is_allowed_unauthenticated},
        },
        commands::{
            call::{Call, ReplyLimit},
            command::{
                BlockingCall, ChannelCommand, Credentials, HelloOption, ParsedCommand, Plain,
                Question, ReplyMode, SessionCommand,
            },
            entry::Caller,
            plain::plain,
            table::{self, CommandId},
        },
        discovery::Routes,
        execute::{
            blocking::Blocked,
            errors::refused,
            node_commands,
            requests::{Form, key_of, request_of},
            scripts::ScriptStep,
            step::{Step, answer},
            transaction_limits::WATCHED_MAX,
            transactions::{ClientTransaction, Item, Watched},
        },
        push::tracking::Tracking,
        wire::{
            fault::Fault,
            parser::Arguments,
            reply::{OK, Protocol, Reply},
        },
    },
    security::Denied,
    telemetry::Op,
};

pub(in crate::resp) struct Session {
    port: Arc<Port>,
    identity: Identity,
    pub(in crate::resp) client: ConnectedClient,
    pub(in crate::resp) protocol: Protocol,
    pub(super) database: Database,
    /// The protocol and database before a transaction that changes them. They apply again if the transaction is not
    /// executed. Until that is known, no further command is parsed.
    before: Option<(Protocol, Database)>,
    /// The commands of a transaction in progress that only reads. If its values or replies are too large for a transaction,
    /// they are executed like a pipeline. Until that is known, no further command is parsed.
    attempted: Option<Vec<Arguments>>,
    /// The command that was parsed last.
    pub(in crate::resp) last_command: CommandId,
    /// Whether any client was in MONITOR mode when the current batch began.
    is_monitored: bool,
    queue: Option<Queue>,
    /// The number of transactions so far, and a key of the last one. The commands of successive transactions take turns.
    executed: (usize, Vec<u8>),
    /// The keys that the client watches, indexed by the stored key, which includes the database.
    watched: BTreeMap<Bytes, Watched>,
    /// Remaining commands of a transaction that are executed independently, like a pipeline (see `is_pipeline`). They
    /// start before any further command from the client.
    pipeline: VecDeque<(Arguments, ParsedCommand)>,
    /// Counts the memory of `pipeline`.
    pipeline_memory: Option<QueueMemory>,
    /// Counts the memory of a large transaction in progress. Until its reply is known, no further command is parsed.
    transaction_memory: Option<QueueMemory>,
    /// Settings that commands need, such as the protocol and the script timeout. They are computed once for each batch
    /// of commands that are parsed together. `None` until a command of the batch needs them.
    caller: Option<Caller>,
    writes: Writes,
    /// Set while CLIENT TRACKING is on.
    tracking: Option<Tracking>,
    /// Whether the client has subscriptions or tracks keys. Its commands then need further checks.
    receives_pushes: bool,
    /// What CLIENT REPLY has set for the next command.
    replies: ReplyMode,
    /// Whether the command that was parsed last gets no reply.
    is_muted: bool,
    /// Whether the client has sent READONLY, as cluster clients do to a replica. It can still write.
    is_read_only: bool,
    /// Whether the node is stopping, and sends this cluster client to another node.
    is_redirecting: bool,
    /// The primaries of the hash slots, for a client of the cluster port with `cluster.key_hash: redis`.
    routes: Option<Arc<Routes>>,
    /// Whether the client has sent ALLKEYS.
    pub(super) serves_all_keys: bool,
    /// The time that the client has set with DEADLINE.
    pub(super) deadline: Option<Monotonic>,
    /// The value of [`Routes::losses`] that the client knows.
    known_losses: Option<u64>,
    /// Whether the client should be made to ask for the slots again, and whether the next command may be used for that.
    pub(super) has_unreported_loss: bool,
    pub(super) may_report_loss: bool,
    /// Applies unless the user has a setting.
    pub(super) reads: Reads,
    /// Whether the last command must start before the next one is parsed, because it changes what that one means.
    pub(in crate::resp) ends_batch: bool,
    /// The value of `Accounts::changes` for which the subscriptions and the tracking were checked.
    pushes_authorized: u64,
    /// The client has sent QUIT, or has lost the permission to receive its pushes.
    pub(in crate::resp) is_over: bool,
}

impl Session {
    pub(in crate::resp) fn new(
        port: Arc<Port>,
        socket: Option<Socket>,
        is_certified: bool,
    ) -> Self {
        Self {
            client: port.clients.connect(&port.guard, socket),
            identity: Identity::new(&port.guard, is_certified),
            reads: port.guard.limits.resp_reads,
            port,
            protocol: Protocol::default(),
            database: Database::DEFAULT,
            before: None,
            attempted: None,
            last_command: CommandId::NONE,
            is_monitored: false,
            queue: None,
            executed: (0, Vec::new()),
            watched: BTreeMap::new(),
            pipeline: VecDeque::new(),
            pipeline_memory: None,
            transaction_memory: None,
            caller: None,
            writes: Writes::default(),
            tracking: None,
            receives_pushes: false,
            replies: ReplyMode::On,
            is_muted: false,
            is_read_only: false,
            is_redirecting: false,
            routes: None,
            serves_all_keys: false,
            deadline: None,
            known_losses: None,
            has_unreported_loss: false,
            may_report_loss: false,
            ends_batch: false,
            pushes_authorized: 0,
            is_over: false,
        }
    }

    /// Begins a batch of commands that are parsed together.
    pub(in crate::resp) fn begin_batch(&mut self) {
        self.caller = None;
        self.is_monitored = self.port.monitoring.monitors.any();
        if self.client.port_kind() == PortKind::Cluster && !self.serves_all_keys {
            self.follow_routes();
        }
        if std::mem::take(&mut self.ends_batch) {
            self.receives_pushes = self.tracking.is_some() || self.client.is_subscribed();
        }
    }

    /// The next command of a transaction that is executed like a pipeline. Call this before parsing further input.
    pub(in crate::resp) fn next_queued(&mut self) -> Option<Step> {
        let (command, parsed) = self.pipeline.pop_front()?;
        if self.pipeline.is_empty() {
            (self.pipeline, self.pipeline_memory) = Default::default();
        }
        // The commands of a transaction keep no order among each other.
        self.last_command = CommandId::EXEC;
        let step = self.step(plain(&command).unwrap_or(parsed));
        Some(if self.is_muted {
            replies::muted(step)
        } else {
            step
        })
    }

    /// Parses a command that has arrived.
    pub(in crate::resp) fn take(&mut self, command: &Arguments) -> Step {
        let parsed = match (&self.queue, plain(command)) {
            (None, Some(parsed)) => {
                self.last_command = CommandId::of_plain(command.get(0));
                parsed
            }
            _ => table::parse_with_id(command, &mut self.last_command)
                .unwrap_or_else(ParsedCommand::Fault),
        };
        if self.is_monitored {
            self.show_to_monitors(command);
        }
        if self.may_push() || self.is_muted || self.may_redirect(&parsed, command) {
            return self.take_unusual(parsed, command);
        }
        self.take_parsed(parsed, command)
    }

    /// Handles a command that the parser has skipped, for example because it is too large.
    pub(in crate::resp) fn refuse(&mut self, fault: Fault) -> Step {
        self.take_unusual(ParsedCommand::Fault(fault), &Arguments::default())
    }

    fn take_parsed(&mut self, parsed: ParsedCommand, command: &Arguments) -> Step {
        if let Some(denied) = self.identity.unauthenticated(&self.port.guard.accounts)
            && !is_allowed_unauthenticated(&parsed)
        {
            return self.deny(denied);
        }
        let parsed = match (&self.queue, parsed) {
            (Some(_), parsed @ ParsedCommand::Block(_)) => parsed.without_blocking(),
            (_, parsed) => parsed,
        };
        let denied = (self.queue.as_ref()).and_then(|_| self.authorize_queued(&parsed).err());
        let Some(queue) = &mut self.queue else {
            return self.step(parsed);
        };
        if let Some(denied) = denied {
            queue.is_aborted = true;
            return answer(denied);
        }
        queue.has_tracking |= matches!(parsed, ParsedCommand::Session(SessionCommand::Tracking(_)));
        match parsed {
            ParsedCommand::Session(
                SessionCommand::Multi
                | SessionCommand::Exec
                | SessionCommand::Discard
                | SessionCommand::Watch(_)
                | SessionCommand::Reset
                | SessionCommand::Quit,
            )
            | ParsedCommand::Fault(Fault::ExecCount) => self.step(parsed),
            ParsedCommand::Fault(fault) if fault.aborts_transaction() => {
                queue.is_aborted = true;
                Step::Answer(fault.into())
            }
            _ => {
                let parsed = match parsed {
                    ParsedCommand::Session(
                        SessionCommand::Subscribe(_) | SessionCommand::Unsubscribe(..),
                    ) => ParsedCommand::Fault(Fault::Other(
                        "ERR shard-cache: a transaction cannot subscribe or unsubscribe",
                    )),
                    ParsedCommand::Session(SessionCommand::SetReplies(_)) => ParsedCommand::Fault(
                        Fault::Other("ERR shard-cache: a transaction cannot use CLIENT REPLY"),
                    ),
                    ParsedCommand::Session(SessionCommand::Monitoring(it)) if it.is_monitor() => {
                        ParsedCommand::Fault(Fault::Other(
                            "ERR MONITOR isn't allowed for DENY BLOCKING client",
                        ))
                    }
                    parsed => parsed,
                };
                let queued = queue.push(command, parsed, &self.port);
                Step::Answer(queued.map_or_else(Into::into, |()| Reply::Status("QUEUED")))
            }
        }
    }

    /// Checks the permissions of a command in MULTI, so that a transaction with a forbidden command changes nothing.
    fn authorize_queued(&self, parsed: &ParsedCommand) -> Result<(), ApiError> {
        let (guard, access) = (&self.port.guard, self.identity.access());
        if access.user_name().is_none() {
            return Ok(());
        }
        (self.identity.authorize(self.database, parsed)).map_err(|it| guard.refused(it))?;
        let (names, is_write) = match parsed {
            ParsedCommand::Call(call) => (call.keys(), call.is_write),
            ParsedCommand::Script(call) => (&call.keys[..], !call.is_read_only),
            _ => return Ok(()),
        };
        let op = if is_write { Op::Update } else { Op::Get };
        names.iter().try_for_each(|name| {
            guard.check_key(access, op, &Key::new(self.database.stored(name.clone())))
        })
    }

    fn deny(&self, denied: Denied) -> Step {
        answer(self.port.guard.refused(denied))
    }

    fn step(&mut self, parsed: ParsedCommand) -> Step {
        if let Err(denied) = self.identity.authorize(self.database, &parsed) {
            return self.deny(denied);
        }
        if parsed.is_refused_while_loading()
            && let Err(unavailable) = self.port.guard.coordinator.check_serving()
        {
            return answer(unavailable);
        }
        self.note_write(&parsed);
        match parsed {
            ParsedCommand::Plain(name, plain) => self.plain(name, plain),
            ParsedCommand::Call(call) => self.call(call).unwrap_or_else(answer),
            ParsedCommand::Block(blocking) => self.block(*blocking).unwrap_or_else(answer),
            ParsedCommand::Each(keys) => Step::Each(self.database, keys, self.next_caller()),
            ParsedCommand::Cluster(Question::Copies {
                replicas, timeout, ..
            }) => {
                if self.last_command == CommandId::EXEC {
                    self.count_copies(replicas)
                } else {
                    self.wait_for_copies(replicas, timeout)
                }
            }
            ParsedCommand::Cluster(question) => {
                // Later commands depend on the setting when they are parsed.
                self.ends_batch |= matches!(question, Question::SetEvents(_));
                self.partial_pubsub(&question)
                    .unwrap_or(Step::Ask(self.database, question))
            }
            ParsedCommand::Node(question) => Step::Answer(node_commands::answer(
                &self.port,
                Some(&self.client),
                question,
            )),
            ParsedCommand::Discovery(it) => Step::Answer(crate::resp::discovery::answer(
                it,
                &self.port,
                &self.client,
                self.serves_all_keys,
            )),
            ParsedCommand::Session(command) => self.session_command(command),
            ParsedCommand::Script(call) => {
                let access = self.identity.access().clone();
                let caller = self.next_caller();
                ScriptStep::new(&self.port, *call, self.database, access)
                    .map_or_else(answer, |script| Step::Script(Box::new(script), caller))
            }
            ParsedCommand::Fault(fault) => {
                // EXEC with a wrong number of arguments discards the transaction. It unwatches all keys even outside a
                // transaction.
                if matches!(fault, Fault::ExecCount) {
                    (self.queue, self.watched) = (None, BTreeMap::new());
                }
                Step::Answer(fault.into())
            }
        }
    }

    /// Converts a key name in the selected database to the stored key.
    fn key(&self, name: Bytes, op: Op) -> Result<Key, ApiError> {
        self.key_in(self.database, name, op)
    }

    /// Converts a key name in `database` to the stored key. Fails if the name is too long or the user may not access it.
    fn key_in(&self, database: Database, name: Bytes, op: Op) -> Result<Key, ApiError> {
        let guard = &self.port.guard;
        let key = key_of(&guard.limits, database, name)?;
        guard.check_key(self.identity.access(), op, &key)?;
        Ok(key)
    }

    fn plain(&self, name: Bytes, plain: Plain) -> Step {
        let is_deletion = matches!(plain, Plain::Delete);
        let guard = &self.port.guard;
        let (command, form) = request_of(plain, || guard.clock.system_millis());
        match self.key(name, command.op()) {
            Ok(key) if is_deletion => Step::Delete(key),
            Ok(key) => Step::Plain(key, command, form),
            // A key that is too long cannot have a value.
            Err(ApiError::Invalid(_)) if form == Form::Found => Step::Answer(Reply::flag(false)),
            Err(refusal) => answer(refusal),
        }
    }

    fn call(&mut self, call: Call) -> Result<Step, ApiError> {
        if let Some(name) = call.single_key() {
            let op = if call.is_write { Op::Update } else { Op::Get };
            let key = self.key(name.clone(), op)?;
            return Ok(Step::Call(key, call, self.next_caller()));
        }
        let transaction = ClientTransaction {
            items: vec![self.item(call)?],
            watched: Vec::new(),
            is_exec: false,
            caller: self.next_caller(),
        };
        Ok(Step::Transaction(Box::new(transaction)))
    }

    fn block(&mut self, blocking: BlockingCall) -> Result<Step, ApiError> {
        let sources = blocking.sources.into_iter();
        let attempts = sources.map(|source| Ok((self.keys(&source.take)?, source)));
        Ok(Step::Block(Box::new(Blocked {
            attempts: attempts.collect::<Result<_, ApiError>>()?,
            timeout: blocking.timeout,
            streams: blocking.streams,
            copies: None,
            is_muted: false,
            caller: self.next_caller(),
            port: Arc::clone(&self.port),
            client: Arc::clone(&self.client),
        })))
    }

    /// Settings of this client and node for the next command, with a new random seed.
    pub(super) fn next_caller(&mut self) -> Caller {
        let port = &self.port;
        let caller = self.caller.get_or_insert_with(|| port.caller());
        caller.seed = caller.seed.wrapping_add(1);
        caller.protocol = self.protocol;
        *caller
    }

    /// Converts a command to an item of a transaction. Fails if one of its keys is too long or not permitted.
    fn item(&self, call: Call) -> Result<Item, ApiError> {
        Ok(Item::Call(self.keys(&call)?, call))
    }

    fn keys(&self, call: &Call) -> Result<Vec<Key>, ApiError> {
        let op = if call.is_write { Op::Update } else { Op::Get };
        let names = call.keys_in(self.database);
        names
            .map(|(database, name)| self.key_in(database, name.clone(), op))
            .collect()
    }

    fn session_command(&mut self, command: SessionCommand) -> Step {
        let reply = match command {
            SessionCommand::Authenticate(credentials) => self
                .authenticate(credentials)
                .map_or_else(Into::into, |()| OK),
            SessionCommand::Hello { protocol, options } => self.greet(protocol, options),
            SessionCommand::Select(database) => {
                self.database = database;
                OK
            }
            SessionCommand::SetName(name) => {
                self.client.profile.labels().name = name;
                OK
            }
            SessionCommand::Name => match self.client.profile.labels().name.as_str() {
                "" => Reply::Null,
                name => Reply::text(name),
            },
            SessionCommand::Monitoring(command) => self.monitoring_command(*command),
            SessionCommand::Id => Reply::Integer(self.client.id),
            SessionCommand::User => Reply::text(self.client.profile.labels().user()),
            SessionCommand::SetReplies(mode) => self.set_replies(mode),
            SessionCommand::SetReadOnly(is_read_only) => {
                self.is_read_only = is_read_only;
                OK
            }
            SessionCommand::Ignored => OK,
            SessionCommand::Backup(it) => {
                return self.step(ParsedCommand::Cluster(Question::Backup(it)));
            }
            SessionCommand::AllKeys => {
                (self.serves_all_keys, self.routes) = (true, None);
                (self.is_redirecting, self.has_unreported_loss) = (false, false);
                OK
            }
            SessionCommand::Deadline(time) => {
                let guard = &self.port.guard;
                self.deadline = Some(guard.clock.monotonic() + time);
                Reply::Integer((time + guard.limits.max_request_timeout).as_millis() as i64)
            }
            SessionCommand::Multi if self.queue.is_some() => Fault::Nested.into(),
            SessionCommand::Multi => {
                self.queue = Some(Queue::default());
                OK
            }
            SessionCommand::Exec => return self.execute(),
            SessionCommand::Discard => match self.queue.take() {
                None => Fault::NoMulti("DISCARD").into(),
                Some(_) => {
                    self.watched.clear();
                    OK
                }
            },
            SessionCommand::Watch(_) if self.queue.is_some() => Fault::WatchInMulti.into(),
            SessionCommand::Watch(names) => return self.watch(names).unwrap_or_else(answer),
            SessionCommand::Unwatch => {
                self.watched.clear();
                OK
            }
            SessionCommand::Subscribe(topics) => return self.subscribe(topics),
            SessionCommand::Unsubscribe(kind, names) => return self.unsubscribe(kind, names),
            SessionCommand::Tracking(command) => return self.track(command),
            SessionCommand::Unblock(id, reply) => Reply::flag(
                self.port
                    .clients
                    .find(id)
                    .is_some_and(|it| it.unblock(reply)),
            ),
            SessionCommand::Reset => return self.reset(),
            SessionCommand::Quit => {
                self.is_over = true;
                OK
            }
        };
        Step::Answer(reply)
    }

    fn authenticate(&mut self, credentials: Credentials) -> Result<(), Fault> {
        self.identity.authenticate(&self.port.guard, credentials)?;
        self.client.profile.labels().user = self.identity.access().user_name().map(str::to_owned);
        Ok(())
    }

    /// Executes RESET.
    fn reset(&mut self) -> Step {
        self.identity = Identity::new(&self.port.guard, self.identity.is_certified());
        (self.protocol, self.database, self.is_read_only) = Default::default();
        (self.queue, self.watched) = Default::default();
        self.deadline = None;
        self.client.profile.reset();
        self.set_replies(ReplyMode::On);
        self.end_pushes();
        self.client.set_protocol(self.protocol);
        Step::Answer(Reply::Status("RESET"))
    }

    /// Executes HELLO.
    fn greet(
        &mut self,
        protocol: Option<Protocol>,
        options: Vec<Result<HelloOption, Fault>>,
    ) -> Reply {
        for option in options {
            let done = option.and_then(|option| match option {
                HelloOption::Authenticate(credentials) => self.authenticate(credentials),
                HelloOption::SetName(name) => {
                    self.client.profile.labels().name = name;
                    Ok(())
                }
            });
            if let Err(fault) = done {
                return fault.into();
            }
        }
        if let Some(denied) = self.identity.unauthenticated(&self.port.guard.accounts) {
            return refused(&self.port.guard.refused(denied));
        }
        self.protocol = protocol.unwrap_or(self.protocol);
        self.client.set_protocol(self.protocol);
        node_commands::hello(self.protocol, &self.port, &self.client)
    }

    fn watch(&mut self, names: Vec<Bytes>) -> Result<Step, ApiError> {
        if self.watched.len() + names.len() > WATCHED_MAX {
            return Ok(Step::Answer(Reply::error(format!(
                "ERR shard-cache: a connection can watch at most {WATCHED_MAX} keys"
            ))));
        }
        let mut added = Vec::with_capacity(names.len());
        for name in names {
            let key = self.key(name, Op::Get)?;
            let watched = self.watched.entry(key.bytes().clone());
            added.push(watched.or_insert_with(|| Watched::new(key)).clone());
        }
        Ok(Step::Watch(added))
    }

    /// Executes the commands of a transaction. With `Isolation::PerKey`, they are executed like a pipeline if no key is
    /// watched and no key appears twice. So are reads, or deletes, with more keys than a transaction can have.
    fn execute(&mut self) -> Step {
        let Some(queue) = self.queue.take() else {
            return Step::Answer(Fault::NoMulti("EXEC").into());
        };
        let watched: Vec<_> = std::mem::take(&mut self.watched).into_values().collect();
        if queue.is_aborted {
            return Step::Answer(Fault::Aborted.into());
        }
        self.note_executed(&queue);
        let may_be_pipeline = watched.is_empty() && self.tracking.is_none() && !queue.has_tracking;
        let is_on_keys = |(_, parsed): &(Arguments, ParsedCommand)| {
            matches!(parsed, ParsedCommand::Call(_) | ParsedCommand::Script(_))
        };
        let is_flush = |(_, parsed): &(Arguments, ParsedCommand)| matches!(parsed, ParsedCommand::Cluster(it) if it.is_flush());
        let is_atomic = queue.commands.iter().any(is_on_keys)
            && (self.port.guard.limits.isolation != Isolation::PerKey
                || queue.commands.iter().any(is_flush));
        let size = self.port.key_budget.check(queue.keys);
        let is_divided = size.is_err() && queue.effect != Effect::Other;
        if may_be_pipeline
            && !queue.is_too_large
            && (is_divided || !is_atomic && is_pipeline(&queue.commands))
        {
            let count = queue.commands.len();
            (self.pipeline, self.pipeline_memory) = (queue.commands, queue.memory);
            return Step::Answer(Reply::ArrayHeader(count));
        }
        if let Err(fault) = size {
            return Step::Answer(fault.into());
        }
        let may_be_divided = may_be_pipeline && is_atomic && queue.effect == Effect::Reads;
        let before = (self.protocol, self.database);
        let mut items = Vec::with_capacity(queue.commands.len());
        let mut limit = ReplyLimit::of_transaction(self.next_caller());
        let mut attempted = Vec::new();
        for (command, parsed) in queue.commands {
            attempted.extend(may_be_divided.then_some(command));
            items.push(match self.queued_item(parsed) {
                Item::Answer(reply) => Item::Answer(limit.execute(|| reply)),
                item => item,
            });
            if limit.is_exceeded() {
                (self.protocol, self.database) = before;
                return Step::Answer(limit.fault().into());
            }
        }
        if before != (self.protocol, self.database) {
            self.before = Some(before);
        }
        self.attempted = Some(attempted).filter(|it| !it.is_empty());
        self.transaction_memory = queue.memory.filter(|it| it.share.is_large());
        Step::Transaction(Box::new(ClientTransaction {
            items,
            watched,
            is_exec: true,
            caller: self.next_caller(),
        }))
    }

    fn queued_item(&mut self, parsed: ParsedCommand) -> Item {
        self.note_write(&parsed);
        match parsed {
            ParsedCommand::Call(call) => match self
                .identity
                .authorize(self.database, &ParsedCommand::Call(call.clone()))
            {
                Ok(()) => self
                    .item(call)
                    .unwrap_or_else(|refusal| Item::Answer(refused(&refusal))),
                Err(denied) => Item::Answer(refused(&self.port.guard.refused(denied))),
            },
            parsed => match self.step(parsed) {
                Step::Answer(reply) => Item::Answer(reply),
                // CLIENT TRACKING has taken effect. A transaction does not wait for the confirmation of other nodes.
                Step::Task(_) => Item::Answer(OK),
                Step::Ask(database, question) => Item::Ask(database, question),
                Step::Script(script, _) => Item::Script(script),
                _ => Item::Answer(Fault::Syntax.into()),
            },
        }
    }

    /// Whether the next read may use the node's own copy. Reads after WATCH may not.
    #[inline]
    pub(super) fn reads_locally(&self) -> bool {
        self.identity.access().read_mode().unwrap_or(self.reads) == Reads::Local
            && !self.is_watching()
    }

    pub(in crate::resp) fn is_watching(&self) -> bool {
        !self.watched.is_empty()
    }

    /// Whether the next command cannot be parsed until the reply to a transaction is known.
    pub(in crate::resp) const fn is_undecided(&self) -> bool {
        self.before.is_some() || self.attempted.is_some() || self.transaction_memory.is_some()
    }

    /// Ends a transaction with this reply, and returns the reply for the client. Restores the protocol and the database if
    /// the transaction was not executed.
    pub(in crate::resp) fn decide(&mut self, reply: Reply) -> Reply {
        let (is_executed, memory) = (
            matches!(reply, Reply::Array(_)),
            self.transaction_memory.take(),
        );
        if let Some(before) = self.before.take().filter(|_| !is_executed) {
            (self.protocol, self.database) = before;
            self.client.set_protocol(self.protocol);
        }
        let Some(commands) = self
            .attempted
            .take()
            .filter(|_| Fault::is_size_of_transaction(&reply))
        else {
            return reply;
        };
        let parse = |command| {
            let parsed = table::parse(&command)
                .map_or_else(ParsedCommand::Fault, ParsedCommand::without_blocking);
            (command, parsed)
        };
        self.pipeline = commands.into_iter().map(parse).collect();
        self.pipeline_memory = memory;
        Reply::ArrayHeader(self.pipeline.len())
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.end_pushes();
    }
}

/// Whether the commands of a transaction without watched keys can be executed like a pipeline, which is faster. They
/// can if no two commands share a key, if the transaction need only be atomic for each key. Messages must be
/// published after all changes.
fn is_pipeline(commands: &VecDeque<(Arguments, ParsedCommand)>) -> bool {
    let is_publish = |(_, parsed): &(Arguments, ParsedCommand)| {
        matches!(
            parsed,
            ParsedCommand::Cluster(Question::Channels(ChannelCommand::Publish(..)))
        )
    };
    if !commands
        .iter()
        .skip_while(|it| !is_publish(it))
        .all(is_publish)
    {
        return false;
    }
    let mut seen = HashSet::new();
    let mut keys = commands.iter().flat_map(|(_, parsed)| match parsed {
        ParsedCommand::Call(call) => call.keys(),
        ParsedCommand::Script(script) => &script.keys,
        _ => &[],
    });
    keys.all(|key| seen.insert(key))
}
