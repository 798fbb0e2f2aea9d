//! The only change of a sequence: a *splice* replaces the entries at some ranks.

use std::{ops::Range, sync::Arc};

use super::{
    ARC_BYTES, CHILDREN_MAX, Format, LEAF_BYTES_MAX, Node, STRING_LEAF_FACTOR, Sequence, Subtree,
    child_at, prefix_of,
};

/// A node is merged with a neighbour if it has less than its maximum divided by this number, and both fit into one.
const SPARSE_DIVISOR: usize = 4;
/// A leaf with more unused capacity is reallocated, in bytes.
const UNUSED_BYTES_MAX: usize = 512;
static ZEROS: [u8; LEAF_BYTES_MAX * STRING_LEAF_FACTOR] = [0; _];

/// Packed entries with their number.
#[derive(Clone, Copy, Default)]
struct Inserted<'a> {
    packed: &'a [u8],
    len: usize,
}

impl Sequence {
    /// Replaces the entries at `ranks` by packed entries. Returns `None` and changes nothing if the ranks are out of
    /// bounds, or if the last of the new entries is incomplete.
    pub fn splice(&mut self, ranks: Range<usize>, packed: &[u8]) -> Option<()> {
        let (format, len) = (self.format, self.format.count(packed)?);
        if ranks.start > ranks.end || ranks.end > self.len() {
            return None;
        }
        let root = self.root.get_or_insert_with(|| leaf(format, &[], 0));
        let mut level = splice(root, format, ranks, Inserted { packed, len });
        if !level.is_empty() {
            level.splice(0..0, self.root.take());
            while level.len() > 1 {
                level = group(level);
            }
            self.root = level.pop();
        }
        while let Some([only]) = self.root.as_ref().map(Subtree::children) {
            self.root = Some(only.clone());
        }
        self.root.take_if(|root| root.len == 0);
        Some(())
    }
}

/// Splices a subtree, which may become empty. Returns the subtrees that follow it if it had to be split.
fn splice(
    subtree: &mut Subtree,
    format: Format,
    ranks: Range<usize>,
    inserted: Inserted<'_>,
) -> Vec<Subtree> {
    let Node::Inner(children) = &mut subtree.node else {
        return splice_leaf(subtree, format, ranks, inserted);
    };
    let children = Arc::make_mut(children);
    let (index, start) = child_at(children, ranks.start);
    let (bytes, removed) = (children[index].bytes, children[index].len - start);
    let removed = removed.min(ranks.len());
    let split = splice(
        &mut children[index],
        format,
        start..start + removed,
        inserted,
    );
    if removed == ranks.len() && split.is_empty() && !is_sparse(&children[index], format) {
        subtree.len = subtree.len + inserted.len - removed;
        subtree.bytes = subtree.bytes + children[index].bytes - bytes;
        subtree.prefix = children[0].prefix;
        return split;
    }
    let (mut left, mut end) = (ranks.len() - removed, index + 1);
    while children.get(end).is_some_and(|next| next.len <= left) {
        (left, end) = (left - children[end].len, end + 1);
    }
    if left > 0 {
        splice(&mut children[end], format, 0..left, Inserted::default());
    }
    let changed = index..index + split.len() + 2;
    children.splice(index + 1..end, split);
    for index in changed.rev() {
        tidy(children, index, format);
    }
    let mut parts = group(std::mem::take(children));
    *subtree = parts.remove(0);
    parts
}

fn splice_leaf(
    subtree: &mut Subtree,
    format: Format,
    ranks: Range<usize>,
    inserted: Inserted<'_>,
) -> Vec<Subtree> {
    let packed = subtree.packed();
    let start = match ranks.start == subtree.len {
        true => packed.len(),
        false => format.offset(packed, ranks.start),
    };
    let end = start + format.offset(&packed[start..], ranks.len());
    let (inserted_end, old_bytes) = (start + inserted.packed.len(), packed.len());
    let bytes = inserted_end + old_bytes - end;
    let len = subtree.len + inserted.len - ranks.len();
    let fits = |capacity: usize| (bytes..=bytes + UNUSED_BYTES_MAX).contains(&capacity);
    let is_one_leaf = bytes <= leaf_bytes_max(format) || len == 1;
    if is_one_leaf
        && let Node::Leaf(shared) = &mut subtree.node
        && let Some(own) = Arc::get_mut(shared).filter(|it| fits(it.len()))
    {
        own.copy_within(end..old_bytes, inserted_end);
        own[start..inserted_end].copy_from_slice(inserted.packed);
        (subtree.len, subtree.bytes) = (len, bytes);
        subtree.prefix = prefix_of(subtree.first(format));
        return Vec::new();
    }
    let packed = subtree.packed();
    let parts = [&packed[..start], inserted.packed, &packed[end..]];
    if is_one_leaf {
        *subtree = leaf(format, &parts, len);
        return Vec::new();
    }
    let mut leaves = cut(format, &parts.concat());
    *subtree = leaves.remove(0);
    leaves
}

const fn leaf_bytes_max(format: Format) -> usize {
    match format {
        Format::Bytes => LEAF_BYTES_MAX * STRING_LEAF_FACTOR,
        Format::List | Format::Sorted => LEAF_BYTES_MAX,
    }
}

/// A leaf with `len` entries, which are the concatenation of `parts`.
fn leaf(format: Format, parts: &[&[u8]], len: usize) -> Subtree {
    let bytes: usize = parts.iter().map(|part| part.len()).sum();
    // Later entries use what the allocator would waste.
    let step = if bytes < 1024 { 64 } else { 256 };
    let capacity = (bytes + ARC_BYTES).next_multiple_of(step) - ARC_BYTES;
    let packed = match ZEROS.get(..capacity) {
        Some(zeros) => {
            let mut packed = Arc::from(zeros);
            let mut rest: &mut [u8] = Arc::make_mut(&mut packed);
            for part in parts {
                let (target, after) = rest.split_at_mut(part.len());
                target.copy_from_slice(part);
                rest = after;
            }
            packed
        }
        None => Arc::from(parts.concat()),
    };
    Subtree {
        prefix: prefix_of(format.split(&packed[..bytes]).unwrap_or_default().0),
        len,
        bytes,
        node: Node::Leaf(packed),
    }
}

/// Distributes packed entries evenly over as few leaves as their sizes allow.
fn cut(format: Format, mut packed: &[u8]) -> Vec<Subtree> {
    let (mut leaves, bytes_max) = (Vec::new(), leaf_bytes_max(format));
    while !packed.is_empty() {
        let even = packed.len().div_ceil(packed.len().div_ceil(bytes_max));
        let (mut len, mut bytes) = format.fill(packed, even);
        if bytes > bytes_max && len > 1 {
            len -= 1;
            bytes = format.offset(packed, len);
        }
        leaves.push(leaf(format, &[&packed[..bytes]], len));
        packed = &packed[bytes..];
    }
    leaves
}

fn inner(children: Vec<Subtree>) -> Subtree {
    Subtree {
        prefix: children.first().map_or(0, |first| first.prefix),
        len: children.iter().map(|it| it.len).sum(),
        bytes: children.iter().map(|it| it.bytes).sum(),
        node: Node::Inner(Arc::new(children)),
    }
}

/// Distributes subtrees evenly over as few parents as possible, but at least one.
fn group(children: Vec<Subtree>) -> Vec<Subtree> {
    let parents = children.len().div_ceil(CHILDREN_MAX);
    if parents <= 1 {
        return vec![inner(children)];
    }
    let mut children = children.into_iter();
    let parent = |left: usize| {
        let count = children.len().div_ceil(left);
        inner(children.by_ref().take(count).collect())
    };
    (1..=parents).rev().map(parent).collect()
}

/// How full a node is, and how full it may be.
#[inline]
fn fill_of(subtree: &Subtree, format: Format) -> (usize, usize) {
    match &subtree.node {
        Node::Leaf(_) => (subtree.bytes, leaf_bytes_max(format)),
        Node::Inner(children) => (children.len(), CHILDREN_MAX),
    }
}

#[inline]
fn is_sparse(subtree: &Subtree, format: Format) -> bool {
    let (fill, max) = fill_of(subtree, format);
    fill <= max / SPARSE_DIVISOR
}

/// Removes the child at `index` if it is empty. If it is sparse, merges it with a neighbour that has room.
fn tidy(children: &mut Vec<Subtree>, index: usize, format: Format) {
    let Some(child) = children.get(index).filter(|it| is_sparse(it, format)) else {
        return;
    };
    if child.len == 0 {
        children.remove(index);
        return;
    }
    let (fill, max) = fill_of(child, format);
    let has_room = |other: &usize| {
        let other = children.get(*other);
        other.is_some_and(|it| it.len > 0 && fill + fill_of(it, format).0 <= max)
    };
    let Some(other) = [index + 1, index.wrapping_sub(1)]
        .into_iter()
        .find(has_room)
    else {
        return;
    };
    let (right, left) = (children.remove(index.max(other)), index.min(other));
    let left = &mut children[left];
    *left = match left.node {
        Node::Leaf(_) => leaf(
            format,
            &[left.packed(), right.packed()],
            left.len + right.len,
        ),
        Node::Inner(_) => inner([left.children(), right.children()].concat()),
    };
}

#[cfg(test)]
impl Sequence {
    /// Checks the invariants of all nodes.
    pub(in crate::tree) fn audit(&self) {
        fn audit(subtree: &Subtree, format: Format, height: usize) {
            let (fill, max) = fill_of(subtree, format);
            assert!(subtree.len > 0 && (fill <= max || subtree.len == 1));
            assert_eq!(subtree.height(), height);
            assert_eq!(subtree.prefix, prefix_of(subtree.first(format)));
            let children = subtree.children();
            if height == 0 {
                return assert_eq!(format.count(subtree.packed()), Some(subtree.len));
            }
            let expected = inner(children.to_vec());
            assert_eq!((subtree.len, subtree.bytes), (expected.len, expected.bytes));
            children.iter().for_each(|it| audit(it, format, height - 1));
        }
        if let Some(root) = &self.root {
            audit(root, self.format, root.height());
        }
    }
}
