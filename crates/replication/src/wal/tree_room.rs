//! Coordinates the snapshots of new trees with checkpoints. A tree may be large relative to `persistence.max_size`, so it
//! waits for room before it begins. While it is written, the checkpoint of its slot waits for it.

use std::{sync::atomic::Ordering::SeqCst, time::Duration};

use super::{Shared, buffer::lock, health::Condition, writer::State};
use crate::{clock::Monotonic, key::Slot};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A checkpoint waits for a snapshot for as long as writing it takes at this rate, in bytes per second.
const SLOW_BYTES_PER_SECOND: u32 = 16 << 20;
/// This fraction of the limit stays free for other writes.
const RESERVE_DIVISOR: u64 = 16;

impl Shared {
    /// Waits until the log has room for a tree of this size. If it has none, rewrites the log once, and then gives up.
    pub(super) async fn await_room(&self, bytes: u64) {
        let (writer, mut end) = (&self.writer, None);
        while writer.health.condition() == Condition::Working {
            if let Some(mut output) = writer.idle_output() {
                let State::Open(files) = &mut output.state else {
                    return;
                };
                let (live, max) = (writer.trees.live_bytes.load(SeqCst), writer.limit.max);
                let grown = files.end + writer.trees.unwritten_bytes() + bytes;
                let peak = files.schedule.peak(grown, live).max(grown - files.start);
                // The schedule takes all parts to have the same size, so the largest tree needs room of its own.
                if peak + writer.trees.largest.load(SeqCst).max(bytes)
                    <= max - max / RESERVE_DIVISOR
                {
                    return;
                }
                let needed_from = files.schedule.needed_from();
                let end = *end.get_or_insert(files.end);
                if files.has_obsolete_segment(needed_from) || files.is_deleting() {
                    writer.sync_wanted.notify_one();
                } else if needed_from >= end || self.is_recovering.load(SeqCst) {
                    return;
                } else {
                    files.schedule.rewrite_before(needed_from + 1);
                    writer.checkpoint_wanted.notify_one();
                }
            }
            writer.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether the checkpoint of a slot has to wait for a snapshot, which it would make unusable. It waits only for those
    /// that had begun when it became due.
    pub(super) fn awaits_snapshot(&self, slot: Slot) -> bool {
        let (trees, now) = (&self.writer.trees, self.writer.clock.monotonic());
        let bytes = trees.pending_bytes(|key| key.slot(self.partitioner) == slot);
        let patience = Duration::from_secs(1) * u32::try_from(bytes).unwrap_or(u32::MAX);
        let mut until = lock(&trees.checkpoint_waits_until);
        let deadline: Monotonic = until.unwrap_or(now + patience / SLOW_BYTES_PER_SECOND);
        *until = Some(deadline).filter(|deadline| bytes > 0 && now < *deadline);
        until.is_some()
    }
}
