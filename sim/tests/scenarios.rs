//! Scenario files. The examples have their expected verdicts, errors name the position in the file, and a run that was
//! generated from a random seed can be saved as a scenario file and repeated.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::Duration,
};

use clap::ValueEnum as _;
use shard_cache_sim::{
    cli::judged::JudgedRun,
    fault::FaultKind,
    history::Event,
    options::Options,
    plan, run,
    scenario::{Scenario, read_file},
};

fn file(name: &str, text: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    fs::write(&path, text).unwrap();
    path
}

fn sim(arguments: &[&str]) -> (i32, String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_shard-cache-sim"));
    let output = command.args(arguments).output().unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8(output.stdout).unwrap(),
        String::from_utf8(output.stderr).unwrap(),
    )
}

fn examples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios")
}

#[test]
fn the_first_example_has_the_verdict_that_it_expects() {
    assert_expected_verdict(&examples().join("kill-one.yaml"));
}

#[test]
fn a_cluster_that_syncs_each_batch_loses_nothing_in_blackouts() {
    assert_expected_verdict(&examples().join("blackout.yaml"));
}

#[test]
fn transactions_keep_their_keys_if_other_slots_are_lost() {
    for name in ["lost-replica-set.yaml", "lost-slots.yaml"] {
        assert_expected_verdict(&examples().join(name));
    }
}

#[test]
fn slots_that_move_in_batches_settle_and_keep_their_data() {
    assert_expected_verdict(&examples().join("many-slots.yaml"));
}

#[test]
fn new_members_keep_their_data_if_a_node_has_missed_their_admission() {
    assert_expected_verdict(&examples().join("missed-admission.yaml"));
}

#[test]
fn a_write_to_the_only_owner_takes_effect_once_while_owners_change() {
    assert_expected_verdict(&examples().join("only-owner.yaml"));
}

#[test]
fn a_failed_write_does_not_overtake_later_requests_at_the_only_owner() {
    assert_expected_verdict(&examples().join("late-writes-at-the-only-owner.yaml"));
}

#[test]
fn healthy_nodes_do_not_wait_for_a_hung_disk() {
    let slow = [1, 2, 3].map(slow_requests_beside_hung_disks);
    assert_eq!(slow, [[0; 0]; 3]);
}

/// The latencies of the slow requests at healthy nodes, in nanoseconds.
fn slow_requests_beside_hung_disks(seed: u64) -> Vec<u64> {
    // Both are simulated times. The second is half the life of a lease.
    const DETECTION_NS: u64 = 5_000_000_000;
    const PROMPT_NS: u64 = 250_000_000;
    let scenario = read_file(&examples().join("hung-disks.yaml")).unwrap();
    let scenario = Scenario { seed, ..scenario };
    let history = run::run(&scenario.options(String::new()), false).history;
    let (mut hung, mut latencies) = (None, Vec::new());
    for mark in &history.marks {
        match &mark.event {
            Event::FaultBegin { nodes, .. } => hung = Some((nodes[0], mark.at_ns + DETECTION_NS)),
            Event::FaultEnd { .. } => {
                let (node, since_ns) = hung.take().unwrap();
                let operations = history.operations.iter();
                let healthy = operations.filter(|it| {
                    it.node != node && (since_ns..mark.at_ns).contains(&it.invoked_ns)
                });
                latencies.extend(healthy.map(|it| it.completed_ns - it.invoked_ns));
            }
            _ => {}
        }
    }
    assert!(latencies.len() > 1000, "{}", latencies.len());
    latencies.retain(|latency| *latency > PROMPT_NS);
    latencies
}

#[test]
#[ignore = "long; make full runs it"]
fn the_examples_have_the_verdict_that_they_expect() {
    let paths: Vec<_> = fs::read_dir(examples())
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    assert!(paths.len() >= 2, "{paths:?}");
    thread::scope(|scope| {
        for path in &paths {
            scope.spawn(|| assert_expected_verdict(path));
        }
    });
}

fn assert_expected_verdict(path: &Path) {
    let scenario = read_file(path).unwrap();
    assert!(scenario.floors.is_some(), "{}", path.display());
    let judged = JudgedRun::run(scenario.options(String::new()), false);
    let verdict = judged.to_report().report.verdict;
    let expected = scenario.expect.unwrap();
    assert_eq!(verdict, expected, "{}: {judged}", path.display());
}

#[test]
fn a_run_of_a_seed_is_the_same_from_its_file() {
    for seed in [4, 21] {
        let mut options = Options::of_seed(seed, Duration::from_secs(15));
        options.faults.extend(FaultKind::value_variants());
        let scenario = Scenario::of(&options);
        assert!(!scenario.faults.is_empty());
        let path = file(
            &format!("seed-{seed}.yaml"),
            &serde_saphyr::to_string(&scenario).unwrap(),
        );
        let again = read_file(&path).unwrap();
        assert_eq!(again, scenario);
        let given = again.options(String::new());
        assert_eq!(plan::of(&given), plan::of(&options));
        // Equal options produce equal runs. One seed is enough to check that.
        if seed == 4 {
            let [drawn, read] = [&options, &given].map(|options| run::run(options, false));
            assert_eq!(drawn.trace, read.trace, "seed {seed}");
        }
    }
}

#[test]
fn errors_for_invalid_files_have_the_position_and_the_accepted_values() {
    let cases: [(&str, &[&str]); 7] = [
        (
            "seed: 3\ntopology:\n  owners: 2\n",
            &[
                ":3:3: unknown key `owners`",
                "accepted: nodes, first_nodes, ",
            ],
        ),
        (
            "faults:\n  - {at: 1s, kind: burn}\n",
            &[
                ":2:20: unknown value `burn`",
                "accepted: kill, power, vanish, ",
            ],
        ),
        (
            "faults:\n  - {at: soon, kind: kill}\n",
            &[":2:10: `soon` is not a duration"],
        ),
        ("load:\n  rate: many\n", &[":2:9: is not a whole number"]),
        ("promises: most\n", &["accepted: all, a list of invariants"]),
        (
            "minutes: 1\ntopology:\n  write_quorum: 1\nfaults:\n  - at: 10s\n    kind: kill\n    nodes: [3]\n",
            &[
                ":3:17: topology.write_quorum: 2 x write_quorum 1",
                ":3:3: topology.read_quorum: ",
                ":7:12: faults[0].nodes: there is no node 3, only 0 to 2",
            ],
        ),
        (
            "seconds: 5\nfaults:\n  - {at: 1s, kind: pause, nodes: [0], for: 1h}\n  - {at: 2s, kind: clock_jump, nodes: [0], offset_ms: 9223372036854775807}\n",
            &[
                ":3:44: faults[0].for: it ends at 1h 1s",
                "faults[1].offset_ms: 9223372036854775807 is not",
            ],
        ),
    ];
    for (text, parts) in cases {
        let path = file("refused.yaml", text);
        let (code, _, stderr) = sim(&["scenario", path.to_str().unwrap()]);
        assert_eq!(code, 7, "{stderr}");
        for part in parts {
            assert!(stderr.contains(part), "{part}\n{stderr}");
        }
    }
}

#[test]
fn a_run_below_its_floors_exits_with_5_and_reports_it() {
    let scenario = file(
        "little.yaml",
        "seconds: 5\nfloors: {operations_min: 1000000}\n",
    );
    let (json, text) = (file("little.json", ""), file("little.txt", ""));
    for report in [&json, &text] {
        let arguments = [
            "scenario",
            scenario.to_str().unwrap(),
            "--report",
            report.to_str().unwrap(),
        ];
        assert_eq!(sim(&arguments).0, 5);
    }
    let json: serde_json::Value = serde_json::from_str(&fs::read_to_string(json).unwrap()).unwrap();
    assert_eq!(json["verdict"], "vacuous");
    assert_eq!(json["options"]["seconds"], 5);
    assert!(json["rare_paths"].is_object() && json["counts"].is_object());
    assert!(fs::read_to_string(text).unwrap().contains("\nVACUOUS"));
}

#[test]
fn replay_compares_the_trace_with_the_recorded_one() {
    let text = "seconds: 5\nfloors: {}\ntrace: 0123456789abcdef\n";
    let path = file("replay.yaml", text);
    let (code, stdout, _) = sim(&["replay", path.to_str().unwrap()]);
    assert_eq!(code, 1, "{stdout}");
    let found = stdout
        .lines()
        .last()
        .unwrap()
        .split([' ', ','])
        .nth(3)
        .unwrap();
    file("replay.yaml", &text.replace("0123456789abcdef", found));
    let (code, stdout, _) = sim(&["replay", path.to_str().unwrap()]);
    assert_eq!(code, 0, "{stdout}");
    assert!(
        stdout.ends_with("the trace is the recorded one\n"),
        "{stdout}"
    );
}

#[test]
fn shrinking_leaves_out_faults_that_do_not_matter() {
    // Almost all packets are lost, so no ring is formed, regardless of the faults.
    let text = "seconds: 30\nnetwork: {loss_percent: 99}\nfaults:\n  - {at: 1s, kind: kill, nodes: [0]}\n  - {at: 2s, kind: pause, nodes: [1]}\n";
    let (path, out) = (file("shrink.yaml", text), file("shrunk.yaml", ""));
    let out = out.to_str().unwrap();
    let (code, stdout, stderr) = sim(&["shrink", path.to_str().unwrap(), "--out", out]);
    assert_eq!(code, 1, "{stdout}");
    assert!(
        stdout.contains("0 of 2 faults are enough to violate liveness, found in 1 runs"),
        "{stdout}"
    );
    assert!(
        stderr.contains("run 1: still fails with 0 of 2 faults"),
        "{stderr}"
    );
    let (code, stdout, _) = sim(&["replay", out]);
    assert_eq!(code, 1, "{stdout}");
    assert!(
        stdout.ends_with("the trace is the recorded one\n"),
        "{stdout}"
    );
}
