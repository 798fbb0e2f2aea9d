//! Generates keys and values. A reader can verify a value without a record of what was written.
//!
//! A value has three parts: the write's sequence number, a checksum, and filler derived from the checksum. The checksum
//! covers the sequence number, the key and the value's length. A value below 16 bytes consists only of filler derived
//! from the key and the length. No part depends on the state of a run, so a run can also verify the values of earlier
//! runs.

use xxhash_rust::xxh3::xxh3_64;

use crate::operation::ResponseKind;

/// Size of sequence number and checksum, in bytes.
const HEAD_BYTES: usize = 16;
/// Odd constant of the SplitMix64 generator.
const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// The pseudo-random generator SplitMix64. Equal seeds produce equal numbers on every platform.
#[derive(Clone, Debug)]
pub(crate) struct Random {
    state: u64,
}

impl Random {
    pub(crate) const fn new(seed: u64) -> Self {
        Self { state: seed }
    }

    pub(crate) const fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(STEP);
        mix(self.state)
    }

    /// A number below `bound`, which must not be 0.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        let wide = u128::from(self.next()) * u128::from(bound);
        (wide >> 64) as u64
    }

    /// A number from 0 (inclusive) to 1 (exclusive).
    pub(crate) fn fraction(&mut self) -> f64 {
        (self.next() >> 11) as f64 / (1_u64 << 53) as f64
    }
}

const fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// The keys of a run. Each is a prefix and a number, padded with zeros to the same size.
#[derive(Clone, Debug)]
pub struct Keys {
    template: Vec<u8>,
    /// The last encoded key.
    last: Vec<u8>,
    /// Whether [`Self::judge`] checks that a value was generated for its key. If not, every value counts as a hit.
    verify: bool,
}

impl Keys {
    /// Prefix of keys with generated values.
    pub(crate) const PREFIX: &'static str = "bench-";
    /// Prefix of counters, whose values are numbers. Must be as long as `PREFIX`.
    pub(crate) const OF_COUNTERS: &'static str = "count-";

    /// Number of decimal digits of `count`.
    pub(crate) fn digits(count: u64) -> usize {
        count.checked_ilog10().map_or(1, |log| log as usize + 1)
    }

    /// Keys of `bytes` bytes each, which must suffice for the prefix and the digits.
    pub(crate) fn new(prefix: &str, bytes: usize, verify: bool) -> Self {
        let mut template = vec![b'0'; bytes];
        template[..prefix.len()].copy_from_slice(prefix.as_bytes());
        Self {
            last: template.clone(),
            template,
            verify,
        }
    }

    /// Encodes the key with this number.
    pub fn key(&mut self, number: u64) -> &[u8] {
        self.last.copy_from_slice(&self.template);
        let mut rest = number;
        for digit in self.last.iter_mut().rev() {
            *digit = b'0' + (rest % 10) as u8;
            rest /= 10;
            if rest == 0 {
                break;
            }
        }
        &self.last
    }

    /// The result of a read that returned this value for the key with this number.
    pub fn judge(&mut self, number: u64, value: &[u8]) -> ResponseKind {
        if !self.verify || verify(self.key(number), value) {
            ResponseKind::Hit
        } else {
            ResponseKind::Corrupt
        }
    }
}

/// Appends the value for this key and sequence number, with a length of `bytes`.
pub fn write(key: &[u8], sequence: u64, bytes: usize, out: &mut Vec<u8>) {
    let hash = xxh3_64(key);
    if bytes < HEAD_BYTES {
        fill(seal(hash, 0, bytes), bytes, out);
        return;
    }
    let seal = seal(hash, sequence, bytes);
    out.extend_from_slice(&sequence.to_le_bytes());
    out.extend_from_slice(&seal.to_le_bytes());
    fill(seal, bytes - HEAD_BYTES, out);
}

/// Whether [`write()`] generated this value for this key.
pub(crate) fn verify(key: &[u8], value: &[u8]) -> bool {
    let hash = xxh3_64(key);
    let bytes = value.len();
    let Some((head, filler)) = value.split_first_chunk::<HEAD_BYTES>() else {
        return is_filler(seal(hash, 0, bytes), value);
    };
    let [sequence @ .., _, _, _, _, _, _, _, _] = *head;
    let [_, _, _, _, _, _, _, _, stored @ ..] = *head;
    let seal = seal(hash, u64::from_le_bytes(sequence), bytes);
    u64::from_le_bytes(stored) == seal && is_filler(seal, filler)
}

/// The checksum of a value's sequence number, key and length.
const fn seal(hash: u64, sequence: u64, bytes: usize) -> u64 {
    mix(hash ^ mix(sequence.wrapping_add(STEP)) ^ (bytes as u64).wrapping_mul(STEP))
}

fn fill(seed: u64, bytes: usize, out: &mut Vec<u8>) {
    let mut random = Random::new(seed);
    let to = out.len() + bytes;
    out.reserve(bytes + 8);
    while out.len() < to {
        out.extend_from_slice(&random.next().to_le_bytes());
    }
    out.truncate(to);
}

fn is_filler(seed: u64, bytes: &[u8]) -> bool {
    let mut random = Random::new(seed);
    let (words, rest) = bytes.as_chunks::<8>();
    for word in words {
        if *word != random.next().to_le_bytes() {
            return false;
        }
    }
    random.next().to_le_bytes().starts_with(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(key: &[u8], sequence: u64, bytes: usize) -> Vec<u8> {
        let mut value = Vec::new();
        write(key, sequence, bytes, &mut value);
        value
    }

    #[test]
    fn a_value_of_any_size_is_valid_for_its_own_key_only() {
        for bytes in [0, 1, 7, 8, 15, 16, 17, 23, 24, 100, 4096] {
            let value = value(b"a", 7, bytes);
            assert_eq!(value.len(), bytes);
            assert!(verify(b"a", &value), "{bytes} bytes");
            assert!(bytes == 0 || !verify(b"b", &value), "{bytes} bytes");
        }
        assert_ne!(value(b"a", 7, 100), value(b"a", 8, 100));
    }

    #[test]
    fn every_flipped_bit_and_every_truncation_is_detected() {
        let whole = value(b"a", 7, 45);
        for bit in 0..whole.len() * 8 {
            let mut flipped = whole.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(!verify(b"a", &flipped), "bit {bit}");
        }
        for cut in 1..whole.len() {
            assert!(!verify(b"a", &whole[..cut]), "cut to {cut}");
        }
    }

    #[test]
    fn keys_have_one_size_and_end_in_their_number() {
        let mut keys = Keys::new(Keys::PREFIX, 16, true);
        assert_eq!(keys.key(1234), b"bench-0000001234");
        assert_eq!(keys.key(0), b"bench-0000000000");
        assert_eq!([0, 9, 10].map(Keys::digits), [1, 1, 2]);
    }

    #[test]
    fn random_numbers_below_a_bound_are_distributed_evenly() {
        let mut random = Random::new(1);
        let mut seen = [0_u32; 10];
        for _ in 0..10_000 {
            seen[random.below(10) as usize] += 1;
            assert!((0.0..1.0).contains(&random.fraction()));
        }
        assert!(
            seen.iter().all(|count| (800..1200).contains(count)),
            "{seen:?}"
        );
    }
}
