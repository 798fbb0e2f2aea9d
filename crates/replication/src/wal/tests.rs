//! Writes a WAL to a disk in memory, and loads it into another store.

mod aside;
mod failures;
mod faults;
mod format;
mod streams;
mod successors;
mod transactions;
mod trees;

use std::time::Duration;

use bytes::Bytes;
use rand::{RngExt as _, rngs::StdRng};

use super::*;
use crate::{
    clock::{Entropy, LeapClock},
    key::{Database, Key},
    slot_set::SlotSet,
    store::{Body, Eviction, Form, Inventory, Limits, Policy, Record, Remnants, Value},
    version::{Stamp, Version},
};

const SLOTS: u16 = 8;
const NOW: u64 = 1000;
const LIMITS: Limits = Limits {
    capacity_entries: 10_000,
    memory_bytes: 1 << 24,
    tombstone_bytes: 1 << 20,
    tombstone_life_millis: 500,
    ghosts: 10_000,
    promises: 1000,
    eviction: Eviction::All,
    policy: Policy::S3Fifo,
    slots: SLOTS,
    key_hash: crate::key::KeyHash::Xxh3,
};
const AMPLE: u64 = 1 << 26;

/// A store with its WAL. The test calls what the background tasks would.
struct Node {
    disk: MemoryDisk,
    wal: Wal,
    store: Arc<Store>,
    clock: Arc<LeapClock>,
    metrics: Arc<Metrics>,
}

impl Node {
    /// A node that has not read its disk yet.
    fn on(disk: &MemoryDisk, limits: Limits, max: u64) -> Self {
        let identity = Identity {
            cluster_id: "cluster".to_owned(),
            node_name: "node1".to_owned(),
            boot_id: BootId(7),
            slots: SLOTS,
            key_hash: Default::default(),
            replication_factor: 3,
            write_quorum: 2,
        };
        let limit = SizeLimit {
            max,
            follows_data: false,
        };
        let (clock, metrics) = (Arc::new(LeapClock::default()), Arc::new(Metrics::new()));
        let files = Arc::new(disk.clone());
        let wal = Wal::new(
            files,
            identity,
            limit,
            SyncPolicy::Second,
            clock.clone(),
            metrics.clone(),
        );
        Self {
            store: Arc::new(Store::new(limits).with_wal(wal.sink())),
            disk: disk.clone(),
            wal,
            clock,
            metrics,
        }
    }

    fn new(limits: Limits, max: u64) -> Self {
        let node = Self::on(&MemoryDisk::default(), limits, max);
        node.wal.clear(BootId(7), None);
        node.wal.end_recovery();
        node
    }

    fn shared(&self) -> &Arc<Shared> {
        self.wal.0.as_ref().unwrap()
    }

    async fn load(&self) -> Result<Option<Loaded>, ReadError> {
        load(&self.shared().writer.disk, &self.store).await
    }

    /// Continues the WAL in a new process with these limits.
    async fn restarted(&self, limits: Limits) -> (Self, Ending) {
        let next = Self::on(&self.disk, limits, self.shared().writer.limit.max);
        let loaded = next.load().await.unwrap().expect("a log");
        assert!(loaded.is_complete());
        next.wal.resume(&loaded, loaded.boot_id()).await.unwrap();
        next.wal.end_recovery();
        (next, loaded.ending)
    }

    /// Writes the checkpoints that are due, and syncs.
    fn upkeep(&self) {
        let checkpoint = |slot| self.store.checkpoint(slot);
        self.shared().write_slice(&self.store, &checkpoint);
        self.shared().writer.sync();
    }

    /// Stores a value, and writes it as before a reply.
    fn set(&self, number: u64) {
        (self.store).write(&key(number), value(number, vec![b'v'; 20]), NOW);
        self.wal.write(()).into_inner();
    }

    fn records(&self) -> Vec<(Key, Record)> {
        let (slots, held) = (SlotSet::all(SLOTS), Inventory::default());
        self.store.scan(&slots, 0, usize::MAX, &held, NOW).records
    }

    /// The bounds of the slots, and the ghosts and promises that no flush has made irrelevant.
    fn remnants(&self) -> Remnants {
        let (slots, held) = (SlotSet::all(SLOTS), Inventory::default());
        let mut remnants = self.store.scan(&slots, 0, usize::MAX, &held, NOW).remnants;
        let flushed = self.store.flushed().first().map(|it| it.1);
        remnants.ghosts.retain(|it| Some(it.1) > flushed);
        remnants.promises.retain(|it| Some(it.1) > flushed);
        // The log has no receipt lists, so a restart raises the horizons.
        remnants.horizons.clear();
        remnants
    }

    fn aside_reasons(&self) -> Vec<String> {
        let logs = AsideLog::list(&self.disk).unwrap();
        logs.into_iter().map(|it| it.reason).collect()
    }

    fn segments(&self) -> Vec<String> {
        let starts = reader::segment_starts(&self.disk).unwrap();
        starts.into_iter().map(segment::name_of).collect()
    }
}

fn with_segment(bytes: &[u8]) -> MemoryDisk {
    let disk = MemoryDisk::default();
    let file = disk.open(&segment::name_of(1)).unwrap();
    file.append(bytes).unwrap();
    disk
}

fn key(number: u64) -> Key {
    Key::new(Bytes::from(format!("key-{number}")))
}

fn version(number: u64) -> Version {
    Version::new(Stamp::from_raw(Stamp::new(NOW, 0).raw() + number), 1)
}

fn value(number: u64, bytes: Vec<u8>) -> Record {
    let (bytes, form) = (bytes.into(), Form::Bytes);
    Record {
        version: version(number),
        expires_at: None,
        body: Body::Value(Value::of_flat(bytes, form)),
    }
}

/// Makes one random change with the version `step`.
fn change(store: &Store, step: u64, random: &mut StdRng) {
    let key = key(random.random_range(0..120));
    let mut record = value(step, vec![step as u8; random.random_range(0..200)]);
    match random.random_range(0..1000) {
        0 => drop(store.flush(&[(Database::new(0).unwrap(), version(step))])),
        1..5 => store.drop_slots(&SlotSet::from_iter([Slot(random.random_range(0..SLOTS))])),
        5..50 => {
            drop(store.promise(&key, version(step), NOW));
            store.raise_cutoff(key.slot(SLOTS), version(step / 2));
        }
        50..100 => {
            // The WAL stores the changes of a tree.
            let key = self::key(step % 2);
            let held = store
                .held_value(&key, None)
                .and_then(|it| it.value().cloned());
            let base = held.filter(|it| it.tree().is_some());
            let base = base.unwrap_or_else(|| Value::string(vec![b'x'; 5000].into(), Form::Text));
            let body = Body::Value(base.overwritten(step as usize % 5000, b"y", Form::Text, 0));
            if store.promise(&key, version(step), NOW).is_ok() {
                store.update(&key, Record { body, ..record }, NOW);
            }
        }
        kind => {
            match kind % 4 {
                0 => record.body = Body::Tombstone,
                1 => record.expires_at = Some(NOW + step),
                _ => {}
            }
            store.write(&key, record, NOW);
        }
    }
}

#[tokio::test]
async fn a_message_is_logged_only_when_all_earlier_changes_are_written() {
    let node = Node::new(LIMITS, AMPLE);
    (node.store).write(&key(1), value(1, vec![b'v']), NOW);
    assert!(node.wal.try_commit("reply").is_err());
    assert_eq!(node.wal.write("reply").into_inner(), "reply");
    assert!(node.wal.try_commit("reply").is_ok());
    assert_eq!(node.restarted(LIMITS).await.0.records(), node.records());
}

#[tokio::test]
async fn after_a_crash_the_store_has_what_it_had() {
    const LOG_BYTES: u64 = 128 << 10;
    for seed in 0..8 {
        let random = &mut Entropy::from_seed(seed).stream("changes");
        // Every second seed evicts.
        let capacity_entries = if seed % 2 == 0 { 1000 } else { 50 };
        let limits = Limits {
            capacity_entries,
            ..LIMITS
        };
        let (mut node, mut rewritten) = (Node::new(limits, LOG_BYTES), 0);
        for step in 1..=4000 {
            change(&node.store, step, random);
            node.wal.write(()).into_inner();
            assert_eq!(node.wal.failure(), None, "seed {seed}, step {step}");
            assert!(node.disk.bytes() <= LOG_BYTES);
            if step % 5 == 0 {
                node.upkeep();
            }
            if step % 333 == 0 {
                let (next, ending) = node.restarted(limits).await;
                assert_eq!(ending, Ending::Crashed);
                assert_eq!(next.records(), node.records(), "seed {seed}, step {step}");
                assert_eq!(next.remnants(), node.remnants(), "{seed}, {step}");
                for (key, record) in next.records() {
                    assert!(next.store.horizon(key.slot(SLOTS)) >= Some(record.version));
                }
                let written = &node.metrics.persistence_written_bytes;
                rewritten += written.get(crate::telemetry::WalSource::Checkpoint).get();
                node = next;
            }
        }
        assert!(rewritten > 0, "seed {seed} has written no checkpoint");
    }
}

#[tokio::test]
async fn values_that_no_longer_fit_stay_evicted() {
    let node = Node::new(LIMITS, AMPLE);
    (1..=100).for_each(|number| node.set(number));
    let small = Limits {
        capacity_entries: 10,
        ..LIMITS
    };
    let (node, _) = node.restarted(small).await;
    node.wal.write(()).into_inner();
    assert_eq!((node.records().len(), node.store.ghosts()), (10, 90));
    let (again, _) = node.restarted(LIMITS).await;
    assert_eq!(again.records(), node.records());
}

#[tokio::test]
async fn a_graceful_stop_survives_a_reboot() {
    let node = Node::new(LIMITS, AMPLE);
    node.set(1);
    node.wal.stop().await;
    // Background tasks run until the process ends.
    node.set(3);
    node.disk.lose_power(|| false);
    let (next, ending) = node.restarted(LIMITS).await;
    assert_eq!((ending, next.records()), (Ending::Stopped, node.records()));
    next.set(2);
    next.disk.lose_power(|| false);
    assert_eq!(next.restarted(LIMITS).await.1, Ending::PowerLoss);
}

#[tokio::test]
async fn an_overwritten_value_leaves_the_disk_within_a_day() {
    let node = Node::new(LIMITS, AMPLE);
    let has_secret = || {
        node.segments().iter().any(|name| {
            let mut bytes = Vec::new();
            node.disk.read(name, AMPLE, &mut bytes).unwrap();
            memchr::memmem::find(&bytes, b"secret").is_some()
        })
    };
    (node.store).write(&key(2), value(1, b"secret".to_vec()), NOW);
    node.set(2);
    node.upkeep();
    assert!(has_secret());
    node.clock.sleep(Duration::from_secs(24 * 3600 - 60)).await;
    (0..3).for_each(|_| node.upkeep());
    assert!(!has_secret());
    assert_eq!(node.restarted(LIMITS).await.0.records(), node.records());
}

#[tokio::test]
async fn a_node_that_leaves_deletes_its_log_after_the_handover() {
    let node = Node::new(LIMITS, AMPLE);
    node.set(1);
    node.wal.close(true).await;
    node.set(2);
    node.upkeep();
    assert!(node.segments().is_empty());
    assert_eq!(node.aside_reasons(), ["left"]);
    node.wal.note_handed_over().await;
    assert_eq!(node.disk.list().unwrap(), Vec::<String>::new());
}
