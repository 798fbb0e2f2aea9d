//! The format of commands and replies.
//!
//! - `parser`, `words`: read commands. `short_bytes`: copies short commands and values.
//! - `numbers`, `subcommand`: parse arguments that several commands share.
//! - `reply`: writes replies. `fault`: errors of commands.

pub(super) mod fault;
#[cfg(any(feature = "fuzzing", test))]
pub(super) mod fuzzing;
pub(super) mod numbers;
pub(super) mod parser;
pub(super) mod reply;
pub(super) mod short_bytes;
pub(super) mod subcommand;
mod words;
