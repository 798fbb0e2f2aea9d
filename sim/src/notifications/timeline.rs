//! Records when faults are active and nodes are paused, and derives from this whether a notification is overdue.

use std::time::Duration;

use super::Workload;
use crate::world::{HostId, Nanos, nanos};

/// Time limit for a notification while the cluster is *calm*: no fault is active, and [`FAULT_BOUND`] has passed since
/// the last fault or change of members.
pub(super) const CALM_BOUND: Duration = Duration::from_millis(400);
/// Time limit for an invalidation at all other times, not counting pauses of the client's node. A node detects a lost
/// peer with a heartbeat every 0.5 s, which times out after 5 s.
pub(super) const FAULT_BOUND: Duration = Duration::from_secs(8);
/// A node closes its subscribers if a peer has been silent for this long.
pub(super) const SILENCE: Duration = Duration::from_secs(60);
/// Time between two samples.
const INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy)]
pub(super) struct Sample {
    pub(super) is_calm: bool,
    /// One bit for each node, which is set if the node is paused.
    pub(super) paused: u64,
    /// Whether a node has stopped or is stopping, or has restarted since the previous sample.
    has_ended_process: bool,
}

pub(super) struct Timeline {
    /// Time of the first sample.
    start: Nanos,
    pub(super) samples: Vec<Sample>,
}

/// Takes samples as long as readers run.
pub(super) async fn record(workload: Workload) {
    let (cluster, world) = (&workload.cluster, workload.cluster.world());
    let nodes = || 0..cluster.options().topology.nodes;
    let restarts = || {
        nodes()
            .map(|it| world.life(HostId(it)).saturating_sub(1))
            .sum::<u32>()
    };
    let mut restarted = restarts();
    while workload.is_reading() {
        let is_stopped = |node| world.life(HostId(node)) > 0 && cluster.redis(node).is_none();
        let has_restarted = std::mem::replace(&mut restarted, restarts()) != restarted;
        let paused = nodes().filter(|node| world.is_paused(HostId(*node)));
        let sample = Sample {
            paused: paused.map(|node| 1 << node).sum(),
            has_ended_process: has_restarted || nodes().any(is_stopped),
            is_calm: cluster.disturbance().is_over_for(FAULT_BOUND, world.now()),
        };
        workload.state().timeline.samples.push(sample);
        world.sleep(INTERVAL).await;
    }
}

impl Timeline {
    pub(super) const fn new(start: Nanos) -> Self {
        Self {
            start,
            samples: Vec::new(),
        }
    }

    /// Whether a client of `node` must have been notified by the time `now` of a change at the time `changed`.
    pub(super) fn is_overdue(&self, node: u16, changed: Nanos, now: Nanos) -> bool {
        let (mut calm, mut running) = (Duration::ZERO, Duration::ZERO);
        self.between(changed, now).any(|sample| {
            calm += INTERVAL * u32::from(sample.is_calm);
            running += INTERVAL * u32::from(sample.paused & (1 << node) == 0);
            calm > CALM_BOUND || running > FAULT_BOUND
        })
    }

    /// Whether the cluster was calm for the whole period, which must be longer than `INTERVAL`.
    pub(super) fn is_calm(&self, from: Nanos, to: Nanos) -> bool {
        self.between(from, to).all(|sample| sample.is_calm)
    }

    pub(super) fn has_ended_process(&self, from: Nanos, to: Nanos) -> bool {
        self.between(from, to).any(|it| it.has_ended_process)
    }

    fn between(&self, from: Nanos, to: Nanos) -> impl Iterator<Item = &Sample> {
        let place =
            |time: Nanos| time.saturating_sub(self.start).div_ceil(nanos(INTERVAL)) as usize;
        self.samples.iter().take(place(to)).skip(place(from))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Nanos = 1_000_000_000;

    #[test]
    fn the_bound_depends_on_faults_and_on_pauses_of_the_own_node() {
        // Node 1 is paused for 20 s. The cluster is calm afterwards.
        let mut timeline = Timeline::new(0);
        timeline.samples.extend((0..600).map(|place| Sample {
            is_calm: place >= 400,
            paused: if place < 400 { 0b10 } else { 0 },
            has_ended_process: false,
        }));
        assert!(!timeline.is_overdue(0, 0, 7 * SECOND));
        assert!(timeline.is_overdue(0, 0, 9 * SECOND));
        assert!(!timeline.is_overdue(1, 0, 20 * SECOND));
        assert!(!timeline.is_overdue(1, 21 * SECOND, 21 * SECOND + SECOND / 4));
        assert!(timeline.is_overdue(1, 21 * SECOND, 21 * SECOND + SECOND / 2));
    }
}
