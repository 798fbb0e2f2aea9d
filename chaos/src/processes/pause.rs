//! Pauses nodes for less than `cluster.ring_down_grace`, the time for which a member that is down stays in the ring. No
//! slot may change its owners.

use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::context::ScenarioContext;
use crate::nodes::sample::{NodeSample, sample};

/// Indexes of the nodes that are paused.
const PAUSED: std::ops::Range<usize> = 0..3;
const SAMPLE_INTERVAL: std::time::Duration = std::time::Duration::from_millis(200);
/// Metrics that count slot copies, lost slots and changes of the ring. A pause must not increase any of them.
const COUNTERS: [&str; 4] = [
    "shardcache_slot_handoff_records_total",
    "shardcache_slot_handoff_pages_total",
    "shardcache_slots_lost_total",
    "shardcache_ring_changes_total",
];

/// State of the slots during a pause.
#[derive(Default)]
struct SlotSamples {
    samples: usize,
    missed: usize,
    unsettled: f64,
    other_rings: usize,
}

impl SlotSamples {
    fn note(&mut self, sample: &NodeSample, ring: &str, nodes: usize) -> anyhow::Result<()> {
        self.samples += 1;
        self.missed += usize::from(sample.health.members_alive < nodes);
        let unsettled = sample.sum("shardcache_slots_unsettled")?;
        self.unsettled = self.unsettled.max(unsettled);
        self.other_rings += usize::from(sample.health.ring_hash != ring);
        Ok(())
    }
}

/// Pauses nodes with SIGSTOP, one after another, and resumes them.
pub(super) async fn pauses(context: &mut ScenarioContext<'_>) -> anyhow::Result<()> {
    for index in PAUSED {
        pause(context, index).await?;
    }
    Ok(())
}

async fn pause(context: &mut ScenarioContext<'_>, index: usize) -> anyhow::Result<()> {
    let fault = format!("pause {}", context.nodes.node(index).name);
    let before = context.nodes.samples().await?;
    let first = before.first().map(|sample| sample.health.ring_hash.clone());
    let ring = first.unwrap_or_default();
    let mut seen = SlotSamples::default();
    context.begin(&fault);
    context.nodes.node(index).signal(Signal::STOP)?;
    let until = Instant::now() + context.arguments.pause_for;
    while Instant::now() < until {
        watch_others(context, index, &ring, &mut seen).await?;
        sleep(SAMPLE_INTERVAL).await;
    }
    context.nodes.node(index).signal(Signal::CONT)?;
    context.end(&fault);
    context.settled(&fault).await?;
    let after = context.nodes.samples().await?;
    for sample in &after {
        seen.note(sample, &ring, after.len())?;
    }
    let mut counted = [0.0; COUNTERS.len()];
    for (more, name) in counted.iter_mut().zip(COUNTERS) {
        *more = sum(&after, name)? - sum(&before, name)?;
    }
    let [records, pages, lost, rings] = counted;
    let SlotSamples {
        samples,
        missed,
        unsettled,
        other_rings,
    } = seen;
    let is_still = counted.iter().all(|more| *more == 0.0) && unsettled == 0.0 && other_rings == 0;
    context.check(
        is_still && missed > 0,
        format!(
            "{fault} for {:?}, which other nodes noticed in {missed} of {samples} polls: +{records} records and +{pages} \
             pages handed off, +{lost} slots lost, +{rings} ring changes; at most {unsettled} slots unsettled, {other_rings} \
             polls with another ring",
            context.arguments.pause_for
        ),
    );
    Ok(())
}

async fn watch_others(
    context: &ScenarioContext<'_>,
    paused: usize,
    ring: &str,
    seen: &mut SlotSamples,
) -> anyhow::Result<()> {
    let running = context.nodes.running();
    let others = running.iter().filter(|index| **index != paused);
    for index in others {
        if let Ok(sample) = sample(context.nodes.node(*index).addresses.http).await {
            seen.note(&sample, ring, running.len())?;
        }
    }
    Ok(())
}

fn sum(samples: &[NodeSample], metric: &str) -> anyhow::Result<f64> {
    samples.iter().map(|sample| sample.sum(metric)).sum()
}
