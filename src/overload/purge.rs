//! Decides when the allocator should return free memory to the system. Pure.
//!
//! Allocators keep freed pages for later allocations, and return them after some time. They check the time only when
//! memory is allocated or freed. Without a purge, memory that is freed just before a node becomes idle would stay
//! resident.
//!
//! The resident memory beyond the size of all entries is an upper bound for the free memory. Much of it is not free,
//! such as buffers in use and partly used pages. Only growth above the minimum since the last purge therefore triggers
//! the next one.

use std::time::Duration;

/// Growth in bytes above which a purge is useful.
const FREE_BYTES_MIN: u64 = 8 << 20;
/// How long the growth must persist. The allocator of a busy node returns free memory sooner.
const DURATION_MIN: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub struct PurgePolicy {
    /// Resident memory minus the size of all entries, at its lowest since the last purge.
    baseline: u64,
    /// Start of the current growth.
    since: Option<Duration>,
}

impl PurgePolicy {
    /// Whether to purge now. `resident` is the resident memory of the process, and `used` the counted size of all
    /// entries.
    pub fn should_purge(&mut self, resident: u64, used: u64, now: Duration) -> bool {
        let overhead = resident.saturating_sub(used);
        self.baseline = self.baseline.min(overhead);
        if overhead - self.baseline <= FREE_BYTES_MIN {
            self.since = None;
            return false;
        }
        let since = *self.since.get_or_insert(now);
        let is_due = now.saturating_sub(since) >= DURATION_MIN;
        if is_due {
            *self = Self {
                baseline: overhead,
                since: None,
            };
        }
        is_due
    }
}

impl Default for PurgePolicy {
    fn default() -> Self {
        Self {
            baseline: u64::MAX,
            since: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The seconds at which purges happen. Each reading is the resident memory and the size of entries in one second,
    /// in MiB.
    fn purges(readings: impl IntoIterator<Item = (u64, u64)>) -> Vec<u64> {
        let mut purge_policy = PurgePolicy::default();
        let seconds = (0..).zip(readings);
        seconds
            .filter(|&(second, (resident, used))| {
                purge_policy.should_purge(resident * MIB, used * MIB, Duration::from_secs(second))
            })
            .map(|(second, _)| second)
            .collect()
    }

    #[test]
    fn memory_that_cannot_be_returned_is_requested_once() {
        let full = [(140, 100); 5];
        assert_eq!(purges(full.into_iter().chain([(140, 0); 100])), [15]);
    }

    #[test]
    fn new_free_memory_is_requested_again() {
        let steps = [(140, 100), (140, 0), (90, 0), (190, 100), (190, 0)];
        let readings = steps.into_iter().flat_map(|step| [step; 20]);
        assert_eq!(purges(readings), [30, 90]);
    }

    #[test]
    fn memory_in_use_and_short_peaks_are_not_requested() {
        let growing = (0..1000).map(|used| (used + 40, used));
        assert_eq!(purges(growing), [0; 0]);
        let breathing = (0..1000).map(|second| (if second % 8 == 0 { 40 } else { 400 }, 0));
        assert_eq!(purges(breathing), [0; 0]);
    }
}
