//! Errors of calls, classified by whether the call may have taken effect.

use std::{error::Error as StdError, time::Duration};

use thiserror::Error;
use tonic::{Code, ConnectError, Status, TimeoutExpired};
use tonic_types::StatusExt as _;

/// The message of a deadline error begins with this text if the node has not responded. [`ClientError::is_silence`]
/// relies on it.
const NO_ANSWER: &str = "no answer";
/// Prefixes of the error messages which mean that the server has certainly not processed a request. In this order: the
/// connection no longer accepted requests, the server refused the stream, and the stream's id is above the last id in
/// the server's GOAWAY frame. The client compares text, because the error types of the libraries are private.
const UNPROCESSED: [&str; 3] = [
    "operation was canceled",
    "stream error received: refused stream",
    "connection error received: ",
];
const UNPROCESSED_REASON: &str = "unprocessed";
/// Start of tonic's error message for a response above the size limit.
const TOO_LARGE: &str = "Error, decoded message length too large";
/// The reason that a node gives if the owners of a key have no room for a write.
pub(crate) const OUT_OF_MEMORY: &str = "out_of_memory";

/// Placeholder for the endpoint in an error, until [`ClientError::at`] sets the real endpoint.
const UNNAMED: &str = "the node";

/// Whether a failed call may have taken effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The call was certainly not applied. You can retry it.
    NotApplied,
    /// A write may have been applied, or may still take effect later. Retry it only if applying it twice does no harm.
    /// Reads can always be retried.
    Unknown,
}

/// Why a call failed. [`outcome`](Self::outcome) tells whether it may have taken effect.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The endpoint or the TLS options are invalid. Not applied.
    #[error("invalid endpoint `{endpoint}`: {message}")]
    InvalidEndpoint {
        /// The endpoint as given.
        endpoint: String,
        /// The problem.
        message: String,
    },
    /// The client could not connect to a node. Not applied.
    #[error("cannot reach {endpoint}: {message}")]
    Unreachable {
        /// The endpoints that were tried.
        endpoint: String,
        /// The cause.
        message: String,
    },
    /// The request is invalid or not permitted, for example because the key is too long or the user lacks a permission.
    /// Not applied. A retry would fail again.
    ///
    /// With the code `ResourceExhausted`, the owners of the key have no room for the value and may not evict
    /// (`server.cache.eviction`). A retry succeeds after entries have expired or were deleted.
    #[error("{message} ({code:?})")]
    Rejected {
        /// The gRPC status code.
        code: Code,
        /// The node's message.
        message: String,
    },
    /// The node is overloaded and has shed the request. Not applied. Retry after `retry_after`.
    #[error("shed: {message} (ResourceExhausted)")]
    Shed {
        /// The node's message.
        message: String,
        /// How long to wait before a retry, if the node has specified it.
        retry_after: Option<Duration>,
    },
    /// The node could not serve the request. Not applied. A retry, or another node, may succeed.
    #[error("unavailable: {message} (Unavailable)")]
    Unavailable {
        /// The cause, for programs: `no_quorum`, `overloaded`, `joining`, `draining` or `clock`. Atomic updates can
        /// also fail with `old_member`, `queue_full`, `promises_full`, `contended` or `late`, and they and deletes with
        /// `tombstones_full`. All writes can fail with `log_failed`.
        /// `unprocessed` means that the connection was closed before the node processed the request.
        /// `docs/api.md` explains the reasons that nodes give.
        reason: String,
        /// The node's message.
        message: String,
    },
    /// The deadline passed before the call completed. A write may still take effect.
    #[error("deadline exceeded: {message} (DeadlineExceeded)")]
    DeadlineExceeded {
        /// The node's message, or a text that says that the node has not responded.
        message: String,
    },
    /// The node reports that it could not complete the request, for example because too few owners responded. A write
    /// may still take effect.
    #[error("outcome unknown: {message} ({code:?})")]
    Unknown {
        /// The gRPC status code.
        code: Code,
        /// The node's message.
        message: String,
    },
    /// The connection broke before the response arrived. A write may still take effect.
    #[error("connection lost before the response: {message} ({code:?})")]
    Interrupted {
        /// The gRPC status code to which tonic maps the connection error.
        code: Code,
        /// The connection error.
        message: String,
    },
    /// The response was invalid or larger than [`message_bytes_max`](crate::ClientOptions::message_bytes_max). A write
    /// may have been applied.
    #[error("invalid response: {message}")]
    BadAnswer {
        /// The problem.
        message: &'static str,
    },
}

impl ClientError {
    /// Whether the call may have taken effect.
    #[must_use]
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::InvalidEndpoint { .. }
            | Self::Unreachable { .. }
            | Self::Rejected { .. }
            | Self::Shed { .. }
            | Self::Unavailable { .. } => Outcome::NotApplied,
            Self::DeadlineExceeded { .. }
            | Self::Unknown { .. }
            | Self::Interrupted { .. }
            | Self::BadAnswer { .. } => Outcome::Unknown,
        }
    }

    /// The gRPC status code that the node returned. For a broken connection, the code to which tonic maps the error.
    /// `DeadlineExceeded` if the client's own timeout passed. `None` for `InvalidEndpoint`, `Unreachable` and
    /// `BadAnswer`.
    #[must_use]
    pub const fn grpc_code(&self) -> Option<Code> {
        match self {
            Self::InvalidEndpoint { .. } | Self::Unreachable { .. } | Self::BadAnswer { .. } => {
                None
            }
            Self::Rejected { code, .. }
            | Self::Unknown { code, .. }
            | Self::Interrupted { code, .. } => Some(*code),
            Self::Shed { .. } => Some(Code::ResourceExhausted),
            Self::Unavailable { .. } => Some(Code::Unavailable),
            Self::DeadlineExceeded { .. } => Some(Code::DeadlineExceeded),
        }
    }

    /// Stable upper-case name of the error, for programs. Example: `DEADLINE_EXCEEDED`.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::InvalidEndpoint { .. } => "INVALID_ENDPOINT",
            Self::Unreachable { .. } => "UNREACHABLE",
            Self::Rejected { .. } => "REJECTED",
            Self::Shed { .. } => "SHED",
            Self::Unavailable { .. } => "UNAVAILABLE",
            Self::DeadlineExceeded { .. } => "DEADLINE_EXCEEDED",
            Self::Unknown { .. } => "UNKNOWN",
            Self::Interrupted { .. } => "INTERRUPTED",
            Self::BadAnswer { .. } => "BAD_ANSWER",
        }
    }

    /// Sets the endpoint of an [`Unreachable`](Self::Unreachable) error. Returns other errors unchanged.
    pub(crate) fn at(self, endpoint: &str) -> Self {
        match self {
            Self::Unreachable { message, .. } => Self::Unreachable {
                endpoint: endpoint.to_owned(),
                message,
            },
            other => other,
        }
    }

    /// Whether the node has not responded at all: it was unreachable, the connection broke, or the deadline passed
    /// without a response.
    #[must_use]
    pub fn is_silence(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Interrupted { .. } => true,
            Self::DeadlineExceeded { message } => message.starts_with(NO_ANSWER),
            _ => false,
        }
    }

    pub(crate) fn is_unprocessed(&self) -> bool {
        matches!(self, Self::Unavailable { reason, .. } if reason == UNPROCESSED_REASON)
    }

    pub(crate) const fn bad_answer(message: &'static str) -> Self {
        Self::BadAnswer { message }
    }

    pub(crate) fn deadline(timeout: Duration) -> Self {
        Self::DeadlineExceeded {
            message: format!("{NO_ANSWER} within {timeout:?}"),
        }
    }

    /// The error for a request that was never sent, because no connection accepted it before the timeout.
    pub(crate) fn unsent(timeout: Duration) -> Self {
        Self::Unreachable {
            endpoint: UNNAMED.to_owned(),
            message: format!("the request could not be sent within {timeout:?}"),
        }
    }

    pub(crate) fn unreachable(endpoint: &str, error: &dyn StdError) -> Self {
        Self::Unreachable {
            endpoint: endpoint.to_owned(),
            message: innermost(error),
        }
    }

    /// Converts the gRPC status of a call, whose timeout was `timeout`, to an error.
    #[must_use]
    pub fn from_status(status: Status, timeout: Duration) -> Self {
        // Statuses that tonic creates for connection errors have a source. Those from a node have none.
        if let Some(source) = status.source() {
            return Self::from_transport(&status, source, timeout);
        }
        let code = status.code();
        let message = status.message().to_owned();
        match code {
            Code::OutOfRange if message.starts_with(TOO_LARGE) => Self::BadAnswer {
                message: "larger than message_bytes_max",
            },
            Code::InvalidArgument
            | Code::FailedPrecondition
            | Code::OutOfRange
            | Code::Unimplemented
            | Code::NotFound
            | Code::AlreadyExists
            | Code::PermissionDenied
            | Code::Unauthenticated => Self::Rejected { code, message },
            Code::ResourceExhausted if reason(&status) == OUT_OF_MEMORY => {
                Self::Rejected { code, message }
            }
            Code::ResourceExhausted => Self::Shed {
                message,
                retry_after: pushback(&status),
            },
            Code::Unavailable => match reason(&status) {
                // Nodes always give a reason, so a status without one comes from a proxy. The proxy may have forwarded
                // the request, so the outcome is unknown.
                reason if reason.is_empty() => Self::Unknown { code, message },
                reason => Self::Unavailable { reason, message },
            },
            Code::DeadlineExceeded => Self::DeadlineExceeded { message },
            Code::Ok
            | Code::Cancelled
            | Code::Unknown
            | Code::Aborted
            | Code::Internal
            | Code::DataLoss => Self::Unknown { code, message },
        }
    }

    fn from_transport(
        status: &Status,
        source: &(dyn StdError + 'static),
        timeout: Duration,
    ) -> Self {
        let mut next = Some(source);
        while let Some(error) = next {
            if error.is::<TimeoutExpired>() {
                return Self::deadline(timeout);
            }
            if error.is::<ConnectError>() {
                return Self::unreachable(UNNAMED, error);
            }
            let message = error.to_string();
            if UNPROCESSED.iter().any(|start| message.starts_with(start)) {
                return Self::Unavailable {
                    reason: UNPROCESSED_REASON.to_owned(),
                    message: innermost(error),
                };
            }
            next = error.source();
        }
        Self::Interrupted {
            code: status.code(),
            message: innermost(source),
        }
    }
}

/// The reason that a node gives with an error status. Uses the error details if there are any, and otherwise
/// the part of the message before the colon. Empty if there is no reason.
fn reason(status: &Status) -> String {
    let detail = status.get_details_error_info().map(|info| info.reason);
    let word = || {
        status
            .message()
            .split_once(':')
            .map(|(word, _)| word.trim().to_owned())
    };
    detail
        .or_else(word)
        .filter(|reason| reason.bytes().all(|b| b.is_ascii_alphabetic() || b == b'_'))
        .unwrap_or_default()
        .to_ascii_lowercase()
}

fn pushback(status: &Status) -> Option<Duration> {
    let millis = status
        .metadata()
        .get("grpc-retry-pushback-ms")?
        .to_str()
        .ok()?;
    millis.parse().ok().map(Duration::from_millis)
}

/// Message of the innermost cause. The outer errors only say "transport error".
fn innermost(error: &dyn StdError) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn sorted(status: Status) -> ClientError {
        ClientError::from_status(status, Duration::from_millis(500))
    }

    #[test]
    fn rejected_and_unavailable_calls_were_not_applied() {
        for status in [
            Status::invalid_argument("key: 0 bytes, at least 1"),
            Status::resource_exhausted("1000 requests in flight"),
            Status::unavailable("no_quorum: 1 of 3 owners can be reached"),
        ] {
            assert_eq!(sorted(status).outcome(), Outcome::NotApplied);
        }
    }

    #[test]
    fn unacknowledged_calls_have_an_unknown_outcome() {
        let mut broken = Status::unavailable("broken pipe");
        broken.set_source(Arc::new(std::io::Error::other("broken pipe")));
        for status in [
            Status::unknown("1 of 2 owners stored it"),
            Status::deadline_exceeded("1 of 2 owners had stored it"),
            Status::internal("bug"),
            broken,
        ] {
            assert_eq!(sorted(status).outcome(), Outcome::Unknown);
        }
    }

    #[test]
    fn a_refused_connection_is_unreachable_whatever_wraps_it() {
        let mut status = Status::unavailable("tcp connect error");
        status.set_source(Arc::new(ConnectError("connection refused".into())));
        let error = sorted(status);
        assert_eq!(error.code(), "UNREACHABLE", "{error:?}");
        assert_eq!(error.outcome(), Outcome::NotApplied);
    }

    #[test]
    fn the_reason_comes_from_the_details_or_else_from_the_message() {
        let reason_of = |status: Status| match sorted(status) {
            ClientError::Unavailable { reason, .. } => reason,
            other => panic!("{other:?}"),
        };
        let detailed = Status::with_error_details(
            Code::Unavailable,
            "leaving",
            tonic_types::ErrorDetails::with_error_info(
                "DRAINING",
                "shard-cache",
                std::collections::HashMap::new(),
            ),
        );
        assert_eq!(reason_of(detailed), "draining");
        assert_eq!(
            reason_of(Status::unavailable("no_quorum: 1 of 3")),
            "no_quorum"
        );
        let by_a_proxy = sorted(Status::unavailable("upstream timed out: 504"));
        assert_eq!(by_a_proxy.outcome(), Outcome::Unknown);
    }

    #[test]
    fn a_shed_request_carries_the_pushback() {
        let mut status = Status::resource_exhausted("busy");
        status
            .metadata_mut()
            .insert("grpc-retry-pushback-ms", "250".parse().unwrap());
        let ClientError::Shed { retry_after, .. } = sorted(status) else {
            panic!()
        };
        assert_eq!(retry_after, Some(Duration::from_millis(250)));
    }
}
