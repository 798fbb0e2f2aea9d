//! Executes the commands that scripts call.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;

use super::{answers::Answers, kill::KillState, work::ScriptWork};
use crate::{
    event::Event,
    frontend::ApiError,
    key::{Database, Key},
    notifications::Topic,
    overload::scratch::Reservation,
    resp::{
        Port,
        clients::identity::authorize_question,
        commands::{
            call::Call,
            command::{About, ChannelCommand, ParsedCommand, Question, SessionCommand},
            entry::{Context, Entry},
            full_store::ScriptWrites,
            table,
        },
        execute::{
            errors::refused,
            node_commands, pending_keys,
            requests::key_of,
            transaction_limits::{KEY_BYTES, MESSAGE_BYTES_MAX},
            workspace::Workspace,
        },
        scripts::lua::Host,
        wire::{
            fault::Fault,
            parser::Arguments,
            reply::{OK, Reply},
            subcommand::has_count,
        },
    },
    security::Access,
    telemetry::Op,
};

/// A larger workspace is reserved as temporary memory.
const LARGE_WORKSPACE_BYTES: usize = 1 << 20;

/// What the commands and scripts of a transaction share.
pub(in crate::resp) struct TransactionState {
    pub(in crate::resp) workspace: Workspace,
    pub(in crate::resp) answers: Answers,
    /// The owners' replies to the transaction's own commands on all keys, by the place of the command.
    pub(in crate::resp) cluster_replies: BTreeMap<usize, Reply>,
    /// The messages to publish after the changes are stored, and their size.
    pub(in crate::resp) messages: Vec<ChannelCommand>,
    pub(in crate::resp) message_bytes: usize,
    /// The keyspace events of all transactions of the last run.
    pub(in crate::resp) events: Vec<(Key, Event)>,
    /// The estimated run time of all scripts of the transaction, including repeated runs.
    pub(in crate::resp) work: ScriptWork,
    /// Whether SCRIPT KILL can stop the scripts. The single-owner path ends too soon for that.
    pub(in crate::resp) is_killable: bool,
    reservation: Reservation,
}

impl TransactionState {
    /// Reserves the memory of a large workspace, with a half more for the overhead of the allocator.
    pub(in crate::resp) fn reserve_memory(&mut self) {
        let bytes = self.workspace.bytes();
        let bytes = bytes + bytes / 2 + self.workspace.len() * KEY_BYTES;
        if bytes > LARGE_WORKSPACE_BYTES {
            self.reservation.raise_to(bytes);
        }
    }

    pub(in crate::resp) fn new(context: Context) -> Self {
        Self {
            workspace: Workspace::new(context),
            answers: Answers::default(),
            cluster_replies: BTreeMap::new(),
            messages: Vec::new(),
            message_bytes: 0,
            events: Vec::new(),
            work: ScriptWork::new(&context.caller),
            is_killable: false,
            reservation: Reservation::default(),
        }
    }

    /// Prepares for asking all questions again. The earlier runs no longer count towards the limits.
    pub(in crate::resp) fn forget_answers(&mut self) {
        (self.answers, self.work) = (Answers::default(), self.work.of_next_script());
        self.cluster_replies.clear();
        self.workspace.refund();
        self.workspace.reset();
    }

    /// Whether the last run has needed keys or replies that had not been read.
    pub(in crate::resp) fn has_missing(&self) -> bool {
        self.workspace.has_missing() || self.answers.has_missing()
    }
}

/// Parses a command that a script calls. As in Redis, some error texts differ from those for a command from a client.
fn parse_in_script(command: &Arguments, is_read_only: bool) -> Result<ParsedCommand, Fault> {
    const UNKNOWN: Fault = Fault::Other("ERR Unknown Redis command called from script");
    const COUNT: Fault = Fault::Other("ERR Wrong number of args calling Redis command from script");
    const READ_ONLY: Fault =
        Fault::Other("ERR Write commands are not allowed from read-only scripts.");
    let row = table::find(command.get(0)).ok_or(UNKNOWN)?;
    if !has_count(command, row.arity) {
        return Err(COUNT);
    }
    if is_read_only && (row.is_write || matches!(row.name, "publish" | "spublish")) {
        return Err(READ_ONLY);
    }
    match table::parse(command) {
        Err(Fault::UnknownSubcommand { .. }) => Err(UNKNOWN),
        Err(Fault::Count(_)) => Err(COUNT),
        _ if NOT_IN_SCRIPTS.contains(&row.name) => Err(NOT_ALLOWED),
        parsed => parsed.map(ParsedCommand::without_blocking),
    }
}

const NOT_ALLOWED: Fault = Fault::Other("ERR This Redis command is not allowed from script");

/// Executes the commands of a script that uses one key.
pub(super) struct SingleKey {
    pub(super) name: Bytes,
    pub(super) entry: Entry,
    pub(super) is_read_only: bool,
    pub(super) writes: ScriptWrites,
    /// The script called a command that needs more than its declared key. Its result is discarded, and it runs again as
    /// a transaction.
    pub(super) needs_more: bool,
    pub(super) work: ScriptWork,
    /// The seed of `math.random`.
    pub(super) seed: u64,
}

impl Host for SingleKey {
    fn call(&mut self, command: Arguments) -> Reply {
        match parse_in_script(&command, self.is_read_only) {
            Err(fault) => fault.into(),
            Ok(ParsedCommand::Call(mut call)) if call.uses_only(&self.name) => {
                self.writes.adapt(&mut call);
                let reply = call.apply_to_one(&mut self.entry);
                let value_bytes = self.entry.accessed_bytes();
                self.work.note_command(&call, value_bytes, &reply);
                reply
            }
            Ok(ParsedCommand::Node(About::Time)) => {
                node_commands::time(self.entry.now_millis().cast_unsigned())
            }
            Ok(_) => {
                self.needs_more = true;
                Reply::Null
            }
        }
    }

    fn is_over(&self) -> bool {
        self.needs_more || self.work.is_over()
    }

    fn is_overdue(&self) -> bool {
        self.needs_more || self.work.is_overdue()
    }

    fn seed(&self) -> u64 {
        self.seed
    }

    fn memory_bytes_max(&self) -> usize {
        self.work.memory_bytes_max()
    }

    fn note_out_of_memory(&self) {
        self.work.note_out_of_memory();
    }
}

/// Executes the commands of a script that may use any key.
pub(super) struct Keyspace {
    pub(super) port: Arc<Port>,
    pub(super) database: Database,
    pub(super) access: Access,
    pub(super) is_read_only: bool,
    pub(super) writes: ScriptWrites,
    pub(super) state: TransactionState,

    /// Number of RANDOMKEY calls in this run. It is added to the seed, so that they can return different keys.
    pub(super) random_keys: u64,
    /// Whether this run has got a placeholder for a reply.
    pub(super) lacks_answers: bool,
    /// Set on a separate thread, where SCRIPT KILL interrupts the run.
    pub(super) kill_state: Option<KillState>,
    pub(super) work: ScriptWork,
    /// The seed of `math.random`.
    pub(super) seed: u64,
}

impl Keyspace {
    fn apply(&mut self, call: &Call) -> Result<Reply, ApiError> {
        let guard = &self.port.guard;
        let op = if call.is_write { Op::Update } else { Op::Get };
        let keys = call.keys_in(self.database).map(|(database, name)| {
            let key = key_of(&guard.limits, database, name.clone())?;
            guard.check_key(&self.access, op, &key)?;
            Ok(key)
        });
        let keys: Vec<Key> = keys.collect::<Result<_, ApiError>>()?;
        let workspace = &mut self.state.workspace;
        let used_before = workspace.used_keys();
        let (reply, value_bytes) = workspace.apply(&keys, call);
        self.work.note_command(call, value_bytes, &reply);
        self.work.note_keys(workspace.used_keys() - used_before);
        self.state.reserve_memory();
        Ok(reply)
    }

    /// Keeps a message until the script has ended. Returns the number of subscribers that it would reach now.
    fn publish(&mut self, channel: Topic, message: Bytes, command: &Arguments) -> Reply {
        const LARGE: Fault = Fault::Other(
            "ERR shard-cache: the messages of a script can have at most 8 MiB together",
        );
        self.state.message_bytes += command.size() + size_of::<ChannelCommand>();
        if self.state.message_bytes > MESSAGE_BYTES_MAX {
            return LARGE.into();
        }
        let reach = Question::Channels(ChannelCommand::Reach(channel.clone()));
        let reply = self.ask(
            reach,
            &Arguments::of_parts(&[command.get(0), command.get(1)]),
        );
        if matches!(reply, Reply::Integer(_)) {
            self.state
                .messages
                .push(ChannelCommand::Publish(channel, message));
        }
        reply
    }

    fn random_key(&mut self) -> Reply {
        self.random_keys += 1;
        let (state, seed) = (&mut self.state, self.seed.wrapping_add(self.random_keys));
        let (reply, examined) = (state.answers).random_key(self.database, &state.workspace, seed);
        self.work.note_answer(examined * size_of::<Key>());
        self.lacks_answers |= reply.is_none();
        reply.unwrap_or(Reply::Null)
    }

    fn ask(&mut self, question: Question, command: &Arguments) -> Reply {
        if let Question::Channels(ChannelCommand::Publish(channel, message)) = question {
            return self.publish(channel, message, command);
        }
        if matches!(question, Question::RandomKey) {
            return self.random_key();
        }
        let asked = (self.database, command.bytes_from(0));
        if let Some(answer) = self.state.answers.get(&asked) {
            self.work.note_answer(answer.encoded_bytes());
            return pending_keys::adapt(
                &question,
                answer.clone(),
                &self.state.workspace,
                self.database,
            );
        }
        let placeholder = match question {
            Question::Scan(_) => Reply::Array(vec![Reply::text("0"), Reply::Array(Vec::new())]),
            Question::Keys(_) | Question::Channels(ChannelCommand::List(..)) => {
                Reply::Array(Vec::new())
            }
            Question::Channels(ChannelCommand::Subscribers(ref channels)) => {
                let zero = |it: &Topic| [Reply::Bytes(it.name.clone()), Reply::Integer(0)];
                Reply::Array(channels.iter().flat_map(zero).collect())
            }
            Question::Count | Question::Copies { .. } | Question::Channels(_) => Reply::Integer(0),
            _ => return NOT_ALLOWED.into(),
        };
        self.lacks_answers = true;
        self.state
            .answers
            .request(asked, question, &mut self.state.workspace);
        self.state.reserve_memory();
        placeholder
    }
}

impl Host for Keyspace {
    fn call(&mut self, command: Arguments) -> Reply {
        match parse_in_script(&command, self.is_read_only) {
            Err(fault) => fault.into(),
            Ok(ParsedCommand::Call(mut call)) => {
                self.writes.adapt(&mut call);
                self.apply(&call).unwrap_or_else(|it| refused(&it))
            }
            Ok(ParsedCommand::Cluster(question)) => {
                match authorize_question(&self.access, &question) {
                    Ok(()) => self.ask(question, &command),
                    Err(denied) => refused(&self.port.guard.refused(denied)),
                }
            }
            Ok(ParsedCommand::Node(About::Time)) => {
                node_commands::time(self.state.workspace.system_millis())
            }
            Ok(ParsedCommand::Node(question)) => node_commands::answer(&self.port, None, question),
            Ok(ParsedCommand::Session(SessionCommand::Select(database))) => {
                self.database = database;
                OK
            }
            Ok(_) => NOT_ALLOWED.into(),
        }
    }

    fn is_over(&self) -> bool {
        self.work.is_over()
    }

    fn is_overdue(&self) -> bool {
        // In the first two cases, the attempt fails, whatever the script returns.
        self.state.workspace.is_too_large()
            || self.kill_state.as_ref().is_some_and(KillState::is_killed)
            || self.work.is_overdue()
    }

    fn seed(&self) -> u64 {
        self.seed
    }

    fn memory_bytes_max(&self) -> usize {
        self.work.memory_bytes_max()
    }

    fn note_out_of_memory(&self) {
        self.work.note_out_of_memory();
    }
}

/// Commands that scripts cannot execute. Redis also forbids them, except FLUSHALL and FLUSHDB.
const NOT_IN_SCRIPTS: [&str; 19] = [
    "acl",
    "auth",
    "client",
    "config",
    "discard",
    "eval",
    "eval_ro",
    "evalsha",
    "evalsha_ro",
    "exec",
    "flushall",
    "flushdb",
    "hello",
    "multi",
    "quit",
    "reset",
    "script",
    "unwatch",
    "watch",
];
