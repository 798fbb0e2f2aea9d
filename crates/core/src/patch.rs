//! Patches: the difference between two values of a key.
//!
//! An update of a large value sends a patch to the other owners, which apply it to their copy of the previous value,
//! the *base*. A version identifies exactly one value, so an owner that holds the version of the base reconstructs
//! exactly the coordinator's new value.
//!
//! A patch is a list of parts. Each part has three varints and some bytes:
//!
//! ```text
//! number of new bytes | new bytes | start in the base | number of bytes to copy from there
//! ```
//!
//! The search for differences assumes that values change in a few places and keep their order, as packed collections
//! and appended strings do. For such values, the search takes about as long as a comparison of the two values.

use std::ops::Range;

use bytes::{BufMut as _, Bytes};
use memchr::memmem;
use prost::encoding::{decode_varint, encode_varint};

use crate::{
    store::{Body, Record, Value},
    version::Version,
};

/// Length of an *anchor*: a piece of the new value that is searched for in the old one, to find where the two match
/// again after a difference.
const ANCHOR_BYTES: usize = 16;
/// Distance in bytes from a difference to the first anchor that is tried. If the old value does not contain the anchor,
/// the distance is multiplied by `REACH_GROWTH` for the next attempt.
const REACH_BYTES_MIN: usize = 32;
const REACH_GROWTH: usize = 4;
/// Maximum number of parts. If a patch reaches this number, its last part contains the rest of the value as new bytes.
const PARTS_MAX: usize = 256;
/// Number of bytes that are compared at a time.
const BLOCK_BYTES: usize = 256;

/// How a value differs from an earlier one.
#[derive(Clone, PartialEq, Eq)]
pub struct Patch {
    /// The version of the earlier value.
    pub base: Version,
    /// The encoded parts.
    pub instructions: Bytes,
}

impl Patch {
    /// Computes the patch that turns the value of `base` into the value of `new`. Returns `None` if the patch would be
    /// larger than half the new value.
    #[must_use]
    pub fn between(base: &Record, new: &Record) -> Option<Self> {
        let (Body::Value(before), Body::Value(after)) = (&base.body, &new.body) else {
            return None;
        };
        Some(Self {
            base: base.version,
            instructions: difference(&before.bytes, &after.bytes)?.into(),
        })
    }

    /// Applies the patch to the value of `base`, and returns the record `new` with the resulting value. Returns `None`
    /// if `base` is not the version that the patch was computed from, or if the patch is malformed.
    #[must_use]
    pub fn apply(&self, base: &Record, new: &Record) -> Option<Record> {
        let (Body::Value(before), Body::Value(Value { form, .. })) = (&base.body, &new.body) else {
            return None;
        };
        if base.version != self.base {
            return None;
        }
        let value = Value {
            bytes: patched(&before.bytes, &self.instructions)?.into(),
            form: *form,
        };
        Some(Record {
            body: Body::Value(value),
            ..*new
        })
    }
}

/// Shows only the size, because values may be personal data and must not appear in logs.
impl std::fmt::Debug for Patch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Patch({:?}, {} bytes)",
            self.base,
            self.instructions.len()
        )
    }
}

/// The encoded parts. `None` if they would have more than half the size of `after`.
pub fn difference(before: &[u8], after: &[u8]) -> Option<Vec<u8>> {
    let mut parts = Vec::new();
    // The parts so far cover `before` up to `read`, and `after` up to `written`.
    let (mut read, mut written) = (0, 0);
    for part in 1..=PARTS_MAX {
        let (old, new) = (&before[read..], &after[written..]);
        let next = match part {
            1 => Some((0, 0)),
            PARTS_MAX => None,
            _ => next_match(old, new),
        };
        let (skipped, added) = next.unwrap_or((old.len(), new.len()));
        if parts.len() + added > after.len() / 2 {
            return None;
        }
        let copied = common_prefix(&old[skipped..], &new[added..]);
        encode_varint(added as u64, &mut parts);
        parts.put_slice(&new[..added]);
        encode_varint((read + skipped) as u64, &mut parts);
        encode_varint(copied as u64, &mut parts);
        (read, written) = (read + skipped + copied, written + added + copied);
        if written == after.len() {
            break;
        }
    }
    (parts.len() <= after.len() / 2).then_some(parts)
}

/// The positions in `old` and in `new` at which the next run of equal bytes starts. `None` if no anchor is found.
fn next_match(old: &[u8], new: &[u8]) -> Option<(usize, usize)> {
    let last_anchor = new.len().checked_sub(ANCHOR_BYTES)?;
    let mut reach = REACH_BYTES_MIN;
    loop {
        let in_new = reach.min(last_anchor);
        let searched = &old[..old.len().min(2 * reach + ANCHOR_BYTES)];
        if let Some(in_old) = memmem::find(searched, &new[in_new..][..ANCHOR_BYTES]) {
            let earlier = old[..in_old].iter().rev().zip(new[..in_new].iter().rev());
            let equal = earlier.take_while(|(old, new)| old == new).count();
            return Some((in_old - equal, in_new - equal));
        }
        if in_new == last_anchor && searched.len() == old.len() {
            return None;
        }
        reach *= REACH_GROWTH;
    }
}

/// The number of equal bytes at the start.
fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    let blocks = one
        .chunks_exact(BLOCK_BYTES)
        .zip(other.chunks_exact(BLOCK_BYTES));
    let start = BLOCK_BYTES * blocks.take_while(|(one, other)| one == other).count();
    let rest = one[start..].iter().zip(&other[start..]);
    start + rest.take_while(|(one, other)| one == other).count()
}

/// Applies encoded parts to `before`. Returns `None` unless the parts copy from ascending positions. This rule ensures
/// that the result is at most as large as both inputs together.
pub fn patched(before: &[u8], mut parts: &[u8]) -> Option<Vec<u8>> {
    let mut after = Vec::with_capacity(before.len() + parts.len());
    let mut read = 0;
    while !parts.is_empty() {
        let (added, copied) = next_part(&mut parts)?;
        if copied.start < read {
            return None;
        }
        read = copied.end;
        after.extend_from_slice(added);
        after.extend_from_slice(before.get(copied)?);
    }
    Some(after)
}

/// Decodes a part: its new bytes, and the range of the base that follows them.
fn next_part<'a>(parts: &mut &'a [u8]) -> Option<(&'a [u8], Range<usize>)> {
    let number = |parts: &mut &[u8]| usize::try_from(decode_varint(parts).ok()?).ok();
    let length = number(parts)?;
    let added = parts.split_off(..length)?;
    let start = number(parts)?;
    Some((added, start..start.checked_add(number(parts)?)?))
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;
    use crate::{
        collections::{Hash, Set},
        store::Form,
        version::Stamp,
    };

    fn record(millis: u64, bytes: impl Into<Bytes>) -> Record {
        Record {
            version: Version::new(Stamp::new(millis, 0), 1),
            expires_at: Some(millis + 9),
            body: Body::Value(Value {
                bytes: bytes.into(),
                form: Form::Bytes,
            }),
        }
    }

    /// Returns the size of the patch from `before` to `after`. Asserts that applying the patch yields `after`.
    fn patch_bytes(before: Bytes, after: Bytes) -> Option<usize> {
        let (base, new) = (record(1, before), record(2, after));
        let patch = Patch::between(&base, &new)?;
        assert_eq!(patch.apply(&base, &record(2, "")), Some(new));
        Some(patch.instructions.len())
    }

    #[test]
    fn small_changes_of_large_collections_have_small_patches() {
        let (mut set, mut hash) = (Set::default(), Hash::default());
        for number in 0..10_000 {
            set.insert(format!("member:{number}").as_bytes());
            hash.insert(format!("field:{number}").as_bytes(), b"value");
        }
        let (before_set, before_hash) = (set.clone().into_value(), hash.clone().into_value());
        set.insert(b"member:5000 and a half");
        hash.insert(b"field:5000", b"other");
        hash.insert(b"field:5000 and a half", b"value");
        for (before, after) in [
            (before_set, set.into_value()),
            (before_hash, hash.into_value()),
        ] {
            let bytes = patch_bytes(before, after).unwrap();
            assert!(bytes < 200, "{bytes}");
        }
    }

    #[test]
    fn unrelated_values_have_no_patch() {
        assert_eq!(
            patch_bytes(vec![1; 9000].into(), vec![2; 9000].into()),
            None
        );
    }

    #[test]
    fn a_patch_applies_only_to_its_base() {
        let base = record(1, vec![1; 9000]);
        let patch = Patch::between(&base, &record(3, vec![1; 9001])).unwrap();
        assert_eq!(patch.apply(&record(2, vec![1; 9000]), &record(3, "")), None);
    }

    proptest! {
        #[test]
        fn a_patch_creates_the_edited_value(
            before in vec(0..4u8, 4000),
            edits in vec((0..3000usize, 0..100usize, vec(any::<u8>(), 0..100)), 0..5),
        ) {
            // More edits can hide all anchors that the search tries. The node then sends the whole value.
            let needs_patch = edits.len() <= 2;
            let mut after = before.clone();
            for (start, removed, added) in edits {
                after.splice(start..start + removed, added);
            }
            let bytes = patch_bytes(before.into(), after.into());
            prop_assert!(bytes.is_some() || !needs_patch);
        }

        #[test]
        fn malformed_parts_cannot_multiply_a_value(parts in vec(0..20u8, 0..60)) {
            let after = patched(&[7; 16], &parts);
            prop_assert!(after.is_none_or(|after| after.len() <= 16 + parts.len()));
        }
    }
}
