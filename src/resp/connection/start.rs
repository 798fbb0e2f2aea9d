//! Starts the next commands on the [path](super::path) that was chosen for them.

use std::{sync::Arc, task::Context};

use super::{
    Connection, Event, local_reads,
    path::{Choice, CommandPath, changes_of_one_key},
    window::Place,
};
use crate::{
    resp::{
        commands::{
            call::{KeyFunction, Replies},
            command::Keys,
        },
        execute::{
            access_set::AccessSet,
            reply_order::ReplyPlace,
            single_owner::{change, execute, first_key, write_reply},
            step::Step,
        },
    },
    telemetry::{Api, traces::Span},
};

impl Connection {
    #[inline]
    pub(super) fn start_next(
        &mut self,
        choice: Choice,
        context: &mut Context<'_>,
    ) -> Option<Event> {
        match choice.path {
            CommandPath::LocalRead => self.read_locally(),
            CommandPath::SingleOwner => self.execute_as_single_owner(),
            _ if choice.count > 1 => {
                self.start_together(choice, context);
                self.push_replies()
            }
            path if matches!(path, CommandPath::Batch(_) | CommandPath::Run(_))
                || choice.blocker.is_some() =>
            {
                let next = self.pending.pop_front()?;
                let place = self
                    .window
                    .enter(choice.access, next.protocol, next.reservation);
                self.window.note_order(choice.order);
                self.enqueue(place, next.step, next.span, next.protocol, choice);
                None
            }
            _ => self.start_one(choice, context),
        }
    }

    #[inline]
    fn start_one(&mut self, choice: Choice, context: &mut Context<'_>) -> Option<Event> {
        let is_timed_alone = self.is_next_timed_alone(choice.access);
        if is_timed_alone {
            self.note_finished();
        }
        let next = self.pending.pop_front()?;
        let event = match next.step {
            Step::Answer(reply) => (self.window.push(next.protocol, reply))
                .and_then(|it| self.push_reply(next.protocol, it)),
            Step::Block(blocked) => return self.begin_blocking(next.protocol, blocked, next.span),
            step => {
                let place = self
                    .window
                    .enter(choice.access, next.protocol, next.reservation);
                self.window.note_order(choice.order);
                self.start(place, step, next.span, choice.path, context);
                self.push_replies()
            }
        };
        if is_timed_alone && event.is_none() {
            self.note_finished();
        }
        event
    }

    /// Starts a command that has entered the window.
    pub(super) fn start(
        &mut self,
        place: Place,
        step: Step,
        mut span: Option<Box<Span>>,
        path: CommandPath,
        context: &mut Context<'_>,
    ) {
        let (mut requests, window) = (self.requests_at(place), &mut self.window);
        requests.accepts_local = self.session.reads_locally() && local_reads::is_read(&step);
        if let Step::Transaction(transaction) = &step {
            requests.note_quorum_reads(transaction, span.as_deref_mut());
        }
        match (span, path == CommandPath::Transaction) {
            (None, false) => window.start(place, step.run(requests), context),
            (None, true) => window.start(place, step.join(requests), context),
            (Some(span), false) => {
                window.start(place, requests.traced(span, |it| step.run(it)), context)
            }
            (Some(span), true) => {
                window.start(place, requests.traced(span, |it| step.join(it)), context)
            }
        }
    }

    /// Starts several commands that one future executes.
    #[inline(never)]
    fn start_together(&mut self, choice: Choice, context: &mut Context<'_>) {
        let commands = self.pending.drain(..choice.count).map(|it| {
            let place = self
                .window
                .enter(choice.access, it.protocol, it.reservation);
            (place, it.step)
        });
        let (places, steps): (Vec<Place>, Vec<Step>) = commands.unzip();
        self.window.note_order(choice.order);
        let requests = self.requests(ReplyPlace::Combined);
        match (choice.path, &steps[0]) {
            (CommandPath::SameKey, Step::Call(key, _, caller)) => {
                let (key, caller) = (key.clone(), *caller);
                let calls = steps.into_iter().filter_map(|step| match step {
                    Step::Call(_, call, _) => Some(call),
                    _ => None,
                });
                let work = requests
                    .change_pipeline(key, KeyFunction::of(calls, Replies::Pipeline, caller));
                self.window.start_batch(places, work, context);
            }
            (CommandPath::MultiGet, _) => {
                let commands = steps.into_iter().filter_map(|step| match step {
                    Step::Each(database, Keys::Get(names), caller) => {
                        Some((database, names, caller))
                    }
                    _ => None,
                });
                let mut requests = self.requests_at(places[0]);
                requests.accepts_local = self.session.reads_locally();
                let work = requests.get_many_together(commands.collect());
                self.window.start_batch(places, work, context);
            }
            (_, first) => {
                // Commands on one key keep their caller, because a later command may have changed the protocol.
                let caller = match (choice.access, first) {
                    (AccessSet::Key { .. }, Step::Call(.., caller)) => *caller,
                    _ => self.session.next_caller(),
                };
                self.window
                    .start_batch(places, requests.transact_pipeline(steps, caller), context);
            }
        }
    }

    /// Executes commands synchronously, as long as this node is the only owner of their keys.
    fn execute_as_single_owner(&mut self) -> Option<Event> {
        let first = &first_key(&self.pending.front()?.step)?;
        let route = Arc::clone(&self.route);
        let epoch = route.guard.wal.epoch();
        let mut requests = route
            .guard
            .begin_single_owner(Api::Resp, self.arrived, first)?;
        self.transfer.unlogged_since.get_or_insert(epoch);
        let mut replies = Vec::new();
        while !self.out.is_full() {
            let changed = changes_of_one_key(&self.pending).map(|(key, caller, calls)| {
                change(&mut requests, key, caller, &calls, &mut replies)
            });
            if let Some(changed) = changed {
                changed?;
                let mut event = None;
                for reply in replies.drain(..) {
                    let (protocol, reply) =
                        (self.pending.pop_front()?.protocol, route.counted(reply));
                    match event {
                        None => event = self.push_reply(protocol, reply),
                        Some(_) => self.window.push_finished(protocol, reply),
                    }
                }
                if event.is_some() {
                    return event;
                }
                continue;
            }
            let next = self.pending.front_mut().filter(|it| it.span.is_none())?;
            if write_reply(
                &mut requests,
                &route,
                &next.step,
                next.protocol,
                self.out.buffer(),
            )
            .is_some()
            {
                self.pending.pop_front();
                self.failures = 0;
                self.note_reply();
                continue;
            }
            let reply = execute(&mut requests, &route, &mut next.step)?;
            let protocol = next.protocol;
            self.pending.pop_front();
            if let Some(event) = self.push_reply(protocol, reply) {
                return Some(event);
            }
        }
        None
    }
}
