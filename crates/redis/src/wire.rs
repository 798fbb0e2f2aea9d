//! The format of commands and replies.
//!
//! - `parser`, `words`: read commands. `short_bytes`: copies short commands and values.
//! - `numbers`, `long_double`, `subcommand`: parse arguments that several commands share.
//! - `reply`: writes replies. `fault`: errors of commands.

pub mod fault;
pub mod fuzzing;
pub(crate) mod long_double;
pub mod numbers;
pub mod parser;
pub mod reply;
pub(crate) mod short_bytes;

pub mod subcommand;
mod words;
