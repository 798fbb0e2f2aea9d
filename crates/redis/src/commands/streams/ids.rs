//! Ids of entries in arguments.

use crate::{collections::stream::StreamId, wire::fault::Fault};

pub(super) const INVALID: Fault =
    Fault::Other("ERR Invalid stream ID specified as stream command argument");

pub(super) fn number(given: &[u8]) -> Result<u64, Fault> {
    str::from_utf8(given)
        .ok()
        .and_then(|it| it.parse().ok())
        .ok_or(INVALID)
}

/// `millis-sequence`, or `millis` with the sequence number `missing`.
fn parse(given: &[u8], missing: u64) -> Result<StreamId, Fault> {
    let mut parts = given.splitn(2, |byte| *byte == b'-').map(number);
    Ok(StreamId {
        millis: parts.next().unwrap_or(Err(INVALID))?,
        sequence: parts.next().unwrap_or(Ok(missing))?,
    })
}

pub(super) fn exact(given: &[u8]) -> Result<StreamId, Fault> {
    parse(given, 0)
}

/// Also accepts `-` and `+`, the lowest and the highest id.
pub(super) fn bound(given: &[u8], missing: u64) -> Result<StreamId, Fault> {
    match given {
        b"-" => Ok(StreamId::MIN),
        b"+" => Ok(StreamId::MAX),
        _ => parse(given, missing),
    }
}

/// The first id of an interval. `(` excludes the given id.
pub(super) fn start(given: &[u8]) -> Result<StreamId, Fault> {
    match given.strip_prefix(b"(") {
        None => bound(given, 0),
        Some(excluded) => parse(excluded, 0)?
            .next()
            .ok_or(Fault::Other("ERR invalid start ID for the interval")),
    }
}

/// The last id of an interval.
pub(super) fn end(given: &[u8]) -> Result<StreamId, Fault> {
    match given.strip_prefix(b"(") {
        None => bound(given, u64::MAX),
        Some(excluded) => parse(excluded, u64::MAX)?
            .previous()
            .ok_or(Fault::Other("ERR invalid end ID for the interval")),
    }
}
