//! Removes the segments of a WAL that has ended: sets them aside if they have data, and deletes them otherwise.

use std::{io, time::Duration};

use super::{
    aside::{self, AsideLog},
    disk::Disk,
    files,
    reader::segment_starts,
};
use crate::{
    clock::Monotonic,
    removal::{Removed, remove},
    telemetry::{Metrics, RemovalReason},
};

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

    /// Leaves the directory without a log. Deletes only segments that have no data, or that no start could load.
    pub(super) fn run(&mut self, disk: &dyn Disk, metrics: &Metrics) -> io::Result<()> {
        if let Some(reason) = self.reason
            && let Some(number) = aside::set_aside(disk, reason)?
        {
            tracing::warn!(
                number,
                reason,
                "set the log aside: `shard-cache data list DIR` shows it, and `data restore` brings it back"
            );
            self.redundant = matches!(reason, aside::FAILED | aside::LEFT).then_some(number);
            self.measure_at = Monotonic::ZERO;
        }
        let delete = || files::remove_segments(disk);
        match segment_starts(disk)?.is_empty() {
            true => delete()?,
            false => remove(metrics, Removed::Log, RemovalReason::Replaced, delete)?,
        }
        aside::finish_moves(disk)?;
        self.reason = None;
        Ok(())
    }

    /// Deletes the log that this process has set aside, because a new log or other nodes have all of its data.
    pub(super) fn delete_redundant(
        &mut self,
        disk: &dyn Disk,
        metrics: &Metrics,
        reason: RemovalReason,
    ) {
        if self.redundant.is_none() {
            return;
        }
        let delete = |log: AsideLog| remove(metrics, Removed::Log, reason, || log.delete(disk));
        if let Some(Err(error)) = self.redundant_log(disk).map(delete) {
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
