//! Decides when requests are due. A closed loop sends the next request when one is answered. An open loop sends
//! requests at a fixed rate.

use std::time::{Duration, Instant};

use crate::plan::{LoadLoop, Plan};

/// The schedule of one worker.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Schedule {
    /// A request is always due. Only the limit of outstanding requests holds it back.
    Closed,
    /// The first request is due `offset` seconds after `start`, and then one every `interval` seconds.
    Open {
        start: Instant,
        offset: f64,
        interval: f64,
        made: u64,
    },
}

impl Schedule {
    /// The schedule of the worker (connection) with this index. In an open loop, the workers take turns: request `k` of
    /// the run is due `k / rate` seconds after `start`, and worker `k mod workers` sends it.
    pub(crate) fn new(plan: &Plan, worker: usize, start: Instant) -> Self {
        match plan.load_loop {
            LoadLoop::Closed => Self::Closed,
            LoadLoop::Open { rate } => Self::Open {
                start,
                offset: worker as f64 / rate,
                interval: plan.connections as f64 / rate,
                made: 0,
            },
        }
    }

    /// When the next request is due. In a closed loop this is `now`.
    pub(crate) fn due(&self, now: Instant) -> Instant {
        match self {
            Self::Closed => now,
            Self::Open {
                start,
                offset,
                interval,
                made,
            } => {
                let seconds = offset + interval * *made as f64;
                // This cannot overflow, because `Plan::check` limits the rate and the duration.
                Duration::try_from_secs_f64(seconds)
                    .ok()
                    .and_then(|after| start.checked_add(after))
                    .unwrap_or(*start)
            }
        }
    }

    /// Moves on to the next request.
    pub(crate) const fn advance(&mut self) {
        if let Self::Open { made, .. } = self {
            *made += 1;
        }
    }

    pub(crate) const fn is_open(&self) -> bool {
        matches!(self, Self::Open { .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_lanes_together_keep_the_rate_and_no_two_requests_are_due_at_once() {
        let plan = Plan {
            load_loop: LoadLoop::Open { rate: 500.0 },
            connections: 3,
            ..Plan::default()
        };
        let start = Instant::now();
        let mut due = Vec::new();
        for worker in 0..3 {
            let mut schedule = Schedule::new(&plan, worker, start);
            while schedule.due(start) < start + Duration::from_secs(2) {
                due.push(schedule.due(start) - start);
                schedule.advance();
            }
        }
        due.sort_unstable();
        assert_eq!(due.len(), 1000);
        for (number, due) in due.iter().enumerate() {
            let expected = Duration::from_millis(2) * u32::try_from(number).unwrap();
            assert!(
                due.abs_diff(expected) < Duration::from_micros(1),
                "{number}: {due:?}"
            );
        }
    }
}
