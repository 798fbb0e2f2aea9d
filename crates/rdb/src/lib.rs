//! RDB, the format in which Redis and Valkey store values: as *payloads* of DUMP and RESTORE, and in snapshot files.
//!
//! - `input`, `output`: lengths and strings. `compact`: the encodings of small collections. `checksum`: CRC-64.
//! - `read`, `write`: values. `streams`: streams in both directions. `builder`: a value while it is read.
//! - `file`: snapshots. `pieces`: output in pieces. `dialect`: what differs between servers.
//!
//! Readers allocate memory only for bytes that they have received, and stop storing a value at [`Settings::bytes_max`].

#![allow(
    missing_docs,
    reason = "only this repository uses the library, and comments do not repeat names"
)]

mod builder;
mod checksum;
mod compact;
mod dialect;
pub mod file;
mod input;
mod output;
mod pieces;
mod read;
mod streams;
#[cfg(test)]
mod tests;
mod write;

use std::io;

use shard_cache_core::{collections, store};
use thiserror::Error;

use self::{checksum::crc64, input::Input};
pub use self::{
    dialect::Dialect,
    pieces::{Pieces, after_sum},
    write::Dump,
};
use crate::store::Value;

/// The types of values, by their numbers in the format.
mod types {
    pub(super) const STRING: u8 = 0;
    pub(super) const LIST: u8 = 1;
    pub(super) const SET: u8 = 2;
    pub(super) const SORTED_SET_WITH_TEXT: u8 = 3;
    pub(super) const HASH: u8 = 4;
    pub(super) const SORTED_SET: u8 = 5;
    pub(super) const MODULE: u8 = 7;
    pub(super) const HASH_ZIPMAP: u8 = 9;
    pub(super) const LIST_ZIPLIST: u8 = 10;
    pub(super) const SET_INTSET: u8 = 11;
    pub(super) const SORTED_SET_ZIPLIST: u8 = 12;
    pub(super) const HASH_ZIPLIST: u8 = 13;
    pub(super) const LIST_OF_ZIPLISTS: u8 = 14;
    pub(super) const STREAM: u8 = 15;
    pub(super) const HASH_LISTPACK: u8 = 16;
    pub(super) const SORTED_SET_LISTPACK: u8 = 17;
    pub(super) const LIST_OF_LISTPACKS: u8 = 18;
    pub(super) const STREAM_WITH_COUNTERS: u8 = 19;
    pub(super) const SET_LISTPACK: u8 = 20;
    pub(super) const STREAM_WITH_ACTIVITY: u8 = 21;
    pub(super) const VALKEY_EXPIRING_HASH: u8 = 22;
    pub(super) const EXPIRING_HASH: u8 = 24;
    pub(super) const EXPIRING_HASH_LISTPACK: u8 = 25;
    pub(super) const STREAM_WITH_PRODUCERS: u8 = 26;
    pub(super) const STREAM_WITH_RELEASES: u8 = 27;
    pub(super) const ARRAY: u8 = 28;
    /// Not a type: data of modules that precedes the type of a key.
    pub(super) const KEY_METADATA: u8 = 243;
}

/// From this version of the format on, it is that of Valkey.
const VALKEY_VERSION: u16 = 80;
/// A payload ends with the version in two bytes, and the checksum in eight.
const TRAILER_BYTES: usize = 10;

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Fields that have expired at this hybrid time are left out.
    pub now_millis: u64,
    /// System time minus hybrid time, in milliseconds. The format has system times.
    pub system_offset: i64,
    /// A larger value is skipped.
    pub bytes_max: usize,
    /// A value with a larger element is skipped.
    pub element_bytes_max: usize,
}

impl Settings {
    /// For a program that only passes values on: times stay as they are, and the limit is the highest that nodes allow.
    pub const VERBATIM: Self = Self {
        now_millis: 0,
        system_offset: 0,
        bytes_max: 512 << 20,
        element_bytes_max: collections::ELEMENT_BYTES_MAX,
    };
}

#[derive(Debug)]
pub enum Contents {
    Value(Value),
    /// A collection without elements, or a hash whose fields have all expired.
    Empty,
    Skipped(Skipped),
}

/// A well-formed value that nodes cannot store.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Skipped {
    #[error("a value of more than {bytes_max} bytes")]
    Large { bytes_max: usize },
    #[error("a value with an element of {size} bytes: the limit is {} MiB", max >> 20)]
    LargeElement { size: usize, max: usize },
    #[error("a value of the module type {0}")]
    Module(String),
    #[error("{0}")]
    Type(&'static str),
}

#[derive(Debug, Error)]
pub enum Error {
    #[error("the data is truncated")]
    Truncated,
    #[error("the checksum is wrong")]
    Checksum,
    #[error("{0} is malformed")]
    Malformed(&'static str),
    #[error("the type {number} of RDB version {version} is unknown")]
    UnknownType { number: u8, version: u16 },
    #[error("it is not an RDB file{0}")]
    NoSnapshot(&'static str),
    #[error("it belongs to an append-only file, which `import` cannot read")]
    AppendOnly,
    #[error("it has several snapshots: import each of them")]
    SeveralSnapshots,
    #[error("{0}")]
    Io(io::Error),
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Self::Truncated,
            _ => Self::Io(error),
        }
    }
}

/// The payload of a value, in one piece.
pub fn dump(value: &Value, settings: Settings) -> Vec<u8> {
    let mut payload = Vec::with_capacity(value.size() + 32);
    Dump::new(value, settings)
        .pieces()
        .for_each(|it| payload.extend_from_slice(&it));
    payload
}

/// Checks the checksum of a payload. Returns the type with the value, and the version.
fn open(payload: &[u8]) -> Result<(&[u8], u16), Error> {
    let (body, [low, high, checksum @ ..]) = payload
        .split_last_chunk::<TRAILER_BYTES>()
        .ok_or(Error::Checksum)?;
    let is_intact = crc64(0, &payload[..body.len() + 2]) == u64::from_le_bytes(*checksum);
    is_intact
        .then_some((body, u16::from_le_bytes([*low, *high])))
        .ok_or(Error::Checksum)
}

/// Reads a payload.
///
/// # Errors
/// The payload is damaged, or has an unknown type.
pub fn restore(payload: &[u8], settings: Settings) -> Result<Contents, Error> {
    let (body, version) = open(payload)?;
    read_body(body, version, settings)
}

fn read_body(body: &[u8], version: u16, settings: Settings) -> Result<Contents, Error> {
    let mut input = Input::new(body, version);
    let mut number = input.byte()?;
    if number == types::KEY_METADATA && version < VALKEY_VERSION {
        input.skip_key_metadata()?;
        number = input.byte()?;
    }
    read::value(&mut input, number, settings)
}

/// Whether a payload has a collection that nodes can store.
pub fn has_collection(payload: &[u8]) -> bool {
    matches!(payload.first(), Some(1..=5 | 10..=22 | 24..=27))
}

/// Whether a payload has a hash whose fields can expire.
pub fn has_field_expiries(payload: &[u8]) -> bool {
    matches!(payload.first(), Some(22 | 24 | 25))
}

pub fn has_stream(payload: &[u8]) -> bool {
    matches!(payload.first(), Some(15 | 19 | 21 | 26 | 27))
}

/// The fuzz target: reads the input as a value and as a snapshot. A value that was read must survive DUMP and RESTORE.
pub fn payloads(data: &[u8]) {
    let settings = Settings {
        bytes_max: 1 << 16,
        ..Settings::VERBATIM
    };
    for version in [12, VALKEY_VERSION] {
        if let Ok(Contents::Value(value)) = read_body(data, version, settings) {
            let payload = dump(&value, settings);
            let Ok(Contents::Value(again)) = restore(&payload, Settings::VERBATIM) else {
                panic!("the payload of a value is not valid");
            };
            assert_eq!(
                crate::collections::to_json(&again, 0),
                crate::collections::to_json(&value, 0)
            );
        }
    }
    if let Ok(mut snapshot) = file::Reader::new(data, settings) {
        while let Ok(Some(_)) = snapshot.next_item() {}
    }
}
