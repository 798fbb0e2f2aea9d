//! A *run* executes the commands of transactions once, on the values that have been read so far.

use super::{ClientTransaction, Item, questions};
use crate::{
    collections::kind_of,
    coordinator::{Command, Ttl, transaction::Need},
    event::Event,
    key::Key,
    resp::{
        commands::{
            call::ReplyLimit,
            command::ChannelCommand,
            entry::{Context, Life},
        },
        execute::{
            requests::{Form, Route},
            scripts::TransactionState,
            transaction_limits::PRELOADED_KEYS_MAX,
            workspace::Workspace,
        },
        wire::{
            fault::Fault,
            reply::{OK, Reply, streamed::substring},
        },
    },
};

/// The reply to a transaction, and what its node publishes after the commit.
pub(in crate::resp::execute) struct Results {
    pub(in crate::resp::execute) reply: Reply,
    pub(in crate::resp::execute) messages: Vec<ChannelCommand>,
    pub(super) events: Vec<(Key, Event)>,
}

impl Results {
    pub(super) const fn of(reply: Reply) -> Self {
        Self {
            reply,
            messages: Vec::new(),
            events: Vec::new(),
        }
    }

    /// About their encoded size.
    pub(super) fn bytes(&self) -> usize {
        let of_message = |message: &ChannelCommand| match message {
            ChannelCommand::Publish(channel, payload) => channel.name.len() + payload.len(),
            _ => 0,
        };
        self.reply.encoded_bytes() + self.messages.iter().map(of_message).sum::<usize>()
    }
}

/// A transaction whose scripts have been looked up.
pub(super) struct Member {
    pub(super) transaction: ClientTransaction,
    /// The error replies for scripts that cannot be run, such as an unknown SHA1, by ascending place.
    pub(super) unknown_scripts: Vec<(usize, Reply)>,
}

impl Route {
    /// Whether what a transaction reads matters for CLIENT TRACKING or a later EXEC of its connection.
    pub(super) fn notes_reads(&self, transaction: &ClientTransaction) -> bool {
        self.tracked.is_some() || transaction.watched.is_empty() && !self.absent_watches.is_empty()
    }

    /// The state for the first run of transactions. Their declared keys are missing.
    pub(in crate::resp::execute) fn begin_state<'a>(
        &self,
        first: &ClientTransaction,
        all: impl Iterator<Item = &'a ClientTransaction>,
    ) -> TransactionState {
        let mut state = TransactionState::new(Context {
            now_millis: self.guard.coordinator.now_millis(),
            limits: self.guard.coordinator.value_limits(),
            caller: first.caller,
        });
        state
            .workspace
            .reserve(first.declared_keys().take(PRELOADED_KEYS_MAX).count());
        let mut request = |key: &Key, need: Option<Need>| {
            let place = state.workspace.declare(key);
            need.into_iter()
                .for_each(|need| state.workspace.request(place, need));
        };
        for transaction in all {
            (transaction.watched.iter()).for_each(|it| request(&it.key, Some(Need::Presence)));
            for item in &transaction.items {
                let need = item.need();
                item.keys().iter().for_each(|key| request(key, need));
            }
        }
        state
    }
}

impl Item {
    /// What to read of the command's keys before the first run.
    fn need(&self) -> Option<Need> {
        match self {
            Self::Call(_, call) if call.ignores_values() => Some(Need::Presence),
            Self::Call(..) | Self::Plain(_, Command::Get, _) => Some(Need::Value),
            Self::Plain(..) => Some(Need::Presence),
            Self::Script(script) if script.keys.len() <= PRELOADED_KEYS_MAX => {
                Some(Need::SmallValue)
            }
            Self::Script(_) | Self::Answer(_) | Self::Ask(..) => None,
        }
    }
}

/// Runs a transaction. The results are valid only if nothing is missing afterwards, and if the run was not long.
pub(in crate::resp::execute) fn run(
    transaction: &ClientTransaction,
    unknown_scripts: &[(usize, Reply)],
    limit: &mut ReplyLimit,
    mut state: TransactionState,
) -> (Result<Results, Fault>, TransactionState) {
    state.messages.clear();
    state.workspace.set_caller(transaction.caller);
    let mut watched = transaction.watched.iter();
    if !watched.all(|it| {
        it.state()
            .is_some_and(|found| state.workspace.holds(&it.key, found))
    }) {
        return (Ok(Results::of(Reply::NullArray)), state);
    }
    let watched = transaction.watched.iter();
    let classes = Vec::from_iter(watched.map(|it| state.workspace.watched_class(&it.key)));
    let mut replies = Vec::with_capacity(transaction.items.len());
    for (place, item) in transaction.items.iter().enumerate() {
        if limit.is_exceeded() {
            return (Err(limit.fault()), state);
        }
        let reply = match item {
            Item::Answer(reply) => reply.clone(),
            Item::Call(keys, call) => state.workspace.apply(keys, call).0,
            Item::Plain(key, command, form) => {
                apply_plain(&mut state.workspace, key, command, *form)
            }
            Item::Ask(database, question) => {
                questions::apply(&mut state, (place, *database, question), transaction)
            }
            Item::Script(script) => match unknown_scripts.binary_search_by_key(&place, |it| it.0) {
                Ok(index) => unknown_scripts[index].1.clone(),
                Err(_) => {
                    let reply;
                    (reply, state) = script.run(state);
                    reply
                }
            },
        };
        limit.count(&reply);
        replies.push(reply);
    }
    for (watched, class) in transaction.watched.iter().zip(classes) {
        state.workspace.protect_watched(&watched.key, class);
    }
    let reply = match transaction.is_exec {
        true if limit.is_exceeded() => return (Err(limit.fault()), state),
        true => Reply::Array(replies),
        false => replies.pop().unwrap_or(Reply::Null),
    };
    let (messages, events) = (
        std::mem::take(&mut state.messages),
        state.workspace.take_events(),
    );
    (
        Ok(Results {
            reply,
            messages,
            events,
        }),
        state,
    )
}

/// Checks the limits that apply to all transactions of a run together.
pub(in crate::resp::execute) fn check_limits(state: &TransactionState) -> Result<(), Fault> {
    if state.workspace.is_too_large() {
        Err(state.workspace.size_fault())
    } else if state.work.is_exceeded() {
        Err(Fault::SlowScripts)
    } else {
        Ok(())
    }
}

fn apply_plain(workspace: &mut Workspace, key: &Key, command: &Command, form: Form) -> Reply {
    let need = if form == Form::Value {
        Need::Value
    } else {
        Need::Presence
    };
    let entry = workspace.entry(key, need);
    let reply = match (form, entry.raw()) {
        (Form::Ok, _) => OK,
        (Form::Found, value) => Reply::flag(value.is_some()),
        (Form::Value, None) => Reply::Null,
        (Form::Value, Some(value)) if kind_of(value).is_some() => Fault::WrongType.into(),
        (Form::Value, Some(value)) => substring(value, 0..value.size()),
    };
    let existed = entry.exists();
    match command {
        Command::Set {
            value,
            ttl: Ttl::After(ttl),
        } => {
            entry.set_value(
                value.clone(),
                Life::For(i64::try_from(ttl.as_millis()).unwrap_or(i64::MAX)),
            );
        }
        Command::Set { value, .. } => entry.set_value(value.clone(), Life::Forever),
        Command::Delete => drop(entry.delete()),
        Command::Get | Command::Evaluate(_) | Command::Exists | Command::Update { .. } => {}
    }
    let events = match command {
        Command::Set { ttl, .. } => [
            (!existed).then_some("new"),
            Some("set"),
            matches!(ttl, Ttl::After(_)).then_some("expire"),
        ],
        Command::Delete => [existed.then_some("del"), None, None],
        Command::Get | Command::Evaluate(_) | Command::Exists | Command::Update { .. } => [None; 3],
    };
    workspace.note_events(key, events);
    reply
}
