//! Reads the patches of format version 1. A patch is a list of parts. Each part has three varints and some bytes:
//!
//! ```text
//! number of new bytes | new bytes | start in the base | number of bytes to copy from there
//! ```

use std::ops::Range;

use prost::encoding::decode_varint;

/// Applies encoded parts to `before`. Returns `None` unless the parts copy from ascending positions. This rule ensures
/// that the result is at most as large as both inputs together.
pub(super) fn patched(before: &[u8], mut parts: &[u8]) -> Option<Vec<u8>> {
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
