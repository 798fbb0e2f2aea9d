//! Cursors of scans, as clients see them: the position where the next page starts, as a number below 2^53. A *position*
//! has a key's slot in its highest 16 bits, and a part of the key's hash in the other 48.
//!
//! JavaScript represents numbers as floats, which are exact up to 2^53. Positions have up to 64 bits, so a cursor
//! contains only the highest [`POSITION_BITS`] bits of its position. The next page therefore starts up to
//! 2^[`DROPPED_BITS`] positions early, and may repeat a key.

const POSITION_BITS: u32 = 40;
const DROPPED_BITS: u32 = u64::BITS - POSITION_BITS;
const MARK_BITS: u32 = 13;
/// Last bits of an encoded cursor, so that no encoded cursor is 0. Release 1.0.0 also recognises its cursors by them.
const MARK: u64 = 0x0ace;
/// All encoded cursors are below this value, 2^53.
const CURSOR_LIMIT: u64 = 1 << (POSITION_BITS + MARK_BITS);

/// The encoded cursor of a position. The lowest `DROPPED_BITS` bits of the position are lost.
pub(super) const fn encode(position: u64) -> u64 {
    (position >> DROPPED_BITS) << MARK_BITS | MARK
}

/// Converts a cursor to its position. Any other number, such as the initial 0, is itself a position.
pub(super) const fn decode(cursor: u64) -> u64 {
    if cursor < CURSOR_LIMIT && cursor % (1 << MARK_BITS) == MARK {
        (cursor >> MARK_BITS) << DROPPED_BITS
    } else {
        cursor
    }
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

    proptest! {
        #[test]
        fn the_next_page_starts_at_most_slightly_early(position: u64) {
            let begin = decode(encode(position));
            prop_assert!(begin <= position && position - begin < 1 << DROPPED_BITS);
        }
    }
}
