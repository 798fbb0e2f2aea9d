//! The segments of the WAL that a node is writing.

use std::{
    collections::{BTreeSet, VecDeque},
    io,
    sync::Arc,
};

use super::{
    aside,
    disk::{Disk, File, is_full},
    reader::{Segments, segment_starts},
    schedule::Schedule,
    segment::{self, Header},
    unsynced,
};

/// A file that shows that a node has used the directory. Without it, a node that starts empty has lost nothing.
const USED: &str = "used";
/// A file that a starting node creates and removes, to test its access to the directory.
const PROBE: &str = "probe.tmp";

pub(super) struct Files {
    /// The position and the time of creation of each segment that is not obsolete, the oldest first. Not empty.
    segments: VecDeque<(u64, u64)>,
    /// The position of the oldest segment on the disk.
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) synced: u64,
    /// Whether a sync has succeeded that began when the WAL had all parts.
    pub(super) is_durable: bool,
    pub(super) schedule: Schedule,
    /// The segments with unsynced bytes, each with its position. The last one is appended to.
    open: Vec<(u64, Arc<dyn File>)>,
    has_new_segment: bool,
    /// Whether the open segments must be copied before they count as synced. See [`unsynced`].
    pub(super) has_failed_sync: bool,
    /// Whether the last segment is from an earlier process.
    needs_segment: bool,
}

/// The blocking part of a sync, which runs without a lock.
pub(super) struct SyncJob {
    files: Vec<(u64, Arc<dyn File>)>,
    has_new_segment: bool,
    /// Segments that no part needs after the sync.
    obsolete: Vec<(u64, u64)>,
    /// The first position and the end of the WAL after the job.
    pub(super) kept: std::ops::Range<u64>,
}

pub fn was_used(disk: &dyn Disk) -> bool {
    disk.list()
        .is_ok_and(|it| it.iter().any(|name| name == USED))
}

/// Checks that this process may read and change the directory and the files of its log. Changes no log.
///
/// # Errors
/// The first operation that fails.
pub fn check_access(disk: &dyn Disk) -> io::Result<()> {
    for name in disk.list()? {
        if name == USED || segment::start_of(&name).is_some() {
            disk.read(&name, segment::HEADER_BYTES_MAX, &mut Vec::new())?;
            disk.open(&name)?;
        }
    }
    match disk.open(PROBE) {
        Err(error) if is_full(&error) => Ok(()),
        opened => opened.and_then(|_| disk.remove(PROBE)),
    }
}

/// Removes the segments, the oldest first, so that a rest is recognised as incomplete.
pub(super) fn remove_segments(disk: &dyn Disk) -> io::Result<()> {
    for start in segment_starts(disk)? {
        disk.remove(&segment::name_of(start))?;
    }
    for start in unsynced::pending(disk)? {
        disk.remove(&unsynced::name_of(start))?;
    }
    Ok(())
}

/// Removes all that a node has written, except for the logs that are set aside. Other files stay.
///
/// # Errors
/// If a file cannot be removed.
pub fn discard(disk: &dyn Disk) -> io::Result<()> {
    aside::finish_moves(disk)?;
    remove_segments(disk)?;
    disk.remove(USED)?;
    disk.sync_directory()
}

impl Files {
    /// Begins a WAL at `start`. The directory must have no segments.
    pub(super) fn create(disk: &dyn Disk, header: &Header, start: u64) -> io::Result<Self> {
        disk.open(USED)?;
        disk.sync_directory()?;
        let origin = if header.starts_empty { start } else { 0 };
        let schedule = Schedule::new(header.identity.slots, |_| origin);
        let mut files = Self::without_segments(start..start, schedule);
        files.begin_segment(disk, header)?;
        Ok(files)
    }

    /// Takes over a WAL that was read, and removes its tail. Call [`Self::reopen`] next.
    pub(super) fn resume(
        disk: &dyn Disk,
        segments: &Segments,
        schedule: Schedule,
    ) -> io::Result<Self> {
        let last = segments.last().0;
        for start in segment_starts(disk)? {
            let name = segment::name_of(start);
            if start > last {
                disk.remove(&name)?;
            } else if start < last {
                // This also reports write errors that the previous process has not seen.
                unsynced::sync(disk, start, &*disk.open(&name)?)?;
            }
        }
        let mut files = Self::without_segments(segments.start()..segments.end, schedule);
        let headers = segments.headers.iter();
        (files.segments).extend(headers.map(|(start, it)| (*start, it.created_millis)));
        files.needs_segment = true;
        Ok(files)
    }

    /// Makes the files ready for the next frame after a failure or a start, and syncs them. `header` is for a new segment.
    pub(super) fn reopen(&mut self, disk: &dyn Disk, header: &Header) -> io::Result<()> {
        let (last, name) = (self.last_start(), segment::name_of(self.last_start()));
        if disk.size(&name)? < self.end - last {
            let text = format!("{name} has lost its end");
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        disk.remove(&segment::name_of(self.end))?;
        disk.open(&name)?.truncate(self.end - last)?;
        let mut pending = BTreeSet::from_iter(unsynced::pending(disk)?);
        pending.extend(
            self.open
                .iter()
                .map(|it| it.0)
                .filter(|_| self.has_failed_sync),
        );
        for start in pending {
            match self.segments.iter().any(|it| it.0 == start) {
                true => unsynced::rewrite(disk, start)?,
                false => disk.remove(&unsynced::name_of(start))?,
            }
            self.open.retain(|it| it.0 != start);
            self.has_new_segment = true;
        }
        if self.open.last().is_none_or(|it| it.0 != last) {
            self.open.push((last, disk.open(&name)?));
        }
        self.has_failed_sync = false;
        self.sync(disk)?;
        // After a power loss, the WAL must not seem to end with the graceful stop of the previous process.
        if self.needs_segment {
            self.begin_segment(disk, header)?;
            self.needs_segment = false;
            self.sync(disk)?;
        }
        Ok(())
    }

    /// Syncs on the calling thread, and deletes no segment.
    pub(super) fn sync(&mut self, disk: &dyn Disk) -> io::Result<()> {
        let job = self.begin_sync(0);
        job.run(disk).inspect_err(|_| self.undo_sync(job))?;
        self.synced = self.end;
        Ok(())
    }

    /// Takes back the segments of a sync that has failed.
    pub(super) fn undo_sync(&mut self, job: SyncJob) {
        let first_open = self.open.first().map(|it| it.0);
        let closed = job.files.into_iter().filter(|it| Some(it.0) < first_open);
        self.open.splice(..0, closed);
        job.obsolete
            .into_iter()
            .rev()
            .for_each(|it| self.segments.push_front(it));
        (self.has_failed_sync, self.has_new_segment) = (true, true);
    }

    fn without_segments(positions: std::ops::Range<u64>, schedule: Schedule) -> Self {
        Self {
            segments: VecDeque::new(),
            start: positions.start,
            end: positions.end,
            synced: positions.end,
            is_durable: false,
            schedule,
            open: Vec::new(),
            has_new_segment: false,
            has_failed_sync: false,
            needs_segment: false,
        }
    }

    pub(super) fn begin_segment(&mut self, disk: &dyn Disk, header: &Header) -> io::Result<()> {
        let (name, bytes) = (segment::name_of(self.end), header.encode(self.end));
        let file = disk.open(&name)?;
        // A part of a header would make the WAL look damaged.
        (file.append(&bytes)).inspect_err(|_| drop(disk.remove(&name)))?;
        self.segments.push_back((self.end, header.created_millis));
        self.open.push((self.end, file));
        self.end += bytes.len() as u64;
        self.has_new_segment = true;
        Ok(())
    }

    /// Appends a frame, whose header is still to be filled in.
    pub(super) fn append(&mut self, frame: &mut [u8]) -> io::Result<()> {
        segment::seal_frame(frame, self.end, self.synced);
        self.open[self.open.len() - 1].1.append(frame)?;
        self.end += frame.len() as u64;
        Ok(())
    }

    /// The position of the segment that is appended to.
    pub(super) fn last_start(&self) -> u64 {
        self.segments[self.segments.len() - 1].0
    }

    pub(super) fn oldest_millis(&self) -> u64 {
        self.segments[0].1
    }

    /// Whether the WAL has all parts.
    pub(super) fn is_complete(&self) -> bool {
        self.schedule.needed_from() > 0
    }

    pub(super) fn has_obsolete_segment(&self, needed_from: u64) -> bool {
        self.segments
            .get(1)
            .is_some_and(|next| next.0 <= needed_from)
    }

    /// Whether a sync that deletes segments is in progress.
    pub(super) fn is_deleting(&self) -> bool {
        self.start < self.segments[0].0
    }

    /// The checkpoints that have made the items before `needed_from` obsolete must have been written.
    pub(super) fn begin_sync(&mut self, needed_from: u64) -> SyncJob {
        let mut obsolete = Vec::new();
        while self.has_obsolete_segment(needed_from) {
            obsolete.extend(self.segments.pop_front());
        }
        let files = self.open.clone();
        self.open.drain(..files.len() - 1);
        SyncJob {
            files,
            has_new_segment: std::mem::take(&mut self.has_new_segment),
            obsolete,
            kept: self.segments[0].0..self.end,
        }
    }
}

impl SyncJob {
    pub(super) fn run(&self, disk: &dyn Disk) -> io::Result<()> {
        for (start, file) in &self.files {
            unsynced::sync(disk, *start, &**file)?;
        }
        // Only a start reads the full segments. Appends to recently freed pages also cost less CPU time in virtual machines.
        self.files
            .iter()
            .rev()
            .skip(1)
            .for_each(|(_, file)| file.drop_cache());
        if self.has_new_segment {
            disk.sync_directory()?;
        }
        for (start, _) in &self.obsolete {
            disk.remove(&segment::name_of(*start))?;
            // Otherwise a power loss could bring back a segment without its successor.
            disk.sync_directory()?;
        }
        Ok(())
    }
}
