//! The write-ahead log (WAL) of a node with a data directory. `docs/internals/wal.md` has the rules and the format.
//!
//! Each change of the store and of the slots appends an *item* to a buffer. Before the node sends anything that depends on
//! a change, it *writes* the buffer, which [`Logged`] enforces. Written items survive the end of the process. Once per
//! second or before each reply, the node *syncs* the WAL. Synced items also survive a power loss. The node reads its
//! WAL only when it starts.

mod aside;
mod buffer;
mod byte_patch;
mod directory;
mod disk;
mod failure;
mod fields;
mod files;
pub mod fuzzing;
mod health;
mod items;
mod load;
mod logged;
mod memory_disk;
mod reader;
mod resume;
mod retire;
mod schedule;
mod segment;
mod state;
#[cfg(test)]
mod tests;
mod tree_room;
mod tree_writer;
mod trees;
mod unsynced;
mod upkeep;
mod writer;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use shard_cache_membership::identity::BootId;

pub use self::{
    aside::{AsideLog, finish_moves},
    directory::{Directory, DirectoryError},
    disk::{Disk, File},
    files::{check_access, discard, was_used},
    health::{LogEpoch, LogFailed},
    load::{Ending, Loaded, inspect, load},
    logged::{Commit, Logged},
    memory_disk::{Contents, DiskFault, MemoryDisk},
    reader::{ReadError, Segments, Tail, last_header},
    schedule::SizeLimit,
    segment::{FORMAT_VERSION, Header, Identity},
    state::{Marks, SavedPeer, SavedRing},
    trees::LoggedTree,
    upkeep::CheckpointSlot,
};
use self::{
    buffer::lock,
    health::Condition,
    writer::{State, Writer},
};
use crate::{
    clock::{BoxFuture, Clock, Monotonic},
    config::SyncPolicy,
    key::{Partitioner, Slot},
    ring::{operator_commands::OperatorCommands, table::SavedSlot},
    slot_set::SlotSet,
    store::{ItemSink, Store},
    telemetry::{Metrics, RemovalReason},
    version::Version,
    workers::Workers,
};

/// If changes have waited this long for a sync, the disk counts as stalled.
const STALL_TIME: Duration = Duration::from_secs(3);

/// Interval at which [`Wal::sync`] checks whether a WAL that has failed works again.
const FAILURE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The WAL of a node. Clones share it. The default is a node without a data directory, whose methods do nothing.
#[derive(Clone, Default)]
pub struct Wal(Option<Arc<Shared>>);

struct Shared {
    writer: Arc<Writer>,
    partitioner: Partitioner,
    /// Whether the node has not decided yet if it uses the data of its directory.
    is_recovering: AtomicBool,
    policy: SyncPolicy,
    /// Whether the replies to writes must wait for a sync, because of the policy, or because syncs are late.
    awaits_syncs: AtomicBool,
    /// For each slot, the appended bytes up to the end of its last state.
    slot_ends: Box<[AtomicU64]>,
    /// All items from before this time are synced.
    synced_at: Mutex<Monotonic>,
    /// The body of the last roster, commands, marks and former boot ids, by the kind of their item.
    state: Mutex<BTreeMap<u8, Vec<u8>>>,
    marks: Mutex<Marks>,
    checkpoint: Mutex<Option<upkeep::Checkpoint>>,
}

impl Wal {
    /// A WAL that writes nothing until [`resume`](Self::resume) or [`clear`](Self::clear).
    pub fn new(
        disk: Arc<dyn Disk>,
        identity: Identity,
        limit: SizeLimit,
        policy: SyncPolicy,
        clock: Arc<dyn Clock>,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self(Some(Arc::new(Shared {
            partitioner: identity.partitioner(),
            is_recovering: AtomicBool::new(true),
            policy,
            awaits_syncs: AtomicBool::new(policy == SyncPolicy::Batch),
            slot_ends: (0..identity.slots).map(|_| AtomicU64::new(0)).collect(),
            synced_at: Mutex::new(clock.monotonic()),
            state: Mutex::default(),
            marks: Mutex::default(),
            checkpoint: Mutex::default(),
            writer: Arc::new(Writer::new(disk, identity, limit, clock, metrics)),
        })))
    }

    pub const fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// The receiver of the store's changes.
    pub fn sink(&self) -> Option<Arc<dyn ItemSink>> {
        Some(Arc::clone(&self.0.as_ref()?.writer) as Arc<dyn ItemSink>)
    }

    /// Starts the background tasks.
    pub fn run(&self, workers: &dyn Workers, store: &Arc<Store>, slot: CheckpointSlot) {
        let Some(shared) = &self.0 else { return };
        let checkpoints = Arc::clone(shared).write_checkpoints(Arc::clone(store), slot);
        workers.spawn("log checkpoints", Box::pin(checkpoints));
        workers.spawn("log syncs", Box::pin(Arc::clone(shared).sync_regularly()));
        workers.spawn("log watch", Box::pin(Arc::clone(shared).watch_syncs()));
    }

    /// The total size of all items since the process started, in bytes.
    #[inline]
    pub fn appended(&self) -> u64 {
        (self.0.as_ref()).map_or(0, |it| it.writer.buffer.appended())
    }

    /// The memory of the log's buffers.
    pub fn buffer_bytes(&self) -> usize {
        (self.0.as_ref()).map_or(0, |it| it.writer.buffer.memory_bytes())
    }

    /// Whether the items up to an earlier result of [`appended`](Self::appended) are written.
    #[inline]
    pub fn is_written(&self, appended: u64) -> bool {
        (self.0.as_ref()).is_none_or(|it| it.writer.written.load(SeqCst) >= appended)
    }

    #[inline]
    pub fn has_unwritten(&self) -> bool {
        self.0.as_ref().is_some_and(|it| it.writer.has_unwritten())
    }

    /// Whether the replies to writes must wait for the disk: the policy is `batch`, syncs are late, or the WAL is near
    /// its limit.
    #[inline]
    pub fn is_behind(&self) -> bool {
        let is_behind =
            |it: &Arc<Shared>| it.awaits_syncs.load(SeqCst) || it.writer.is_crowded.load(SeqCst);
        self.0.as_ref().is_some_and(is_behind)
    }

    /// Whether the replies to reads must wait for the disk too, so that clients see only synced values.
    #[inline]
    pub fn syncs_before_reads(&self) -> bool {
        (self.0.as_ref()).is_some_and(|it| it.policy == SyncPolicy::Batch)
    }

    /// Completes when all items so far are synced, and the WAL has room. After a failure, waits until the disk works again.
    pub fn sync(&self) -> BoxFuture<()> {
        let (wal, appended) = (self.clone(), self.appended());
        Box::pin(async move {
            while let (Err(LogFailed), Some(shared)) = (wal.sync_to(appended).await, &wal.0) {
                shared.writer.clock.sleep(FAILURE_POLL_INTERVAL).await;
            }
        })
    }

    /// Like [`sync`](Self::sync), but fails at once while the disk fails.
    pub fn try_sync(&self) -> BoxFuture<Result<(), LogFailed>> {
        let (wal, appended) = (self.clone(), self.appended());
        Box::pin(async move { wal.sync_to(appended).await })
    }

    /// Like [`try_sync`](Self::try_sync), for the items up to an earlier result of [`appended`](Self::appended).
    ///
    /// # Errors
    /// [`LogFailed`]
    pub async fn sync_to(&self, appended: u64) -> Result<(), LogFailed> {
        let Some(shared) = &self.0 else { return Ok(()) };
        shared.writer.await_sync(appended).await?;
        loop {
            let progress = shared.writer.progress.notified();
            if !shared.writer.is_crowded.load(SeqCst) {
                return Ok(());
            }
            progress.await;
        }
    }

    /// Completes when the states of these slots are synced, with all items before them. Await this before you send a slot state,
    /// because peers rely on it even after a power loss.
    ///
    /// # Errors
    /// [`LogFailed`]
    pub async fn sync_slots(&self, slots: &SlotSet) -> Result<(), LogFailed> {
        let Some(shared) = &self.0 else { return Ok(()) };
        let end = slots
            .iter()
            .filter_map(|it| shared.slot_ends.get(usize::from(it.0)))
            .map(|it| it.load(SeqCst))
            .max();
        shared.writer.await_sync(end.unwrap_or_default()).await
    }

    /// Whether the node has not decided yet if it uses the data of its directory. Meanwhile, it must not show that data to
    /// other nodes, and must not remove anything from it.
    #[inline]
    pub fn is_recovering(&self) -> bool {
        (self.0.as_ref()).is_some_and(|it| it.is_recovering.load(SeqCst))
    }

    pub fn end_recovery(&self) {
        let Some(shared) = &self.0 else { return };
        let mut output = shared.writer.output();
        if std::mem::take(&mut output.is_resuming) {
            let now_millis = shared.writer.clock.wall_millis();
            (shared.writer.buffer).append(|out| items::put_clock(out, now_millis));
            shared.writer.write_buffer(&mut output);
        }
        shared.is_recovering.store(false, SeqCst);
    }

    /// Whether a restart would find all data that the node has acknowledged. After [`stop`](Self::stop), this data must be
    /// synced.
    pub fn is_complete(&self) -> bool {
        self.0.as_ref().is_some_and(|shared| {
            let output = shared.writer.output();
            let has_failed_sync = matches!(&output.state, State::Open(it) if it.has_failed_sync);
            output.is_complete() && !(output.has_stopped && has_failed_sync)
        })
    }

    /// Why the WAL fails or lacks room. Does not wait for the disk.
    pub fn failure(&self) -> Option<String> {
        self.0.as_ref()?.writer.health.cause()
    }

    /// Whether the WAL fails or lacks room. Coordinators then begin no write whose quorum needs this node.
    #[inline]
    pub fn has_failure(&self) -> bool {
        self.epoch().condition() != Condition::Working
    }

    /// Checks whether the node may change its store for a request or a peer.
    ///
    /// # Errors
    /// The WAL fails, or has used up its room.
    #[inline]
    pub fn check_writable(&self) -> Result<(), LogFailed> {
        (self.epoch().condition() < Condition::Full)
            .then_some(())
            .ok_or(LogFailed)
    }

    #[inline]
    pub fn epoch(&self) -> LogEpoch {
        (self.0.as_ref()).map_or_else(LogEpoch::default, |it| it.writer.health.epoch())
    }

    /// Whether the WAL may lack changes that were made since `epoch`. Take the epoch before
    /// [`check_writable`](Self::check_writable), and call this after the write. If it is true, acknowledge nothing.
    #[inline]
    pub fn has_failed_since(&self, epoch: LogEpoch) -> bool {
        let now = self.epoch();
        now.condition() == Condition::Failing && now != epoch
    }

    /// Whether new items stay in memory, because the disk fails.
    pub fn is_blocked(&self) -> bool {
        (self.0.as_ref()).is_some_and(|it| it.writer.is_blocked.load(SeqCst))
    }

    /// Whether a record or promise with this version is only in memory, because the WAL fails.
    #[inline]
    pub fn lacks(&self, version: Version) -> bool {
        let lacks =
            |it: &Arc<Shared>| it.writer.is_blocked.load(SeqCst) && it.writer.buffer.has(version);
        self.0.as_ref().is_some_and(lacks)
    }

    /// How long changes have waited for a sync, if the disk counts as stalled. Does not wait for the disk.
    pub fn stall(&self) -> Option<Duration> {
        let seconds = self.0.as_ref()?.writer.metrics.persistence_unsynced.get();
        Some(Duration::from_secs_f64(seconds)).filter(|it| *it >= STALL_TIME)
    }

    /// Begins a new WAL for a node without data. Sets the present one aside under `aside_reason`, a word of lower-case
    /// letters and underscores. Without a reason, deletes it.
    pub fn clear(&self, boot_id: BootId, aside_reason: Option<&'static str>) {
        let Some(shared) = &self.0 else { return };
        lock(&shared.state).retain(|kind, _| ![items::ROSTER, items::FORMER_BOOTS].contains(kind));
        let mut output = shared.writer.output();
        output.identity.boot_id = boot_id;
        if let Some(reason) = aside_reason {
            output.retirement.keep(reason);
        }
        shared.writer.begin(&mut output, true);
        output.retirement.note_data_discarded();
        drop(output);
        shared.repeat_state();
    }

    /// Records that the node stops gracefully, so that its next start can continue even after a reboot.
    pub async fn stop(&self) {
        let Some(shared) = &self.0 else { return };
        shared.sync_now().await;
        let writer = Arc::clone(&shared.writer);
        let end = move || {
            writer.output().has_stopped = true;
            writer.buffer.append(items::put_end);
            writer.sync();
        };
        disk::run(&*shared.writer.disk, end).await;
    }

    /// Ends the WAL for good, because the node leaves the cluster. If it `has_data`, sets it aside until
    /// [`note_handed_over`](Self::note_handed_over).
    pub async fn close(&self, has_data: bool) {
        let Some(shared) = &self.0 else { return };
        let writer = Arc::clone(&shared.writer);
        let close = move || {
            let mut output = writer.output();
            writer.write_buffer(&mut output);
            if has_data {
                output.retirement.keep(aside::LEFT);
            }
            writer.end(&mut output, State::Closed);
            let retired = output.retirement.run(&*writer.disk, &writer.metrics);
            if let Err(error) = retired.and_then(|()| discard(&*writer.disk)) {
                tracing::error!(%error, "cannot remove the log");
            }
        };
        disk::run(&*shared.writer.disk, close).await;
    }

    /// Deletes the log that [`close`](Self::close) has set aside, because other nodes have all of its data.
    pub async fn note_handed_over(&self) {
        let Some(shared) = &self.0 else { return };
        let writer = Arc::clone(&shared.writer);
        let delete = move || {
            let retirement = &mut writer.output().retirement;
            retirement.delete_redundant(&*writer.disk, &writer.metrics, RemovalReason::HandedOver);
        };
        disk::run(&*shared.writer.disk, delete).await;
    }

    pub fn append_slot(&self, slot: Slot, saved: &SavedSlot) {
        if let Some(shared) = &self.0 {
            let put = |out: &mut Vec<u8>| state::put_slot(out, slot, saved);
            shared
                .writer
                .put(|out| items::put(out, items::SLOT_STATE, put));
            if let Some(end) = shared.slot_ends.get(usize::from(slot.0)) {
                end.fetch_max(shared.writer.buffer.appended(), SeqCst);
            }
        }
    }

    /// Appends the ring if it has changed. Forgets the marks of boot ids that it does not list.
    pub fn save_ring(&self, ring: &SavedRing) {
        let Some(shared) = &self.0 else { return };
        let mut marks = lock(&shared.marks);
        let lives = ring.roster.state.lives().map(|it| it.boot_id);
        *marks = Marks::from_iter(lives.map(|it| (it, marks.get(&it).copied().unwrap_or(0))));
        drop(marks);
        shared.save(items::ROSTER, |out| state::put_ring(out, ring));
    }

    /// Appends the operator commands if they have changed.
    pub fn save_commands(&self, commands: &OperatorCommands) {
        (self.0.iter())
            .for_each(|it| it.save(items::COMMANDS, |out| out.extend(commands.encode())));
    }

    /// The position up to which this node has synced its WAL. A copy of the WAL that ends before it is stale.
    #[inline]
    pub fn durable_mark(&self) -> u64 {
        (self.0.as_ref()).map_or(0, |it| it.writer.durable_mark.load(SeqCst))
    }

    /// Notes the durable mark of a member of the roster.
    #[inline]
    pub fn note_mark(&self, boot_id: BootId, position: u64) {
        if let Some(shared) = self.0.as_ref().filter(|_| position > 0)
            && let Some(mark) = lock(&shared.marks).get_mut(&boot_id)
        {
            *mark = position.max(*mark);
        }
    }

    pub fn marks(&self) -> Marks {
        (self.0.as_ref()).map_or_else(Marks::new, |it| lock(&it.marks).clone())
    }
}

impl Shared {
    /// Appends an item unless it equals the last one of its kind.
    fn save(&self, kind: u8, put_body: impl FnOnce(&mut Vec<u8>)) {
        let mut body = Vec::new();
        put_body(&mut body);
        let mut state = lock(&self.state);
        if state.get(&kind) != Some(&body) {
            (self.writer.buffer).append(|out| items::put(out, kind, |out| out.extend(&body)));
            state.insert(kind, body);
        }
    }

    fn save_marks(&self) {
        self.save(items::MARKS, |out| {
            state::put_marks(out, &lock(&self.marks))
        });
    }

    /// Appends the items of [`Self::save`] again.
    fn repeat_state(&self) {
        for (kind, body) in &*lock(&self.state) {
            (self.writer.buffer).append(|out| items::put(out, *kind, |out| out.extend(body)));
        }
    }
}
