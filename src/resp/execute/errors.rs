//! The error replies to failed requests, and whether such a request may have been applied.

use crate::{
    coordinator::{RequestError, Unavailable},
    frontend::ApiError,
    resp::wire::{fault::Fault, reply::Reply},
    update::NotUpdated,
};

/// An error response. Its first word tells clients whether to retry, and the text whether the command may have been
/// applied.
pub(in crate::resp) fn refused(refusal: &ApiError) -> Reply {
    let reason = refusal.reason();
    Reply::error(match refusal {
        ApiError::Invalid(invalid) => format!("ERR {invalid}"),
        ApiError::Request(RequestError::Unavailable(
            Unavailable::Joining | Unavailable::Draining | Unavailable::Clock(_),
        )) => format!("LOADING shard-cache: {reason}, not applied"),
        ApiError::Request(RequestError::Unavailable(Unavailable::OutOfMemory)) => {
            Fault::OutOfMemory.to_string()
        }
        ApiError::Denied(denied) => Fault::from(*denied).to_string(),
        ApiError::ResponseDropped
        | ApiError::PartlyDeleted { .. }
        | ApiError::Request(
            RequestError::Unknown { .. }
            | RequestError::Unanswered
            | RequestError::WriteTimeout { .. },
        ) => {
            format!("{UNKNOWN}, may be applied ({refusal})")
        }
        ApiError::Expired
        | ApiError::Overloaded(_)
        | ApiError::Request(
            RequestError::Unavailable(_)
            | RequestError::NoQuorum { .. }
            | RequestError::ReadTimeout { .. },
        ) => format!("{MASTERDOWN} shard-cache: {reason}, not applied ({refusal})"),
    })
}

/// The error response to a command whose change this node could not log.
pub(in crate::resp) fn unlogged() -> Reply {
    Reply::error(format!(
        "{UNKNOWN}, may be applied ({})",
        crate::wal::LogFailed
    ))
}

/// Whether a request has had no effect, because a transaction holds its key.
pub(super) const fn is_leased(refusal: &ApiError) -> bool {
    matches!(
        refusal,
        ApiError::Request(RequestError::Unavailable(Unavailable::Update(
            NotUpdated::Leased
        )))
    )
}

pub(in crate::resp) const fn may_be_applied(refusal: &ApiError) -> bool {
    matches!(
        refusal,
        ApiError::ResponseDropped
            | ApiError::PartlyDeleted { .. }
            | ApiError::Request(
                RequestError::Unknown { .. }
                    | RequestError::Unanswered
                    | RequestError::WriteTimeout { .. }
            )
    )
}

/// Whether the reply is an error for a command that may have been applied.
pub(in crate::resp) fn is_unknown(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with(UNKNOWN))
}

/// The start of the error for a command that may have been applied. Errors that start with `MASTERDOWN` mean that the
/// command was not applied.
const UNKNOWN: &str = "ERR shard-cache: outcome not known";
const MASTERDOWN: &str = "MASTERDOWN";

/// Whether the reply is an error that says that too few owners answered in time, or that the node was overloaded.
pub(in crate::resp) fn is_unavailable(reply: &Reply) -> bool {
    match reply {
        Reply::Error(text) => text.starts_with(MASTERDOWN) || text.starts_with(UNKNOWN),
        _ => false,
    }
}
