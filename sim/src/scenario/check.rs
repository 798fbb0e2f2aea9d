//! Validates a parsed scenario: the range of each value, and conditions that involve several values.

use std::{collections::BTreeSet, fmt::Display, ops::RangeInclusive, time::Duration};

use shard_cache_node::version::DRIFT_MAX_MILLIS;

use super::Scenario;
use crate::{
    fault::Fault,
    options::{Load, Network, Topology},
    span::Span,
};

/// How long a fault may last beyond the duration that the scenario sets with `minutes` or `seconds`.
const ENDS_WITHIN: Duration = Duration::from_secs(300);
/// Maximum offset of a clock, in milliseconds: one day.
const OFFSET_MILLIS_MAX: i64 = 86_400_000;

/// An invalid value.
pub(super) struct InvalidValue {
    /// Section of the file. Empty for top-level keys.
    pub(super) section: &'static str,
    /// Index, if the section is a list.
    pub(super) place: Option<usize>,
    pub(super) key: &'static str,
    /// What is wrong, and which values are accepted.
    pub(super) message: String,
}

impl InvalidValue {
    pub(super) fn path(&self) -> String {
        match self.place {
            Some(place) => format!("{}[{place}].{}", self.section, self.key),
            None if self.section.is_empty() => self.key.to_owned(),
            None => format!("{}.{}", self.section, self.key),
        }
    }
}

/// The errors so far, and the section that is being checked.
#[derive(Default)]
struct Errors {
    section: &'static str,
    place: Option<usize>,
    wrong: Vec<InvalidValue>,
}

impl Errors {
    fn add(&mut self, key: &'static str, message: String) {
        self.wrong.push(InvalidValue {
            section: self.section,
            place: self.place,
            key,
            message,
        });
    }

    fn unless(&mut self, is_right: bool, key: &'static str, message: impl FnOnce() -> String) {
        if !is_right {
            self.add(key, message());
        }
    }

    fn within<T: PartialOrd + Display>(
        &mut self,
        key: &'static str,
        value: T,
        range: RangeInclusive<T>,
    ) {
        let (least, most) = (range.start(), range.end());
        self.unless(range.contains(&value), key, || {
            format!("{value} is not from {least} to {most}")
        });
    }
}

/// Returns all invalid values of a scenario.
pub(super) fn all(scenario: &Scenario) -> Vec<InvalidValue> {
    let mut found = Errors {
        section: "topology",
        ..Errors::default()
    };
    topology(&scenario.topology, &mut found);
    found.section = "network";
    network(&scenario.network, &mut found);
    found.section = "load";
    load(&scenario.load, &mut found);
    found.section = "";
    let both = scenario.minutes.is_some() && scenario.seconds.is_some();
    found.unless(!both, "seconds", || {
        "`minutes` is set as well: set only one of them".to_owned()
    });
    found.within("seconds", scenario.seconds(), 1..=86_400);
    found.section = "faults";
    for (place, fault) in scenario.faults.iter().enumerate() {
        found.place = Some(place);
        nodes_of_fault(scenario.topology.nodes, fault, &mut found);
        one_fault(scenario.seconds(), fault, &mut found);
    }
    found.wrong
}

fn quorums(topology: &Topology, found: &mut Errors) {
    let n = u16::from(topology.replication_factor);
    let (r, w) = (topology.read_quorum(), topology.write_quorum());
    let (r, w, majority) = (u16::from(r), u16::from(w), n / 2 + 1);
    found.within("replication_factor", n, 1..=topology.nodes.min(16));
    found.within("read_quorum", r, 1..=n.max(1));
    found.within("write_quorum", w, 1..=n.max(1));
    found.unless(r + w > n, "read_quorum", || {
        format!(
            "read_quorum {r} + write_quorum {w} must be more than replication_factor {n}; use {majority} for both"
        )
    });
    found.unless(r + majority > n || r + w <= n, "read_quorum", || {
        format!(
            "a read quorum of {r} does not overlap every majority of the {n} owners, so reads can miss writes that \
             were acknowledged after a change of owners; use {}",
            n + 1 - majority
        )
    });
    found.unless(2 * w > n, "write_quorum", || {
        format!("2 x write_quorum {w} must be more than replication_factor {n}; use {majority}")
    });
}

fn topology(topology: &Topology, found: &mut Errors) {
    let nodes = topology.nodes;
    found.within("nodes", nodes, 2..=64);
    quorums(topology, found);
    let first = topology.first_nodes.unwrap_or(nodes);
    found.within("first_nodes", first, 1..=nodes);
    let least = topology.min_members.unwrap_or(first);
    found.within("min_members", least, 1..=first.max(1));
    let seeds = topology.seeds();
    let are_nodes = seeds.iter().all(|seed| *seed < nodes);
    found.unless(!seeds.is_empty() && are_nodes, "seeds", || {
        format!("list one or more node numbers, each from 0 on and below {nodes}")
    });
    let (window, life) = (topology.hint_window, topology.tombstone_life);
    let drift = Duration::from_millis(DRIFT_MAX_MILLIS);
    let is_longer = life.0 > window.0.saturating_add(drift);
    found.unless(is_longer, "tombstone_life", || {
        let drift = Span(drift);
        format!("{life} must exceed hint_window {window} by more than {drift}")
    });
    let slots = topology.slots;
    found.unless(slots.is_power_of_two() && slots >= 16, "slots", || {
        format!("{slots} is not a power of two from 16 to 32768")
    });
    found.within("hedge_share", topology.hedge_share, 0.0..=1.0);
    found.within(
        "lease_percent",
        topology.lease_percent.unwrap_or(100),
        1..=100,
    );
    found.within("queue_bytes", topology.queue_bytes, 1024..=1 << 40);
    let (stall, least) = (topology.stall_timeout, Span(Duration::from_millis(1)));
    found.unless(stall >= least, "stall_timeout", || {
        format!("{stall} is less than {least}")
    });
    let capacity = topology.capacity_entries;
    found.within("capacity_entries", capacity, 1..=10_000_000);
}

fn network(network: &Network, found: &mut Errors) {
    found.within("loss_percent", network.loss_percent, 0.0..=99.0);
    found.within("clock_skew_ms", network.clock_skew_ms, 0..=10_000);
    found.within("clock_drift_ppm", network.clock_drift_ppm, 0..=1_000);
}

fn load(load: &Load, found: &mut Errors) {
    found.within("rate", load.rate, 1..=100_000);
    found.within("clients", load.clients, 1..=1_000);
    found.within("keys", load.keys, 1..=1_000_000);
    found.within("updates", load.updates, 0..=1_000);
    found.within("updated_keys", load.updated_keys, 1..=1_000);
    found.within("updated_at_once", load.updated_at_once, 1..=1_000);
    found.within("flushed", load.flushed, 0..=1_000);
    found.within("tracking_clients", load.tracking_clients, 0..=100);
    found.within("collections", load.collections, 0..=1_000);
    found.within("queues", load.queues, 0..=1_000);
    found.within("fills", load.fills, 0..=1_000);
    found.within("accounts", load.accounts, 0..=1_000);
    found.within("local_reads", load.local_reads, 0..=1_000);
    found.within("hot_key_clients", load.hot_key_clients, 0..=100);
    found.within("transactions", load.transactions, 0..=1_000);
    found.within("value_bytes", load.value_bytes, 8..=1 << 20);
    let deadlines = Span(Duration::from_millis(10))..=Span(Duration::from_secs(60));
    found.within("deadline", load.deadline, deadlines);
    for (share, key) in [
        (load.set, "set"),
        (load.set.saturating_add(load.delete), "delete"),
        (load.ttl, "ttl"),
        (load.one, "one"),
        (load.one.saturating_add(load.all), "all"),
        (load.degrade, "degrade"),
        (load.redis, "redis"),
        (load.pipelines, "pipelines"),
        (load.appends, "appends"),
    ] {
        found.unless(share <= 100, key, || {
            format!(
                "{share} % is more than 100 % (`delete` is checked as `set` + `delete`, and `all` as `one` + `all`)"
            )
        });
    }
}

fn nodes_of_fault(nodes: u16, fault: &Fault, found: &mut Errors) {
    let count = u16::try_from(fault.nodes.len()).unwrap_or(u16::MAX);
    let allowed = fault.kind.concerns(nodes);
    found.unless(allowed.contains(&count), "nodes", || {
        let accepted = match (allowed.start(), allowed.end()) {
            (least, most) if least == most => least.to_string(),
            (least, most) => format!("{least} to {most}"),
        };
        let kind = fault.kind;
        format!("the number of nodes must be {accepted} for the fault `{kind}`, not {count}")
    });
    for node in fault.back.iter().filter(|it| !fault.nodes.contains(it)) {
        found.add(
            "back",
            format!("node {node} is not one of the fault's nodes"),
        );
    }
    let mut seen = BTreeSet::new();
    for node in &fault.nodes {
        if *node >= nodes {
            let last = nodes.saturating_sub(1);
            found.add(
                "nodes",
                format!("there is no node {node}, only 0 to {last}"),
            );
        } else if !seen.insert(node) {
            found.add("nodes", format!("node {node} is listed twice"));
        }
    }
}

fn one_fault(seconds: u64, fault: &Fault, found: &mut Errors) {
    if let Some(percent) = fault.percent {
        found.within("percent", percent, 0.0..=100.0);
    }
    if let Some(offset) = fault.offset_ms {
        let offsets = -OFFSET_MILLIS_MAX..=OFFSET_MILLIS_MAX;
        found.within("offset_ms", offset, offsets);
    }
    let run = Duration::from_secs(seconds);
    let ends = fault.at.0 + fault.takes();
    found.unless(ends <= run + ENDS_WITHIN, "for", || {
        let (ends, within) = (Span(ends), Span(ENDS_WITHIN));
        format!("it ends at {ends}, more than {within} after the end of the run")
    });
    found.unless(fault.at.0 < run, "at", || {
        format!(
            "{} is not before the end of the run at {seconds}s",
            fault.at
        )
    });
}
