//! `shard-cache bench`: measures throughput and latency with the crate `shard-cache-bench`. Progress goes to stderr,
//! the result to stdout.

mod arguments;
mod render;

use shard_cache_bench::{BenchError, Progress, Report};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::Mutex,
};

pub(crate) use self::render::format_micros;
use super::{
    connection::block_on,
    exit::{Exit, Failure},
    output,
};

pub use arguments::BenchArguments;

pub fn run(arguments: &BenchArguments) -> Result<Exit, Failure> {
    let plan = arguments.plan()?;
    let report = block_on(async {
        let interrupts = signal(SignalKind::interrupt())
            .map_err(|error| Failure::system("cannot wait for signals", &error))?;
        let interrupts = Mutex::new(interrupts);
        let stop = async || {
            interrupts.lock().await.recv().await;
        };
        Ok(shard_cache_bench::run(&plan, &mut tell, stop).await?)
    })?;
    arguments.write(&report)?;
    judge(arguments, &report)
}

/// Determines the exit code. If a read returned a corrupt value (one that was never written under its key), the code is
/// 1, even if a `--fail-if` condition is true.
fn judge(arguments: &BenchArguments, report: &Report) -> Result<Exit, Failure> {
    let mut broken = false;
    for threshold in arguments.thresholds() {
        if threshold.is_broken(report) {
            broken = true;
            let measured = threshold.shown(report);
            output::note(&format!(
                "condition of --fail-if is true: {threshold} (measured: {measured})"
            ));
        }
    }
    let corrupt = report.all.corrupt;
    if corrupt > 0 {
        return Err(Failure::new(
            Exit::Failed,
            "CORRUPT",
            format!("{corrupt} reads returned a value that was never written under their key"),
        ));
    }
    if broken {
        return Ok(Exit::Threshold);
    }
    if report.all.ok == 0 && report.all.errors() > 0 {
        let most = report.failures.iter().max_by_key(|one| one.count);
        let (code, reason) = most.map_or(("", ""), |one| (&one.code, &one.reason));
        let exit = match reason {
            "no_quorum" => Exit::NoQuorum,
            _ => Exit::Unreachable,
        };
        let message = format!("no request succeeded; most frequent cause: {code} {reason}");
        return Err(with_port_hint(Failure::new(
            exit,
            "NOTHING_SUCCEEDED",
            message,
        )));
    }
    Ok(Exit::Ok)
}

/// The other ports of a node reject the methods of the cache as unknown.
fn with_port_hint(failure: Failure) -> Failure {
    match failure.message.contains("UNIMPLEMENTED") {
        true => failure
            .with_hint("set --endpoint to a node's client port (--grpc-port, by default 8080)"),
        false => failure,
    }
}

/// Prints the progress if stderr is a terminal.
fn tell(progress: Progress<'_>) {
    match progress {
        Progress::Loading { keys } => output::progress(&format!("loading {keys} keys")),
        Progress::Loaded { keys, seconds } => {
            output::progress(&format!("loaded {keys} keys in {seconds:.1} s"));
        }
        Progress::WarmingUp => output::progress("warming up"),
        Progress::Interval(interval_stats) => {
            output::progress(&render::interval_stats(interval_stats))
        }
    }
}

impl From<BenchError> for Failure {
    fn from(error: BenchError) -> Self {
        let (exit, code) = match &error {
            BenchError::Plan(_) => (Exit::Usage, "INVALID_PLAN"),
            BenchError::Unreachable { .. } => (Exit::Unreachable, "UNREACHABLE"),
            BenchError::Load { .. } => (Exit::Failed, "LOAD_FAILED"),
            BenchError::Stopped => (Exit::Failed, "STOPPED"),
            _ => (Exit::Failed, "FAILED"),
        };
        with_port_hint(Self::new(exit, code, error.to_string()))
    }
}
