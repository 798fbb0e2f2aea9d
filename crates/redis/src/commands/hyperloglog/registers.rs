//! The 16384 registers of a HyperLogLog, and their two encodings.
//!
//! A value begins with `HYLL`, the encoding, three unused bytes, and a cached count of eight bytes. The *dense* encoding has six
//! bits per register, the lowest bit first. The *sparse* encoding has runs:
//!
//! ```text
//! 00nnnnnn           n + 1 registers are 0
//! 01nnnnnn nnnnnnnn  n + 1 registers are 0
//! 1vvvvvnn           n + 1 registers are v + 1
//! ```

use crate::wire::fault::Fault;

const INDEX_BITS: u32 = 14;
const COUNT: usize = 1 << INDEX_BITS;
/// The number of bits of a hash that determine the value of a register.
const VALUE_BITS: usize = (u64::BITS - INDEX_BITS) as usize;
/// The last byte marks the cached count as outdated.
pub(super) const HEADER: [u8; 16] = *b"HYLL\0\0\0\0\0\0\0\0\0\0\0\x80";
pub(super) const DENSE_BYTES: usize = COUNT * 6 / 8;
pub(super) const SPARSE_BYTES_MAX: usize = 3000;
pub(super) const SPARSE_VALUE_MAX: u8 = 32;
/// No valid value is longer.
pub(super) const BYTES_MAX: usize = HEADER.len() + 2 * COUNT;

const INVALID: Fault = Fault::Other("WRONGTYPE Key is not a valid HyperLogLog string value.");
const CORRUPTED: Fault = Fault::Other("INVALIDOBJ Corrupted HLL object detected");

pub(super) struct Registers {
    values: Vec<u8>,
    is_dense: bool,
}

/// Consecutive registers with the same value.
#[derive(Clone, Copy, Default)]
pub(super) struct Run {
    pub(super) value: u8,
    pub(super) length: usize,
}

/// Decodes the first run of a sparse body.
#[inline]
pub(super) fn take_run(body: &mut &[u8]) -> Option<Run> {
    let code = *body.split_off_first()?;
    let (value, last) = match code >> 6 {
        0 => (0, usize::from(code)),
        1 => (
            0,
            usize::from(code & 63) << 8 | usize::from(*body.split_off_first()?),
        ),
        _ => ((code >> 2 & 31) + 1, usize::from(code & 3)),
    };
    Some(Run {
        value,
        length: last + 1,
    })
}

pub(super) fn push_run(Run { value, length }: Run, out: &mut Vec<u8>) {
    match (value, length) {
        (_, 0) => {}
        (0, ..=64) => out.push(length as u8 - 1),
        (0, _) => out.extend((1 << 14 | (length - 1) as u16).to_be_bytes()),
        _ => out.extend(
            (0..length)
                .step_by(4)
                .map(|done| 0x80 | (value - 1) << 2 | ((length - done).min(4) - 1) as u8),
        ),
    }
}

/// The register of an element, and the value that this register has at least afterwards.
pub(super) fn observe(element: &[u8]) -> (usize, u8) {
    let hash = murmur_hash(element);
    (
        hash as usize % COUNT,
        (hash >> INDEX_BITS | 1 << VALUE_BITS).trailing_zeros() as u8 + 1,
    )
}

/// MurmurHash64A with the seed of Redis.
fn murmur_hash(bytes: &[u8]) -> u64 {
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    let shifted = |number: u64| number ^ number >> 47;
    let (words, rest) = bytes.as_chunks::<8>();
    let mut hash = words.iter().fold(
        0xadc8_3b19 ^ (bytes.len() as u64).wrapping_mul(FACTOR),
        |hash, word| {
            (hash ^ shifted(u64::from_le_bytes(*word).wrapping_mul(FACTOR)).wrapping_mul(FACTOR))
                .wrapping_mul(FACTOR)
        },
    );
    if !rest.is_empty() {
        hash = (hash
            ^ rest
                .iter()
                .rfold(0, |word, byte| word << 8 | u64::from(*byte)))
        .wrapping_mul(FACTOR);
    }
    shifted(shifted(hash).wrapping_mul(FACTOR))
}

impl Default for Registers {
    fn default() -> Self {
        Self {
            values: vec![0; COUNT],
            is_dense: false,
        }
    }
}

impl Registers {
    pub(super) fn decode(value: &[u8]) -> Result<Self, Fault> {
        let (header, mut body) = value.split_at_checked(HEADER.len()).ok_or(INVALID)?;
        let mut registers = Self::default();
        match &header[..5] {
            b"HYLL\0" if body.len() == DENSE_BYTES => {
                registers.is_dense = true;
                for (values, [low, middle, high]) in registers
                    .values
                    .as_chunks_mut::<4>()
                    .0
                    .iter_mut()
                    .zip(body.as_chunks().0)
                {
                    *values = [
                        low & 63,
                        (low >> 6 | middle << 2) & 63,
                        (middle >> 4 | high << 4) & 63,
                        high >> 2,
                    ];
                }
            }
            b"HYLL\x01" => {
                let mut rest = &mut registers.values[..];
                while !body.is_empty() {
                    let Run { value, length } = take_run(&mut body).ok_or(CORRUPTED)?;
                    rest.split_off_mut(..length).ok_or(CORRUPTED)?.fill(value);
                }
                if !rest.is_empty() {
                    return Err(CORRUPTED);
                }
            }
            _ => return Err(INVALID),
        }
        Ok(registers)
    }

    /// Whether the registers were read from the dense encoding, which they then keep.
    pub(super) const fn is_dense(&self) -> bool {
        self.is_dense
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        (!self.is_dense)
            .then(|| self.encode_sparse())
            .flatten()
            .unwrap_or_else(|| {
                let packed = self
                    .values
                    .as_chunks()
                    .0
                    .iter()
                    .flat_map(|[a, b, c, d]| [a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2]);
                HEADER.into_iter().chain(packed).collect()
            })
    }

    fn encode_sparse(&self) -> Option<Vec<u8>> {
        let mut bytes = HEADER.to_vec();
        bytes[4] = 1;
        for run in self.values.chunk_by(u8::eq) {
            let value = Some(run[0]).filter(|it| *it <= SPARSE_VALUE_MAX)?;
            push_run(
                Run {
                    value,
                    length: run.len(),
                },
                &mut bytes,
            );
        }
        (bytes.len() <= SPARSE_BYTES_MAX).then_some(bytes)
    }

    /// Returns whether the register had a lower value.
    pub(super) fn raise(&mut self, (index, value): (usize, u8)) -> bool {
        let old = self.values[index];
        self.values[index] = old.max(value);
        old < value
    }

    pub(super) fn merged(mut self, other: &Self) -> Self {
        self.values
            .iter_mut()
            .zip(&other.values)
            .for_each(|(own, other)| *own = (*own).max(*other));
        self.is_dense |= other.is_dense;
        self
    }

    /// The improved estimator of Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches" (2017).
    pub(super) fn estimate(&self) -> u64 {
        let (mut histogram, all) = ([0_u32; 64], COUNT as f64);
        self.values
            .iter()
            .for_each(|value| histogram[usize::from(*value)] += 1);
        let share = |value: usize| f64::from(histogram[value]) / all;
        let top = all * tau(1.0 - share(VALUE_BITS + 1));
        let sum = histogram[1..=VALUE_BITS]
            .iter()
            .rfold(top, |sum, count| (sum + f64::from(*count)) / 2.0);
        (all * all / (2.0 * std::f64::consts::LN_2) / (sum + all * sigma(share(0)))).round() as u64
    }
}

/// Adds terms until they no longer change the sum.
fn converge(mut sum: f64, mut term: impl FnMut() -> f64) -> f64 {
    loop {
        let next = sum + term();
        if next == sum {
            return sum;
        }
        sum = next;
    }
}

fn sigma(mut x: f64) -> f64 {
    let mut weight = 0.5;
    converge(x, || {
        (x, weight) = (x * x, weight * 2.0);
        x * weight
    })
}

fn tau(mut x: f64) -> f64 {
    if x == 0.0 {
        return 0.0;
    }
    let mut weight = 1.0;
    let sum = converge(1.0 - x, || {
        (x, weight) = (x.sqrt(), weight / 2.0);
        -(1.0 - x).powi(2) * weight
    });
    sum / 3.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimates_are_close_at_all_sizes_and_survive_both_encodings() {
        let mut registers = Registers::default();
        assert_eq!(registers.estimate(), 0);
        for number in 1..=100_000_u64 {
            registers.raise(observe(number.to_string().as_bytes()));
            if number.is_power_of_two() {
                let decoded = Registers::decode(&registers.encode()).unwrap();
                assert_eq!(
                    (&decoded.values, decoded.is_dense),
                    (&registers.values, number > 1024)
                );
                assert!(
                    decoded.estimate().abs_diff(number) <= number / 40,
                    "{number}: {}",
                    decoded.estimate()
                );
            }
        }
    }
}
