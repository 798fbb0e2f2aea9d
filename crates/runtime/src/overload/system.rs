//! Readings of the process: busy time of its threads, use of its CPU quota, and resident memory.

use std::{fs, time::Duration};

use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::Handle;

/// CPU use and quota of the node.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct CpuReading {
    /// Total busy time since the node started.
    pub busy: Duration,
    /// CPU quota of the process's cgroup, in CPUs. Infinite without a quota.
    pub quota_cpus: f64,
}

pub trait CpuSource: Send + 'static {
    /// Takes a reading. The call takes a few microseconds.
    fn read(&mut self) -> CpuReading;
}

pub trait MemorySource: Send + 'static {
    /// Resident memory in bytes, or `None` if it cannot be read. Excludes file-backed pages. The call takes a few
    /// microseconds.
    fn resident_bytes(&mut self) -> Option<u64>;

    /// The resident file-backed pages, which are those of the executable, in bytes.
    fn file_bytes(&mut self) -> u64 {
        0
    }
}

/// Measures the busy time of the node's threads. The main thread sends requests to other nodes, and runs the HTTP port
/// and background work. The I/O threads serve the connections of clients and other nodes. The busy time of the node is
/// the greatest of three values: the busy time of the main thread, the mean busy time of the I/O threads, and the CPU
/// time of the process divided by its CPU quota.
///
/// A thread is busy from the moment it starts to run until it has no more work. This includes interruptions by other
/// programs or by a CPU quota. It excludes the time that a woken thread waits before it first runs. Other programs
/// therefore increase the busy time only in proportion to the thread's own work. A thread reaches 100 % only if its
/// work needs all the CPU time that it gets.
///
/// The third value is needed because threads can be idle although the quota is used up. If the quotas of several nodes
/// run out at different times, the nodes wait for each other, and their threads have no work meanwhile.
#[derive(Debug)]
pub struct NodeThreads {
    main: Handle,
    /// Empty if the main thread serves connections.
    io_threads: Vec<Handle>,
    /// Reads the CPU quota of the process's cgroup, in CPUs.
    quota_cpus: fn() -> Option<f64>,
    /// Busy time of the main thread, and mean busy time of the I/O threads, at the last reading.
    last: [Duration; 2],
    /// CPU time of the process at the last reading.
    last_cpu_time: Duration,
    busy: Duration,
}

impl NodeThreads {
    pub const fn new(
        main: Handle,
        io_threads: Vec<Handle>,
        quota_cpus: fn() -> Option<f64>,
    ) -> Self {
        Self {
            main,
            io_threads,
            quota_cpus,
            last: [Duration::ZERO; 2],
            last_cpu_time: Duration::ZERO,
            busy: Duration::ZERO,
        }
    }
}

impl CpuSource for NodeThreads {
    fn read(&mut self) -> CpuReading {
        let count = u32::try_from(self.io_threads.len()).unwrap_or(u32::MAX);
        let io_threads: Duration = self.io_threads.iter().map(busy).sum();
        let read = [busy(&self.main), io_threads / count.max(1)];
        let [main, io_threads] = [0, 1].map(|which| read[which].saturating_sub(self.last[which]));
        self.last = read;
        let quota_cpus = (self.quota_cpus)().unwrap_or(f64::INFINITY);
        let cpu_time = process_cpu_time();
        let used = cpu_time.saturating_sub(self.last_cpu_time).as_secs_f64() / quota_cpus;
        self.last_cpu_time = cpu_time;
        let quota = Duration::try_from_secs_f64(used).unwrap_or_default();
        self.busy += main.max(io_threads).max(quota);
        CpuReading {
            busy: self.busy,
            quota_cpus,
        }
    }
}

fn process_cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::try_from(time).unwrap_or_default()
}

/// Mean busy time of a runtime's threads.
fn busy(runtime: &Handle) -> Duration {
    let metrics = runtime.metrics();
    let workers = metrics.num_workers();
    let busy = (0..workers).map(|worker| metrics.worker_total_busy_duration(worker));
    busy.sum::<Duration>() / u32::try_from(workers).unwrap_or(u32::MAX).max(1)
}

#[derive(Clone, Copy, Debug, Default)]
pub struct SystemMemory;

impl SystemMemory {
    /// All resident memory, and its file-backed part, in bytes.
    fn read() -> Option<(u64, u64)> {
        let pages = fs::read_to_string("/proc/self/statm").ok()?;
        let mut pages = pages.split_whitespace().skip(1);
        let page_bytes = rustix::param::page_size() as u64;
        let mut next = || pages.next()?.parse::<u64>().ok()?.checked_mul(page_bytes);
        Some((next()?, next()?))
    }
}

impl MemorySource for SystemMemory {
    fn resident_bytes(&mut self) -> Option<u64> {
        Self::read().map(|(resident, of_files)| resident.saturating_sub(of_files))
    }

    fn file_bytes(&mut self) -> u64 {
        Self::read().map_or(0, |(_, of_files)| of_files)
    }
}

#[cfg(test)]
mod tests {
    use tokio::runtime::{Builder, Runtime};

    use super::*;

    #[test]
    #[allow(
        clippy::disallowed_methods,
        reason = "the test must block a thread of the runtime, and only checks that it counts as busy"
    )]
    fn the_node_is_as_busy_as_the_main_thread_or_the_io_threads() {
        let runtime = || Builder::new_current_thread().build().unwrap();
        let (main, io_threads) = (runtime(), [runtime(), runtime()]);
        let handles = io_threads.iter().map(|runtime| runtime.handle().clone());
        let mut threads = NodeThreads::new(main.handle().clone(), handles.collect(), || None);
        let mut last = Duration::ZERO;
        let mut busy_after = |runtime: &Runtime, millis| {
            let work = async move { std::thread::sleep(Duration::from_millis(millis)) };
            runtime.block_on(runtime.spawn(work)).unwrap();
            let busy = threads.read().busy;
            busy - std::mem::replace(&mut last, busy)
        };
        assert!(busy_after(&main, 4) >= Duration::from_millis(4));
        assert!(busy_after(&io_threads[0], 4) >= Duration::from_millis(2));
        assert!(busy_after(&io_threads[1], 4) >= Duration::from_millis(2));
        assert_eq!(threads.read().quota_cpus, f64::INFINITY);
        assert_eq!(threads.read(), threads.read(), "nothing was done");
    }

    #[test]
    fn a_node_that_uses_up_its_quota_is_busy_even_if_its_threads_are_idle() {
        let idle = Builder::new_current_thread().build().unwrap();
        let mut threads = NodeThreads::new(idle.handle().clone(), Vec::new(), || Some(0.25));
        let before = threads.read().busy;
        let start = process_cpu_time();
        while process_cpu_time() - start < Duration::from_millis(4) {}
        assert!(threads.read().busy - before >= Duration::from_millis(16));
    }
}
