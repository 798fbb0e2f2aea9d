//! `shard-cache user`.

use std::path::PathBuf;

use clap::{Subcommand, ValueEnum, builder::NonEmptyStringValueParser};

use super::{
    exit::{Exit, Failure},
    forms, output,
};
use crate::security::{Token, add_user};

/// Manage users, which authenticate with a token.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Add a user to a file, and print its token.
    ///
    /// The file has only a hash of the token, so the token cannot be printed again.
    New {
        /// Name of the user, without a colon.
        #[arg(value_name = "NAME", value_parser = name)]
        name: String,
        /// Permissions of the user. admin includes all others. Without any, the user can only read the cluster's status
        /// and metrics.
        #[arg(long = "right", value_name = "RIGHT", value_delimiter = ',', value_parser = forms::keyword::<Right>())]
        rights: Vec<Right>,
        /// Restrict read and write to keys with this prefix. Repeat the flag for several.
        #[arg(long = "prefix", value_name = "PREFIX", value_parser = NonEmptyStringValueParser::new())]
        prefixes: Vec<String>,
        /// How nodes answer the user's read-only Redis commands, instead of server.resp.reads.
        #[arg(long, value_name = "MODE", value_parser = forms::keyword::<Reads>())]
        reads: Option<Reads>,
        /// The file, which is created if it does not exist. Copy it to all nodes, and set security.users_file.
        #[arg(long, value_name = "FILE", env = "SHARD_CACHE_USERS_FILE")]
        users: PathBuf,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Right {
    Read,
    Write,
    Admin,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Reads {
    Quorum,
    Local,
}

fn name(text: &str) -> Result<String, String> {
    let name = text.trim();
    if name.is_empty() || name.contains(':') {
        return Err("the name must not be empty or contain a colon".to_owned());
    }
    Ok(name.to_owned())
}

pub fn run(command: &UserCommand) -> Result<Exit, Failure> {
    let UserCommand::New {
        name,
        rights,
        prefixes,
        reads,
        users,
    } = command;
    let rights = rights.iter().filter_map(ValueEnum::to_possible_value);
    let rights: Vec<_> = rights.map(|right| right.get_name().to_owned()).collect();
    let rights = format!("[{}]", rights.join(", "));
    let token = Token::generate()?;
    let mut entry = token.entry(name, &rights, prefixes);
    if let Some(mode) = reads.and_then(|it| it.to_possible_value()) {
        entry.push_str(&format!("  reads: {}\n", mode.get_name()));
    }
    add_user(users, &entry)?;
    output::write_line(token.as_str())?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_what_basic_authentication_can_carry() {
        assert_eq!(name(" shop "), Ok("shop".to_owned()));
        assert!(name("a:b").is_err() && name(" ").is_err());
    }
}
