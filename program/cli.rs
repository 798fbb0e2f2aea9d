//! The command line, with one file for each subcommand that runs a node or reads its files. [`shard_cache_cli`] has the
//! subcommands that are only clients.
//!
//! Results go to stdout, and diagnostics and progress to stderr. `-o table|json|jsonl` selects the format of results.
//! Most flags have an environment variable. Exit codes are in [`exit::Exit`]. Commands return an exit code or a
//! [`exit::Failure`]. They do not print the failure themselves: [`run`] does.

mod config;
mod data;
mod go_flags;
mod io_threads;
mod metrics;
mod reload;
mod serve;
mod supervisor;
mod variables;
mod version;
mod yield_before_park;

use std::{
    ffi::OsString,
    io::{self, IsTerminal as _},
    process::ExitCode,
};

use clap::{
    ArgMatches, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum as _,
    error::ErrorKind,
};
use shard_cache_cli::{
    bench, cluster, connection, debug,
    exit::{self, Exit, Failure},
    forms, healthcheck, keys, local, node,
    output::{self, Format, OutputArguments},
    ring, secret, top, transfer, usage, user,
};
use tracing::Level;

use crate::telemetry::{Allocator, logs};

/// Text at the end of `shard-cache --help`.
const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  any other failure
  2  invalid usage
  3  the key is absent, or the update was not applied; `serve` and `node`: the shutdown was not
     clean, or the node is not safe to stop
  4  no node could be reached or serve the request, or the deadline passed
  5  no quorum
  6  the cluster is degraded
  7  the configuration is invalid
  8  bench: a condition of --fail-if is true
  9  import: keys were skipped; backup: expiries of fields were skipped

Without a command, shard-cache runs a node: `shard-cache -grpc-port=8080` is the same as `shard-cache serve --grpc-port=8080`.";

/// A peer-to-peer in-memory cache. Any node serves any key, with quorum replication.
#[derive(Debug, Parser)]
#[command(name = "shard-cache", version, after_help = EXIT_CODES, max_term_width = 100)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Serve(Box<serve::ServeArguments>),
    #[command(subcommand)]
    Local(local::LocalCommand),
    #[command(flatten)]
    Key(keys::KeyCommand),
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    Top(top::TopArguments),
    Usage(usage::UsageArguments),
    Import(transfer::ImportArguments),
    Backup(transfer::BackupArguments),
    #[command(subcommand)]
    Node(node::NodeCommand),
    #[command(subcommand)]
    Ring(ring::RingCommand),
    #[command(subcommand)]
    Data(data::DataCommand),
    #[command(subcommand)]
    Debug(debug::DebugCommand),
    #[command(subcommand)]
    Secret(secret::SecretCommand),
    #[command(subcommand)]
    User(user::UserCommand),
    #[command(subcommand)]
    Config(config::ConfigCommand),
    Bench(Box<bench::BenchArguments>),
    Healthcheck(healthcheck::HealthcheckArguments),
    /// Make the node with this process id reload its configuration, and wait for the result.
    ///
    /// Exits with 7 if the node rejects the configuration. It then keeps the previous one. Only root and the system
    /// user that runs the node can use this command.
    Reload {
        /// Process id of the node.
        #[arg(value_name = "PID", value_parser = clap::value_parser!(i32).range(1..))]
        pid: i32,
    },
    /// List all metrics with their type, labels, unit and meaning.
    ///
    /// The text output is docs/metrics.md. Each node serves its values at /metrics of the HTTP port.
    Metrics(OutputArguments),
    /// Show the versions of the program, its protocol between nodes and its log format, and the kind of build.
    Version(OutputArguments),
}

/// Commands that ignore environment variables with invalid values. Other commands fail on such a value.
const IGNORE_INVALID_VARIABLES: [&str; 4] = ["config", "healthcheck", "metrics", "version"];

/// Runs the command in `argv`, whose first element is the program, and returns the exit code of the process.
/// `allocator` lets a node read the statistics of the memory allocator. It is `None` if the allocator provides none.
pub fn run(argv: impl IntoIterator<Item = OsString>, allocator: Option<Allocator>) -> ExitCode {
    let argv: Vec<_> = argv.into_iter().collect();
    variables::remove_quotes(&argv);
    let (arguments, format) = match parse(go_flags::normalize(argv)) {
        Ok(parsed) => parsed,
        Err(error) => return print_parse_error(&error),
    };
    let exit = match arguments.command.run(allocator) {
        Ok(exit) => exit,
        Err(failure) => {
            output::print_failure(&failure, format);
            failure.exit
        }
    };
    logs::flush();
    exit.into()
}

/// All commands with their help, for manual pages and shell completions.
#[must_use]
pub fn command() -> clap::Command {
    Arguments::command()
}

fn parse(argv: Vec<OsString>) -> Result<(Arguments, Format), clap::Error> {
    let mut command = forms::lenient(Arguments::command());
    let named = argv
        .get(1)
        .and_then(|name| name.to_str())
        .unwrap_or_default();
    let ignores_invalid_variables = IGNORE_INVALID_VARIABLES.contains(&named);
    if ignores_invalid_variables {
        let mut ignored = Vec::new();
        command = command.mut_subcommand(named, |command| {
            forms::ignore_invalid_variables(command, &mut ignored)
        });
        output::warn(ignored);
    }
    let mut matches = command.try_get_matches_from_mut(argv)?;
    if !ignores_invalid_variables {
        output::warn(variables::unknown_variables(&matches));
    }
    let format = format(&matches);
    let arguments = Arguments::from_arg_matches_mut(&mut matches);
    let arguments = arguments.map_err(|error| error.format(&mut command))?;
    Ok((arguments, format))
}

/// Format of error messages: JSON if the result would be JSON.
fn format(matches: &ArgMatches) -> Format {
    if let Some((_, subcommand)) = matches.subcommand() {
        return format(subcommand);
    }
    let given = matches.try_get_raw("format").ok().flatten();
    let given = given.and_then(|mut given| given.next()?.to_str());
    given
        .and_then(|given| Format::from_str(given.trim(), true).ok())
        .unwrap_or_default()
}

/// Prints a parse error and returns the exit code. Help and version count as success.
fn print_parse_error(error: &clap::Error) -> ExitCode {
    if !error.use_stderr() || io::stderr().is_terminal() {
        // Ignores errors, which occur if the stream is closed.
        let _ = error.print();
    } else {
        let text = error.render().to_string();
        logs::write_line(Level::ERROR, text.trim_end());
    }
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => Exit::Ok.into(),
        _ => Exit::Usage.into(),
    }
}

impl Command {
    fn run(self, allocator: Option<Allocator>) -> Result<Exit, Failure> {
        match self {
            Self::Serve(arguments) => serve::run(*arguments, allocator),
            Self::Local(command) => local::run(command, version::UNOPTIMISED),
            Self::Key(command) => keys::run(&command),
            Self::Cluster(command) => cluster::run(&command),
            Self::Top(arguments) => top::run(arguments),
            Self::Usage(arguments) => usage::run(&arguments),
            Self::Import(arguments) => transfer::import(&arguments),
            Self::Backup(arguments) => transfer::backup(&arguments),
            Self::Debug(command) => debug::run(&command),
            Self::Node(command) => node::run(&command),
            Self::Ring(command) => ring::run(&command),
            Self::Data(command) => data::run(&command),
            Self::Secret(command) => secret::run(&command),
            Self::User(command) => user::run(&command),
            Self::Config(command) => config::run(command),
            Self::Bench(arguments) => bench::run(&arguments),
            Self::Healthcheck(arguments) => healthcheck::run(&arguments),
            Self::Reload { pid } => reload::run(pid),
            Self::Metrics(output) => metrics::run(output.format),
            Self::Version(output) => version::run(output),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        forms::lenient(Arguments::command()).debug_assert();
    }

    #[test]
    fn conditions_exclude_each_other_and_numbers_may_be_negative() {
        use ErrorKind::{ArgumentConflict, UnknownArgument, ValueValidation};
        let parsed = |line: &str| {
            let argv = line.split(' ').map(OsString::from);
            parse(argv.collect())
                .map(|_| ())
                .map_err(|error| error.kind())
        };
        for line in [
            "shard-cache set k v --if-absent --ttl 30s",
            "shard-cache set k v --if-version 1.0.ab",
            "shard-cache del k --if-value -v",
            "shard-cache touch k",
            "shard-cache add k -5",
            "shard-cache append k -v",
        ] {
            assert_eq!(parsed(line), Ok(()), "{line}");
        }
        for (line, kind) in [
            ("set k v --if-absent --if-present", ArgumentConflict),
            ("set k v --if-absent --if-value x", ArgumentConflict),
            ("del k --if-value x --if-version 1.0.ab", ArgumentConflict),
            ("set k v --if-version newest", ValueValidation),
            ("add k 1.5", ValueValidation),
            ("del k --if-absent", UnknownArgument),
        ] {
            assert_eq!(parsed(&format!("shard-cache {line}")), Err(kind), "{line}");
        }
    }

    #[test]
    fn every_argument_has_help() {
        let mut commands = vec![Arguments::command()];
        while let Some(command) = commands.pop() {
            for argument in command.get_arguments() {
                let (of, name) = (command.get_name(), argument.get_id());
                assert!(argument.get_help().is_some(), "{of}: {name}");
            }
            commands.extend(command.get_subcommands().cloned());
        }
    }

    #[test]
    fn the_help_of_serve_has_each_flag_with_its_variable() {
        let mut command = Arguments::command();
        let help = command
            .find_subcommand_mut("serve")
            .unwrap()
            .render_long_help()
            .to_string();
        for names in crate::config::short_names() {
            assert!(
                help.contains(&format!("--{}", names.flag)),
                "{}",
                names.flag
            );
            assert!(help.contains(&names.variable), "{}", names.variable);
        }
    }
}
