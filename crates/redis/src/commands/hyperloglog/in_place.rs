//! Raises a few registers without decoding the others. `registers` describes the encodings.

use bytes::Bytes;

use super::registers::{
    DENSE_BYTES, HEADER, Run, SPARSE_BYTES_MAX, SPARSE_VALUE_MAX, push_run, take_run,
};
use crate::{commands::entry::Entry, store::Value, wire::fault::Fault};

/// With more elements, decoding all registers takes less time.
const ELEMENTS_MAX: usize = 16;
/// The byte of the header whose highest bit marks the cached count as outdated.
const OUTDATED_AT: usize = HEADER.len() - 1;

/// Returns whether a register has changed. After `None`, nothing has changed, and the caller must decode the value.
pub(super) fn raise(entry: &mut Entry, observed: &[(usize, u8)]) -> Result<Option<bool>, Fault> {
    let is_usable = |it: &&Value| observed.len() <= ELEMENTS_MAX && it.size() > HEADER.len();
    let Some(value) = entry.string()?.filter(is_usable) else {
        return Ok(None);
    };
    let header = value.slice(0..HEADER.len());
    match &header[..5] {
        b"HYLL\0" if value.size() == HEADER.len() + DENSE_BYTES => {
            let mut is_changed = false;
            for register in observed {
                is_changed |= raise_dense(entry, *register)?;
            }
            if is_changed && header[OUTDATED_AT] & HEADER[OUTDATED_AT] == 0 {
                entry.put_part(OUTDATED_AT, &HEADER[OUTDATED_AT..])?;
            }
            Ok(Some(is_changed))
        }
        b"HYLL\x01" if value.size() <= SPARSE_BYTES_MAX => {
            let (mut bytes, mut is_changed) = (value.slice(0..value.size()), false);
            for register in observed {
                match raise_sparse(&mut bytes, *register) {
                    Some(is_raised) => is_changed |= is_raised,
                    None => return Ok(None),
                }
            }
            if is_changed {
                entry.put_string(bytes)?;
            }
            Ok(Some(is_changed))
        }
        _ => Ok(None),
    }
}

fn raise_dense(entry: &mut Entry, (index, value): (usize, u8)) -> Result<bool, Fault> {
    let (at, shift) = (HEADER.len() + index * 6 / 8, index * 6 % 8);
    let bytes = entry
        .string()?
        .map(|it| it.slice(at..at + (shift + 6).div_ceil(8)))
        .unwrap_or_default();
    let word = bytes
        .iter()
        .rfold(0, |word, byte| word << 8 | u16::from(*byte));
    let is_lower = word >> shift & 63 < u16::from(value);
    if is_lower {
        let word = word & !(63 << shift) | u16::from(value) << shift;
        entry.put_part(at, &word.to_le_bytes()[..bytes.len()])?;
    }
    Ok(is_lower)
}

/// Returns `None` if the value is corrupted, or must become dense.
fn raise_sparse(bytes: &mut Bytes, (index, value): (usize, u8)) -> Option<bool> {
    let (mut rest, mut first) = (&bytes[HEADER.len()..], 0);
    // The runs from `start` on are replaced: the previous one, that of the register, and the next one.
    let (mut start, mut previous) = (HEADER.len(), Run::default());
    let run = loop {
        let at = bytes.len() - rest.len();
        let run = take_run(&mut rest)?;
        if index < first + run.length {
            break run;
        }
        (start, previous, first) = (at, run, first + run.length);
    };
    if run.value >= value {
        return Some(false);
    }
    let next = if rest.is_empty() {
        Run::default()
    } else {
        take_run(&mut rest)?
    };
    let part = |length| Run { length, ..run };
    let runs = [
        previous,
        part(index - first),
        Run { value, length: 1 },
        part(first + run.length - index - 1),
        next,
    ];
    let (mut new, mut open) = (Vec::with_capacity(bytes.len() + 4), Run::default());
    new.extend_from_slice(&bytes[..start]);
    new[OUTDATED_AT] |= HEADER[OUTDATED_AT];
    for run in runs.into_iter().filter(|it| it.length > 0) {
        match run.value == open.value {
            true => open.length += run.length,
            false => push_run(std::mem::replace(&mut open, run), &mut new),
        }
    }
    push_run(open, &mut new);
    new.extend_from_slice(rest);
    (value <= SPARSE_VALUE_MAX && new.len() <= SPARSE_BYTES_MAX).then(|| *bytes = new.into())?;
    Some(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::{
        entry::value_of,
        hyperloglog::{
            counts,
            registers::{Registers, observe},
        },
    };

    #[test]
    fn raising_in_place_gives_the_same_value_as_decoding() {
        let mut registers = Registers::default();
        let mut entry = Entry::for_tests(Some(value_of(registers.encode().into())), None);
        let mut decoded = 0;
        for number in 0..5000_u32 {
            let observed = [number, number / 2].map(|it| observe(&it.to_le_bytes()));
            let is_changed = observed.iter().filter(|it| registers.raise(**it)).count() > 0;
            match raise(&mut entry, &observed).unwrap() {
                Some(result) => assert_eq!(result, is_changed),
                None => {
                    decoded += 1;
                    entry.put_string(registers.encode().into()).unwrap();
                }
            }
            if number % 100 == 0 {
                let bytes = entry.bytes().unwrap().unwrap();
                assert!(bytes == registers.encode(), "{number}");
                assert_eq!(
                    [counts::of(&bytes).unwrap(), counts::of(&bytes).unwrap()],
                    [registers.estimate(); 2]
                );
            }
        }
        assert_eq!(
            decoded, 1,
            "only the change of the encoding decodes the value"
        );
    }
}
