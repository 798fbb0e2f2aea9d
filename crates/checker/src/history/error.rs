//! Errors of reading a history.

use std::io;

use thiserror::Error;

/// Why a history cannot be read. Line numbers start at 1.
#[derive(Debug, Error)]
pub enum ReadError {
    #[error("cannot read the history: {0}")]
    Io(#[from] io::Error),
    #[error("the history is empty, expected a `history` header in its first line")]
    Empty,
    /// The first line is not the header.
    #[error("line 1: expected the `history` header")]
    NoHeader,
    #[error("line 1: format {found}, expected {expected}")]
    Format { found: u32, expected: u32 },
    /// A line is not JSON, or a field is missing, has a wrong type or name, or contradicts other fields.
    #[error("line {line}, field `{field}`: {message}")]
    Field {
        line: usize,
        /// The path of the field; `.` for the line itself.
        field: String,
        message: String,
    },
}

impl ReadError {
    pub(super) fn field(line: usize, field: impl ToString, message: impl ToString) -> Self {
        Self::Field {
            line,
            field: field.to_string(),
            message: message.to_string(),
        }
    }
}
