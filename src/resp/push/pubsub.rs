//! Publish and subscribe. `subscriptions` has the subscriber's side.

pub(in crate::resp) mod subscriptions;

use bytes::Bytes;
use futures_util::future::join_all;

use crate::{
    frontend::RequestGuard,
    notifications::{Topic, TopicKind},
    resp::{
        commands::command::ChannelCommand,
        wire::{fault::Fault, reply::Reply},
    },
    telemetry::traces::SpanScope,
};

/// Maximum number of channels of one PUBSUB NUMSUB that are counted at the same time.
const COUNTS_MAX: usize = 256;

/// Executes a command. A message is published when the future is first polled. `trace` is the command's span, if it
/// is sampled.
pub(in crate::resp) async fn execute(
    guard: &RequestGuard,
    trace: Option<&SpanScope>,
    command: ChannelCommand,
) -> Reply {
    try_execute(guard, trace, command)
        .await
        .unwrap_or_else(Into::into)
}

/// Executes commands in their order, and waits for the other nodes only once.
pub(in crate::resp) async fn execute_all(
    guard: &RequestGuard,
    trace: Option<&SpanScope>,
    commands: Vec<ChannelCommand>,
) -> Vec<Reply> {
    // `join_all` polls up to 30 futures in their order, and more of them in any order.
    const ORDERED_MAX: usize = 30;
    let mut replies = Vec::with_capacity(commands.len());
    for some in commands.chunks(ORDERED_MAX) {
        replies.extend(join_all(some.iter().map(|it| execute(guard, trace, it.clone()))).await);
    }
    replies
}

async fn try_execute(
    guard: &RequestGuard,
    trace: Option<&SpanScope>,
    command: ChannelCommand,
) -> Result<Reply, Fault> {
    let notifications = &guard.notifications;
    let check = |channel: &Topic| Fault::check_name(&channel.name, guard.limits.max_key_size);
    Ok(match command {
        ChannelCommand::Publish(channel, message) => {
            check(&channel)?;
            Reply::count(notifications.publish(&channel, message, trace).await)
        }
        ChannelCommand::Reach(channel) => {
            check(&channel)?;
            Reply::count(notifications.reach(&channel).await)
        }
        ChannelCommand::Subscribers(channels) => {
            channels.iter().try_for_each(check)?;
            let mut replies = Vec::with_capacity(2 * channels.len());
            for some in channels.chunks(COUNTS_MAX) {
                let counts = join_all(some.iter().map(|it| notifications.subscribers(it))).await;
                for (channel, count) in some.iter().zip(counts) {
                    replies.extend([Reply::Bytes(channel.name.clone()), Reply::count(count)]);
                }
            }
            Reply::Array(replies)
        }
        ChannelCommand::List(kind, pattern) => {
            let filter = Topic {
                kind,
                name: pattern.0,
            };
            check(&filter)?;
            Reply::list(notifications.topic_names(&filter).await.into_iter())
        }
        ChannelCommand::PatternCount => {
            let all = Topic {
                kind: TopicKind::Pattern,
                name: Bytes::from_static(b"*"),
            };
            Reply::count(notifications.topic_names(&all).await.len())
        }
    })
}
