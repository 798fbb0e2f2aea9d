//! Keeps a WAL whose disk fails or lacks room, and continues it when the disk works again. `docs/internals/wal.md` has the
//! rules.

use std::{
    io::{self, ErrorKind},
    ops::RangeInclusive,
    sync::atomic::Ordering::SeqCst,
    time::Duration,
};

use super::{
    aside,
    buffer::lock,
    files::check_access,
    health::{Condition, Failure},
    segment::Header,
    writer::{Output, State, UNWRITTEN_BYTES_MAX, Writer},
};

/// Time between two attempts to continue a WAL that has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The disk is low on room if less than this fraction of the WAL's size is free, within these bounds in bytes.
const RESERVE_DIVISOR: u64 = 32;
const RESERVE_BYTES: RangeInclusive<u64> = 512 << 10..=64 << 20;

fn reserve(size: u64) -> u64 {
    (size / RESERVE_DIVISOR).clamp(*RESERVE_BYTES.start(), *RESERVE_BYTES.end())
}

impl Writer {
    /// Stops writing. The files stay as they are, and new items wait in the buffer until [`Self::retry`] succeeds.
    pub(super) fn fail(&self, output: &mut Output, error: &io::Error) {
        output.failure.get_or_insert(Failure {
            retry_at: self.clock.monotonic(),
            has_gap: false,
        });
        (self.health).set(Condition::Failing, Some(error.to_string()), &self.metrics);
        self.is_blocked.store(true, SeqCst);
        self.is_crowded.store(false, SeqCst);
        self.progress.notify_waiters();
    }

    /// Like [`Self::fail`], if the files cannot be continued.
    pub(super) fn fail_with_gap(&self, output: &mut Output, error: &io::Error) {
        self.fail(output, error);
        output.failure.iter_mut().for_each(|it| it.has_gap = true);
    }

    /// Ends the failure. The condition stays until the next [`Self::update_condition`].
    pub(super) fn unblock(&self, output: &mut Output) {
        output.failure = None;
        self.is_blocked.store(false, SeqCst);
    }

    /// Tries to continue a WAL that has failed, if that is due. `live` is the size of the data.
    pub(super) fn retry(&self, live: u64) {
        let _syncing = lock(&self.syncing);
        let (output, now) = (&mut *self.output(), self.clock.monotonic());
        let Some(failure) = &mut output.failure else {
            return;
        };
        failure.has_gap |= self.buffer.len() > UNWRITTEN_BYTES_MAX;
        let has_gap = failure.has_gap;
        if has_gap {
            self.buffer.discard_items();
        }
        if now < failure.retry_at {
            return;
        }
        failure.retry_at = now + RETRY_INTERVAL;
        let retried = match has_gap {
            true => self.replace(output, live),
            false => self
                .reopen(output)
                .and_then(|()| self.catch_up(output, live)),
        };
        match retried {
            Ok(()) => {}
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidData) => {
                self.fail_with_gap(output, &error);
            }
            Err(error) => self.fail(output, &error),
        }
    }

    /// Makes the files ready for the next frame, and syncs them.
    pub(super) fn reopen(&self, output: &mut Output) -> io::Result<()> {
        let header = Header {
            is_recovering: output.is_resuming,
            ..self.header(&output.identity, false)
        };
        match &mut output.state {
            State::Open(files) => files.reopen(&*self.disk, &header),
            State::Loading { .. } | State::Missing | State::Closed => Ok(()),
        }
    }

    /// Writes the items that have waited.
    fn catch_up(&self, output: &mut Output, live: u64) -> io::Result<()> {
        output.room.may_exceed_limit = self.limit.fits(live);
        self.write_items(output)?;
        self.unblock(output);
        self.sync_wanted.notify_one();
        Ok(())
    }

    /// Begins a new WAL if the disk works and has room for it. The old one is set aside until the new one is complete.
    fn replace(&self, output: &mut Output, live: u64) -> io::Result<()> {
        check_access(&*self.disk)?;
        self.disk.sync_directory()?;
        let (free, needed) = (self.disk.free_bytes(), live + live / 4 + 2 * reserve(live));
        if !self.limit.fits(live) {
            return Err(self.too_small(live / 2 * 3));
        }
        if free < needed {
            let text = format!("a new log needs {needed} bytes, and the disk has {free} free");
            return Err(io::Error::new(ErrorKind::StorageFull, text));
        }
        if output.is_complete() {
            output.retirement.keep(aside::FAILED);
        }
        self.begin(output, false);
        Ok(())
    }

    /// Derives the condition from the room. After a failure, it stays until the WAL is complete.
    #[inline]
    pub(super) fn update_condition(&self, output: &mut Output) {
        let (State::Open(files), None) = (&output.state, output.failure) else {
            return;
        };
        let (before, room) = (self.health.condition(), &mut output.room);
        if before == Condition::Failing && !files.is_complete() {
            return;
        }
        let (size, free) = (files.end - files.start, room.free_bytes);
        let (reserve, is_crowded) = (reserve(size), size > self.limit.crowded());
        room.may_exceed_limit &= is_crowded;
        // The margin keeps the condition from changing with each write.
        let wanted = reserve + u64::from(before != Condition::Working) * reserve / 2;
        let needed = room.needed_bytes.or(room.may_exceed_limit.then_some(size));
        let condition = if free < reserve / 2 || (needed.is_some() && is_crowded) {
            Condition::Full
        } else if free < wanted || needed.is_some() {
            Condition::LowOnRoom
        } else {
            Condition::Working
        };
        if condition != before {
            let cause = (condition != Condition::Working).then(|| match needed {
                Some(needed) => self.too_small(needed).to_string(),
                None => format!(
                    "the disk is full: it has {free} bytes free, and needs {}",
                    reserve + reserve / 2
                ),
            });
            self.health.set(condition, cause, &self.metrics);
        }
    }
}
