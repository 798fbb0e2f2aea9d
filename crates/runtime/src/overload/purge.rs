//! Decides when to *purge*, which makes the allocator return free memory to the system. This module has no I/O and no
//! clock.
//!
//! Allocators keep freed pages for later allocations, and return them after some time. They check the time only when
//! memory is allocated or freed. Without a purge, memory that is freed just before a node becomes idle would stay
//! resident.
//!
//! The *overhead* is the resident memory minus the size of all entries. It is only an upper bound for the free memory,
//! because it also includes buffers in use and partly used pages. A purge therefore happens only if the overhead has
//! grown above its minimum since the last purge.

use std::time::Duration;

/// A purge is useful only if the overhead exceeds its minimum since the last purge by more than this many bytes.
const FREE_BYTES_MIN: u64 = 8 << 20;
/// How long the overhead must stay that high (see `FREE_BYTES_MIN`) before a purge. On a busy node, the allocator
/// returns free memory by itself within this time.
const DURATION_MIN: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub struct PurgePolicy {
    /// Resident memory minus the size of all entries, at its lowest since the last purge.
    baseline: u64,
    /// Since when the overhead has been more than `FREE_BYTES_MIN` above `baseline`.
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

    /// Returns the seconds at which purges happen. `readings` has one pair per second: the resident memory and the size
    /// of the entries, in MiB.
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
