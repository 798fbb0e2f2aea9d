//! A *run* executes the commands of transactions once, on the values that have been read so far.

use std::{collections::HashMap, sync::Arc};

use super::{Item, Transaction};
use crate::{
    collections::kind_of,
    coordinator::{Command, Ttl, transaction::Need},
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
            workspace::Workspace,
        },
        wire::{
            fault::Fault,
            reply::streamed::substring,
            reply::{OK, Reply},
        },
    },
};

/// If a script declares more keys, the node reads only those that a first run uses. It may only delete them.
const PRELOADED_KEYS_MAX: usize = 64;

/// The reply to a transaction, and the messages to publish after its commit.
pub(super) type Results = (Reply, Vec<ChannelCommand>);

/// Transactions that are executed in order on one workspace, and committed together.
#[derive(Clone, Default)]
pub(super) struct Group {
    pub(super) members: Vec<Arc<Transaction>>,
    /// The error replies for scripts that cannot be run, such as an unknown SHA1, by member and place.
    pub(super) unknown_scripts: HashMap<(usize, usize), Reply>,
}

impl Route {
    /// The state for the first run of transactions. Their declared keys are missing.
    pub(super) fn begin_state<'a>(
        &self,
        first: &Transaction,
        all: impl Iterator<Item = &'a Transaction>,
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

/// Runs transactions. The results are valid only if nothing is missing afterwards, and if the run was not long.
pub(super) fn run<'a>(
    members: impl Iterator<Item = &'a Transaction>,
    unknown_scripts: &HashMap<(usize, usize), Reply>,
    mut state: TransactionState,
) -> (Result<Vec<Results>, Fault>, TransactionState) {
    let (mut results, mut limit) = (Vec::new(), None);
    (state.messages, state.message_bytes) = Default::default();
    for (member, transaction) in members.enumerate() {
        let limit = limit.get_or_insert_with(|| ReplyLimit::of_transaction(transaction.caller));
        state.workspace.set_caller(transaction.caller);
        let mut watched = transaction.watched.iter();
        if !watched.all(|it| {
            it.state()
                .is_some_and(|found| state.workspace.holds(&it.key, found))
        }) {
            results.push((Reply::NullArray, Vec::new()));
            continue;
        }
        let mut replies = Vec::with_capacity(transaction.items.len());
        for (place, item) in transaction.items.iter().enumerate() {
            if limit.is_exceeded() {
                return (Err(Fault::LargeReplies), state);
            }
            let reply = match item {
                Item::Answer(reply) => reply.clone(),
                Item::Call(keys, call) => state.workspace.apply(keys, call).0,
                Item::Plain(key, command, form) => {
                    apply_plain(&mut state.workspace, key, command, *form)
                }
                // Does not occur: `transact_in_parts` executes commands such as KEYS separately.
                Item::Ask(..) => Reply::Null,
                Item::Script(script) => match unknown_scripts.get(&(member, place)) {
                    Some(error) => error.clone(),
                    None => {
                        let reply;
                        (reply, state) = script.run(state);
                        reply
                    }
                },
            };
            limit.count(&reply);
            replies.push(reply);
        }
        let reply = match transaction.is_exec {
            true if limit.is_exceeded() => return (Err(Fault::LargeReplies), state),
            true => Reply::Array(replies),
            false => replies.pop().unwrap_or(Reply::Null),
        };
        results.push((reply, std::mem::take(&mut state.messages)));
    }
    let results = if state.workspace.is_too_large() {
        Err(state.workspace.size_fault())
    } else if state.work.is_exceeded() {
        Err(Fault::SlowScripts)
    } else {
        Ok(results)
    };
    (results, state)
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
