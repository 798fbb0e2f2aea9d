//! Maps errors of client requests to gRPC and HTTP statuses.
//!
//! | error | gRPC | HTTP | applied? |
//! |---|---|---|---|
//! | missing or invalid credentials | `UNAUTHENTICATED` | 401 | no |
//! | the user lacks the permission | `PERMISSION_DENIED` | 403 | no |
//! | invalid request | `INVALID_ARGUMENT` | 400; 413 for a value over the limit | no |
//! | load shedding | `RESOURCE_EXHAUSTED`, `grpc-retry-pushback-ms` | 429, `Retry-After` | no |
//! | owners have no room and may not evict | `RESOURCE_EXHAUSTED` | 507 | no |
//! | no owner was asked: `no_quorum`, `joining`, `draining`, `clock` | `UNAVAILABLE` | 503, `Retry-After` | no |
//! | too few owners answered a read | `UNAVAILABLE` | 503, `Retry-After` | reads change nothing |
//! | an update timed out in its queue, or lost to concurrent updates | `UNAVAILABLE` | 503, `Retry-After` | no |
//! | a write was sent, but can no longer reach its quorum | `UNKNOWN` | 502 | unknown |
//! | deadline exceeded | `DEADLINE_EXCEEDED` | 504 | unknown for writes |
//!
//! If the outcome is unknown, the HTTP status is 502 or 504. It must not be 503 or 429, because clients may retry after
//! those without further checks, and a retry could apply the write twice.
//!
//! A miss is not an error: its status is `OK` in gRPC, and 404 in HTTP. An update that is not applied is not an error
//! either. Its gRPC status is `OK`. Its HTTP status is 412 if its condition is not met, or 409 if the change is
//! impossible for the stored value, such as adding to a value that is not a number.

use std::{collections::HashMap, time::Duration};

use http::StatusCode;
use shard_cache_proto::{cache as pb, explained};
use thiserror::Error;
use tonic::{Code, Status, metadata::MetadataMap};
use tonic_types::{ErrorDetails, StatusExt as _};

use super::{convert::Invalid, rejections};
use crate::{
    clock_skew::{ClockOff, OFFSET_MAX_MILLIS},
    coordinator::{CommandResult, RequestError, Unavailable},
    overload::{Overloaded, RETRY_PUSHBACK},
    security::Denied,
    telemetry::{self, Op},
    update::UnchangedReason,
};

/// Maximum number of requests to owners that an error lists if the client has set `explain` to see how its request was
/// executed.
///
/// Only the last requests are kept, because the list is sent in a header, whose size is limited.
const REQUESTS_MAX: usize = 24;

/// The field `domain` of `google.rpc.ErrorInfo` in the details of an error.
const DOMAIN: &str = "shardcache";

/// Why a client request failed. The variants say whether anything was changed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ApiError {
    /// The request is invalid. Nothing was done, and a retry is useless.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The client lacks credentials or permissions. Nothing was done.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// The request was shed under load. Nothing was done, and a retry is safe.
    #[error(transparent)]
    Overloaded(#[from] Overloaded),
    /// The coordinator could not complete the request.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The deadline had passed when the request arrived. Nothing was done, and a retry is safe.
    #[error("deadline exceeded: it had already passed when the request arrived; nothing was done")]
    Expired,
    /// An update was applied, but the memory budget for responses had no room for its response. A retry could apply the
    /// update twice.
    #[error("the update was applied, but there was no room for the response")]
    ResponseDropped,
    /// The deadline of a delete by prefix has passed. A retry is safe.
    #[error(
        "deadline exceeded: {deleted} keys are deleted, and others may remain; repeat the request"
    )]
    PartlyDeleted { deleted: u64 },
}

impl From<Unavailable> for ApiError {
    fn from(unavailable: Unavailable) -> Self {
        RequestError::from(unavailable).into()
    }
}

/// The HTTP status of a request that was executed.
pub(crate) fn http_status(op: Op, done: &CommandResult) -> StatusCode {
    if let Some(updated) = &done.updated {
        return match (updated.unmet, updated.number) {
            (Some(UnchangedReason::Condition), _) => StatusCode::PRECONDITION_FAILED,
            (
                Some(
                    UnchangedReason::NotANumber
                    | UnchangedReason::Overflow
                    | UnchangedReason::WrongType
                    | UnchangedReason::TooLarge { .. },
                ),
                _,
            ) => StatusCode::CONFLICT,
            (None, Some(_told)) => StatusCode::OK,
            (None, None) => StatusCode::NO_CONTENT,
        };
    }
    if op.is_write() {
        StatusCode::NO_CONTENT
    } else if done.found {
        StatusCode::OK
    } else {
        StatusCode::NOT_FOUND
    }
}

/// How clients see an error: a row of the table in the comment on this module.
#[derive(Clone, Copy)]
pub(crate) struct Statuses {
    pub(crate) code: Code,
    pub(crate) http: StatusCode,
    /// The gRPC status code as a metric label.
    pub(crate) label: telemetry::Code,
    /// Stable identifier of the error, for programs.
    pub(crate) reason: &'static str,
}

impl ApiError {
    #[rustfmt::skip]
    pub(crate) const fn statuses(&self) -> Statuses {
        use telemetry::Code as Label;

        let (code, http, label, reason) = match self {
            Self::Invalid(Invalid::LargeValue { .. } | Invalid::EndlessValue { .. }) =>
                (Code::InvalidArgument, StatusCode::PAYLOAD_TOO_LARGE, Label::InvalidArgument, "invalid_argument"),
            Self::Invalid(_) =>
                (Code::InvalidArgument, StatusCode::BAD_REQUEST, Label::InvalidArgument, "invalid_argument"),
            Self::Denied(Denied::NoCertificate | Denied::NoToken | Denied::WrongToken) =>
                (Code::Unauthenticated, StatusCode::UNAUTHORIZED, Label::Unauthenticated, "unauthenticated"),
            Self::Denied(Denied::Key | Denied::Read | Denied::Admin) =>
                (Code::PermissionDenied, StatusCode::FORBIDDEN, Label::PermissionDenied, "permission_denied"),
            Self::Overloaded(_) | Self::Request(RequestError::Unavailable(Unavailable::Overloaded)) =>
                (Code::ResourceExhausted, StatusCode::TOO_MANY_REQUESTS, Label::ResourceExhausted, "overloaded"),
            Self::Request(error @ RequestError::Unavailable(Unavailable::OutOfMemory)) =>
                (Code::ResourceExhausted, StatusCode::INSUFFICIENT_STORAGE, Label::ResourceExhausted, error.reason()),
            Self::Request(error @ (RequestError::Unavailable(_) | RequestError::NoQuorum { .. })) =>
                (Code::Unavailable, StatusCode::SERVICE_UNAVAILABLE, Label::Unavailable, error.reason()),
            Self::ResponseDropped | Self::Request(RequestError::Unknown { .. } | RequestError::Unanswered) =>
                (Code::Unknown, StatusCode::BAD_GATEWAY, Label::Unknown, "outcome_unknown"),
            Self::Expired | Self::PartlyDeleted { .. } | Self::Request(RequestError::ReadTimeout { .. } | RequestError::WriteTimeout { .. }) =>
                (Code::DeadlineExceeded, StatusCode::GATEWAY_TIMEOUT, Label::DeadlineExceeded, "deadline_exceeded"),
        };
        Statuses { code, http, label, reason }
    }

    /// Stable identifier of the error, for programs.
    #[must_use]
    pub const fn reason(&self) -> &'static str {
        self.statuses().reason
    }

    /// Whether a write was not applied because owners have no room and may not evict.
    #[must_use]
    pub const fn is_out_of_memory(&self) -> bool {
        matches!(
            self,
            Self::Request(RequestError::Unavailable(Unavailable::OutOfMemory))
        )
    }

    /// How long to wait before a retry. `None` if a retry is not known to be safe, or if waiting does not help.
    #[must_use]
    pub const fn retry_after(&self) -> Option<Duration> {
        match (self, self.statuses().code) {
            (Self::Overloaded(overloaded), _) => Some(overloaded.pushback()),
            _ if self.is_out_of_memory() => None,
            (_, Code::ResourceExhausted | Code::Unavailable) => Some(RETRY_PUSHBACK),
            (_, _) => None,
        }
    }

    /// The numbers in the error details.
    ///
    /// For a missing quorum or a timeout, these are the owners that were reachable or have replied, and the owners
    /// needed. For a wrong clock, they are the offset of the node's clock from those of other nodes, and the largest
    /// allowed offset.
    fn numbers(&self) -> HashMap<String, String> {
        let Self::Request(error) = self else {
            return HashMap::new();
        };
        let (name, done, needed) = match *error {
            RequestError::Unknown { stored, needed }
            | RequestError::WriteTimeout { stored, needed } => ("stored", stored, needed),
            RequestError::Unanswered => ("stored", 0, 1),
            RequestError::NoQuorum { answered, needed }
            | RequestError::ReadTimeout { answered, needed } => ("answered", answered, needed),
            RequestError::Unavailable(Unavailable::NoQuorum {
                reachable, needed, ..
            }) => ("reachable", reachable, needed),
            RequestError::Unavailable(Unavailable::Clock(ClockOff { ahead_millis })) => {
                return HashMap::from([
                    ("ahead_millis".to_owned(), ahead_millis.to_string()),
                    (
                        "offset_max_millis".to_owned(),
                        OFFSET_MAX_MILLIS.to_string(),
                    ),
                ]);
            }
            RequestError::Unavailable(_) => return HashMap::new(),
        };
        HashMap::from([
            (name.to_owned(), done.to_string()),
            ("needed".to_owned(), needed.to_string()),
        ])
    }
}

/// An error, with the report of how the request was executed if the client has set `explain`.
pub(crate) struct ExplainedError {
    pub(crate) error: ApiError,
    pub(crate) explain: Option<Box<pb::Explain>>,
}

impl From<ExplainedError> for Status {
    fn from(ExplainedError { error, explain }: ExplainedError) -> Self {
        let status = Self::from(error);
        let Some(mut explain) = explain else {
            return status;
        };
        let excess = explain.requests.len().saturating_sub(REQUESTS_MAX);
        explain.requests.drain(..excess);
        let details = explained::with(status.details(), &explain);
        let (code, message) = (status.code(), status.message().to_owned());
        let metadata = status.metadata().clone();
        Self::with_details_and_metadata(code, message, details.into(), metadata)
    }
}

impl From<ApiError> for Status {
    fn from(error: ApiError) -> Self {
        match error {
            ApiError::Overloaded(overloaded) => {
                rejections::status(overloaded, || detailed_status(&error))
            }
            error => detailed_status(&error),
        }
    }
}

fn detailed_status(error: &ApiError) -> Status {
    let mut details = ErrorDetails::with_error_info(error.reason(), DOMAIN, error.numbers());
    if let ApiError::Invalid(invalid) = error {
        details.add_bad_request_violation(invalid.field(), invalid.to_string());
    }
    let mut metadata = MetadataMap::new();
    if let Some(pause) = error.retry_after() {
        details.set_retry_info(Some(pause));
        if let Ok(millis) = pause.as_millis().to_string().parse() {
            metadata.insert("grpc-retry-pushback-ms", millis);
        }
    }
    let (code, message) = (error.statuses().code, error.to_string());
    Status::with_error_details_and_metadata(code, message, details, metadata)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{coordinator::UpdateReply, telemetry::labels::Label as _, update::NotUpdated};

    #[rustfmt::skip]
    fn all() -> Vec<(ApiError, Code, u16, &'static str)> {
        let pushback = RETRY_PUSHBACK;
        let no_quorum = Unavailable::NoQuorum {
            reachable: 1,
            owners: 3,
            needed: 2,
        };
        let cpu = Overloaded::Cpu {
            utilization_percent: 97,
            threshold_percent: 80,
            pushback,
        };
        let requests_max = 9;
        let (stored, answered, needed) = (1, 0, 2);
        vec![
            (Denied::NoCertificate.into(), Code::Unauthenticated, 401, "unauthenticated"),
            (Denied::NoToken.into(), Code::Unauthenticated, 401, "unauthenticated"),
            (Denied::WrongToken.into(), Code::Unauthenticated, 401, "unauthenticated"),
            (Denied::Key.into(), Code::PermissionDenied, 403, "permission_denied"),
            (Invalid::NoPayload.into(), Code::InvalidArgument, 400, "invalid_argument"),
            (Invalid::LargeValue { size: 3, max: 2, setting: "" }.into(), Code::InvalidArgument, 413, "invalid_argument"),
            (Overloaded::Concurrency { requests_max, pushback }.into(), Code::ResourceExhausted, 429, "overloaded"),
            (cpu.into(), Code::ResourceExhausted, 429, "overloaded"),
            (Unavailable::Overloaded.into(), Code::ResourceExhausted, 429, "overloaded"),
            (Unavailable::OutOfMemory.into(), Code::ResourceExhausted, 507, "out_of_memory"),
            (no_quorum.into(), Code::Unavailable, 503, "no_quorum"),
            (Unavailable::Joining.into(), Code::Unavailable, 503, "joining"),
            (Unavailable::Draining.into(), Code::Unavailable, 503, "draining"),
            (Unavailable::Clock(ClockOff { ahead_millis: 612 }).into(), Code::Unavailable, 503, "clock"),
            (Unavailable::Update(NotUpdated::Contended { tries: 3 }).into(), Code::Unavailable, 503, "contended"),
            (ApiError::ResponseDropped, Code::Unknown, 502, "outcome_unknown"),
            (RequestError::NoQuorum { answered, needed }.into(), Code::Unavailable, 503, "no_quorum"),
            (RequestError::Unknown { stored, needed }.into(), Code::Unknown, 502, "outcome_unknown"),
            (RequestError::Unanswered.into(), Code::Unknown, 502, "outcome_unknown"),
            (RequestError::WriteTimeout { stored, needed }.into(), Code::DeadlineExceeded, 504, "deadline_exceeded"),
            (RequestError::ReadTimeout { answered, needed }.into(), Code::DeadlineExceeded, 504, "deadline_exceeded"),
            (ApiError::Expired, Code::DeadlineExceeded, 504, "deadline_exceeded"),
        ]
    }

    #[test]
    fn every_error_has_its_status_codes_and_reason() {
        for (error, code, http, reason) in all() {
            let statuses = error.statuses();
            assert_eq!(statuses.code, code, "{error}");
            assert_eq!(statuses.http.as_u16(), http, "{error}");
            assert_eq!(statuses.reason, reason, "{error}");
            let name = statuses.label.as_str().replace('_', "").to_lowercase();
            assert_eq!(name, format!("{code:?}").to_lowercase());
            let message = error.to_string();
            let status = Status::from(error);
            assert_eq!((status.code(), status.message()), (code, message.as_str()));
            let info = status.get_details_error_info().expect("error info");
            assert_eq!(
                (info.reason.as_str(), info.domain.as_str()),
                (reason, "shardcache")
            );
        }
    }

    #[test]
    fn updates_have_an_http_status_for_each_result() {
        for (unmet, number, status) in [
            (None, None, 204),
            (None, Some(5), 200),
            (Some(UnchangedReason::Condition), None, 412),
            (Some(UnchangedReason::NotANumber), None, 409),
            (Some(UnchangedReason::Overflow), None, 409),
            (Some(UnchangedReason::WrongType), None, 409),
            (Some(UnchangedReason::TooLarge { max: 1 }), None, 409),
        ] {
            let updated = UpdateReply {
                unmet,
                number,
                ..UpdateReply::default()
            };
            let done = CommandResult {
                updated: Some(Box::new(updated)),
                ..CommandResult::default()
            };
            assert_eq!(http_status(Op::Update, &done).as_u16(), status, "{unmet:?}");
        }
    }

    #[test]
    fn only_errors_without_effect_suggest_a_retry() {
        for (error, _, http, _) in all() {
            let again = matches!(http, 429 | 503);
            let status = Status::from(error);
            assert_eq!(
                status.metadata().contains_key("grpc-retry-pushback-ms"),
                again
            );
            assert_eq!(status.get_details_retry_info().is_some(), again);
        }
    }

    #[test]
    fn error_details_include_numbers() {
        let off = ClockOff { ahead_millis: -612 };
        let unknown = RequestError::Unknown {
            stored: 1,
            needed: 2,
        };
        for (error, expected) in [
            (ApiError::from(unknown), [("stored", "1"), ("needed", "2")]),
            (
                ApiError::from(Unavailable::Clock(off)),
                [("ahead_millis", "-612"), ("offset_max_millis", "400")],
            ),
        ] {
            let info = Status::from(error).get_details_error_info();
            let metadata = info.expect("error info").metadata;
            for (name, number) in expected {
                assert_eq!(metadata[name], number);
            }
        }
    }

    #[test]
    fn an_invalid_request_names_the_field() {
        let status = Status::from(ApiError::from(Invalid::EmptyKey { max: 1024 }));
        let violations = status
            .get_details_bad_request()
            .expect("bad request")
            .field_violations;
        assert_eq!(violations[0].field, "key");
        assert!(violations[0].description.contains("1024"));
    }
}
