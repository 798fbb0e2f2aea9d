//! Tests which values a read may return. Covers the invariants `Durability`, `NoResurrection`, `ReadYourWrites`,
//! `NoInvention` and `FailedMeansFailed`. `story.rs` explains the notation of the histories.

use super::story::{breaks, breaks_by, kept};
use crate::history::{
    Invariant::{Durability, FailedMeansFailed, NoInvention, NoResurrection, ReadYourWrites},
    Promises,
};

#[test]
fn reads_of_the_latest_write_are_legal() {
    kept(
        "10 set a@1; 20 get a@1; 30 set b@2; 40 get b@2; 50 delete @3; 60 get -@3; 70 get -;
         80 set c@4 all; 90 get c@4 all",
    );
}

#[test]
fn an_acknowledged_write_that_is_missed_breaks_durability() {
    let verdict = breaks(Durability, "10 set a@1; 20 get -");
    assert_eq!(verdict.violations[0].operations, [1, 2]);
    breaks(Durability, "10 set a@1; 20 get -@1");
    breaks(Durability, "10 set a@1; 20 get -@7");
    // A later set of unknown outcome does not explain the miss, because the key has a value either way.
    breaks(Durability, "10 set a@1; 20 set b; 30 get -");
    // A read may miss the write if it is concurrent with the write, at level ONE, or degraded.
    kept("10 set a@1; 15-25 get -");
    kept("10 set a@1; 20 get - one");
    kept("10 set a@1; 20 get - accepting degraded");
}

#[test]
fn writes_without_an_acknowledged_quorum_may_be_missed() {
    for write in ["a@1 one", "a@1 accepting degraded", "a", "a failed"] {
        kept(format!("10 set {write}; 20 get -"));
    }
}

#[test]
fn an_unacknowledged_write_may_be_read_and_is_durable_after_a_quorum_read() {
    for write in ["b@2 one", "b@2 accepting degraded", "b"] {
        let story =
            |last| format!("10 set a@1; 20 set {write}; 30 get a@1; 40 get b@2; 50 get {last}");
        kept(story("b@2"));
        breaks(ReadYourWrites, story("a@1"));
        // A read at ONE may be stale, and its result does not restrict later reads.
        kept(story("a@1 one"));
    }
    kept("10 set a@1; 20 set b; 30 get b@2 one; 40 get a@1");
}

#[test]
fn an_unacknowledged_value_that_a_quorum_read_does_not_vanish() {
    breaks(ReadYourWrites, "10 set a; 20 get a@1; 30 get -");
    kept("10 set a; 20 get a@1; 25-35 get -");
}

#[test]
fn an_overwritten_value_that_is_read_breaks_read_your_writes() {
    breaks(ReadYourWrites, "10 set a@1; 20 set b@2; 30 get a@1");
    kept("10 set a@1; 20 set b@2; 25-35 get a@1");
}

#[test]
fn operations_within_the_clock_uncertainty_have_no_order() {
    breaks(Durability, "uncertainty=2; 10 set a@1; 20 get -");
    kept("uncertainty=3; 10 set a@1; 20 get -");
}

#[test]
fn a_deleted_value_that_is_read_breaks_no_resurrection() {
    let story = |then| format!("10 set a@1; 20 delete @2; {then}");
    breaks(NoResurrection, story("30 get a@1"));
    kept(story("25-35 get a@1"));
    kept(story("30 get a@1 one"));
    // A later set replaces the delete, but the value from before the delete still must not return.
    breaks(NoResurrection, story("30 set b@3; 40 get b@3; 50 get a@1"));
}

#[test]
fn without_no_resurrection_a_deleted_value_breaks_read_your_writes() {
    let mut promises = Promises::full();
    promises.invariants.remove(&NoResurrection);
    let story = "10 set a@1; 20 delete @2; 30 get a@1";
    breaks_by(&promises, ReadYourWrites, story);
}

#[test]
fn a_delete_that_no_quorum_acknowledged_may_be_undone() {
    for delete in ["", "@2 one", "@2 accepting degraded"] {
        kept(format!("10 set a@1; 20 delete {delete}; 30 get -@2"));
    }
    // A quorum read that observes the delete stores it on a write quorum.
    let story = "10 set a@1; 20 delete; 30 get -@2; 40 get a@1";
    breaks(ReadYourWrites, story);
}

#[test]
fn a_delete_explains_a_miss_only_if_it_may_be_newer_and_had_begun() {
    let story = |delete, read| format!("10 set a@3; 20 get a@3; 30-60 delete {delete}; {read}");
    kept(story("", "40 get -@4"));
    kept(story("@4", "40 get -@4"));
    // The read may have seen an earlier attempt of the delete with version 4, before a retry gave it version 5.
    kept(story("@5", "40 get -@4"));
    breaks(Durability, story("@2 one", "40 get -"));
    breaks(Durability, story("", "22-25 get -@4"));
    breaks(Durability, story("@4", "40 get -@5"));
}

#[test]
fn only_a_forgotten_tombstone_explains_a_miss_without_a_newer_version() {
    let story = "10 set a@1; 20 delete; 100 get -";
    kept(story);
    kept(format!("{story}; tombstones_live=50"));
    breaks(Durability, format!("{story}; tombstones_live=200"));
}

#[test]
fn a_value_that_was_never_written_breaks_no_invention() {
    breaks(NoInvention, "10 get x@1");
    breaks(NoInvention, "5-8 set a@1 key=other; 10 get a@1 one");
}

#[test]
fn a_value_from_the_future_breaks_no_invention() {
    breaks(NoInvention, "10 get a@1 one; 20 set a@1");
    kept("10 get a@1 one; 12-25 set a@1");
}

#[test]
fn a_value_is_seen_under_its_version_or_an_earlier_stamp_but_not_a_later_one() {
    kept("10-50 set a@5 one; 20 get a@3");
    breaks(NoInvention, "10-50 set a@5; 20 get a@6");
    kept("10-50 set a; 20 get a@3; 30 get a@6");
}

#[test]
fn one_version_with_two_values_breaks_no_invention() {
    breaks(NoInvention, "10 set a@5; 20 set b; 30 get b@5 one");
    breaks(NoInvention, "10 delete @5; 20 set b; 30 get b@5 one");
}

#[test]
fn an_invented_copy_breaks_no_invention() {
    breaks(NoInvention, "10 set a; 20 copy 0 x@1");
    kept("10 set a; 20 copy 0 a@1");
}

#[test]
fn a_failed_set_that_appears_breaks_failed_means_failed() {
    for level in ["", "one", "all"] {
        let story = format!("10 set a failed; 20 get a@1 {level}");
        breaks(FailedMeansFailed, story);
        // The read is legal if another set wrote the same value and succeeded.
        kept(format!(
            "10 set a failed; 16-18 set a@1; 20 get a@1 {level}"
        ));
    }
    breaks(FailedMeansFailed, "10 set a failed; 20 copy 0 a@1");
}

#[test]
fn a_failed_delete_that_takes_effect_breaks_failed_means_failed() {
    let story = "10 set a@1; 20 delete failed; 30 get -@2";
    breaks(FailedMeansFailed, story);
    kept("10 set a@1; 20 delete; 30 get -@2");
    // If the miss has no newer version than the set, the checker reports a lost write and does not blame the delete.
    breaks(Durability, "10 set a@1; 20 delete failed; 30 get -");
}

#[test]
fn owners_that_hold_less_than_was_acknowledged_break_durability() {
    let story = |then| format!("10 set a@2; 5-8 set z; {then}");
    breaks(Durability, story("30 copy 0 -; 30 copy 1 -"));
    // If only one owner of three is known to lack the value, the other two may be the write quorum that stored it.
    kept(story("30 copy 0 -"));
    kept(story("30 copy 0 -; 30 copy 1 a@2"));
    breaks(Durability, story("30 copy 0 z@1; 30 copy 1 z@1"));
    kept(story("20 delete @3; 30 copy 0 -@3; 30 copy 1 -@3"));
}

#[test]
fn owners_need_not_hold_an_expired_value_although_an_older_one_remains() {
    let story = |life: u64| {
        format!("10 set a@1; 20 set b@2 lives={life}; 3000 copy 0 a@1; 3000 copy 1 a@1")
    };
    kept(story(100));
    breaks(Durability, story(9000));
}

#[test]
fn owners_that_hold_a_deleted_value_break_no_resurrection() {
    let story = "10 set a@1; 20 delete @2; 30 copy 0 a@1; 30 copy 1";
    breaks(NoResurrection, format!("{story} -"));
    kept(format!("{story} -@2"));
}
