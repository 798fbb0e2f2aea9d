//! Answers read-only commands from this node's own copies, for clients with local reads. If a function of this
//! module returns `None`, the command needs a quorum read.

use std::sync::Arc;

use bytes::BytesMut;

use super::{Connection, Event, PendingCommand};
use crate::{
    clock::Monotonic,
    coordinator::{Command, CommandResult},
    frontend::{SingleOwnerRequests, transit::SMALL_BYTES},
    resp::{
        commands::command::Keys,
        execute::{
            multi_key,
            requests::Route,
            single_owner::{first_key, write_reply},
            step::Step,
            traced::conclude_local_read,
            transactions::ClientTransaction,
        },
        wire::reply::{Protocol, Reply},
    },
    telemetry::Api,
};

/// Whether a step is a read-only command or transaction. Scripts and the commands of tracking clients are not.
#[inline]
pub(super) fn is_read(step: &Step) -> bool {
    match step {
        Step::Plain(_, Command::Get | Command::Exists, _)
        | Step::Each(_, Keys::Get(_) | Keys::Exist(_), _) => true,
        Step::Call(_, call, _) => !call.is_write && !call.is_backup(),
        Step::Transaction(transaction) => transaction.is_read(),
        _ => false,
    }
}

impl Connection {
    /// Executes the next commands, as long as they are reads that wait for no command in flight.
    pub(super) fn read_locally(&mut self) -> Option<Event> {
        let route = Arc::clone(&self.route);
        let mut reads = begin(&route, &self.next_local_read()?.step, self.arrived)?;
        let mut buffer = BytesMut::new();
        while !self.out.is_full() {
            self.next_local_read()?;
            let next = self.pending.front()?;
            let (step, protocol, is_next) = (&next.step, next.protocol, self.window.is_empty());
            let out = if is_next {
                self.out.buffer()
            } else {
                &mut buffer
            };
            let reply = match write_reply(&mut reads, &route, step, protocol, out) {
                Some(()) if is_next => None,
                Some(()) => Some(route.counted(Reply::Encoded(buffer.split().freeze()))),
                None => Some(read(&mut reads, &route, step, is_next)?),
            };
            if let Some(span) = self.pending.pop_front().and_then(|it| it.span) {
                conclude_local_read(span, reply.as_ref());
            }
            match reply.map(|it| self.window.push(protocol, it)) {
                None => {
                    self.failures = 0;
                    self.note_reply();
                }
                Some(None) => {}
                Some(Some(reply)) => {
                    if let Some(event) = self.push_reply(protocol, reply) {
                        return Some(event);
                    }
                }
            }
        }
        None
    }

    /// Whether this node may answer all pending commands from its own copies.
    pub(super) fn has_only_local_reads(&self) -> bool {
        self.port.guard.coordinator.fast_path.may_read_locally()
            && (self.pending.iter()).all(|it| it.reads_locally && is_read(&it.step))
    }

    #[inline]
    pub(super) fn next_local_read(&self) -> Option<&PendingCommand> {
        let next = self
            .pending
            .front()
            .filter(|it| it.reads_locally && is_read(&it.step))
            // The general path gives a sampled read of one key more spans, and can be local too.
            .filter(|it| {
                it.span.is_none() || matches!(it.step, Step::Each(..) | Step::Transaction(_))
            })?;
        let may_overtake =
            || self.window.admits(next.step.access_set()) && !self.window.holds_up(next.order);
        (self.window.is_empty() || may_overtake()).then_some(next)
    }
}

/// Returns `None` if this node has too few permits for the first key of `step`.
#[inline]
fn begin<'a>(route: &'a Route, step: &Step, now: Monotonic) -> Option<SingleOwnerRequests<'a>> {
    let first = &first_key(step)?;
    let reads = route.guard.begin_local_reads(Api::Resp, now, first);
    // Other reads are counted when they ask a quorum.
    if reads.is_none()
        && matches!(
            step,
            Step::Transaction(_) | Step::Each(_, Keys::Exist(_), _)
        )
    {
        route.guard.coordinator.fast_path.note_demand(first);
    }
    reads
}

/// Executes one read for a client without a connection.
pub(super) fn read_one(
    route: &Route,
    step: &Step,
    protocol: Protocol,
    now: Monotonic,
) -> Option<Reply> {
    let mut reads = begin(route, step, now)?;
    let mut buffer = BytesMut::new();
    match write_reply(&mut reads, route, step, protocol, &mut buffer) {
        Some(()) => Some(Reply::Encoded(buffer.freeze())),
        None => read(&mut reads, route, step, true),
    }
}

/// Executes a read whose reply cannot be written directly from the store. `is_next` is whether all earlier replies are known.
/// Otherwise a large reply takes the general path, which limits the memory of replies that wait.
#[inline(never)]
fn read(
    reads: &mut SingleOwnerRequests<'_>,
    route: &Route,
    step: &Step,
    is_next: bool,
) -> Option<Reply> {
    let fits = |reply: &Reply| {
        is_next || reply.held_bytes() <= SMALL_BYTES && !matches!(reply, Reply::Streamed(_))
    };
    if let Step::Each(database, Keys::Get(names), _) = step {
        return reads.get(names.len(), |owner| {
            route.get_many_locally(owner, *database, names)
        });
    }
    reads.get(1, |owner| match step {
        Step::Plain(key, _, form) => {
            let hit = owner.read_copy(key)?;
            let reply = form.reply(CommandResult {
                found: hit.is_some(),
                hit,
                ..CommandResult::default()
            });
            fits(&reply).then(|| route.reserve(reply, key))
        }
        Step::Call(key, call, caller) => {
            let reply = call.apply_to_one(&mut route.entry(owner.read_copy(key)?, *caller));
            fits(&reply).then(|| route.counted(reply))
        }
        Step::Each(database, keys @ Keys::Exist(_), caller) => {
            let transaction =
                ClientTransaction::of_items(route.items_of(*database, keys).ok()?, *caller);
            match route.transact_as_single_owner(owner, &transaction)? {
                Reply::Array(replies) => Some(multi_key::reply_of(keys, replies)),
                reply => Some(reply),
            }
        }
        Step::Transaction(transaction) => route
            .transact_as_single_owner(owner, transaction)
            .filter(fits)
            .map(|it| route.counted(it)),
        _ => None,
    })
}
