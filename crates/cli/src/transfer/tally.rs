//! Counts keys, and shows the progress.

use std::{
    cell::{Cell, RefCell},
    io::{self, IsTerminal as _},
    time::Duration,
};

use serde_json::{Value as Json, json};

use crate::{
    clock::{Clock as _, Monotonic, SystemClock},
    output,
};

/// The result lists this many skipped keys. Each one is also named on stderr.
const LISTED_MAX: usize = 1000;
const NAME_BYTES_MAX: usize = 256;

pub(super) struct Tally {
    /// What happens to the keys, such as `imported`.
    verb: &'static str,
    pub(super) keys: Cell<u64>,
    pub(super) expired: Cell<u64>,
    pub(super) skipped: Cell<u64>,
    pub(super) listed: RefCell<Vec<Json>>,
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
        let now = self.clock.monotonic();
        if now >= self.shown_at.get() + self.interval {
            self.shown_at.set(now);
            output::note(&format!("{} so far", self.summary()));
        }
    }

    pub(super) fn skip(&self, database: u64, key: &[u8], reason: &str) {
        self.skipped.update(|it| it + 1);
        let (key, reason) = (
            output::printable_bytes(&key[..key.len().min(NAME_BYTES_MAX)]),
            output::printable(reason),
        );
        output::note(&format!(
            "skipped \"{}\" in database {database}: {reason}",
            key.replace('\n', "\\x0a")
        ));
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
