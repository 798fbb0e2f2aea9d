//! Cryptographically secure random bytes, and hexadecimal encoding.

use std::fmt::Write as _;

use ring::rand::{SecureRandom as _, SystemRandom};

/// Random bytes from the operating system. `None` if its generator fails.
pub(super) fn random<const COUNT: usize>() -> Option<[u8; COUNT]> {
    let mut bytes = [0; COUNT];
    SystemRandom::new().fill(&mut bytes).ok()?;
    Some(bytes)
}

/// Encodes bytes as lower-case hexadecimal digits.
pub(super) fn hex_encode(bytes: &[u8]) -> String {
    let mut digits = String::with_capacity(2 * bytes.len());
    for byte in bytes {
        // Writing to a string cannot fail.
        let _ = write!(digits, "{byte:02x}");
    }
    digits
}

/// Decodes hexadecimal digits. `None` unless there are exactly `2 * COUNT` of them and nothing else.
pub(super) fn hex_decode<const COUNT: usize>(digits: &str) -> Option<[u8; COUNT]> {
    if digits.len() != 2 * COUNT || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    let byte = |at: usize| u8::from_str_radix(&digits[2 * at..2 * at + 2], 16);
    Some(std::array::from_fn(|at| byte(at).unwrap_or_default()))
}
