//! The items that were appended to the WAL and are not written yet.
//!
//! Progress is measured in *appended bytes*: the total size of all items since the process started.

use std::sync::{
    Mutex, MutexGuard, PoisonError,
    atomic::{
        AtomicU64, AtomicUsize,
        Ordering::{Relaxed, SeqCst},
    },
};

use super::segment::FRAME_HEADER_BYTES;

/// A buffer that has grown beyond this capacity is freed after its frame is written, in bytes.
const KEPT_BYTES_MAX: usize = 1 << 20;

pub(super) struct Buffer {
    /// The next frame: room for its header, and the items.
    frame: Mutex<Vec<u8>>,
    appended: AtomicU64,
    taken_bytes: AtomicUsize,
}

/// The WAL's locks are those of `std` in all builds, because they are held during system calls.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Buffer {
    pub(super) fn new() -> Self {
        Self {
            frame: Mutex::new(vec![0; FRAME_HEADER_BYTES]),
            appended: AtomicU64::new(0),
            taken_bytes: AtomicUsize::new(0),
        }
    }

    /// Appends the items that `put` writes. Returns the size of the buffer.
    #[inline]
    pub(super) fn append(&self, put: impl FnOnce(&mut Vec<u8>)) -> usize {
        let mut frame = lock(&self.frame);
        let before = frame.len();
        put(&mut frame);
        self.appended
            .fetch_add((frame.len() - before) as u64, SeqCst);
        frame.len()
    }

    #[inline]
    pub(super) fn appended(&self) -> u64 {
        self.appended.load(SeqCst)
    }

    /// The memory of the next frame and of the one that was taken last.
    pub(super) fn memory_bytes(&self) -> usize {
        lock(&self.frame).capacity() + self.taken_bytes.load(Relaxed)
    }

    pub(super) fn len(&self) -> usize {
        lock(&self.frame).len()
    }

    /// Exchanges the buffer for `spare`, which then has the next frame. Returns the appended bytes up to its end.
    pub(super) fn take(&self, spare: &mut Vec<u8>) -> u64 {
        spare.clear();
        spare.shrink_to(KEPT_BYTES_MAX);
        spare.resize(FRAME_HEADER_BYTES, 0);
        let mut frame = lock(&self.frame);
        std::mem::swap(&mut *frame, spare);
        self.taken_bytes.store(spare.capacity(), Relaxed);
        self.appended()
    }
}
