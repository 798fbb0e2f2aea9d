//! `check HISTORY`: checks a history (the recorded requests, replies and faults of a run) against the invariants, and
//! prints the verdict.

use std::{
    fmt::Display,
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::{Args, ValueEnum};

use crate::{
    check::check,
    history::{self, History, Promises},
    report::{Report, Summary},
};

/// Arguments of `check`.
#[derive(Args, Clone, Debug)]
pub struct CheckArguments {
    /// The history, as JSON lines. The simulator and chaos/check record such files.
    pub history: PathBuf,
    /// Also write the report to this file, as JSON.
    #[arg(long, value_name = "FILE")]
    pub report: Option<PathBuf>,
    /// Which invariants to check.
    #[arg(long, value_enum, default_value_t)]
    pub promises: PromisesChoice,
    /// Format of the standard output.
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}

/// Selects the invariants that a history is checked against.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum PromisesChoice {
    /// Those that the history names, or all if it names none.
    #[default]
    Recorded,
    /// All invariants with their default time limits, including those that the current release does not keep.
    Full,
}

/// Output format.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Output {
    /// Text.
    #[default]
    Text,
    /// JSON.
    Json,
}

/// Exit codes of all commands. Invalid usage is 2.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exit {
    /// No invariant was violated.
    Kept = 0,
    /// An invariant was violated, a repeated run had other events than the first, or a planted bug was not found.
    Violated = 1,
    /// The command itself failed, for example because a report cannot be written or the log level is unknown.
    Failed = 3,
    /// No invariant was violated, but the history has too few operations or faults for a verdict.
    Vacuous = 5,
    /// A history or scenario file cannot be read, or is invalid.
    Unreadable = 7,
    /// With `--gate`, nodes took one of the code paths in [`crate::paths::GATED`] too rarely. With `--speed-min`, a run
    /// was slower than required.
    Untaken = 8,
}

impl Exit {
    /// Prints why a command failed.
    pub fn failed(why: impl Display) -> Self {
        eprintln!("{why}");
        Self::Failed
    }
}

impl From<Summary> for Exit {
    fn from(verdict: Summary) -> Self {
        match verdict {
            Summary::Kept => Self::Kept,
            Summary::Violated => Self::Violated,
            Summary::Vacuous => Self::Vacuous,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// Runs the command.
pub fn run(arguments: &CheckArguments) -> Exit {
    let history = match history::read_file(&arguments.history) {
        Ok(history) => history,
        Err(error) => {
            eprintln!("{}: {error}", arguments.history.display());
            return Exit::Unreadable;
        }
    };
    let report = judge(&history, arguments.promises);
    match print_report(&report, arguments.output, arguments.report.as_deref()) {
        Ok(()) => report.verdict.into(),
        Err(error) => Exit::failed(format_args!("cannot write the report: {error}")),
    }
}

/// Checks a history against the chosen invariants.
fn judge(history: &History, choice: PromisesChoice) -> Report {
    let recorded = history.header.promises.clone();
    let floors = recorded.as_ref().map(|recorded| recorded.floors);
    let mut promises = match choice {
        PromisesChoice::Recorded => recorded.unwrap_or_default(),
        PromisesChoice::Full => Promises::full(),
    };
    // `floors` are the minimum numbers of operations and faults, below which the checker gives no verdict. They always
    // come from the history, even with `--promises full`.
    promises.floors = floors.unwrap_or_default();
    Report::new(history, &check(history, &promises))
}

fn print_report(report: &Report, output: Output, file: Option<&Path>) -> io::Result<()> {
    let json = serde_json::to_string_pretty(report)?;
    if let Some(file) = file {
        fs::write(file, format!("{json}\n"))?;
    }
    let mut stdout = io::stdout().lock();
    match output {
        Output::Text => write!(stdout, "{report}"),
        Output::Json => writeln!(stdout, "{json}"),
    }
}
