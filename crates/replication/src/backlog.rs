//! The *backlog* of a node: the writes that its own copies may lack. Local reads depend on it
//! (`docs/internals/local-reads.md`). A node keeps no backlog before its first local read.

use std::{
    collections::BTreeMap,
    sync::{
        OnceLock,
        atomic::{AtomicU16, AtomicU64, AtomicUsize, Ordering},
    },
};

use bytes::Bytes;

use crate::{
    key::{Key, key_hash},
    ring::RingMember,
    sync::{Mutex, lock},
    version::Version,
};

/// With this many keys, the node forgets them and begins a new epoch.
const KEYS_MAX: usize = 16_384;
const BUCKETS: usize = 4 * KEYS_MAX;

#[derive(Default)]
pub struct Backlog {
    /// The number of keys in each bucket of hashes. Reads check it without a lock.
    buckets: OnceLock<Box<[AtomicU16]>>,
    keys: Mutex<Keys>,
    count: AtomicUsize,
    /// Rises whenever the node may have missed writes of unknown keys.
    epoch: AtomicU64,
    /// For each reachable peer, the epoch in which its last complete comparison with this node began.
    compared: Mutex<BTreeMap<RingMember, u64>>,
}

#[derive(Default)]
struct Keys {
    writes: BTreeMap<Bytes, MissedWrite>,
    next_number: u64,
}

/// The writes of one key that this node has acknowledged, and may lack.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MissedWrite {
    /// The highest version. `None` if one of them is unknown.
    pub version: Option<Version>,
    /// Changes with each further write.
    number: u64,
}

impl Backlog {
    /// Begins to keep the backlog. Returns `false` if the node keeps it already.
    pub fn begin(&self) -> bool {
        let buckets = || (0..BUCKETS).map(|_| AtomicU16::new(0)).collect();
        !self.is_kept() && self.buckets.set(buckets()).is_ok()
    }

    #[inline]
    pub fn is_kept(&self) -> bool {
        self.buckets.get().is_some()
    }

    /// Number of keys with a missed write.
    #[inline]
    pub fn count(&self) -> usize {
        self.count.load(Ordering::SeqCst)
    }

    /// Whether a key has a missed write. Can be `true` for other keys too.
    #[inline]
    pub fn may_have(&self, key: &Key) -> bool {
        self.count() > 0
            && self
                .bucket(key.hash())
                .is_some_and(|it| it.load(Ordering::SeqCst) > 0)
    }

    fn bucket(&self, hash: u64) -> Option<&AtomicU16> {
        self.buckets
            .get()
            .map(|it| &it[(hash >> 32) as usize % BUCKETS])
    }

    /// Call this before the write is acknowledged.
    pub fn add(&self, key: &Key, version: Option<Version>) {
        let Some(bucket) = self.bucket(key.hash()) else {
            return;
        };
        let keys = &mut *lock(&self.keys);
        keys.next_number += 1;
        let number = keys.next_number;
        if let Some(missed) = keys.writes.get_mut(key.bytes()) {
            let version = missed
                .version
                .zip(version)
                .map(|(one, other)| one.max(other));
            *missed = MissedWrite { version, number };
        } else if keys.writes.len() < KEYS_MAX {
            bucket.fetch_add(1, Ordering::SeqCst);
            keys.writes.insert(
                Bytes::copy_from_slice(key.bytes()),
                MissedWrite { version, number },
            );
        } else {
            self.begin_epoch();
            for key in std::mem::take(&mut keys.writes).into_keys() {
                self.uncount(&key);
            }
        }
        self.count.store(keys.writes.len(), Ordering::SeqCst);
    }

    /// Removes a key whose own copy is up to date, unless it has missed another write meanwhile.
    pub fn remove(&self, key: &Key, missed: MissedWrite) {
        let writes = &mut lock(&self.keys).writes;
        if writes.get(key.bytes()) == Some(&missed) {
            writes.remove(key.bytes());
            self.uncount(key.bytes());
            self.count.store(writes.len(), Ordering::SeqCst);
        }
    }

    fn uncount(&self, key: &[u8]) {
        if let Some(bucket) = self.bucket(key_hash(key)) {
            bucket.fetch_sub(1, Ordering::SeqCst);
        }
    }

    pub fn missed_writes(&self) -> Vec<(Key, MissedWrite)> {
        let writes = &lock(&self.keys).writes;
        Vec::from_iter(
            writes
                .iter()
                .map(|(key, missed)| (Key::new(key.clone()), *missed)),
        )
    }

    #[inline]
    pub fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::SeqCst)
    }

    /// Notes that any key may lack writes, until the node has compared it with other owners again.
    pub fn begin_epoch(&self) {
        self.epoch.fetch_add(1, Ordering::SeqCst);
    }

    /// Notes a complete comparison with a peer, which began in `epoch`.
    pub fn note_compared(&self, peer: RingMember, epoch: u64) {
        lock(&self.compared).insert(peer, epoch);
    }

    pub fn is_compared(&self, peer: RingMember, epoch: u64) -> bool {
        lock(&self.compared).get(&peer) == Some(&epoch)
    }

    /// Forgets the comparisons with the peers that do not match.
    pub fn retain_peers(&self, matches: impl Fn(&RingMember) -> bool) {
        lock(&self.compared).retain(|peer, _| matches(peer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: usize) -> Key {
        Key::new(number.to_string().into())
    }

    fn kept() -> Backlog {
        let backlog = Backlog::default();
        assert!(backlog.begin() && !backlog.begin());
        backlog
    }

    #[test]
    fn a_key_stays_if_it_has_missed_a_further_write() {
        let backlog = kept();
        backlog.add(&key(1), Some(Version::default()));
        let (_, first) = backlog.missed_writes()[0];
        backlog.add(&key(1), None);
        backlog.remove(&key(1), first);
        assert!(backlog.may_have(&key(1)) && !backlog.may_have(&key(2)));
        let (_, second) = backlog.missed_writes()[0];
        assert_eq!(second.version, None);
        backlog.remove(&key(1), second);
        backlog.add(&key(2), None);
        assert!(!backlog.may_have(&key(1)));
    }

    #[test]
    fn too_many_keys_begin_an_epoch() {
        let backlog = kept();
        (0..KEYS_MAX).for_each(|number| backlog.add(&key(number), None));
        assert_eq!((backlog.count(), backlog.epoch()), (KEYS_MAX, 0));
        backlog.add(&key(KEYS_MAX), None);
        assert_eq!((backlog.count(), backlog.epoch()), (0, 1));
    }
}
