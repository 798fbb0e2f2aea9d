//! Starts the next commands.

use std::sync::Arc;

use super::{Connection, Event, changes_of_one_key};
use crate::{
    resp::execute::single_owner::{change, execute, first_key, write_reply},
    telemetry::Api,
};

impl Connection {
    /// Executes commands synchronously, as long as this node is the only owner of their keys. Call this only if no
    /// command is in flight.
    pub(super) fn execute_as_single_owner(&mut self) -> Option<Event> {
        let step = &self.pending.front().filter(|it| it.span.is_none())?.step;
        let first = &first_key(step)?;
        let route = Arc::clone(&self.route);
        let mut requests = route
            .guard
            .begin_single_owner(Api::Resp, self.arrived, first)?;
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
                (&next.step, next.protocol),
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
