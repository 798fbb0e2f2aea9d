//! Logs large trees without holding the lock of a shard for long.
//!
//! A node first appends a snapshot of the tree in *parts*, between which other items may come. Parts change nothing. Then
//! one item, under the lock, gives the key its value: the snapshot, with the changes since. A restore ignores parts
//! without such an item.

use std::{
    collections::{HashMap, VecDeque},
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst},
    },
};

use super::{
    buffer::{Buffer, lock},
    items::{self, Base, Parts},
};
use crate::{
    clock::Monotonic,
    key::Key,
    tree::{Cursor, Tree},
};

const PART_BYTES: usize = 128 << 10;

/// A snapshot in the log. While this exists, the store can take the tree or a similar one at little cost.
pub struct LoggedTree {
    key: Key,
    tree: Tree,
    id: u64,
    /// The number of its parts. 0 until all are appended.
    count: AtomicU64,
}

/// A snapshot whose parts are being appended.
pub(super) struct PartWriter {
    pub(super) logged: Arc<LoggedTree>,
    count: u32,
    /// `None` after the last part.
    pub(super) rest: Option<Cursor>,
}

/// The writer's state of large trees.
pub(super) struct Trees {
    pub(super) part_bytes: AtomicUsize,
    next_id: AtomicU64,
    /// The snapshots for values that the store is about to take.
    pub(super) pending: Mutex<Vec<Weak<LoggedTree>>>,
    /// The trees that the running checkpoint has not written yet.
    pub(super) deferred: Mutex<VecDeque<(Key, Tree)>>,
    /// The size of the largest tree that was logged, in bytes.
    pub(super) largest: AtomicU64,
    /// The size of a checkpoint of all parts, as last measured.
    pub(super) live_bytes: AtomicU64,
    /// Held by the tree that waits for room in the log.
    pub(super) turn: tokio::sync::Mutex<()>,
    /// Set while a checkpoint waits for snapshots.
    pub(super) checkpoint_waits_until: Mutex<Option<Monotonic>>,
}

impl Trees {
    pub(super) fn new() -> Self {
        Self {
            part_bytes: AtomicUsize::new(PART_BYTES),
            next_id: AtomicU64::new(0),
            pending: Mutex::default(),
            deferred: Mutex::default(),
            largest: AtomicU64::new(0),
            live_bytes: AtomicU64::new(0),
            turn: tokio::sync::Mutex::default(),
            checkpoint_waits_until: Mutex::default(),
        }
    }

    pub(super) fn begin(&self, key: Key, tree: Tree) -> PartWriter {
        let (id, count) = (self.next_id.fetch_add(1, SeqCst), AtomicU64::new(0));
        PartWriter {
            logged: Arc::new(LoggedTree {
                key,
                tree,
                id,
                count,
            }),
            count: 0,
            rest: Some(Cursor::default()),
        }
    }

    /// The size of the pending snapshots of some keys.
    pub(super) fn pending_bytes(&self, is_counted: impl Fn(&Key) -> bool) -> u64 {
        self.bytes_of_pending(|it| is_counted(&it.key))
    }

    /// The size of the snapshots that are being written.
    pub(super) fn unwritten_bytes(&self) -> u64 {
        self.bytes_of_pending(|it| it.count.load(SeqCst) == 0)
    }

    fn bytes_of_pending(&self, is_counted: impl Fn(&LoggedTree) -> bool) -> u64 {
        let pending = lock(&self.pending);
        let counted = pending
            .iter()
            .filter_map(Weak::upgrade)
            .filter(|it| is_counted(it));
        counted.map(|it| it.tree.bytes() as u64).sum()
    }

    /// Makes the pending snapshots of some keys unusable, because the segments with their parts may be deleted.
    pub(super) fn forget(&self, is_void: impl Fn(&Key) -> bool) {
        lock(&self.pending).retain(|it| it.upgrade().is_some_and(|it| !is_void(&it.key)));
    }

    /// Removes the complete snapshot of a key from the pending ones, if `is_taken` returns a result for it.
    pub(super) fn take<T>(
        &self,
        key: &[u8],
        is_taken: impl Fn(&Tree) -> Option<T>,
    ) -> Option<(Base, T)> {
        let mut pending = lock(&self.pending);
        let is_complete = |it: &Arc<LoggedTree>| it.key.bytes() == key && it.count.load(SeqCst) > 0;
        let (index, base, result) = pending.iter().enumerate().rev().find_map(|(index, it)| {
            let logged = it.upgrade().filter(is_complete)?;
            Some((index, logged.base(), is_taken(&logged.tree)?))
        })?;
        pending.remove(index);
        Some((base, result))
    }
}

impl LoggedTree {
    fn base(&self) -> Base {
        let (id, count) = (self.id, self.count.load(SeqCst) as u32);
        Base::Logged(Parts { id, count })
    }

    pub(super) const fn key(&self) -> &Key {
        &self.key
    }

    /// The item that turns the snapshot into `tree`.
    pub(super) fn changes_to(&self, tree: &Tree) -> (Base, Vec<u8>) {
        let changes = tree.difference(&self.tree, tree.bytes());
        changes.map_or_else(|| (Base::EmptyTree, tree.encode()), |it| (self.base(), it))
    }
}

impl PartWriter {
    /// Appends the next part. Returns its size, or `None` if all parts were appended before.
    pub(super) fn append(&mut self, trees: &Trees, buffer: &Buffer) -> Option<usize> {
        let (logged, count) = (&*self.logged, self.count);
        let (changes, rest) = logged
            .tree
            .encode_from(self.rest?, trees.part_bytes.load(SeqCst));
        let before = Parts {
            id: logged.id,
            count,
        };
        buffer.append(|out| items::put_tree_part(out, logged.key.bytes(), before, &changes));
        (self.rest, self.count) = (rest, count + 1);
        if rest.is_none() {
            logged.count.store(self.count.into(), SeqCst);
        }
        Some(changes.len())
    }
}

/// The snapshots whose parts a restore has read so far, by their ids, each with the number of its parts.
#[derive(Default)]
pub(super) struct Snapshots(HashMap<u64, (u32, Tree)>);

impl Snapshots {
    /// Removes a snapshot. `None` if it lacks parts, because they precede the beginning of the log.
    pub(super) fn take(&mut self, parts: Parts) -> Option<Tree> {
        let (count, tree) = self.0.remove(&parts.id)?;
        (count == parts.count).then_some(tree)
    }

    pub(super) fn add_part(&mut self, before: Parts, changes: &[u8]) {
        let base = self.take(before);
        if (before.count == 0 || base.is_some())
            && let Some(tree) = Tree::patched(base, changes)
        {
            self.0
                .insert(before.id, (before.count.saturating_add(1), tree));
        }
    }
}
