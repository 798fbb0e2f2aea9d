//! Rate limit for log lines about errors that other nodes or clients can cause repeatedly.

use crate::{
    clock::Monotonic,
    sync::{Mutex, lock},
};

/// Minimum interval between two log lines of the same kind.
const INTERVAL: Monotonic = Monotonic::from_millis(10_000);

/// The rate limit for one kind of log line.
#[derive(Debug, Default)]
pub struct LogLimiter(Mutex<LimiterState>);

#[derive(Debug, Default)]
struct LimiterState {
    last_logged: Option<Monotonic>,
    /// Number of events since the last log line that were not logged.
    suppressed: u64,
}

impl LogLimiter {
    /// Records an event. If the caller should log it, returns how many events were suppressed since the last log line.
    /// Otherwise returns `None`.
    pub fn due(&self, now: Monotonic) -> Option<u64> {
        let mut state = lock(&self.0);
        let is_due = |last: Monotonic| now >= last.saturating_add(INTERVAL);
        if state.last_logged.is_none_or(is_due) {
            state.last_logged = Some(now);
            return Some(std::mem::take(&mut state.suppressed));
        }
        state.suppressed += 1;
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_at_most_once_per_interval_and_counts_suppressed_events() {
        let log_limiter = LogLimiter::default();
        assert_eq!(log_limiter.due(Monotonic::from_secs(1)), Some(0));
        assert_eq!(log_limiter.due(Monotonic::from_secs(2)), None);
        assert_eq!(log_limiter.due(Monotonic::from_secs(10)), None);
        assert_eq!(log_limiter.due(Monotonic::from_secs(11)), Some(2));
        assert_eq!(log_limiter.due(Monotonic::from_secs(12)), None);
    }
}
