//! The keys from which RANDOMKEY picks. A sample begins at a random position of the database, and grows by pages of a scan, which
//! wraps around at the end.

use std::collections::HashSet;

use xxhash_rust::xxh3::xxh3_64;

use crate::{
    key::{Database, Key},
    keyspace::ScanPage,
    resp::wire::reply::Reply,
};

/// A smaller sample is used only if it has ended. Otherwise the keys at the end of a small database would be more likely.
const KEYS_MIN: usize = 32;

enum Progress {
    Unread,
    Reading {
        start: u64,
        next: u64,
        has_wrapped: bool,
    },
    /// No page is left. The reply applies if the sample has no key: null, or the error of the last page.
    Ended(Reply),
}

pub(in crate::resp) struct Sample {
    database: Database,
    keys: Vec<Key>,
    progress: Progress,
}

impl Sample {
    pub(super) const fn new(database: Database) -> Self {
        Self {
            database,
            keys: Vec::new(),
            progress: Progress::Unread,
        }
    }

    pub(super) const fn database(&self) -> Database {
        self.database
    }

    pub(super) const fn len(&self) -> usize {
        self.keys.len()
    }

    pub(super) const fn has_ended(&self) -> bool {
        matches!(self.progress, Progress::Ended(_))
    }

    /// The cursor of the next page and the number of keys to ask for, unless the sample has ended. `start` gives the first cursor.
    pub(super) fn next_page(&mut self, start: impl FnOnce() -> u64) -> Option<(u64, usize)> {
        match self.progress {
            Progress::Unread => {
                let start = start();
                self.progress = Progress::Reading {
                    start,
                    next: start,
                    has_wrapped: false,
                };
                Some((start, 0))
            }
            Progress::Reading { next, .. } => Some((next, self.keys.len())),
            Progress::Ended(_) => None,
        }
    }

    /// Adds the result of the next page. Returns the size of its keys in bytes.
    pub(super) fn add(&mut self, page: Result<ScanPage, Reply>) -> usize {
        let Progress::Reading {
            start,
            next,
            has_wrapped,
        } = &mut self.progress
        else {
            return 0;
        };
        let page = match page {
            Ok(page) => page,
            Err(error) => {
                self.progress = Progress::Ended(error);
                return 0;
            }
        };
        match page.next_cursor {
            Some(cursor) if !*has_wrapped || cursor < *start => *next = cursor,
            None if !*has_wrapped => (*next, *has_wrapped) = (0, true),
            _ => self.progress = Progress::Ended(Reply::Null),
        }
        let bytes = page.keys.iter().map(|it| it.len() + size_of::<Key>()).sum();
        let stored = page.keys.into_iter().map(|it| self.database.stored(it));
        let mut keys = Vec::from_iter(stored.map(Key::new));
        // The last page can reach beyond the start.
        if self.has_ended() {
            let known = HashSet::<&Key>::from_iter(&self.keys);
            keys.retain(|it| !known.contains(it));
        }
        self.keys.append(&mut keys);
        bytes
    }

    /// The reply to RANDOMKEY: one of the keys for which `exists` holds. `None` if the sample needs another page.
    pub(super) fn pick(&self, seed: u64, mut exists: impl FnMut(&Key) -> bool) -> Option<Reply> {
        if self.keys.len() < KEYS_MIN && !self.has_ended() {
            return None;
        }
        let (before, after) = self.keys.split_at(random_index(seed, self.keys.len()));
        match (
            after.iter().chain(before).find(|it| exists(it)),
            &self.progress,
        ) {
            (Some(key), _) => {
                let (_, name) = Database::of_stored(key.bytes());
                Some(Reply::Bytes(key.bytes().slice_ref(name)))
            }
            (None, Progress::Ended(reply)) => Some(reply.clone()),
            (None, Progress::Unread | Progress::Reading { .. }) => None,
        }
    }
}

/// An index below `len`, or 0. Consecutive seeds give unrelated indices.
pub(super) fn random_index(seed: u64, len: usize) -> usize {
    (xxh3_64(&seed.to_le_bytes()) % len.max(1) as u64) as usize
}
