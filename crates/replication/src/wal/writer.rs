//! Writes the buffer to the segments. [`failure`](super::failure) takes over if the disk fails.
//!
//! The thread that is about to send a reply calls `write` itself, for all items so far. A separate writer thread would
//! cost each reply two context switches, which take longer than a write to the page cache.
//!
//! Locks are taken in this order: the slot table, a shard of the store, `syncing`, `output`, the buffer.

use std::{
    io,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
};

use tokio::sync::Notify;

use super::{
    buffer::{Buffer, Frame, lock},
    disk::Disk,
    files::Files,
    health::{Condition, Failure, Health, LogFailed, Room},
    items::{self, Base},
    retire::Retirement,
    schedule::SizeLimit,
    segment::{FRAME_HEADER_BYTES, Header, Identity},
    trees::Trees,
};
use crate::{
    clock::Clock,
    ring::roster::GIVEN_UP_MARK_MULTIPLE,
    store::{Item, ItemSink, LoggedChange, Value, ValueItem},
    telemetry::{Metrics, WalSource},
    tree::Tree,
    version::Version,
};

/// An append that leaves more bytes in the buffer writes it.
const BUFFER_BYTES_MAX: usize = 1 << 20;
/// Items wait in the buffer during a restore or a failure. If they have more bytes, the node rewrites the WAL instead.
pub(super) const UNWRITTEN_BYTES_MAX: usize = 64 << 20;

pub(super) enum State {
    /// The files are still those of the previous process. `is_outdated` means that items were dropped.
    Loading {
        is_outdated: bool,
    },
    Open(Files),
    /// A new WAL could not be begun.
    Missing,
    /// The node leaves the cluster.
    Closed,
}

pub(super) struct Output {
    pub(super) state: State,
    pub(super) identity: Identity,
    /// Counts the WALs of this process. A job that began with an earlier WAL must not change the present one.
    pub(super) generation: u64,
    pub(super) segment_bytes: u64,
    /// Whether the last segment was begun by a recovery that has not ended yet.
    pub(super) is_resuming: bool,
    /// Whether the node has recorded its graceful stop. Each later frame repeats that record, and is synced at once.
    pub(super) has_stopped: bool,
    pub(super) retirement: Retirement,
    pub(super) failure: Option<Failure>,
    pub(super) room: Room,
    spare: Frame,
}

impl Output {
    /// Whether a restart would find all data that the node has acknowledged.
    pub(super) fn is_complete(&self) -> bool {
        match &self.state {
            State::Open(files) => files.is_complete(),
            State::Loading { .. } => true,
            State::Missing | State::Closed => false,
        }
    }
}

pub(super) struct Writer {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) limit: SizeLimit,
    machine_boot: String,
    pub(super) buffer: Buffer,
    pub(super) trees: Trees,
    output: Mutex<Output>,
    pub(super) syncing: Mutex<()>,
    /// The appended bytes that need no further write, and those that need no further sync.
    pub(super) written: AtomicU64,
    pub(super) synced: AtomicU64,
    /// The appended bytes of checkpoints, as far as the metrics do not have them yet.
    pub(super) checkpoint_bytes: AtomicU64,
    /// The synced position. It never falls, and exceeds the end of each WAL that was given up.
    pub(super) durable_mark: AtomicU64,
    /// Whether writes must wait, because the WAL is near its limit.
    pub(super) is_crowded: AtomicBool,
    /// Whether the output has a failure.
    pub(super) is_blocked: AtomicBool,
    pub(super) health: Health,
    /// Notifies the tasks that wait for a sync or for room.
    pub(super) progress: Notify,
    pub(super) sync_wanted: Notify,
    pub(super) checkpoint_wanted: Notify,
}

impl Writer {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        identity: Identity,
        limit: SizeLimit,
        clock: Arc<dyn Clock>,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self {
            machine_boot: disk.machine_boot(),
            disk,
            clock,
            metrics,
            limit,
            buffer: Buffer::new(),
            trees: Trees::new(),
            output: Mutex::new(Output {
                state: State::Loading { is_outdated: false },
                identity,
                generation: 0,
                segment_bytes: limit.segment_bytes(0),
                is_resuming: false,
                has_stopped: false,
                retirement: Retirement::default(),
                failure: None,
                room: Room::UNMEASURED,
                spare: Frame::default(),
            }),
            syncing: Mutex::default(),
            written: AtomicU64::new(0),
            synced: AtomicU64::new(0),
            checkpoint_bytes: AtomicU64::new(0),
            durable_mark: AtomicU64::new(0),
            is_crowded: AtomicBool::new(false),
            is_blocked: AtomicBool::new(false),
            health: Health::default(),
            progress: Notify::new(),
            sync_wanted: Notify::new(),
            checkpoint_wanted: Notify::new(),
        }
    }

    pub(super) fn output(&self) -> MutexGuard<'_, Output> {
        lock(&self.output)
    }

    /// The output, unless another thread is writing.
    pub(super) fn idle_output(&self) -> Option<MutexGuard<'_, Output>> {
        self.output.try_lock().ok()
    }

    #[inline]
    pub(super) fn put(&self, put: impl FnOnce(&mut Vec<u8>)) {
        self.put_change(None, put);
    }

    /// As [`Self::put`], for new records or promises with these versions.
    #[inline]
    pub(super) fn put_change(
        &self,
        versions: impl IntoIterator<Item = Version>,
        put: impl FnOnce(&mut Vec<u8>),
    ) {
        if self.buffer.append_change(versions, put) > BUFFER_BYTES_MAX {
            self.write();
        }
    }

    /// As [`Self::put`], for the items of a checkpoint.
    pub(super) fn put_for_checkpoint(&self, put: impl FnOnce(&mut Vec<u8>)) {
        self.put(|out| {
            let before = out.len();
            put(out);
            (self.checkpoint_bytes).fetch_add((out.len() - before) as u64, SeqCst);
        });
    }

    #[inline]
    pub(super) fn has_unwritten(&self) -> bool {
        self.written.load(SeqCst) < self.buffer.appended()
    }

    /// Returns when all items that were appended before the call are written, or the WAL is failing.
    pub(super) fn write(&self) {
        let wanted = self.buffer.appended();
        if self.written.load(SeqCst) < wanted && !self.is_blocked.load(SeqCst) {
            let mut output = self.output();
            if self.written.load(SeqCst) < wanted {
                self.write_buffer(&mut output);
            }
        }
    }

    pub(super) fn write_buffer(&self, output: &mut Output) {
        if let State::Loading { is_outdated } = &mut output.state {
            *is_outdated |= self.buffer.len() > UNWRITTEN_BYTES_MAX;
            if !*is_outdated {
                return;
            }
        }
        if output.failure.is_none()
            && let Err(error) = self.write_items(output)
        {
            self.fail(output, &error);
        }
    }

    /// Writes the items of the buffer. They stay in it if the write fails.
    pub(super) fn write_items(&self, output: &mut Output) -> io::Result<()> {
        let appended = self.buffer.take(&mut output.spare);
        (self.write_frame(output)).inspect_err(|_| self.buffer.put_back(&mut output.spare))?;
        match &mut output.state {
            State::Open(files) if output.has_stopped => files.sync(&*self.disk)?,
            State::Open(_) => {}
            State::Loading { .. } | State::Missing | State::Closed => {
                self.synced.fetch_max(appended, SeqCst);
                self.progress.notify_waiters();
            }
        }
        self.written.store(appended, SeqCst);
        Ok(())
    }

    fn write_frame(&self, output: &mut Output) -> io::Result<()> {
        let (State::Open(files), frame) = (&mut output.state, &mut output.spare.bytes) else {
            return Ok(());
        };
        if frame.len() == FRAME_HEADER_BYTES {
            return Ok(());
        }
        if output.has_stopped {
            items::put_end(frame);
        }
        let bytes = frame.len() as u64;
        let size = files.end - files.start + bytes;
        if size + super::segment::HEADER_BYTES_MAX > self.limit.max && !output.room.may_exceed_limit
        {
            return Err(self.too_small(size));
        }
        if size > self.limit.crowded()
            && output.room.needed_bytes.is_none()
            && !self.is_crowded.swap(true, SeqCst)
        {
            self.checkpoint_wanted.notify_one();
        }
        if files.end - files.last_start() >= output.segment_bytes && !output.is_resuming {
            files.begin_segment(&*self.disk, &self.header(&output.identity, false))?;
        }
        files.append(frame)?;
        output.room.free_bytes = output.room.free_bytes.saturating_sub(bytes);
        self.update_condition(output);
        let checkpoints = self.checkpoint_bytes.load(SeqCst).min(bytes);
        let written = &self.metrics.persistence_written_bytes;
        if checkpoints > 0 {
            self.checkpoint_bytes.fetch_sub(checkpoints, SeqCst);
            written.get(WalSource::Checkpoint).inc_by(checkpoints);
        }
        written.get(WalSource::Requests).inc_by(bytes - checkpoints);
        Ok(())
    }

    pub(super) fn too_small(&self, needed: u64) -> io::Error {
        let max = self.limit.max;
        io::Error::other(format!(
            "the log needs more than {needed} bytes, and persistence.max_size allows {max}"
        ))
    }

    pub(super) fn header(&self, identity: &Identity, starts_empty: bool) -> Header {
        Header {
            format_version: identity.format_version(),
            identity: identity.clone(),
            machine_boot: self.machine_boot.clone(),
            created_millis: self.clock.wall_millis(),
            starts_empty,
            is_recovering: false,
        }
    }

    /// Completes when `appended` bytes are synced. Fails at once while the disk fails.
    pub(super) async fn await_sync(&self, appended: u64) -> Result<(), LogFailed> {
        loop {
            let progress = self.progress.notified();
            if self.synced.load(SeqCst) >= appended {
                return Ok(());
            }
            if self.is_blocked.load(SeqCst) {
                return Err(LogFailed);
            }
            self.sync_wanted.notify_one();
            progress.await;
        }
    }

    /// Writes and syncs all items, and deletes obsolete segments.
    pub(super) fn sync(&self) {
        let _syncing = lock(&self.syncing);
        let mut guard = self.output();
        let output = &mut *guard;
        self.write_buffer(output);
        let (generation, written) = (output.generation, self.written.load(SeqCst));
        // A segment counts towards the durable mark only when the end of its recovery is synced too.
        let is_serving = !output.is_resuming;
        let (State::Open(files), None) = (&mut output.state, output.failure) else {
            return;
        };
        let is_complete = files.is_complete();
        let job = files.begin_sync(files.schedule.needed_from());
        drop(guard);
        let result = job.run(&*self.disk);
        let mut output = self.output();
        let is_current = output.generation == generation;
        if let (State::Open(files), true) = (&mut output.state, is_current) {
            match result {
                Ok(()) => {
                    (files.start, files.synced) = (job.kept.start, job.kept.end);
                    files.is_durable = is_complete;
                    if is_serving {
                        self.durable_mark.fetch_max(files.synced, SeqCst);
                    }
                }
                Err(error) => {
                    files.undo_sync(job);
                    return self.fail(&mut output, &error);
                }
            }
        }
        self.synced.fetch_max(written, SeqCst);
        self.progress.notify_waiters();
    }

    /// Ends the present WAL without touching its files. Peers learn from the durable mark that they are outdated.
    pub(super) fn end(&self, output: &mut Output, next: State) {
        if let State::Open(files) = std::mem::replace(&mut output.state, next) {
            let mark = (files.end + 1).next_multiple_of(GIVEN_UP_MARK_MULTIPLE);
            self.durable_mark.fetch_max(mark, SeqCst);
        }
        output.generation += 1;
        self.unblock(output);
        if matches!(output.state, State::Closed) {
            self.health.set(Condition::Working, None, &self.metrics);
        }
        self.is_crowded.store(false, SeqCst);
        self.synced.fetch_max(self.buffer.appended(), SeqCst);
        self.progress.notify_waiters();
    }

    /// Replaces the WAL by a new one. Unless the node has no data, it is incomplete until each part has a checkpoint.
    pub(super) fn begin(&self, output: &mut Output, starts_empty: bool) {
        if matches!(output.state, State::Closed) {
            return;
        }
        self.end(output, State::Loading { is_outdated: true });
        self.write_buffer(output);
        self.trees.forget(|_| true);
        let header = self.header(&output.identity, starts_empty);
        let start = self.durable_mark.load(SeqCst).max(1);
        let retired = output.retirement.run(&*self.disk, &self.metrics);
        match retired.and_then(|()| Files::create(&*self.disk, &header, start)) {
            Ok(files) => output.state = State::Open(files),
            Err(error) => {
                output.state = State::Missing;
                self.fail_with_gap(output, &error);
            }
        }
        self.checkpoint_wanted.notify_one();
    }
}

/// The version of an item, if it is a new record or a promise.
#[inline]
pub(super) const fn new_version(item: &Item<'_>) -> Option<Version> {
    match item {
        Item::Value(_) | Item::Tombstone(..) | Item::Promise(..) => item.version(),
        Item::Ghost(_)
        | Item::Discard(_)
        | Item::Bound(..)
        | Item::DropSlot(_)
        | Item::Flush(..) => None,
    }
}

impl ItemSink for Writer {
    fn append(&self, item: Item<'_>) {
        self.put_change(new_version(&item), |out| items::put_item(out, &item));
    }

    fn append_large(&self, item: ValueItem<'_>, value: &Value, base: Option<(Version, Value)>) {
        self.put_large(item, value, base);
    }

    fn append_together(&self, changes: Vec<LoggedChange<'_>>) {
        self.put_together(changes);
    }

    fn append_changes(&self, item: ValueItem<'_>, base: Version) {
        self.put_change([item.version], |out| {
            items::put_changes(out, &item, Base::Stored(base))
        });
    }

    fn append_checkpoint_tree(&self, item: ValueItem<'_>, tree: &Tree) {
        self.put_checkpoint_tree(item, tree);
    }

    fn append_checkpoint(&self, all: &[Item<'_>]) {
        // Requests wait for the buffer's lock, so it is released now and then.
        for some in all.chunks(64) {
            self.put_for_checkpoint(|out| some.iter().for_each(|item| items::put_item(out, item)));
        }
    }
}
