//! Large values outside the store. `docs/internals/large-values.md` has the rules.
//!
//! A message carries a patch or a reference instead of a large value. The receiver *constructs* the value from what it
//! has: its stored value, its *staged* values, and its backlog of patches. If that fails, it asks `fetch` for the value.
//!
//! All of this is a cache of the fact that a version of a key has a certain value. It never counts in a quorum. A value
//! enters the store only through a write, a hint or a page that names it, so a fetch is like a delay of that message.
//!
//! Ages are counted in *ticks* of about one second, so this module reads no clock.

mod backlog;
mod memory;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use shard_cache_membership::identity::NodeId;
use tokio::sync::{Notify, watch};

use self::backlog::Backlog;
pub use self::{backlog::Chain, memory::StagedBytes};
use crate::{
    key::Key,
    patch::{self, Patch},
    store::{Body, Record, Store, Value},
    sync::{Mutex, lock},
    tree::Tree,
    value::FLAT_BYTES_MAX,
    version::Version,
    wal::LoggedTree,
};

/// A value is dropped this many ticks after its last use. One that was only offered, or that the store has caught up
/// with, is dropped after [`SPARE_TICKS`].
const STAGED_TICKS: u64 = 30;
const SPARE_TICKS: u64 = 5;
const BACKLOG_TICKS: u64 = 60;
/// Maximum number of staged versions of one key.
const VERSIONS_MAX: usize = 16;
/// Maximum number of keys that are fetched or wait for it.
const FETCHES_MAX: usize = 1024;
/// The rate that timeouts allow for, in bytes per second. Concurrent transfers share the network and the disk.
const SLOW_BYTES_PER_SECOND: u32 = 2 << 20;

/// Sizes in bytes. The simulator lowers them, so that short values take every path.
#[derive(Clone, Copy, Debug)]
pub struct StagingLimits {
    /// A larger tree never travels in a write, a hint or a page of a slot.
    pub inline_bytes_max: usize,
    /// Size of the pages of a fetch, and of the parts of a tree in the log.
    pub page_bytes: usize,
    /// Mean size of the chunks that a fetch compares.
    pub chunk_bytes: usize,
    pub backlog_bytes_max: usize,
}

impl Default for StagingLimits {
    fn default() -> Self {
        Self {
            inline_bytes_max: FLAT_BYTES_MAX,
            page_bytes: 128 << 10,
            chunk_bytes: 512,
            backlog_bytes_max: 16 << 20,
        }
    }
}

/// The time by which the transfer of a value extends a timeout.
pub fn transfer_time(bytes: usize) -> Duration {
    let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
    Duration::from_secs(1) * bytes / SLOW_BYTES_PER_SECOND
}

/// A value to fetch.
#[derive(Clone, Debug)]
pub struct Wanted {
    pub key: Key,
    pub version: Version,
    pub source: NodeId,
    pub purpose: Purpose,
}

/// What a node needs a value for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    Read,
    /// The node is about to store the value, so the fetch also writes it to the log.
    Write,
    /// As `Write`, for the copy of a slot. No request waits for it, so the fetch pauses between its pages.
    SlotCopy,
}

/// Why a fetch has failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot fetch a large value: {0}")]
pub struct NotFetched(pub String);

pub type FetchResult = Result<Record, NotFetched>;

struct Fetch {
    version: Version,
    purpose: Purpose,
    source: NodeId,
    /// The last other node from which a value of the key was wanted meanwhile.
    other_source: Option<NodeId>,
    /// The size of the value. 0 until it is known.
    bytes: usize,
    result: watch::Sender<Option<FetchResult>>,
}

struct Staged {
    record: Record,
    /// The tick of its last use.
    used: u64,
    /// Orders the uses within a tick.
    use_number: u64,
    /// Whether it is only an offer that no node has asked for.
    is_offer: bool,
    /// Whether a read has fetched it, and no other node may ask for it.
    is_for_read: bool,
    /// Keeps the parts of the tree usable that the fetch has written to the log.
    logged: Option<Arc<LoggedTree>>,
}

#[derive(Default)]
struct State {
    tick: u64,
    /// The number of uses of staged values so far.
    uses: u64,
    /// By key, the oldest version first.
    staged: BTreeMap<Bytes, Vec<Staged>>,
    /// The sum of [`bytes_of`] for all keys.
    staged_bytes: usize,
    backlog: Backlog,
    fetches: BTreeMap<Bytes, Fetch>,
    /// The fetches that have not started.
    queue: VecDeque<Wanted>,
}

/// The memory of a key's staged versions. They usually share most of it.
fn bytes_of(versions: &[Staged]) -> usize {
    let values = versions.iter().filter_map(|it| it.record.value());
    values.map(Value::memory_bytes).max().unwrap_or(0)
}

/// Drops the least recently used version. Offers and other versions each keep half of the places, so that under continuous
/// writes neither the next fetch nor a running one loses its version.
fn drop_spare(versions: &mut Vec<Staged>) {
    let offers = versions.iter().filter(|it| it.is_offer).count();
    let drops_offer = 2 * offers > versions.len();
    let candidates = (0..versions.len()).filter(|index| versions[*index].is_offer == drops_offer);
    if let Some(spare) = candidates.min_by_key(|index| versions[*index].use_number) {
        versions.remove(spare);
    }
}

pub struct Staging {
    store: Arc<Store>,
    pub limits: StagingLimits,
    state: Mutex<State>,
    queued: Notify,
}

impl Staging {
    pub fn new(store: Arc<Store>, limits: StagingLimits) -> Self {
        Self {
            store,
            limits,
            state: Mutex::new(State::default()),
            queued: Notify::new(),
        }
    }

    /// The tree of a record, if it is too large for a message.
    #[inline]
    pub fn large_tree<'a>(&self, record: &'a Record) -> Option<&'a Tree> {
        let tree = record.value()?.tree();
        tree.filter(|tree| tree.bytes() > self.limits.inline_bytes_max)
    }

    /// Keeps a value that another node may fetch soon.
    pub fn offer(&self, key: &Key, record: &Record) {
        self.stage(key, record, true, None);
    }

    fn stage(&self, key: &Key, record: &Record, is_offer: bool, logged: Option<Arc<LoggedTree>>) {
        let state = &mut *lock(&self.state);
        let versions = (state.staged.entry(Bytes::copy_from_slice(key.bytes()))).or_default();
        let (before, used) = (bytes_of(versions), state.tick);
        state.uses += 1;
        let use_number = state.uses;
        match versions.binary_search_by_key(&record.version, |it| it.record.version) {
            Ok(index) => {
                let staged = &mut versions[index];
                (staged.used, staged.use_number) = (used, use_number);
                staged.is_offer &= is_offer;
                staged.is_for_read = false;
                staged.logged = logged.or(staged.logged.take());
            }
            Err(index) => {
                let record = record.clone();
                let staged = Staged {
                    record,
                    used,
                    use_number,
                    is_offer,
                    is_for_read: false,
                    logged,
                };
                versions.insert(index, staged);
            }
        }
        if versions.len() > VERSIONS_MAX {
            drop_spare(versions);
        }
        state.staged_bytes = state.staged_bytes + bytes_of(versions) - before;
        // Values that were used in this tick or the previous one belong to transfers in progress, and stay.
        while state.staged_bytes > self.store.allowed_bytes() / 4
            && let Some(oldest) = state.staged.values().flatten().map(|it| it.used).min()
            && oldest + 1 < used
        {
            state.retain(|_, it| it.used > oldest);
        }
    }

    /// Adds the patch of a record to the backlog.
    pub fn remember(&self, key: &Key, record: &Record, patch: &Patch) {
        let state = &mut *lock(&self.state);
        (state.backlog).add(
            key,
            record,
            patch,
            state.tick,
            self.limits.backlog_bytes_max,
        );
    }

    /// The stored and the staged values of a key.
    pub fn held(&self, key: &Key) -> Vec<Record> {
        let mut held = Vec::from_iter(self.store.held_value(key, None));
        let state = lock(&self.state);
        let staged = state.staged.get(&key.bytes()[..]).into_iter().flatten();
        held.extend(staged.map(|it| it.record.clone()));
        held
    }

    /// The patches that lead from one of `bases` to a version.
    pub fn chain(&self, key: &Key, version: Version, bases: &[Version]) -> Option<Chain> {
        lock(&self.state).backlog.chain(key, version, bases)
    }

    /// The record with this version, if it is staged, or if the backlog leads to it.
    pub fn construct(&self, key: &Key, version: Version) -> Option<Record> {
        {
            let state = &mut *lock(&self.state);
            let mut versions = state.staged.get_mut(&key.bytes()[..]).into_iter().flatten();
            if let Some(staged) = versions.find(|it| it.record.version == version) {
                state.uses += 1;
                (staged.used, staged.use_number, staged.is_offer) = (state.tick, state.uses, false);
                return Some(staged.record.clone());
            }
        }
        let held = self.held(key);
        let chain = self.chain(
            key,
            version,
            &Vec::from_iter(held.iter().map(|it| it.version)),
        )?;
        let record = apply(&held, version, &chain)?;
        // Otherwise each further patch would repeat the chain.
        self.stage(key, &record, true, None);
        Some(record)
    }

    /// The record of a write that carries a patch. `record` has its version and its expiry.
    pub fn construct_patched(&self, key: &Key, record: &Record, patch: &Patch) -> Option<Record> {
        self.remember(key, record, patch);
        let Some(base) = self.store.held_value(key, Some(patch.base)) else {
            return self.construct(key, record.version);
        };
        let value = patch::patched(base.value()?.clone(), &patch.changes)?;
        Some(record.with_contents(value))
    }

    /// The record that another node fetches. It stays staged while the fetch continues.
    pub fn snapshot(&self, key: &Key, version: Version) -> Option<Record> {
        let record = self.store.held_value(key, Some(version));
        let record = record.or_else(|| self.construct(key, version))?;
        self.stage(key, &record, false, None);
        Some(record)
    }

    /// Starts a fetch, unless one of the key is running. Returns the version and the result of the key's fetch. `None`
    /// if there are too many fetches.
    pub fn want(&self, wanted: Wanted) -> Option<(Version, watch::Receiver<Option<FetchResult>>)> {
        let state = &mut *lock(&self.state);
        if let Some(running) = state.fetches.get_mut(&wanted.key.bytes()[..]) {
            if wanted.source != running.source {
                running.other_source = Some(wanted.source);
            }
            return Some((running.version, running.result.subscribe()));
        }
        if state.fetches.len() >= FETCHES_MAX {
            return None;
        }
        let (version, (result, receiver)) = (wanted.version, watch::channel(None));
        let key = Bytes::copy_from_slice(wanted.key.bytes());
        state.fetches.insert(
            key.clone(),
            Fetch {
                version,
                purpose: wanted.purpose,
                source: wanted.source,
                other_source: None,
                bytes: 0,
                result,
            },
        );
        let key = Key::new(key);
        state.queue.push_back(Wanted { key, ..wanted });
        self.queued.notify_one();
        Some((version, receiver))
    }

    /// Constructs or fetches a record. If the future is dropped, the fetch continues.
    ///
    /// # Errors
    /// The source could not be reached, or no longer has the value.
    pub async fn obtain(&self, wanted: Wanted) -> FetchResult {
        loop {
            if let Some(record) = self.construct(&wanted.key, wanted.version) {
                return Ok(record);
            }
            let full = || NotFetched(format!("{FETCHES_MAX} fetches are running"));
            let (version, mut result) = self.want(wanted.clone()).ok_or_else(full)?;
            let result = result
                .wait_for(Option::is_some)
                .await
                .ok()
                .and_then(|it| it.clone());
            let result = result.ok_or_else(|| NotFetched("the node stops".to_owned()))?;
            if version == wanted.version {
                return result;
            }
        }
    }

    /// The next fetch to start.
    pub async fn next_wanted(&self) -> Wanted {
        loop {
            if let Some(wanted) = lock(&self.state).queue.pop_front() {
                return wanted;
            }
            self.queued.notified().await;
        }
    }

    pub fn note_fetch_size(&self, key: &Key, bytes: usize) {
        if let Some(fetch) = lock(&self.state).fetches.get_mut(&key.bytes()[..]) {
            fetch.bytes = bytes;
        }
    }

    /// The size of the value that is being fetched for a key. 0 if there is none, or if it is not known yet.
    pub fn fetch_size(&self, key: &Key) -> usize {
        let state = lock(&self.state);
        state.fetches.get(&key.bytes()[..]).map_or(0, |it| it.bytes)
    }

    /// A node that could replace the source of the key's fetch.
    pub fn other_source(&self, key: &Key) -> Option<NodeId> {
        lock(&self.state)
            .fetches
            .get(&key.bytes()[..])?
            .other_source
    }

    /// Ends the fetch of a key, and stages its result.
    pub fn end_fetch(&self, key: &Key, result: FetchResult, logged: Option<Arc<LoggedTree>>) {
        if let Ok(record) = &result {
            self.stage(key, record, false, logged);
        }
        let state = &mut *lock(&self.state);
        if let Some(fetch) = state.fetches.remove(&key.bytes()[..]) {
            let versions = state.staged.get_mut(&key.bytes()[..]).into_iter().flatten();
            for staged in versions.filter(|it| it.record.version == fetch.version) {
                staged.is_for_read = fetch.purpose == Purpose::Read;
            }
            fetch.result.send_replace(Some(result));
        }
    }

    /// Drops old values and patches. Call this once per second. Returns the bytes of the staged values and the backlog.
    pub fn tick(&self) -> (usize, usize) {
        let keys = Vec::from_iter(lock(&self.state).staged.keys().cloned());
        let stored = keys.into_iter().map(|key| {
            let newest = self.store.newest_version(&Key::new(key.clone()));
            (key, newest)
        });
        let stored = BTreeMap::from_iter(stored);
        let state = &mut *lock(&self.state);
        state.tick += 1;
        let tick = state.tick;
        state.retain(|key, it| {
            let is_stored = stored.get(key).copied().flatten() >= Some(it.record.version);
            tick - it.used
                <= if it.is_offer || is_stored {
                    SPARE_TICKS
                } else {
                    STAGED_TICKS
                }
        });
        state.backlog.expire(tick.saturating_sub(BACKLOG_TICKS));
        (state.staged_bytes, state.backlog.bytes)
    }
}

impl State {
    fn retain(&mut self, is_kept: impl Fn(&Bytes, &Staged) -> bool) {
        self.staged.retain(|key, versions| {
            versions.retain(|it| is_kept(key, it));
            !versions.is_empty()
        });
        self.staged_bytes = self.staged.values().map(|it| bytes_of(it)).sum();
    }
}

/// Applies a chain to its base, which must be among the records that are `held`.
pub fn apply(held: &[Record], version: Version, chain: &Chain) -> Option<Record> {
    let first = chain.patches.first()?;
    let base = held.iter().find(|it| it.version == first.base)?.value()?;
    let mut patches = chain.patches.iter();
    let value = patches.try_fold(base.clone(), |value, it| patch::patched(value, &it.changes))?;
    Some(Record {
        version,
        expires_at: chain.expires_at,
        body: Body::Value(value.with_class(chain.class)),
    })
}
