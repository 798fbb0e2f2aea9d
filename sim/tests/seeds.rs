//! Simulator runs with fixed random seeds, which quickly reveal a violated guarantee or a simulator that is not
//! deterministic. `make test` also runs a few more seeds, and `make sim` hundreds.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::{ops::Range, time::Duration};

use shard_cache_node::config::{self, Sources};
use shard_cache_sim::{
    cli::{check::Exit, judged::JudgedRun},
    options::Options,
    run,
};

const SECONDS: u64 = 20;

#[test]
fn a_seed_keeps_every_promise_and_has_one_trace() {
    let options = Options::of_seed(2, Duration::from_secs(SECONDS));
    let second = run::run(&options, false);
    let judged = JudgedRun::run(options, false);
    assert!(judged.exit() == Exit::Kept, "{judged}");
    assert_eq!(judged.outcome.trace, second.trace);
    assert_eq!(judged.outcome.history, second.history);
}

#[test]
fn two_processes_produce_the_same_trace() {
    let run = || {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_shard-cache-sim"));
        command.args(["run", "--seed", "104", "--seconds", "5"]);
        String::from_utf8(command.output().unwrap().stdout).unwrap()
    };
    let first = run();
    assert!(first.contains("trace "), "{first}");
    assert_eq!(first, run());
}

#[test]
fn nodes_accept_the_configurations_of_seeds() {
    accept("drawn.yaml", 0..50);
}

#[test]
#[ignore = "long; make full runs it"]
fn nodes_accept_the_configurations_of_hundreds_of_seeds() {
    accept("all-drawn.yaml", 50..500);
}

fn accept(name: &str, seeds: Range<u64>) {
    let file = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    for seed in seeds {
        let drawn = Options::of_seed(seed, Duration::from_secs(SECONDS)).config(0);
        std::fs::write(&file, config::print(&drawn)).unwrap();
        let sources = Sources {
            file: Some(file.clone()),
            ..Sources::default()
        };
        let accepted = config::load(sources).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        assert_eq!(accepted.config, drawn, "seed {seed}");
    }
}
