//! Exit codes, output and report file of `shard-cache-sim check`.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

const HEADER: &str = r#"{"history":{"format":1,"seed":42,"replay":"shard-cache-sim replay --seed 42","cluster":{"nodes":["a","b","c"],"replication_factor":3,"read_quorum":2,"write_quorum":2},"evictions_recorded":true}}"#;
const SET: &str = r#"{"operation":{"id":1,"node":0,"key":"k","kind":"set","value":"0a","life":"never","consistency":"quorum","invoked_ns":1000,"completed_ns":2000,"outcome":"ok","version":"1.0.7"}}"#;
const HIT: &str = r#"{"operation":{"id":2,"node":1,"key":"k","kind":"get","consistency":"quorum","invoked_ns":3000,"completed_ns":4000,"outcome":"ok","found":true,"value":"0a","version":"1.0.7"}}"#;
const MISS: &str = r#"{"operation":{"id":2,"node":1,"key":"k","kind":"get","consistency":"quorum","invoked_ns":3000,"completed_ns":4000,"outcome":"ok","found":false}}"#;

fn file(name: &str, lines: &[&str]) -> PathBuf {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    fs::write(&path, lines.join("\n")).unwrap();
    path
}

fn check(arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_shard-cache-sim"));
    let output = command.arg("check").args(arguments).output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(text).unwrap())
}

#[test]
fn each_verdict_has_its_exit_code() {
    let vacuous = HEADER.replace(
        r#""evictions_recorded""#,
        r#""promises":{"floors":{"faults_min":1}},"evictions_recorded""#,
    );
    let broken = SET.replace(r#""quorum""#, r#""most""#);
    let cases: [(&[&str], i32, &[&str]); 4] = [
        (&[HEADER, SET, HIT], 0, &["KEPT"]),
        (
            &[HEADER, MISS, SET],
            1,
            &[
                "VIOLATED: G1 durability",
                "seed:   42",
                "replay: shard-cache-sim replay --seed 42",
                "#1 client 0 at a: set 000000000000000a (QUORUM",
                "found nothing, version none",
                "2 operations on 1 keys",
            ],
        ),
        (
            &[&vacuous, SET, HIT],
            5,
            &["VACUOUS", "too few faults: 0, and 1 are needed"],
        ),
        (
            &[HEADER, &broken],
            7,
            &["line 2, field `operation.consistency`"],
        ),
    ];
    for (lines, code, parts) in cases {
        let history = file("history.jsonl", lines);
        let (exit, text) = check(&[history.to_str().unwrap()]);
        assert_eq!(exit, Some(code), "{text}");
        for part in parts {
            assert!(text.contains(part), "{part}\n{text}");
        }
    }
    assert_eq!(check(&["no such file"]).0, Some(7));
    assert_eq!(check(&[]).0, Some(2));
    assert_eq!(check(&["a", "--promises", "none"]).0, Some(2));
}

#[test]
fn the_report_is_json() {
    let history = file("violated.jsonl", &[HEADER, MISS, SET]);
    let report = file("violated.report.json", &[]);
    let (history, report) = (history.to_str().unwrap(), report.to_str().unwrap());
    check(&[history, "--report", report]);
    let json = fs::read_to_string(report).unwrap();
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["seed"], 42);
    assert_eq!(json["verdict"], "violated");
    assert_eq!(json["violated"]["durability"], 1);
    let violation = &json["violations"][0];
    assert_eq!(violation["promise"], "G1");
    assert_eq!(violation["invariant"], "durability");
    assert_eq!(violation["operations"], serde_json::json!([1, 2]));
    // The involved operations are sorted by time, not by their order in the history file.
    assert_eq!(violation["involved"][0]["id"], 1);
}
