//! Frees large sequences in slices. The last reference to a value can be dropped anywhere, also under the lock of a
//! shard, and freeing 100 MiB takes milliseconds.

use std::sync::{Arc, Mutex, PoisonError};

use super::{Node, Sequence, Subtree};

/// The number of nodes that one drop or one call of [`free_garbage`] frees.
const SLICE_NODES: usize = 512;
/// Smaller sequences are always freed at once, in bytes.
const DEFERRED_BYTES_MIN: usize = 1 << 20;

/// The subtrees that wait to be freed. Like the allocator, the list belongs to the process.
static GARBAGE: Mutex<Vec<Subtree>> = Mutex::new(Vec::new());

fn free_slice(subtrees: &mut Vec<Subtree>) {
    for _ in 0..SLICE_NODES {
        match subtrees.pop().map(|subtree| subtree.node) {
            Some(Node::Inner(node)) => subtrees.extend(Arc::into_inner(node).unwrap_or_default()),
            Some(Node::Leaf(_)) => {}
            None => return,
        }
    }
}

/// Moves subtrees to the list. If the list already has more than twice their bytes, leaves them for the caller to free.
/// This bounds the memory of old versions under continuous updates.
fn defer(subtrees: &mut Vec<Subtree>) {
    let bytes_of = |subtrees: &[Subtree]| subtrees.iter().map(|it| it.bytes).sum::<usize>();
    if !subtrees.is_empty() {
        let mut garbage = GARBAGE.lock().unwrap_or_else(PoisonError::into_inner);
        if bytes_of(&garbage) <= 2 * bytes_of(subtrees) {
            garbage.append(subtrees);
        }
    }
}

/// Frees a slice of the sequences that were dropped. Returns whether there were any.
pub fn free_garbage() -> bool {
    // Keeps the lock, so that a concurrent drop sees how much is waiting.
    let mut garbage = GARBAGE.lock().unwrap_or_else(PoisonError::into_inner);
    let had_garbage = !garbage.is_empty();
    free_slice(&mut garbage);
    had_garbage
}

impl Drop for Sequence {
    #[inline]
    fn drop(&mut self) {
        if let Some(root) = self.root.take_if(|root| root.bytes >= DEFERRED_BYTES_MIN) {
            let mut subtrees = vec![root];
            free_slice(&mut subtrees);
            defer(&mut subtrees);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::Format;

    #[test]
    fn old_versions_do_not_pile_up() {
        let (mut sequence, bytes) = (Sequence::new(Format::Bytes), 4 << 20);
        sequence.splice(0..0, &vec![0; bytes]);
        for _ in 0..32 {
            let old = sequence.clone();
            for rank in (0..bytes).step_by(bytes / 256) {
                sequence.splice(rank..rank + 1, &[1]);
            }
            drop(old);
        }
        let waiting: usize = GARBAGE.lock().unwrap().iter().map(|it| it.bytes).sum();
        assert!(waiting <= 3 * bytes, "{waiting}");
        while free_garbage() {}
    }
}
