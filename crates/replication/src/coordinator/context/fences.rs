//! Fences. If the outcome of a write is unknown, this node completes another request on the key before its next quorum
//! read or write of that key. The receipt of this request outdates the write, which thus takes effect before or never.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;

use crate::{
    key::Key,
    sync::{Mutex, lock},
};

/// With this many fences, the node rejects further writes as overloaded.
const FENCES_MAX: usize = 65_536;

#[derive(Default)]
pub(in crate::coordinator) struct Fences {
    /// Each key with its number of unknown outcomes.
    keys: Mutex<BTreeMap<Bytes, u64>>,
    /// The number of keys. Requests take no lock while it is 0.
    count: AtomicUsize,
}

impl Fences {
    #[inline]
    pub(in crate::coordinator) fn len(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    pub(in crate::coordinator) fn is_full(&self) -> bool {
        self.len() >= FENCES_MAX
    }

    #[inline]
    pub(in crate::coordinator) fn has(&self, key: &Key) -> bool {
        self.get(key).is_some()
    }

    /// Whether a plain write must join the queue of its key, which completes the fence or rejects the write.
    #[inline]
    pub(in crate::coordinator) fn holds_up(&self, key: &Key) -> bool {
        self.has(key) || self.is_full()
    }

    #[inline]
    pub(in crate::coordinator) fn has_any(&self, keys: &[Key]) -> bool {
        self.len() > 0 && keys.iter().any(|key| self.has(key))
    }

    /// What a request that begins now passes to [`Self::remove`] once it is accepted.
    #[inline]
    pub(in crate::coordinator) fn get(&self, key: &Key) -> Option<u64> {
        (self.len() > 0).then(|| lock(&self.keys).get(key.bytes()).copied())?
    }

    pub(in crate::coordinator) fn add(&self, key: &Key) {
        let mut keys = lock(&self.keys);
        *keys.entry(Bytes::copy_from_slice(key.bytes())).or_default() += 1;
        self.count.store(keys.len(), Ordering::Release);
    }

    /// Removes a fence, unless another outcome has become unknown meanwhile.
    pub(in crate::coordinator) fn remove(&self, key: &Key, fence: u64) {
        let mut keys = lock(&self.keys);
        if keys.get(key.bytes()) == Some(&fence) {
            keys.remove(key.bytes());
            self.count.store(keys.len(), Ordering::Release);
        }
    }

    /// The first `count` keys that have a fence.
    pub(in crate::coordinator) fn first(&self, count: usize) -> Vec<Key> {
        Vec::from_iter(lock(&self.keys).keys().take(count).cloned().map(Key::new))
    }
}
