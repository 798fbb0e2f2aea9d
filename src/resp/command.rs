//! What a command asks for, independent of how it is written.

use std::time::Duration;

use bytes::Bytes;

use super::{
    call::Call,
    discovery::parsed::DiscoveryCommand,
    entry::Life,
    fault::Fault,
    monitoring::parsed::MonitoringCommand,
    parser::Arguments,
    pattern::Pattern,
    reply::{Protocol, Reply},
    scanning::ScanOptions,
    tracking::options::TrackingCommand,
};
use crate::{
    key::Database,
    notifications::{Topic, TopicKind},
    security::TokenHash,
};

/// A parsed command.
#[derive(Clone, Debug)]
pub(super) enum ParsedCommand {
    /// A read, write or delete of one key that computes nothing from the stored value.
    Plain(Bytes, Plain),
    /// As `Plain`, but for several keys, as in MGET. Each key is a request of its own.
    Each(Keys),
    /// A command that computes its reply or new values from the stored values of its keys, such as INCR.
    Call(Call),
    /// A command that waits until one of its keys has a value, such as BLPOP.
    Block(Box<BlockingCall>),
    /// A command on the whole cluster, such as SCAN, FLUSHDB or SCRIPT LOAD.
    Cluster(Question),
    /// A command about the node, such as INFO or PING.
    Node(About),
    /// A command by which a client finds the nodes, such as CLUSTER SLOTS.
    Discovery(DiscoveryCommand),
    /// A command that concerns the connection.
    Session(SessionCommand),
    /// A script, with the text or the digest that identifies it.
    Script(Box<ScriptCall>),
    /// The command is invalid.
    Fault(Fault),
}

impl From<Call> for ParsedCommand {
    fn from(call: Call) -> Self {
        Self::Call(call)
    }
}

impl ParsedCommand {
    /// The command as a transaction or a script executes it. A blocking command does not wait there.
    pub(super) fn without_blocking(self) -> Self {
        match self {
            Self::Block(blocking) => Self::Call(blocking.call),
            other => other,
        }
    }

    /// Whether this is a command without keys that the node refuses while it cannot serve requests. The coordinator
    /// refuses commands on keys in that state, so they need no check here.
    pub(super) const fn is_refused_while_loading(&self) -> bool {
        matches!(
            self,
            Self::Node(About::Ping(_))
                | Self::Cluster(
                    Question::Scan(_)
                        | Question::LoadScript(_)
                        | Question::AreLoaded(_)
                        | Question::Channels(_)
                )
                | Self::Session(SessionCommand::Subscribe(_))
                | Self::Script(_)
        )
    }
}

/// A read, write or delete of one key that computes nothing from the stored value. Such a write takes one round trip to
/// the owners. A write that depends on the stored value takes two.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Plain {
    Get,
    Exists,
    /// Returns how many keys were deleted.
    Delete,
    Set {
        value: Bytes,
        life: Life,
    },
}

/// Requests on several keys.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Keys {
    Get(Vec<Bytes>),
    Set(Vec<(Bytes, Bytes)>),
    /// Returns how many had a value.
    Delete(Vec<Bytes>),
    /// Returns how many have a value.
    Exist(Vec<Bytes>),
}

#[derive(Clone, Debug)]
pub(super) enum Question {
    Scan(ScanOptions),
    Keys(Pattern),
    RandomKey,
    Count,
    Flush,
    FlushAll,
    /// Makes a script known to all nodes, so that it can be called by its digest.
    LoadScript(Bytes),
    /// Whether scripts with these digests are loaded.
    AreLoaded(Vec<String>),
    FlushScripts,
    Channels(ChannelCommand),
}

/// A command that concerns the subscribers of all nodes.
#[derive(Clone, Debug)]
pub(super) enum ChannelCommand {
    Publish(Topic, Bytes),
    /// The reply that `Publish` would have, without a message. Scripts use it, because they publish when they end.
    Reach(Topic),
    /// The number of subscribers of each channel.
    Subscribers(Vec<Topic>),
    /// The channels of this kind that have subscribers and match the pattern.
    List(TopicKind, Pattern),
    /// The number of patterns that have subscribers.
    PatternCount,
}

/// A command such as BLPOP.
#[derive(Clone, Debug)]
pub(super) struct BlockingCall {
    /// The command on all its keys, which returns null instead of waiting.
    pub(super) call: Call,
    pub(super) sources: Vec<Source>,
    /// `None` means no limit.
    pub(super) timeout: Option<Duration>,
}

/// A key for which a blocking command waits.
#[derive(Clone, Debug)]
pub(super) struct Source {
    /// Returns the number of the key's elements.
    pub(super) length: Call,
    /// The blocking command on this key alone, which returns null instead of waiting.
    pub(super) take: Call,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) enum About {
    Ping(Option<Bytes>),
    Echo(Bytes),
    Time,
    /// The requested sections in lower case. Empty for the default sections.
    Info(Vec<String>),
    /// The settings that match one of these patterns.
    Config(Vec<Pattern>),
    /// The descriptions of these commands, or of all.
    Commands(Option<Vec<String>>),
    CommandCount,
    /// A fixed reply.
    Fixed(Reply),
}

#[derive(Clone, PartialEq, Debug)]
pub(super) enum SessionCommand {
    Hello {
        protocol: Option<Protocol>,
        /// As in Redis, the options before an invalid one take effect, and then the command fails.
        options: Vec<Result<HelloOption, Fault>>,
    },
    Authenticate(Credentials),
    Select(Database),
    SetName(String),
    Name,
    Id,
    /// Accepted without effect.
    Ignored,
    Multi,
    Exec,
    Discard,
    Watch(Vec<Bytes>),
    Unwatch,
    Subscribe(Vec<Topic>),
    /// Without names, ends all subscriptions of this kind.
    Unsubscribe(TopicKind, Vec<Bytes>),
    Tracking(TrackingCommand),
    /// Ends the blocking command of the client with this id, with this reply.
    Unblock(i64, Reply),
    /// A command that inspects the node or its clients. Scripts cannot call it.
    Monitoring(Box<MonitoringCommand>),
    Reset,
    Quit,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) enum HelloOption {
    Authenticate(Credentials),
    SetName(String),
}

/// A call of a script.
#[derive(Clone, Debug)]
pub(super) struct ScriptCall {
    pub(super) script: ScriptName,
    pub(super) keys: Vec<Bytes>,
    pub(super) arguments: Vec<Bytes>,
    /// EVAL_RO and EVALSHA_RO: the script must not write.
    pub(super) is_read_only: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum ScriptName {
    Text(Bytes),
    /// The SHA-1 of the text, in lower case.
    Digest(String),
}

/// Credentials of AUTH or HELLO. The token is already hashed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Credentials {
    pub(super) name: Option<Bytes>,
    pub(super) token: TokenHash,
}

/// Recognises the most frequent commands without a lookup in the command table (module `table`).
///
/// `None` for all other commands, for a SET whose options depend on the stored value, and for invalid commands.
pub(super) fn plain(command: &Arguments) -> Option<ParsedCommand> {
    let (name, count) = (command.get(0), command.len());
    let is = |other: &[u8]| name.eq_ignore_ascii_case(other);
    let one = |plain| Some(ParsedCommand::Plain(command.bytes(1), plain));
    match name.len() {
        3 if is(b"get") && count == 2 => one(Plain::Get),
        3 if is(b"set") && count == 3 => one(Plain::Set {
            value: command.bytes(2),
            life: Life::Forever,
        }),
        3 if is(b"set") && count > 3 => {
            let life = super::strings::SetOptions::parse(command)
                .ok()?
                .plain_life()?;
            let value = command.bytes(2);
            one(Plain::Set { value, life })
        }
        3 if is(b"del") && count > 1 => delete(command),
        4 if is(b"mget") && count > 1 => {
            Some(ParsedCommand::Each(Keys::Get(command.bytes_from(1))))
        }
        4 if is(b"mset") && count > 1 && !count.is_multiple_of(2) => {
            let parts = command.bytes_from(1);
            let pairs = parts.chunks_exact(2);
            let pairs = pairs.map(|pair| (pair[0].clone(), pair[1].clone()));
            Some(ParsedCommand::Each(Keys::Set(pairs.collect())))
        }
        6 if is(b"exists") && count == 2 => one(Plain::Exists),
        6 if is(b"exists") && count > 2 => {
            Some(ParsedCommand::Each(Keys::Exist(command.bytes_from(1))))
        }
        6 if is(b"unlink") && count > 1 => delete(command),
        _ => None,
    }
}

fn delete(command: &Arguments) -> Option<ParsedCommand> {
    Some(if command.len() == 2 {
        ParsedCommand::Plain(command.bytes(1), Plain::Delete)
    } else {
        ParsedCommand::Each(Keys::Delete(command.bytes_from(1)))
    })
}
