//! `chaos/check` writes through several nodes during faults, and checks that no acknowledged write is lost.
//! `chaos/processes` does the same with local processes that it starts, and `chaos/figures` measures how fast such
//! processes adapt to joins, leaves and failures. `chaos/soak` runs them until they reach their default bounds.
//!
//! ```text
//! arguments ─► run ─► fault (commands that make and undo faults)
//!               ├──► load, updates ─► session ─► recorder ─► history ─► verdict, timings ─► report
//!               ├──► cluster (do the nodes agree? are hints pending?), views (members that each node sees)
//!               ├──► hot_keys ─► recorder ─► history ─► one_fault (errors at healthy nodes) ─► verdict
//!               └──► audit (every key, at every node)
//! arguments ─► bank (transfers beside a run) ─► verdict
//! processes ─► nodes, load, updates, bank, queues, audit, verdict, report
//! figures ─► nodes, load
//! soak ─► nodes
//! ```
//!
//! [`verdict`] depends only on the [`history`], the record of all requests and events. `--judge` can therefore check a
//! saved history again.

#![expect(
    clippy::disallowed_methods,
    reason = "the tool drives real nodes, so it uses the real clock and network"
)]

mod arguments;
mod audit;
mod bank;
mod cluster;
mod fault;
mod figures;
mod history;
mod hot_keys;
mod increments;
mod load;
mod nodes;
mod one_fault;
mod processes;
mod progress;
mod queues;
mod recorder;
mod report;
mod run;
mod session;
mod soak;
mod timings;
mod tries;
mod updates;
mod verdict;
mod views;

use std::{
    path::Path,
    process::ExitCode,
    time::{SystemTime, UNIX_EPOCH},
};

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use futures_util::future::OptionFuture;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::{
    arguments::Arguments, bank::Bank, figures::FigureArguments, history::History,
    processes::ProcessArguments, run::StartError, soak::SoakArguments, tries::RetryCounts,
    verdict::Verdict,
};

const PASSED: u8 = 0;
const VIOLATED: u8 = 1;
const USAGE: u8 = 2;
const UNREACHABLE: u8 = 4;
const VACUOUS: u8 = 5;
/// Exit code if a tool or a privilege is missing.
const SKIPPED: u8 = 77;
const INTERRUPTED: u8 = 130;

/// Write unique keys through several nodes before, during and after faults, then read every key at every node. Reports
/// whether any acknowledged write was lost.
#[derive(Debug, Parser)]
#[command(
    name = "chaos/check",
    bin_name = "chaos/check",
    after_help = arguments::EXIT_CODES,
    args_conflicts_with_subcommands = true
)]
struct Line {
    #[command(subcommand)]
    command: Option<Commands>,
    #[command(flatten)]
    check: Arguments,
}

#[derive(Debug, Subcommand)]
enum Commands {
    Processes(ProcessArguments),
    Figures(FigureArguments),
    Soak(SoakArguments),
}

#[tokio::main]
async fn main() -> ExitCode {
    let line = Line::parse();
    let problem = match &line.command {
        None => line.check.problem(),
        Some(Commands::Processes(arguments)) => arguments.problem(),
        Some(Commands::Figures(arguments)) => arguments.problem(),
        Some(Commands::Soak(arguments)) => arguments.problem(),
    };
    if let Some(problem) = problem {
        eprintln!("error: {problem}");
        return ExitCode::from(USAGE);
    }
    let cancelled = &CancellationToken::new();
    let code = match &line.command {
        None => check(&line.check, cancelled).await,
        Some(Commands::Processes(arguments)) => {
            let run = async { Ok(processes::run(arguments, cancelled).await) };
            interruptible(run, cancelled).await
        }
        Some(Commands::Figures(arguments)) => {
            let run = async { Ok(figures::run(arguments, cancelled).await) };
            interruptible(run, cancelled).await
        }
        Some(Commands::Soak(arguments)) => {
            let run = async { Ok(soak::run(arguments, cancelled).await) };
            interruptible(run, cancelled).await
        }
    };
    ExitCode::from(code.unwrap_or_else(|refusal| match refusal {
        StartError::Unreachable(why) => {
            eprintln!("error: {why}");
            UNREACHABLE
        }
        StartError::Failed(error) => {
            eprintln!("error: {error:#}");
            VACUOUS
        }
    }))
}

async fn check(arguments: &Arguments, cancelled: &CancellationToken) -> Result<u8, StartError> {
    let mut books = None;
    let history = match &arguments.judge {
        Some(path) => run::load_history(path)?,
        None => {
            let name = name_of_run()?;
            let (bank, ended) = (
                Bank {
                    nodes: &arguments.nodes,
                    run: &name,
                },
                CancellationToken::new(),
            );
            let run = async {
                let _ends_transfers = ended.drop_guard_ref();
                interruptible(run::run(arguments, &name, cancelled), cancelled).await
            };
            let transfers = OptionFuture::from(arguments.transfers.then(|| bank.run(&ended)));
            let history;
            (history, books) = tokio::join!(run, transfers);
            history?
        }
    };
    let mut verdict = verdict::judge(&history, arguments.min_acked, arguments.min_during);
    let missed = timings::broken(&timings::timings(&history), &arguments.limits);
    verdict.broken.extend(missed);
    let left = RetryCounts::of(&history).failed_twice;
    if arguments.retry_elsewhere && left > 0 {
        let broken = format!("{left} requests also failed when retried at another node");
        verdict.broken.push(broken);
    }
    if arguments.one_fault {
        one_fault::judge(&history, &mut verdict);
    }
    if let Some(books) = books {
        println!("{}", books.judge(&mut verdict));
    }
    print!("{}", report::render(&history, &verdict));
    if let Some(path) = &arguments.report {
        write_report(path, &history, &verdict)?;
    }
    if cancelled.is_cancelled() {
        println!("INTERRUPTED");
        return Ok(INTERRUPTED);
    }
    Ok(verdict.code())
}

/// Awaits `run`, and cancels the token `cancelled` on SIGINT, SIGTERM or SIGHUP. The run then reverts the fault in
/// progress and ends.
async fn interruptible<T>(
    run: impl Future<Output = Result<T, StartError>>,
    cancelled: &CancellationToken,
) -> Result<T, StartError> {
    let listen = |kind| signal(kind).context("cannot listen for signals");
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let mut hangup = listen(SignalKind::hangup())?;
    tokio::pin!(run);
    loop {
        tokio::select! {
            biased;
            ended = &mut run => return ended,
            Some(()) = interrupt.recv() => {}
            Some(()) = terminate.recv() => {}
            Some(()) = hangup.recv() => {}
        }
        if !cancelled.is_cancelled() {
            eprintln!("interrupted: reverting the fault in progress");
        }
        cancelled.cancel();
    }
}

/// A unique prefix for the keys of a run, so that several runs can use the same nodes.
fn name_of_run() -> anyhow::Result<String> {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let since = since.context("the clock is before 1970")?;
    Ok(format!("{:x}", since.as_millis()))
}

fn write_report(path: &Path, history: &History, verdict: &Verdict) -> anyhow::Result<()> {
    let mut text = serde_json::to_string_pretty(&report::document(history, verdict))?;
    text.push('\n');
    std::fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}
