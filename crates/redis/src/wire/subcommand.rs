//! Commands with subcommands, such as `CLIENT SETNAME`.

use super::{
    fault::{Fault, lossy_text},
    parser::Arguments,
};

/// Whether the number of arguments matches `arity`. A negative arity is the minimum.
pub fn has_count(command: &Arguments, arity: i8) -> bool {
    let (count, least) = (command.len(), usize::from(arity.unsigned_abs()));
    if arity < 0 {
        count >= least
    } else {
        count == least
    }
}

/// A subcommand.
pub struct Subcommand<'a> {
    /// The name of the command, in lower case.
    of: &'static str,
    command: &'a Arguments,
    /// In lower case.
    pub name: String,
}

impl<'a> Subcommand<'a> {
    pub fn of(of: &'static str, command: &'a Arguments) -> Self {
        Self {
            of,
            command,
            name: lower(command.get(1)),
        }
    }

    /// Checks the number of arguments, which includes the names of the command and the subcommand.
    pub fn check(&self, arity: i8) -> Result<(), Fault> {
        if has_count(self.command, arity) {
            Ok(())
        } else {
            Err(Fault::Count(format!("{}|{}", self.of, self.name)))
        }
    }

    /// The error for too many arguments, if the subcommand has optional ones.
    pub(crate) fn too_long(&self) -> Fault {
        Fault::LongSubcommand {
            command: self.of.to_uppercase(),
            name: lossy_text(self.command.get(1)),
        }
    }

    /// The error for an unknown subcommand.
    pub fn unknown(&self) -> Fault {
        Fault::unknown_subcommand(self.of, self.command.get(1))
    }
}

/// Converts an argument to lower case.
pub fn lower(word: &[u8]) -> String {
    String::from_utf8_lossy(word).to_lowercase()
}
