//! Publishes the slots that this node may read locally, and collects what reads tell the tasks that maintain them.

use std::sync::{
    Arc,
    atomic::{
        AtomicBool, AtomicU64,
        Ordering::{Relaxed, SeqCst},
    },
};

use arc_swap::{ArcSwapOption, Guard};
use tokio::sync::Notify;

use crate::{
    clock::Monotonic,
    key::{Key, Slot},
    quorum::OwnerSet,
    ring::slot_snapshot::SlotSnapshot,
    sync::{Mutex, lock},
};

/// Maximum number of keys that wait for a quorum read in the background. Further ones are dropped.
const UNCONFIRMED_KEYS_MAX: usize = 1024;
/// This many neighbouring slots are compared together. Otherwise, after a reset, each slot would wait for a read of its own.
const GROUP_SLOTS: u16 = 16;

/// The slots that a node may read locally under one set of terms.
pub struct Readable {
    /// The configurations for which this holds.
    pub snapshot: Arc<SlotSnapshot>,
    /// For each slot, the owners on whose permits the node relies. Empty if they are too few.
    grantors: Box<[OwnerSet]>,
    has_all_slots: bool,
    /// The boot time at which the first of the permits expires, in nanoseconds. Unlike monotonic time, it includes suspensions.
    until_nanos: AtomicU64,
}

impl Readable {
    pub fn new(snapshot: Arc<SlotSnapshot>, grantors: Box<[OwnerSet]>) -> Self {
        Self {
            snapshot,
            has_all_slots: grantors.iter().all(|it| !it.is_empty()),
            grantors,
            until_nanos: AtomicU64::new(0),
        }
    }

    #[inline]
    pub fn grantors(&self, slot: Slot) -> OwnerSet {
        self.grantors.get(slot.index()).copied().unwrap_or_default()
    }

    #[inline]
    pub fn has(&self, key: &Key) -> bool {
        self.has_all_slots || !self.grantors(self.snapshot.slot(key)).is_empty()
    }

    pub fn slot_count(&self) -> usize {
        self.grantors.iter().filter(|it| !it.is_empty()).count()
    }

    /// Whether the permits still run. Read the boot time after the record.
    #[inline]
    pub fn is_valid_at(&self, now: Monotonic) -> bool {
        (now.as_nanos() as u64) < self.until_nanos.load(SeqCst)
    }

    pub fn set_expiry(&self, until: Monotonic) {
        self.until_nanos.store(until.as_nanos() as u64, SeqCst);
    }
}

pub struct Reader {
    readable: ArcSwapOption<Readable>,
    /// Whether the node asks for permits.
    is_reading: AtomicBool,
    /// Whether the node compares its reads with its writes.
    is_counting: AtomicBool,
    reads: AtomicU64,
    writes: AtomicU64,
    /// Notified by a read while the node does not count, and when the node begins to stop.
    pub has_news: Notify,
    /// For each group of slots, whether a read was not local because its slot may not be whole.
    lacking: Box<[AtomicBool]>,
    /// Keys that other nodes have read, and whose records are not clean.
    unconfirmed: Mutex<Vec<Key>>,
    /// Notified when `lacking` or `unconfirmed` has changed.
    pub has_work: Notify,
}

impl Reader {
    pub fn new(slots: u16) -> Self {
        Self {
            readable: ArcSwapOption::empty(),
            is_reading: AtomicBool::new(false),
            is_counting: AtomicBool::new(false),
            reads: AtomicU64::new(0),
            writes: AtomicU64::new(0),
            has_news: Notify::new(),
            lacking: (0..slots.div_ceil(GROUP_SLOTS))
                .map(|_| AtomicBool::new(false))
                .collect(),
            unconfirmed: Mutex::default(),
            has_work: Notify::new(),
        }
    }

    /// Do not hold the guard across an await.
    #[inline]
    pub fn readable(&self) -> Guard<Option<Arc<Readable>>> {
        self.readable.load()
    }

    pub fn publish(&self, readable: Option<Arc<Readable>>) {
        self.readable.store(readable);
    }

    #[inline]
    pub fn is_reading(&self) -> bool {
        self.is_reading.load(Relaxed)
    }

    pub fn set_reading(&self, is_reading: bool) {
        self.is_reading.store(is_reading, Relaxed);
    }

    pub fn set_counting(&self, is_counting: bool) {
        self.is_counting.store(is_counting, SeqCst);
    }

    /// Counts reads of this node's slots that would accept a local answer.
    #[inline]
    pub fn note_reads(&self, count: u64) {
        self.reads.fetch_add(count, Relaxed);
        if !self.is_counting.load(SeqCst) {
            self.has_news.notify_one();
        }
    }

    #[inline]
    pub fn note_write(&self) {
        if self.is_counting.load(Relaxed) {
            self.writes.fetch_add(1, Relaxed);
        }
    }

    /// The numbers of reads and of writes since the last call.
    pub fn take_counts(&self) -> (u64, u64) {
        (self.reads.swap(0, Relaxed), self.writes.swap(0, Relaxed))
    }

    /// Asks for a comparison of a slot.
    #[inline]
    pub fn note_lacking(&self, slot: Slot) {
        if let Some(is_lacking) = self
            .lacking
            .get(usize::from(slot.0 / GROUP_SLOTS))
            .filter(|it| !it.load(Relaxed))
        {
            is_lacking.store(true, Relaxed);
            self.has_work.notify_one();
        }
    }

    /// The slots to compare, of these many. The node forgets each group when the iterator reaches it.
    pub fn take_lacking(&self, slots: u16) -> impl Iterator<Item = Slot> {
        let groups = (0..slots).step_by(GROUP_SLOTS.into()).zip(&self.lacking);
        groups
            .filter(|(_, it)| it.load(Relaxed) && it.swap(false, Relaxed))
            .flat_map(move |(first, _)| (first..slots).take(GROUP_SLOTS.into()).map(Slot))
    }

    /// Asks for a quorum read of a key.
    pub fn note_unconfirmed(&self, key: &Key) {
        let mut keys = lock(&self.unconfirmed);
        if keys.len() < UNCONFIRMED_KEYS_MAX {
            keys.push(key.clone());
            self.has_work.notify_one();
        }
    }

    pub fn take_unconfirmed(&self) -> Vec<Key> {
        std::mem::take(&mut lock(&self.unconfirmed))
    }
}
