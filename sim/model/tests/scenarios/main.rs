//! Scripted schedules: examples of reconfiguration, and at least one schedule for each planted bug.

mod cluster;
mod examples;
mod planted_bugs;

use clap::ValueEnum as _;
use slot_model::bug::Bug;

#[test]
fn every_planted_bug_has_a_schedule() {
    let schedules = include_str!("planted_bugs.rs");
    for bug in Bug::value_variants() {
        assert!(schedules.contains(&format!("Bug::{bug:?}")), "{bug}");
    }
}
