//! The commands by which a client asks for pushes, and what they mean for its other commands.

use std::sync::Arc;

use bytes::Bytes;

use super::Session;
use crate::{
    notifications::{Topic, TopicKind},
    resp::{
        clients::identity::authorize_topic,
        commands::{
            command::{About, ParsedCommand, SessionCommand},
            tracking::{TrackingCommand, TrackingOptions},
        },
        execute::step::Step,
        push::{pubsub::subscriptions, tracking::Tracking},
        wire::{
            fault::Fault,
            parser::Arguments,
            reply::{OK, Protocol, Reply},
            subcommand::lower,
        },
    },
    sync::lock,
};

/// Size in bytes of the pushes that a connection takes from its mailbox at a time.
const PUSH_BYTES: usize = 64 * 1024;

impl Session {
    /// Removes the next pushes from the mailbox. `None` if there are none, or if they would split the reply to EXEC.
    pub(in crate::resp) fn next_pushes(&mut self) -> Option<Vec<Bytes>> {
        let is_within_reply = !self.pipeline.is_empty() || self.is_undecided();
        if is_within_reply || !self.client.mailbox.has_pushes() || !self.may_receive_pushes() {
            return None;
        }
        let expects_pushes = self.client.is_subscribed() || self.client.profile.is_monitor();
        if self.client.protocol() == Protocol::Resp2 && !expects_pushes {
            // The client would mistake a push for a reply.
            self.client.mailbox.take(usize::MAX);
            return None;
        }
        Some(self.client.mailbox.take(PUSH_BYTES))
    }

    pub(in crate::resp) fn has_missed_pushes(&self) -> bool {
        self.client.mailbox.is_closed()
    }

    /// Ends the session if the users have changed, and the client may no longer use its channels, keys or MONITOR.
    fn may_receive_pushes(&mut self) -> bool {
        let accounts = &self.port.guard.accounts;
        let changes = accounts.changes();
        if std::mem::replace(&mut self.pushes_authorized, changes) != changes {
            let is_known = self.identity.unauthenticated(accounts).is_none();
            let access = self.identity.access();
            let mut prefixes = self.tracking.iter().flat_map(Tracking::prefixes);
            self.is_over |= !is_known
                || (self.client.profile.is_monitor() && access.all_keys().is_err())
                || prefixes.any(|prefix| access.scan(prefix).is_err())
                || lock(&self.client.topics)
                    .iter()
                    .any(|it| authorize_topic(access, it).is_err());
        }
        !self.is_over
    }

    /// Whether the client has subscriptions or tracks keys, or its transaction will begin to.
    #[inline]
    pub(super) fn may_push(&self) -> bool {
        self.receives_pushes || self.queue.as_ref().is_some_and(|it| it.has_tracking)
    }

    /// Handles a command of a client that has subscriptions or tracks keys.
    pub(super) fn take_with_pushes(&mut self, parsed: ParsedCommand, command: &Arguments) -> Step {
        if self.protocol == Protocol::Resp2
            && self.client.is_subscribed()
            && let Some(reply) = reply_while_subscribed(&parsed, command)
        {
            return Step::Answer(reply);
        }
        let step = self.take_parsed(parsed, command);
        let Some(tracking) = &mut self.tracking else {
            return step;
        };
        let tracked = step.is_cacheable().map(|it| tracking.tracked(it));
        // CLIENT CACHING applies to the next command or transaction.
        if self.queue.is_none() && !command.get(0).eq_ignore_ascii_case(b"client") {
            tracking.end_caching();
        }
        match tracked {
            Some(tracked) => Step::Tracked(Box::new((step, tracked))),
            None => step,
        }
    }

    pub(super) fn subscribe(&mut self, topics: Vec<Topic>) -> Step {
        let (guard, client) = (Arc::clone(&self.port.guard), Arc::clone(&self.client));
        self.ends_batch = true;
        Step::Task(Box::pin(async move {
            let subscribed = subscriptions::subscribe(&guard, &client, topics).await;
            subscribed.unwrap_or_else(Into::into)
        }))
    }

    pub(super) fn unsubscribe(&mut self, kind: TopicKind, names: Vec<Bytes>) -> Step {
        let (guard, client) = (Arc::clone(&self.port.guard), Arc::clone(&self.client));
        self.ends_batch = true;
        Step::Task(Box::pin(async move {
            subscriptions::unsubscribe(&guard, &client, kind, names)
        }))
    }

    /// Executes CLIENT TRACKING and its relatives.
    pub(super) fn track(&mut self, command: TrackingCommand) -> Step {
        let reply = match command {
            TrackingCommand::On(options) => {
                return self.begin_tracking(options).unwrap_or_else(Step::Answer);
            }
            TrackingCommand::Off => {
                self.tracking = None;
                self.ends_batch = true;
                OK
            }
            TrackingCommand::Caching(choice) => {
                Tracking::set_caching(self.tracking.as_mut(), choice)
                    .map_or_else(Into::into, |()| OK)
            }
            TrackingCommand::Redirection => Tracking::redirection(self.tracking.as_ref()),
            TrackingCommand::Info => Tracking::info(self.tracking.as_ref()),
        };
        Step::Answer(reply)
    }

    fn begin_tracking(&mut self, options: TrackingOptions) -> Result<Step, Reply> {
        let (guard, access) = (&self.port.guard, self.identity.access());
        for prefix in options.watched_prefixes() {
            Fault::check_name(&prefix, guard.limits.max_key_size)?;
            if let Err(denied) = access.scan(&prefix) {
                return Ok(self.deny(denied));
            }
        }
        let confirmed = Tracking::begin(&mut self.tracking, options, &self.port, &self.client)?;
        self.receives_pushes = true;
        Ok(confirmed.map_or(Step::Answer(OK), |confirmed| {
            Step::Task(Box::pin(async move {
                confirmed.await;
                OK
            }))
        }))
    }

    /// Ends all subscriptions, the tracking and MONITOR.
    pub(super) fn end_pushes(&mut self) {
        self.port.monitoring.monitors.remove(&self.client);
        subscriptions::unsubscribe_all(&self.port.guard, &self.client);
        (self.tracking, self.receives_pushes) = (None, false);
    }
}

/// The reply to a command of a subscriber in RESP2, which has only a few commands. `None` if the command has its usual
/// meaning.
fn reply_while_subscribed(parsed: &ParsedCommand, command: &Arguments) -> Option<Reply> {
    use SessionCommand::{Quit, Reset, Subscribe, Unsubscribe};
    const WITH_SUBCOMMANDS: [&str; 13] = [
        "acl", "client", "cluster", "command", "config", "latency", "memory", "object", "pubsub",
        "script", "slowlog", "xgroup", "xinfo",
    ];
    match parsed {
        ParsedCommand::Session(Subscribe(_) | Unsubscribe(..) | Quit | Reset) => None,
        ParsedCommand::Fault(fault) if fault.aborts_transaction() => None,
        ParsedCommand::Fault(Fault::LateCount("ping")) => None,
        ParsedCommand::Node(About::Ping(text)) => Some(Reply::list(
            ["pong".into(), text.clone().unwrap_or_default()].into_iter(),
        )),
        _ => {
            let mut name = lower(command.get(0));
            if command.len() > 1 && WITH_SUBCOMMANDS.contains(&name.as_str()) {
                name = format!("{name}|{}", lower(command.get(1)));
            }
            Some(Reply::error(format!(
                "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed \
                 in this context"
            )))
        }
    }
}
