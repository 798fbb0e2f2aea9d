//! Tells the failures of a source that may pass from those that end the import.

use crate::{exit::Failure, transfer::link::Refusal};

/// Errors after which the same command may succeed.
const TRANSIENT: [&str; 5] = ["LOADING", "BUSY ", "TRYAGAIN", "CLUSTERDOWN", "MASTERDOWN"];

/// Why an attempt has failed.
pub(super) enum Setback {
    Transient(String),
    Fatal(Failure),
}

impl From<Failure> for Setback {
    fn from(failure: Failure) -> Self {
        Self::Fatal(failure)
    }
}

impl Setback {
    /// For an error reply to a command that the import needs.
    pub(super) fn of_error(address: &str, name: &str, error: &str) -> Self {
        if is_transient(error) {
            return Self::Transient(format!("{address}: {error}"));
        }
        let failure = Failure::failed(format!("{address} has refused {name}: {error}"));
        Self::Fatal(match error.starts_with("NOPERM") {
            true => failure
                .with_hint("the user needs +@read +@connection, and in a cluster +cluster|slots"),
            false => failure,
        })
    }

    pub(super) fn of_refusal(address: &str, refusal: Refusal) -> Self {
        match refusal {
            Refusal::Unreachable(error) => {
                Self::Transient(format!("cannot connect to {address}: {error}"))
            }
            Refusal::Denied(error) if is_transient(&error) => {
                Self::Transient(format!("{address} has replied: {error}"))
            }
            Refusal::Denied(error) => Self::Fatal(
                Failure::failed(format!("{address} has replied: {error}"))
                    .with_hint("put the credentials into the URL, or use --source-password-file"),
            ),
        }
    }
}

pub(super) fn is_transient(error: &str) -> bool {
    TRANSIENT.iter().any(|it| error.starts_with(it))
}
