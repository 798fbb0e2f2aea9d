//! Derives the options of a run from its seed. The order of random draws must not change, because otherwise every seed
//! would produce a different run. New options use a generator of their own, see [`option_rng`].

use std::{collections::BTreeSet, time::Duration};

use clap::ValueEnum as _;
use rand::{RngExt as _, rngs::SmallRng};
use shard_cache_node::config::{GossipProfile, KeyHash, Reads, SyncPolicy};

use crate::{
    client_request::KEY_BYTES_MAX,
    fault::FaultKind,
    options::{Load, Network, Options, Topology, first_nodes_of_joined, option_rng},
    span::Span,
    turnover, updates,
};

/// Maximum number of operations per second. A higher rate takes longer to simulate, and finds few additional bugs.
const RATE_MAX: u32 = 200;
/// Number of seed nodes (which a starting node contacts to find the cluster) in the runs that use the nodes with the
/// lowest numbers as seed nodes.
const SEED_NODES: u16 = 3;
/// Rate limit of background copies, in bytes per second, in runs in which new nodes replace old ones (`succession`). It
/// is the lowest value that a node accepts, so that slot copies take long.
const COPIED_BYTES_MIN: usize = 64 << 10;
/// The configuration requires that a queue's size limit exceeds the largest entry by at least this many bytes.
const QUEUE_SLACK_BYTES: usize = 64 << 10;

const fn seconds(seconds: u64) -> Span {
    Span(Duration::from_secs(seconds))
}

const fn millis(millis: u64) -> Span {
    Span(Duration::from_millis(millis))
}

impl Options {
    pub fn of_seed(seed: u64, duration: Duration) -> Self {
        if turnover::is_drawn_by(seed) {
            return turnover::options(seed, duration);
        }
        let mut options = Self::draw(seed, duration);
        // One run in ten has a list that is mostly empty, and one-way resets.
        if seed % 10 == 7 {
            options.load.queues = 60;
            options.faults.insert(FaultKind::Reset);
        }
        options
    }

    /// The options of a run in which the nodes have data directories.
    pub fn with_disks(seed: u64, duration: Duration) -> Self {
        let (mut options, rng) = (
            Self::draw(seed, duration),
            &mut option_rng(seed, *b"disks_of"),
        );
        let kinds = FaultKind::value_variants()
            .iter()
            .copied()
            .filter(|it| it.needs_disks() && *it != FaultKind::Blackout);
        (options.faults)
            .extend(kinds.filter(|it| *it == FaultKind::Outage || rng.random_bool(0.5)));
        // If all nodes restart with wrong system clocks, they cannot know how long they were offline.
        let excluded = match rng.random_bool(0.15) {
            true => [FaultKind::Outage, FaultKind::Reboot],
            false => [FaultKind::ClockJump, FaultKind::Setback],
        };
        options.faults.retain(|it| !excluded.contains(it));
        let Self { topology, load, .. } = &mut options;
        if rng.random_bool(0.3) {
            topology.capacity_entries = 50;
        }
        if rng.random_bool(0.3) {
            load.flushed = 12;
        }
        // Small enough for many checkpoints, with room for the states that all slots pass when the ring changes.
        let data =
            usize::from(topology.slots) * 1536 + load.keys as usize * load.value_bytes + (32 << 10);
        topology.log_bytes = Some((3 * data + 8 * load.huge_value_bytes()) as u64);
        options
    }

    /// The options of a run with data directories and blackouts. Half of the runs sync before each reply.
    pub fn with_blackouts(seed: u64, duration: Duration) -> Self {
        let mut options = Self::with_disks(seed, duration);
        let rng = &mut option_rng(seed, *b"blackout");
        // If all nodes restart with wrong system clocks, they cannot know how long they were offline.
        let excluded = [FaultKind::ClockJump, FaultKind::Setback, FaultKind::Reboot];
        options.faults.retain(|it| !excluded.contains(it));
        if rng.random_bool(0.5) {
            options.faults.remove(&FaultKind::Outage);
        }
        options.faults.insert(FaultKind::Blackout);
        if rng.random_bool(0.5) {
            options.topology.sync = Some(SyncPolicy::Batch);
        } else {
            // These clients judge their own replies, and do not know what was synced.
            (options.load.flushed, options.load.tracking_clients) = (0, 0);
            (options.load.transactions, options.load.collections) = (0, 0);
            options.load.fills = 0;
        }
        options
    }

    /// Lowers the limits for tombstones and ghosts, so that nodes raise marks all the time. In a third of the runs, nodes
    /// also evict.
    #[must_use]
    pub fn scarce(mut self) -> Self {
        let rng = &mut option_rng(self.seed, *b"scarcity");
        self.topology.tombstone_bytes = rng.random_range(5_000..10_000);
        self.topology.ghosts = rng.random_range(0..20);
        self.load.delete = self.load.delete.max(10);
        if rng.random_ratio(1, 3) {
            self.topology.capacity_entries = rng.random_range(5..50);
        }
        self
    }

    /// Puts the nodes into replica sets, most of them of N nodes. Most runs also have the key hash of Redis, and local reads.
    #[must_use]
    pub fn with_replica_sets(mut self) -> Self {
        let (rng, topology) = (&mut option_rng(self.seed, *b"rep_sets"), &mut self.topology);
        topology.replica_set_size = Some(match rng.random_bool(0.8) {
            true => topology.replication_factor.into(),
            false => rng.random_range(1..=4),
        });
        topology.adopts_sets = rng.random_bool(0.25);
        topology.key_hash = rng.random_bool(0.75).then_some(KeyHash::Redis);
        match rng.random_bool(0.75) {
            true => self.with_local_reads(),
            false => self,
        }
    }

    /// Adds the clients that test local reads, unless the run can lose acknowledged writes.
    #[must_use]
    pub fn with_local_reads(mut self) -> Self {
        // Some clients judge their own replies, and do not know what was synced.
        let may_lose_writes = self.faults.contains(&FaultKind::Blackout)
            && self.topology.sync != Some(SyncPolicy::Batch);
        if !may_lose_writes {
            (self.topology.reads, self.load.local_reads) = (None, 20);
        }
        self
    }

    fn draw(seed: u64, duration: Duration) -> Self {
        let rng = &mut option_rng(seed, *b"options!");
        let mut topology = owners(rng);
        let nodes = topology.nodes;
        let faults = FaultKind::value_variants().iter().copied();
        let faults = faults
            .filter(|it| !it.needs_disks() && rng.random_bool(0.5))
            .collect();
        let mut load = requests(rng);
        load.rate = (u32::from(nodes) * 40).min(RATE_MAX);
        deletions(rng, &mut topology);
        // In some runs, the first ring forms with two nodes, and the third one joins while the ring is still empty.
        if nodes == 3 && rng.random_bool(0.5) {
            topology.min_members = Some(2);
        }
        // If the number of nodes does not exceed the replication factor, the ring never drops a failed member, so
        // `ring_down_grace` has no effect.
        topology.ring_down_grace = seconds([0, 1, 20][rng.random_range(0..3)]);
        let losses = if rng.random_bool(0.15) { 2 } else { 1 };
        topology.slots = slots(rng.random_range(0..4), nodes);
        load.clients = rng.random_range(8..=24);
        load.keys = [20, 100, 500, 2000][rng.random_range(0..4)];
        load.default_ttl = seconds([3600, 3600, 4, 0][rng.random_range(0..4)]);
        topology.seeds = Some(seeds(rng, first_nodes_of_joined(nodes)));
        topology.zones = zones(seed);
        topology.reads = (seed % 4 == 3).then_some(Reads::Quorum);
        topology.secret = option_rng(seed, *b"secretly").random_bool(0.25);
        topology.ghosts = ghosts(seed, topology.ghosts);
        (topology.inline_bytes, load.appends) = large_values(seed);
        load.flushed = flushed(seed);
        load.fills = fills(seed);
        load.redis = redis(seed);
        load.pipelines = pipelines(seed);
        load.tracking_clients = tracking_clients(seed);
        (load.transactions, topology.lease_percent) = transactions(seed);
        load.collections = collections(seed);
        if load.collections > 0 {
            load.huge_value_bytes = Some(load.huge_value_bytes().max(4096));
        }
        load.updated_keys = updates::keys_for(duration);
        let succession = succession(seed, &topology, &faults);
        if succession.is_some() {
            topology.copied_bytes = COPIED_BYTES_MIN;
        }
        limits(rng, &mut topology, load.huge_value_bytes() + KEY_BYTES_MAX);
        load.deadline = millis(if rng.random_bool(0.12) {
            rng.random_range(10..=80)
        } else {
            rng.random_range(300..=2000)
        });
        Self {
            seed,
            duration,
            topology,
            network: Network {
                delay: Span(Duration::from_micros(rng.random_range(50..=2000))),
                jitter: Span(Duration::from_micros(rng.random_range(20..=2000))),
                loss_percent: 0.0,
                clock_skew_ms: rng.random_range(0..=80),
                clock_drift_ppm: rng.random_range(0..=100),
            },
            load,
            losses,
            succession,
            has_turnover: false,
            has_one_fault: false,
            incident: None,
            faults,
            calm: Duration::from_millis(rng.random_range(1_000..=20_000)),
            plant: None,
            given: None,
        }
    }
}

/// Draws the number of nodes, the replication factor and the quorums. In some runs all nodes own all keys, so the loss
/// of a node does not change the owners. In most other runs the ring has more nodes than a slot has owners.
fn owners(rng: &mut SmallRng) -> Topology {
    let nodes = if rng.random_bool(0.25) {
        3
    } else {
        rng.random_range(3..=10)
    };
    let owned_by_all = nodes <= 7 && rng.random_bool(0.25);
    let drawn = [3, 3, 3, 3, 3, 2, 2, 4, 5, 1][rng.random_range(0..10)];
    let all = u8::try_from(nodes).unwrap_or(u8::MAX);
    let replication_factor = if owned_by_all { all } else { drawn.min(all) };
    let (read, write) = quorums(rng, replication_factor);
    Topology {
        nodes,
        replication_factor,
        read_quorum: Some(read),
        write_quorum: Some(write),
        ..Topology::default()
    }
}

/// Draws the read quorum and the write quorum. Usually both are majorities, otherwise any values that the configuration
/// accepts.
fn quorums(rng: &mut SmallRng, replication_factor: u8) -> (u8, u8) {
    let majority = replication_factor / 2 + 1;
    if rng.random_bool(0.85) {
        return (majority, majority);
    }
    let write = rng.random_range(majority..=replication_factor);
    let read_min = (replication_factor - majority + 1).max(replication_factor - write + 1);
    (rng.random_range(read_min..=replication_factor), write)
}

fn requests(rng: &mut SmallRng) -> Load {
    let mut load = Load {
        set: rng.random_range(20..=60),
        delete: rng.random_range(0..=15),
        ttl: rng.random_range(0..=20),
        one: rng.random_range(0..=15),
        all: rng.random_range(0..=15),
        degrade: if rng.random_bool(0.3) { 5 } else { 0 },
        value_bytes: [300, 300, 300, 20_000][rng.random_range(0..4)],
        ..Load::default()
    };
    if rng.random_bool(0.15) {
        load.huge_value_bytes = Some(1 << 20);
    }
    load
}

/// Draws how long nodes keep tombstones and hints. Hints must expire first, because a late hint could otherwise restore
/// a deleted key whose tombstone is gone.
fn deletions(rng: &mut SmallRng, topology: &mut Topology) {
    if rng.random_bool(0.2) {
        topology.tombstone_life = seconds(rng.random_range(30..180));
    }
    topology.hint_window = if rng.random_bool(0.3) {
        seconds(rng.random_range(1..25))
    } else {
        topology
            .hint_window
            .min(Span(topology.tombstone_life.0 / 2))
    };
}

/// Draws resource limits and timeouts. Each resource limit is low in some runs, and otherwise keeps its default.
fn limits(rng: &mut SmallRng, topology: &mut Topology, entry_bytes_max: usize) {
    if rng.random_bool(0.2) {
        topology.profile = GossipProfile::Local;
    }
    if rng.random_bool(0.08) {
        topology.capacity_entries = 50;
    }
    if rng.random_bool(0.08) {
        topology.memory_bytes = entry_bytes_max as u64 + rng.random_range(10_000..200_000);
    }
    if rng.random_bool(0.2) {
        topology.hint_bytes = 5_000;
    }
    if rng.random_bool(0.08) {
        topology.tombstone_bytes = rng.random_range(500..5_000);
    }
    if rng.random_bool(0.2) {
        topology.queue_bytes = entry_bytes_max + QUEUE_SLACK_BYTES;
    }
    if rng.random_bool(0.1) {
        topology.requests_max = rng.random_range(2..20);
    }
    topology.stall_timeout = millis(rng.random_range(50..=500));
    topology.reconnect_max = millis([1_000, 1_000, 100, 5_000][rng.random_range(0..4)]);
    topology.hedge_after = millis(rng.random_range(1..=100));
    topology.hedge_share = [0.0, 0.1, 0.1, 1.0][rng.random_range(0..4)];
}

/// Number of slots. It is high only with few nodes, because nodes exchange the state of every slot, which is slow to
/// simulate for many nodes.
const fn slots(drawn: usize, nodes: u16) -> u16 {
    if nodes <= 4 {
        [16, 64, 256, 1024][drawn]
    } else {
        [16, 64, 64, 256][drawn]
    }
}

/// Draws the number of zones. It is 0 in most runs.
fn zones(seed: u64) -> u16 {
    let mut rng = option_rng(seed, *b"zones_of");
    if rng.random_bool(0.3) {
        rng.random_range(2..=4)
    } else {
        0
    }
}

/// Draws the limit on ghosts: below 100 in one run of ten, and otherwise `usual`, which is more than a run needs.
fn ghosts(seed: u64, usual: usize) -> usize {
    let mut rng = option_rng(seed, *b"ghosts_o");
    if rng.random_bool(0.1) {
        rng.random_range(0..100)
    } else {
        usual
    }
}

/// Draws `inline_bytes` and `appends`. In half of the runs, values grow, and take the paths of large ones.
fn large_values(seed: u64) -> (Option<usize>, u32) {
    let mut rng = option_rng(seed, *b"inline_b");
    match rng.random_bool(0.5) {
        true => (Some(rng.random_range(8..64)), rng.random_range(40..95)),
        false => (None, 0),
    }
}

/// Draws the requests per second on a separate database, which clients also scan and flush. It is 0 in most runs.
fn flushed(seed: u64) -> u32 {
    let mut rng = option_rng(seed, *b"flushed_");
    if rng.random_bool(0.3) { 12 } else { 0 }
}

/// The percentage of the single Redis commands that are sent in pipelines. It is 0 in three of four runs.
const fn pipelines(seed: u64) -> u32 {
    if seed % 4 == 3 { 50 } else { 0 }
}

/// Draws the percentage of the atomic updates that are sent as Redis commands. It is 0 in most runs.
fn redis(seed: u64) -> u32 {
    let mut rng = option_rng(seed, *b"redis_cl");
    if rng.random_bool(0.3) { 50 } else { 0 }
}

/// Draws the rate of reads with fill tokens. It is 0 in most runs.
pub(crate) fn fills(seed: u64) -> u32 {
    let mut rng = option_rng(seed, *b"fills___");
    if rng.random_bool(0.3) { 40 } else { 0 }
}

/// Draws the number of clients that keep local copies. It is 0 in most runs.
fn tracking_clients(seed: u64) -> u16 {
    let mut rng = option_rng(seed, *b"tracking");
    if rng.random_bool(0.4) { 4 } else { 0 }
}

/// Draws the requests per second on groups of keys, which is 0 in most runs, and `lease_percent`.
fn transactions(seed: u64) -> (u32, Option<u32>) {
    let mut rng = option_rng(seed, *b"transact");
    match rng.random_bool(0.4) {
        true => (20, rng.random_bool(0.5).then(|| rng.random_range(1..10))),
        false => (0, None),
    }
}

/// Draws the commands per second on large collections. It is 0 in most runs.
fn collections(seed: u64) -> u32 {
    let mut rng = option_rng(seed, *b"collects");
    if rng.random_bool(0.3) { 8 } else { 0 }
}

/// Interval at which new nodes replace old ones. `None` in most runs. Always `None` unless `faults` includes joins and
/// leaves, and the number of nodes exceeds the replication factor by at least three.
fn succession(seed: u64, topology: &Topology, faults: &BTreeSet<FaultKind>) -> Option<Duration> {
    let mut rng = option_rng(seed, *b"successi");
    let changes = [FaultKind::Join, FaultKind::Leave];
    let is_possible = changes.iter().all(|kind| faults.contains(kind))
        && topology.nodes > u16::from(topology.replication_factor) + 2;
    let every = Duration::from_millis(rng.random_range(1..=15_000));
    (is_possible && rng.random_bool(0.5)).then_some(every)
}

/// Draws the seed nodes: in half of the runs the first `SEED_NODES` nodes, otherwise one or several of the nodes that
/// form the first ring.
fn seeds(rng: &mut SmallRng, first_nodes: u16) -> BTreeSet<u16> {
    match rng.random_range(0..10) {
        0..5 => (0..first_nodes.min(SEED_NODES)).collect(),
        5..8 => BTreeSet::from([rng.random_range(0..first_nodes)]),
        _ => {
            let one = rng.random_range(0..first_nodes);
            let others = (0..first_nodes).filter(|_| rng.random_bool(0.5));
            others.chain([one]).collect()
        }
    }
}
