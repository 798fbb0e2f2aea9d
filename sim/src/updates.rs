//! Clients of atomic updates. Usually several of them update the same key at the same time.
//!
//! A write sets or appends the id of its operation, so that a value shows the order of the operations. On keys that
//! hold a number, updates add a random number instead of appending. In some runs, a share of the updates are sent as
//! Redis commands: see the module `redis`.

use std::{
    collections::BTreeMap,
    ops::{Range, RangeInclusive},
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use crate::{
    client_request::{ClientRequest, Content, VALUE_BYTES_MIN, key_name},
    cluster::Cluster,
    history::{Change, Condition, Consistency, Degrade, Request, TimeToLive, ValueId, Version},
    options::{Options, UPDATED_AT_ONCE},
    redis::{self, KeyChange, RedisRequest},
    workload::{self, Client},
    world::{Nanos, nanos},
};

/// Id of the client that sends the updates. Higher than the ids of the clients in the module `workload`.
const UPDATER: u32 = 1 << 16;
/// Number of operations that start at about the same time on one key.
const BURST: RangeInclusive<u32> = 1..=5;
/// Network latency between client and node, in one direction.
const WAY_NANOS: Range<Nanos> = 30_000..3_000_000;
/// How long clients update the same keys. After a longer time, a key would have too many operations with an unknown
/// outcome, and the checker would have to search too many possible orders.
const SAME_KEYS: Duration = Duration::from_secs(20);
/// Range of the random numbers that clients add. The range is so large that different combinations of these numbers are
/// unlikely to have the same sum. A sum therefore shows which additions were applied.
const ADDED: Range<u64> = 1..1 << 40;

struct Updater {
    cluster: Cluster,
    client: Client,
    rng: SmallRng,
    /// The newest version of each key that any client has seen.
    seen: BTreeMap<String, Version>,
    /// Number of operations in the recorded history of the run whose versions `look` has already added to `seen`.
    taken: usize,
}

/// Updates keys until `until`.
pub(crate) async fn run(cluster: Cluster, until: Nanos) {
    let rate = u64::from(cluster.options().load.updates);
    let world = cluster.world().clone();
    let mut updater = Updater {
        client: Client::new(cluster.clone(), UPDATER),
        rng: SmallRng::seed_from_u64(cluster.options().seed ^ u64::from_be_bytes(*b"updates!")),
        cluster,
        seen: BTreeMap::new(),
        taken: 0,
    };
    if rate == 0 {
        return;
    }
    loop {
        let count = updater.rng.random_range(BURST);
        let pause = updater.rng.random_range(0..2_000_000_000 / rate) * u64::from(count);
        world.sleep(Duration::from_nanos(pause)).await;
        if world.now() >= until {
            return;
        }
        updater.look();
        let keys = keys_at(updater.cluster.options(), world.now());
        let key = updater.rng.random_range(keys.clone());
        for _ in 0..count {
            if updater.uses_redis() {
                let request = updater.choose_redis(key, keys.clone());
                let sent = redis::send(updater.cluster.clone(), request);
                world.spawn(updater.cluster.outside(), sent);
                continue;
            }
            let ask = updater.choose(key);
            let asked = updater.client.ask(ask);
            world.spawn(updater.cluster.outside(), async move {
                asked.await;
            });
        }
    }
}

/// Number of keys that a run of this duration needs, so that clients update each key for [`SAME_KEYS`] and never return
/// to it.
pub(crate) fn keys_for(duration: Duration) -> u32 {
    let rounds = nanos(duration).div_ceil(nanos(SAME_KEYS)).max(1);
    UPDATED_AT_ONCE * u32::try_from(rounds).unwrap_or(u32::MAX)
}

/// The keys that are updated at this time.
fn keys_at(options: &Options, now: Nanos) -> Range<u32> {
    let all = options.load.updated_keys();
    if options.has_turnover {
        return all;
    }
    let at_once = options.load.updated_at_once;
    let groups = (all.end - all.start).div_ceil(at_once);
    let round = now / nanos(SAME_KEYS) % u64::from(groups);
    let begin = all.start + at_once * u32::try_from(round).unwrap_or(0);
    begin..all.end.min(begin + at_once)
}

impl Updater {
    /// Adds to `seen` the versions from the operations that were recorded since the last call.
    fn look(&mut self) {
        let Self {
            cluster,
            seen,
            taken,
            ..
        } = self;
        *taken = cluster.recorder().operations_after(*taken, |operation| {
            if let Some(version) = operation.seen_version() {
                let newest = seen.entry(operation.key.clone()).or_default();
                *newest = version.max(*newest);
            }
        });
    }

    fn choose(&mut self, key: u32) -> ClientRequest {
        let request = self.request(key);
        let rng = &mut self.rng;
        let options = self.cluster.options();
        let (budget, patience) = workload::times(rng, options);
        ClientRequest {
            node: rng.random_range(0..options.topology.nodes),
            key,
            request,
            consistency: if rng.random_ratio(1, 8) && !options.has_only_default_requests() {
                Consistency::All
            } else {
                Consistency::Quorum
            },
            degrade: Degrade::Refuse,
            budget,
            patience,
            value_bytes: VALUE_BYTES_MIN,
            by_default: false,
            there: Duration::from_nanos(rng.random_range(WAY_NANOS)),
            back: Duration::from_nanos(rng.random_range(WAY_NANOS)),
        }
    }

    /// Whether the next update is sent as a Redis command. In runs without Redis commands, it does not advance the
    /// random generator, so that it has no effect on the other random choices.
    fn uses_redis(&mut self) -> bool {
        let share = self.cluster.options().load.redis;
        share > 0 && self.rng.random_range(0..100) < share
    }

    /// Draws a command that changes `key`, or a transaction or a pipeline that may also change another one of `keys`.
    fn choose_redis(&mut self, key: u32, keys: Range<u32>) -> RedisRequest {
        let is_transaction = self.rng.random_bool(0.6);
        let other = self.rng.random_range(keys);
        let pipelines = self.cluster.options().load.pipelines;
        let has_other = other != key
            && match is_transaction {
                true => self.rng.random_bool(0.5),
                false => pipelines > 0 && self.rng.random_ratio(pipelines, 100),
            };
        let changed = [key].into_iter().chain(has_other.then_some(other));
        let changes = changed.map(|key| self.redis_change(key)).collect();
        let rng = &mut self.rng;
        let options = self.cluster.options();
        let (_, patience) = workload::times(rng, options);
        RedisRequest {
            node: rng.random_range(0..options.topology.nodes),
            client: UPDATER,
            changes,
            is_transaction,
            patience,
            there: Duration::from_nanos(rng.random_range(WAY_NANOS)),
            back: Duration::from_nanos(rng.random_range(WAY_NANOS)),
        }
    }

    fn redis_change(&mut self, key: u32) -> KeyChange {
        let id = self.client.take_id();
        let value = match Content::of(key) {
            Content::Number => self.rng.random_range(ADDED),
            Content::Padded | Content::Ids => id,
        };
        KeyChange {
            id,
            key,
            value: ValueId(value),
        }
    }

    fn request(&mut self, key: u32) -> Request {
        let value = ValueId(self.client.next_id());
        let version = self.seen.get(&key_name(key)).copied();
        let as_seen = Some(Condition::Version(version.unwrap_or_default()));
        let share = self.cluster.options().load.appends;
        let kind = match share > 0 && self.rng.random_range(0..100) < share {
            true => u32::MAX,
            false => self.rng.random_range(0..20),
        };
        let (condition, change) = match kind {
            0..5 => return Request::Get,
            5 => return Request::Delete,
            6..9 => {
                let life = TimeToLive::Never;
                return Request::Set { value, life };
            }
            9..11 => (Some(Condition::Absent), Change::Set(value)),
            11..13 => (as_seen, Change::Set(value)),
            13 => (as_seen, Change::Delete),
            _ if Content::of(key) == Content::Number => {
                let added = self.rng.random_range(ADDED);
                (None, Change::Add(ValueId(added)))
            }
            _ => (None, Change::Append(value)),
        };
        Request::Update { condition, change }
    }
}
