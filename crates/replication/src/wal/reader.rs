//! Reads the segments of a WAL, verifies them, and finds out where and how the WAL ends.
//!
//! After a power loss, unsynced pages are missing in any combination. The first invalid byte is then the end of the WAL. If
//! a later frame says that this byte was synced, the WAL is damaged instead. Cutting it off there would lose acknowledged
//! writes (Alagappan et al., "Protocol-aware recovery for consensus-based storage", FAST 2018).

use std::io;

use super::{
    disk::Disk,
    segment::{self, FORMAT_VERSION, FRAME_HEADER_BYTES, Frame, HEADER_BYTES_MAX, Header, Invalid},
};

/// No segment is longer, in bytes. The limit protects a node from a large file that only has the name of a segment.
pub(super) const SEGMENT_BYTES_MAX: u64 = 1 << 30;

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("cannot read the log: {0}")]
    Io(#[from] io::Error),
    #[error(
        "the log is damaged at position {position}, which is byte {} of {}",
        position - segment, segment::name_of(*segment)
    )]
    Damaged { segment: u64, position: u64 },
    #[error("the segment {} has an item that this release cannot read", segment::name_of(*.0))]
    Malformed(u64),
    #[error(
        "the log has format version {0}, and this release reads versions up to {FORMAT_VERSION}"
    )]
    NewerFormat(u16),
}

/// What follows the last valid frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tail {
    None,
    /// The beginning of a frame, as the end of a process leaves it.
    CutOff,
    /// Other bytes that were never synced, as a power loss leaves them.
    Torn,
}

#[derive(Clone, Debug)]
pub struct Segments {
    /// The valid segments with their positions, the oldest first. Not empty.
    pub headers: Vec<(u64, Header)>,
    /// The position after the last valid frame.
    pub end: u64,
    pub tail: Tail,
}

impl Segments {
    pub fn start(&self) -> u64 {
        self.headers[0].0
    }

    pub fn last(&self) -> &(u64, Header) {
        &self.headers[self.headers.len() - 1]
    }

    /// The error for a tail that no power loss explains.
    pub fn damage(&self) -> ReadError {
        let (segment, position) = (self.last().0, self.end);
        ReadError::Damaged { segment, position }
    }
}

/// The positions of the segments in ascending order.
pub(super) fn segment_starts(disk: &dyn Disk) -> io::Result<Vec<u64>> {
    let names = disk.list()?;
    let mut starts = Vec::from_iter(names.iter().filter_map(|it| segment::start_of(it)));
    starts.sort_unstable();
    Ok(starts)
}

/// The header of the last segment that has a valid one.
pub fn last_header(disk: &dyn Disk) -> Option<Header> {
    let mut bytes = Vec::new();
    segment_starts(disk)
        .ok()?
        .into_iter()
        .rev()
        .find_map(|start| {
            let read = disk.read(&segment::name_of(start), HEADER_BYTES_MAX, &mut bytes);
            Some(read.ok().and(Header::decode(&bytes, start).ok())?.0)
        })
}

/// Passes the header and the frames of each segment to `visit`, which returns `None` for a malformed item. The result is
/// `None` if there is no segment.
pub(super) fn read(
    disk: &dyn Disk,
    mut visit: impl FnMut(&Header, &[&[u8]]) -> Option<()>,
) -> Result<Option<Segments>, ReadError> {
    let starts = segment_starts(disk)?;
    let Some(first) = starts.first().copied() else {
        return Ok(None);
    };
    let (mut headers, mut end, mut tail) = (Vec::new(), first, Tail::None);
    let (mut bytes, mut last) = (Vec::new(), first);
    for (place, start) in starts.iter().copied().enumerate() {
        disk.read(&segment::name_of(start), SEGMENT_BYTES_MAX, &mut bytes)?;
        if let Some(next) = starts.get(place + 1) {
            disk.prefetch(&segment::name_of(*next));
        }
        let mut valid = 0;
        if tail == Tail::None && start == end {
            let (header, frames, invalid) = parse(&bytes, start, &mut valid);
            tail = match invalid {
                None => Tail::None,
                Some(Invalid::CutOff) => Tail::CutOff,
                Some(Invalid::Damaged) => Tail::Torn,
                Some(Invalid::NewerFormat(version)) => return Err(ReadError::NewerFormat(version)),
            };
            if let Some(header) = header {
                visit(&header, &frames).ok_or(ReadError::Malformed(start))?;
                headers.push((start, header));
            }
            (last, end) = (start, start + valid as u64);
        } else {
            tail = Tail::Torn;
        }
        if is_synced_beyond(&bytes[valid..], start + valid as u64, end) {
            let (segment, position) = (last, end);
            return Err(ReadError::Damaged { segment, position });
        }
    }
    match (headers.is_empty(), tail) {
        (true, Tail::CutOff) => Ok(None),
        (true, _) => Err(ReadError::Damaged {
            segment: first,
            position: first,
        }),
        (false, _) => Ok(Some(Segments { headers, end, tail })),
    }
}

/// Whether the bytes are a header and whole frames.
pub(super) fn is_intact(segment: &[u8], start: u64) -> bool {
    parse(segment, start, &mut 0).2.is_none()
}

/// Returns the header, the items of each valid frame, and why the rest is invalid. Sets `valid` to the number of valid
/// bytes.
fn parse<'a>(
    bytes: &'a [u8],
    start: u64,
    valid: &mut usize,
) -> (Option<Header>, Vec<&'a [u8]>, Option<Invalid>) {
    let mut frames = Vec::new();
    let header = match Header::decode(bytes, start) {
        Ok((header, length)) => {
            *valid = length;
            Some(header)
        }
        Err(invalid) => return (None, frames, Some(invalid)),
    };
    while *valid < bytes.len() {
        match Frame::decode(&bytes[*valid..], start + *valid as u64) {
            Ok(frame) => {
                *valid += FRAME_HEADER_BYTES + frame.items.len();
                frames.push(frame.items);
            }
            Err(invalid) => return (header, frames, Some(invalid)),
        }
    }
    (header, frames, None)
}

/// Whether a frame at any offset of `bytes`, which begin at `position`, was written after the WAL was synced beyond `end`.
fn is_synced_beyond(bytes: &[u8], position: u64, end: u64) -> bool {
    let frame = |offset: usize| Frame::decode(&bytes[offset..], position + offset as u64).ok();
    (0..bytes.len()).any(|offset| frame(offset).is_some_and(|it| it.synced > end))
}
