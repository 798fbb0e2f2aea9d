//! Standard Prometheus metrics of the process, read from `/proc`. On systems without `/proc`, they are 0.

use std::{fs, sync::OnceLock};

use super::constant::{Constants, Labels, figures};

figures! {
    /// Prometheus defines the names of these metrics.
    #[derive(Clone, Copy, PartialEq, Debug, Default)]
    pub struct ProcessFigures, "process_" {
        /// CPU time used by the process.
        pub cpu_seconds: f64 => counter,
        /// The part of `cpu_seconds` that the process has spent in the kernel.
        pub cpu_system_seconds: f64,
        /// Resident memory of the process.
        pub resident_memory_bytes: u64 => gauge,
        /// Virtual memory of the process.
        pub virtual_memory_bytes: u64 => gauge,
        /// File descriptors that the process has open.
        pub open_fds: u64 => gauge,
        /// Limit on the number of file descriptors that the process can open.
        pub max_fds: u64 => gauge,
        /// Start time of the process.
        pub start_time_seconds: f64 => gauge,
    }
}

/// The start time of the process, computed once at the first scrape. The kernel derives the start time from the wall
/// clock. If it were read at each scrape, a change of the clock would look like a restart.
static START_TIME_SECONDS: OnceLock<f64> = OnceLock::new();

impl ProcessFigures {
    /// Reads the current values except `open_fds`, in constant time. A value that cannot be read is 0.
    pub fn read() -> Self {
        let text = |path| fs::read_to_string(path).unwrap_or_default();
        let figures = Self::parse(
            &text("/proc/self/stat"),
            &text("/proc/self/status"),
            &text("/proc/self/limits"),
            &text("/proc/stat"),
        );
        figures.with_start_time(&START_TIME_SECONDS)
    }

    /// Sets `open_fds`. The time grows with the number of connections.
    pub fn count_open_files(&mut self) {
        // Listing the directory opens one descriptor itself.
        let listed = fs::read_dir("/proc/self/fd").map_or(0, Iterator::count);
        self.open_fds = u64::try_from(listed.saturating_sub(1)).unwrap_or(u64::MAX);
    }

    fn with_start_time(mut self, first: &OnceLock<f64>) -> Self {
        self.start_time_seconds = *first.get_or_init(|| self.start_time_seconds);
        self
    }

    fn parse(stat: &str, status: &str, limits: &str, system: &str) -> Self {
        let ticks_per_second = rustix::param::clock_ticks_per_second().max(1) as f64;
        // Field 2 of `/proc/self/stat` is the program's name in parentheses, which may contain spaces and parentheses.
        // Only the text after the name is split, so `fields[0]` is field 3.
        let fields: Vec<&str> = stat
            .rsplit_once(") ")
            .map(|(_, fields)| fields.split(' ').collect())
            .unwrap_or_default();
        let seconds = |field: usize| {
            let ticks = fields.get(field - 3).and_then(|ticks| ticks.parse().ok());
            ticks.unwrap_or(0_u64) as f64 / ticks_per_second
        };
        let (utime, stime, starttime) = (seconds(14), seconds(15), seconds(22));
        let boot = number_after(system, "btime ").unwrap_or(0) as f64;
        let bytes = |label| {
            number_after(status, label)
                .unwrap_or(0)
                .saturating_mul(1024)
        };
        Self {
            cpu_seconds: utime + stime,
            cpu_system_seconds: stime,
            resident_memory_bytes: bytes("VmRSS:"),
            virtual_memory_bytes: bytes("VmSize:"),
            open_fds: 0,
            max_fds: match limits.is_empty() {
                true => 0,
                false => number_after(limits, "Max open files").unwrap_or(u64::MAX),
            },
            start_time_seconds: boot + starttime,
        }
    }
}

/// Finds the line that starts with `label`, and returns the first number after the label.
fn number_after(text: &str, label: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(label))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_taken_from_their_fields() {
        let stat = "7 (a) b c) S 1 7 7 0 -1 4194560 100 0 0 0 150 50 0 0 20 0 4 0 200 1 2 3";
        let status = "Name:\tx\nVmSize:\t    2048 kB\nVmRSS:\t     512 kB\n";
        let limits = "Limit Soft Hard\nMax open files            1024                 4096 files\n";
        let figures = ProcessFigures::parse(stat, status, limits, "cpu 1\nbtime 1000\n");
        let ticks = rustix::param::clock_ticks_per_second() as f64;
        assert_eq!(figures.cpu_seconds, 200.0 / ticks);
        assert_eq!(figures.cpu_system_seconds, 50.0 / ticks);
        assert_eq!(
            (figures.virtual_memory_bytes, figures.resident_memory_bytes),
            (2048 * 1024, 512 * 1024)
        );
        assert_eq!(figures.max_fds, 1024);
        assert_eq!(figures.start_time_seconds, 1000.0 + 200.0 / ticks);
    }

    #[test]
    fn a_step_of_the_wall_clock_does_not_move_the_start_time() {
        let (first, stat) = (
            OnceLock::new(),
            "7 (a) S 1 7 7 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0",
        );
        let read = |system| ProcessFigures::parse(stat, "", "", system).with_start_time(&first);
        assert_eq!(read("btime 1000\n").start_time_seconds, 1000.0);
        assert_eq!(read("btime 400\n").start_time_seconds, 1000.0);
    }

    #[test]
    fn unreadable_files_give_zeros() {
        assert_eq!(
            ProcessFigures::parse("", "", "", ""),
            ProcessFigures::default()
        );
    }
}
