//! Removes the segments of a WAL that has ended: sets them aside if they have data, and deletes them otherwise.

use std::{
    io::{self, ErrorKind},
    time::Duration,
};

use super::{
    aside::{self, AsideLog},
    disk::Disk,
    files,
};
use crate::{clock::Monotonic, telemetry::Metrics};

/// Interval at which the node measures the logs that are set aside, because an operator may delete them.
const MEASURE_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Retirement {
    /// Set while the segments on the disk must not be deleted. Contains the reason under which they are set aside.
    reason: Option<&'static str>,
    /// The number of a log that was set aside, and whose data the node still has in memory.
    redundant: Option<u32>,
    measure_at: Monotonic,
}

impl Retirement {
    /// Makes the next [`run`](Self::run) set the segments aside. An earlier reason stays.
    pub(super) fn keep(&mut self, reason: &'static str) {
        self.reason.get_or_insert(reason);
    }

    /// Call this when the node discards its data, of which a log that was set aside may then be the last copy.
    pub(super) const fn note_data_discarded(&mut self) {
        self.redundant = None;
    }

    /// Leaves the directory without a log. `bytes_max` limits the logs that are set aside.
    pub(super) fn run(&mut self, disk: &dyn Disk, bytes_max: u64) -> io::Result<()> {
        if let Some(reason) = self.reason {
            let is_full = |error: &io::Error| {
                matches!(
                    error.kind(),
                    ErrorKind::StorageFull | ErrorKind::QuotaExceeded
                )
            };
            match aside::set_aside(disk, reason) {
                Ok(None) => {}
                Ok(Some(number)) => {
                    tracing::warn!(
                        number,
                        reason,
                        "set the log aside: `shard-cache data list DIR` shows it, and `data restore` brings it back"
                    );
                    self.redundant =
                        matches!(reason, aside::FAILED | aside::LEFT).then_some(number);
                    self.measure_at = Monotonic::ZERO;
                    if let Err(error) = aside::trim(disk, bytes_max) {
                        tracing::error!(%error, "cannot delete old logs that were set aside");
                    }
                }
                // The node continues to serve, so a restart on these segments would bring old values back.
                Err(error) if reason == aside::FAILED && is_full(&error) => {
                    tracing::error!(%error, "cannot set the failed log aside: deleting it");
                }
                Err(error) => return Err(error),
            }
        }
        files::remove_segments(disk)?;
        aside::finish_moves(disk)?;
        self.reason = None;
        Ok(())
    }

    /// Deletes the failed log of this process if a new one for `live` bytes of data fits only without it.
    pub(super) fn make_room(&mut self, disk: &dyn Disk, live: u64, bytes_max: u64) {
        let Some(log) = self.redundant_log(disk) else {
            return;
        };
        let room = disk.free_bytes().min(bytes_max.saturating_sub(log.bytes));
        if room < live / 2 * 3 && room + log.bytes >= live {
            self.delete_redundant(disk);
        }
    }

    /// Deletes the log that this process has set aside, because a new log or other nodes have all of its data.
    pub(super) fn delete_redundant(&mut self, disk: &dyn Disk) {
        if self.redundant.is_none() {
            return;
        }
        if let Some(Err(error)) = self.redundant_log(disk).map(|it| it.delete(disk)) {
            tracing::error!(%error, "cannot delete a log that was set aside");
        }
        (self.redundant, self.measure_at) = (None, Monotonic::ZERO);
    }

    fn redundant_log(&self, disk: &dyn Disk) -> Option<AsideLog> {
        let number = self.redundant?;
        let mut logs = AsideLog::list(disk).ok()?.into_iter();
        logs.find(|it| it.number == number)
    }

    /// Updates the metric if that is due.
    pub(super) fn measure(&mut self, disk: &dyn Disk, metrics: &Metrics, now: Monotonic) {
        if now < self.measure_at {
            return;
        }
        self.measure_at = now + MEASURE_INTERVAL;
        if let Ok(logs) = AsideLog::list(disk) {
            let bytes: u64 = logs.iter().map(|it| it.bytes).sum();
            metrics.persistence_aside_bytes.set(bytes.cast_signed());
        }
    }
}
