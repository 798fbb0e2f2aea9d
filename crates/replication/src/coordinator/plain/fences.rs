//! Fences. If the outcome of a write is unknown, this node completes another request on the key before its next quorum
//! read or write of that key. The receipt of this request outdates the write, which thus takes effect before or never.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;
use futures_util::future::join_all;

use crate::{
    coordinator::{Coordinator, RequestError, RequestOptions, SETTLE_TIMEOUT},
    key::Key,
    operation::QueuedUpdate,
    sync::{Mutex, lock},
    update::Update,
};

/// With this many fences, the node rejects further writes as overloaded.
const FENCES_MAX: usize = 65_536;
/// Numbers of fences that the node completes in one pass in the background, and concurrently.
const PASS_FENCES_MAX: usize = 8192;
const CONCURRENT_FENCES: usize = 64;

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
    pub(super) fn has_any(&self, keys: &[Key]) -> bool {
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
}

impl Coordinator {
    /// Number of keys whose fences are not complete.
    #[must_use]
    pub fn fences(&self) -> usize {
        self.fences.len()
    }

    /// Fences the key of a plain write that has failed, if it must not take effect after later requests.
    pub(super) fn fence_after(&self, key: &Key, error: &RequestError, options: RequestOptions) {
        if error.is_unknown() && self.is_at_most_once(options) {
            self.fences.add(key);
        }
    }

    /// Executes an empty request on a key. A failure changes no value, so its error is that of a read.
    pub(in crate::coordinator) async fn complete_fence(
        &self,
        key: &Key,
        options: RequestOptions,
    ) -> Result<(), RequestError> {
        let empty = QueuedUpdate {
            omits_before: true,
            needs_all: false,
            deadline: options.deadline,
            ..options.queued(Update::KEEP)
        };
        match self.queue_update(key, empty, None).await {
            Err(error) if error.is_unknown() => Err(RequestError::ReadTimeout {
                answered: 0,
                needed: 1,
            }),
            result => result.map(drop),
        }
    }

    /// Completes fences until a whole group of them fails.
    pub(in crate::coordinator) async fn complete_fences(&self) {
        let keys = Vec::from_iter(
            lock(&self.fences.keys)
                .keys()
                .take(PASS_FENCES_MAX)
                .cloned()
                .map(Key::new),
        );
        for some in keys.chunks(CONCURRENT_FENCES) {
            let now = self.clock.monotonic();
            let options = RequestOptions::quorum(now, now + SETTLE_TIMEOUT);
            let open = some.iter().filter(|key| self.fences.has(key));
            let results = join_all(open.map(|key| self.complete_fence(key, options))).await;
            if results.iter().all(Result::is_err) {
                return;
            }
        }
    }
}
