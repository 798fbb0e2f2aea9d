//! Values. A small value is one *flat* byte string. A large one is a [`Tree`], whose versions share memory.

use std::{fmt, ops::Range};

use bytes::Bytes;

pub use crate::retention::{Class, Retention};
use crate::tree::{Format, Sequence, Tree, TreeKind};

/// A string with more bytes is always a tree, because no message carries it in one piece.
pub const FLAT_BYTES_MAX: usize = 1 << 20;
/// A long string is added to its tree in steps of this many bytes.
pub const STEP_BYTES: usize = 256 << 10;

#[derive(Clone, Eq)]
pub enum Value {
    /// A string, or a packed collection (see `collections`).
    Flat {
        bytes: Bytes,
        /// Which arm of the request carried the bytes, so that a read can answer in the same one.
        form: Form,
        retention: Retention,
    },
    Tree(Tree),
}

/// Compares only what clients can read, and so ignores the [`Retention`].
impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.form() == other.form() && self.flat() == other.flat() && self.tree() == other.tree()
    }
}

/// The arm of a request that carried a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Form {
    /// Valid UTF-8, given as `value`.
    Text,
    /// Any bytes, given as `value_bytes`.
    Bytes,
}

impl Form {
    /// [`Form::Text`] for valid UTF-8.
    #[inline]
    pub const fn of(bytes: &[u8]) -> Self {
        match str::from_utf8(bytes) {
            Ok(_) => Self::Text,
            Err(_) => Self::Bytes,
        }
    }

    /// The form of a string that consists of two parts with these forms.
    #[must_use]
    pub const fn and(self, other: Self) -> Self {
        match self {
            Self::Text => other,
            Self::Bytes => Self::Bytes,
        }
    }

    pub const fn tree_kind(self) -> TreeKind {
        match self {
            Self::Text => TreeKind::Text,
            Self::Bytes => TreeKind::Bytes,
        }
    }
}

impl Value {
    pub const EMPTY: Self = Self::of_flat(Bytes::new(), Form::Text);

    /// A flat value, whatever its length.
    #[inline]
    pub const fn of_flat(bytes: Bytes, form: Form) -> Self {
        Self::Flat {
            bytes,
            form,
            retention: Retention::ORDINARY,
        }
    }

    #[inline]
    pub const fn retention(&self) -> Retention {
        match self {
            Self::Flat { retention, .. } => *retention,
            Self::Tree(tree) => tree.1,
        }
    }

    #[inline]
    pub const fn retention_mut(&mut self) -> &mut Retention {
        match self {
            Self::Flat { retention, .. } => retention,
            Self::Tree(tree) => &mut tree.1,
        }
    }

    #[inline]
    #[must_use]
    pub const fn with_retention(mut self, retention: Retention) -> Self {
        *self.retention_mut() = retention;
        self
    }

    #[inline]
    pub const fn class(&self) -> Class {
        self.retention().class
    }

    /// The same contents with this class. The result may not use the reserve.
    #[inline]
    #[must_use]
    pub const fn with_class(self, class: Class) -> Self {
        self.with_retention(Retention::of(class))
    }

    /// A string of any length.
    #[inline]
    pub fn string(bytes: Bytes, form: Form) -> Self {
        match bytes.len() {
            ..=FLAT_BYTES_MAX => Self::of_flat(bytes, form),
            _ => Self::Tree(tree_of(&bytes, form)),
        }
    }

    /// The size in bytes that limits apply to. For a collection, it is about the size of its packed form, however the
    /// collection is stored.
    #[inline]
    pub fn size(&self) -> usize {
        match self {
            Self::Flat { bytes, .. } => bytes.len(),
            Self::Tree(tree) => size_of_tree(tree),
        }
    }

    /// What the value counts towards the memory limit, in bytes.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        match self {
            Self::Flat { bytes, .. } => bytes.len(),
            Self::Tree(tree) => tree.memory_bytes(),
        }
    }

    #[inline]
    pub fn form(&self) -> Form {
        match self {
            Self::Flat { form, .. } => *form,
            Self::Tree(tree) if tree.kind() == TreeKind::Text => Form::Text,
            Self::Tree(_) => Form::Bytes,
        }
    }

    #[inline]
    pub const fn flat(&self) -> Option<&Bytes> {
        match self {
            Self::Flat { bytes, .. } => Some(bytes),
            Self::Tree(_) => None,
        }
    }

    #[inline]
    pub const fn tree(&self) -> Option<&Tree> {
        match self {
            Self::Flat { .. } => None,
            Self::Tree(tree) => Some(tree),
        }
    }

    #[inline]
    pub fn is_intent(&self) -> bool {
        self.tree().is_some_and(Tree::is_intent)
    }

    /// The bytes of a string at these offsets, as far as it has them. Copies them if the string is a tree.
    pub fn slice(&self, offsets: Range<usize>) -> Bytes {
        let end = offsets.end.min(self.size());
        let offsets = offsets.start.min(end)..end;
        match self {
            Self::Flat { bytes, .. } => bytes.slice(offsets),
            Self::Tree(tree) => {
                let mut bytes = Vec::with_capacity(offsets.len());
                tree.sequences()[0].read(offsets, usize::MAX, &mut bytes);
                bytes.into()
            }
        }
    }

    /// Overwrites a part of a string. Fills the string up with zero bytes if it ends before `offset`. The result is a
    /// tree if it has more than `flat_bytes_max` bytes. `form` is the form of `part`.
    #[must_use]
    pub fn overwritten(
        &self,
        offset: usize,
        part: &[u8],
        form: Form,
        flat_bytes_max: usize,
    ) -> Self {
        let (len, end) = (self.size(), offset + part.len());
        let replaced = Form::of(&self.slice(offset..end));
        let form = self.form().and(replaced).and(form);
        let mut tree = match self {
            Self::Flat { bytes, .. } if len.max(end) <= flat_bytes_max.min(FLAT_BYTES_MAX) => {
                let mut changed = Vec::with_capacity(len.max(end));
                changed.extend_from_slice(bytes);
                changed.resize(len.max(end), 0);
                changed[offset..end].copy_from_slice(part);
                let bytes = changed.into();
                return Self::of_flat(bytes, form);
            }
            Self::Flat { bytes, .. } => tree_of(bytes, form),
            Self::Tree(tree) => tree.clone(),
        };
        debug_assert_eq!(tree.kind().format(), Format::Bytes);
        tree.set_kind(form.tree_kind());
        let zeros = vec![0; offset.saturating_sub(len).min(STEP_BYTES)];
        for start in (len..offset).step_by(STEP_BYTES) {
            tree.append(0, &zeros[..STEP_BYTES.min(offset - start)]);
        }
        for (step, start) in part.chunks(STEP_BYTES).zip((offset..).step_by(STEP_BYTES)) {
            tree.splice(0, start..(start + step.len()).min(len).max(start), step);
        }
        Self::Tree(tree)
    }
}

/// A string as a tree, whatever its length.
pub fn tree_of(bytes: &[u8], form: Form) -> Tree {
    let mut tree = Tree::new(form.tree_kind());
    for step in bytes.chunks(STEP_BYTES) {
        tree.append(0, step);
    }
    tree
}

/// See [`Value::size`].
pub fn size_of_tree(tree: &Tree) -> usize {
    // The bytes per entry that the packed form has and a sequence lacks, and the reverse.
    let packed = |sequence: &Sequence, more: usize, less: usize| {
        (sequence.bytes() + sequence.len() * more).saturating_sub(sequence.len() * less)
    };
    let [first, second, intent] = tree.sequences();
    intent.bytes()
        + match tree.kind() {
            TreeKind::Text | TreeKind::Bytes => first.bytes(),
            TreeKind::List => packed(first, 8, 1),
            TreeKind::Set => packed(first, 8, 10),
            TreeKind::Hash => packed(first, 16, 11),
            TreeKind::SortedSet => packed(second, 12, 1),
            TreeKind::Stream | TreeKind::ExpiringHash => first.bytes() + second.bytes(),
        }
}

/// Shows the length only: values may be personal data and never reach a log.
impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flat { bytes, form, .. } => write!(f, "{form:?}({} bytes)", bytes.len()),
            Self::Tree(tree) => tree.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn a_string_behaves_like_a_vector(
            writes in vec((0..900usize, "[aé]{0,300}", any::<bool>()), 1..8),
            flat_bytes_max in 0..1500usize,
        ) {
            let (mut value, mut model) = (Value::EMPTY, Vec::new());
            for (offset, part, is_append) in writes {
                let (offset, part) = (if is_append { model.len() } else { offset }, part.as_bytes());
                value = value.overwritten(offset, part, Form::Text, flat_bytes_max);
                model.resize(model.len().max(offset + part.len()), 0);
                model[offset..][..part.len()].copy_from_slice(part);
                prop_assert_eq!(value.tree().is_some(), model.len() > flat_bytes_max);
                prop_assert_eq!(value.slice(0..usize::MAX), &model);
                prop_assert!(value.form() == Form::Bytes || Form::of(&model) == Form::Text);
            }
        }
    }
}
