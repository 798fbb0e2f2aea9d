//! Forwards and their results in the protocol between nodes.

use std::{sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use shard_cache_proto::peer::{
    self,
    forward::{self, item::Kind, plain},
    forward_replies,
};

use super::{
    ClientTransaction, Item, Watched,
    run::{Member, Results},
};
use crate::{
    coordinator::{Command, Ttl},
    key::Key,
    notifications::{Topic, TopicKind},
    resp::{
        Port,
        commands::{
            call::WatchedState,
            command::ChannelCommand,
            entry::{Caller, value_of},
        },
        execute::{remote, requests::Form, scripts::ScriptStep},
        wire::{
            parser::Arguments,
            reply::{Protocol, Reply},
        },
    },
    sync::lock,
};

fn encode_reply(reply: &Reply, protocol: Protocol) -> Bytes {
    let mut encoded = BytesMut::new();
    reply.write(protocol, &mut encoded);
    encoded.freeze()
}

/// Errors, integers and nulls do not stay encoded, because callers tell them apart.
fn decode_reply(encoded: Bytes) -> Reply {
    let line = || str::from_utf8(encoded.get(1..)?.strip_suffix(b"\r\n")?).ok();
    let plain = match encoded.first() {
        Some(b'-') => line().map(Reply::error),
        Some(b'$') if line() == Some("-1") => Some(Reply::Null),
        Some(b':') => line().and_then(|it| it.parse().ok()).map(Reply::Integer),
        _ => None,
    };
    plain.unwrap_or(Reply::Encoded(encoded))
}

/// `found` has the hashes of keys that the sequencer should expect in addition to the declared ones.
pub(super) fn encode_forward<'a>(
    members: impl Iterator<Item = &'a Member>,
    found: impl Iterator<Item = u64>,
) -> Bytes {
    let mut scripts = Vec::new();
    let transactions = members.map(|Member { transaction, .. }| {
        let watched = transaction.watched.iter().map(|it| forward::Watched {
            key: it.key.bytes().clone(),
            state: it.state().map(WatchedState::encode),
        });
        let items = transaction.items.iter().map(|item| forward::Item {
            keys: item.keys().iter().map(|it| it.bytes().clone()).collect(),
            kind: encode_item(item, transaction.caller.protocol, &mut scripts),
        });
        forward::Transaction {
            caller: Some(transaction.caller.encode()),
            exec: transaction.is_exec,
            watched: watched.collect(),
            items: items.collect(),
        }
    });
    let transactions = transactions.collect();
    peer::Forward {
        transactions,
        scripts,
        found_keys: found.collect(),
    }
    .encode_to_vec()
    .into()
}

fn encode_item(item: &Item, protocol: Protocol, scripts: &mut Vec<Bytes>) -> Option<Kind> {
    Some(match item {
        Item::Answer(reply) => Kind::Answer(encode_reply(reply, protocol)),
        Item::Call(_, call) => Kind::Call(peer::function::Command {
            arguments: call.command().bytes_from(0),
        }),
        Item::Plain(_, command, form) => {
            let (kind, value, ttl) = match command {
                Command::Get => (plain::Kind::Get, None, None),
                Command::Exists => (plain::Kind::Exists, None, None),
                Command::Delete => (plain::Kind::Delete, None, None),
                Command::Set {
                    value,
                    ttl: Ttl::After(ttl),
                } => (plain::Kind::Set, value.flat(), Some(ttl)),
                Command::Set { value, .. } => (plain::Kind::Set, value.flat(), None),
                Command::Evaluate(_) | Command::Update { .. } => return None,
            };
            Kind::Plain(forward::Plain {
                kind: kind.into(),
                value: value.cloned().unwrap_or_default(),
                ttl_millis: ttl.map_or(0, |it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX)),
                replies_ok: *form == Form::Ok,
            })
        }
        Item::Script(script) => match script.begin_commit() {
            Ok(()) => Kind::Script(script.encode(scripts)?),
            Err(killed) => Kind::Answer(encode_reply(&killed, protocol)),
        },
        Item::Ask(..) => return None,
    })
}

/// Returns the transactions, of which there is at least one, and the hashes of further keys.
pub(super) fn decode_forward(port: &Arc<Port>, encoded: Bytes) -> Option<(Vec<Member>, Vec<u64>)> {
    let peer::Forward {
        transactions,
        scripts,
        found_keys,
    } = peer::Forward::decode(encoded).ok()?;
    let scripts = scripts
        .iter()
        .map(|text| port.scripts.load(text).ok())
        .collect::<Option<Vec<_>>>()?;
    let decode_item = |forward::Item { keys, kind }| {
        let mut keys = Vec::from_iter(keys.into_iter().map(Key::new));
        Some(match kind? {
            Kind::Answer(reply) => Item::Answer(decode_reply(reply)),
            Kind::Call(command) => {
                let call = remote::call(&Arguments::of_parts(&command.arguments))
                    .ok()
                    .filter(|it| it.keys().len() == keys.len())?;
                Item::Call(keys, call)
            }
            Kind::Plain(plain) => {
                let (command, form) = decode_plain(&plain)?;
                Item::Plain(keys.pop()?, command, form)
            }
            Kind::Script(script) => {
                Item::Script(Box::new(ScriptStep::decode(port, script, keys, &scripts)?))
            }
        })
    };
    let members = transactions.into_iter().map(|it| {
        let watched = it.watched.into_iter().map(|it| {
            let watched = Watched::new(Key::new(it.key));
            *lock(&watched.state.found) = it.state.map(WatchedState::decode);
            watched
        });
        let items = it
            .items
            .into_iter()
            .map(decode_item)
            .collect::<Option<_>>()?;
        let transaction = ClientTransaction {
            items,
            watched: watched.collect(),
            is_exec: it.exec,
            caller: Caller::decode(&it.caller?),
        };
        Some(Member {
            transaction,
            unknown_scripts: Vec::new(),
        })
    });
    Some((
        members
            .collect::<Option<Vec<_>>>()
            .filter(|it| !it.is_empty())?,
        found_keys,
    ))
}

fn decode_plain(plain: &forward::Plain) -> Option<(Command, Form)> {
    Some(match plain::Kind::try_from(plain.kind).ok()? {
        plain::Kind::Get => (Command::Get, Form::Value),
        plain::Kind::Exists => (Command::Exists, Form::Found),
        plain::Kind::Delete if plain.replies_ok => (Command::Delete, Form::Ok),
        plain::Kind::Delete => (Command::Delete, Form::Found),
        plain::Kind::Set => {
            let ttl = match plain.ttl_millis {
                0 => Ttl::Never,
                millis => Ttl::After(Duration::from_millis(millis)),
            };
            // A slice would keep the whole message in memory.
            (
                Command::Set {
                    value: value_of(Bytes::copy_from_slice(&plain.value)),
                    ttl,
                },
                Form::Ok,
            )
        }
    })
}

pub(super) fn encode_results(members: &[Member], results: Vec<Results>) -> Bytes {
    let results = members.iter().zip(results).map(
        |(
            Member { transaction, .. },
            Results {
                reply, messages, ..
            },
        )| {
            let protocol = transaction.caller.protocol;
            let (replies, array) = match &reply {
                Reply::Array(replies) if transaction.is_exec => (
                    replies
                        .iter()
                        .map(|it| encode_reply(it, protocol))
                        .collect(),
                    true,
                ),
                // A watched key has changed.
                Reply::NullArray if transaction.is_exec => (Vec::new(), false),
                reply => (vec![encode_reply(reply, protocol)], false),
            };
            let messages = messages.into_iter().filter_map(|it| match it {
                ChannelCommand::Publish(channel, payload) => Some(forward_replies::Message {
                    shard: channel.kind == TopicKind::ShardChannel,
                    channel: channel.name,
                    payload,
                }),
                _ => None,
            });
            forward_replies::Result {
                replies,
                array,
                messages: messages.collect(),
            }
        },
    );
    peer::ForwardReplies {
        results: results.collect(),
        shared_keys: Vec::new(),
    }
    .encode_to_vec()
    .into()
}

/// Adds the hashes of the keys that other nodes use too. Protobuf merges messages that follow each other.
pub(super) fn with_shared_keys(results: &Bytes, shared_keys: Vec<u64>) -> Bytes {
    [
        &results[..],
        &peer::ForwardReplies {
            shared_keys,
            ..Default::default()
        }
        .encode_to_vec(),
    ]
    .concat()
    .into()
}

pub(super) struct ForwardResults {
    pub(super) results: Vec<Results>,
    /// The hashes of the keys that other nodes use too.
    pub(super) shared: Vec<u64>,
}

pub(super) fn decode_results(encoded: Bytes) -> Option<ForwardResults> {
    let peer::ForwardReplies {
        results,
        shared_keys,
    } = peer::ForwardReplies::decode(encoded).ok()?;
    let results = results.into_iter().map(|it| {
        let mut replies = it.replies.into_iter().map(decode_reply);
        let messages = it.messages.into_iter().map(|it| {
            let kind = if it.shard {
                TopicKind::ShardChannel
            } else {
                TopicKind::Channel
            };
            ChannelCommand::Publish(
                Topic {
                    kind,
                    name: it.channel,
                },
                it.payload,
            )
        });
        Results {
            reply: if it.array {
                Reply::Array(replies.collect())
            } else {
                replies.next().unwrap_or(Reply::NullArray)
            },
            messages: messages.collect(),
            events: Vec::new(),
        }
    });
    Some(ForwardResults {
        results: results.collect(),
        shared: shared_keys,
    })
}
