//! Copies of short byte strings that take one allocation. [`Bytes::copy_from_slice`] takes a second one, for the
//! reference count, when the copy is first cloned.

use bytes::Bytes;

/// Bytes that are stored beside their reference count.
struct ShortBytes<const CAPACITY: usize> {
    bytes: [u8; CAPACITY],
    length: usize,
}

impl<const CAPACITY: usize> ShortBytes<CAPACITY> {
    fn copy(source: &[u8]) -> Bytes {
        let (mut bytes, length) = ([0; CAPACITY], source.len());
        bytes[..length].copy_from_slice(source);
        Bytes::from_owner(Self { bytes, length })
    }
}

impl<const CAPACITY: usize> AsRef<[u8]> for ShortBytes<CAPACITY> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

/// Copies bytes of any length.
pub(crate) fn copy(source: &[u8]) -> Bytes {
    match source.len() {
        0..=48 => ShortBytes::<48>::copy(source),
        49..=112 => ShortBytes::<112>::copy(source),
        113..=176 => ShortBytes::<176>::copy(source),
        _ => Bytes::copy_from_slice(source),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_any_length_equals_its_source() {
        let source: Vec<u8> = (0..200).collect();
        for length in 0..source.len() {
            assert_eq!(copy(&source[..length]), source[..length]);
        }
    }
}
