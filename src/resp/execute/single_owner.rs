//! The *single-owner path* executes commands synchronously if this node is the only owner of their keys. If a function of this
//! folder returns `None`, it has changed nothing, and the command takes the general path.
//!
//! - `values`: GET, MGET, MSET and INCR, directly on the store.
//! - `transactions`: transactions and scripts.

mod transactions;
mod values;

use std::borrow::Cow;

use bytes::BytesMut;

use self::values::{add, write_values};
use crate::{
    coordinator::Command,
    frontend::SingleOwnerRequests,
    key::Key,
    resp::{
        commands::{
            call::{Call, ReplyLimit},
            command::Keys,
            entry::{Caller, Context, Entry},
        },
        execute::{
            multi_key,
            requests::Route,
            step::Step,
            transactions::{ClientTransaction, Item},
        },
        wire::{
            fault::Fault,
            reply::{OK, Protocol, Reply},
        },
    },
    store::Value,
    tree::Tree,
    update::NewValue,
};

/// Commands change a tree in place if they add at most this many bytes, because they hold the lock of its shard.
const EDIT_BYTES_MAX: usize = 256 * 1024;

/// The first key of any command on keys.
#[inline]
pub(in crate::resp) fn first_key(step: &Step) -> Option<Cow<'_, Key>> {
    let (database, name) = match step {
        Step::Each(database, Keys::Set(pairs), _) => (database, &pairs.first()?.0),
        Step::Each(database, Keys::Get(names) | Keys::Delete(names) | Keys::Exist(names), _) => {
            (database, names.first()?)
        }
        _ => return step.first_key().map(Cow::Borrowed),
    };
    Some(Cow::Owned(Key::new(database.stored(name.clone()))))
}

/// Executes GET or MGET, and appends the reply to `out`.
#[inline]
pub(in crate::resp) fn write_reply(
    requests: &mut SingleOwnerRequests<'_>,
    route: &Route,
    step: &Step,
    protocol: Protocol,
    out: &mut BytesMut,
) -> Option<()> {
    match step {
        Step::Plain(key, Command::Get, _) => requests.get(1, |owner| {
            write_values(owner, std::slice::from_ref(key), protocol, out)
        }),
        Step::Each(database, Keys::Get(names), _) => requests.get(names.len(), |owner| {
            route.get_many_as_single_owner(owner, *database, names, protocol, out)
        }),
        _ => None,
    }
}

/// Executes a plain command such as GET or SET, or another command that only reads one key.
#[inline]
pub(in crate::resp) fn execute(
    requests: &mut SingleOwnerRequests<'_>,
    route: &Route,
    step: &mut Step,
) -> Option<Reply> {
    match step {
        Step::Plain(key, command, form) => {
            let done = requests.execute(key, command)?;
            Some(route.reserve(form.reply(done), key))
        }
        Step::Call(key, call, caller) if !call.is_write && !call.is_backup() => {
            let done = requests.execute(key, &Command::Get)?;
            Some(route.counted(call.apply_to_one(&mut route.entry(done.hit, *caller))))
        }
        _ => execute_rare(requests, route, step),
    }
}

/// Executes DEL, a script, or a command on several keys.
#[inline(never)]
fn execute_rare(
    requests: &mut SingleOwnerRequests<'_>,
    route: &Route,
    step: &mut Step,
) -> Option<Reply> {
    match step {
        Step::Delete(key) => {
            let mut found = false;
            requests.update(key, &mut |input| {
                found = input.value.is_some();
                found.then_some(NewValue {
                    value: None,
                    expires_at: None,
                })
            })?;
            Some(Reply::flag(found))
        }
        _ if requests.is_slow() => None,
        Step::Script(script, caller) => {
            if let Some((key, call)) = script.known_call() {
                return execute_script(requests, route, key, call, *caller);
            }
            let caller = *caller;
            let Step::Script(script, _) = std::mem::replace(step, Step::Answer(Reply::Null)) else {
                return None;
            };
            let mut transaction = ClientTransaction {
                is_exec: false,
                ..ClientTransaction::of_items(vec![Item::Script(script)], caller)
            };
            let reply =
                requests.transact(|owner| route.transact_as_single_owner(owner, &transaction));
            if let Some(Item::Script(script)) = transaction.items.pop() {
                *step = Step::Script(script, caller);
            }
            reply
        }
        Step::Transaction(transaction) => {
            requests.transact(|owner| route.transact_as_single_owner(owner, transaction))
        }
        Step::Each(database, keys @ (Keys::Set(_) | Keys::Delete(_)), caller) => {
            if let Keys::Set(pairs) = keys
                && let Some(()) = requests
                    .transact(|owner| route.set_many_as_single_owner(owner, *database, pairs))
            {
                return Some(OK);
            }
            let transaction =
                ClientTransaction::of_items(route.items_of(*database, keys).ok()?, *caller);
            match requests.transact(|owner| route.transact_as_single_owner(owner, &transaction))? {
                Reply::Array(replies) => Some(multi_key::reply_of(keys, replies)),
                reply => Some(reply),
            }
        }
        _ => None,
    }
}

/// Executes a script that declares one key.
fn execute_script(
    requests: &mut SingleOwnerRequests<'_>,
    route: &Route,
    key: &Key,
    call: Call,
    caller: Caller,
) -> Option<Reply> {
    let reply = if call.is_write {
        let mut replies = Vec::new();
        change(requests, key, caller, &std::iter::once(&call), &mut replies)?;
        replies.pop()?
    } else {
        execute(requests, route, &mut Step::Call(key.clone(), call, caller))?
    };
    if Fault::MoreKeys.is_in(&reply) {
        return None;
    }
    Some(reply)
}

/// Executes commands on one key as one atomic update, and stores their replies in `replies`. If the replies become too
/// large, the last commands are not executed.
pub(in crate::resp) fn change<'a>(
    requests: &mut SingleOwnerRequests<'_>,
    key: &Key,
    caller: Caller,
    calls: &(impl Iterator<Item = &'a Call> + Clone),
    replies: &mut Vec<Reply>,
) -> Option<()> {
    let mut increments = calls.clone().map(Call::increment);
    if let Some(Some(increment)) = increments.next()
        && increments.next().is_none()
        && let Some(sum) = requests.transact(|owner| add(owner, key, increment))
    {
        replies.push(Reply::Integer(sum));
        return Some(());
    }
    let growth = calls
        .clone()
        .try_fold(0, |sum, call| Some(sum + call.growth_bytes()?));
    if let Some(growth) = growth.filter(|it| *it <= EDIT_BYTES_MAX) {
        let limits = requests.value_limits();
        let mut change = |tree: Tree, expires_at, now_millis| {
            let (kind, context) = (
                tree.kind(),
                Context {
                    now_millis,
                    limits,
                    caller,
                },
            );
            let mut entry = Entry::new(Some(Value::Tree(tree)), expires_at, context);
            replies.extend(calls.clone().map(|call| call.apply_to_one(&mut entry)));
            match entry.into_value() {
                Some(Value::Tree(tree)) => tree,
                // Does not occur: these commands leave a tree a tree.
                Some(Value::Flat { .. }) | None => Tree::new(kind),
            }
        };
        if requests.edit(key, growth, &mut change).is_some() {
            return Some(());
        }
    }
    requests.update(key, &mut |input| {
        replies.clear();
        let (mut entry, mut limit) = (Entry::of_input(input, caller), ReplyLimit::PIPELINE);
        for call in calls.clone() {
            let reply = call.apply_to_one(&mut entry);
            limit.count(&reply);
            replies.push(reply);
            if limit.is_exceeded() {
                break;
            }
        }
        entry.into_change()
    })
}
