//! One request and its outcome.

use std::borrow::Cow;

use shard_cache_client::{self as client, ClientError};
use tonic::Code;

/// Reasons of failures are cut to this length, in characters.
const REASON_BYTES_MAX: usize = 40;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Read,
    Write,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Operation {
    pub kind: Kind,
    pub key: u64,
    /// Sequence number of a write, unique within a run.
    pub sequence: u64,
    /// Size of the value of a write. 0 for a read.
    pub value_bytes: u32,
}

/// Identifies an outstanding request on its connection. Reused after the request has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ticket(pub u32);

#[derive(Debug)]
pub struct Completed {
    pub ticket: Ticket,
    pub ended: Outcome,
}

/// The result of an answered request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ResponseKind {
    Hit,
    Miss,
    Stored,
    /// The read returned a value that was never written under this key.
    Corrupt,
}

/// The outcome of a request: answered, failed or unknown.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    Ok(ResponseKind),
    /// The request was certainly not applied.
    Failed(FailureCause),
    /// The request may have been applied, or may still be applied later.
    Unknown(FailureCause),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct FailureCause {
    /// The gRPC code, or `UNREACHABLE` or `NOT_SENT` if no request was sent.
    pub(crate) code: &'static str,
    pub(crate) reason: Cow<'static, str>,
}

impl FailureCause {
    /// The `reason` of a request that an overloaded node rejected (load shedding).
    pub(crate) const SHED: &'static str = "shed";

    pub const fn new(code: &'static str, reason: &'static str) -> Self {
        Self {
            code,
            reason: Cow::Borrowed(reason),
        }
    }
}

impl Outcome {
    /// No connection to the node. The request was not sent.
    pub(crate) const fn unreachable() -> Self {
        Self::Failed(FailureCause::new("UNREACHABLE", "connect"))
    }

    /// The request was scheduled for a time before the end of the run, but was not sent, because earlier requests took
    /// too long.
    pub(crate) const fn not_sent() -> Self {
        Self::Failed(FailureCause::new("NOT_SENT", "overdue"))
    }

    /// The deadline passed before an answer arrived.
    pub(crate) const fn timed_out() -> Self {
        Self::Unknown(FailureCause::new("DEADLINE_EXCEEDED", "no_answer"))
    }

    /// The connection or the stream broke before an answer arrived.
    pub(crate) const fn interrupted(reason: &'static str) -> Self {
        Self::Unknown(FailureCause::new("UNAVAILABLE", reason))
    }

    /// The answer could not be decoded.
    pub(crate) const fn bad_answer() -> Self {
        Self::Unknown(FailureCause::new("OK", "bad_answer"))
    }

    /// `Failed` if the Rust client reports that the request was certainly not applied, otherwise `Unknown`.
    pub(crate) fn of_error(error: &ClientError) -> Self {
        let cause = cause(error);
        match error.outcome() {
            client::Outcome::NotApplied => Self::Failed(cause),
            client::Outcome::Unknown => Self::Unknown(cause),
        }
    }
}

fn cause(error: &ClientError) -> FailureCause {
    let of = |code: Code, reason: &'static str| FailureCause::new(code_name(code), reason);
    match error {
        ClientError::InvalidEndpoint { .. } | ClientError::Unreachable { .. } => {
            FailureCause::new("UNREACHABLE", "connect")
        }
        ClientError::Rejected { code, .. } => of(*code, "rejected"),
        ClientError::Shed { .. } => of(Code::ResourceExhausted, FailureCause::SHED),
        ClientError::Unavailable { reason, .. } => FailureCause {
            code: code_name(Code::Unavailable),
            reason: Cow::Owned(reason.chars().take(REASON_BYTES_MAX).collect()),
        },
        ClientError::DeadlineExceeded { .. } if error.is_silence() => {
            of(Code::DeadlineExceeded, "no_answer")
        }
        ClientError::DeadlineExceeded { .. } => of(Code::DeadlineExceeded, "deadline"),
        ClientError::Unknown { code, .. } => of(*code, "unknown"),
        ClientError::Interrupted { code, .. } => of(*code, "interrupted"),
        ClientError::BadAnswer { .. } => of(Code::Ok, "bad_answer"),
        // `ClientError` is non-exhaustive, so variants that are added later end up here.
        other => FailureCause::new(other.code(), "other"),
    }
}

const fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}
