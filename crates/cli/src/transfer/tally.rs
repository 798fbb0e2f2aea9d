//! Counts keys, and shows the progress.

use std::{
    cell::{Cell, RefCell},
    collections::HashSet,
    io::{self, IsTerminal as _},
    time::Duration,
};

use serde_json::{Value as Json, json};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    clock::{Clock as _, Monotonic, SystemClock},
    exit::Exit,
    output,
};

/// The result lists this many skipped keys. Each one is also named on stderr.
const LISTED_MAX: usize = 1000;
const NAME_BYTES_MAX: usize = 256;
/// This many skipped keys are remembered, so that a later pass does not count them again.
const REMEMBERED_MAX: usize = 1 << 20;

fn printable(key: &[u8]) -> String {
    output::printable_bytes(&key[..key.len().min(NAME_BYTES_MAX)])
}

/// A key in a message.
pub(super) fn name_of(database: u64, key: &[u8]) -> String {
    format!(
        "\"{}\" in database {database}",
        printable(key).replace('\n', "\\x0a")
    )
}

pub(super) struct Tally {
    /// What happens to the keys, such as `imported`.
    verb: &'static str,
    pub(super) keys: Cell<u64>,
    pub(super) expired: Cell<u64>,
    pub(super) skipped: Cell<u64>,
    pub(super) listed: RefCell<Vec<Json>>,
    skipped_hashes: RefCell<HashSet<u64>>,
    /// Whether counting a key can show the progress.
    pub(super) shows_progress: bool,
    shown_at: Cell<Monotonic>,
    interval: Duration,
    clock: SystemClock,
}

impl Tally {
    pub(super) fn new(verb: &'static str) -> Self {
        let clock = SystemClock::new();
        Self {
            verb,
            keys: Cell::new(0),
            expired: Cell::new(0),
            skipped: Cell::new(0),
            listed: RefCell::default(),
            skipped_hashes: RefCell::default(),
            shows_progress: true,
            shown_at: Cell::new(clock.monotonic()),
            interval: Duration::from_secs(if io::stderr().is_terminal() { 1 } else { 5 }),
            clock,
        }
    }

    /// The system time, in milliseconds since the Unix epoch.
    pub(super) fn now_millis(&self) -> i64 {
        self.clock.system_millis().cast_signed()
    }

    pub(super) fn count(&self) {
        self.keys.update(|it| it + 1);
        if self.shows_progress && self.is_progress_due() {
            output::note(&format!("{} so far", self.summary()));
        }
    }

    /// Returns `true` once in each interval.
    pub(super) fn is_progress_due(&self) -> bool {
        let now = self.clock.monotonic();
        (now >= self.shown_at.get() + self.interval)
            .then(|| self.shown_at.set(now))
            .is_some()
    }

    pub(super) fn has_skipped(&self, database: u64, key: &[u8]) -> bool {
        self.skipped_hashes
            .borrow()
            .contains(&xxh3_64_with_seed(key, database))
    }

    /// Call this when the cluster is equal to the source in a key that may have been skipped.
    pub(super) fn unskip(&self, database: u64, key: &[u8]) {
        let hashes = &mut *self.skipped_hashes.borrow_mut();
        if !hashes.is_empty() && hashes.remove(&xxh3_64_with_seed(key, database)) {
            self.skipped.update(|it| it - 1);
            let key = printable(key);
            (self.listed.borrow_mut()).retain(|it| it["database"] != database || it["key"] != key);
        }
    }

    pub(super) const fn exit(&self) -> Exit {
        if self.skipped.get() == 0 {
            Exit::Ok
        } else {
            Exit::Skipped
        }
    }

    pub(super) fn skip(&self, database: u64, key: &[u8], reason: &str) {
        // Libraries of functions have no key.
        if self.has_skipped(database, key) && !key.is_empty() {
            return;
        }
        if self.skipped_hashes.borrow().len() < REMEMBERED_MAX {
            self.skipped_hashes
                .borrow_mut()
                .insert(xxh3_64_with_seed(key, database));
        }
        self.skipped.update(|it| it + 1);
        let reason = output::printable(reason);
        output::note(&format!("skipped {}: {reason}", name_of(database, key)));
        let key = printable(key);
        if self.listed.borrow().len() < LISTED_MAX {
            self.listed
                .borrow_mut()
                .push(json!({ "database": database, "key": key, "reason": reason }));
        }
    }

    pub(super) fn summary(&self) -> String {
        let keys = self.keys.get();
        let others = [
            (self.expired.get(), "had expired"),
            (self.skipped.get(), "skipped"),
        ]
        .into_iter()
        .filter(|it| it.0 > 0);
        let first = format!(
            "{} {keys} key{}",
            self.verb,
            if keys == 1 { "" } else { "s" }
        );
        others.fold(first, |text, (count, what)| {
            format!("{text}, {count} {what}")
        })
    }
}
