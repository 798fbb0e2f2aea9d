//! Checks that all nodes hold the same data. The nodes' anti-entropy compares a digest (hash) of each slot's records
//! between owners, and this module reads the results from their metrics.

use std::{net::SocketAddr, time::Duration};

use tokio::time::{Instant, sleep};

use crate::nodes::sample::samples;

/// Default of `repair.interval`, within which two nodes compare every slot that both own.
const INTERVAL: Duration = Duration::from_secs(60);
/// Pause between two polls.
const PAUSE: Duration = Duration::from_millis(500);

/// Results of the nodes' digest comparisons since the first poll.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Digests {
    /// Number of slots that differed in two consecutive comparisons, over all pairs of nodes. Nodes ignore a single
    /// difference, which a write in flight can cause.
    pub(super) differing: f64,
    /// Time from the first poll until `differing` last increased. Zero if no slot differed.
    pub(super) last: Duration,
    /// Number of slot comparisons since the last difference, at the node that has made the fewest.
    pub(super) compared: f64,
    /// Whether each node has compared all slots with every other node since the last difference.
    pub(super) agree: bool,
}

/// Polls the nodes until they have compared all slots with each other without finding a difference, or until `longest`
/// has passed. `slots` is the number of slots, and every node must own all of them.
pub(super) async fn follow(
    nodes: Vec<SocketAddr>,
    slots: f64,
    longest: Duration,
) -> anyhow::Result<Digests> {
    let begun = Instant::now();
    let others = (nodes.len() - 1) as f64;
    let (first, mut compared_by_then) = counts(&nodes).await?;
    let (mut differing, mut last) = (0.0, Duration::ZERO);
    loop {
        sleep(PAUSE).await;
        let (found, compared) = counts(&nodes).await?;
        if found - first > differing {
            (differing, last) = (found - first, begun.elapsed());
            compared_by_then.clone_from(&compared);
        }
        let since = compared.iter().zip(&compared_by_then);
        let fewest = since.map(|(now, then)| now - then).fold(f64::MAX, f64::min);
        let agree = begun.elapsed() >= last + INTERVAL && fewest >= others * slots;
        if agree || begun.elapsed() >= longest {
            return Ok(Digests {
                differing,
                last,
                compared: fewest,
                agree,
            });
        }
    }
}

/// Returns how many slots differed (the sum over all nodes), and how many slots each node has compared.
async fn counts(nodes: &[SocketAddr]) -> anyhow::Result<(f64, Vec<f64>)> {
    let samples = samples(nodes.iter().copied()).await?;
    let sum = |metric: &'static str| samples.iter().map(move |sample| sample.sum(metric));
    let differing = sum("shardcache_repair_slots_differing_total").sum::<anyhow::Result<f64>>()?;
    let compared = sum("shardcache_repair_slots_compared_total").collect::<anyhow::Result<_>>()?;
    Ok((differing, compared))
}
