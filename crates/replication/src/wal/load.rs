//! Loads a WAL: restores the store, and returns what the node needs to continue.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use futures_util::future::join_all;
use shard_cache_membership::identity::BootId;

use super::{
    byte_patch,
    disk::{self, Disk},
    fields::Fields,
    items::{self, Base, COMMANDS, Decoded, FORMER_BOOTS, MARKS, ROSTER, SLOT_STATE},
    reader::{self, ReadError, Segments, Tail},
    schedule::Schedule,
    segment::Header,
    state::{self, Marks, SavedRing},
    trees::Snapshots,
    unsynced,
};
use crate::{
    patch,
    ring::{operator_commands::OperatorCommands, table::SavedSlot},
    store::{Item, Restorer, Store, Value},
    tree::Tree,
    version::Stamp,
};

/// How the process that wrote a WAL has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    /// It has stopped gracefully.
    Stopped,
    /// It was killed, or still runs. The machine has not rebooted, so all that it has written is there.
    Crashed,
    /// The machine has rebooted, or has dropped pages after a failed sync. Unsynced writes may be missing.
    PowerLoss,
}

/// All of a WAL except for the contents of the store.
#[derive(Debug)]
pub struct Loaded {
    pub segments: Segments,
    pub ending: Ending,
    /// The end of the WAL, without the segments of recoveries that were interrupted. If a peer knows of a higher durable
    /// mark, the WAL is stale.
    pub served_end: u64,
    pub ring: Option<SavedRing>,
    pub commands: OperatorCommands,
    pub marks: Marks,
    /// The boot ids that the node has succeeded after power losses, the latest first.
    pub former_boots: Vec<BootId>,
    pub slots: Vec<Option<SavedSlot>>,
    /// The highest stamp of any version.
    pub newest: Stamp,
    /// The last recorded node time, in milliseconds.
    pub clock_millis: u64,
    /// The number of items with a value or a tombstone.
    pub records: u64,
    pub(super) schedule: Schedule,
}

impl Loaded {
    pub fn boot_id(&self) -> BootId {
        self.segments.last().1.identity.boot_id
    }

    /// Whether the WAL has all slots. It does not if older segments are missing, or if the node was still rewriting it.
    pub fn is_complete(&self) -> bool {
        self.schedule.needed_from() >= self.segments.start()
    }
}

/// The last item of each kind so far.
#[derive(Default)]
struct Latest {
    /// The bodies of state items, by kind and slot.
    states: BTreeMap<(u8, u16), Vec<u8>>,
    checkpoints: BTreeMap<u16, u64>,
    newest: Stamp,
    clock_millis: u64,
    records: u64,
    has_ended: bool,
    /// The number of segments at the end whose recoveries were interrupted.
    interrupted: usize,
    snapshots: Snapshots,
}

/// Loads a WAL into an empty store, on all threads of the disk. After an error, the store has an arbitrary part of it.
///
/// # Errors
/// [`ReadError`]
pub async fn load(disk: &Arc<dyn Disk>, store: &Arc<Store>) -> Result<Option<Loaded>, ReadError> {
    let threads = disk.threads();
    let jobs = (0..threads).map(|thread| {
        let (files, store) = (Arc::clone(disk), Arc::clone(store));
        disk::run(&**disk, move || {
            read(&*files, Some((&store, thread, threads)))
        })
    });
    let results = join_all(Vec::from_iter(jobs)).await.into_iter();
    let loaded = results.reduce(Result::and).unwrap_or(Ok(None))?;
    let store = Arc::clone(store);
    disk::run(&**disk, move || store.finish_restore()).await;
    Ok(loaded)
}

/// Reads and verifies a WAL without loading it into a store. Changes nothing.
///
/// # Errors
/// [`ReadError`]
pub fn inspect(disk: &dyn Disk) -> Result<Option<Loaded>, ReadError> {
    read(disk, None)
}

pub(super) fn read(
    disk: &dyn Disk,
    target: Option<(&Store, usize, usize)>,
) -> Result<Option<Loaded>, ReadError> {
    let mut latest = Latest::default();
    let visit = |header: &Header, frames: &[&[u8]]| {
        let mut restorer = target.map(|(store, at, of)| Restorer::new(store, at, of));
        latest.has_ended = false;
        latest.interrupted = (latest.interrupted + 1) * usize::from(header.is_recovering);
        for frame in frames {
            let mut items = Fields(frame);
            while !items.0.is_empty() {
                latest.apply(items::next(&mut items)?, restorer.as_mut())?;
            }
        }
        restorer.as_mut().map(Restorer::apply_batch);
        Some(())
    };
    let Some(segments) = reader::read(disk, visit)? else {
        return Ok(None);
    };
    let (last, header) = segments.last();
    let (last, machine_boot) = (*last, disk.machine_boot());
    let has_rebooted = machine_boot.is_empty() || header.machine_boot != machine_boot;
    let ending = match (segments.tail, has_rebooted) {
        (Tail::None, _) if latest.has_ended => Ending::Stopped,
        (_, true) => Ending::PowerLoss,
        (Tail::None | Tail::CutOff, false) => Ending::Crashed,
        (Tail::Torn, false) if !unsynced::pending(disk)?.is_empty() => Ending::PowerLoss,
        (Tail::Torn, false) => return Err(segments.damage()),
    };
    let loaded = latest.into_loaded(segments, ending);
    loaded.map(Some).ok_or(ReadError::Malformed(last))
}

impl Latest {
    #[inline]
    fn apply<'i>(
        &mut self,
        item: Decoded<'i>,
        restorer: Option<&mut Restorer<'_, 'i>>,
    ) -> Option<()> {
        self.has_ended = matches!(item, Decoded::End);
        match item {
            Decoded::Store(item) => {
                self.records += u64::from(matches!(item, Item::Value(_) | Item::Tombstone(..)));
                self.newest = self.newest.max(item.version().unwrap_or_default().stamp);
                if let Some(restorer) = restorer {
                    restorer.push(item);
                }
            }
            Decoded::BytePatch(item, base) => {
                self.records += 1;
                self.newest = self.newest.max(item.version.stamp);
                let patched = |base: Option<Value>| {
                    let (bytes, form) = (
                        byte_patch::patched(base?.flat()?, item.bytes)?.into(),
                        item.form,
                    );
                    Some(Value::of_flat(bytes, form))
                };
                if let Some(restorer) = restorer {
                    restorer.push_computed(item, Some(base), patched);
                }
            }
            Decoded::Changes(item, base) => {
                self.records += 1;
                self.newest = self.newest.max(item.version.stamp);
                let of_tree = |tree| Tree::patched(tree, item.bytes).map(Value::Tree);
                match (restorer, base) {
                    (None, _) => {}
                    (Some(restorer), Base::EmptyTree) => {
                        restorer.push_computed(item, None, |_| of_tree(None))
                    }
                    (Some(restorer), Base::Stored(version)) => {
                        restorer.push_computed(item, Some(version), |base| {
                            patch::patched(base?, item.bytes)
                        });
                    }
                    (Some(restorer), Base::Logged(parts)) => {
                        restorer.push_computed(item, None, |_| {
                            of_tree(Some(self.snapshots.take(parts)?))
                        });
                    }
                }
            }
            Decoded::TreePart(key, before, changes) => {
                if restorer.is_some_and(|it| it.owns(key)) {
                    self.snapshots.add_part(before, changes);
                }
            }
            Decoded::State(SLOT_STATE, body) => {
                let (slot, is_dropped) = state::slot_of(body)?;
                self.states.insert((SLOT_STATE, slot.0), body.to_vec());
                if let Some(restorer) = restorer.filter(|_| is_dropped) {
                    restorer.push(Item::DropSlot(slot));
                }
            }
            Decoded::State(kind, body) => drop(self.states.insert((kind, 0), body.to_vec())),
            Decoded::Checkpoint { part, from } => drop(self.checkpoints.insert(part, from)),
            Decoded::Clock(millis) => (self.clock_millis, self.interrupted) = (millis, 0),
            Decoded::End | Decoded::Skipped => {}
        }
        Some(())
    }

    fn into_loaded(self, segments: Segments, ending: Ending) -> Option<Loaded> {
        let slots = segments.last().1.identity.slots;
        let (start, first) = &segments.headers[0];
        let origin = if first.starts_empty { *start } else { 0 };
        let from = |part| self.checkpoints.get(&part).copied().unwrap_or(origin);
        let mut known = HashSet::new();
        let commands = |body: &[u8]| OperatorCommands::decode(body).ok();
        let slot = |slot| self.decode((SLOT_STATE, slot), |it| state::slot(it, &mut known));
        Some(Loaded {
            slots: (0..slots).map(slot).collect::<Option<_>>()?,
            ring: self.decode((ROSTER, 0), state::ring)?,
            commands: self.decode((COMMANDS, 0), commands)?.unwrap_or_default(),
            marks: self.decode((MARKS, 0), state::marks)?.unwrap_or_default(),
            former_boots: self
                .decode((FORMER_BOOTS, 0), state::boots)?
                .unwrap_or_default(),
            schedule: Schedule::new(slots, from),
            newest: self.newest,
            clock_millis: self.clock_millis,
            records: self.records,
            served_end: (segments
                .headers
                .get(segments.headers.len() - self.interrupted))
            .map_or(segments.end, |(start, _)| *start),
            segments,
            ending,
        })
    }

    /// `None` if the item is malformed, and `Some(None)` if there is no such item.
    fn decode<T>(
        &self,
        key: (u8, u16),
        decode: impl FnOnce(&[u8]) -> Option<T>,
    ) -> Option<Option<T>> {
        (self.states.get(&key)).map_or(Some(None), |body| decode(body).map(Some))
    }
}
