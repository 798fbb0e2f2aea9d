//! `chaos/figures`: measures how long a cluster of local processes takes to adapt when nodes join, leave or fail.

mod arguments;
mod joins;
mod memory;
mod refill;
mod rounds;
mod table;

use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio_util::sync::CancellationToken;

pub(crate) use self::arguments::FigureArguments;
use self::{arguments::Figure, table::Worst};
use crate::{
    INTERRUPTED, PASSED, UNREACHABLE,
    nodes::{self, ClusterSpec, Nodes, network::Namespaces},
};

/// `server.cache.capacity` of the nodes, in entries. Large enough for all keys, because evictions would reduce the data
/// that a joining or restarted node copies, and thus the measured time.
const CAPACITY: usize = 2_000_000;

/// Runs all measurements, prints the table and returns the exit code.
pub(crate) async fn run(arguments: &FigureArguments, cancelled: &CancellationToken) -> u8 {
    let measured = cancelled.run_until_cancelled(all(arguments)).await;
    let outcome = match measured {
        None => {
            remove_logs(arguments);
            return INTERRUPTED;
        }
        Some((rows, Ok(()))) => publish(arguments, &rows),
        Some((rows, Err(error))) => {
            print!("{}", table::render(&rows));
            Err(error)
        }
    };
    match outcome {
        Ok(()) => PASSED,
        Err(error) => {
            eprintln!("error: {error:#}");
            if let Ok(logs) = nodes::log_directory(arguments.logs.as_deref(), "") {
                eprintln!("the logs are in {}", logs.display());
            }
            UNREACHABLE
        }
    }
}

/// Runs the measurements until one fails. Returns the table rows measured so far, and the error if there was one.
async fn all(arguments: &FigureArguments) -> (Vec<String>, anyhow::Result<()>) {
    let mut rows = Vec::new();
    for figure in arguments.figures() {
        let measured = match figure {
            Figure::Detection => rounds::detection(arguments).await,
            Figure::Heal => rounds::heal(arguments).await,
            Figure::Join => joins::joins(arguments).await,
            Figure::Refill => refill::refills(arguments).await,
            Figure::Memory => memory::memory(arguments).await,
        };
        match measured.with_context(|| format!("{figure:?}")) {
            Ok(mut measured) => {
                rows.append(&mut measured);
                remove_logs(arguments);
            }
            Err(error) => return (rows, Err(error)),
        }
    }
    (rows, Ok(()))
}

fn publish(arguments: &FigureArguments, rows: &[String]) -> anyhow::Result<()> {
    let table = table::render(rows);
    print!("{table}");
    let Some(path) = &arguments.write else {
        return Ok(());
    };
    let shown = path.display();
    let document = std::fs::read_to_string(path).with_context(|| format!("cannot read {shown}"))?;
    let Some(document) = table::insert(&document, &table) else {
        bail!(
            "{shown} lacks the lines {} and {}",
            table::BEGIN,
            table::END
        );
    };
    std::fs::write(path, document).with_context(|| format!("cannot write {shown}"))
}

/// Creates a cluster of up to `most` nodes, starts `first` of them, and waits until they agree and all slots are
/// settled. `special` is an additional setting for the nodes.
async fn start(
    arguments: &FigureArguments,
    name: &str,
    first: usize,
    most: usize,
    special: Option<(&'static str, String)>,
    namespaces: Option<Namespaces>,
) -> anyhow::Result<Nodes> {
    eprintln!("{name}: starting {first} nodes");
    let settings = [
        ("server.cache.capacity", CAPACITY.to_string()),
        ("server.limits.cpu_threshold", "1".to_owned()),
        ("telemetry.log_format", "json".to_owned()),
    ];
    let planned = ClusterSpec {
        binary: std::path::absolute(&arguments.binary).context("no current directory")?,
        nodes: most,
        first,
        settings: settings.into_iter().chain(special).collect(),
        logs: nodes::log_directory(arguments.logs.as_deref(), name)?,
        has_data_dirs: false,
    };
    let mut nodes = Nodes::new(&planned, namespaces)?;
    nodes.start(first, arguments.settle).await?;
    Ok(nodes)
}

/// Removes the logs of stopped nodes, unless `--logs` asks to keep them.
fn remove_logs(arguments: &FigureArguments) {
    if arguments.logs.is_none()
        && let Ok(logs) = nodes::log_directory(None, "")
    {
        std::fs::remove_dir_all(logs).ok();
    }
}

fn times_row(label: &str, times: &[Duration]) -> String {
    let seconds: Vec<f64> = times.iter().map(Duration::as_secs_f64).collect();
    table::row(label, &seconds, "s", Worst::Largest)
}
