//! Watches the nodes' memory, disk use and file descriptors, and which default bounds they reach.

use std::{collections::BTreeMap, path::Path};

use super::arguments::Scenario;
use crate::{nodes::sample::NodeSample, processes::Check};

const MIB: f64 = 1024.0 * 1024.0;
/// Memory of a ghost, a watched key and a key whose changes an owner reports, in bytes.
const GHOST_BYTES: f64 = 40.0;
const WATCH_BYTES: f64 = 500.0;
/// Resident memory may exceed the memory that the metrics account for by this factor plus [`BASE_BYTES`].
const MEMORY_FACTOR: f64 = 1.25;
const BASE_BYTES: f64 = 160.0 * MIB;
/// The log may exceed the data by this factor plus [`LOG_BASE_BYTES`]. See "Disk use" in `docs/persistence.md`.
const LOG_FACTOR: f64 = 3.0;
const LOG_BASE_BYTES: f64 = 128.0 * MIB;
/// How many more descriptors than at its start an idle node may have, for log segments and links to peers.
const DESCRIPTOR_SLACK: f64 = 32.0;
/// The default of `server.resp.watched_keys_max`.
const WATCHED_KEYS_MAX: f64 = 100_000.0;
/// The number of scripts that a node keeps in memory.
const SCRIPTS_MAX: f64 = 1000.0;

/// A default bound that normal traffic fills over time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Bound {
    Tombstones,
    Log,
    WatchedKeys,
    Scripts,
    Memory,
    Ghosts,
    Hints,
}

impl Bound {
    const fn of(scenario: Scenario) -> &'static [Self] {
        match scenario {
            Scenario::Room => &[
                Self::Tombstones,
                Self::Log,
                Self::WatchedKeys,
                Self::Scripts,
            ],
            Scenario::Full => &[Self::Tombstones, Self::Log, Self::Memory, Self::Ghosts],
            Scenario::DeletesOffline => &[Self::Tombstones, Self::Log, Self::Hints],
            _ => &[Self::Tombstones],
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Tombstones => "tombstones.bytes_max",
            Self::Log => "the size of the log",
            Self::WatchedKeys => "server.resp.watched_keys_max",
            Self::Scripts => "the size of the script cache",
            Self::Memory => "server.cache.max_memory",
            Self::Ghosts => "server.cache.ghosts_max",
            Self::Hints => "hints.target_bytes_max",
        }
    }

    /// Whether the node has reached the bound.
    fn is_reached(self, sample: &NodeSample) -> anyhow::Result<bool> {
        let count = match self {
            Self::Tombstones => sample.sum("shardcache_tombstones_dropped_total")?,
            Self::Log => {
                let written = "shardcache_persistence_written_bytes_total";
                sample.sum_of(written, "by", "checkpoint")?
            }
            Self::WatchedKeys => sample.sum("shardcache_watched_keys")? - 0.99 * WATCHED_KEYS_MAX,
            Self::Scripts => sample.sum("shardcache_cached_scripts")? - 0.99 * SCRIPTS_MAX,
            Self::Memory => sample.sum("shardcache_evictions_total")?,
            Self::Ghosts => sample.sum("shardcache_ghosts_forgotten_total")?,
            Self::Hints => sample.sum_of("shardcache_hints_dropped_total", "reason", "overflow")?,
        };
        Ok(count > 0.0)
    }
}

/// The highest values of one node, in bytes.
#[derive(Default)]
struct Peaks {
    resident: f64,
    /// Entries, tombstones and ghosts.
    data: f64,
    /// The data, hints and watches.
    accounted: f64,
    tombstones: f64,
    tombstone_limit: f64,
    disk: f64,
}

pub(super) struct Resources {
    peaks: BTreeMap<String, Peaks>,
    /// The bounds that no node has reached yet.
    unreached: Vec<Bound>,
}

impl Resources {
    pub(super) fn new(scenario: Scenario) -> Self {
        Self {
            peaks: BTreeMap::new(),
            unreached: Bound::of(scenario).to_vec(),
        }
    }

    pub(super) fn note(
        &mut self,
        sample: &NodeSample,
        data_dir: Option<&Path>,
    ) -> anyhow::Result<()> {
        let sum = |name: &str| sample.sum(&format!("shardcache_{name}"));
        let tombstones = sum("tombstone_bytes")?;
        let data = sum("memory_used_bytes")? + tombstones + sum("ghosts")? * GHOST_BYTES;
        let watches = (sum("watched_keys")? + sum("reported_keys")?) * WATCH_BYTES;
        // A node without peers has no series for hints.
        let hints = sum("hints_pending_bytes").unwrap_or_default();
        let peaks = self.peaks.entry(sample.health.node.clone()).or_default();
        for (peak, value) in [
            (
                &mut peaks.resident,
                sample.sum("process_resident_memory_bytes")?,
            ),
            (&mut peaks.data, data),
            (&mut peaks.accounted, data + hints + watches),
            (&mut peaks.tombstones, tombstones),
            (&mut peaks.tombstone_limit, sum("tombstone_limit_bytes")?),
            (&mut peaks.disk, data_dir.map_or(0, size) as f64),
        ] {
            *peak = peak.max(value);
        }
        for bound in self.unreached.clone() {
            if bound.is_reached(sample)? {
                eprintln!("  {} has reached {}", sample.health.node, bound.name());
                self.unreached.retain(|it| *it != bound);
            }
        }
        Ok(())
    }

    pub(super) fn unreached(&self) -> impl Iterator<Item = &'static str> {
        self.unreached.iter().map(|it| it.name())
    }

    /// Checks each resource on the node that came closest to its bound.
    pub(super) fn checks(&self) -> Vec<Check> {
        let check = |what: &str, of: fn(&Peaks) -> (f64, f64)| {
            let all = self.peaks.iter().map(|(node, peaks)| (node, of(peaks)));
            let share = |(used, bound): (f64, f64)| used / bound;
            let (node, (used, bound)) = all.max_by(|a, b| share(a.1).total_cmp(&share(b.1)))?;
            let (used_mib, bound_mib) = (used / MIB, bound / MIB);
            let text =
                format!("{what} of {node}: at most {used_mib:.0} MiB, bound {bound_mib:.0} MiB");
            (used > 0.0).then(|| Check::new(used <= bound, text))
        };
        let checks = [
            check("resident memory", |it| {
                (it.resident, MEMORY_FACTOR * it.accounted + BASE_BYTES)
            }),
            // Deletes that were admitted below the limit may exceed it slightly.
            check("tombstones", |it| (it.tombstones, it.tombstone_limit + MIB)),
            check("data directory", |it| {
                (it.disk, LOG_FACTOR * it.data + LOG_BASE_BYTES)
            }),
        ];
        checks.into_iter().flatten().collect()
    }
}

/// Compares the open file descriptors of idle nodes before and after the load.
pub(super) fn check_descriptors(
    before: &[NodeSample],
    after: &[NodeSample],
) -> anyhow::Result<Check> {
    let most = |samples: &[NodeSample]| {
        let mut counts = samples.iter().map(|it| it.sum("process_open_fds"));
        counts.try_fold(0.0_f64, |most, count| count.map(|count| most.max(count)))
    };
    let (before, after) = (most(before)?, most(after)?);
    let text =
        format!("open file descriptors of a node: {before} before the load, {after} after it");
    Ok(Check::new(after <= before + DESCRIPTOR_SLACK, text))
}

/// The size of the files below a directory, in bytes. Files that disappear meanwhile are skipped.
fn size(directory: &Path) -> u64 {
    let entries = directory.read_dir().into_iter().flatten().flatten();
    let of = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => size(&entry.path()),
        Ok(metadata) => metadata.len(),
        Err(_) => 0,
    };
    entries.map(of).sum()
}
