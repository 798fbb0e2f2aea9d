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
use crate::version::Version;

/// A buffer that has grown beyond this capacity is freed after its frame is written, in bytes.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// Items that are written together.
#[derive(Default)]
pub(super) struct Frame {
    /// Room for the header, and the items.
    pub(super) bytes: Vec<u8>,
    /// The versions of the new records and promises among the items.
    versions: Vec<Version>,
}

pub(super) struct Buffer {
    frame: Mutex<Frame>,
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
            frame: Mutex::new(Frame {
                bytes: vec![0; FRAME_HEADER_BYTES],
                versions: Vec::new(),
            }),
            appended: AtomicU64::new(0),
            taken_bytes: AtomicUsize::new(0),
        }
    }

    /// Appends the items that `put` writes. Returns the size of the buffer.
    #[inline]
    pub(super) fn append(&self, put: impl FnOnce(&mut Vec<u8>)) -> usize {
        self.append_change(None, put)
    }

    /// Like [`Self::append`], for new records or promises with these versions.
    #[inline]
    pub(super) fn append_change(
        &self,
        versions: impl IntoIterator<Item = Version>,
        put: impl FnOnce(&mut Vec<u8>),
    ) -> usize {
        let frame = &mut *lock(&self.frame);
        let before = frame.bytes.len();
        put(&mut frame.bytes);
        frame.versions.extend(versions);
        self.appended
            .fetch_add((frame.bytes.len() - before) as u64, SeqCst);
        frame.bytes.len()
    }

    /// Whether a record or promise with this version is among the items.
    pub(super) fn has(&self, version: Version) -> bool {
        lock(&self.frame).versions.contains(&version)
    }

    /// Frees the memory of the items. [`Self::has`] still finds their versions.
    pub(super) fn discard_items(&self) {
        lock(&self.frame).bytes = vec![0; FRAME_HEADER_BYTES];
    }

    #[inline]
    pub(super) fn appended(&self) -> u64 {
        self.appended.load(SeqCst)
    }

    /// The memory of the next frame and of the one that was taken last.
    pub(super) fn memory_bytes(&self) -> usize {
        lock(&self.frame).bytes.capacity() + self.taken_bytes.load(Relaxed)
    }

    pub(super) fn len(&self) -> usize {
        lock(&self.frame).bytes.len()
    }

    /// Exchanges the buffer for `spare`, which then has the next frame. Returns the appended bytes up to its end.
    pub(super) fn take(&self, spare: &mut Frame) -> u64 {
        spare.versions.clear();
        spare.bytes.clear();
        spare.bytes.shrink_to(KEPT_BYTES_MAX);
        spare.bytes.resize(FRAME_HEADER_BYTES, 0);
        let mut frame = lock(&self.frame);
        std::mem::swap(&mut *frame, spare);
        self.taken_bytes.store(spare.bytes.capacity(), Relaxed);
        self.appended()
    }

    /// Undoes [`Self::take`]. The items that were appended meanwhile follow those of `taken`.
    pub(super) fn put_back(&self, taken: &mut Frame) {
        let frame = &mut *lock(&self.frame);
        taken
            .bytes
            .extend_from_slice(&frame.bytes[FRAME_HEADER_BYTES..]);
        taken.versions.append(&mut frame.versions);
        std::mem::swap(frame, taken);
    }
}
