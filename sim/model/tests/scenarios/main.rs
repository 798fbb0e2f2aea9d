//! Scripted schedules (sequences of steps in the model of one slot): examples of changes of owners, and at least one
//! schedule for each planted bug that needs no data directory.
//!
//! A planted bug is added on purpose, to test that the model detects it.

mod cluster;
mod examples;
mod planted_bugs;

use clap::ValueEnum as _;
use slot_model::bug::Bug;

#[test]
fn every_planted_bug_without_disks_has_a_schedule() {
    let schedules = include_str!("planted_bugs.rs");
    for bug in Bug::value_variants().iter().filter(|it| !it.needs_disks()) {
        assert!(schedules.contains(&format!("Bug::{bug:?}")), "{bug}");
    }
}
