//! Flushes that their coordinator has announced before any clock has reached their version.
//!
//! The store applies such a flush before it promises a higher ballot. No update above the flush has then read what it deletes, so
//! the coordinator need not repeat the flush. Safety does not depend on an announcement, because the store reports the highest
//! ballot that it had promised when it applied the flush.

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicU64, Ordering},
};

use super::Store;
use crate::{
    key::Database,
    sync::{Mutex, lock},
    version::Version,
};

/// Maximum number of announcements. A further one replaces the oldest.
const ANNOUNCEMENTS_MAX: usize = 16;

struct Announcement {
    flushed: Vec<(Database, Version)>,
    version: Version,
    /// The generation of the node's slot configurations at the announcement.
    generation: u64,
    /// The result of [`Store::flush`], once the flush is applied.
    promised: Option<Option<Version>>,
}

pub(super) struct AnnouncedFlushes {
    all: Mutex<VecDeque<Announcement>>,
    /// The lowest raw stamp of the flushes that are not applied, or `u64::MAX`.
    due: AtomicU64,
}

impl Default for AnnouncedFlushes {
    fn default() -> Self {
        Self {
            all: Mutex::default(),
            due: AtomicU64::new(u64::MAX),
        }
    }
}

impl AnnouncedFlushes {
    fn change<T>(&self, change: impl FnOnce(&mut VecDeque<Announcement>) -> T) -> T {
        let mut all = lock(&self.all);
        let output = change(&mut all);
        let pending = all.iter().filter(|it| it.promised.is_none());
        let due = pending.map(|it| it.version.stamp.raw()).min();
        self.due.store(due.unwrap_or(u64::MAX), Ordering::Release);
        output
    }

    pub(super) fn clear(&self) {
        self.change(VecDeque::clear);
    }
}

impl Store {
    /// Notes a flush that will follow. `generation` changes with the configuration or the state of any slot.
    pub fn announce_flush(&self, flushed: &[(Database, Version)], generation: u64) {
        let Some(version) = flushed.iter().map(|it| it.1).min() else {
            return;
        };
        self.announced.change(|all| {
            if all.len() == ANNOUNCEMENTS_MAX {
                all.pop_front();
            }
            all.push_back(Announcement {
                flushed: flushed.to_vec(),
                version,
                generation,
                promised: None,
            });
        });
    }

    /// If a flush was announced, applies it, and returns the result of its first [`Self::flush`]. That result does not cover
    /// the promises of slots that were copied later, so this returns `None` if `generation` has changed.
    pub fn complete_announced_flush(
        &self,
        flushed: &[(Database, Version)],
        generation: u64,
    ) -> Option<Option<Version>> {
        self.announced.change(|all| {
            let found = all.iter_mut().find(|it| it.flushed == flushed)?;
            let promised = *found.promised.get_or_insert_with(|| self.flush(flushed));
            (found.generation == generation).then_some(promised)
        })
    }

    /// Applies the announced flushes up to a ballot. Call this before a promise, without the lock of a shard.
    #[inline]
    pub(super) fn flush_up_to(&self, ballot: Version) {
        if ballot.stamp.raw() >= self.announced.due.load(Ordering::Acquire) {
            self.apply_announced(ballot);
        }
    }

    #[cold]
    fn apply_announced(&self, ballot: Version) {
        self.announced.change(|all| {
            for it in all.iter_mut().filter(|it| it.version.stamp <= ballot.stamp) {
                it.promised.get_or_insert_with(|| self.flush(&it.flushed));
            }
        });
    }
}
