//! The state that the transactions of a node share.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use tokio::sync::{Notify, Semaphore};

use super::{
    jobs::Job,
    outbox::Outbox,
    schedule::{Schedule, Started},
    sequencer::SharedKeys,
};
use crate::{
    resp::execute::transaction_limits::LONG_RUNS_MAX,
    sync::{Mutex, lock},
};

const FILTER_CELLS: usize = 4096;

pub(in crate::resp) struct Scheduler {
    schedule: Mutex<Schedule<Job>>,
    /// Counts the busy keys by a part of their hash, so that commands on other keys take no lock.
    filter: Box<[AtomicU32]>,
    /// Notified when a job begins to wait.
    pub(super) arrivals: Notify,
    pub(super) outbox: Mutex<Outbox>,
    pub(super) shared_keys: Mutex<SharedKeys>,
    pub(super) long_runs: Semaphore,
}

impl Default for Scheduler {
    fn default() -> Self {
        Self {
            schedule: Mutex::default(),
            filter: (0..FILTER_CELLS).map(|_| AtomicU32::new(0)).collect(),
            arrivals: Notify::new(),
            outbox: Mutex::default(),
            shared_keys: Mutex::default(),
            long_runs: Semaphore::new(LONG_RUNS_MAX),
        }
    }
}

impl Scheduler {
    #[inline]
    fn cell(&self, hash: u64) -> &AtomicU32 {
        &self.filter[hash as usize % FILTER_CELLS]
    }

    fn count(&self, started: &Started<Job>) {
        started
            .hashes
            .iter()
            .for_each(|it| _ = self.cell(*it).fetch_add(1, Relaxed));
    }

    /// See [`Schedule::push`].
    pub(super) fn push(&self, job: Job) -> Option<Started<Job>> {
        let started = lock(&self.schedule).push(job);
        match &started {
            Some(started) => self.count(started),
            None => self.arrivals.notify_waiters(),
        }
        started
    }

    /// See [`Schedule::end`].
    pub(super) fn end(&self, hashes: &[u64], unfinished: Vec<Job>) -> Vec<Started<Job>> {
        let started = lock(&self.schedule).end(hashes, unfinished);
        started.iter().for_each(|it| self.count(it));
        hashes
            .iter()
            .for_each(|it| _ = self.cell(*it).fetch_sub(1, Relaxed));
        started
    }

    pub(super) fn is_awaited(&self, hashes: &[u64]) -> bool {
        lock(&self.schedule).is_awaited(hashes)
    }

    /// See [`Schedule::holds_up`].
    #[inline]
    pub(super) fn holds_up(&self, hash: u64, is_write: bool) -> bool {
        self.cell(hash).load(Relaxed) > 0 && lock(&self.schedule).holds_up(hash, is_write)
    }

    pub(super) fn note_long(&self, hashes: impl Iterator<Item = u64>) {
        let mut schedule = lock(&self.schedule);
        hashes.for_each(|it| schedule.note_long(it));
    }
}
