//! Corrects node time and compares it with the clocks of the peers. *Node time* is the time of [`NodeClock`], which the
//! node uses for versions and expiries.

use std::{sync::Arc, time::Duration};

use shard_cache_membership::identity::BUMP_AHEAD_MILLIS_MAX;

use crate::{
    clock::{
        Clock as _, Monotonic,
        node_clock::{NodeClock, WallReading},
    },
    clock_skew::{
        PeerClocks, Sample, ServingChange,
        discipline::{Correction, Discipline, FOLLOWED_MILLIS},
    },
    telemetry::LogLimiter,
};

/// Interval at which the node compares its clock with the clocks of its peers.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// If the system clock differs from the time of the cluster by more than this many milliseconds, the node corrects the
/// start time that it announces in gossip.
///
/// Other nodes ignore a node whose start time is more than [`BUMP_AHEAD_MILLIS_MAX`] in the future.
const START_DIFFERENCE_MILLIS_MAX: u64 = BUMP_AHEAD_MILLIS_MAX / 7;

/// Returns the milliseconds to add to the start time that this node announces in gossip.
///
/// `off` is the difference between the clocks of the seeds and this node's clock. If it is at most one day, the result
/// is 0. This function does not change node time, which is corrected when the node joins.
pub(super) fn start_correction(off: Sample) -> i64 {
    let millis = off.peer_ahead_at_least();
    if millis.unsigned_abs() <= START_DIFFERENCE_MILLIS_MAX {
        return 0;
    }
    tracing::warn!(
        millis,
        "the system clock differs by more than a day from the time of the cluster, which the node uses instead: correct the \
         system clock"
    );
    millis
}

pub(super) async fn watch(clocks: Arc<PeerClocks>, clock: Arc<NodeClock>) {
    let (mut discipline, mut steps) = (Discipline::default(), WallSteps::default());
    loop {
        clock.sleep(CHECK_INTERVAL).await;
        if let Some(wall) = clock.wall_reading() {
            steps.note(wall, clock.monotonic());
            correct(&mut discipline, wall.ahead_millis, &clocks, &clock);
        }
        match clocks.assess(clock.monotonic()) {
            Some(ServingChange::Stopped(off)) => {
                tracing::error!(
                    ahead_millis = off.ahead_millis,
                    "rejecting client requests: {off}"
                );
            }
            Some(ServingChange::Resumed) => {
                let ahead_millis = clocks.median_ahead_millis();
                tracing::info!(
                    ahead_millis,
                    "accepting client requests again: this node's clock agrees with its peers'"
                );
            }
            None => {}
        }
    }
}

fn correct(discipline: &mut Discipline, wall_ahead: i64, clocks: &PeerClocks, clock: &NodeClock) {
    let now = clock.monotonic();
    let peers: Vec<Sample> = clocks.samples(now).into_iter().map(|it| it.1).collect();
    let millis = match discipline.correct(wall_ahead, &peers, now) {
        None => return,
        Some(Correction::Adjust(millis)) => millis,
        Some(Correction::CatchUp(millis)) => {
            tracing::warn!(
                millis,
                "this node's clock was behind its peers', and was set forward"
            );
            millis
        }
    };
    clock.step(millis);
    clocks.correct(millis, clock.monotonic());
}

/// Logs steps of the system clock.
#[derive(Default)]
struct WallSteps {
    last: Option<WallReading>,
    log_limiter: LogLimiter,
}

impl WallSteps {
    fn note(&mut self, wall: WallReading, now: Monotonic) {
        let Some(last) = self.last.replace(wall) else {
            return;
        };
        let step_millis = wall.offset_millis.saturating_sub(last.offset_millis);
        if step_millis.abs() > FOLLOWED_MILLIS
            && let Some(suppressed) = self.log_limiter.due(now)
        {
            tracing::warn!(
                step_millis,
                ahead_millis = wall.ahead_millis,
                suppressed,
                "the system's clock was stepped: this node's clock is slewed instead"
            );
        }
    }
}
