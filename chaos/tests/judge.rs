//! Runs the chaos tool on recorded histories, and checks its exit code and its output.

#![allow(
    clippy::disallowed_methods,
    reason = "a test starts the program that it tests"
)]

use std::{
    fs,
    path::PathBuf,
    process::{Command, Output},
};

const RUN: &str = r#"{"history":{"format":1,"replay":"chaos run r","cluster":{"nodes":["127.0.0.1:1","127.0.0.1:2"],"replication_factor":3,"read_quorum":2,"write_quorum":2},"clocks":{"uncertainty_ns":1000},"evictions_recorded":true}}"#;
const FAULT_ON: &str = r#"{"mark":{"at_ns":10000,"event":{"fault_begin":{"fault":"kill"}}}}"#;
const FAULT_OFF: &str = r#"{"mark":{"at_ns":90000,"event":{"fault_end":{"fault":"kill"}}}}"#;

/// A write of key `r-0-1` that was acknowledged while the fault was on.
const WRITE: &str = r#"{"operation":{"consistency":"quorum","key":"r-0-1","kind":"set","value":"0a","life":"never","node":0,"invoked_ns":20000,"completed_ns":30000,"outcome":"ok","version":"1.0.7","purpose":"load","attempt":1}}"#;
const HIT: &str = r#""found":true,"value":"0a","version":"1.0.7""#;
const MISS: &str = r#""found":false"#;

/// A read of that key at a node after the fault.
fn read(node: usize, found: &str) -> String {
    format!(
        r#"{{"operation":{{"consistency":"quorum","key":"r-0-1","kind":"get",{found},"node":{node},"invoked_ns":100000,"completed_ns":110000,"outcome":"ok","purpose":"audit","attempt":1}}}}"#
    )
}

fn judge(name: &str, lines: &[&str]) -> Output {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name);
    fs::write(&path, lines.join("\n")).expect("the history can be written");
    let judged = checker()
        .args(["--min-acked", "1", "--min-during", "0.3", "--judge"])
        .arg(&path)
        .output()
        .expect("the checker runs");
    drop(fs::remove_file(path));
    judged
}

fn checker() -> Command {
    Command::new(env!("CARGO_BIN_EXE_shard-cache-chaos"))
}

fn words(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

#[test]
fn the_final_reads_determine_the_exit_code() {
    let [hit, other_hit, other_miss] =
        [(0, HIT), (1, HIT), (1, MISS)].map(|(node, found)| read(node, found));
    for (name, reads, code, verdict) in [
        ("whole", vec![&*hit, &*other_hit], 0, "0 lost"),
        ("lost", vec![&*hit, &*other_miss], 1, "1 lost"),
        // There is no final read at node 1, so the run is inconclusive.
        ("vacuous", vec![&*hit], 5, "INCONCLUSIVE"),
    ] {
        let judged = judge(
            name,
            &[&[RUN, FAULT_ON, WRITE, FAULT_OFF], &*reads].concat(),
        );
        let words = words(&judged);
        assert_eq!(judged.status.code(), Some(code), "{name}: {words}");
        assert!(words.contains(verdict), "{name}: {words}");
    }
}

#[test]
fn wrong_usage_is_told_from_a_violation() {
    let refused = checker()
        .arg("--writers=0")
        .output()
        .expect("the checker runs");
    assert_eq!(refused.status.code(), Some(2), "{}", words(&refused));
}
