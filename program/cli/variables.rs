//! Warnings about environment variables, and the removal of quotes around their values.

use std::{
    collections::BTreeSet,
    env,
    ffi::{OsStr, OsString},
    os::unix::process::CommandExt as _,
    path::PathBuf,
    process,
};

use clap::{ArgMatches, Command};

use super::{command, output};
use crate::config::{self, ConfigError, Loaded, Override, Problem, environment};

/// Removes the quotes around the values of environment variables, by restarting the program with `exec` and the
/// unquoted values.
///
/// Libraries that read variables themselves would otherwise treat the quotes as part of the value. Returns only if no
/// value is quoted or `exec` fails.
pub(super) fn remove_quotes(argv: &[OsString]) {
    let quoted = environment::quoted();
    if quoted.is_empty() {
        return;
    }
    let error = match env::current_exe() {
        Ok(program) => {
            let name = argv
                .first()
                .map_or(program.as_os_str(), OsString::as_os_str);
            let arguments = argv.iter().skip(1);
            let mut again = process::Command::new(&program);
            again.arg0(name).args(arguments).envs(quoted).exec()
        }
        Err(error) => error,
    };
    output::warn([format!(
        "cannot remove the quotes around environment variables: {error}"
    )]);
}

/// Loads the configuration, and adds warnings about unknown variables.
pub(super) fn load(file: Option<PathBuf>, flags: Vec<Override>) -> Result<Loaded, ConfigError> {
    let mut loaded = config::load_system(file, flags)?;
    loaded.ignored.extend(all_unknown_variables());
    Ok(loaded)
}

/// Returns warnings about unknown variables whose names resemble a variable that the command in `matches` reads.
pub(super) fn unknown_variables(matches: &ArgMatches) -> Vec<Problem> {
    let all = command();
    let (mut command, mut matches) = (&all, matches);
    while let Some((name, submatches)) = matches.subcommand() {
        let Some(subcommand) = command.find_subcommand(name) else {
            break;
        };
        (command, matches) = (subcommand, submatches);
    }
    let known: BTreeSet<_> = argument_variables(command).collect();
    if known.is_empty() {
        return Vec::new();
    }
    let mut unknown = all_unknown_variables();
    unknown.retain(|problem| {
        let suggestion = problem.suggestion.as_ref();
        suggestion.is_some_and(|suggestion| known.contains(suggestion))
    });
    unknown
}

fn all_unknown_variables() -> Vec<Problem> {
    let mut known = BTreeSet::new();
    add_variables(&command(), &mut known);
    #[cfg(feature = "planted-bugs")]
    known.insert(crate::planted::VARIABLE.to_owned());
    config::unknown_variables(&known)
}

fn add_variables(command: &Command, known: &mut BTreeSet<String>) {
    known.extend(argument_variables(command));
    for subcommand in command.get_subcommands() {
        add_variables(subcommand, known);
    }
}

fn argument_variables(command: &Command) -> impl Iterator<Item = String> {
    let variables = command
        .get_arguments()
        .filter_map(|argument| argument.get_env());
    variables.filter_map(OsStr::to_str).map(str::to_owned)
}
