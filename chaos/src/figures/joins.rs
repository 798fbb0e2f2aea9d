//! Measures the time until all slots have settled after a node has joined, and after it has left.

use std::time::Duration;

use tokio::time::Instant;

use super::{FigureArguments, refill, start, times_row};

/// Size of the stored values, in MiB.
const DATA_MIB: u32 = 16;
const VALUE_BYTES: usize = 1024;
/// Index of the node that joins and leaves.
const PASSING: usize = 3;
const LEAVE_TIME: Duration = Duration::from_secs(75);

/// Lets a fourth node join and leave repeatedly.
pub(super) async fn joins(arguments: &FigureArguments) -> anyhow::Result<Vec<String>> {
    let mut nodes = start(arguments, "join", 3, 4, None, None).await?;
    refill::fill(&nodes, DATA_MIB, VALUE_BYTES).await?;
    let (mut joined, mut left) = (Vec::new(), Vec::new());
    for run in 0..usize::from(arguments.runs) {
        let begun = Instant::now();
        nodes.node_mut(PASSING).spawn()?;
        nodes.ready(PASSING, arguments.settle).await?;
        joined.push(nodes.at_rest(arguments.settle).await? - begun);
        let begun = Instant::now();
        let status = nodes.node_mut(PASSING).terminate(LEAVE_TIME).await?;
        anyhow::ensure!(status.success(), "the node left with {status}");
        left.push(nodes.at_rest(arguments.settle).await? - begun);
        eprintln!(
            "join {}: {:.2?}, leave {:.2?}",
            run + 1,
            joined[run],
            left[run]
        );
    }
    let data = format!("{DATA_MIB} MiB of values");
    let row = |what: &str, times: &[Duration]| {
        let label = format!("{what}, {data}: until all slots have settled");
        times_row(&label, times)
    };
    Ok(vec![
        row("start of a fourth node", &joined),
        row("SIGTERM to one of four nodes", &left),
    ])
}
