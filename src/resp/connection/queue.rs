//! Commands that have entered the window and have not started. They wait there for two reasons:
//!
//! - Commands that can join a batch wait until the connection has admitted all commands that it can.
//! - A command waits for earlier commands on its key. Commands on other keys overtake it.

use std::{sync::Arc, task::Context};

use super::{
    Connection,
    path::{BatchKind, Choice, CommandPath},
    window::Place,
};
use crate::{
    coordinator::{BATCH_KEYS_MAX, Command, Set},
    key::Key,
    resp::{commands::call::KeyFunction, execute::step::Step},
    telemetry::{Op, traces::Span},
};

/// The key and the function of a member of [`BatchKind::Update`]. DEL has no function.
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
    path: CommandPath,
    /// An earlier command for which it waits.
    blocker: Option<Place>,
}

impl Connection {
    /// Queues a command that has entered the window at `place`.
    #[inline]
    pub(super) fn enqueue(
        &mut self,
        place: Place,
        step: Step,
        span: Option<Box<Span>>,
        choice: Choice,
    ) {
        self.queued.push(QueuedCommand {
            place,
            step,
            span,
            path: choice.path,
            blocker: choice.blocker,
        });
    }

    /// Starts the queued commands that wait for no other command.
    pub(super) fn start_queued(&mut self, context: &mut Context<'_>) {
        while self.unblock_queued() {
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
            for next in queued.extract_if(.., |it| it.blocker.is_none()) {
                self.start(next.place, next.step, next.span, next.path, context);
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
        let (requests, mut places) = (self.requests_at(end), Vec::with_capacity(count));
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
