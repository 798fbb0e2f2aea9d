//! A *snapshot* is the version of a tree that a reply is encoded from while a client reads it.
//!
//! It needs no memory while the store has the same entries. After a change or a delete, and on a node that has fetched the
//! tree, it has *unshared* bytes.

use std::{
    sync::{
        Arc, Mutex, OnceLock, PoisonError, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use super::{Contents, Tree, sequence::Census};
use crate::time::Monotonic;

/// The oldest snapshot first. Like the allocator, the list belongs to the process.
static SNAPSHOTS: Mutex<Vec<Weak<Snapshot>>> = Mutex::new(Vec::new());

#[derive(Debug)]
pub struct Snapshot {
    tree: Tree,
    first_seen: OnceLock<Monotonic>,
    is_cancelled: AtomicBool,
}

impl Snapshot {
    pub fn of(tree: &Tree) -> Arc<Self> {
        let snapshot = Arc::new(Self {
            // With its own contents, the snapshot has one reference to each root, however often its tree is cloned.
            tree: Tree(Arc::new(Contents::clone(&tree.0)), tree.1),
            first_seen: OnceLock::new(),
            is_cancelled: AtomicBool::new(false),
        });
        let mut all = SNAPSHOTS.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() == all.capacity() {
            all.retain(|it| it.strong_count() > 0);
        }
        all.push(Arc::downgrade(&snapshot));
        snapshot
    }

    /// The snapshots of the process, the oldest first.
    pub fn all() -> Vec<Arc<Self>> {
        let all = SNAPSHOTS.lock().unwrap_or_else(PoisonError::into_inner);
        all.iter().filter_map(Weak::upgrade).collect()
    }

    pub const fn tree(&self) -> &Tree {
        &self.tree
    }

    /// The time since the first call of this method.
    pub fn age(&self, now: Monotonic) -> Duration {
        now.saturating_sub(*self.first_seen.get_or_init(|| now))
    }

    /// Asks the connection that holds the snapshot to close.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Relaxed);
    }

    pub fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Relaxed)
    }
}

/// Estimates the memory that trees outside the store keep allocated. Memory that several of them share counts for the one
/// that is added last.
#[derive(Default)]
pub struct UnsharedBytes(Census);

impl UnsharedBytes {
    /// Returns 0 if the tree has a clone, such as the stored value.
    pub fn add(&mut self, tree: &Tree) -> usize {
        if Arc::strong_count(&tree.0) > 1 {
            0
        } else {
            self.add_sequences(tree)
        }
    }

    pub fn add_snapshot(&mut self, snapshot: &Snapshot) -> usize {
        self.add_sequences(&snapshot.tree)
    }

    fn add_sequences(&mut self, tree: &Tree) -> usize {
        tree.sequences().iter().map(|it| self.0.add(it)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::{Form, tree_of};

    #[test]
    fn snapshots_count_only_what_the_store_has_dropped_and_count_it_once() {
        let mut stored = tree_of(&vec![7; 100_000], Form::Bytes);
        let snapshots = [Snapshot::of(&stored), Snapshot::of(&stored)];
        let count = || {
            let mut unshared = UnsharedBytes::default();
            snapshots.each_ref().map(|it| unshared.add_snapshot(it))
        };
        assert_eq!(count(), [0, 0]);
        stored.splice(0, 0..50_000, &[]);
        assert!(matches!(count(), [0, 49_000..52_000]), "{:?}", count());
        drop(stored);
        assert_eq!(count(), [0, 100_000]);
    }
}
