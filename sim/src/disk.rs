//! The data directory of a simulated node. It outlives the node's processes.

use std::{
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};
use shard_cache_node::wal::{self, Disk, File, MemoryDisk};

use crate::{
    plan::millis,
    plant::{PlantedBug, log},
    world::{HostId, Nanos, World, nanos},
};

/// Clones share the same directory.
#[derive(Clone)]
pub struct SimDisk {
    pub files: MemoryDisk,
    world: World,
    host: HostId,
    plant: Option<PlantedBug>,
    state: Arc<Mutex<State>>,
}

struct State {
    rng: SmallRng,
    /// No sync or other job ends before this time.
    stalled_until: Nanos,
    /// The time of the first append since the last sync.
    unsynced_since: Option<Nanos>,
}

/// A file that tells its disk of appends and syncs.
struct SimFile {
    file: Arc<dyn File>,
    disk: SimDisk,
}

impl SimDisk {
    pub fn new(world: World, host: HostId, seed: u64, plant: Option<PlantedBug>) -> Self {
        let state = State {
            rng: SmallRng::seed_from_u64(seed ^ u64::from(host.0) << 48),
            stalled_until: 0,
            unsynced_since: None,
        };
        Self {
            files: MemoryDisk::default(),
            world,
            host,
            plant,
            state: Arc::new(Mutex::new(state)),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn stall(&self, time: Duration) {
        self.state().stalled_until = self.world.now() + nanos(time);
    }

    /// The position at which the log ends.
    pub fn end(&self) -> u64 {
        let loaded = wal::inspect(&self.files).ok().flatten();
        loaded.map_or(0, |it| it.segments.end)
    }

    /// Keeps none, some or all of the unsynced changes. Returns the time of the first one.
    pub fn lose_power(&self) -> Option<Nanos> {
        let State {
            rng,
            unsynced_since,
            ..
        } = &mut *self.state();
        if self.plant == Some(PlantedBug::PowerLossIgnored) {
            self.files.lose_power(|| false);
            return unsynced_since.take();
        }
        let share = [0.0, 0.5, 0.9, 1.0][rng.random_range(0..4)];
        self.files.lose_power(|| rng.random_bool(share));
        unsynced_since.take()
    }

    /// The segments of the log, the oldest first.
    fn segments(&self) -> Vec<String> {
        let names = self.list().unwrap_or_default().into_iter();
        names
            .filter(|it| it.strip_suffix(".wal").is_some())
            .collect()
    }

    pub fn lose_oldest_segment(&self) {
        if let Some(name) = self.segments().first() {
            drop(self.remove(name));
        }
    }

    /// Flips one bit of one segment.
    pub fn flip_bit(&self) {
        let rng = &mut self.state().rng;
        if let Some(name) = self.segments().choose(rng) {
            self.files.damage(name, |bytes| {
                let at = rng.random_range(0..bytes.len().max(1));
                bytes
                    .get_mut(at)
                    .into_iter()
                    .for_each(|it| *it ^= 1 << (at % 8));
            });
        }
    }
}

impl Disk for SimDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        self.files.list()
    }

    fn read(&self, name: &str, bytes_max: u64, into: &mut Vec<u8>) -> io::Result<()> {
        self.files.read(name, bytes_max, into)?;
        if self.plant == Some(PlantedBug::CheckpointOutdated) {
            log::omit_changes_since_snapshots(name, into);
        }
        Ok(())
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let (file, disk) = (self.files.open(name)?, self.clone());
        Ok(Arc::new(SimFile { file, disk }))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.files.remove(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.files.rename(from, to)
    }

    fn size(&self, name: &str) -> io::Result<u64> {
        self.files.size(name)
    }

    fn free_bytes(&self) -> u64 {
        match self.plant {
            Some(PlantedBug::FailedLogCounted) => u64::MAX,
            _ => self.files.free_bytes(),
        }
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.files.sync_directory()
    }

    fn machine_boot(&self) -> String {
        match self.plant {
            Some(PlantedBug::PowerLossIgnored) => "unchanged".to_owned(),
            _ => self.files.machine_boot(),
        }
    }

    /// Runs the job in one step, after a random delay.
    fn start(&self, job: Box<dyn FnOnce() + Send>) {
        let state = &mut *self.state();
        let most = if state.rng.random_bool(0.05) { 300 } else { 4 };
        let due = self.world.now() + nanos(millis(&mut state.rng, 1, most));
        let delay = self.world.sleep_until(due.max(state.stalled_until));
        self.world.spawn(self.host, async move {
            delay.await;
            job();
        });
    }

    fn threads(&self) -> usize {
        self.files.threads()
    }
}

impl File for SimFile {
    fn append(&self, bytes: &[u8]) -> io::Result<()> {
        self.disk
            .state()
            .unsynced_since
            .get_or_insert(self.disk.world.now());
        match self.file.append(bytes) {
            Err(_) if self.disk.plant == Some(PlantedBug::FailedLogCounted) => Ok(()),
            result => result,
        }
    }

    /// A node syncs all of its files in one job, and so at the same time.
    fn sync(&self) -> io::Result<()> {
        self.file.sync()?;
        self.disk.state().unsynced_since = None;
        Ok(())
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        self.file.truncate(bytes)
    }
}
