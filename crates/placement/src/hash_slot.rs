//! The hash slots of Redis Cluster.

/// Number of hash slots.
pub const HASH_SLOTS: u16 = 16_384;

/// The hash slot of a key's name. If the name has a hash tag, only the tag is hashed.
#[must_use]
#[inline]
pub fn hash_slot(name: &[u8]) -> u16 {
    crc16(hash_tag(name).unwrap_or(name)) % HASH_SLOTS
}

/// The bytes between the first `{` and the next `}`, unless there are none.
#[must_use]
#[inline]
pub fn hash_tag(name: &[u8]) -> Option<&[u8]> {
    let rest = &name[memchr::memchr(b'{', name)? + 1..];
    let tag = &rest[..rest.iter().position(|byte| *byte == b'}')?];
    (!tag.is_empty()).then_some(tag)
}

/// Number of bytes that [`crc16`] processes in one step.
const STEP: usize = 8;

/// `TABLES[n][byte]` is the checksum of `byte` followed by `n` zero bytes.
static TABLES: [[u16; 256]; STEP] = {
    const POLYNOMIAL: u16 = 0x1021;
    let (mut tables, mut byte) = ([[0; 256]; STEP], 0);
    while byte < 256_u16 {
        let (mut crc, mut bit) = (byte << 8, 0);
        while bit < 8 * STEP {
            crc = (crc << 1) ^ ((crc >> 15) * POLYNOMIAL);
            tables[bit / 8][byte as usize] = crc;
            bit += 1;
        }
        byte += 1;
    }
    tables
};

/// CRC-16/XMODEM by slicing. Library versions process a short key byte by byte, and a request needs its slot several times.
#[inline]
fn crc16(bytes: &[u8]) -> u16 {
    let slice = |bytes: &[u8]| {
        let pairs = bytes.iter().rev().zip(&TABLES);
        pairs.fold(0, |crc, (byte, table)| crc ^ table[usize::from(*byte)])
    };
    let (head, steps) = bytes.as_rchunks::<STEP>();
    steps.iter().fold(slice(head), |crc, step| {
        let (mut step, [high, low]) = (*step, crc.to_be_bytes());
        step[0] ^= high;
        step[1] ^= low;
        slice(&step)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_those_of_redis() {
        assert_eq!(crc16(b"123456789"), 0x31c3);
        assert_eq!(hash_slot(b"foo"), 12182);
        assert_eq!(hash_slot(b""), 0);
    }

    #[test]
    fn slicing_equals_the_bitwise_checksum_at_every_length() {
        let bytes = Vec::from_iter((0..=u8::MAX).map(|it| it.wrapping_mul(167).wrapping_add(13)));
        let mut expected = 0_u16;
        for (length, byte) in bytes.iter().enumerate() {
            assert_eq!(crc16(&bytes[..length]), expected, "{length} bytes");
            expected = (0..8).fold(expected ^ (u16::from(*byte) << 8), |crc, _| {
                (crc << 1) ^ ((crc >> 15) * 0x1021)
            });
        }
    }

    #[test]
    fn only_the_first_tag_counts_and_only_if_it_is_not_empty() {
        for (key, hashed) in [
            ("{user}.name", "user"),
            ("a{b}{c}", "b"),
            ("a{{b}}", "{b"),
            ("a{}{b}", "a{}{b}"),
            ("a}b{", "a}b{"),
        ] {
            let expected = crc16(hashed.as_bytes()) % HASH_SLOTS;
            assert_eq!(hash_slot(key.as_bytes()), expected, "{key}");
        }
    }
}
