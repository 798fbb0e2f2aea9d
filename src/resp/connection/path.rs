//! Chooses the *path* of each command: the way in which the node executes it. [`Route::path_of`] does that for the commands of
//! a transaction.

use std::{collections::VecDeque, sync::atomic::Ordering};

use super::{Connection, PendingCommand, local_reads, window::Place};
use crate::{
    clock::Monotonic,
    coordinator::Command,
    key::Key,
    resp::{
        commands::{call::Call, command::Keys, entry::Caller},
        execute::{
            access_set::{AccessSet, Order, RunKind},
            multi_key::CONCURRENT_MAX,
            requests::Route,
            single_owner::first_key,
            step::Step,
        },
    },
    telemetry::Op,
};

/// Maximum number of keys of the MGETs that start together. As many GETs fit into the window.
const MULTI_GET_KEYS_MAX: usize = 128;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CommandPath {
    /// Synchronously from this node's copy, if that is clean.
    LocalRead,
    /// Synchronously on the store, because only this node owns the keys.
    SingleOwner,
    /// As a transaction: commands that would often wait for each other, or commands on a key that other transactions use.
    Transaction,
    /// Consecutive writes of one key, as one atomic update.
    SameKey,
    /// Consecutive MGETs, which share their round trips.
    MultiGet,
    /// Together with the neighbouring writes of the same kind, which become visible in their order.
    Run(RunKind),
    /// Together with commands of the same kind on other keys, in any order.
    Batch(BatchKind),
    /// By itself.
    Request,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BatchKind {
    Set,
    Update,
    /// `Op::Get` or `Op::Exists`.
    Read(Op),
    /// Reads of one element.
    Evaluate,
}

/// How the next commands start.
#[derive(Clone, Copy)]
pub(super) struct Choice {
    pub(super) path: CommandPath,
    /// The number of commands that start together. A synchronous path takes as many as it can.
    pub(super) count: usize,
    pub(super) access: AccessSet,
    pub(super) order: Order,
    /// An earlier command for which the command waits in the queue.
    pub(super) blocker: Option<Place>,
}

impl Choice {
    const fn of(path: CommandPath, count: usize, access: AccessSet, order: Order) -> Self {
        Self {
            path,
            count,
            access,
            order,
            blocker: None,
        }
    }
}

impl Connection {
    /// Chooses the path of the next pending command. Returns `None` if there is none, or if it must wait for a command in
    /// flight. `previous` is the last choice. If that path is synchronous, it has declined this command.
    #[inline]
    pub(super) fn choose_path(&mut self, previous: Option<CommandPath>) -> Option<Choice> {
        let synchronous = |path| Some(Choice::of(path, 1, AccessSet::Empty, Order::Free));
        let next = self.pending.front()?;
        if previous != Some(CommandPath::SingleOwner) {
            if next.reads_locally
                && local_reads::is_read(&next.step)
                && previous != Some(CommandPath::LocalRead)
                && self.next_local_read().is_some()
            {
                return synchronous(CommandPath::LocalRead);
            }
            if self.is_for_single_owner(next) {
                return synchronous(CommandPath::SingleOwner);
            }
        }

        let order = next.order;
        if self.window.holds_up(order) {
            self.has_waited = true;
            return None;
        }
        if let Some(count) = self.transaction_length() {
            return Some(Choice::of(
                CommandPath::Transaction,
                count,
                AccessSet::Many,
                Order::Always,
            ));
        }
        if let Some(count) = self.multi_gets() {
            return Some(Choice::of(
                CommandPath::MultiGet,
                count,
                AccessSet::Many,
                Order::Free,
            ));
        }

        let next = self.pending.front()?;
        let access = next.step.access_set();
        let joins = || next.step.joins_transactions(&self.route, self.arrived);
        if let Some(count) = self.writes_of_one_key(access) {
            let order = match order {
                Order::Free => order,
                Order::Run(_) | Order::Always => Order::Always,
            };
            if !self.window.holds_up(order) {
                let path = if joins() {
                    CommandPath::Transaction
                } else {
                    CommandPath::SameKey
                };
                return Some(Choice::of(path, count, access, order));
            }
            self.has_waited = true;
            return None;
        }

        if self.window.available() == 0 {
            return None;
        }
        let may_queue = order != Order::Always && matches!(access, AccessSet::Key { .. });
        let blocker = match self.window.last_conflict(access) {
            None => None,
            Some((place, _)) if order != Order::Free && self.merges_with_queued(place, next) => {
                None
            }
            Some((_, AccessSet::Key { is_write: true, .. })) if order != Order::Free => {
                return None;
            }
            Some((blocker, AccessSet::Key { is_write, .. }))
                if may_queue && next.step.may_be_overtaken(is_write) =>
            {
                Some(blocker)
            }
            Some(_) => return None,
        };
        let has_company = blocker.is_some() || self.pending.len() + self.queued.len() > 1;
        let order = match order {
            Order::Run(kind) if has_company || !self.window.is_empty() => {
                return Some(Choice {
                    blocker,
                    ..Choice::of(CommandPath::Run(kind), 1, access, order)
                });
            }
            Order::Run(_) => Order::Always,
            Order::Free | Order::Always => order,
        };
        let path = if joins() {
            CommandPath::Transaction
        } else if may_queue
            && has_company
            && let Some(batch) = self.batch_of(next)
        {
            CommandPath::Batch(batch)
        } else {
            CommandPath::Request
        };
        Some(Choice {
            blocker,
            ..Choice::of(path, 1, access, order)
        })
    }

    #[inline]
    fn is_for_single_owner(&self, next: &PendingCommand) -> bool {
        // Reads on that path would bypass `AbsentWatches`.
        self.window.is_empty()
            && next.span.is_none()
            && !self.session.is_watching()
            && first_key(&next.step)
                .is_some_and(|it| self.route.guard.coordinator.is_single_owner(&it))
    }

    /// The number of the next commands, if at least two write the same key, no command in flight uses it, and they are not
    /// better part of a run.
    #[inline]
    fn writes_of_one_key(&self, access: AccessSet) -> Option<usize> {
        let (.., calls) = changes_of_one_key(&self.pending)?;
        let count = calls.take(self.window.available()).count();
        if count < 2 || !self.window.admits(access) {
            return None;
        }
        let has_neighbours = count < self.pending.len() || self.window.holds_up(Order::Always);
        let merges = |index: usize| {
            let (last, next) = (&self.pending[index - 1], &self.pending[index]);
            matches!(last.order, Order::Run(_))
                && last.order == next.order
                && last.step.merges_with(&next.step)
        };
        (!has_neighbours || !(1..count).all(merges)).then_some(count)
    }

    /// The number of the next commands, if at least two are MGETs that may start together.
    #[inline]
    fn multi_gets(&self) -> Option<usize> {
        let keys_of = |next: &PendingCommand| match &next.step {
            Step::Each(_, Keys::Get(names), _) if next.span.is_none() => Some(names.len())
                .filter(|keys| *keys <= CONCURRENT_MAX && next.order == Order::Free),
            _ => None,
        };
        if self.pending.front().and_then(keys_of).is_none() || !self.window.admits(AccessSet::Many)
        {
            return None;
        }
        let mut room = MULTI_GET_KEYS_MAX.min(self.port.guard.admission.spare_places());
        let small = self.route.small_multi_gets.load(Ordering::Relaxed);
        let commands = self.pending.iter().take(small.min(self.window.available()));
        let count = commands
            .map_while(keys_of)
            .map_while(|keys| room.checked_sub(keys).map(|left| room = left))
            .count();
        (count >= 2).then_some(count)
    }

    #[inline]
    fn batch_of(&self, next: &PendingCommand) -> Option<BatchKind> {
        BatchKind::of(&next.step, &self.route, self.arrived).filter(|it| {
            next.span.is_none() && (*it != BatchKind::Update || next.reservation.is_empty())
        })
    }
}

impl BatchKind {
    /// The kind of batch that a command can join.
    #[inline]
    pub(super) fn of(step: &Step, route: &Route, arrived: Monotonic) -> Option<Self> {
        let guard = &route.guard;
        match step {
            Step::Plain(_, command @ (Command::Get | Command::Exists), _) => {
                Some(Self::Read(command.op()))
            }
            Step::Plain(_, Command::Set { value, .. }, _)
                if guard.is_small(value) && guard.may_batch(arrived) =>
            {
                Some(Self::Set)
            }
            Step::Delete(_) if guard.may_batch(arrived) => Some(Self::Update),
            Step::Call(_, call, caller)
                if call.is_write && !caller.has_events && guard.may_batch(arrived) =>
            {
                Some(Self::Update)
            }
            // Another node would send the whole value.
            Step::Call(key, call, _)
                if call.reads_one && guard.coordinator.owner_rank(key).is_some() =>
            {
                Some(Self::Evaluate)
            }
            _ => None,
        }
    }
}

/// The consecutive commands at the front of `pending` that are a write `Call`, such as INCR, on the same key.
///
/// Also returns that key and their `Caller`. `None` if the first command is no such call, or is sampled for tracing.
pub(super) fn changes_of_one_key(
    pending: &VecDeque<PendingCommand>,
) -> Option<(&Key, Caller, impl Iterator<Item = &Call> + Clone)> {
    let first = pending.front().filter(|first| first.span.is_none())?;
    let (key, _, caller) = first.step.change()?;
    let calls = pending.iter().map_while(move |next| {
        let (other, call, _) = next.step.change()?;
        let is_same = next.span.is_none() && next.protocol == first.protocol && other == key;
        is_same.then_some(call)
    });
    Some((key, caller, calls))
}
