//! Frees large sequences in slices. The last reference to a value can be dropped anywhere, also under the lock of a
//! shard, and freeing 100 MiB takes milliseconds.

use std::sync::{Arc, Mutex, PoisonError};

use super::{Node, Sequence, Subtree};

/// The number of nodes that one slice visits.
const SLICE_NODES: usize = 512;
/// If a dropped sequence shares this many nodes of its first slice, it is an old version of a live one.
const OLD_VERSION_SHARED_MIN: usize = SLICE_NODES / 4;
/// Smaller sequences are always freed at once, in bytes.
const DEFERRED_BYTES_MIN: usize = 1 << 20;

/// The subtrees that wait to be freed. Like the allocator, the list belongs to the process.
static GARBAGE: Mutex<Vec<Subtree>> = Mutex::new(Vec::new());

fn bytes_of(subtrees: &[Subtree]) -> usize {
    subtrees.iter().map(|it| it.bytes).sum()
}

/// Drops the last nodes. Returns how many of them another sequence shares.
fn free_slice(subtrees: &mut Vec<Subtree>) -> usize {
    let mut shared = 0;
    for _ in 0..SLICE_NODES {
        match subtrees.pop().map(|subtree| subtree.node) {
            Some(Node::Inner(node)) => match Arc::into_inner(node) {
                Some(children) => subtrees.extend(children),
                None => shared += 1,
            },
            Some(Node::Leaf(leaf)) => shared += usize::from(Arc::strong_count(&leaf) > 1),
            None => break,
        }
    }
    shared
}

/// Frees one slice of a tree, and moves the rest to `garbage`. Frees the rest at once if the tree is an old version, or
/// if `garbage` already has more than twice its bytes.
fn discard(root: Subtree, garbage: &Mutex<Vec<Subtree>>) {
    let mut subtrees = vec![root];
    if free_slice(&mut subtrees) < OLD_VERSION_SHARED_MIN && !subtrees.is_empty() {
        let mut garbage = garbage.lock().unwrap_or_else(PoisonError::into_inner);
        if bytes_of(&garbage) <= 2 * bytes_of(&subtrees) {
            garbage.append(&mut subtrees);
        }
    }
}

/// Frees a slice of the sequences that were dropped. Returns the size of the entries that still wait, in bytes.
pub fn free_garbage() -> usize {
    // Keeps the lock, so that a concurrent drop sees how much is waiting.
    let mut garbage = GARBAGE.lock().unwrap_or_else(PoisonError::into_inner);
    free_slice(&mut garbage);
    bytes_of(&garbage)
}

impl Drop for Sequence {
    #[inline]
    fn drop(&mut self) {
        if let Some(root) = self.root.take_if(|root| root.bytes >= DEFERRED_BYTES_MIN) {
            discard(root, &GARBAGE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::Format;

    const BYTES: usize = DEFERRED_BYTES_MIN / 2;

    fn string() -> Sequence {
        let mut sequence = Sequence::new(Format::Bytes);
        sequence.splice(0..0, &vec![0; BYTES]);
        sequence
    }

    #[test]
    fn an_old_version_is_freed_at_once() {
        let (garbage, mut old) = (Mutex::default(), string());
        let mut new = old.clone();
        for rank in (0..BYTES).step_by(BYTES / 256) {
            new.splice(rank..rank + 1, &[1]);
        }
        discard(old.root.take().unwrap(), &garbage);
        assert_eq!(bytes_of(&garbage.lock().unwrap()), 0);
    }

    #[test]
    fn deleted_trees_wait_up_to_a_bound() {
        let garbage = Mutex::default();
        for _ in 0..8 {
            discard(string().root.take().unwrap(), &garbage);
        }
        let waiting = bytes_of(&garbage.lock().unwrap());
        assert!((BYTES..=3 * BYTES).contains(&waiting), "{waiting}");
    }
}
