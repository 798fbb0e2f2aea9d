//! Errors of commands, with the messages of Redis where it has one.

use thiserror::Error;

use super::{
    parser::{Arguments, Rejection},
    reply::Reply,
};
use crate::{security::Denied, subscription::TooManyPrefixes};

/// Maximum number of bytes of an unknown command that the error message repeats.
const REPEATED_BYTES_MAX: usize = 128;
const MALFORMED_COLLECTION: &str = "ERR shard-cache: malformed collection";

#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Fault {
    #[error("ERR unknown command '{name}', with args beginning with: {arguments}")]
    Unknown { name: String, arguments: String },
    #[error("ERR unknown subcommand '{name}'. Try {command} HELP.")]
    UnknownSubcommand { command: String, name: String },
    #[error(
        "ERR unknown subcommand or wrong number of arguments for '{name}'. Try {command} HELP."
    )]
    LongSubcommand { command: String, name: String },
    #[error("ERR wrong number of arguments for '{0}' command")]
    Count(String),
    /// Wrong number of arguments that passes the arity check, but that the command's own parser rejects. As in Redis,
    /// it does not abort a transaction.
    #[error("ERR wrong number of arguments for '{0}' command")]
    LateCount(&'static str),
    #[error(
        "EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command"
    )]
    ExecCount,
    #[error("ERR {0}")]
    Rejected(Rejection),
    #[error(
        "MASTERDOWN shard-cache: overloaded, not applied (large values in transit use all of this node's \
         budget for them)"
    )]
    NoMemory,
    #[error("OOM command not allowed when used memory > 'maxmemory'. See server.cache.eviction.")]
    OutOfMemory,
    #[error("ERR decrement would overflow")]
    DecrementOverflow,
    #[error("ERR syntax error")]
    Syntax,
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
    WrongType,
    /// The value has the type that the command expects, but cannot be decoded.
    #[error("{MALFORMED_COLLECTION}: delete or replace the key")]
    MalformedCollection,
    #[error("ERR string exceeds maximum allowed size: {0}")]
    TooLarge(ValueLimit),
    #[error("ERR collection exceeds maximum allowed size: {0}")]
    LargeCollection(ValueLimit),
    #[error(
        "ERR element exceeds maximum allowed size: it has {size} bytes, and the limit is {} MiB", max >> 20)]
    LargeElement { size: usize, max: usize },
    #[error(
        "ERR message exceeds maximum allowed size: it has {size} bytes, and the limit is 8 MiB"
    )]
    LargeMessage { size: usize },
    #[error(
        "ERR shard-cache: a channel or prefix has {size} bytes: at most {max} are allowed (server.cache.max_key_size)"
    )]
    LongName { size: usize, max: usize },
    #[error("ERR shard-cache: {0}")]
    Prefixes(#[from] TooManyPrefixes),
    #[error(
        "ERR Prefix '{prefix}' overlaps with {kind} prefix '{other}'. Prefixes for a single client must not overlap."
    )]
    Overlap {
        prefix: String,
        kind: &'static str,
        other: String,
    },
    #[error("ERR shard-cache: the command waits for {count} keys: at most {max} are allowed")]
    BlockingKeys { count: usize, max: usize },
    #[error("ERR no such key")]
    NoKey,
    #[error("ERR index out of range")]
    Index,
    #[error("ERR value is out of range")]
    OutOfRange,
    #[error("ERR value is out of range, must be positive")]
    NotPositive,
    #[error("ERR increment or decrement would overflow")]
    Overflow,
    #[error("ERR increment would produce NaN or Infinity")]
    NotFinite,
    #[error("ERR hash value is not an integer")]
    HashNoInteger,
    #[error("ERR hash value is not a float")]
    HashNoFloat,
    #[error("ERR the script has {size} bytes: at most {max} are allowed")]
    LongScript { size: usize, max: usize },
    /// An error of a script. The text includes the error code.
    #[error("{0}")]
    Script(String),
    /// An error that repeats arguments of the command. The text includes the error code.
    #[error("{0}")]
    Described(String),
    /// A script that runs as a read or an atomic update of its one declared key has accessed another key. This error is
    /// never sent to clients, because the script is then executed again as a transaction.
    #[error("MOREKEYS")]
    MoreKeys,
    /// Any other error. The text includes the error code.
    #[error("{0}")]
    Other(&'static str),
    #[error("ERR value is not an integer or out of range")]
    NoInteger,
    #[error("ERR value is not a valid float")]
    NoFloat,
    #[error("ERR invalid expire time in '{0}' command")]
    Expiry(&'static str),
    #[error("ERR NX and XX, GT or LT options at the same time are not compatible")]
    NxWithOthers,
    #[error("ERR GT and LT options at the same time are not compatible")]
    GtWithLt,
    #[error("ERR Unsupported option {0}")]
    Option(String),
    #[error("ERR DB index is out of range")]
    Database,
    #[error("NOPROTO unsupported protocol version")]
    Protocol,
    #[error("ERR Protocol version is not an integer or out of range")]
    NoProtocol,
    #[error("ERR Syntax error in HELLO option '{0}'")]
    HelloOption(String),
    #[error("ERR Client names cannot contain spaces, newlines or special characters.")]
    Name,
    #[error("ERR Unknown client type '{0}'")]
    ClientType(String),
    #[error("ERR Unrecognized option '{0}'")]
    ClientAttribute(String),
    #[error("ERR {0} cannot contain spaces, newlines or special characters.")]
    AttributeCharacters(String),
    #[error("ERR shard-cache: {attribute} has {size} bytes: at most {max} are allowed")]
    LongAttribute {
        attribute: String,
        size: usize,
        max: usize,
    },
    #[error("ERR invalid cursor")]
    Cursor,
    #[error("ERR MULTI calls can not be nested")]
    Nested,
    #[error("ERR {0} without MULTI")]
    NoMulti(&'static str),
    #[error("ERR WATCH inside MULTI is not allowed")]
    WatchInMulti,
    #[error("EXECABORT Transaction discarded because of previous errors.")]
    Aborted,
    #[error("ERR This instance has cluster support disabled")]
    NoCluster,
    #[error("ERR Number of keys can't be negative")]
    NegativeKeys,
    #[error("ERR Number of keys can't be greater than number of args")]
    ManyKeys,
    #[error("NOSCRIPT No matching script. Please use EVAL.")]
    NoScript,
    #[error(
        "ERR AUTH <password> called without any password configured for the default user. Are you sure your \
         configuration is correct?"
    )]
    NoPassword,
    #[error("NOAUTH Authentication required.")]
    NoAuth,
    #[error("NOAUTH This cluster requires a client certificate: connect over TLS with one.")]
    NoCertificate,
    #[error("NOPERM this user has no permissions to access one of the keys used as arguments")]
    NoKeyRight,
    #[error("NOPERM this user has no permissions to run commands on all keys")]
    NoAdmin,
    /// Contains the name of the command.
    #[error("ERR at least 1 input key is needed for '{0}' command")]
    NoInputKeys(String),
    #[error(
        "ERR shard-cache: the replies of a transaction can have at most server.resp.max_value_size together, from 8 to 65 MiB"
    )]
    LargeReplies,
    #[error(
        "ERR shard-cache: the values of a transaction or of a command on several keys can have at most {mib} MiB together: \
         they have at least {bytes} bytes"
    )]
    LargeValues { bytes: usize, mib: usize },
    /// Like [`Self::LargeReplies`], whose text nodes compare, but with the sizes.
    #[error(
        "{}: they have at least {bytes} bytes, and the limit is {max}",
        Self::LargeReplies
    )]
    ReplyBytes { bytes: usize, max: usize },
    #[error(
        "ERR transaction exceeds maximum allowed size: it has {count} keys, and the limit is {max}. Split it, or use a pipeline \
         without MULTI"
    )]
    LargeTransaction { count: usize, max: usize },
    #[error(
        "ERR transaction exceeds maximum allowed size: with those that it flushes, it has at least {count} keys, and the limit is \
         {max}. Flush outside the transaction"
    )]
    LargeFlush { count: usize, max: usize },
    #[error(
        "MASTERDOWN shard-cache: overloaded, not applied (large transactions use this node's budget of {max} keys)"
    )]
    NoKeyBudget { max: usize },
    #[error("ERR shard-cache: the scripts of a transaction take too long")]
    SlowScripts,
    #[error(
        "MASTERDOWN shard-cache: contended, not applied (other clients have changed or leased its keys for 10 s)"
    )]
    Contended,
    #[error("WRONGPASS invalid username-password pair or user is disabled.")]
    WrongPassword,
}

impl From<Denied> for Fault {
    fn from(denied: Denied) -> Self {
        match denied {
            Denied::NoCertificate => Self::NoCertificate,
            Denied::NoToken => Self::NoAuth,
            Denied::WrongToken => Self::WrongPassword,
            Denied::Key | Denied::Read => Self::NoKeyRight,
            Denied::Admin => Self::NoAdmin,
        }
    }
}

impl Fault {
    /// The error for an unknown command. It repeats the beginning of the arguments.
    pub fn unknown(command: &Arguments) -> Self {
        let mut arguments = String::new();
        for argument in command.from(1) {
            // In Redis, a zero byte ends the argument.
            let argument = argument.split(|byte| *byte == 0).next().unwrap_or_default();
            if arguments.len() >= REPEATED_BYTES_MAX {
                break;
            }
            let left = REPEATED_BYTES_MAX - arguments.len();
            let part = &argument[..argument.len().min(left)];
            arguments.push_str(&format!("'{}' ", String::from_utf8_lossy(part)));
        }
        let name = command.get(0);
        let name = &name[..name.len().min(REPEATED_BYTES_MAX)];
        Self::Unknown {
            name: lossy_text(name),
            arguments,
        }
    }

    /// Checks the length of a channel, a pattern of channels, or a prefix of keys.
    pub const fn check_name(name: &[u8], max: usize) -> Result<(), Self> {
        match name.len() {
            size if size > max => Err(Self::LongName { size, max }),
            _ => Ok(()),
        }
    }

    pub(crate) fn unknown_subcommand(command: &str, name: &[u8]) -> Self {
        Self::UnknownSubcommand {
            command: command.to_uppercase(),
            name: lossy_text(&name[..name.len().min(REPEATED_BYTES_MAX)]),
        }
    }

    /// Whether `reply` is [`Self::LargeReplies`], [`Self::ReplyBytes`] or [`Self::LargeValues`].
    pub fn is_size_of_transaction(reply: &Reply) -> bool {
        const STARTS: [&str; 2] = [
            "ERR shard-cache: the replies of a transaction",
            "ERR shard-cache: the values of a transaction",
        ];
        matches!(reply, Reply::Error(text) if STARTS.iter().any(|it| text.starts_with(it)))
    }

    /// Whether `reply` is this error, in encoded form or not.
    pub fn is_in(&self, reply: &Reply) -> bool {
        match reply {
            Reply::Encoded(encoded) => {
                let text = encoded.strip_prefix(b"-");
                text.is_some_and(|text| text.trim_ascii_end() == self.to_string().as_bytes())
            }
            Reply::Error(text) => **text == *self.to_string(),
            _ => false,
        }
    }

    /// Whether this error aborts the transaction that contains the command. Other errors only fail the command when
    /// EXEC executes it.
    pub const fn aborts_transaction(&self) -> bool {
        matches!(
            self,
            Self::Unknown { .. }
                | Self::UnknownSubcommand { .. }
                | Self::Count(_)
                | Self::Rejected(_)
                | Self::NoMemory
        )
    }
}

/// The size limit of a value in bytes, by the setting that it stems from.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum ValueLimit {
    #[error("{0} bytes (server.cache.max_value_size)")]
    Cache(usize),
    #[error("{0} bytes (server.resp.max_value_size)")]
    Resp(usize),
}

impl ValueLimit {
    pub const fn bytes(self) -> usize {
        let (Self::Cache(bytes) | Self::Resp(bytes)) = self;
        bytes
    }
}

/// The text of the first error in a reply that reports a value or an argument above its size limit.
#[inline]
pub fn size_error(reply: &Reply) -> Option<&str> {
    let text = match reply {
        Reply::Error(text) => text,
        Reply::Encoded(encoded) => str::from_utf8(encoded.strip_prefix(b"-")?).ok()?.trim_end(),
        // Only the reply to EXEC has errors as elements.
        Reply::Array(replies) => return replies.iter().find_map(size_error),
        _ => return None,
    };
    let signs = [
        "exceeds maximum allowed size",
        "ERR an argument has",
        "its memory exceeded the limit",
        "MiB together",
        "bytes together",
        "the replies of a transaction can have",
        "the reply would exceed",
    ];
    signs.iter().any(|it| text.contains(it)).then_some(text)
}

/// Whether a reply contains [`Fault::MalformedCollection`], also as the error of a script.
#[inline]
pub fn reports_malformed_collection(reply: &Reply) -> bool {
    match reply {
        Reply::Error(text) => text.starts_with(MALFORMED_COLLECTION),
        Reply::Encoded(encoded) => encoded
            .strip_prefix(b"-")
            .is_some_and(|it| it.starts_with(MALFORMED_COLLECTION.as_bytes())),
        Reply::Array(replies) => replies.iter().any(reports_malformed_collection),
        _ => false,
    }
}

impl From<Rejection> for Fault {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::NoMemory => Self::NoMemory,
            Rejection::Argument { .. } | Rejection::Command { .. } => Self::Rejected(rejection),
        }
    }
}

impl From<Fault> for Reply {
    fn from(fault: Fault) -> Self {
        Self::error(fault.to_string())
    }
}

/// The text of an argument for an error message. Invalid UTF-8 is replaced.
pub fn lossy_text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
