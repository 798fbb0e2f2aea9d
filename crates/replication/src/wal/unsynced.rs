//! Segments whose sync has failed.
//!
//! Linux marks the pages that it could not write as clean, so the next sync succeeds without them (Rebello et al., "Can
//! applications recover from fsync failures?", ATC 2020). Such a segment is therefore copied to a new file. The name of that
//! file, which ends in `.unsynced`, also tells the next start that the copy is pending.

use std::io::{self, ErrorKind};

use super::{
    disk::{Disk, File},
    reader, segment,
};

const SUFFIX: &str = ".unsynced";

pub(super) fn name_of(start: u64) -> String {
    segment::name_of(start) + SUFFIX
}

/// The positions of the segments whose copy is pending.
pub(super) fn pending(disk: &dyn Disk) -> io::Result<Vec<u64>> {
    let names = disk.list()?;
    let starts = names
        .iter()
        .filter_map(|it| segment::start_of(it.strip_suffix(SUFFIX)?));
    Ok(starts.collect())
}

/// Syncs the segment at `start`. If that fails, records that its copy is pending.
pub(super) fn sync(disk: &dyn Disk, start: u64, file: &dyn File) -> io::Result<()> {
    file.sync()
        .inspect_err(|_| drop(disk.open(&name_of(start))))
}

/// Replaces a segment by a synced copy.
///
/// # Errors
/// [`ErrorKind::InvalidData`] if the system has dropped a part of the segment from its cache.
pub(super) fn rewrite(disk: &dyn Disk, start: u64) -> io::Result<()> {
    let (name, copy_name, mut bytes) = (segment::name_of(start), name_of(start), Vec::new());
    let copy = disk.open(&copy_name)?;
    disk.read(&name, reader::SEGMENT_BYTES_MAX, &mut bytes)?;
    if !reader::is_intact(&bytes, start) {
        let text = format!("{name} has lost data in a failed sync");
        return Err(io::Error::new(ErrorKind::InvalidData, text));
    }
    copy.truncate(0)?;
    let copied = copy.append(&bytes).and_then(|()| copy.sync());
    copied.inspect_err(|_| drop(copy.truncate(0)))?;
    disk.rename(&copy_name, &name)
}
