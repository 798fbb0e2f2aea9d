//! `chaos/soak`: runs local nodes at full speed until they reach their default bounds, and checks every reply.
//!
//! ```text
//! arguments ─► mod (one scenario after the other) ─► cluster (load, restarts, final reads) ─► resources
//!                                                      └─► workload ─► driver ─► grpc, resp ─► step (tally)
//! ```

mod arguments;
mod cluster;
mod driver;
mod grpc;
mod resources;
mod resp;
mod step;
mod workload;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(crate) use self::arguments::SoakArguments;
use self::{arguments::Scenario, cluster::Cluster};
use crate::{INTERRUPTED, PASSED, VACUOUS, VIOLATED, nodes, processes::Check};

/// A run is inconclusive if the number of keys that it cannot judge exceeds this share of its operations.
const UNKNOWN_SHARE_MAX: f64 = 0.005;

/// Runs the scenarios one after another and returns the exit code.
pub(crate) async fn run(arguments: &SoakArguments, cancelled: &CancellationToken) -> u8 {
    let mut codes = Vec::new();
    for scenario in arguments.scenarios() {
        let name = scenario.name();
        eprintln!("{name}: starting");
        let code = match cancelled
            .run_until_cancelled(one(arguments, *scenario))
            .await
        {
            None => return INTERRUPTED,
            Some(Ok(code)) => code,
            Some(Err(error)) => {
                println!("{name}: VIOLATED, {error:#}\n");
                VIOLATED
            }
        };
        codes.push(code);
    }
    let mut worst = [VIOLATED, VACUOUS].into_iter();
    worst.find(|code| codes.contains(code)).unwrap_or(PASSED)
}

async fn one(arguments: &SoakArguments, scenario: Scenario) -> anyhow::Result<u8> {
    let (name, begun) = (scenario.name(), Instant::now());
    let logs = nodes::log_directory(arguments.logs.as_deref(), &name)?;
    eprintln!("  the logs are in {}", logs.display());
    let mut cluster = Cluster::new(arguments, scenario, &logs)?;
    let mut checks = cluster.play().await?;
    let (tally, resources) = cluster.finish();
    let tally = tally.lock();
    checks.extend(resources.checks());
    let wrong = format!("{} wrong replies", tally.wrong);
    checks.push(Check::new(tally.wrong == 0, wrong));

    let (unknown, seconds) = (tally.unknown_keys.len(), begun.elapsed().as_secs());
    println!("== {name} ==");
    println!(
        "{} operations in {seconds} s, of them {} deletes; {} found their value evicted; {unknown} keys not judged",
        tally.operations, tally.deletes, tally.evicted
    );
    if let count @ 1.. = tally.surviving_collections {
        println!(
            "{count} final GETs found a collection (WRONGTYPE) after a write with an unknown outcome"
        );
    }
    for (cause, count) in &tally.failures {
        println!("{count} attempts failed: {cause}");
    }
    checks.iter().for_each(|check| println!("{check}"));
    tally.examples.iter().for_each(|it| println!("  {it}"));
    let unreached = resources.unreached();
    let mut doubts = Vec::from_iter(unreached.map(|it| format!("no node has reached {it}")));
    if unknown as f64 > UNKNOWN_SHARE_MAX * tally.operations as f64 {
        doubts.push("too many keys were not judged".to_owned());
    }
    let (code, verdict) = match checks.iter().all(Check::held) {
        false => (VIOLATED, "VIOLATED".to_owned()),
        true if doubts.is_empty() => (PASSED, "passed".to_owned()),
        true => (VACUOUS, format!("INCONCLUSIVE, {}", doubts.join("; "))),
    };
    println!("{name}: {verdict}\n");
    if arguments.logs.is_none() && code != VIOLATED {
        nodes::remove_logs(&logs);
    }
    Ok(code)
}
