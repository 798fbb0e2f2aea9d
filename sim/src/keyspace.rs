//! Clients that set, delete, read, scan and flush keys in a Redis database that no other simulated client uses.
//!
//! This module also checks the results, because they depend on the requests of all these clients. It records violations
//! as [`Event::Broken`], and requires three things:
//!
//! - After an acknowledged flush, reads and scans return nothing that was acknowledged before the flush started.
//! - A scan includes each key whose value was acknowledged before the scan and can still be read after it. This is not
//!   required of keys that a flush may have removed from some owners only.
//! - In runs with little memory, a miss is final: after a read or a scan has found no value, no read returns a value that was
//!   acknowledged before. A miss is not judged if an owner has missed a write that another one has evicted (see `traces`).
//!
//! The checker later discards a violation if the write may have been lost, for example because too many owners lost
//! their memory after it.

mod traces;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use shard_cache_node::{
    clock::{Clock as _, Monotonic},
    coordinator::{
        Command, Consistency, Coordinator, Degrade, Detail, Request, RequestError, RequestOptions,
        Set, Ttl, Unavailable,
    },
    key::{Database, Key},
    keyspace::{Keyspace, ScanPage, ScanRequest, Scope},
    ring::SlotConfiguration,
    store::{Form, Value},
};

use crate::{
    cluster::Cluster,
    history::{Event, Invariant},
    options::Topology,
    workload,
    world::{HostId, Nanos},
};

/// Number of the Redis database that these clients use.
const DATABASE: u8 = 9;
const KEYS: u32 = 30;
const CLIENTS: u64 = 4;
/// A flush with an unknown outcome may take effect late. It may still remove writes that start up to this long after
/// the flush request ended. In nanoseconds.
const FLUSHED_WITH: Nanos = 1_000_000_000;
/// Number of attempts to get a page, each from a random node, before the scan is abandoned.
const PAGE_TRIES: u32 = 40;
const PAGE_PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Change {
    Set { key: u32, id: u64 },
    Delete { key: u32 },
    Flush,
}

/// Outcome of a change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Outcome {
    Done,
    /// Certainly not applied.
    Undone,
    /// May be applied, now or later.
    Unknown,
}

/// A change, the start and end of its request, and its outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct LogEntry {
    change: Change,
    began: Nanos,
    ended: Nanos,
    result: Outcome,
}

/// A read or a scan that has found no value of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Miss {
    began: Nanos,
    ended: Nanos,
    is_scan: bool,
}

/// All changes to the database, and the misses of each key that must be final.
#[derive(Default)]
struct ChangeLog {
    changes: Vec<LogEntry>,
    misses: BTreeMap<u32, Vec<Miss>>,
}

impl ChangeLog {
    /// Records the start of a change. Its outcome is unknown until it ends.
    fn begin(&mut self, change: Change, began: Nanos) -> usize {
        self.changes.push(LogEntry {
            change,
            began,
            ended: Nanos::MAX,
            result: Outcome::Unknown,
        });
        self.changes.len() - 1
    }

    fn end(&mut self, place: usize, ended: Nanos, result: Outcome) {
        let entry = &mut self.changes[place];
        (entry.ended, entry.result) = (ended, result);
    }

    fn set_of(&self, value: u64) -> Option<&LogEntry> {
        let mut changes = self.changes.iter();
        changes.find(|entry| matches!(entry.change, Change::Set { id, .. } if id == value))
    }

    /// Finds an acknowledged flush that started after the value was acknowledged, and ended before `asked`. If there is
    /// one, a read that started at `asked` must not return the value.
    fn flush_of(&self, value: u64, asked: Nanos) -> Option<&LogEntry> {
        let set = self
            .set_of(value)
            .filter(|set| set.result == Outcome::Done)?;
        let mut flushes = self.flushes_before(asked);
        flushes.find(|flush| set.ended < flush.began)
    }

    /// Finds an acknowledged flush that ended before `asked`, provided that no write can have stored the key after that
    /// flush started. If there is such a flush, a scan that started at `asked` must not list the key.
    fn flush_of_key(&self, listed: u32, asked: Nanos) -> Option<&LogEntry> {
        let is_set =
            |entry: &&LogEntry| matches!(entry.change, Change::Set { key, .. } if key == listed);
        let may_be_later = |flush: &LogEntry| {
            let mut sets = self.changes.iter().filter(is_set);
            sets.any(|set| match set.result {
                Outcome::Done => set.ended >= flush.began,
                Outcome::Undone => false,
                Outcome::Unknown => true,
            })
        };
        let mut flushes = self.flushes_before(asked);
        flushes.find(|flush| !may_be_later(flush))
    }

    /// Finds a miss that began after the value was acknowledged, and ended before `asked`. If there is one, a read that
    /// started at `asked` must not return the value. Also returns the set of the value.
    fn miss_of(&self, key: u32, value: u64, asked: Nanos) -> Option<(Miss, LogEntry)> {
        let set = self.set_of(value)?;
        let mut misses = self.misses.get(&key)?.iter();
        let miss = misses.find(|miss| set.ended < miss.began && miss.ended < asked)?;
        (set.result == Outcome::Done && !self.may_be_flushed(set)).then_some((*miss, *set))
    }

    /// Whether a flush may have removed the value of `set` from some owners only, or may still remove it.
    fn may_be_flushed(&self, set: &LogEntry) -> bool {
        self.changes.iter().any(|entry| {
            entry.change == Change::Flush
                && match entry.result {
                    Outcome::Done => entry.ended >= set.began,
                    Outcome::Undone => false,
                    Outcome::Unknown => entry.ended.saturating_add(FLUSHED_WITH) >= set.began,
                }
        })
    }

    fn flushes_before(&self, time: Nanos) -> impl Iterator<Item = &LogEntry> {
        let is_done =
            |entry: &&LogEntry| entry.change == Change::Flush && entry.result == Outcome::Done;
        self.changes
            .iter()
            .filter(is_done)
            .filter(move |entry| entry.ended < time)
    }

    /// Keys for which a set was acknowledged before `time`, and which may therefore exist at that time.
    fn stored_before(&self, time: Nanos) -> BTreeSet<u32> {
        let keys = self.changes.iter().filter_map(|entry| match entry.change {
            Change::Set { key, .. } if entry.result == Outcome::Done && entry.ended < time => {
                Some(key)
            }
            Change::Set { .. } | Change::Delete { .. } | Change::Flush => None,
        });
        keys.collect()
    }
}

#[derive(Clone)]
struct Client {
    cluster: Cluster,
    log: Arc<Mutex<ChangeLog>>,
    rng: SmallRng,
    id: u64,
}

/// A request to a node.
#[derive(Clone, Copy)]
enum DatabaseRequest {
    Change(Change),
    Get(u32),
    Page { cursor: u64, keys_max: usize },
}

enum DatabaseReply {
    Done,
    Value(Option<u64>),
    Page(ScanPage),
}

/// Runs all clients of this module until the virtual time `until`.
pub(crate) async fn run(cluster: Cluster, until: Nanos) {
    let rate = u64::from(cluster.options().load.flushed.max(1));
    let log = Arc::new(Mutex::new(ChangeLog::default()));
    let clients = (0..CLIENTS).map(|id| {
        let seed = cluster.options().seed ^ u64::from_be_bytes(*b"keyspace") ^ id << 40;
        let client = Client {
            cluster: cluster.clone(),
            log: Arc::clone(&log),
            rng: SmallRng::seed_from_u64(seed),
            id,
        };
        client.run(2_000_000_000 * CLIENTS / rate, until)
    });
    futures_util::future::join_all(clients).await;
}

impl Client {
    async fn run(mut self, pause_max: Nanos, until: Nanos) {
        let world = self.cluster.world().clone();
        for number in 0.. {
            let pause = self.rng.random_range(0..pause_max);
            world.sleep(Duration::from_nanos(pause)).await;
            if world.now() >= until {
                return;
            }
            let key = self.rng.random_range(0..KEYS);
            match self.rng.random_range(0..100) {
                0..3 => self.change(Change::Flush).await,
                3..10 => self.change(Change::Delete { key }).await,
                10..30 => self.scan().await,
                30..50 => {
                    self.read(key).await;
                }
                _ => {
                    let id = self.id << 40 | number;
                    self.change(Change::Set { key, id }).await;
                }
            }
        }
    }

    async fn change(&mut self, change: Change) {
        let began = self.cluster.world().now();
        let place = self.log().begin(change, began);
        let result = match self.ask(DatabaseRequest::Change(change)).await {
            Some(Ok(_)) => Outcome::Done,
            Some(Err(RequestError::Unavailable(_))) => Outcome::Undone,
            Some(Err(_)) | None => Outcome::Unknown,
        };
        let ended = self.cluster.world().now();
        self.log().end(place, ended, result);
        if (change, result) == (Change::Flush, Outcome::Done) {
            self.cluster.count_path("flush acknowledged", 1);
        }
    }

    /// Reads a key and returns the id of its value.
    async fn read(&mut self, key: u32) -> Option<u64> {
        let asked = self.cluster.world().now();
        let owners = self.owners_with_traces(key);
        let Some(Ok(DatabaseReply::Value(value))) = self.ask(DatabaseRequest::Get(key)).await
        else {
            return None;
        };
        let missed = value.and_then(|value| self.log().miss_of(key, value, asked));
        if let Some((miss, set)) = missed {
            let invariant = match miss.is_scan {
                true => Invariant::ScanComplete,
                false => Invariant::ReadYourWrites,
            };
            self.note_broken(
                invariant,
                Some(set.began),
                format!(
                    "key {key} of database {DATABASE}, read at {asked} ns, has the value of {set:?} after {miss:?}"
                ),
            );
        }
        if value.is_none() {
            self.note_miss(key, owners, asked, false);
        }
        let flush = value.and_then(|value| self.log().flush_of(value, asked).copied());
        if let Some(flush) = flush {
            self.note_broken(
                Invariant::FlushFinal,
                Some(flush.began),
                format!(
                    "key {key} of database {DATABASE}, read at {asked} ns, has a value that was flushed by {flush:?}"
                ),
            );
        }
        value
    }

    /// The configuration of a key's slot, if a miss of the key must now be final.
    fn owners_with_traces(&self, key: u32) -> Option<SlotConfiguration> {
        if is_ample(&self.cluster.options().topology) {
            return None;
        }
        let name = Bytes::from(format!("key-{key}"));
        let key = Key::new(Database::new(DATABASE)?.stored(name));
        traces::on_all_owners(&self.cluster, &key)
    }

    /// Records a miss that has just ended. `owners` is the result of [`Self::owners_with_traces`] from when it began.
    fn note_miss(&self, key: u32, owners: Option<SlotConfiguration>, began: Nanos, is_scan: bool) {
        if owners.is_some() && owners == self.owners_with_traces(key) {
            let miss = Miss {
                began,
                ended: self.cluster.world().now(),
                is_scan,
            };
            self.log().misses.entry(key).or_default().push(miss);
            self.cluster.count_path("final miss", 1);
        }
    }

    async fn scan(&mut self) {
        let began = self.cluster.world().now();
        let owners = Vec::from_iter((0..KEYS).map(|key| self.owners_with_traces(key)));
        let Some(listed) = self.list().await else {
            return;
        };
        self.cluster.count_path("database listed", 1);
        for key in &listed {
            let flush = self.log().flush_of_key(*key, began).copied();
            if let Some(flush) = flush {
                self.note_broken(
                    Invariant::FlushFinal,
                    Some(flush.began),
                    format!(
                        "a scan that began at {began} ns lists key {key}, which was flushed by {flush:?}"
                    ),
                );
            }
        }
        let stored = self.log().stored_before(began);
        if !is_ample(&self.cluster.options().topology) {
            for key in stored.difference(&listed) {
                self.note_miss(*key, owners[*key as usize], began, true);
            }
            for key in stored.difference(&listed) {
                self.read(*key).await;
            }
            return;
        }
        for key in stored.difference(&listed) {
            let Some(value) = self.read(*key).await else {
                continue;
            };
            let log = self.log();
            let set = log.set_of(value).copied();
            let set = set.filter(|set| {
                set.result == Outcome::Done && set.ended < began && !log.may_be_flushed(set)
            });
            drop(log);
            if let Some(set) = set {
                self.note_broken(
                    Invariant::ScanComplete,
                    Some(set.began),
                    format!(
                        "a scan that began at {began} ns omits key {key}, which existed before and after it: {set:?}"
                    ),
                );
            }
        }
    }

    /// Reads all pages of a scan from random nodes. `None` if the cluster does not respond.
    async fn list(&mut self) -> Option<BTreeSet<u32>> {
        let keys_max = self.rng.random_range(1..20);
        let (mut listed, mut cursor) = (BTreeSet::new(), 0);
        let mut tries = 0;
        loop {
            match self.ask(DatabaseRequest::Page { cursor, keys_max }).await {
                Some(Ok(DatabaseReply::Page(page))) => {
                    tries = 0;
                    listed.extend(page.keys.iter().filter_map(number_of));
                    match page.next_cursor {
                        Some(next) => cursor = next,
                        None => return Some(listed),
                    }
                }
                Some(_) | None if tries < PAGE_TRIES => {
                    tries += 1;
                    self.cluster.world().sleep(PAGE_PAUSE).await;
                }
                Some(_) | None => return None,
            }
        }
    }

    /// Sends a request to a random node. `None` if the node stopped or did not respond in time.
    async fn ask(&mut self, asked: DatabaseRequest) -> Option<Result<DatabaseReply, RequestError>> {
        let options = self.cluster.options();
        let node = self.rng.random_range(0..options.topology.nodes);
        let (budget, patience) = workload::times(&mut self.rng, options);
        let Some((keyspace, coordinator)) = self.cluster.node(node).map(|node| {
            let coordinator = Arc::clone(node.coordinator());
            (node.keyspace(), coordinator)
        }) else {
            return Some(Err(Unavailable::Joining.into()));
        };
        let clock = self.cluster.world().clock(HostId(node));
        let deadline = clock.monotonic() + budget.unwrap_or(options.load.deadline.0);
        // Sets are batched only in runs without a planted bug, because batches would bypass the bug.
        let may_join = options.plant.is_none();
        let request =
            async move { execute(&keyspace, &coordinator, deadline, may_join, asked).await };
        let reply = self.cluster.request(node, patience, request);
        reply.await.ok()
    }

    /// Records a violation. `written_ns` is the start of the write or flush that had no effect.
    fn note_broken(&self, invariant: Invariant, written_ns: Option<u64>, what: String) {
        let recorder = self.cluster.recorder();
        recorder.mark(Event::Broken {
            invariant,
            written_ns,
            what,
        });
    }

    fn log(&self) -> MutexGuard<'_, ChangeLog> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn execute(
    keyspace: &Keyspace,
    coordinator: &Coordinator,
    deadline: Monotonic,
    may_join: bool,
    asked: DatabaseRequest,
) -> Result<DatabaseReply, RequestError> {
    coordinator.check_admitting()?;
    let database = Database::new(DATABASE).unwrap_or_default();
    let options = RequestOptions {
        consistency: Consistency::Quorum,
        degrade: Degrade::Refuse,
        arrived: deadline,
        deadline,
        update_grace_millis: 0,
        awaits_outcome: false,
        detail: Detail::ResultOnly,
        accepts_local: false,
    };
    let named = |name: String| Key::new(database.stored(Bytes::from(name)));
    let (key, command) = match asked {
        DatabaseRequest::Change(Change::Flush) => {
            keyspace.flush(Scope::Database(database), deadline).await?;
            return Ok(DatabaseReply::Done);
        }
        DatabaseRequest::Page { cursor, keys_max } => {
            let request = ScanRequest {
                database,
                prefix: Bytes::from_static(b"key-"),
                cursor,
                keys_max,
                deadline,
            };
            return Ok(DatabaseReply::Page(keyspace.scan(request).await?));
        }
        DatabaseRequest::Get(key) => (key, Command::Get),
        DatabaseRequest::Change(Change::Delete { key }) => (key, Command::Delete),
        DatabaseRequest::Change(Change::Set { key, id }) => {
            let value = Value::of_flat(Bytes::copy_from_slice(&id.to_be_bytes()), Form::Bytes);
            let ttl = Ttl::Never;
            if may_join && id % 2 == 1 {
                // Uses the batch path, which nodes take for Redis commands that arrive together.
                let names = [format!("beside-{key}"), format!("key-{key}")];
                let sets = names.map(|name| Set {
                    key: named(name),
                    value: value.clone(),
                    ttl,
                });
                let mut results = coordinator.writes.set_batch(&sets, options).await;
                let result = results.pop().transpose()?;
                return result
                    .map(|_| DatabaseReply::Done)
                    .ok_or(Unavailable::Joining.into());
            }
            (key, Command::Set { value, ttl })
        }
    };
    let request = Request {
        key: named(format!("key-{key}")),
        command,
        options,
        trace: None,
    };
    let done = coordinator.execute(request).await.result?;
    let value = done
        .hit
        .and_then(|hit| hit.value.slice(0..usize::MAX).as_ref().try_into().ok());
    Ok(match asked {
        DatabaseRequest::Get(_) => DatabaseReply::Value(value.map(u64::from_be_bytes)),
        DatabaseRequest::Change(_) | DatabaseRequest::Page { .. } => DatabaseReply::Done,
    })
}

fn number_of(name: &Bytes) -> Option<u32> {
    std::str::from_utf8(name)
        .ok()?
        .strip_prefix("key-")?
        .parse()
        .ok()
}

/// Whether the limits are so high that no owner evicts a value.
pub(crate) fn is_ample(topology: &Topology) -> bool {
    let ample = Topology::default();
    topology.capacity_entries >= ample.capacity_entries
        && topology.memory_bytes >= ample.memory_bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(changes: &[(Change, Nanos, Nanos, Outcome)]) -> ChangeLog {
        let changes = changes.iter();
        let changes = changes.map(|(change, began, ended, result)| LogEntry {
            change: *change,
            began: *began,
            ended: *ended,
            result: *result,
        });
        ChangeLog {
            changes: changes.collect(),
            ..ChangeLog::default()
        }
    }

    const SET: Change = Change::Set { key: 1, id: 7 };

    #[test]
    fn a_value_that_was_acknowledged_before_a_flush_is_not_read_after_it() {
        for (set, flush, asked, is_forbidden) in [
            ((1, 2, Outcome::Done), (3, 5, Outcome::Done), 6, true),
            ((1, 2, Outcome::Done), (3, 5, Outcome::Done), 4, false),
            ((1, 4, Outcome::Done), (3, 5, Outcome::Done), 6, false),
            ((1, 2, Outcome::Unknown), (3, 5, Outcome::Done), 6, false),
            ((1, 2, Outcome::Done), (3, 5, Outcome::Unknown), 6, false),
        ] {
            let of = |change, (began, ended, result)| (change, began, ended, result);
            let log = log(&[of(SET, set), of(Change::Flush, flush)]);
            let found = log.flush_of(7, asked).is_some();
            assert_eq!(found, is_forbidden, "{set:?} {flush:?} {asked}");
        }
    }

    #[test]
    fn what_a_flush_may_have_removed_in_part_need_not_be_listed() {
        let set = (SET, 10, 20, Outcome::Done);
        for (flush, may_be_gone) in [
            ((1, 9, Outcome::Done), false),
            ((1, 10, Outcome::Done), true),
            ((30, 40, Outcome::Done), true),
            ((30, 40, Outcome::Undone), false),
            ((1, 9, Outcome::Unknown), true),
        ] {
            let (began, ended, result) = flush;
            let log = log(&[set, (Change::Flush, began, ended, result)]);
            let found = log.may_be_flushed(&log.changes[0]);
            assert_eq!(found, may_be_gone, "{flush:?}");
        }
    }

    #[test]
    fn a_key_is_not_listed_after_a_flush_unless_it_may_have_been_stored_since() {
        let flush = (Change::Flush, 3, 5, Outcome::Done);
        let before = (SET, 1, 2, Outcome::Done);
        assert!(log(&[before, flush]).flush_of_key(1, 6).is_some());
        assert!(log(&[before, flush]).flush_of_key(1, 5).is_none());
        for (began, ended, result) in [(4, 6, Outcome::Done), (1, 2, Outcome::Unknown)] {
            let later = (SET, began, ended, result);
            assert!(log(&[before, flush, later]).flush_of_key(1, 7).is_none());
        }
    }
}
