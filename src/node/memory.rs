//! Watches resident memory, adjusts the memory limit of the store, and makes the allocator return unused pages.

use std::{sync::Arc, time::Duration};

use super::buffers::Shortage;
use crate::{
    clock::{Clock, Monotonic, until_tick},
    overload::{
        memory::{INTERVAL, MemoryGuard, Reading, counted_file_bytes},
        purge::PurgePolicy,
        scratch::{self, ScratchMeter},
        system::MemorySource,
    },
    store::{Eviction, Store},
    tree::free_garbage,
    workers,
};

/// Number of values to evict before the task yields to other tasks.
const STEP_VALUES: usize = 2048;
/// Maximum number of eviction steps, of `STEP_VALUES` values each, between two readings of resident memory. This many
/// steps take about as long as the normal interval between two readings.
const STEPS_MAX: usize = 8;
const STEP_PAUSE: Duration = Duration::from_millis(1);
/// Time between two counts of the buffers.
const TRIM_INTERVAL: Duration = Duration::from_millis(100);

/// Task that watches resident memory as long as the node runs.
pub(super) struct MemoryWatch {
    pub(super) source: Box<dyn MemorySource>,
    /// Makes the allocator return unused pages, if it supports that.
    pub(super) purge: Option<fn()>,
    pub(super) store: Arc<Store>,
    /// [`Buffers::trim`](super::buffers::Buffers::trim).
    pub(super) trim_buffers: Box<dyn Fn(Shortage) -> u64 + Send>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) limit_bytes: u64,
}

impl MemoryWatch {
    /// Runs the task. If resident memory cannot be read, the limit does not change.
    pub(super) async fn run(mut self) {
        let mut guard = match self.store.eviction() {
            Eviction::None => MemoryGuard::without_eviction(self.limit_bytes),
            Eviction::All | Eviction::Expiring => MemoryGuard::new(self.limit_bytes),
        };
        let mut purge_policy = PurgePolicy::default();
        let mut scratch_meter = ScratchMeter::default();
        let (mut pause, mut buffers, mut trim_due) = (INTERVAL, 0, Monotonic::ZERO);
        let (mut has_fallen, mut file_bytes) = (false, 0);
        loop {
            self.clock.sleep(pause).await;
            let (now, mut interval) = (self.clock.monotonic(), INTERVAL);
            if now >= trim_due {
                (buffers, trim_due) = (
                    (self.trim_buffers)(Shortage::No),
                    now + TRIM_INTERVAL - INTERVAL / 2,
                );
                file_bytes = counted_file_bytes(self.limit_bytes, self.source.file_bytes());
            }
            if let Some(resident) = self.source.resident_bytes() {
                let used = self.store.stats().memory_bytes as u64;
                let temporary = scratch_meter.step(resident, used, scratch::take_peak());
                let mut reading = self.reading(resident - temporary + file_bytes, buffers);
                // Entries go last: after the allocator's free pages, and after the buffers that can be dropped.
                for shortage in [Shortage::No, Shortage::Yes] {
                    if guard.would_fall(reading)
                        && (shortage == Shortage::No || reading.resident > guard.ceiling())
                    {
                        buffers = (self.trim_buffers)(shortage);
                        self.purge().await;
                        let resident = self.source.resident_bytes().unwrap_or(resident);
                        reading =
                            self.reading(resident.saturating_sub(temporary) + file_bytes, buffers);
                    }
                }
                has_fallen |= guard.would_fall(reading);
                self.adjust_limit(&mut guard, reading);
                if purge_policy.should_purge(resident, used, now) || scratch_meter.should_purge() {
                    self.purge().await;
                }
                interval = guard.interval(reading.resident);
            }
            pause = STEP_PAUSE;
            if self.shrink().await {
                if self.store.eviction() != Eviction::All {
                    guard.keep(self.store.stats().memory_bytes as u64);
                }
                // The next reading must show the effect of the evictions before further growth hides it.
                match std::mem::take(&mut has_fallen) {
                    true => self.purge().await,
                    false => pause = until_tick(self.clock.wall_millis(), interval),
                }
            }
        }
    }

    fn reading(&self, resident: u64, buffers: u64) -> Reading {
        Reading {
            resident,
            used: self.store.stats().memory_bytes as u64,
            buffers,
            now: self.clock.monotonic(),
        }
    }

    fn adjust_limit(&self, guard: &mut MemoryGuard, reading: Reading) {
        let Reading {
            resident, buffers, ..
        } = reading;
        let before = guard.is_lowered();
        let allowed = guard.step(reading);
        self.store
            .allow_bytes(usize::try_from(allowed).unwrap_or(usize::MAX));
        match (before, guard.is_lowered()) {
            (false, true) => tracing::info!(
                resident,
                buffers,
                allowed,
                "resident memory is too high: lowering the memory limit for entries"
            ),
            (true, false) => tracing::info!(resident, "entries can use all of max_memory again"),
            (true, true) | (false, false) => {}
        }
    }

    /// Makes the allocator return unused pages. The task takes no readings of resident memory until this is done,
    /// because resident memory is still shrinking.
    async fn purge(&mut self) {
        // Evicted and dropped trees are freed first.
        let free = |purge: fn()| {
            move || {
                while free_garbage() > 0 {}
                purge();
            }
        };
        if let Some(purge) = self.purge
            && let Err(error) = workers::run_blocking(free(purge)).await
        {
            tracing::warn!(%error, "the allocator did not return memory");
        }
    }

    /// Evicts values. Returns whether the store is within its limit, or may evict nothing more.
    async fn shrink(&mut self) -> bool {
        for _ in 0..STEPS_MAX {
            if self.store.shrink(STEP_VALUES) < STEP_VALUES {
                return true;
            }
            self.clock.sleep(STEP_PAUSE).await;
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use std::{
        future::Future as _,
        pin::pin,
        sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
        task::{Context, Waker},
    };

    use bytes::Bytes;

    use super::*;
    use crate::{
        clock::BoxFuture,
        key::Key,
        store::{Body, Form, Limits, Record, Value},
        version::{Stamp, Version},
    };

    const LIMIT: usize = 64 << 20;

    /// A simulated clock that advances with each sleep. The field counts the sleeps that are left. At 0, further sleeps
    /// never complete.
    struct SleepsLeft(AtomicU32);

    impl Clock for SleepsLeft {
        fn monotonic(&self) -> Monotonic {
            let slept = u32::MAX - self.0.load(Relaxed);
            Monotonic::from_millis(20 * u64::from(slept))
        }

        fn wall_millis(&self) -> u64 {
            0
        }

        fn sleep(&self, _duration: Duration) -> BoxFuture<()> {
            let left = self.0.load(Relaxed);
            self.0.store(left.saturating_sub(1), Relaxed);
            if left > 0 {
                Box::pin(std::future::ready(()))
            } else {
                Box::pin(std::future::pending())
            }
        }
    }

    /// A process whose resident memory is twice the store's estimate for its entries. If the field is `None`, its
    /// memory cannot be read.
    struct DoubledMemory(Option<Arc<Store>>);

    impl MemorySource for DoubledMemory {
        fn resident_bytes(&mut self) -> Option<u64> {
            let store = self.0.as_ref()?;
            Some(2 * store.stats().memory_bytes as u64)
        }
    }

    /// A process with 40 MiB besides its entries, and with this many bytes of its executable.
    struct WithExecutable(Arc<Store>, u64);

    impl MemorySource for WithExecutable {
        fn resident_bytes(&mut self) -> Option<u64> {
            Some(self.0.stats().memory_bytes as u64 + (40 << 20))
        }

        fn file_bytes(&mut self) -> u64 {
            self.1
        }
    }

    /// Whether the allocator was asked to return memory.
    static ASKED: AtomicBool = AtomicBool::new(false);

    /// A process that grows by 1 MiB with each reading, until the allocator is asked to return memory.
    struct GrowingProcess(u64);

    impl MemorySource for GrowingProcess {
        fn resident_bytes(&mut self) -> Option<u64> {
            self.0 += 1;
            assert!(self.0 < 1000 || ASKED.load(Relaxed));
            Some(self.0 << 20)
        }
    }

    fn full_store() -> Arc<Store> {
        full_store_with(Eviction::All)
    }

    fn full_store_with(eviction: Eviction) -> Arc<Store> {
        let store = Store::new(Limits {
            capacity_entries: 1 << 20,
            memory_bytes: LIMIT,
            tombstone_bytes: 0,
            tombstone_life_millis: 1,
            ghosts: 1000,
            promises: 1000,
            eviction,
            policy: crate::store::Policy::S3Fifo,
            slots: 256,
            key_hash: Default::default(),
        });
        for number in 0..80 {
            let value = Value::of_flat(vec![0; 1 << 20].into(), Form::Bytes);
            let record = Record {
                version: Version::new(Stamp::new(1, 0), 1),
                expires_at: None,
                body: Body::Value(value),
            };
            store.write(&Key::new(Bytes::from(format!("{number}"))), record, 0);
        }
        assert!(store.stats().memory_bytes > LIMIT * 9 / 10);
        Arc::new(store)
    }

    fn watch_of(store: &Arc<Store>, source: impl MemorySource, sleeps: u32) -> MemoryWatch {
        let clock: Arc<dyn Clock> = Arc::new(SleepsLeft(AtomicU32::new(sleeps)));
        MemoryWatch {
            source: Box::new(source),
            purge: None,
            store: Arc::clone(store),
            trim_buffers: Box::new(|_| 0),
            clock,
            limit_bytes: LIMIT as u64,
        }
    }

    fn watch(store: &Arc<Store>, source: impl MemorySource, sleeps: u32) {
        let run = pin!(watch_of(store, source, sleeps).run());
        assert!(
            run.poll(&mut Context::from_waker(Waker::noop()))
                .is_pending()
        );
    }

    #[test]
    fn the_limit_follows_resident_memory_down_and_up() {
        let store = full_store();
        watch(&store, DoubledMemory(Some(Arc::clone(&store))), 150);
        let used = store.stats().memory_bytes;
        // Resident memory may exceed `max_memory` by 2.5 % plus 40 MiB.
        assert!(2 * used <= LIMIT + LIMIT / 40 + (40 << 20), "{used}");
        assert!(used > LIMIT / 4, "{used}");
        assert!(store.allowed_bytes() < LIMIT);
        store.clear();
        watch(&store, DoubledMemory(Some(Arc::clone(&store))), 2000);
        assert_eq!(store.allowed_bytes(), LIMIT);
    }

    #[test]
    fn the_executable_counts_with_at_most_an_eighth_of_the_limit() {
        let [none, usual, huge] = [0, 8 << 20, 200 << 20].map(|file_bytes| {
            let store = full_store();
            watch(&store, WithExecutable(Arc::clone(&store), file_bytes), 500);
            store.allowed_bytes()
        });
        assert_eq!((none, huge), (LIMIT, usual));
        assert!((LIMIT * 7 / 8..LIMIT).contains(&usual), "{usual}");
    }

    #[test]
    fn without_eviction_high_resident_memory_only_stops_growth() {
        let store = full_store_with(Eviction::None);
        let used = store.stats().memory_bytes;
        watch(&store, DoubledMemory(Some(Arc::clone(&store))), 30);
        assert_eq!(
            (store.stats().memory_bytes, store.allowed_bytes()),
            (used, used)
        );
    }

    #[tokio::test]
    async fn the_allocator_is_asked_to_return_unused_memory() {
        let watch = MemoryWatch {
            purge: Some(|| ASKED.store(true, Relaxed)),
            ..watch_of(&full_store(), GrowingProcess(0), 2000)
        };
        let purged = async {
            while !ASKED.load(Relaxed) {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            biased;
            () = watch.run() => unreachable!("it never ends"),
            () = purged => {}
        }
    }

    #[test]
    fn unreadable_memory_changes_nothing() {
        let store = full_store();
        let used = store.stats().memory_bytes;
        watch(&store, DoubledMemory(None), 60);
        assert_eq!(
            (store.stats().memory_bytes, store.allowed_bytes()),
            (used, LIMIT)
        );
    }
}
