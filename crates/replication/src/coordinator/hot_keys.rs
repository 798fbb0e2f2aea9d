//! Finds the most frequently requested keys in bounded memory, with the Space-Saving sketch over a sample of the
//! requests (Metwally, Agrawal, El Abbadi, "Efficient Computation of Frequent and Top-k Elements in Data Streams", ICDT
//! 2005, section 3).
//!
//! Counts are halved every minute, so that they reflect the last few minutes.

use std::{cmp::Reverse, time::Duration};

use bytes::Bytes;

use crate::{
    clock::{Clock, Monotonic},
    key::Key,
    sync::{Mutex, lock, try_lock},
};

/// One in this many requests is counted. [`HotKeys::note`] selects them by their deadlines.
///
/// The number is a prime, so that the sampling rate is the same if the clock advances in steps of, for example, 100 ns.
const SAMPLE_INTERVAL: u32 = 61;
/// Number of keys in the sketch. It contains every key with more than 1/`KEYS_MAX` of the sampled requests.
const KEYS_MAX: usize = 128;
/// Interval at which all counts are halved.
const HALF_LIFE: Duration = Duration::from_secs(60);
/// Minimum number of sampled requests for a key to be reported.
const COUNT_MIN: u32 = 16;

/// A frequently requested key.
#[derive(Clone, PartialEq, Debug)]
pub struct HotKey {
    /// The key. Shown to operators only.
    pub key: Bytes,
    pub hash: u64,
    /// Its share of all requests in the last few minutes, 0 to 1.
    pub share: f64,
}

/// The sketch, behind a lock.
#[derive(Debug, Default)]
pub(super) struct HotKeys(Mutex<Sketch>);

#[derive(Debug, Default)]
struct Sketch {
    entries: Vec<Entry>,
    requests: u32,
    halved_at: Monotonic,
}

#[derive(Debug)]
struct Entry {
    hash: u64,
    key: Bytes,
    count: u32,
    /// The count that this key inherited from the key whose entry it replaced. `count` is too high by at most this
    /// much.
    overestimate: u32,
}

impl HotKeys {
    /// Counts a request for the key if the request is in the sample. That is the case if the nanoseconds of its
    /// `deadline` are divisible by [`SAMPLE_INTERVAL`]. All other requests cost one division, and access no shared
    /// state.
    #[inline]
    pub(super) fn note(&self, key: &Key, deadline: Monotonic, clock: &dyn Clock) {
        if deadline.subsec_nanos().is_multiple_of(SAMPLE_INTERVAL) {
            self.count(key, clock.monotonic());
        }
    }

    fn count(&self, key: &Key, now: Monotonic) {
        // If another thread holds the lock, the request is not counted.
        if let Some(mut sketch) = try_lock(&self.0) {
            sketch.decay(now);
            sketch.count(key);
        }
    }

    /// The most frequently requested keys, in descending order.
    pub(super) fn top(&self, count: usize, now: Monotonic) -> Vec<HotKey> {
        let mut sketch = lock(&self.0);
        sketch.decay(now);
        sketch.top(count)
    }
}

impl Sketch {
    fn decay(&mut self, now: Monotonic) {
        while now.saturating_sub(self.halved_at) >= HALF_LIFE {
            self.halved_at += HALF_LIFE;
            if self.requests == 0 {
                self.halved_at = now;
                return;
            }
            self.requests /= 2;
            for entry in &mut self.entries {
                entry.count /= 2;
                entry.overestimate /= 2;
            }
            self.entries.retain(|entry| entry.count > 0);
        }
    }

    fn count(&mut self, key: &Key) {
        self.requests = self.requests.saturating_add(1);
        let is_same_key = |entry: &&mut Entry| entry.hash == key.hash();
        if let Some(entry) = self.entries.iter_mut().find(is_same_key) {
            entry.count = entry.count.saturating_add(1);
            return;
        }
        // A copy, because the key is a slice of the request's message and would keep all of it in memory.
        let entry = |overestimate: u32| Entry {
            hash: key.hash(),
            key: Bytes::copy_from_slice(key.bytes()),
            count: overestimate.saturating_add(1),
            overestimate,
        };
        if self.entries.len() < KEYS_MAX {
            self.entries.push(entry(0));
        } else if let Some(least) = self.entries.iter_mut().min_by_key(|entry| entry.count) {
            *least = entry(least.count);
        }
    }

    fn top(&self, count: usize) -> Vec<HotKey> {
        let certain_count = |entry: &Entry| entry.count - entry.overestimate;
        let mut entries: Vec<&Entry> = self.entries.iter().collect();
        entries.retain(|entry| certain_count(entry) >= COUNT_MIN);
        entries.sort_by_key(|entry| (Reverse(certain_count(entry)), entry.hash));
        entries.truncate(count);
        let hot = entries.into_iter().map(|entry| HotKey {
            key: entry.key.clone(),
            hash: entry.hash,
            share: f64::from(certain_count(entry)) / f64::from(self.requests),
        });
        hot.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::LeapClock;

    fn key(name: &str) -> Key {
        Key::new(Bytes::copy_from_slice(name.as_bytes()))
    }

    /// Half of the requests are for two keys, the others for distinct keys.
    #[test]
    fn hot_keys_are_found_among_many_others_with_their_shares() {
        let hot = HotKeys::default();
        for round in 0..10_000_u32 {
            let name = match round % 10 {
                0..3 => "hottest".to_owned(),
                3..5 => "hot".to_owned(),
                _ => format!("once-{round}"),
            };
            hot.count(&key(&name), Monotonic::ZERO);
        }
        let top = hot.top(2, Monotonic::ZERO);
        let names: Vec<&[u8]> = top.iter().map(|hot| &*hot.key).collect();
        assert_eq!(names, [b"hottest".as_slice(), b"hot"]);
        assert!((top[0].share - 0.3).abs() < 0.02, "{top:?}");
        assert!((top[1].share - 0.2).abs() < 0.02, "{top:?}");
        assert!(lock(&hot.0).entries.len() <= KEYS_MAX);
    }

    #[test]
    fn evenly_requested_keys_are_not_reported() {
        let hot = HotKeys::default();
        for round in 0..10_000 {
            hot.count(&key(&format!("{}", round % 5000)), Monotonic::ZERO);
        }
        assert_eq!(hot.top(10, Monotonic::ZERO), []);
    }

    #[test]
    fn hot_keys_are_forgotten() {
        let hot = HotKeys::default();
        for _ in 0..100 {
            hot.count(&key("k"), Monotonic::ZERO);
        }
        assert_eq!(hot.top(1, HALF_LIFE).len(), 1);
        assert_eq!(hot.top(1, 8 * HALF_LIFE), []);
        assert!(lock(&hot.0).entries.is_empty());
    }

    #[test]
    fn the_sample_does_not_depend_on_deadlines() {
        let hot = HotKeys::default();
        let clock = LeapClock::default();
        for micros in 0..64_000 {
            hot.note(&key("k"), Duration::from_nanos(micros * 1009), &clock);
        }
        let counted = lock(&hot.0).requests;
        assert!((900..1100).contains(&counted), "{counted} of 64000");
    }
}
