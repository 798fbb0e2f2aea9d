//! Runs the small searches of `read-model`. `make model` runs all of them.

use std::process::Command;

/// Returns the exit code and the output.
fn read_model(args: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_read-model"))
        .args(args)
        .output()
        .expect("the model starts");
    (
        output.status.code(),
        String::from_utf8_lossy(&output.stdout).into_owned(),
    )
}

#[test]
fn the_rules_hold_in_small_scenarios() {
    for scenario in ["timing", "steady", "write-quorum-1", "proposal-none"] {
        let (code, output) = read_model(&[scenario]);
        assert!(code == Some(0) && output.starts_with("holds"), "{output}");
    }
}

#[test]
fn planted_bugs_are_detected_with_a_trace() {
    for (bug, step) in [
        ("TermNotCompared", "TakeReply"),
        ("StampNotCompared", "TakeReport"),
        ("ProposalSkipsReader", "Commit"),
    ] {
        let (code, output) = read_model(&["--mutant", bug]);
        assert!(
            code == Some(0) && output.starts_with("detected") && output.contains(step),
            "{output}"
        );
    }
}

#[test]
fn a_missed_bug_fails_the_run() {
    assert_eq!(
        read_model(&["proposal-none", "--mutant", "NoMargin"]).0,
        Some(1)
    );
}

#[test]
fn unknown_names_are_usage_errors() {
    for args in [
        &["unknown"][..],
        &["--mutant", "Unknown"],
        &["--mutant"],
        &["timing", "steady"],
    ] {
        assert_eq!(read_model(args).0, Some(2), "{args:?}");
    }
}
