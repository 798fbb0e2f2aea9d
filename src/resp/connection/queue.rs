//! Commands that have entered the window and have not started. They wait there for two reasons:
//!
//! - Commands that can join a batch wait until the connection has admitted all commands that it can.
//! - A command waits for earlier commands on its key. Commands on other keys overtake it.

use std::{
    sync::{Arc, atomic::Ordering},
    task::Context,
};

use super::{Connection, PendingCommand, window::Place};
use crate::{
    clock::Monotonic,
    coordinator::{BATCH_KEYS_MAX, Command, Set},
    key::Key,
    resp::{
        commands::{call::KeyFunction, command::Keys},
        execute::{
            access_set::{AccessSet, Order},
            many::CONCURRENT_MAX,
            requests::Route,
            step::Step,
        },
    },
    telemetry::{Op, traces::Span},
};

/// Maximum number of keys of the MGETs that start together. As many GETs fit into the window.
const MULTI_GET_KEYS_MAX: usize = 128;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Batch {
    Set,
    Update,
    /// `Op::Get` or `Op::Exists`.
    Read(Op),
    /// Reads of one element.
    Evaluate,
}

impl Batch {
    /// The kind of batch that a command can join.
    #[inline]
    pub(super) fn of(step: &Step, route: &Route, arrived: Monotonic) -> Option<Self> {
        let guard = &route.guard;
        let may_update = || guard.may_batch(arrived) && guard.coordinator.supports_proposals();
        let (key, batch) = match step {
            Step::Plain(key, command @ (Command::Get | Command::Exists), _) => {
                (key, Self::Read(command.op()))
            }
            Step::Plain(key, Command::Set { value, .. }, _)
                if guard.is_small(value) && guard.may_batch(arrived) =>
            {
                (key, Self::Set)
            }
            Step::Delete(key) if may_update() => (key, Self::Update),
            Step::Call(key, call, caller)
                if call.is_write && !caller.has_events && may_update() =>
            {
                (key, Self::Update)
            }
            // Another node would send the whole value.
            Step::Call(key, call, _)
                if call.reads_one() && guard.coordinator.owner_rank(key).is_some() =>
            {
                (key, Self::Evaluate)
            }
            _ => return None,
        };
        let is_write = matches!(batch, Self::Set | Self::Update);
        (!route.joins_transactions(key, is_write, arrived)).then_some(batch)
    }
}

/// The key and the function of a member of [`Batch::Update`]. DEL has no function.
pub(super) fn update_of(step: Step) -> Option<(Key, Option<Arc<KeyFunction>>)> {
    match step {
        Step::Call(key, call, caller) => {
            Some((key, Some(Arc::new(KeyFunction::single(call, caller)))))
        }
        Step::Delete(key) => Some((key, None)),
        _ => None,
    }
}

pub(super) struct QueuedCommand {
    place: Place,
    step: Step,
    span: Option<Box<Span>>,
    /// The kind of batch that the command can join.
    batch: Option<Batch>,
    /// An earlier command for which it waits.
    blocker: Option<Place>,
}

impl Connection {
    /// Queues the next command if it can join a batch or may be overtaken. Returns whether it did.
    pub(super) fn enqueue(&mut self, order: Order) -> bool {
        let Some(next) = self
            .pending
            .front()
            .filter(|_| order != Order::Always && self.window.available() > 0)
        else {
            return false;
        };
        let access @ AccessSet::Key { .. } = next.step.access_set() else {
            return false;
        };
        let (batch, blocker) = match self.window.last_conflict(access) {
            None if self.pending.len() + self.queued.len() == 1 => return false,
            None => (self.batch_of(next), None),
            Some((blocker, AccessSet::Key { is_write, .. }))
                if next.step.may_be_overtaken(is_write) =>
            {
                (self.batch_of(next), Some(blocker))
            }
            Some(_) => return false,
        };
        if batch.is_none() && blocker.is_none() {
            return false;
        }
        let Some(next) = self.pending.pop_front() else {
            return false;
        };
        self.queued.push(QueuedCommand {
            place: self.window.enter(access, next.protocol, next.reservation),
            step: next.step,
            span: next.span,
            batch,
            blocker,
        });
        self.window.note_order(order);
        true
    }

    fn batch_of(&self, next: &PendingCommand) -> Option<Batch> {
        Batch::of(&next.step, &self.route, self.arrived).filter(|it| {
            next.span.is_none() && (*it != Batch::Update || next.reservation.is_empty())
        })
    }

    /// Starts consecutive MGETs together, so that they share their round trips. Returns `false` if there are fewer than two.
    pub(super) fn start_multi_gets(&mut self, context: &mut Context<'_>) -> bool {
        let keys_of = |next: &PendingCommand| match &next.step {
            Step::Each(_, Keys::Get(names), _) if next.span.is_none() => Some(names.len())
                .filter(|keys| *keys <= CONCURRENT_MAX && self.order_of(next) == Order::Free),
            _ => None,
        };
        if self.pending.front().and_then(keys_of).is_none() || !self.window.admits(AccessSet::Many)
        {
            return false;
        }
        let mut room = MULTI_GET_KEYS_MAX.min(self.port.guard.admission.spare_places());
        let small = self.route.small_multi_gets.load(Ordering::Relaxed);
        let commands = self.pending.iter().take(small.min(self.window.available()));
        let count = commands
            .map_while(keys_of)
            .map_while(|keys| room.checked_sub(keys).map(|left| room = left))
            .count();
        if count < 2 {
            return false;
        }
        let (mut places, mut commands) = (Vec::with_capacity(count), Vec::with_capacity(count));
        for next in self.pending.drain(..count) {
            if let Step::Each(database, Keys::Get(names), caller) = next.step {
                places.push((self.window).enter(AccessSet::Many, next.protocol, next.reservation));
                commands.push((database, names, caller));
            }
        }
        let work = self.requests_at(places[0]).get_many_together(commands);
        self.window.start_batch(places, work, context);
        true
    }

    /// Starts the queued commands that wait for no other command.
    pub(super) fn start_queued(&mut self, context: &mut Context<'_>) {
        while self.unblock_queued() {
            for batch in [
                Batch::Set,
                Batch::Update,
                Batch::Read(Op::Get),
                Batch::Read(Op::Exists),
                Batch::Evaluate,
            ] {
                while self.start_batch(batch, context) {}
            }
            let mut queued = std::mem::take(&mut self.queued);
            for next in queued.extract_if(.., |it| it.blocker.is_none()) {
                self.start(next.place, next.step, next.span, context);
            }
            self.queued = queued;
        }
    }

    /// Updates the blockers. Returns whether a command has none.
    fn unblock_queued(&mut self) -> bool {
        let mut has_waited = false;
        for next in &mut self.queued {
            if next.blocker.is_some_and(|it| !self.window.is_active(it)) {
                next.blocker = self.window.blocker_of(next.place);
                has_waited = true;
            }
        }
        if has_waited {
            // The last input may be the beginning of a later command, and may have arrived long ago.
            self.has_just_arrived = false;
            self.restart_deadline();
        }
        self.queued.iter().any(|it| it.blocker.is_none())
    }

    /// Starts a batch of this kind. Returns `false` if fewer than two commands can join it.
    fn start_batch(&mut self, batch: Batch, context: &mut Context<'_>) -> bool {
        let can_join = |it: &QueuedCommand| it.batch == Some(batch) && it.blocker.is_none();
        let count = self
            .queued
            .iter()
            .filter(|it| can_join(it))
            .take(BATCH_KEYS_MAX)
            .count();
        if count < 2 {
            return false;
        }
        // The replies of a batch never wait for room. All of them count as being ahead of others.
        let end = self.window.first().wrapping_add(self.window.len());
        let (requests, mut places) = (self.requests_at(end), Vec::with_capacity(count));
        let members = self.queued.extract_if(.., |it| can_join(it)).take(count);
        let steps = members.map(|it| {
            places.push(it.place);
            it.step
        });
        match batch {
            Batch::Set => {
                let mut sets = Vec::with_capacity(count);
                sets.extend(steps.filter_map(|step| match step {
                    Step::Plain(key, Command::Set { value, ttl }, _) => {
                        Some(Set { key, value, ttl })
                    }
                    _ => None,
                }));
                self.window
                    .start_batch(places, requests.set_batch(sets), context);
            }
            Batch::Read(op) => {
                let mut keys = Vec::with_capacity(count);
                keys.extend(steps.filter_map(|step| match step {
                    Step::Plain(key, ..) => Some(key),
                    _ => None,
                }));
                self.window
                    .start_batch(places, requests.read_batch(op, keys), context);
            }
            Batch::Update => {
                let mut updates = (Vec::with_capacity(count), Vec::with_capacity(count));
                updates.extend(steps.filter_map(update_of));
                self.window.start_batch(
                    places,
                    requests.update_batch(updates.0, updates.1),
                    context,
                );
            }
            Batch::Evaluate => {
                let mut reads = (Vec::with_capacity(count), Vec::with_capacity(count));
                reads.extend(steps.filter_map(|step| match step {
                    Step::Call(key, call, caller) => Some((key, (call, caller))),
                    _ => None,
                }));
                self.window
                    .start_batch(places, requests.evaluate_batch(reads.0, reads.1), context);
            }
        }
        true
    }
}
