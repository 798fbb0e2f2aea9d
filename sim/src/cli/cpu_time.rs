//! Measures the speed of runs as simulated time divided by processor time. Elapsed time would depend on the load from
//! other programs on the machine.

use std::{
    fs,
    sync::OnceLock,
    time::{Duration, Instant},
};

/// Processor time of this thread. Elapsed time if the system does not provide it.
pub fn cpu_time() -> Duration {
    of_processor().unwrap_or_else(elapsed)
}

/// Simulated time divided by processor time.
pub fn speed(simulated: Duration, took: Duration) -> f64 {
    simulated.as_secs_f64() / took.as_secs_f64().max(0.001)
}

/// Reads the first field of Linux' schedstat, in nanoseconds.
fn of_processor() -> Option<Duration> {
    let figures = fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    let nanos = figures.split_whitespace().next()?.parse().ok()?;
    Some(Duration::from_nanos(nanos))
}

/// Time since the first call.
#[allow(
    clippy::disallowed_methods,
    reason = "runs are timed on the machine's clock; nothing in a run depends on it"
)]
pub fn elapsed() -> Duration {
    static BEGUN: OnceLock<Instant> = OnceLock::new();
    BEGUN.get_or_init(Instant::now).elapsed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn speed_is_simulated_time_by_processor_time() {
        let seconds = Duration::from_secs;
        assert!((speed(seconds(300), seconds(2)) - 150.0).abs() < 1e-9);
        let begun = cpu_time();
        // The calls themselves take time.
        assert!((0..1_000_000).any(|_| cpu_time() > begun));
    }
}
