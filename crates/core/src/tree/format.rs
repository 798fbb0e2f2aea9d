//! How entries are *packed*: written one after the other, in leaves, patches and pages.

use prost::encoding::{decode_varint, encode_varint};
use smallvec::SmallVec;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// Each entry is one byte.
    Bytes,
    /// Each entry follows its length, which is a varint.
    List,
    /// As [`Format::List`], and the entries are sorted by their bytes.
    Sorted,
}

/// Splits bytes that follow their length from the rest. `None` if they are incomplete.
#[inline]
pub fn split_sized(mut bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = take_number(&mut bytes)?;
    bytes.split_at_checked(length)
}

#[inline]
pub fn put_sized(bytes: &[u8], out: &mut Vec<u8>) {
    put_number(bytes.len(), out);
    out.extend_from_slice(bytes);
}

/// Removes a varint from the start of `bytes`.
#[inline]
pub fn take_number(bytes: &mut &[u8]) -> Option<usize> {
    let (first, rest) = bytes.split_first()?;
    if *first < 0x80 {
        *bytes = rest;
        return Some(usize::from(*first));
    }
    usize::try_from(decode_varint(bytes).ok()?).ok()
}

/// One packed entry, which is the concatenation of `parts`.
#[inline]
pub fn sized(parts: &[&[u8]]) -> SmallVec<u8, 128> {
    let mut packed = SmallVec::from(number(parts.iter().map(|it| it.len()).sum()).as_slice());
    parts
        .iter()
        .for_each(|it| packed.extend_from_slice_copy(it));
    packed
}

/// A number as a varint.
#[inline]
pub fn number(mut number: usize) -> SmallVec<u8, 16> {
    let mut bytes = SmallVec::new();
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}

#[inline]
pub fn put_number(number: usize, out: &mut Vec<u8>) {
    encode_varint(number as u64, out);
}

impl Format {
    /// The first entry, and the packed entries behind it.
    #[inline]
    pub fn split(self, packed: &[u8]) -> Option<(&[u8], &[u8])> {
        match self {
            Self::Bytes => packed.split_at_checked(1),
            Self::List | Self::Sorted => split_sized(packed),
        }
    }

    pub fn entries(self, mut packed: &[u8]) -> impl Iterator<Item = &[u8]> {
        std::iter::from_fn(move || {
            let (entry, rest) = self.split(packed)?;
            packed = rest;
            Some(entry)
        })
    }

    /// The size of the first `count` entries, or of all if there are fewer.
    #[inline]
    pub fn offset(self, packed: &[u8], count: usize) -> usize {
        if self == Self::Bytes {
            return count.min(packed.len());
        }
        let mut rest = packed;
        for _ in 0..count {
            rest = split_sized(rest).unwrap_or_default().1;
        }
        packed.len() - rest.len()
    }

    /// The number and the size of the fewest first entries that have `bytes_min` bytes, or of all if they have less.
    #[inline]
    pub fn fill(self, packed: &[u8], bytes_min: usize) -> (usize, usize) {
        if self == Self::Bytes {
            let bytes = bytes_min.min(packed.len());
            return (bytes, bytes);
        }
        let (mut count, mut rest) = (0, packed);
        while packed.len() - rest.len() < bytes_min
            && let Some((_, after)) = split_sized(rest)
        {
            (count, rest) = (count + 1, after);
        }
        (count, packed.len() - rest.len())
    }

    /// The number of entries. `None` if the last one is incomplete.
    #[inline]
    pub fn count(self, packed: &[u8]) -> Option<usize> {
        let (count, bytes) = self.fill(packed, usize::MAX);
        (bytes == packed.len()).then_some(count)
    }
}
