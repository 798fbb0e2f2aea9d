//! `shard-cache secret`.

use std::path::PathBuf;

use clap::Subcommand;

use super::{
    exit::{Exit, Failure},
    output,
};
use crate::security::Secret;

/// Create the secret that nodes need to join a cluster.
#[derive(Debug, Subcommand)]
pub enum SecretCommand {
    /// Create a secret in a new file.
    ///
    /// Only you can read the file. Copy it to every node, and set --secret-file.
    New {
        /// The file. It must not exist yet.
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
}

pub fn run(command: &SecretCommand) -> Result<Exit, Failure> {
    let SecretCommand::New { file } = command;
    Secret::generate()?.write(file)?;
    output::write_line(&format!(
        "created a secret in {}. Copy it to every node of the cluster, and set --secret-file",
        file.display()
    ))?;
    Ok(Exit::Ok)
}
