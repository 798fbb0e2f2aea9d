//! Conversion and validation of client requests, for gRPC and HTTP.
//!
//! Only this module and the gRPC services use the protobuf types of the client interface. Errors name the given value
//! and the limit that it violates.

use std::time::Duration;

use bytes::Bytes;
use shard_cache_membership::view::Liveness;
use shard_cache_proto::cache as pb;
use thiserror::Error;

use super::limits::{
    Limits, MAX_BATCH_BYTES, MAX_BATCH_ITEMS, MAX_KEY_SIZE, MAX_VALUE_SIZE, MessageLimit,
};
use crate::{
    clock::{Clock, Monotonic},
    collections,
    coordinator::{
        Command, Consistency, Degrade, Detail, Explanation, Hit, Request, RequestOptions, Ttl,
        explanation::{ExplainedOwner, ReplicaRequest, micros},
    },
    key::Key,
    store::{Form, Value},
    transport::LinkState,
    version::{Stamp, Version},
};

/// Longest time to live: ten years of 365 days.
pub const TTL_SECONDS_MAX: u64 = 10 * 365 * 24 * 3600;

/// A value as gRPC and HTTP return it: a Redis collection as JSON, and a string in one piece.
#[must_use]
pub fn readable(
    Hit {
        value,
        as_of_millis,
        ..
    }: Hit,
) -> (Bytes, Form) {
    match (collections::to_json(&value, as_of_millis), value.form()) {
        (None, form) => (collections::flatten(value), form),
        (Some(json), _) => (json.into(), Form::Text),
    }
}

/// Checks that a response may have a stored value. Redis clients can store larger ones.
pub fn check_readable(value: &Value, limits: &Limits) -> Result<(), Invalid> {
    let (size, max) = (value.size(), limits.max_value_size);
    match value.tree().is_some() && size > max {
        true => Err(Invalid::LargeStoredValue { size, max }),
        false => Ok(()),
    }
}

const NANOS_PER_SECOND: i32 = 1_000_000_000;

/// Why a request is invalid. Nothing was done, and retrying it is useless.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Invalid {
    #[error("key is empty: it must have 1 to {max} bytes")]
    EmptyKey { max: usize },
    #[error("key has {size} bytes: at most {max} are allowed ({MAX_KEY_SIZE})")]
    LongKey { size: usize, max: usize },
    #[error("key is not valid UTF-8 after percent-decoding")]
    KeyNotText,
    #[error("no payload: one of value and value_bytes is required; \"\" is a legal value")]
    NoPayload,
    #[error("value has {size} bytes: at most {max} are allowed ({setting})")]
    LargeValue {
        size: u64,
        max: usize,
        setting: &'static str,
    },
    #[error(
        "the stored value has {size} bytes: a response can have at most {max} ({MAX_VALUE_SIZE}); read it with a Redis \
         client, or a collection in pages over HTTP with the parameter cursor=0"
    )]
    LargeStoredValue { size: usize, max: usize },
    /// An HTTP body of unknown length exceeds `Limits::message_size_max`, which is more than twice the limit for
    /// values. It was not read to its end.
    #[error("value has more than {read} bytes: at most {max} are allowed ({MAX_VALUE_SIZE})")]
    EndlessValue {
        /// Bytes after which reading stopped.
        read: usize,
        max: usize,
    },
    #[error("body could not be read: {reason}")]
    Body { reason: String },
    #[error(
        "ttl is negative ({seconds} s, {nanos} ns): use 0 for no expiry, or omit it for the default"
    )]
    NegativeTtl { seconds: i64, nanos: i32 },
    #[error("ttl has {seconds} s: at most {TTL_SECONDS_MAX} s (10 years) are allowed")]
    LongTtl { seconds: u64 },
    #[error("ttl.nanos is {nanos}: 0 to 999999999 are allowed")]
    TtlNanos { nanos: i32 },
    #[error("consistency {value} is unknown: 0 (default), 1 ONE, 2 QUORUM and 3 ALL are allowed")]
    Consistency { value: i32 },
    #[error(
        "consistency ONE is not allowed for updates and fills, because a single owner may not have the newest value: use QUORUM (the default) or ALL"
    )]
    UpdateByOne,
    #[error(
        "no change: one of set, set_bytes, delete, add, append, append_bytes and touch is required"
    )]
    NoChange,
    /// A boolean condition or change, such as `if_absent` or `delete`, is set to `false`. Only `true` is valid.
    #[error("{field} is false: set it to true, or omit it")]
    NotTrue { field: &'static str },
    /// `if_version` is not a version that a value can have.
    #[error("if_version is not a valid version: use the version of an earlier response unchanged")]
    NoVersion,
    /// A parameter of the URL, or a field of a message, has an invalid value.
    #[error("{name}: {reason}")]
    Parameter {
        name: &'static str,
        /// The given value, and the accepted ones.
        reason: String,
    },
    /// The parameters of the URL are unknown or contradictory.
    #[error("parameters: {reason}")]
    Parameters { reason: String },
    #[error("the batch has {count} items: 1 to {max} are allowed ({MAX_BATCH_ITEMS})")]
    BatchCount { count: usize, max: usize },
    #[error("the batch has {size} bytes: at most {max} are allowed ({MAX_BATCH_BYTES})")]
    BatchSize { size: usize, max: usize },
    /// Earlier items of the batch have used up the size limit of the response.
    #[error(
        "the response to the batch would exceed {max} bytes ({MAX_BATCH_BYTES}): request this key in another batch"
    )]
    LongAnswer { max: usize },
    #[error("prefix has {size} bytes: at most {max} are allowed ({MAX_KEY_SIZE})")]
    LongPrefix { size: usize, max: usize },
    #[error("prefix is empty: to remove all keys, flush the cache")]
    EmptyPrefix,
    #[error("limit is {limit}: a page has at most {max} keys ({MAX_BATCH_ITEMS})")]
    PageLimit { limit: usize, max: usize },
    /// The message exceeds the size limit of the method. It was not read.
    #[error("the message has {size} bytes: {bound}")]
    LongMessage { size: usize, bound: MessageLimit },
    /// The message exceeds the size limit of the method after decompression. It was not decompressed to its end.
    #[error("the message has more than {read} bytes after decompression: {bound}")]
    LongInflated {
        /// Bytes after which decompression stopped.
        read: usize,
        bound: MessageLimit,
    },
    /// The message is not a valid protobuf message of the expected type, or its gRPC frame is invalid.
    #[error("the message is malformed: {reason}")]
    Malformed { reason: String },
    #[error("the call has {size} bytes of metadata: at most {max} are allowed")]
    LargeMetadata { size: usize, max: usize },
    #[error("grpc-timeout is malformed: 1 to 8 digits and one of H, M, S, m, u, n are expected")]
    GrpcTimeout,
}

impl Invalid {
    /// Whether the request has a value above its size limit.
    #[must_use]
    pub fn is_large_value(&self) -> bool {
        match self {
            Self::LargeValue { .. } | Self::EndlessValue { .. } => true,
            Self::LongMessage { .. } | Self::LongInflated { .. } => self.field() == "value",
            _ => false,
        }
    }

    /// The same error for a duration in another field than `ttl`.
    pub(crate) fn of_field(self, name: &'static str) -> Self {
        let reason = match self {
            Self::NegativeTtl { seconds, nanos } => {
                format!("{seconds} s, {nanos} ns; expected no negative time")
            }
            Self::LongTtl { seconds } => {
                format!("{seconds} s; at most {TTL_SECONDS_MAX} s (10 years) are allowed")
            }
            Self::TtlNanos { nanos } => format!("nanos is {nanos}; 0 to 999999999 are allowed"),
            other => return other,
        };
        Self::Parameter { name, reason }
    }

    /// The invalid field of the request.
    #[must_use]
    pub const fn field(&self) -> &'static str {
        match self {
            Self::EmptyKey { .. } | Self::LongKey { .. } | Self::KeyNotText => "key",
            Self::NoPayload
            | Self::LargeValue { .. }
            | Self::LargeStoredValue { .. }
            | Self::EndlessValue { .. }
            | Self::Body { .. } => "value",
            Self::NegativeTtl { .. } | Self::LongTtl { .. } | Self::TtlNanos { .. } => "ttl",
            Self::Consistency { .. } | Self::UpdateByOne => "consistency",
            Self::NoChange => "change",
            Self::NotTrue { field } => field,
            Self::NoVersion => "if_version",
            Self::Parameter { name, .. } => name,
            Self::Parameters { .. } => "parameters",
            Self::BatchCount { .. } | Self::BatchSize { .. } | Self::LongAnswer { .. } => "batch",
            Self::LongPrefix { .. } | Self::EmptyPrefix => "prefix",
            Self::PageLimit { .. } => "limit",
            Self::LongMessage { bound, .. } | Self::LongInflated { bound, .. } => bound.field(),
            Self::Malformed { .. } => "message",
            Self::LargeMetadata { .. } => "metadata",
            Self::GrpcTimeout => "grpc-timeout",
        }
    }
}

pub fn key(bytes: Bytes, limits: &Limits) -> Result<Key, Invalid> {
    let (size, max) = (bytes.len(), limits.max_key_size);
    match size {
        0 => Err(Invalid::EmptyKey { max }),
        _ if size > max => Err(Invalid::LongKey { size, max }),
        _ => Ok(Key::new(bytes)),
    }
}

pub fn value(bytes: Bytes, form: Form, limits: &Limits) -> Result<Value, Invalid> {
    check_size(bytes.len(), limits.max_value_size, MAX_VALUE_SIZE)?;
    Ok(Value::string(bytes, form))
}

pub fn check_size(size: usize, max: usize, setting: &'static str) -> Result<(), Invalid> {
    if size > max {
        let size = u64::try_from(size).unwrap_or(u64::MAX);
        return Err(Invalid::LargeValue { size, max, setting });
    }
    Ok(())
}

/// Validates a time to live. Zero means that the value does not expire.
pub fn ttl(duration: Duration) -> Result<Ttl, Invalid> {
    if duration.is_zero() {
        return Ok(Ttl::Never);
    }
    if duration > Duration::from_secs(TTL_SECONDS_MAX) {
        return Err(Invalid::LongTtl {
            seconds: duration.as_secs(),
        });
    }
    Ok(Ttl::After(duration))
}

/// Arrival and deadline of a request.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    pub arrived: Monotonic,
    pub deadline: Monotonic,
    /// See [`RequestOptions::update_grace_millis`].
    pub update_grace_millis: u32,
    /// See [`RequestOptions::awaits_outcome`].
    pub awaits_outcome: bool,
}

/// Validates a request. `consistency`, `degrade` and `explain` are the fields of the message.
pub(crate) fn request(
    name: String,
    command: Command,
    consistency: i32,
    degrade: bool,
    explain: bool,
    window: Window,
    limits: &Limits,
) -> Result<Request, Invalid> {
    let key = key(name.into(), limits)?;
    let options = options(consistency, degrade, explain, window, limits)?;
    let options = match command {
        Command::Update { .. } => update_options(options)?,
        _ => options,
    };
    Ok(Request {
        key,
        command,
        options,
        trace: None,
    })
}

pub(crate) fn options(
    consistency: i32,
    degrade: bool,
    explain: bool,
    window: Window,
    limits: &Limits,
) -> Result<RequestOptions, Invalid> {
    let consistency = match pb::Consistency::try_from(consistency) {
        Ok(pb::Consistency::Unspecified | pb::Consistency::Quorum) => Consistency::Quorum,
        Ok(pb::Consistency::One) => Consistency::One,
        Ok(pb::Consistency::All) => Consistency::All,
        Err(_) => return Err(Invalid::Consistency { value: consistency }),
    };
    Ok(RequestOptions {
        consistency,
        degrade: if degrade {
            Degrade::Accept
        } else {
            limits.degrade
        },
        arrived: window.arrived,
        deadline: window.deadline,
        update_grace_millis: window.update_grace_millis,
        awaits_outcome: window.awaits_outcome,
        detail: if explain {
            Detail::Explained
        } else {
            Detail::ResultOnly
        },
        accepts_local: limits.accepts_local(),
    })
}

/// The options of an update. Updates never degrade (succeed with fewer owners than their consistency level requires),
/// because they need a quorum to know the newest value.
pub fn update_options(options: RequestOptions) -> Result<RequestOptions, Invalid> {
    match options.consistency {
        Consistency::One => Err(Invalid::UpdateByOne),
        Consistency::Quorum | Consistency::All => Ok(RequestOptions {
            degrade: Degrade::Refuse,
            accepts_local: false,
            ..options
        }),
    }
}

/// The options of the first read of a Get that fills its misses. An update may follow it, but the read itself may be local.
pub(crate) fn fill_options(options: RequestOptions) -> Result<RequestOptions, Invalid> {
    Ok(RequestOptions {
        accepts_local: options.accepts_local,
        ..update_options(options)?
    })
}

pub(crate) fn wire_ttl(received: Option<pb::Ttl>) -> Result<Ttl, Invalid> {
    let Some(pb::Ttl { seconds, nanos }) = received else {
        return Ok(Ttl::Default);
    };
    if nanos >= NANOS_PER_SECOND || nanos <= -NANOS_PER_SECOND {
        return Err(Invalid::TtlNanos { nanos });
    }
    match (u64::try_from(seconds), u32::try_from(nanos)) {
        (Ok(seconds), Ok(nanos)) => ttl(Duration::new(seconds, nanos)),
        _ => Err(Invalid::NegativeTtl { seconds, nanos }),
    }
}

/// Converts a duration in another field than `ttl`. It has the same limits.
pub(crate) fn wire_duration(
    name: &'static str,
    received: Option<pb::Ttl>,
) -> Result<Option<Duration>, Invalid> {
    let ttl = wire_ttl(received).map_err(|invalid| invalid.of_field(name))?;
    Ok(received.map(|_| match ttl {
        Ttl::After(duration) => duration,
        Ttl::Default | Ttl::Never | Ttl::Keep(_) => Duration::ZERO,
    }))
}

/// The time to live of an update. `initial` applies only if the update creates the value.
pub(crate) fn update_ttl(ttl: Ttl, initial: Option<Duration>) -> Result<Ttl, Invalid> {
    match (ttl, initial) {
        (_, None) => Ok(ttl),
        (Ttl::Default, Some(_)) => Ok(Ttl::Keep(initial.filter(|it| !it.is_zero()))),
        (_, Some(_)) => Err(Invalid::Parameter {
            name: "initial_ttl",
            reason: "it excludes ttl, which also replaces the expiry of an existing value"
                .to_owned(),
        }),
    }
}

/// Converts the remaining time to live of a value.
pub(crate) fn wire_left(left: Duration) -> pb::Ttl {
    pb::Ttl {
        seconds: i64::try_from(left.as_secs()).unwrap_or(i64::MAX),
        nanos: left.subsec_nanos().cast_signed(),
    }
}

/// Converts a version that a client has sent.
pub(crate) fn version(wire: pb::Version) -> Result<Version, Invalid> {
    let counter = u16::try_from(wire.counter).map_err(|_too_large| Invalid::NoVersion)?;
    let version = Version::new(Stamp::new(wire.millis, counter), wire.writer);
    if wire_version(version) == wire {
        Ok(version)
    } else {
        Err(Invalid::NoVersion)
    }
}

pub(crate) const fn wire_version(version: Version) -> pb::Version {
    pb::Version {
        millis: version.stamp.millis(),
        counter: version.stamp.counter() as u32,
        writer: version.writer,
    }
}

/// Converts the explanation of a request, which the client requested with `explain`. It includes the duration of each
/// stage of the request. The last stage, `answer`, is measured up to this call. `node` is the name of this node.
pub(crate) fn wire_explain(explanation: Explanation, node: &str, clock: &dyn Clock) -> pb::Explain {
    let (needed, read_path) = (explanation.needed.into(), explanation.read_path);
    let owners = explanation.owners.iter().map(wire_owner).collect();
    let requests = explanation.requests.iter().map(wire_replica_request);
    let requests = requests.collect();
    // Measured last, to include the conversion above.
    let (stages, total_micros) = explanation.micros(clock.monotonic());
    let stages = stages.into_iter().map(|(stage, micros)| pb::Stage {
        name: stage.as_str().to_owned(),
        micros,
    });
    let Explanation {
        slot,
        configuration,
        ring_hash,
        attempts,
        restamps,
        ..
    } = explanation;
    pb::Explain {
        coordinator: node.to_owned(),
        slot: slot.0.into(),
        configuration: configuration.owners,
        root: configuration.root,
        number: configuration.number,
        owners,
        attempts,
        ring_hash: ring_hash.map_or_else(String::new, |hash| format!("{hash:016x}")),
        needed,
        read_path: read_path.unwrap_or_default().to_owned(),
        restamps,
        requests,
        stages: stages.collect(),
        total_micros,
    }
}

fn wire_owner(owner: &ExplainedOwner) -> pb::OwnerAnswer {
    let liveness = owner.liveness.map_or("", Liveness::as_str);
    let link = owner.reach.map_or("local", LinkState::as_str);
    pb::OwnerAnswer {
        node: owner.name.clone(),
        answer: owner.answer.as_str().to_owned(),
        score: owner.score,
        zone: owner.zone.clone(),
        liveness: liveness.to_owned(),
        link: link.to_owned(),
        full: owner.is_full,
    }
}

fn wire_replica_request(request: &ReplicaRequest) -> pb::ReplicaRequest {
    let reply = request.reply;
    pb::ReplicaRequest {
        node: request.name.clone(),
        local: request.is_local,
        purpose: request.purpose.as_str().to_owned(),
        attempt: request.attempt,
        choice: request.choice.as_str().to_owned(),
        sent_micros: micros(request.sent),
        answered_micros: request.answered.map(micros),
        answer: reply.answer.as_str().to_owned(),
        version: reply.version.map(wire_version),
        miss: reply.miss().unwrap_or_default().to_owned(),
        hint: request.hint.as_str().to_owned(),
        full: reply.is_full,
    }
}
