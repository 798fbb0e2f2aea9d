//! Tests of the invariants `WriteOrder`, `Expiry` and `NoSilentDegrade`. `story.rs` explains the notation of the
//! histories.

use super::story::{breaks, kept};
use crate::history::Invariant::{Expiry, NoSilentDegrade, WriteOrder};

#[test]
fn a_later_write_with_a_lower_version_breaks_write_order() {
    breaks(WriteOrder, "10 set a@5; 20 set b@4");
    breaks(WriteOrder, "10 set a@5; 20 set b@5");
    breaks(WriteOrder, "10 set a@5; 20 delete @4 all");
    kept("10 set a@5; 20 set b@6");
    // Writes at ONE, degraded writes and concurrent writes have no guaranteed order.
    kept("10 set a@5; 20 set b@4 one");
    kept("10 set a@5; 20 set b@4 accepting degraded");
    kept("10 set a@5 one; 20 set b@4");
    kept("10 set a@5; 15-25 set b@4");
}

#[test]
fn a_write_below_what_a_quorum_has_read_breaks_write_order() {
    breaks(WriteOrder, "10 set a; 20 get a@5; 30 set b@4");
    kept("10 set a; 20 get a@5 one; 30 set b@4");
}

#[test]
fn a_duplicate_version_breaks_write_order() {
    breaks(WriteOrder, "10 set a@5; 12-25 set b@5");
    breaks(WriteOrder, "10 set a@5 one; 12-25 delete @5 one");
}

#[test]
fn a_value_served_after_its_expiry_breaks_expiry() {
    // The value may be served until 15 (acknowledgement) + 1000 (time to live) + 500 (margin of G6) + 1 ms. The last
    // millisecond is added because versions have whole milliseconds.
    kept("10 set a@1 lives=1000; 1516 get a@1 one");
    breaks(Expiry, "10 set a@1 lives=1000; 1517 get a@1 one");
}

#[test]
fn versions_that_are_timestamps_determine_the_exact_expiry() {
    // The coordinator assigned the version 100 ms after the start of the history, long before it acknowledged the set.
    let story = |at: u64| format!("epoch=1000; 10-900 set a@1100 lives=1000; {at} get a@1100");
    kept(story(1601));
    breaks(Expiry, story(1602));
}

#[test]
fn the_expiry_of_an_unknown_set_is_judged_only_by_its_version() {
    let story = "10 set a lives=1000; 9000 get a@1100";
    kept(story);
    breaks(Expiry, format!("{story}; epoch=1000"));
}

#[test]
fn a_restarted_time_to_live_breaks_expiry() {
    kept("10 set a@1 lives=5000; 2000 get a@1 left=3000");
    breaks(Expiry, "10 set a@1 lives=5000; 2000 get a@1 left=5000");
}

#[test]
fn a_clock_out_of_bounds_excuses_late_service_by_its_node() {
    let story = |behind: u64, node: u64| {
        format!(
            "bound=100; 0 clock node=1 offset_ns=-{behind}000000; 10 set a@1 lives=1000;
             3000 get a@1 node={node}"
        )
    };
    kept(story(101, 1));
    breaks(Expiry, story(101, 0));
    breaks(Expiry, story(100, 1));
}

#[test]
fn a_fast_clock_moves_other_clocks_up_to_the_drift_limit() {
    let story = |ahead: u64, at: u64| {
        format!("0 clock node=2 offset_ns={ahead}000000; 10 set a@1 lives=1000; {at} get a@1")
    };
    kept(story(300, 1816));
    breaks(Expiry, story(300, 1817));
    breaks(Expiry, story(9000, 2017));
}

#[test]
fn a_clock_that_was_ahead_is_trusted_again_once_time_has_caught_up() {
    let story = |at: u64| {
        format!(
            "0 clock node=0 offset_ns=2000000000; 100 clock node=0 offset_ns=0;
             {at} set a@1 lives=100; 9000 get a@1 node=1"
        )
    };
    kept(story(2100));
    breaks(Expiry, story(2101));
}

#[test]
fn too_few_owners_without_saying_so_break_no_silent_degrade() {
    kept("10 set a@1 by=2/3");
    breaks(NoSilentDegrade, "10 set a@1 by=1/3");
    breaks(NoSilentDegrade, "10 set a@1 by=1");
    kept("10 set a@1 by=1/1");
    breaks(NoSilentDegrade, "10 set a@1 all by=2/3");
    kept("10 set a@1 all by=2/2");
    breaks(NoSilentDegrade, "10 get - by=1/2");
    kept("10 get - one by=1/3");
    breaks(NoSilentDegrade, "10 get - one by=0/3");
    kept("10 set a@1 accepting degraded by=1/3");
    breaks(NoSilentDegrade, "10 set a@1 accepting by=1/3");
}

#[test]
fn unaccepted_degraded_service_breaks_no_silent_degrade() {
    breaks(NoSilentDegrade, "10 set a@1 degraded");
}

#[test]
fn a_small_ring_needs_a_majority_of_its_members() {
    let story = |by| format!("5 join node=1; 6 join node=2; 10 set a@1 by={by}");
    // With `by=1`, the reply does not say how many owners the key has. The checker then assumes the smallest ring so
    // far, which is node 0 alone.
    kept(story("1"));
    breaks(NoSilentDegrade, story("1/3"));
}
