//! `shard-cache config`.

use std::{collections::BTreeMap, path::PathBuf};

use clap::{Subcommand, builder::PathBufValueParser};
use serde_json::json;

use super::{
    exit::{Exit, Failure},
    forms::Trimmed,
    output::{self, Format, OutputArguments},
    variables,
};
use crate::{config, security::SecuritySettings};

/// Check or print a configuration, or write an example.
#[derive(Debug, Subcommand)]
pub(super) enum ConfigCommand {
    /// Check a configuration file together with the environment variables, and the secret, users and certificate files
    /// that they name.
    ///
    /// Prints each problem with its place, and exits with 7 if there are any.
    Check {
        /// The configuration file.
        #[arg(value_parser = Trimmed(PathBufValueParser::new()), env = "SHARD_CACHE_CONFIG")]
        file: Option<PathBuf>,
        #[command(flatten)]
        output: OutputArguments,
    },
    /// Print the effective configuration: defaults, file and environment variables. Credentials are hidden.
    Print {
        /// The configuration file.
        #[arg(
            long = "config",
            value_name = "FILE",
            value_parser = Trimmed(PathBufValueParser::new()),
            env = "SHARD_CACHE_CONFIG"
        )]
        file: Option<PathBuf>,
        /// Also print the source of each value.
        #[arg(long)]
        origin: bool,
        #[command(flatten)]
        output: OutputArguments,
    },
    /// Print an example file with the documentation and default of every field.
    Example,
}

pub(super) fn run(command: ConfigCommand) -> Result<Exit, Failure> {
    match command {
        ConfigCommand::Check { file, output } => check(file, output.format)?,
        ConfigCommand::Print {
            file,
            origin,
            output,
        } => print(file, origin, output.format)?,
        ConfigCommand::Example => output::write(config::example().as_bytes())?,
    }
    Ok(Exit::Ok)
}

fn check(file: Option<PathBuf>, format: Format) -> Result<(), Failure> {
    let name = file.as_ref().map(|file| file.display().to_string());
    let config::Loaded {
        config, ignored, ..
    } = variables::load(file, Vec::new())?;
    output::warn(&ignored);
    SecuritySettings::of(&config.cluster.id, &config.security)
        .map_err(|error| Failure::new(Exit::ConfigInvalid, "CONFIG_INVALID", error.to_string()))?;
    match format {
        Format::Table => {
            let name = name.as_deref().unwrap_or("defaults and environment");
            output::write_line(&format!("{name}: ok"))
        }
        Format::Json | Format::Jsonl => {
            output::write_json(format, &json!({ "file": name, "valid": true }))
        }
    }
}

fn print(file: Option<PathBuf>, origin: bool, format: Format) -> Result<(), Failure> {
    let loaded = variables::load(file, Vec::new())?;
    output::warn(&loaded.ignored);
    match format {
        Format::Table if origin => {
            output::write(config::print_with_origins(&loaded.config, &loaded.origins).as_bytes())
        }
        Format::Table => output::write(config::print(&loaded.config).as_bytes()),
        Format::Json | Format::Jsonl => {
            let mut document = json!({ "config": loaded.config.redacted() });
            if origin {
                let origins = loaded.origins.iter();
                let named: BTreeMap<_, _> = origins
                    .map(|(path, origin)| (path, origin.to_string()))
                    .collect();
                document["origins"] = json!(named);
            }
            output::write_json(format, &document)
        }
    }
}
