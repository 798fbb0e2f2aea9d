//! Patches: the difference between two values of a key.
//!
//! An update of a large value sends a patch to the other owners, which apply it to their copy of the previous value,
//! the *base*. A version identifies exactly one value, so an owner that holds the version of the base reconstructs
//! exactly the coordinator's new value.
//!
//! A *delta* does the same for a flat value. It has the lengths of the prefix and the suffix that both values share, each in
//! four bytes, and then the bytes between them.

use bytes::{Buf as _, BufMut as _, Bytes};
use shard_cache_membership::identity::NodeId;

use crate::{
    tree::{Format, Tree, changes_to_intent},
    value::{FLAT_BYTES_MAX, Value, tree_of},
    version::Version,
};

/// A shorter value is always sent whole. In bytes.
pub const DELTA_VALUE_BYTES_MIN: usize = 256;

/// What a write carries instead of its value. The record of a received write then has an empty value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Substitute {
    /// If the owner lacks the base, the transport sends the write again with a reference.
    Patch(Patch),
    /// A patch whose result the sender does not have. The write fails if the owner lacks the base.
    BarePatch(Patch),
    /// The owner can fetch the value from this node. The transport repeats the write until the owner has the value.
    Reference(NodeId),
    /// A [delta](crate::patch). If the owner lacks the base, the transport sends the write again with the value. An empty
    /// delta of an intent stands for its new value.
    Delta(Patch),
}

impl Substitute {
    /// The size of the changes in bytes.
    #[must_use]
    pub const fn payload_bytes(&self) -> usize {
        match self {
            Self::Patch(patch) | Self::BarePatch(patch) | Self::Delta(patch) => patch.changes.len(),
            Self::Reference(_) => 0,
        }
    }
}

/// How a value differs from an earlier one.
#[derive(Clone, PartialEq, Eq)]
pub struct Patch {
    /// The version of the earlier value.
    pub base: Version,
    /// The encoded splices of a tree (see [`crate::tree`]). Empty if the value is the same, as after a change of its
    /// expiry.
    pub changes: Bytes,
}

impl Patch {
    /// Computes the patch that turns the value `base` into `new`. Returns `None` if there is none that fits into a
    /// message and is smaller than `new`.
    #[must_use]
    pub fn between((version, base): (Version, &Value), new: &Value) -> Option<Self> {
        Some(Self {
            base: version,
            changes: changes_between(base, new, FLAT_BYTES_MAX)?.into(),
        })
    }
}

/// The changes that turn `base` into `new`. `None` if they would exceed `bytes_max` or the size of `new`.
pub fn changes_between(base: &Value, new: &Value, bytes_max: usize) -> Option<Vec<u8>> {
    match (base, new) {
        (Value::Tree(base), Value::Tree(new)) => new.difference(base, bytes_max.min(new.bytes())),
        (Value::Flat { bytes, .. }, Value::Tree(new)) => changes_from_flat(bytes, new, bytes_max),
        _ => (base == new).then(Vec::new),
    }
}

/// The changes that turn a flat value into an intent that has it as its old value. `None` for any other tree.
fn changes_from_flat(base: &[u8], new: &Tree, bytes_max: usize) -> Option<Vec<u8>> {
    let [old, _, intent] = new.sequences();
    if !(1..bytes_max).contains(&intent.bytes()) || old.format() != Format::Bytes {
        return None;
    }
    let rest = (old.pieces(0..old.len())).try_fold(base, |rest, piece| rest.strip_prefix(piece))?;
    let packed = Vec::from_iter(intent.pieces(0..intent.len())).concat();
    rest.is_empty()
        .then(|| changes_to_intent(new.kind(), &packed))
}

/// Applies changes to their base. Returns `None` if they are malformed or do not fit.
pub fn patched(base: Value, changes: &[u8]) -> Option<Value> {
    match base {
        base if changes.is_empty() => Some(base),
        Value::Tree(base) => Tree::patched(Some(base), changes).map(Value::Tree),
        Value::Flat { bytes, form, .. } => Tree::patched(Some(tree_of(&bytes, form)), changes)
            .filter(Tree::is_intent)
            .map(Value::Tree),
    }
}

/// The delta between two flat values. `None` if it would save less than a quarter of `new`.
pub fn delta_between(base: &Value, new: &Value) -> Option<Bytes> {
    let (old, bytes) = (base.flat()?, new.flat()?);
    if bytes.len() < DELTA_VALUE_BYTES_MIN || base.form() != new.form() {
        return None;
    }
    let prefix = shared_bytes(old.chunks(16).zip(bytes.chunks(16)), |a, b| {
        a.iter().zip(b).take_while(|it| it.0 == it.1).count()
    });
    let (old, rest) = (&old[prefix..], &bytes[prefix..]);
    let suffix = shared_bytes(old.rchunks(16).zip(rest.rchunks(16)), |a, b| {
        a.iter()
            .rev()
            .zip(b.iter().rev())
            .take_while(|it| it.0 == it.1)
            .count()
    });
    (prefix + suffix >= bytes.len() / 4).then(|| {
        let middle = &rest[..rest.len() - suffix];
        let mut delta = Vec::with_capacity(8 + middle.len());
        delta.put_u32_le(prefix as u32);
        delta.put_u32_le(suffix as u32);
        delta.extend_from_slice(middle);
        delta.into()
    })
}

/// The number of bytes before the first difference. `within` counts them in the first pair of chunks that differ.
fn shared_bytes<'a>(
    chunks: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    within: impl Fn(&[u8], &[u8]) -> usize,
) -> usize {
    let mut shared = 0;
    for (one, other) in chunks {
        if one != other {
            return shared + within(one, other);
        }
        shared += one.len();
    }
    shared
}

/// Applies a delta to its base. Returns `None` if it is malformed or does not fit.
pub fn with_delta(base: &Value, mut delta: &[u8]) -> Option<Value> {
    let (prefix, suffix) = (
        delta.try_get_u32_le().ok()? as usize,
        delta.try_get_u32_le().ok()? as usize,
    );
    let (head, rest) = base.flat()?.split_at_checked(prefix)?;
    let tail = &rest[rest.len().checked_sub(suffix)?..];
    Some(Value::of_flat(
        [head, delta, tail].concat().into(),
        base.form(),
    ))
}

/// Shows only the size, because values may be personal data and must not appear in logs.
impl std::fmt::Debug for Patch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Patch({:?}, {} bytes)", self.base, self.changes.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::Form;

    fn flat(bytes: &'static str) -> Value {
        Value::string(bytes.into(), Form::Text)
    }

    #[test]
    fn a_flat_value_has_a_patch_only_if_it_stays_the_same() {
        let between = |base, new| changes_between(&flat(base), &flat(new), usize::MAX);
        assert_eq!(between("same", "same"), Some(Vec::new()));
        assert_eq!(between("same", "other"), None);
        assert_eq!(patched(flat("same"), &[]), Some(flat("same")));
        assert_eq!(patched(flat("same"), &[0]), None);
    }

    #[test]
    fn a_patch_of_a_long_string_has_only_the_changed_bytes() {
        let base = Value::string(vec![b'a'; 2 << 20].into(), Form::Text);
        let new = base.overwritten(1_000_000, &[0xff], Form::Bytes, 0);
        let patch = Patch::between((Version::default(), &base), &new).expect("a patch");
        assert!(patch.changes.len() < 50, "{patch:?}");
        assert_eq!(patched(base, &patch.changes), Some(new));
    }
}
