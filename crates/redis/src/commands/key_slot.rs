//! The hash slots of Redis Cluster. Only clients use them: they are unrelated to the slots by which nodes place keys.

/// Number of hash slots.
pub const SLOTS: u16 = 16_384;

/// The hash slot of a key. If the key has a hash tag, only the tag is hashed.
pub fn key_slot(key: &[u8]) -> u16 {
    crc16(hash_tag(key).unwrap_or(key)) % SLOTS
}

/// The bytes between the first `{` and the next `}`, unless there are none.
fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    let rest = &key[key.iter().position(|byte| *byte == b'{')? + 1..];
    let tag = &rest[..rest.iter().position(|byte| *byte == b'}')?];
    (!tag.is_empty()).then_some(tag)
}

/// CRC-16/XMODEM.
fn crc16(bytes: &[u8]) -> u16 {
    const POLYNOMIAL: u16 = 0x1021;
    bytes.iter().fold(0, |crc, byte| {
        (0..8).fold(crc ^ (u16::from(*byte) << 8), |crc, _| {
            (crc << 1) ^ ((crc >> 15) * POLYNOMIAL)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_those_of_redis() {
        assert_eq!(crc16(b"123456789"), 0x31c3);
        assert_eq!(key_slot(b"foo"), 12182);
        assert_eq!(key_slot(b""), 0);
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
            let expected = crc16(hashed.as_bytes()) % SLOTS;
            assert_eq!(key_slot(key.as_bytes()), expected, "{key}");
        }
    }
}
