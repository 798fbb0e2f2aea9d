//! Graceful shutdowns of production nodes, with and without network faults.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::{collections::BTreeMap, fs, path::Path};

use shard_cache_sim::{
    check::Invariant, cli::judged::JudgedRun, history::Event, scenario::read_file,
};

/// The duration of a graceful shutdown in seconds, and whether it was *clean*: the node handed over all its data, and
/// another node confirmed its departure.
type ShutdownResult = (f64, bool);

/// Runs five nodes, each of which owns all keys, with the given `load` and `faults`. Asserts that no invariant is
/// violated. Returns the result of each graceful shutdown, by node.
fn left(name: &str, load: &str, faults: &str) -> BTreeMap<u32, ShutdownResult> {
    let text = format!(
        "seconds: 120\ntopology: {{nodes: 5, replication_factor: 5}}\nload: {load}\nfloors: {{}}\nfaults:\n{faults}"
    );
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("leaving-{name}.yaml"));
    fs::write(&path, text).unwrap();
    let judged = JudgedRun::run(read_file(&path).unwrap().options(String::new()), false);
    let outcome = &judged.outcome;
    let is_kept = judged.report.violations.is_empty() && outcome.failures.is_empty();
    assert!(is_kept, "{judged}");
    let agreement = &outcome.history.header.promises.as_ref().unwrap().invariants;
    assert!(agreement.contains(&Invariant::MembershipAgreement));
    let (mut begun, mut left) = (BTreeMap::new(), BTreeMap::new());
    for mark in &outcome.history.marks {
        match mark.event {
            Event::Leave { node } => {
                begun.insert(node, mark.at_ns);
            }
            Event::Drained { node, is_clean } => {
                let took = (mark.at_ns - begun[&node]) as f64 / 1e9;
                println!("{name}: node-{node} ended after {took:.3} s, clean: {is_clean}");
                left.insert(node, (took, is_clean));
            }
            _ => {}
        }
    }
    left
}

const LOAD: &str = "{rate: 20, keys: 20}";
/// A load without writes, so that no hints are pending.
const READS: &str = "{rate: 20, keys: 20, set: 0, delete: 0, updates: 0}";

#[test]
fn a_reachable_node_leaves_clean_within_seconds() {
    let left = left("heard", LOAD, "  - {at: 10s, kind: leave, nodes: [4]}\n");
    let (took, is_clean) = left[&4];
    assert!(is_clean && took < 4.0, "{took}");
}

/// Node 4 begins to shut down at 15 s, during a partition. Each case lists its name, the load, the partition, whether
/// the shutdown must be clean, and the expected duration of the shutdown in seconds.
#[test]
#[ignore = "long; make full runs it"]
fn a_shutdown_is_clean_once_the_other_nodes_confirm_it() {
    let cases = [
        (
            "isolated",
            LOAD,
            "at: 10s, kind: isolate, nodes: [4], for: 30s",
            true,
            25.0..40.0,
        ),
        (
            "unheard",
            LOAD,
            "at: 10s, kind: isolate, nodes: [4], for: 100s",
            false,
            55.0..60.0,
        ),
        (
            "minority",
            LOAD,
            "at: 5s, kind: split, nodes: [3, 4], for: 40s",
            true,
            30.0..45.0,
        ),
        // Node 4 leaves while it cannot reach node 3, which learns of the shutdown from other nodes. The shutdown takes
        // longer because node 4 waits two seconds until a request to node 3 times out. Only then does another node
        // confirm that all slots have been taken over.
        (
            "link",
            READS,
            "at: 10s, kind: cut, nodes: [3, 4], for: 60s",
            true,
            6.0..14.0,
        ),
    ];
    for (name, load, partition, expected, within) in cases {
        let faults = format!("  - {{{partition}}}\n  - {{at: 15s, kind: leave, nodes: [4]}}\n");
        let (took, is_clean) = left(name, load, &faults)[&4];
        assert!(
            is_clean == expected && within.contains(&took),
            "{name}: {took}"
        );
    }
}

#[test]
#[ignore = "long; make full runs it"]
fn several_nodes_leave_clean_one_after_the_other() {
    let faults = "  - {at: 10s, kind: leave, nodes: [4]}\n  - {at: 11s, kind: leave, nodes: [3]}\n  - {at: 30s, kind: leave, nodes: [2]}\n";
    let left = left("several", LOAD, faults);
    assert_eq!(left.len(), 3);
    assert!(
        left.values()
            .all(|(took, is_clean)| *is_clean && *took < 6.0)
    );
}
