//! Metrics of the Tokio runtimes and the memory allocator. The program that runs the node passes in the runtimes and
//! the allocator. If the program omits either, the corresponding metrics are not exported.

use tokio::runtime::Handle;

use super::constant::{Constants, Labels, figures};

/// Access to the global allocator of the program.
#[derive(Clone, Copy, Debug)]
pub struct Allocator {
    /// Reads the allocator's statistics. Returns `None` if the allocator provides no statistics.
    pub read: fn() -> Option<AllocatorFigures>,
    /// Returns unused memory to the operating system. Takes up to 100 ms per GiB.
    pub purge: fn(),
}

/// The Tokio runtimes and the allocator of the process.
#[derive(Clone, Debug, Default)]
pub struct Machine {
    /// The runtimes of the node, with their names.
    pub runtimes: Vec<(String, Handle)>,
    /// The global allocator. `None` if the program gives no access to it.
    pub allocator: Option<Allocator>,
}

impl Machine {
    pub fn runtime_figures(&self) -> Vec<RuntimeFigures> {
        let runtimes = self.runtimes.iter();
        runtimes
            .map(|(name, handle)| RuntimeFigures::read(name, handle))
            .collect()
    }

    pub fn allocator_figures(&self) -> Option<AllocatorFigures> {
        self.allocator.and_then(|allocator| (allocator.read)())
    }
}

figures! {
    #[derive(Clone, PartialEq, Debug, Default)]
    pub struct RuntimeFigures, "runtime_" {
        pub name: String,
        /// Worker threads of the runtime, which is a Tokio thread pool.
        pub workers: u64 => gauge,
        /// Total time in which the worker threads of the runtime were busy. Divide its rate by runtime_workers to get
        /// the utilisation.
        pub busy_seconds: f64 => counter,
        /// Tasks that wait in the runtime's global queue. Tasks that wait in the queue of a single worker thread do not
        /// count.
        pub queue_depth: u64 => gauge,
        /// Tasks of the runtime that have not ended.
        pub tasks: u64 => gauge,
        /// Times that a thread of the runtime went to sleep because it had no work.
        pub parks: u64 => counter,
    }
}

impl RuntimeFigures {
    fn read(name: &str, handle: &Handle) -> Self {
        let metrics = handle.metrics();
        let workers = metrics.num_workers();
        let busy = (0..workers).map(|worker| metrics.worker_total_busy_duration(worker));
        Self {
            name: name.to_owned(),
            workers: workers as u64,
            busy_seconds: busy.map(|busy| busy.as_secs_f64()).sum(),
            queue_depth: metrics.global_queue_depth() as u64,
            tasks: metrics.num_alive_tasks() as u64,
            parks: (0..workers)
                .map(|worker| metrics.worker_park_count(worker))
                .sum(),
        }
    }
}

figures! {
    /// Statistics of jemalloc. `active` includes `allocated`, `resident` includes `active` and `metadata`, and `mapped`
    /// includes `active`. `retained` is separate.
    #[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
    pub struct AllocatorFigures, "allocator_" {
        /// Memory that the program has allocated and not freed.
        pub allocated_bytes: u64 => gauge,
        /// Memory in pages that contain at least one allocation.
        pub active_bytes: u64 => gauge,
        /// Memory used for the allocator's own metadata.
        pub metadata_bytes: u64 => gauge,
        /// Upper bound for the physical memory that the allocator uses.
        pub resident_bytes: u64 => gauge,
        /// Address space that the allocator uses, without the part that it keeps for reuse (allocator_retained_bytes).
        pub mapped_bytes: u64 => gauge,
        /// Address space that the allocator keeps for reuse, without physical memory.
        pub retained_bytes: u64 => gauge,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_runtime_reports_its_threads_and_tasks() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        drop(runtime.spawn(std::future::pending::<()>()));
        let machine = Machine {
            runtimes: vec![("main".to_owned(), runtime.handle().clone())],
            allocator: Some(Allocator {
                read: || None,
                purge: || {},
            }),
        };
        let figures = machine.runtime_figures();
        assert_eq!(
            (
                figures[0].name.as_str(),
                figures[0].workers,
                figures[0].tasks
            ),
            ("main", 1, 1)
        );
        assert_eq!(machine.allocator_figures(), None);
    }
}
