//! The second sequence of a tree as a sorted map. An entry is a key followed by its payload, so no key may begin with
//! another key.

use std::ops::Range;

use crate::tree::{Sequence, Tree, format::sized};

const SEQUENCE: usize = 1;

pub(super) fn entries(tree: &Tree) -> &Sequence {
    &tree.sequences()[SEQUENCE]
}

/// The payload of a key.
pub(super) fn get<'a>(tree: &'a Tree, key: &[u8]) -> Option<&'a [u8]> {
    entries(tree).lower_bound(key).1?.strip_prefix(key)
}

/// Sets the payload of a key, or removes the key. Returns whether that was a change.
pub(super) fn set(tree: &mut Tree, key: &[u8], payload: Option<&[u8]>) -> bool {
    let (rank, entry) = entries(tree).lower_bound(key);
    let old = entry.and_then(|it| it.strip_prefix(key));
    let (is_changed, ranks) = (old != payload, rank..rank + usize::from(old.is_some()));
    if is_changed {
        tree.splice(
            SEQUENCE,
            ranks,
            &payload.map(|it| sized(&[key, it])).unwrap_or_default(),
        );
    }
    is_changed
}

/// The ranks from the first key that is not below `first` to the last key that is below `last` or begins with it.
pub(super) fn ranks(tree: &Tree, first: &[u8], last: &[u8]) -> Range<usize> {
    let (start, _) = entries(tree).lower_bound(first);
    let (end, _) = entries(tree).seek(None, |entry| entry < last || entry.starts_with(last));
    start..end.max(start)
}

/// The ranks of the keys that begin with `prefix`.
pub(super) fn ranks_of_prefix(tree: &Tree, prefix: &[u8]) -> Range<usize> {
    ranks(tree, prefix, prefix)
}

/// The entries at these ranks, without their first `skipped` bytes.
pub(super) fn iter(
    tree: &Tree,
    ranks: Range<usize>,
    skipped: usize,
) -> impl DoubleEndedIterator<Item = &[u8]> + ExactSizeIterator {
    let entries = entries(tree).iter().skip(ranks.start).take(ranks.len());
    entries.map(move |entry| entry.get(skipped..).unwrap_or_default())
}

pub(super) fn remove_all(tree: &mut Tree, prefix: &[u8]) {
    let ranks = ranks_of_prefix(tree, prefix);
    if !ranks.is_empty() {
        tree.splice(SEQUENCE, ranks, &[]);
    }
}

/// Appends a name to a key. Keys with different names compare like these names, whatever follows them: a zero byte becomes
/// `00 ff`, and the name ends with `00 00`.
pub(super) fn put_name(name: &[u8], key: &mut Vec<u8>) {
    for part in name.split_inclusive(|byte| *byte == 0) {
        key.extend_from_slice(part);
        key.extend(part.ends_with(&[0]).then_some(0xff));
    }
    key.extend([0, 0]);
}

/// Removes a name from the start of `bytes`.
pub(super) fn take_name(bytes: &mut &[u8]) -> Vec<u8> {
    let mut name = Vec::new();
    while let Some(byte) = bytes.split_off_first() {
        if *byte == 0 && bytes.split_off_first() != Some(&0xff) {
            break;
        }
        name.push(*byte);
    }
    name
}

/// Removes a big-endian number from the start of `bytes`. 0 if the value is damaged.
pub(super) fn take_u64(bytes: &mut &[u8]) -> u64 {
    let (number, rest) = bytes.split_first_chunk().unwrap_or((&[0; 8], &[]));
    *bytes = rest;
    u64::from_be_bytes(*number)
}
