//! Writes lengths and strings.

use super::input::{LENGTH_32, LENGTH_64};

pub(super) fn length(length: impl TryInto<u64>, out: &mut Vec<u8>) {
    match length.try_into().unwrap_or(u64::MAX) {
        length @ ..0x40 => out.push(length as u8),
        length @ ..0x4000 => out.extend((0x4000 | length as u16).to_be_bytes()),
        length @ ..=0xffff_ffff => {
            out.extend([LENGTH_32].into_iter().chain((length as u32).to_be_bytes()))
        }
        length => long_length(length, out),
    }
}

pub(super) fn long_length(length: u64, out: &mut Vec<u8>) {
    out.push(LENGTH_64);
    out.extend(length.to_be_bytes());
}

pub(super) fn string(bytes: &[u8], out: &mut Vec<u8>) {
    length(bytes.len(), out);
    out.extend_from_slice(bytes);
}
