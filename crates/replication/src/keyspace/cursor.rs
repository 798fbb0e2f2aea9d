//! Cursors of scans, as clients see them: the position where the next page starts, as a number below 2^53. A *position*
//! has a key's slot in its highest 16 bits, and a part of the key's hash in the other 48.
//!
//! JavaScript represents numbers as floats, which are exact up to 2^53. Positions have up to 64 bits, so a cursor
//! contains only the highest [`POSITION_BITS`] bits of its position. The next page therefore starts up to
//! 2^[`DROPPED_BITS`] positions early, and may repeat a key.
//!
//! Older nodes, which support at most version 4 of the protocol between nodes, return the position itself as the
//! cursor. Such a *legacy* cursor is usually 2^53 or more, and so cannot be mistaken for an encoded cursor. In the
//! first 32 slots, however, positions are below 2^53. To distinguish the two formats there, encoded cursors end in the
//! bits [`MARK`]. One in 8192 positions also ends in these bits, and [`encode_legacy`] avoids those positions.

const POSITION_BITS: u32 = 40;
const DROPPED_BITS: u32 = u64::BITS - POSITION_BITS;
const MARK_BITS: u32 = 13;
/// Last bits of an encoded cursor. The first position of a slot has zeros there, so it never looks like an encoded
/// cursor.
const MARK: u64 = 0x0ace;
/// All encoded cursors are below this value, 2^53.
const CURSOR_LIMIT: u64 = 1 << (POSITION_BITS + MARK_BITS);

/// The encoded cursor of a position. The lowest `DROPPED_BITS` bits of the position are lost.
pub(super) const fn encode(position: u64) -> u64 {
    (position >> DROPPED_BITS) << MARK_BITS | MARK
}

/// The cursor of a position while some member supports only protocol version 4 or older. This is the position itself.
/// If the position looks like an encoded cursor, the position before it is returned instead.
pub(super) const fn encode_legacy(position: u64) -> u64 {
    if is_marked(position) {
        position - 1
    } else {
        position
    }
}

/// Converts an encoded or a legacy cursor to its position.
pub(super) const fn decode(cursor: u64) -> u64 {
    if is_marked(cursor) {
        (cursor >> MARK_BITS) << DROPPED_BITS
    } else {
        cursor
    }
}

const fn is_marked(cursor: u64) -> bool {
    cursor < CURSOR_LIMIT && cursor % (1 << MARK_BITS) == MARK
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn cursors_are_exact_as_floats() {
        assert_eq!(CURSOR_LIMIT, 1 << f64::MANTISSA_DIGITS);
        assert!(encode(u64::MAX) < CURSOR_LIMIT);
    }

    #[test]
    fn cursors_of_older_nodes_are_used_unchanged() {
        let slot = 1 << 48;
        for position in [
            0,
            1,
            slot,
            31 * slot,
            CURSOR_LIMIT,
            CURSOR_LIMIT + MARK,
            u64::MAX,
        ] {
            assert_eq!(
                (decode(position), encode_legacy(position)),
                (position, position)
            );
        }
        assert_eq!(decode(encode_legacy(slot + MARK)), slot + MARK - 1);
    }

    proptest! {
        #[test]
        fn the_next_page_starts_at_most_slightly_early(position: u64) {
            let begin = decode(encode(position));
            prop_assert!(begin <= position && position - begin < 1 << DROPPED_BITS);
            let begin = decode(encode_legacy(position));
            prop_assert!(begin <= position && position - begin <= 1);
        }
    }
}
