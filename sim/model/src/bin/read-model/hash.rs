//! A fast, deterministic hash for visited states.

use std::hash::{Hash, Hasher};

pub(crate) fn hash(value: &impl Hash) -> u64 {
    let mut hasher = Mixer::default();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Collects bytes, and mixes them eight at a time.
#[derive(Default)]
pub(crate) struct Mixer {
    state: u64,
    word: u64,
    bytes: u8,
}

impl Hasher for Mixer {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|it| self.write_u8(*it));
    }

    #[inline]
    fn write_u8(&mut self, value: u8) {
        (self.word, self.bytes) = (self.word << 8 | u64::from(value), self.bytes + 1);
        if self.bytes == 8 {
            (self.state, self.word, self.bytes) = (mix(self.state ^ self.word), 0, 0);
        }
    }

    /// Takes one byte, which suffices for the array lengths and enum discriminants in a state.
    #[inline]
    fn write_usize(&mut self, value: usize) {
        self.write_u8(value as u8);
    }

    #[inline]
    fn write_isize(&mut self, value: isize) {
        self.write_u8(value as u8);
    }

    #[inline]
    fn write_u64(&mut self, value: u64) {
        self.state = mix(self.state ^ value);
    }

    #[inline]
    fn finish(&self) -> u64 {
        mix(self.state ^ self.word)
    }
}

#[inline]
fn mix(value: u64) -> u64 {
    let product = u128::from(value ^ 0x2D35_8DCC_AA6C_78A5) * 0x9E37_79B9_7F4A_7C15;
    product as u64 ^ (product >> 64) as u64
}
