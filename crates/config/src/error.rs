//! Errors in a configuration: where the value comes from, the accepted values, and a suggested correction.

use std::{fmt, path::PathBuf};

use super::{
    credentials::{redact_line, redact_message},
    reference,
};

/// Where a value comes from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Origin {
    Default,
    File {
        file: PathBuf,
        /// Line of the value, from 1.
        line: u64,
        /// Column of the value, from 1.
        column: u64,
    },
    /// A file that cannot be read.
    Unreadable {
        file: PathBuf,
    },
    Environment {
        name: String,
    },
    Flag {
        /// Name without dashes.
        name: String,
    },
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File { file, line, column } => write!(f, "{}:{line}:{column}", file.display()),
            Self::Unreadable { file } => write!(f, "{}", file.display()),
            Self::Environment { name } => write!(f, "environment variable {name}"),
            Self::Flag { name } => write!(f, "flag --{name}"),
        }
    }
}

/// An error or a warning. Its `Display` form has no credentials.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Problem {
    pub origin: Origin,
    /// Text of the line, if the value comes from a file.
    pub line_text: Option<String>,
    pub path: Option<String>,
    pub message: String,
    /// Accepted keys or values, unless the message already names them.
    pub accepted: Vec<String>,
    pub suggestion: Option<String>,
}

impl Problem {
    pub fn new(origin: Origin, message: impl Into<String>) -> Self {
        Self {
            origin,
            line_text: None,
            path: None,
            message: message.into(),
            accepted: Vec::new(),
            suggestion: None,
        }
    }

    /// Line and column, both from 1, if the value comes from a file.
    pub(super) const fn position(&self) -> Option<(u64, u64)> {
        match self.origin {
            Origin::File { line, column, .. } => Some((line, column)),
            _ => None,
        }
    }

    /// Adds the accepted names and a suggestion. If exactly one field in any section is named `given`, suggests its
    /// path. Otherwise, suggests an accepted name that is similar to `given`.
    pub(super) fn accepting(mut self, given: &str, accepted: &[&'static str]) -> Self {
        self.suggestion = reference::by_name(given)
            .or_else(|| reference::nearest(given, accepted.iter().copied()))
            .map(str::to_owned);
        self.accepted = accepted
            .iter()
            .map(|&accepted| accepted.to_owned())
            .collect();
        self
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.origin)?;
        if let Some(path) = &self.path {
            write!(f, ": {path}")?;
        }
        write!(f, ": {}", redact_message(&self.message))?;
        if let (Some((line, column)), Some(text)) = (self.position(), &self.line_text) {
            let text = redact_line(text);
            let caret = usize::try_from(column.saturating_sub(1)).unwrap_or_default();
            write!(f, "\n{line:>5} | {text}\n      | {:caret$}^", "")?;
        }
        if !self.accepted.is_empty() {
            write!(f, "\n  accepted: {}", self.accepted.join(", "))?;
        }
        if let Some(suggestion) = &self.suggestion {
            write!(f, "\n  did you mean `{suggestion}`?")?;
        }
        Ok(())
    }
}

/// An invalid configuration, with at least one problem.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub struct ConfigError {
    pub problems: Vec<Problem>,
}

impl From<Problem> for ConfigError {
    fn from(problem: Problem) -> Self {
        Self {
            problems: vec![problem],
        }
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, problem) in self.problems.iter().enumerate() {
            let separator = if index == 0 { "" } else { "\n" };
            write!(f, "{separator}{problem}")?;
        }
        Ok(())
    }
}
