//! SUBSCRIBE, PUBLISH, PUBSUB and their relatives.

use bytes::Bytes;

use super::{
    command::{ChannelCommand, ParsedCommand, Question, SessionCommand},
    row::{Group, ParseResult, other},
    scanning::bounded_pattern,
};
use crate::{
    pattern::Pattern,
    subscription::{
        Topic,
        TopicKind::{self, Channel, ShardChannel},
    },
    wire::{fault::Fault, parser::Arguments, subcommand::Subcommand},
};

/// Largest message, in bytes. It travels between nodes in one piece.
const MESSAGE_BYTES_MAX: usize = 8 << 20;

pub(crate) const GROUPS: &[Group] = &[Group {
    commands: &[
        other("subscribe", -2, |command| subscribe(command, Channel)),
        other("psubscribe", -2, |command| {
            subscribe(command, TopicKind::Pattern)
        }),
        other("ssubscribe", -2, |command| subscribe(command, ShardChannel)).all_keys(),
        other("unsubscribe", -1, |command| unsubscribe(command, Channel)),
        other("punsubscribe", -1, |command| {
            unsubscribe(command, TopicKind::Pattern)
        }),
        other("sunsubscribe", -1, |command| {
            unsubscribe(command, ShardChannel)
        })
        .all_keys(),
        other("publish", 3, |command| publish(command, Channel)),
        other("spublish", 3, |command| publish(command, ShardChannel)).keys(1, 1, 1),
        other("pubsub", -2, pubsub).options("CHANNELS NUMPAT NUMSUB SHARDCHANNELS SHARDNUMSUB"),
    ],
    differences: "These commands cover the subscribers of all nodes: see [publish and subscribe](redis-messages.md#publish-and-subscribe). For cluster clients, `PUBSUB` [counts each subscriber at one node](redis-failover.md#counts-of-subscribers).",
}];

/// The topics that the arguments from `first` on name. The names are copied, because subscriptions keep them.
fn topics(command: &Arguments, first: usize, kind: TopicKind) -> Vec<Topic> {
    let names = command.from(first).map(Bytes::copy_from_slice);
    names.map(|name| Topic { kind, name }).collect()
}

fn subscribe(command: &Arguments, kind: TopicKind) -> ParseResult {
    let topics = topics(command, 1, kind);
    for pattern in topics.iter().filter(|it| it.kind == TopicKind::Pattern) {
        bounded_pattern(pattern.name.clone())?;
    }
    Ok(ParsedCommand::Session(SessionCommand::Subscribe(topics)))
}

fn unsubscribe(command: &Arguments, kind: TopicKind) -> ParseResult {
    let names = command.bytes_from(1);
    Ok(ParsedCommand::Session(SessionCommand::Unsubscribe(
        kind, names,
    )))
}

fn publish(command: &Arguments, kind: TopicKind) -> ParseResult {
    let (name, size) = (command.bytes(1), command.get(2).len());
    if size > MESSAGE_BYTES_MAX {
        return Err(Fault::LargeMessage { size });
    }
    let publish = ChannelCommand::Publish(Topic { kind, name }, command.bytes(2));
    Ok(ParsedCommand::Cluster(Question::Channels(publish)))
}

fn pubsub(command: &Arguments) -> ParseResult {
    let part = Subcommand::of("pubsub", command);
    let kind = if part.name.starts_with("shard") {
        ShardChannel
    } else {
        Channel
    };
    let parsed = match part.name.as_str() {
        "channels" | "shardchannels" if command.len() == 2 => {
            ChannelCommand::List(kind, Pattern("*".into()))
        }
        "channels" | "shardchannels" if command.len() > 3 => return Err(part.too_long()),
        "channels" | "shardchannels" => {
            ChannelCommand::List(kind, bounded_pattern(command.bytes(2))?)
        }
        "numsub" | "shardnumsub" => ChannelCommand::Subscribers(topics(command, 2, kind)),
        "numpat" => {
            part.check(2)?;
            ChannelCommand::PatternCount
        }
        _ => return Err(part.unknown()),
    };
    Ok(ParsedCommand::Cluster(Question::Channels(parsed)))
}
