//! The write-ahead log (WAL) of a node with a data directory. `docs/internals/wal.md` has the rules and the format.
//!
//! Each change of the store and of the slots appends an *item* to a buffer. Before the node sends anything that depends on
//! a change, it *writes* the buffer. Written items survive the end of the process. Once per second, the node *syncs* the
//! WAL. Synced items also survive a power loss. The node reads its WAL only when it starts.

mod buffer;
mod directory;
mod disk;
mod fields;
mod files;
mod items;
mod load;
mod memory_disk;
mod reader;
mod schedule;
mod segment;
mod state;
#[cfg(test)]
#[cfg(not(feature = "race"))]
mod tests;
mod upkeep;
mod writer;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use shard_cache_membership::identity::BootId;

use self::{
    buffer::lock,
    files::Files,
    writer::{State, Writer},
};
pub use self::{
    directory::{Directory, DirectoryError},
    disk::{Disk, File},
    files::{discard, was_used},
    load::{Ending, Loaded, inspect, load},
    memory_disk::{Contents, DiskFault, MemoryDisk},
    reader::{ReadError, Segments, Tail, last_header},
    schedule::SizeLimit,
    segment::{FORMAT_VERSION, Header, Identity},
    state::{Marks, SavedPeer, SavedRing},
    upkeep::CheckpointSlot,
};
use crate::{
    clock::{BoxFuture, Clock, Monotonic},
    key::Slot,
    ring::{operator_commands::OperatorCommands, table::SavedSlot},
    store::{ItemSink, Store},
    telemetry::Metrics,
    workers::Workers,
};

/// The WAL of a node. Clones share it. The default is a node without a data directory, whose methods do nothing.
#[derive(Clone, Default)]
pub struct Wal(Option<Arc<Shared>>);

struct Shared {
    writer: Arc<Writer>,
    slots: u16,
    /// Whether the node has not decided yet if it uses the data of its directory.
    is_recovering: AtomicBool,
    /// Whether writes must wait, because syncs are late.
    is_late: AtomicBool,
    /// All items from before this time are synced.
    synced_at: Mutex<Monotonic>,
    /// The body of the last roster, commands and marks, by the kind of their item.
    state: Mutex<BTreeMap<u8, Vec<u8>>>,
    marks: Mutex<Marks>,
}

impl Wal {
    /// A WAL that writes nothing until [`resume`](Self::resume), [`rewrite`](Self::rewrite) or [`clear`](Self::clear).
    pub fn new(
        disk: Arc<dyn Disk>,
        (identity, limit): (Identity, SizeLimit),
        clock: Arc<dyn Clock>,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self(Some(Arc::new(Shared {
            slots: identity.slots,
            is_recovering: AtomicBool::new(true),
            is_late: AtomicBool::new(false),
            synced_at: Mutex::new(clock.monotonic()),
            state: Mutex::default(),
            marks: Mutex::default(),
            writer: Arc::new(Writer::new(disk, (identity, limit), clock, metrics)),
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

    /// Writes all items so far. Call this before you send anything that depends on the store or the slots. Blocks the
    /// thread during the system call.
    #[inline]
    pub fn write(&self) {
        if let Some(shared) = &self.0 {
            shared.writer.write();
        }
    }

    #[inline]
    pub fn has_unwritten(&self) -> bool {
        self.0.as_ref().is_some_and(|it| it.writer.has_unwritten())
    }

    /// Whether the replies to writes must wait for the disk, because syncs are late or the WAL is near its limit.
    #[inline]
    pub fn is_behind(&self) -> bool {
        let is_behind =
            |it: &Arc<Shared>| it.is_late.load(SeqCst) || it.writer.is_crowded.load(SeqCst);
        self.0.as_ref().is_some_and(is_behind)
    }

    /// Like [`write`](Self::write). If the disk [is behind](Self::is_behind), the reply must also wait for the future.
    #[inline]
    pub fn commit(&self) -> Option<BoxFuture<()>> {
        self.write();
        self.is_behind().then(|| self.sync())
    }

    /// Completes when all items so far are synced, and the WAL has room.
    pub fn sync(&self) -> BoxFuture<()> {
        let writer = self.0.as_ref().map(|it| Arc::clone(&it.writer));
        let wanted = writer.as_ref().map_or(0, |it| it.buffer.appended());
        Box::pin(async move {
            let Some(writer) = writer else { return };
            loop {
                let progress = writer.progress.notified();
                if writer.synced.load(SeqCst) < wanted {
                    writer.sync_wanted.notify_one();
                } else if !writer.is_crowded.load(SeqCst) {
                    return;
                }
                progress.await;
            }
        })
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

    /// Whether a restart would find all data of the node.
    pub fn is_complete(&self) -> bool {
        self.0
            .as_ref()
            .is_some_and(|it| match &it.writer.output().state {
                State::Open(files) => files.is_complete(),
                State::Loading { .. } => true,
                State::Failed(_) | State::Closed => false,
            })
    }

    /// Whether the node is writing a new WAL, which is not complete yet.
    pub fn is_rewriting(&self) -> bool {
        let is_rewriting = |it: &State| matches!(it, State::Open(files) if !files.is_complete());
        (self.0.as_ref()).is_some_and(|it| is_rewriting(&it.writer.output().state))
    }

    /// Continues the WAL that was loaded. Returns `false` if the files can be neither continued nor deleted. The node must
    /// then take a new boot id, because its next start would take them for its latest state.
    pub fn resume(&self, loaded: &Loaded) -> BoxFuture<bool> {
        let Some(shared) = self.0.clone() else {
            return Box::pin(std::future::ready(false));
        };
        *lock(&shared.marks) = loaded.marks.clone();
        let (segments, schedule) = (loaded.segments.clone(), loaded.schedule.clone());
        let disk = Arc::clone(&shared.writer.disk);
        disk::run(&*disk, move || {
            let (writer, disk) = (&shared.writer, &*shared.writer.disk);
            let mut output = writer.output();
            let State::Loading { is_outdated } = output.state else {
                return false;
            };
            let header = Header {
                is_recovering: true,
                ..writer.header(&output.identity, false)
            };
            output.is_resuming = true;
            let resumed = Files::resume(disk, &header, (&segments, schedule));
            let synced = resumed.as_ref().map(|it| it.synced);
            // A failed attempt may have added the header of a segment.
            let mark = synced.unwrap_or(segments.end + segment::HEADER_BYTES_MAX);
            writer.durable_mark.store(mark, SeqCst);
            match resumed {
                Ok(files) if !is_outdated => output.state = State::Open(files),
                Ok(files) => {
                    output.state = State::Open(files);
                    writer.begin(&mut output, false);
                }
                Err(error) => {
                    writer.fail(&mut output, &error);
                    return last_header(disk).is_none();
                }
            }
            true
        })
    }

    /// Deletes the WAL, and begins a new one for a node without data.
    pub fn clear(&self, boot_id: BootId) {
        self.begin(boot_id, true);
    }

    /// Deletes the WAL, and begins a new one for a node that has data. It is incomplete until each slot has a checkpoint.
    pub fn rewrite(&self, boot_id: BootId) {
        self.begin(boot_id, false);
    }

    fn begin(&self, boot_id: BootId, starts_empty: bool) {
        let Some(shared) = &self.0 else { return };
        lock(&shared.state).remove(&items::ROSTER);
        let mut output = shared.writer.output();
        output.identity.boot_id = boot_id;
        shared.writer.begin(&mut output, starts_empty);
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

    /// Deletes the WAL for good, because the node leaves the cluster.
    pub async fn close(&self) {
        let Some(shared) = &self.0 else { return };
        let writer = Arc::clone(&shared.writer);
        let close = move || {
            let mut output = writer.output();
            writer.end(&mut output, State::Closed);
            if let Err(error) = discard(&*writer.disk) {
                tracing::error!(%error, "cannot delete the log");
            }
        };
        disk::run(&*shared.writer.disk, close).await;
    }

    pub fn append_slot(&self, slot: Slot, saved: &SavedSlot) {
        if let Some(shared) = &self.0 {
            let put = |out: &mut Vec<u8>| state::put_slot(out, slot, saved);
            shared
                .writer
                .put(|out| items::put(out, items::SLOT_STATE, put));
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

    /// Appends the roster, the commands and the marks again.
    fn repeat_state(&self) {
        for (kind, body) in &*lock(&self.state) {
            (self.writer.buffer).append(|out| items::put(out, *kind, |out| out.extend(body)));
        }
    }
}
