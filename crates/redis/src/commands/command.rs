//! What a command asks for, independent of how it is written.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;

use super::{call::Call, entry::Life, scanning::ScanOptions, tracking::TrackingCommand};
use crate::{
    event::EventFlags,
    key::Database,
    pattern::Pattern,
    security::TokenHash,
    slot_set::SlotSet,
    subscription::{Topic, TopicKind},
    wire::{
        fault::Fault,
        reply::{Protocol, Reply},
    },
};

/// A parsed command.
#[derive(Clone, Debug)]
pub enum ParsedCommand {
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
    pub fn without_blocking(self) -> Self {
        match self {
            Self::Block(blocking) => Self::Call(blocking.call),
            other => other,
        }
    }

    /// Whether this is a command without keys that the node refuses while it cannot serve requests. The coordinator
    /// refuses commands on keys in that state, so they need no check here.
    pub const fn is_refused_while_loading(&self) -> bool {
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
pub enum Plain {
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
pub enum Keys {
    Get(Vec<Bytes>),
    Set(Vec<(Bytes, Bytes)>),
    /// Returns how many had a value.
    Delete(Vec<Bytes>),
    /// Returns how many have a value.
    Exist(Vec<Bytes>),
}

#[derive(Clone, Debug)]
pub enum Question {
    Scan(ScanOptions),
    Keys(Pattern),
    RandomKey,
    Count,
    /// WAIT. As a question, it does not block.
    Copies {
        replicas: i64,
        /// `None` if it is unlimited.
        timeout: Option<Duration>,
        /// The slots of the connection's writes. `None` stands for all slots.
        slots: Option<Arc<SlotSet>>,
    },
    DataId,
    Backup(Box<BackupCommand>),
    Flush,
    FlushAll,
    /// Makes a script known to all nodes, so that it can be called by its digest.
    LoadScript(Bytes),
    /// Whether scripts with these digests are loaded.
    AreLoaded(Vec<String>),
    FlushScripts,
    /// SCRIPT KILL, which concerns only the node that receives it.
    KillScripts,
    /// CONFIG SET notify-keyspace-events.
    SetEvents(EventFlags),
    Channels(ChannelCommand),
}

impl Question {
    pub const fn is_flush(&self) -> bool {
        matches!(self, Self::Flush | Self::FlushAll)
    }
}

/// A step of a backup. `id` is chosen by the client, and `token` is from the previous reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum BackupCommand {
    Begin {
        id: u64,
    },
    Changes {
        id: u64,
        token: u64,
    },
    /// `keys` have changed, and the client has not read them again. They are in their stored form.
    Cut {
        id: u64,
        token: u64,
        keys: Vec<Bytes>,
    },
}

/// A command that concerns the subscribers of all nodes.
#[derive(Clone, Debug)]
pub enum ChannelCommand {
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
pub struct BlockingCall {
    /// The command on all its keys, which returns null instead of waiting.
    pub call: Call,
    pub sources: Vec<Source>,
    /// `None` means no limit.
    pub timeout: Option<Duration>,
    /// Set for XREAD and XREADGROUP, which first read all their keys together.
    pub streams: Option<Arc<dyn StreamStarts>>,
}

/// A read of streams whose starts can depend on their last entries.
pub trait StreamStarts: std::fmt::Debug + Send + Sync {
    /// If the start in a stream depends on its last entry, a command that returns this entry.
    fn last_entry(&self, stream: usize) -> Option<Call>;

    /// Fixes the starts, given the streams with the encoded replies to [`Self::last_entry`]. Returns the read without waiting,
    /// and what a blocked client does with each stream.
    fn fixed(&self, replies: &[(usize, Bytes)]) -> (Call, Vec<Source>);
}

/// A key for which a blocking command waits.
#[derive(Clone, Debug)]
pub struct Source {
    /// Returns 0 or null if there is nothing to take. It is executed as a read, so its changes are discarded.
    pub probe: Call,
    /// The blocking command on this key alone, which returns null instead of waiting.
    pub take: Call,
    pub queueing: Queueing,
}

/// Which of the clients that wait for a key compete for its elements.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Queueing {
    /// All that take elements from a list or a sorted set.
    ByKey,
    /// Those in this consumer group.
    ByGroup(Bytes),
    /// None: each client gets each entry of a stream.
    None,
}

#[derive(Clone, PartialEq, Debug)]
pub enum About {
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
pub enum SessionCommand {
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
    /// ACL WHOAMI.
    User,
    /// CLIENT REPLY.
    SetReplies(ReplyMode),
    /// READONLY or READWRITE.
    SetReadOnly(bool),
    /// Accepted without effect.
    Ignored,
    /// ALLKEYS: the cluster port redirects no command of this connection, and its scans cover all slots.
    AllKeys,
    /// DEADLINE: after this time, the node closes the connection instead of executing its commands.
    Deadline(Duration),
    /// Scripts cannot call it. The session passes it on as a [`Question`].
    Backup(Box<BackupCommand>),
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

/// Whether a client gets replies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplyMode {
    On,
    Off,
    /// Off for the next command.
    Skip,
}

#[derive(Clone, PartialEq, Debug)]
pub enum HelloOption {
    Authenticate(Credentials),
    SetName(String),
}

/// A call of a script.
#[derive(Clone, Debug)]
pub struct ScriptCall {
    pub script: ScriptName,
    pub keys: Vec<Bytes>,
    pub arguments: Vec<Bytes>,
    /// EVAL_RO and EVALSHA_RO: the script must not write.
    pub is_read_only: bool,
    /// Whether SCRIPT KILL may stop the script. It may not if the script implements a command such as SORT.
    pub is_killable: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ScriptName {
    Text(Bytes),
    /// The SHA-1 of the text, in lower case.
    Digest(String),
}

/// Credentials of AUTH or HELLO. The token is already hashed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Credentials {
    pub name: Option<Bytes>,
    pub token: TokenHash,
}

/// A command by which a client finds the nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiscoveryCommand {
    Role,
    Info,
    MyId,
    Nodes,
    Shards,
    Slots,
}

/// A command that inspects the node or its clients.
#[derive(Clone, PartialEq, Debug)]
pub enum MonitoringCommand {
    /// CLIENT INFO.
    OwnClient,
    /// CLIENT LIST.
    Clients(Filter),
    /// CLIENT KILL with filters. Returns the number of clients.
    Kill(Filter),
    /// CLIENT KILL with only an address. Fails if no client has it.
    KillAddress(Filter),
    SetLibraryName(String),
    SetLibraryVersion(String),
    Monitor,
    /// At most this number of entries of the slow log.
    SlowCommands(usize),
    SlowCount,
    ResetSlowLog,
    Latency(LatencyCommand),
    MemoryStats,
    MemoryDoctor,
}

impl MonitoringCommand {
    /// Whether a user needs the `admin` permission. Only commands about the client's own connection do not.
    pub const fn needs_admin(&self) -> bool {
        !matches!(
            self,
            Self::OwnClient | Self::SetLibraryName(_) | Self::SetLibraryVersion(_)
        )
    }

    pub const fn is_monitor(&self) -> bool {
        matches!(self, Self::Monitor)
    }
}

/// A subcommand of LATENCY. Names are in lower case, and an empty list of names means all.
#[derive(Clone, PartialEq, Debug)]
pub enum LatencyCommand {
    Latest,
    History(String),
    Reset(Vec<String>),
    Histogram(Vec<String>),
    Doctor,
}

/// Maximum length of the name and the version of a library, in bytes. CLIENT LIST also cuts a client's name to it.
pub const LABEL_BYTES_MAX: usize = 256;

/// Selects the clients that meet all conditions that are set.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct Filter {
    pub ids: Option<BTreeSet<i64>>,
    pub kind: Option<ClientKind>,
    pub address: Option<String>,
    pub local_address: Option<String>,
    pub user: Option<String>,
    pub age_min: Duration,
    pub skips_caller: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum ClientKind {
    Normal,
    Subscriber,
    /// A master or a replica. No client of a node has this kind.
    Replication,
}
