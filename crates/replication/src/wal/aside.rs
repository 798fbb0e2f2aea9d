//! Logs that a node does not use, and keeps for the operator.
//!
//! The segments of such a log stay in the directory, with a suffix such as `.aside-3-stale`. While they are being renamed,
//! an empty file with the same suffix records the direction, so that the next start can finish an interrupted move.

use std::{collections::BTreeMap, io};

use super::{
    disk::Disk,
    reader::segment_starts,
    segment::{self, HEADER_BYTES_MAX, Header},
};

const SEPARATOR: &str = ".aside-";
/// The names, without the suffix, of the files that record a move.
const LEAVING: &str = "leaving";
const RETURNING: &str = "returning";

/// The reason of a log that a new one replaces, because it could not be continued after a failure.
pub(super) const FAILED: &str = "failed";
/// The reason of the log of a node that has left its cluster.
pub(super) const LEFT: &str = "left";
/// The reason of a log that has made room for another one.
pub(super) const REPLACED: &str = "replaced";

/// A log that was set aside.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AsideLog {
    /// A log that was set aside later has a higher number.
    pub number: u32,
    /// One word that says why the node does not use the log.
    pub reason: String,
    pub bytes: u64,
    /// The positions of the segments in ascending order.
    starts: Vec<u64>,
}

impl AsideLog {
    /// The logs that were set aside, the oldest first.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn list(disk: &dyn Disk) -> io::Result<Vec<Self>> {
        let mut logs = BTreeMap::new();
        let mut names = disk.list()?;
        names.sort_unstable();
        for name in &names {
            let Some((stem, log)) = Self::parse(name) else {
                continue;
            };
            if let Some(start) = segment::start_of(stem) {
                let log = logs.entry(log.number).or_insert(log);
                log.starts.push(start);
                log.bytes += disk.size(name)?;
            }
        }
        Ok(logs.into_values().collect())
    }

    /// The header of the last segment that has a valid one.
    pub fn last_header(&self, disk: &dyn Disk) -> Option<Header> {
        let mut bytes = Vec::new();
        self.starts.iter().rev().find_map(|start| {
            let name = self.name(&segment::name_of(*start));
            disk.read(&name, HEADER_BYTES_MAX, &mut bytes).ok()?;
            Some(Header::decode(&bytes, *start).ok()?.0)
        })
    }

    /// Makes this the log that the next start loads. Sets the present log aside, and returns its number.
    ///
    /// # Errors
    /// If a file cannot be created or renamed. [`finish_moves`] continues the work.
    pub fn restore(&self, disk: &dyn Disk) -> io::Result<Option<u32>> {
        let replaced = set_aside(disk, REPLACED)?;
        disk.open(&self.name(RETURNING))?;
        finish_moves(disk)?;
        disk.sync_directory()?;
        Ok(replaced)
    }

    /// # Errors
    /// If a file cannot be removed.
    pub fn delete(&self, disk: &dyn Disk) -> io::Result<()> {
        let mut names = self.starts.iter().map(|it| segment::name_of(*it));
        names.try_for_each(|name| disk.remove(&self.name(&name)))
    }

    fn without_segments(number: u32, reason: &str) -> Self {
        Self {
            number,
            reason: reason.to_owned(),
            bytes: 0,
            starts: Vec::new(),
        }
    }

    fn name(&self, stem: &str) -> String {
        format!("{stem}{SEPARATOR}{}-{}", self.number, self.reason)
    }

    /// Splits a file name into the part before the suffix, and the log that the suffix names.
    fn parse(name: &str) -> Option<(&str, Self)> {
        let (stem, suffix) = name.split_once(SEPARATOR)?;
        let (number, reason) = suffix.split_once('-')?;
        let log = Self::without_segments(number.parse().ok()?, reason);
        let is_word = reason
            .bytes()
            .all(|it| it.is_ascii_lowercase() || it == b'_');
        (is_word && log.name(stem) == name).then_some((stem, log))
    }
}

/// Sets the log aside, and returns its number. `None` if the directory has no log.
pub(super) fn set_aside(disk: &dyn Disk, reason: &str) -> io::Result<Option<u32>> {
    let interrupted = finish_moves(disk)?;
    if segment_starts(disk)?.is_empty() {
        return Ok(interrupted);
    }
    let newest = AsideLog::list(disk)?.pop().map_or(0, |it| it.number);
    let log = AsideLog::without_segments(newest.saturating_add(1), reason);
    disk.open(&log.name(LEAVING))?;
    finish_moves(disk)
}

/// Completes the recorded moves. Returns the number of a log that it has set aside. Call this before you read or create a
/// log.
///
/// # Errors
/// If a file cannot be renamed or removed.
pub fn finish_moves(disk: &dyn Disk) -> io::Result<Option<u32>> {
    // A disk whose syncs fail must still lose its outdated log. No new log begins before a sync has succeeded.
    let sync = || drop(disk.sync_directory());
    let mut set_aside = None;
    for name in disk.list()? {
        let Some((direction @ (LEAVING | RETURNING), log)) = AsideLog::parse(&name) else {
            continue;
        };
        sync();
        if direction == LEAVING {
            for name in segment_starts(disk)?.into_iter().map(segment::name_of) {
                disk.rename(&name, &log.name(&name))?;
            }
            set_aside = Some(log.number);
        } else {
            let same = AsideLog::list(disk)?.into_iter();
            let starts = same
                .filter(|it| it.number == log.number)
                .flat_map(|it| it.starts);
            for name in starts.map(segment::name_of) {
                disk.rename(&log.name(&name), &name)?;
            }
        }
        sync();
        disk.remove(&name)?;
        sync();
    }
    Ok(set_aside)
}
