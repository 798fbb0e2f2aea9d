//! Commands that have entered the window and have not started. They wait there for these reasons:
//!
//! - Commands that can join a batch wait until the connection has admitted all commands that it can.
//! - A command waits for earlier commands on its key. Commands on other keys overtake it, unless both are writes of a run.
//! - The writes of a run wait for the previous run.

use std::{sync::Arc, task::Context};

use super::{
    Connection, PendingCommand,
    path::{BatchKind, Choice, CommandPath},
    window::Place,
};
use crate::{
    coordinator::{BATCH_KEYS_MAX, Command, Set},
    key::Key,
    resp::{
        commands::call::KeyFunction,
        execute::{access_set::Order, runs::Writes, step::Step},
        wire::reply::Protocol,
    },
    telemetry::{Op, traces::Span},
};

/// The key and the function of a member of [`BatchKind::Update`]. DEL has no function.
fn update_of(step: Step) -> Option<(Key, Option<Arc<KeyFunction>>)> {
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
    protocol: Protocol,
    path: CommandPath,
    /// An earlier command for which it waits.
    blocker: Option<Place>,
}

impl QueuedCommand {
    const fn is_in_run(&self) -> bool {
        matches!(self.path, CommandPath::Run(_))
    }

    /// Whether the command can start without a run.
    const fn is_ready(&self) -> bool {
        self.blocker.is_none() && !self.is_in_run()
    }
}

impl Connection {
    /// Queues a command that has entered the window at `place`.
    #[inline]
    pub(super) fn enqueue(
        &mut self,
        place: Place,
        step: Step,
        span: Option<Box<Span>>,
        protocol: Protocol,
        choice: Choice,
    ) {
        self.queued.push(QueuedCommand {
            place,
            step,
            span,
            protocol,
            path: choice.path,
            blocker: choice.blocker,
        });
    }

    /// Whether the command at `place` has just joined a run, which would execute it and `next` as one update.
    pub(super) fn merges_with_queued(&self, place: Place, next: &PendingCommand) -> bool {
        self.queued.last().is_some_and(|last| {
            last.place == place
                && last.is_in_run()
                && matches!(next.order, Order::Run(_))
                && last.step.merges_with(&next.step)
        })
    }

    /// Starts the queued commands that wait for no other command.
    pub(super) fn start_queued(&mut self, context: &mut Context<'_>) {
        loop {
            let has_ready = self.unblock_queued();
            if !self.start_run(context) && !has_ready {
                return;
            }
            if !has_ready {
                continue;
            }
            for batch in [
                BatchKind::Set,
                BatchKind::Update,
                BatchKind::Read(Op::Get),
                BatchKind::Read(Op::Exists),
                BatchKind::Evaluate,
            ] {
                while self.start_batch(batch, context) {}
            }
            let mut queued = std::mem::take(&mut self.queued);
            for next in queued.extract_if(.., |it| it.is_ready()) {
                self.start(next.place, next.step, next.span, next.path, context);
            }
            self.queued = queued;
        }
    }

    /// Updates the blockers. Returns whether a command can start without a run.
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
        self.queued.iter().any(QueuedCommand::is_ready)
    }

    /// Starts the first writes of a run, up to one that waits for its key. Returns `false` if none can start.
    fn start_run(&mut self, context: &mut Context<'_>) -> bool {
        if self.last_of_run.is_some_and(|it| self.window.is_active(it)) {
            return false;
        }
        let writes = self.queued.iter().filter(|it| it.is_in_run());
        let Some(&QueuedCommand {
            path: CommandPath::Run(kind),
            blocker: None,
            protocol,
            ref step,
            ..
        }) = writes.clone().next()
        else {
            return false;
        };
        let tracked = step.tracked().cloned();
        let count = writes
            .take_while(|it| {
                it.blocker.is_none()
                    && it.protocol == protocol
                    && it.step.tracked() == tracked.as_ref()
            })
            .count();
        if self.last_of_run.is_some() {
            // The writes may have waited for the previous run.
            self.has_just_arrived = false;
            self.restart_deadline();
        }
        // As in a batch, the replies never wait for room.
        let end = self.window.first().wrapping_add(self.window.len());
        let (mut requests, mut places) = (self.requests_at(end), Vec::with_capacity(count));
        if tracked.is_some() {
            requests = requests.tracked_by(tracked);
        }
        let members = self.queued.extract_if(.., |it| it.is_in_run()).take(count);
        let steps = members.map(|it| {
            places.push(it.place);
            if matches!(it.step, Step::Muted(_)) {
                self.window.mute(it.place);
            }
            it.step.into_unwrapped()
        });
        let writes = Writes::of(kind, steps, count);
        let previous = std::mem::replace(&mut self.last_key_of_run, writes.last_hash());
        let work = requests.write_run(writes, count, previous == self.last_key_of_run);
        self.last_of_run = places.last().copied();
        self.window.start_batch(places, work, context);
        true
    }

    /// Starts a batch of this kind. Returns `false` if fewer than two commands can join it.
    fn start_batch(&mut self, batch: BatchKind, context: &mut Context<'_>) -> bool {
        let can_join =
            |it: &QueuedCommand| it.path == CommandPath::Batch(batch) && it.blocker.is_none();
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
        let (mut requests, mut places) = (self.requests_at(end), Vec::with_capacity(count));
        requests.accepts_local = matches!(batch, BatchKind::Read(_) | BatchKind::Evaluate)
            && self.session.reads_locally();
        let members = self.queued.extract_if(.., |it| can_join(it)).take(count);
        let steps = members.map(|it| {
            places.push(it.place);
            it.step
        });
        match batch {
            BatchKind::Set => {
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
            BatchKind::Read(op) => {
                let mut keys = Vec::with_capacity(count);
                keys.extend(steps.filter_map(|step| match step {
                    Step::Plain(key, ..) => Some(key),
                    _ => None,
                }));
                self.window
                    .start_batch(places, requests.read_batch(op, keys), context);
            }
            BatchKind::Update => {
                let mut updates = (Vec::with_capacity(count), Vec::with_capacity(count));
                updates.extend(steps.filter_map(update_of));
                self.window.start_batch(
                    places,
                    requests.update_batch(updates.0, updates.1),
                    context,
                );
            }
            BatchKind::Evaluate => {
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
