//! Integral controller for load shedding. It converts CPU utilisation to a *pressure*, which determines the share of
//! requests that is shed. It has no I/O and no clock. The *threshold* is `server.limits.cpu_threshold`. The *window* is
//! `server.limits.cpu_window`, the time over which the utilisation is averaged.
//!
//! The pressure rises while the node's threads are busier than the threshold, and falls while they are less busy. It
//! changes faster at a greater distance from the threshold. Switching shedding on and off would oscillate: a node that
//! sheds everything becomes idle, admits everything, and is overloaded again.
//!
//! - **The admitted share falls geometrically with the pressure.** Equal steps of the pressure shed equal fractions of
//!   the requests that are still admitted. A step therefore changes the utilisation by a similar amount at twofold and
//!   at fiftyfold overload, so the controller needs only one gain. It reads the utilisation at least ten times per
//!   window, and takes one step per reading. With the values of [`SPEED`] and [`FULL_SPEED_DISTANCE`], a step corrects
//!   at most nine tenths of the distance to the threshold. The controller therefore does not overshoot, and does not
//!   oscillate even if each step takes effect one reading late.
//! - **Two measures of utilisation.** The last reading determines whether the pressure rises or falls, because a mean
//!   over the window lags by half a window, and lag causes oscillation. The mean over the window decides whether
//!   shedding starts at all, so that bursts shorter than the window shed nothing.
//! - **Slow start, fast recovery**, because unnecessary shedding is worse than late shedding. Shedding starts only when
//!   the window's mean exceeds the threshold. Suppose that the threads then stay fully busy. At a threshold of 0.9, the
//!   node sheds nearly two thirds of the writes after one window, and starts to shed reads after three windows. At a
//!   threshold of 0.8 or less, it sheds 86 % of the writes after one window, and starts to shed reads after one and a
//!   half windows. If the node becomes idle, it serves everything again within one window. If it becomes half busy,
//!   this takes at most two windows.
//!
//! The closer the threshold is to 1, the slower the pressure rises, because the utilisation of an overloaded node then
//! hardly differs from that of a busy one. A threshold of 1 disables shedding, because utilisation cannot exceed it.

use std::time::Duration;

use super::{Class, meter::Utilization};

/// Share of the reads, and of the writes, that is always admitted, so that the node can notice when the overload ends.
pub const ADMITTED_MIN: f64 = 0.05;
/// Gain of the controller: the change per window in the natural logarithm of the admitted share, if the utilisation is
/// `FULL_SPEED_DISTANCE` from the threshold. This rate is called *full speed*.
const SPEED: f64 = 2.0;
/// Distance between utilisation and threshold at which the pressure changes at full speed.
const FULL_SPEED_DISTANCE: f64 = 0.2;
/// Limit for the speed at which the pressure falls, as a multiple of full speed.
const FALL_SPEED_MAX: f64 = 4.0;
/// Shortest window. A window has ten readings, and readings that are less than 50 ms apart would be too noisy.
pub const WINDOW_MIN: Duration = Duration::from_millis(500);
/// Number of readings per window. In long windows there are more, because readings are at most `INTERVAL_MAX` apart.
const READINGS: u32 = 10;
const INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Time between readings of the threads' busy time.
pub fn interval(window: Duration) -> Duration {
    (window.max(WINDOW_MIN) / READINGS).min(INTERVAL_MAX)
}

/// How much is shed, from 0 (nothing) to 1 (all but [`ADMITTED_MIN`]). Up to 0.5, only writes are shed. Above 0.5,
/// reads are shed as well.
#[derive(Clone, Copy, PartialEq, PartialOrd, Debug, Default)]
pub struct Pressure(f64);

impl Pressure {
    /// A pressure, clamped to the range from 0 to 1.
    pub const fn new(value: f64) -> Self {
        Self(value.clamp(0.0, 1.0))
    }

    pub const fn value(self) -> f64 {
        self.0
    }

    /// Share of the requests in this class that is shed.
    pub fn shed_share(self, class: Class) -> f64 {
        let own = match class {
            Class::Write => (2.0 * self.0).min(1.0),
            Class::Read => (2.0 * self.0 - 1.0).max(0.0),
        };
        1.0 - ADMITTED_MIN.powf(own)
    }
}

/// The controller and its current pressure.
#[derive(Debug)]
pub struct Controller {
    /// Target utilisation, from 0 to 1.
    pub(super) threshold: f64,
    window: Duration,
    pressure: Pressure,
}

impl Controller {
    pub fn new(threshold: f64, window: Duration) -> Self {
        Self {
            threshold,
            window: window.max(WINDOW_MIN),
            pressure: Pressure::default(),
        }
    }

    /// Resets the pressure to 0.
    pub fn reset(&mut self) -> Pressure {
        self.pressure = Pressure::default();
        self.pressure
    }

    /// Updates the pressure after a reading. `length` is the time since the previous reading.
    pub fn step(&mut self, used: Utilization, length: Duration) -> Pressure {
        let pace = self.pace(used);
        // The step is proportional to `length`. If the reading is very late, `length` is capped at one window.
        let windows =
            length.as_secs_f64().min(self.window.as_secs_f64()) / self.window.as_secs_f64();
        // The total change in the logarithm of the admitted share between pressure 0 and pressure 1. The factor is 2,
        // because first writes and then reads fall to `ADMITTED_MIN`.
        let range = -2.0 * ADMITTED_MIN.ln();
        self.pressure = Pressure::new(self.pressure.0 + pace * SPEED * windows / range);
        self.pressure
    }

    /// The direction and speed of the pressure, as a multiple of full speed.
    fn pace(&self, used: Utilization) -> f64 {
        if used.recent <= self.threshold {
            return ((used.recent - self.threshold) / FULL_SPEED_DISTANCE).max(-FALL_SPEED_MAX);
        }
        if self.pressure == Pressure::default() && used.windowed <= self.threshold {
            return 0.0;
        }
        ((used.recent - self.threshold) / FULL_SPEED_DISTANCE).min(1.0)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;

    use super::*;

    const WINDOW: Duration = Duration::from_secs(10);
    const PER_WINDOW: usize = READINGS as usize;

    /// A simulated node. Its utilisation consists of a base load and the admitted requests.
    struct SimulatedNode {
        controller: Controller,
        recent: VecDeque<f64>,
        pressures: VecDeque<Pressure>,
        /// Share of reads in the demand.
        reads: f64,
        /// Number of readings after which a pressure takes effect.
        lag: usize,
    }

    impl SimulatedNode {
        fn new(threshold: f64, reads: f64, lag: usize) -> Self {
            Self {
                controller: Controller::new(threshold, WINDOW),
                recent: VecDeque::from(vec![0.0; PER_WINDOW]),
                pressures: VecDeque::from(vec![Pressure::default(); lag + 1]),
                reads,
                lag,
            }
        }

        fn pressure(&self) -> Pressure {
            self.controller.pressure
        }

        fn windowed(&self) -> f64 {
            self.recent.iter().sum::<f64>() / PER_WINDOW as f64
        }

        /// Simulates one reading. Returns the utilisation.
        fn step(&mut self, base: f64, demand: f64) -> f64 {
            let pressure = self.pressures[0];
            let admitted = self.reads * (1.0 - pressure.shed_share(Class::Read))
                + (1.0 - self.reads) * (1.0 - pressure.shed_share(Class::Write));
            let recent = (base + admitted * demand).min(1.0);
            self.recent.pop_front();
            self.recent.push_back(recent);
            let used = Utilization {
                recent,
                windowed: self.windowed(),
            };
            let next = self.controller.step(used, WINDOW / READINGS);
            self.pressures.push_back(next);
            if self.pressures.len() > self.lag + 1 {
                self.pressures.pop_front();
            }
            recent
        }

        fn run(&mut self, windows: usize, base: f64, demand: f64) -> Vec<f64> {
            let readings = windows * PER_WINDOW;
            (0..readings).map(|_| self.step(base, demand)).collect()
        }
    }

    #[test]
    fn writes_are_shed_before_reads_and_a_share_of_both_always_passes() {
        let shed = |pressure: f64| {
            let pressure = Pressure::new(pressure);
            (
                pressure.shed_share(Class::Read),
                pressure.shed_share(Class::Write),
            )
        };
        assert_eq!(shed(0.0), (0.0, 0.0));
        let (read, write) = shed(0.25);
        assert!(read == 0.0 && (0.7..0.8).contains(&write), "{read} {write}");
        assert_eq!(shed(0.5), (0.0, 0.95));
        assert_eq!(shed(1.0), (0.95, 0.95));
        assert_eq!(shed(7.0), shed(1.0));
    }

    #[test]
    fn shedding_starts_and_ends_within_a_window() {
        for (threshold, least) in [(0.9, 0.6), (0.8, 0.85)] {
            let mut plant = SimulatedNode::new(threshold, 0.5, 0);
            // The mean over the window must exceed the threshold first.
            plant.run(2, 1.0, 0.0);
            let shed = plant.pressure().shed_share(Class::Write);
            assert!(shed > least, "{shed} at {threshold}");
        }
        let mut plant = SimulatedNode::new(0.9, 0.5, 0);
        plant.run(8, 1.0, 0.0);
        assert_eq!(plant.pressure(), Pressure::new(1.0));
        plant.run(1, 0.1, 0.0);
        assert_eq!(plant.pressure(), Pressure::new(0.0));
    }

    #[test]
    fn a_half_busy_node_recovers_within_two_windows() {
        let mut plant = SimulatedNode::new(0.9, 0.5, 0);
        plant.run(8, 1.0, 0.0);
        plant.run(2, 0.5, 0.0);
        assert_eq!(plant.pressure(), Pressure::new(0.0));
    }

    #[test]
    fn a_burst_that_is_shorter_than_the_window_sheds_nothing() {
        let mut plant = SimulatedNode::new(0.9, 0.5, 0);
        plant.run(3, 0.3, 0.0);
        for _ in 0..PER_WINDOW / 2 {
            plant.step(1.0, 0.0);
            assert_eq!(plant.pressure(), Pressure::new(0.0));
        }
    }

    #[test]
    fn a_threshold_of_one_never_sheds() {
        let mut plant = SimulatedNode::new(1.0, 0.5, 0);
        plant.run(10, 1.0, 5.0);
        assert_eq!(plant.pressure(), Pressure::new(0.0));
    }

    #[test]
    fn readings_come_often_enough_and_not_too_often() {
        let millis = |millis| interval(Duration::from_millis(millis)).as_millis();
        assert_eq!(
            (millis(1), millis(1000), millis(10_000), millis(60_000)),
            (50, 100, 1000, 1000)
        );
    }

    proptest! {
        #[test]
        fn an_overloaded_node_settles_near_the_threshold(
            threshold in 0.3..0.95, base_share in 0.0..0.9, excess in 1.05..10.0, reads in 0.0..=1.0,
            lag in 0usize..=1,
        ) {
            let base = threshold * base_share;
            let demand = (threshold - base) * excess;
            // The share that is always admitted must not overload the node by itself.
            prop_assume!(base + ADMITTED_MIN * demand < threshold);
            let mut plant = SimulatedNode::new(threshold, reads, lag);
            plant.run(20, base, demand);
            let settled = plant.run(10, base, demand);
            let mean = settled.iter().sum::<f64>() / settled.len() as f64;
            prop_assert!((mean - threshold).abs() < 0.05, "mean {mean} of {settled:?}");
            for used in &settled {
                prop_assert!((used - threshold).abs() < 0.15, "{used} of {settled:?}");
            }
        }

        #[test]
        fn without_overload_nothing_is_ever_shed(
            threshold in 0.2..1.0, shares in prop::collection::vec(0.0..=1.0, 1..100),
        ) {
            let mut plant = SimulatedNode::new(threshold, 0.5, 0);
            for share in shares {
                plant.step(threshold * share, 0.0);
                prop_assert_eq!(plant.pressure(), Pressure::new(0.0));
            }
        }

        #[test]
        fn the_pressure_stays_in_range(
            readings in prop::collection::vec((0.0..=1.0, 0.0..=1.0, 0u64..100_000), 1..100),
        ) {
            let mut controller = Controller::new(0.8, WINDOW);
            for (recent, windowed, millis) in readings {
                let used = Utilization { recent, windowed };
                let pressure = controller.step(used, Duration::from_millis(millis));
                prop_assert!((0.0..=1.0).contains(&pressure.value()));
            }
        }
    }
}
