//! The background tasks of the WAL: syncs, checkpoints, and new attempts after a failure.

use std::{
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use super::{
    Shared,
    buffer::lock,
    disk,
    health::Condition,
    items,
    schedule::SizeLimit,
    segment::HEADER_BYTES_MAX,
    trees::PartWriter,
    writer::{Output, State},
};
use crate::{
    config::SyncPolicy,
    key::Slot,
    store::{ENTRY_OVERHEAD_BYTES, Item, ItemSink as _, Store, TOMBSTONE_OVERHEAD_BYTES},
    telemetry::RemovalReason,
};

const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// If items have waited this long for a sync, the replies to writes wait for it too.
const UNSYNCED_MAX: Duration = Duration::from_secs(2);
/// Interval of the checks whether a checkpoint is due, or a sync is late.
const TICK: Duration = Duration::from_millis(100);
/// Checkpoints are written in slices of about this many bytes or parts, with a pause in between.
const SLICE_BYTES: u64 = 256 << 10;
const SLICE_PARTS: usize = 256;
const SLICE_PAUSE: Duration = Duration::from_millis(1);
/// If the oldest segment has this age, the WAL is rewritten, so that deleted data leaves the disk within a day.
const SEGMENT_AGE_MAX_MILLIS: u64 = 23 * 3600 * 1000;
/// The usual size of the state, the bounds and the checkpoint item of a slot, in bytes.
const SLOT_BYTES: u64 = 128;

/// Appends the state and the data of a slot.
pub type CheckpointSlot = Arc<dyn Fn(Slot) + Send + Sync>;

/// A checkpoint that has begun. It takes several slices if its slot has large trees.
pub(super) struct Checkpoint {
    generation: u64,
    part: u16,
    /// The position at which it began.
    from: u64,
    /// The appended bytes when it began.
    appended: u64,
    /// The tree that is being written.
    tree: Option<PartWriter>,
}

impl Shared {
    pub(super) async fn sync_regularly(self: Arc<Self>) {
        let writer = &self.writer;
        let mut next = writer.clock.monotonic();
        loop {
            tokio::select! {
                biased;
                () = writer.sync_wanted.notified() => {}
                () = writer.clock.sleep(next.saturating_sub(writer.clock.monotonic())) => {}
            }
            let began = writer.clock.monotonic();
            next = began + SYNC_INTERVAL;
            let is_due = writer.synced.load(SeqCst) < writer.buffer.appended()
                || writer.is_crowded.load(SeqCst);
            if is_due && !writer.is_blocked.load(SeqCst) {
                self.sync_now().await;
                let took = writer.clock.monotonic().saturating_sub(began);
                writer.metrics.persistence_sync_duration.observe(took);
            }
            *lock(&self.synced_at) = began;
        }
    }

    /// Adds the node time and the marks of the peers, and syncs. They are written only together with other items, so that
    /// an idle node does not use its disk.
    pub(super) async fn sync_now(self: &Arc<Self>) {
        if !self.is_recovering.load(SeqCst) {
            let now_millis = self.writer.clock.wall_millis();
            self.writer
                .buffer
                .append(|out| items::put_clock(out, now_millis));
            self.save_marks();
        }
        let writer = Arc::clone(&self.writer);
        disk::run(&*self.writer.disk, move || writer.sync()).await;
    }

    /// Makes writes wait while syncs are late. Never blocks, so that the metric is current even if the disk hangs.
    pub(super) async fn watch_syncs(self: Arc<Self>) {
        let writer = &self.writer;
        loop {
            writer.clock.tick(TICK).await;
            let now = writer.clock.monotonic();
            let is_synced = writer.synced.load(SeqCst) >= writer.buffer.appended();
            let unsynced = match is_synced || self.is_recovering.load(SeqCst) {
                true => Duration::ZERO,
                false => now.saturating_sub(*lock(&self.synced_at)),
            };
            let awaits_syncs = self.policy == SyncPolicy::Batch || unsynced > UNSYNCED_MAX;
            self.awaits_syncs.store(awaits_syncs, SeqCst);
            let metrics = &writer.metrics;
            metrics.persistence_unsynced.set(unsynced.as_secs_f64());
            if let Some(output) = writer.idle_output() {
                let bytes = match &output.state {
                    State::Open(files) => files.end - files.start,
                    State::Loading { .. } | State::Missing | State::Closed => 0,
                };
                metrics.persistence_bytes.set(bytes.cast_signed());
            }
        }
    }

    pub(super) async fn write_checkpoints(
        self: Arc<Self>,
        store: Arc<Store>,
        slot: CheckpointSlot,
    ) {
        let writer = &self.writer;
        loop {
            let (this, store, slot) = (Arc::clone(&self), Arc::clone(&store), Arc::clone(&slot));
            let pause = disk::run(&*writer.disk, move || this.write_slice(&store, &*slot)).await;
            if !pause.is_zero() {
                tokio::select! {
                    biased;
                    () = writer.checkpoint_wanted.notified() => {}
                    () = writer.clock.sleep(pause) => {}
                }
            }
        }
    }

    /// Writes some checkpoints if they are due. Returns the pause before the next call.
    pub(super) fn write_slice(&self, store: &Store, slot: &dyn Fn(Slot)) -> Duration {
        let (writer, live) = (&self.writer, self.live_bytes(store));
        writer.trees.live_bytes.store(live, SeqCst);
        writer.write();
        let is_blocked = || writer.is_blocked.load(SeqCst);
        if is_blocked() {
            writer.retry(live);
        }
        let is_due = !self.is_recovering.load(SeqCst) && self.plan(&mut writer.output(), live);
        let is_due = (is_due || lock(&self.checkpoint).is_some()) && !is_blocked();
        let until = writer.buffer.appended() + SLICE_BYTES.min(writer.limit.segment_bytes(live));
        for _ in (0..SLICE_PARTS).take_while(|_| is_due && writer.buffer.appended() < until) {
            let running = lock(&self.checkpoint).take();
            if let Some(pause) = running.is_none().then(|| self.delay_of_next()).flatten() {
                writer.write();
                return pause;
            }
            let running = running.or_else(|| self.begin_checkpoint(store, slot));
            *lock(&self.checkpoint) = running.and_then(|it| self.continue_checkpoint(it, store));
        }
        writer.write();
        match (is_due, writer.is_crowded.load(SeqCst)) {
            (true, true) => Duration::ZERO,
            (true, false) | (false, true) => SLICE_PAUSE,
            (false, false) => TICK,
        }
    }

    /// Updates the state of the WAL for data of `live` bytes. Returns whether a checkpoint is due.
    fn plan(&self, output: &mut Output, live: u64) -> bool {
        let writer = &self.writer;
        // The schedule takes all parts to have the same size, so the largest tree needs room of its own.
        let max = writer
            .limit
            .max
            .saturating_sub(writer.trees.largest.load(SeqCst).min(live / 4));
        let configured = SizeLimit {
            max,
            ..writer.limit
        };
        let now = writer.clock.now();
        (output.retirement).measure(&*writer.disk, &writer.metrics, now.monotonic);
        output.room.free_bytes = writer.disk.free_bytes();
        output.room.needed_bytes = (!configured.fits(live)).then_some(live / 2 * 3);
        writer.update_condition(output);
        let (State::Open(files), None) = (&mut output.state, output.failure) else {
            return false;
        };
        // If checkpoints can keep the WAL within a smaller volume, its size is the limit.
        let size = files.end - files.start;
        let volume = size.saturating_add(output.room.free_bytes);
        let of_volume = SizeLimit {
            max: max.min(volume),
            ..configured
        };
        let has_room = of_volume.fits(live) && files.schedule.peak(files.end, live) <= volume;
        let limit = if has_room { of_volume } else { configured };
        output.segment_bytes = limit.segment_bytes(live);
        let may_write = has_room
            || matches!(
                writer.health.condition(),
                Condition::Working | Condition::Failing
            );
        let needed_from = files.schedule.needed_from();
        let has_obsolete = files.has_obsolete_segment(needed_from);
        let is_old = now.wall_millis > files.oldest_millis() + SEGMENT_AGE_MAX_MILLIS;
        if is_old && may_write && !has_obsolete && !files.schedule.is_rewriting() {
            files.schedule.rewrite_before(files.end);
            let header = writer.header(&output.identity, false);
            if let Err(error) = files.begin_segment(&*writer.disk, &header) {
                writer.fail(output, &error);
                return false;
            }
        }
        if files.is_durable {
            (output.retirement).delete_redundant(
                &*writer.disk,
                &writer.metrics,
                RemovalReason::Replaced,
            );
        }
        let is_crowded =
            may_write && size.max(files.schedule.peak(files.end, live)) > limit.crowded();
        if writer.is_crowded.swap(is_crowded, SeqCst) && !is_crowded {
            writer.progress.notify_waiters();
        }
        // Only a sync deletes segments.
        let is_large = size + output.segment_bytes > limit.target(live).min(limit.crowded());
        if has_obsolete && is_large {
            writer.sync_wanted.notify_one();
        }
        let awaits_deletion = size > limit.crowded() && (has_obsolete || files.is_deleting());
        may_write && !awaits_deletion && files.schedule.is_due(files.end, live, limit)
    }

    /// The pause before the next checkpoint, if it cannot begin now. A part with large values may not fit into the WAL. It
    /// then waits for the deletion of segments, or until writes need the room.
    fn delay_of_next(&self) -> Option<Duration> {
        let writer = &self.writer;
        let State::Open(files) = &writer.output().state else {
            return None;
        };
        let schedule = &files.schedule;
        let size = files.end - files.start + writer.buffer.len() as u64;
        if size + schedule.next_bytes() + HEADER_BYTES_MAX > writer.limit.max {
            if files.has_obsolete_segment(schedule.needed_from()) || files.is_deleting() {
                writer.sync_wanted.notify_one();
                return Some(SLICE_PAUSE);
            }
            if !writer.is_crowded.load(SeqCst) && !schedule.is_rewriting() {
                return Some(TICK);
            }
        }
        (self.awaits_snapshot(Slot(schedule.next()))).then_some(SLICE_PAUSE)
    }

    /// Appends the next part, except for its large trees.
    pub(super) fn begin_checkpoint(
        &self,
        store: &Store,
        slot: &dyn Fn(Slot),
    ) -> Option<Checkpoint> {
        let writer = &self.writer;
        let output = writer.output();
        let State::Open(files) = &output.state else {
            return None;
        };
        let (generation, part, from) = (output.generation, files.schedule.next(), files.end);
        let appended = writer.buffer.appended();
        let is_slot = part < output.identity.slots;
        drop(output);
        if is_slot {
            writer
                .trees
                .forget(|key| key.slot(self.partitioner) == Slot(part));
            slot(Slot(part));
        } else {
            let flushed = store.flushed().into_iter();
            flushed.for_each(|(database, version)| writer.append(Item::Flush(database, version)));
            self.repeat_state();
        }
        let tree = None;
        Some(Checkpoint {
            generation,
            part,
            from,
            appended,
            tree,
        })
    }

    /// Appends the next piece of a large tree. Returns `None` if it has ended the checkpoint instead.
    pub(super) fn continue_checkpoint(
        &self,
        mut checkpoint: Checkpoint,
        store: &Store,
    ) -> Option<Checkpoint> {
        let writer = &self.writer;
        let deferred = || lock(&writer.trees.deferred).pop_front();
        let next = || deferred().map(|(key, tree)| writer.trees.begin(key, tree));
        let parts = checkpoint.tree.take().or_else(next);
        let mut output = writer.output();
        let is_current = output.generation == checkpoint.generation;
        let (State::Open(files), true) = (&mut output.state, is_current) else {
            lock(&writer.trees.deferred).clear();
            return None;
        };
        let Some(mut parts) = parts else {
            (writer.buffer)
                .append(|out| items::put_checkpoint(out, checkpoint.part, checkpoint.from));
            files.schedule.complete(
                checkpoint.from,
                writer.buffer.appended() - checkpoint.appended,
            );
            return None;
        };
        drop(output);
        if let Some(bytes) = parts.append(&writer.trees, &writer.buffer) {
            writer.checkpoint_bytes.fetch_add(bytes as u64, SeqCst);
            checkpoint.tree = Some(parts);
        } else {
            // The log has the patches since the snapshot, but a restore may lack their base.
            store.checkpoint_tree(parts.logged.key(), |item, tree| {
                writer.put_checkpoint_changes(item, parts.logged.changes_to(tree));
            });
        }
        Some(checkpoint)
    }

    /// The size of a checkpoint of all parts.
    fn live_bytes(&self, store: &Store) -> u64 {
        let stats = store.stats();
        let items = |count: usize, bytes: usize, in_memory: usize, in_log: u64| {
            bytes.saturating_sub(count * in_memory) as u64 + count as u64 * in_log
        };
        let (entries, tombstones) = (stats.entries, stats.tombstones);
        items(
            entries,
            stats.memory_bytes,
            ENTRY_OVERHEAD_BYTES,
            items::VALUE_OVERHEAD_BYTES,
        ) + items(
            tombstones,
            stats.tombstone_bytes,
            TOMBSTONE_OVERHEAD_BYTES,
            items::TOMBSTONE_OVERHEAD_BYTES,
        ) + store.ghosts() as u64 * items::GHOST_BYTES
            + u64::from(self.partitioner.slots) * SLOT_BYTES
    }
}
