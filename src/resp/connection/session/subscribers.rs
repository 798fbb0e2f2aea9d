//! Replies to PUBSUB for cluster clients, which add the replies of several nodes.

use std::sync::Arc;

use bytes::Bytes;

use super::Session;
use crate::{
    frontend::RequestGuard,
    notifications::{Topic, TopicKind},
    resp::{
        commands::{
            command::{ChannelCommand, Question},
            table::CommandId,
        },
        discovery::SubscriberScope,
        execute::step::Step,
        wire::{fault::Fault, reply::Reply},
    },
};

impl Session {
    /// The step for a PUBSUB command whose reply does not cover the whole cluster. `None` for any other command.
    pub(super) fn partial_pubsub(&self, question: &Question) -> Option<Step> {
        let Question::Channels(command) = question else {
            return None;
        };
        let is_pubsub = !matches!(
            command,
            ChannelCommand::Publish(..) | ChannelCommand::Reach(_)
        );
        // A client sends a transaction to one node only.
        if !is_pubsub || self.last_command == CommandId::EXEC {
            return None;
        }
        let discovery = &self.port.discovery;
        let is_empty = match discovery.subscriber_scope(&self.client, self.is_read_only) {
            SubscriberScope::Cluster => return None,
            SubscriberScope::Node => false,
            SubscriberScope::Empty => true,
        };
        let (guard, command) = (Arc::clone(&self.port.guard), command.clone());
        Some(Step::Task(Box::pin(async move {
            own_subscribers(&guard, command, is_empty).unwrap_or_else(Into::into)
        })))
    }
}

/// Describes the subscribers of this node. If `is_empty`, replies as if it had none.
fn own_subscribers(
    guard: &RequestGuard,
    command: ChannelCommand,
    is_empty: bool,
) -> Result<Reply, Fault> {
    let notifications = (!is_empty).then_some(&guard.notifications);
    let check = |name: &Bytes| Fault::check_name(name, guard.limits.max_key_size);
    Ok(match command {
        ChannelCommand::Subscribers(channels) => {
            channels.iter().try_for_each(|it| check(&it.name))?;
            let pairs = channels.into_iter().flat_map(|channel| {
                let count = notifications.map_or(0, |it| it.count_own_subscribers(&channel));
                [Reply::Bytes(channel.name), Reply::count(count)]
            });
            Reply::Array(pairs.collect())
        }
        ChannelCommand::List(kind, pattern) => {
            let name = pattern.0;
            check(&name)?;
            let names = notifications.map(|it| it.own_topic_names(&Topic { kind, name }));
            Reply::list(names.unwrap_or_default().into_iter())
        }
        ChannelCommand::PatternCount => {
            Reply::count(notifications.map_or(0, |it| it.count_own_topics(TopicKind::Pattern)))
        }
        ChannelCommand::Publish(..) | ChannelCommand::Reach(_) => Reply::Null,
    })
}
