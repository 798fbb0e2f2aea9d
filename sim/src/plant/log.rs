//! Bugs that change what a node reads from its log. `docs/internals/wal.md` has the format.

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Offset of the length of a segment's header, and size of a checksum, in bytes.
const HEADER_LENGTH_OFFSET: usize = 10;
const CHECKSUM_BYTES: usize = 8;
const FRAME_HEADER_BYTES: usize = 24;
/// An item begins with its kind and its length.
const ITEM_HEADER_BYTES: usize = 5;
/// The kind of an item with changes of a tree, and the first byte of its body if they apply to a snapshot.
const CHANGES_OF_SNAPSHOT: (u8, u8) = (17, 2);
/// Offset of the key in the body of such an item.
const KEY_OFFSET: usize = 38;
/// A kind of item that readers skip.
const SKIPPED: u8 = u8::MAX;

fn length_at(bytes: &[u8], offset: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*bytes.get(offset..)?.first_chunk()?) as usize)
}

/// Removes the changes since the snapshot from all items that install one. Stops at the first incomplete frame.
pub(crate) fn omit_changes_since_snapshots(name: &str, segment: &mut [u8]) -> Option<()> {
    let start = u64::from_str_radix(name.strip_suffix(".wal")?, 16).ok()?;
    let header_bytes = length_at(segment, HEADER_LENGTH_OFFSET)?;
    let mut offset = HEADER_LENGTH_OFFSET + size_of::<u32>() + header_bytes + CHECKSUM_BYTES;
    loop {
        let length = length_at(segment, offset)?;
        let frame = segment.get_mut(offset..offset + FRAME_HEADER_BYTES + length)?;
        let (header, items) = frame.split_at_mut(FRAME_HEADER_BYTES);
        omit_changes(items)?;
        let synced = u64::from_le_bytes(*header[8..].first_chunk()?);
        let fields = (length as u128) << 64 | u128::from(synced);
        let seed = xxh3_64_with_seed(&fields.to_le_bytes(), start + offset as u64);
        header[16..].copy_from_slice(&xxh3_64_with_seed(items, seed).to_le_bytes());
        offset += frame.len();
    }
}

/// Turns the splices of an item into an item of their own, which readers skip. The frame thus keeps its length.
fn omit_changes(mut items: &mut [u8]) -> Option<()> {
    while !items.is_empty() {
        let item = items.split_off_mut(..ITEM_HEADER_BYTES + length_at(items, 1)?)?;
        let (header, body) = item.split_at_mut(ITEM_HEADER_BYTES);
        if (header[0], body.first().copied().unwrap_or_default()) != CHANGES_OF_SNAPSHOT {
            continue;
        }
        // The kind of the tree follows the key.
        let kept = KEY_OFFSET + size_of::<u32>() + length_at(body, KEY_OFFSET)? + 1;
        if let Some(skipped) = body.len().checked_sub(kept + ITEM_HEADER_BYTES) {
            header[1..].copy_from_slice(&(kept as u32).to_le_bytes());
            body[kept] = SKIPPED;
            body[kept + 1..][..4].copy_from_slice(&(skipped as u32).to_le_bytes());
        }
    }
    Some(())
}
