//! Counters that are sharded by thread. Threads update different cache lines, which avoids contention.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

use prometheus_client::{
    encoding::{EncodeMetric, MetricEncoder, NoLabelSet},
    metrics::{MetricType, TypedMetric},
};

/// Number of shards with a single writer. The first threads that update any counter each get one of these shards.
const OWNED: usize = 4;
/// Number of shards that the remaining threads share.
const SHARED: usize = 4;

static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static PART: usize = part_of(THREADS.fetch_add(1, Relaxed));
}

const fn part_of(thread: usize) -> usize {
    if thread < OWNED {
        thread
    } else {
        OWNED + thread % SHARED
    }
}

/// One shard, aligned to a cache line.
#[derive(Default)]
#[repr(align(64))]
struct Part<T>(T);

#[derive(Default)]
pub struct Striped<T>([Part<T>; OWNED + SHARED]);

impl<T> Striped<T> {
    /// Adds to one or more sums in this thread's shard. `to` returns each sum with the amount to add. Sums wrap around
    /// on overflow.
    pub fn add<const N: usize>(&self, to: impl FnOnce(&T) -> [(&AtomicU64, u64); N]) {
        let part = PART.with(|part| *part);
        for (sum, more) in to(&self.0[part].0) {
            if part < OWNED {
                // The shard has a single writer, so a load and a store suffice. An atomic addition would be slower,
                // because the CPU would first wait until all earlier stores of this thread have completed.
                sum.store(sum.load(Relaxed).wrapping_add(more), Relaxed);
            } else {
                sum.fetch_add(more, Relaxed);
            }
        }
    }

    pub fn sum(&self, of: impl Fn(&T) -> u64) -> u64 {
        self.0.iter().map(|part| of(&part.0)).sum()
    }
}

/// A sharded counter, for metrics that every request updates.
#[derive(Clone, Default)]
pub struct Count(Arc<Striped<AtomicU64>>);

impl Count {
    pub fn inc(&self) {
        self.inc_by(1);
    }

    pub fn inc_by(&self, more: u64) {
        self.0.add(|part| [(part, more)]);
    }

    pub fn get(&self) -> u64 {
        self.0.sum(|part| part.load(Relaxed))
    }
}

impl fmt::Debug for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Count({})", self.get())
    }
}

impl EncodeMetric for Count {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        encoder.encode_counter::<NoLabelSet, _, u64>(&self.get(), None)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

impl TypedMetric for Count {
    const TYPE: MetricType = MetricType::Counter;
}

/// A sharded gauge, for metrics that every request raises and lowers. One thread may raise it and another lower it.
#[derive(Clone, Default)]
pub struct Level(Arc<Striped<AtomicU64>>);

impl Level {
    pub fn inc(&self) {
        self.inc_by(1);
    }

    pub fn dec(&self) {
        self.dec_by(1);
    }

    pub fn inc_by(&self, more: u64) {
        self.0.add(|part| [(part, more)]);
    }

    pub fn dec_by(&self, less: u64) {
        self.0.add(|part| [(part, less.wrapping_neg())]);
    }

    /// The current value. The shards are read one after another, so concurrent updates can make their sum negative. In
    /// that case, returns 0.
    pub fn get(&self) -> u64 {
        let parts = self.0.0.iter().map(|part| part.0.load(Relaxed));
        let sum = parts.fold(0, u64::wrapping_add);
        u64::try_from(sum.cast_signed()).unwrap_or(0)
    }
}

impl fmt::Debug for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Level({})", self.get())
    }
}

impl EncodeMetric for Level {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        encoder.encode_gauge(&self.get())
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

impl TypedMetric for Level {
    const TYPE: MetricType = MetricType::Gauge;
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    /// Enough threads to use both kinds of shards.
    const THREADS_MAX: usize = 3 * (OWNED + SHARED);

    #[test]
    fn counts_of_all_threads_are_summed() {
        let count = Count::default();
        thread::scope(|scope| {
            for _ in 0..THREADS_MAX {
                scope.spawn(|| (0..1000).for_each(|_| count.inc()));
            }
        });
        assert_eq!(count.get(), 1000 * THREADS_MAX as u64);
    }

    #[test]
    fn another_thread_can_lower_a_level() {
        let level = Level::default();
        thread::scope(|scope| {
            scope.spawn(|| (0..3).for_each(|_| level.inc()));
        });
        thread::scope(|scope| {
            scope.spawn(|| level.dec());
        });
        assert_eq!(level.get(), 2);
    }
}
