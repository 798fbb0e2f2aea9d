//! Exit codes and failures of commands.

use std::process::ExitCode;

use shard_cache_client::ClientError;

use crate::{config::ConfigError, security::SecurityError};

/// Exit codes of the program.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Exit {
    /// Success.
    Ok = 0,
    /// Any failure without a code of its own.
    Failed = 1,
    /// Invalid usage.
    Usage = 2,
    /// The key is absent, or the update was not applied.
    Absent = 3,
    /// No node could be reached or serve the request, or the deadline passed.
    Unreachable = 4,
    /// Too few owners were reachable, or too few confirmed a write.
    NoQuorum = 5,
    /// The cluster is degraded: a node is not healthy, or nodes disagree on the members or the ring.
    Degraded = 6,
    ConfigInvalid = 7,
    /// A condition of `bench --fail-if` is true.
    Threshold = 8,
    /// `import` or `backup` has copied everything but what it names.
    Skipped = 9,
}

impl Exit {
    /// Exit code 3 of the commands `serve` and `node`: the shutdown was not clean, or the node cannot stop without the
    /// risk of losing acknowledged writes.
    ///
    /// A shutdown is clean if the node has handed over all data, and another member has confirmed its departure.
    pub const UNSAFE: Self = Self::Absent;
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// Failure of a command.
#[derive(Debug)]
pub struct Failure {
    pub exit: Exit,
    /// Error code in upper case, for JSON output.
    pub code: &'static str,
    /// Description of the failure.
    pub message: String,
    /// Suggested solution, if known.
    pub(crate) hint: Option<String>,
}

impl Failure {
    /// A failure with [`Exit::Failed`].
    pub fn failed(message: impl Into<String>) -> Self {
        Self::new(Exit::Failed, "FAILED", message)
    }

    pub fn new(exit: Exit, code: &'static str, message: impl Into<String>) -> Self {
        Self {
            exit,
            code,
            message: message.into(),
            hint: None,
        }
    }

    pub fn with_hint(self, hint: impl Into<String>) -> Self {
        Self {
            hint: Some(hint.into()),
            ..self
        }
    }

    /// An I/O error. `doing` describes the failed operation or names the file.
    pub fn system(doing: &str, error: &std::io::Error) -> Self {
        Self::failed(format!("{doing}: {error}"))
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let exit = match &error {
            ClientError::InvalidEndpoint { .. } => Exit::Usage,
            ClientError::Unreachable { .. }
            | ClientError::DeadlineExceeded { .. }
            | ClientError::Interrupted { .. } => Exit::Unreachable,
            ClientError::Unavailable { reason, .. } if reason == "no_quorum" => Exit::NoQuorum,
            ClientError::Unavailable { .. } => Exit::Unreachable,
            ClientError::Unknown { .. } => Exit::NoQuorum,
            _ => Exit::Failed,
        };
        let failure = Self::new(exit, error.code(), error.to_string());
        match &error {
            ClientError::Unreachable { .. } => failure.with_hint(
                "check that a node is running there, or set another address with --endpoint or SHARD_CACHE_ENDPOINT",
            ),
            _ => failure,
        }
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::new(Exit::ConfigInvalid, "CONFIG_INVALID", error.to_string())
    }
}

impl From<SecurityError> for Failure {
    fn from(error: SecurityError) -> Self {
        Self::failed(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_quorum_has_its_own_exit_code() {
        let unavailable = |reason: &str| ClientError::Unavailable {
            reason: reason.to_owned(),
            message: String::new(),
        };
        assert_eq!(Failure::from(unavailable("no_quorum")).exit, Exit::NoQuorum);
        assert_eq!(
            Failure::from(unavailable("draining")).exit,
            Exit::Unreachable
        );
    }
}
