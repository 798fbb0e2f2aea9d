//! Limits the time that an attempt waits for the replies to questions, and for the single keys of a long run.
//!
//! An endless loop can ask for new replies and keys forever. So the limit grows only with waits that the stored data bounds: one
//! iteration of SCAN, and reads of keys that have a value.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    key::Database,
    resp::{
        execute::transaction_limits::{LOAD_TIME, LOAD_TIME_FACTOR},
        wire::fault::Fault,
    },
};

#[derive(Default)]
pub(in crate::resp) struct LoadTime {
    spent: Duration,
    /// The time for keys that have a value, and for the samples of RANDOMKEY.
    for_values: Duration,
    /// For each cursor that SCAN has returned, the time of the consecutive pages that led to it.
    scans: BTreeMap<(Database, u64), Duration>,
    longest_scan: Duration,
}

impl LoadTime {
    pub(in crate::resp) const fn spent(&self) -> Duration {
        self.spent
    }

    pub(super) fn note_question(&mut self, taken: Duration) {
        self.spent += taken;
    }

    /// Counts a page of SCAN that begins at `cursor`, and is followed by the page at `next`.
    pub(super) fn note_page(
        &mut self,
        database: Database,
        cursor: u64,
        next: u64,
        taken: Duration,
    ) {
        let before = self.scans.get(&(database, cursor)).copied();
        let total = before.unwrap_or_default() + taken;
        self.scans.insert((database, next), total);
        self.longest_scan = self.longest_scan.max(total);
        self.spent += taken;
    }

    /// Counts a page of a sample, which covers its database at most once.
    pub(super) fn note_sample(&mut self, taken: Duration) {
        self.note_key(true, taken);
    }

    pub(in crate::resp) fn note_key(&mut self, has_value: bool, taken: Duration) {
        self.spent += taken;
        if has_value {
            self.for_values += taken;
        }
    }

    /// Fails if the attempt may not wait for a further reply or key.
    pub(in crate::resp) fn check(&self) -> Result<(), Fault> {
        if self.spent > LOAD_TIME + (self.longest_scan + self.for_values) * LOAD_TIME_FACTOR {
            return Err(Fault::Other(
                "ERR shard-cache: a script was stopped after more than 10 s in commands such as KEYS, SCAN and PUBLISH, or in reads of keys without a value",
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// The number of steps after which the limit is exceeded, if there are fewer than 1000.
    fn steps_until_exceeded(step: impl Fn(&mut LoadTime, u64)) -> Option<u64> {
        let mut time = LoadTime::default();
        (1..1000).find(|number| {
            step(&mut time, *number);
            time.check().is_err()
        })
    }

    #[test]
    fn one_scan_and_reads_of_values_never_exceed_the_limit() {
        let scan = |time: &mut LoadTime, n| time.note_page(Database::DEFAULT, n - 1, n, SECOND);
        assert_eq!(steps_until_exceeded(scan), None);
        assert_eq!(
            steps_until_exceeded(|time, _| time.note_key(true, SECOND)),
            None
        );
    }

    #[test]
    fn other_waits_exceed_the_limit() {
        assert_eq!(
            steps_until_exceeded(|time, _| time.note_question(SECOND)),
            Some(11)
        );
        assert_eq!(
            steps_until_exceeded(|time, _| time.note_key(false, SECOND)),
            Some(11)
        );
        let repeated_scans = |time: &mut LoadTime, n: u64| {
            let cursor = (n - 1) % 5;
            time.note_page(Database::DEFAULT, cursor, cursor + 1, SECOND);
        };
        assert_eq!(steps_until_exceeded(repeated_scans), Some(31));
    }
}
