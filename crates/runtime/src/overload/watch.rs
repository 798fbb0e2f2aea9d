//! The task that measures CPU utilisation and sets the *pressure*: how much load the node sheds, from 0 (none) to 1.

use std::{sync::Arc, time::Duration};

use super::{
    Admission,
    control::{self, Controller, Pressure},
    meter::{Meter, Utilization},
    system::{CpuReading, CpuSource},
};
use crate::clock::{Clock, Monotonic};

/// Reduces the limit on requests in flight while a CPU quota of less than one CPU is used up. The limit is multiplied
/// by the quota, in CPUs, and by this factor. The kernel repeatedly pauses a node that exceeds its quota. Requests then
/// stay in flight longer, and fewer of them suffice to keep the node busy.
const PAUSED_LIMIT: f64 = 0.5;
/// Longest time between readings with a quota of less than one CPU: two of the kernel's quota periods.
///
/// Readings must be frequent: until the node notices that the quota is used up, it admits requests that then wait while
/// the kernel pauses the process several times.
const QUOTA_INTERVAL_MAX: Duration = Duration::from_millis(200);
/// How long the limit on requests in flight stays reduced after the last reading that found the quota used up. A single
/// lower reading does not restore the limit, because readings over short intervals vary a lot.
const REDUCED_FOR: Duration = Duration::from_secs(2);

/// Measures the CPU utilisation periodically.
pub struct CpuWatch {
    source: Box<dyn CpuSource>,
    admission: Arc<Admission>,
    clock: Arc<dyn Clock>,
    meter: Meter,
    controller: Controller,
    /// Time until the next reading.
    interval: Duration,
    window: Duration,
    /// Until this time, the limit on requests in flight is reduced.
    reduced_until: Monotonic,
}

impl CpuWatch {
    /// Keeps the mean utilisation over `window` from exceeding `server.limits.cpu_threshold`, as far as shedding can.
    /// Reads that threshold from `admission`.
    pub fn new(
        source: Box<dyn CpuSource>,
        admission: Arc<Admission>,
        clock: Arc<dyn Clock>,
        window: Duration,
    ) -> Self {
        let threshold = admission.cpu_threshold();
        Self {
            source,
            admission,
            clock,
            meter: Meter::new(window.max(control::WINDOW_MIN)),
            controller: Controller::new(threshold, window),
            interval: control::interval(window),
            window,
            reduced_until: Monotonic::ZERO,
        }
    }

    /// Runs until the task is cancelled.
    pub async fn run(mut self) {
        let mut pressure = Pressure::default();
        loop {
            pressure = self.observe(pressure);
            self.clock.sleep(self.interval).await;
        }
    }

    /// Takes one reading. Returns the new pressure.
    fn observe(&mut self, pressure: Pressure) -> Pressure {
        let CpuReading { busy, quota_cpus } = self.source.read();
        let now = self.clock.monotonic();
        let Some((used, length)) = self.meter.observe(now, busy) else {
            return pressure;
        };
        let threshold = self.admission.cpu_threshold();
        self.controller.threshold = threshold;
        // With a quota of less than one CPU, the node does not shed a share of the requests. It only reduces the limit
        // on requests in flight, and rejects those above it.
        let core_share = quota_cpus.min(1.0);
        self.admission.set_core_share(core_share);
        self.interval = control::interval(self.window);
        let next = if core_share < 1.0 {
            self.interval = self.interval.min(QUOTA_INTERVAL_MAX);
            if used.recent > threshold {
                self.reduced_until = now + REDUCED_FOR;
            }
            self.controller.reset()
        } else {
            self.controller.step(used, length)
        };
        log_change(pressure, next, used);
        self.admission.publish(used.windowed, next);
        self.admission.reduce_limit(if now < self.reduced_until {
            core_share * PAUSED_LIMIT
        } else {
            1.0
        });
        next
    }
}

/// Logs when shedding starts and ends.
fn log_change(before: Pressure, now: Pressure, used: Utilization) {
    let sheds = |pressure: Pressure| pressure > Pressure::default();
    let utilization = used.windowed;
    match (sheds(before), sheds(now)) {
        (false, true) => {
            tracing::warn!(
                utilization,
                "started shedding requests: CPU utilisation is above server.limits.cpu_threshold"
            );
        }
        (true, false) => tracing::info!(utilization, "stopped shedding requests for CPU load"),
        (true, true) | (false, false) => {}
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;
    use crate::{
        clock::{BoxFuture, LeapClock},
        overload::Class,
    };

    /// Ticks of the simulated CPU in a millisecond.
    const TICKS: u64 = 10;
    /// Time slice of a program while others wait for the CPU, in ticks.
    const SLICE: u64 = 3 * TICKS;
    /// CPU time of a request, in ticks.
    const COST: u64 = 2;
    /// Maximum admitted work that may be unfinished, in ticks. At this limit, the simulated clients send no requests.
    const OUTSTANDING_MAX: u64 = 100 * TICKS;

    /// A CPU that the node's thread shares with other programs, which are always busy.
    struct SharedCpu {
        clock: Arc<LeapClock>,
        admission: Arc<Admission>,
        other_programs: u64,
        quota_cpus: f64,
        /// CPU time that clients demand, in percent of the CPU.
        demand: Arc<AtomicU64>,
        ticks: u64,
        demanded: u64,
        requests: u64,
        /// Admitted work that is not done yet, in ticks.
        work: u64,
        /// The running program (0 is the node), and the rest of its time slice.
        turn: (u64, u64),
        has_begun: bool,
        busy_ticks: u64,
    }

    impl SharedCpu {
        fn tick(&mut self) {
            self.demanded += self.demand.load(Ordering::SeqCst);
            while self.demanded >= 100 * COST {
                self.demanded -= 100 * COST;
                self.requests += 1;
                let class = [Class::Read, Class::Write][self.requests as usize % 2];
                if self.work < OUTSTANDING_MAX && self.admission.admit(class).is_ok() {
                    self.work += COST;
                }
            }
            let (mut program, mut left) = self.turn;
            if left == 0 || (program == 0 && self.work == 0) {
                program = (program + 1) % (self.other_programs + 1);
                left = SLICE;
            }
            self.turn = (program, left - 1);
            if program == 0 && self.work > 0 {
                self.work -= 1;
                self.has_begun = true;
            }
            self.busy_ticks += u64::from(self.has_begun);
            self.has_begun &= self.work > 0;
        }
    }

    impl CpuSource for SharedCpu {
        fn read(&mut self) -> CpuReading {
            while self.ticks < self.clock.monotonic().as_millis() as u64 * TICKS {
                self.ticks += 1;
                self.tick();
            }
            CpuReading {
                busy: Duration::from_millis(self.busy_ticks) / TICKS as u32,
                quota_cpus: self.quota_cpus,
            }
        }
    }

    /// A node on a [`SharedCpu`], with a window of one second.
    struct Simulated {
        admission: Arc<Admission>,
        demand: Arc<AtomicU64>,
        run: BoxFuture<()>,
    }

    impl Simulated {
        fn new(other_programs: u64, quota_cpus: f64) -> Self {
            let clock = Arc::new(LeapClock::default());
            let (admission, demand) = (Admission::new(8, 0.9), Arc::new(AtomicU64::new(0)));
            let core = SharedCpu {
                clock: Arc::clone(&clock),
                admission: Arc::clone(&admission),
                other_programs,
                quota_cpus,
                demand: Arc::clone(&demand),
                ticks: 0,
                demanded: 0,
                requests: 0,
                work: 0,
                turn: (0, SLICE),
                has_begun: false,
                busy_ticks: 0,
            };
            let window = Duration::from_secs(1);
            let watch = CpuWatch::new(Box::new(core), Arc::clone(&admission), clock, window);
            Self {
                admission,
                demand,
                run: Box::pin(watch.run()),
            }
        }

        /// The highest pressure during `windows` simulated seconds in which clients demand `demand` percent of the CPU.
        fn highest_pressure(&mut self, demand: u64, windows: usize) -> f64 {
            self.demand.store(demand, Ordering::SeqCst);
            let readings = (0..10 * windows).map(|_| {
                assert!(futures_util::FutureExt::now_or_never(self.run.as_mut()).is_none());
                self.admission.cpu_pressure()
            });
            readings.fold(0.0, f64::max)
        }
    }

    #[test]
    fn other_programs_do_not_cause_shedding() {
        for other_programs in 0..8 {
            let share = 100 / (other_programs + 1);
            let mut node = Simulated::new(other_programs, f64::INFINITY);
            for demand in [1, share / 4, share / 2, share * 3 / 4] {
                let pressure = node.highest_pressure(demand, 20);
                assert_eq!(
                    pressure, 0.0,
                    "{demand} % beside {other_programs} other programs"
                );
            }
        }
    }

    #[test]
    fn a_node_sheds_while_demand_exceeds_its_cpu_share() {
        for other_programs in 0..8 {
            let share = 100 / (other_programs + 1);
            let mut node = Simulated::new(other_programs, f64::INFINITY);
            assert!(
                node.highest_pressure(3 * share, 20) > 0.2,
                "{other_programs}"
            );
            node.highest_pressure(share / 4, 2);
            assert_eq!(
                node.highest_pressure(share / 4, 10),
                0.0,
                "{other_programs}"
            );
        }
    }

    #[test]
    fn a_quota_below_one_cpu_reduces_the_limit_instead_of_shedding() {
        let mut node = Simulated::new(3, 0.25);
        node.admission.set_limits(160, 0.9);
        let mut permits_after = |demand| {
            assert_eq!(node.highest_pressure(demand, 5), 0.0);
            let permits = std::iter::from_fn(|| node.admission.admit(Class::Write).ok());
            permits.collect::<Vec<_>>().len()
        };
        assert_eq!(permits_after(200), 20);
        assert_eq!(permits_after(1), 160, "the node is no longer saturated");
        assert_eq!(node.admission.core_share(), 0.25);
    }
}
