//! Decodes the Huffman code of HPACK (RFC 7541, appendix B).
//!
//! The code is canonical, so the lengths of the codes determine it: codes of equal length are consecutive numbers in
//! the order of their symbols, and shorter codes come first.

/// Length of each byte's code, in bits. The table omits the end-of-string code (30 one-bits), which is invalid in
/// input.
const LENGTHS: [u8; 256] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28,
    28, 28, 28, 28, 28, 28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5,
    5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
    7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6, 15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6,
    6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22, 22, 23, 22,
    23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, 22,
    21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22, 23, 23, 20,
    22, 22, 22, 23, 22, 22, 23, 26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, 19,
    21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27, 20, 24, 20, 21, 22, 21, 21, 23, 22,
    22, 25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26,
];
const LENGTH_MAX: usize = 30;
/// Maximum number of padding bits, which fill the last byte after the last code.
const PADDING_BITS_MAX: u32 = 7;

#[derive(Debug)]
pub(super) struct Huffman {
    /// All bytes, sorted by the length of their codes and then by value.
    symbols: [u8; 256],
    /// For each code length: the first code of this length, and the index of its byte in `symbols`.
    first: [(u32, u16); LENGTH_MAX + 1],
    /// Number of codes of each length.
    count: [u16; LENGTH_MAX + 1],
}

impl Huffman {
    pub(super) fn new() -> Self {
        let mut symbols = [0; 256];
        let mut first = [(0, 0); LENGTH_MAX + 1];
        let mut count = [0; LENGTH_MAX + 1];
        let (mut code, mut position) = (0_u32, 0_u16);
        for length in 1..=LENGTH_MAX {
            code <<= 1;
            first[length] = (code, position);
            for (symbol, _) in (0..=255_u8)
                .zip(LENGTHS)
                .filter(|(_, bits)| usize::from(*bits) == length)
            {
                symbols[usize::from(position)] = symbol;
                position += 1;
                code += 1;
                count[length] += 1;
            }
        }
        Self {
            symbols,
            first,
            count,
        }
    }

    /// Appends the decoded text. Returns false if the code is invalid.
    #[must_use]
    pub(super) fn decode(&self, bytes: &[u8], text: &mut Vec<u8>) -> bool {
        let (mut code, mut length, mut ones) = (0_u32, 0_usize, true);
        for byte in bytes {
            for shift in (0..8).rev() {
                let bit = u32::from(byte >> shift) & 1;
                code = (code << 1) | bit;
                ones &= bit == 1;
                length += 1;
                if length > LENGTH_MAX {
                    return false;
                }
                let (first, position) = self.first[length];
                let index = code.wrapping_sub(first);
                if index < u32::from(self.count[length]) {
                    let symbol = usize::from(position) + index as usize;
                    text.push(self.symbols[symbol]);
                    (code, length, ones) = (0, 0, true);
                }
            }
        }
        ones && length <= PADDING_BITS_MAX as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(bytes: &[u8]) -> Option<String> {
        let mut text = Vec::new();
        let known = Huffman::new().decode(bytes, &mut text);
        known.then(|| String::from_utf8(text).unwrap())
    }

    #[test]
    fn invalid_padding_and_the_end_of_string_symbol_are_rejected() {
        // "0" is 00000; the remaining bits are padding, which must be ones and at most seven bits.
        assert_eq!(decode(&[0b0000_0111]).as_deref(), Some("0"));
        assert_eq!(decode(&[0b0000_0110]), None);
        assert_eq!(decode(&[0b0000_0111, 0xff]), None);
        assert_eq!(decode(&[0xff; 4]), None);
    }
}
