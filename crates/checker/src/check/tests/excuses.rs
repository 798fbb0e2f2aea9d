//! Legal and illegal reasons for a miss. `story.rs` explains the notation of the histories.

use super::story::{breaks, breaks_by, judged_by, kept, kept_by};
use crate::{
    check::DeviationReason,
    history::{
        Invariant::{Durability, NoResurrection, NoSilentDegrade, ReadYourWrites, ScanComplete},
        Promises,
    },
};

#[test]
fn a_value_may_be_missed_only_after_it_has_expired() {
    let story = |at: u64| format!("bound=100; 10 set a@1 lives=1000; {at} get -@1");
    // The earliest expiry is at 10 (start of the set) + 1000 (time to live) - 2 x 100 (clock errors of coordinator and
    // owner) - 1 (rounding) = 809 ms. A read takes 5 ms, so it may miss if it starts at 804 ms.
    kept(story(804));
    breaks(Durability, story(803));
    let verdict = judged_by(&Promises::full(), &story(2000));
    assert_eq!(
        verdict.counts.excused.get(&DeviationReason::Expired),
        Some(&1)
    );
    kept("10 set a@1 lives=unrecorded; 20 get -");
}

#[test]
fn a_newer_value_that_expired_explains_a_miss_and_an_older_one_does_not() {
    let story = |newer| format!("10 set a@5; 20 set {newer} lives=100; 2000 get -");
    kept(story("b"));
    kept(story("b@6 one"));
    breaks(Durability, story("b@4 one"));
    breaks(Durability, story("b failed"));
}

#[test]
fn an_unknown_write_explains_a_miss_only_if_its_version_may_be_newer() {
    // With `epoch=1000`, the version of a write is 1000 plus the time in milliseconds at which it was assigned.
    let early = "epoch=1000; 10-60 delete; 50 set a@1050; 300 get -@1051";
    let late = "epoch=1000; 10-60 delete; 200 set a@1200; 300 get -@1201";
    kept(late);
    breaks(Durability, format!("{late}; stamps_within=139"));
    kept(format!("{late}; stamps_within=140"));
    kept(format!("{early}; stamps_within=0"));
}

#[test]
fn a_miss_with_the_version_of_an_unexpired_value_breaks_durability() {
    let story = |write| format!("10 set a@1; 20 delete; 30-60 {write}; 40 get -@5");
    breaks(Durability, story("set b@5"));
    kept(story("set b@5 lives=1"));
    kept(story("set b@6"));
    kept(story("delete @5"));
}

#[test]
fn a_deleted_value_never_comes_back_however_long_tombstones_live() {
    for life in ["tombstones_live=100", "tombstones_live=2000", ""] {
        for then in ["get -@2", "set b@3"] {
            let story =
                format!("bound=100; {life}; 10 set a@1; 20 delete @2; 30 {then}; 1000 get a@1");
            breaks(NoResurrection, story);
        }
    }
}

#[test]
fn an_eviction_excuses_a_miss_from_the_last_sample_without_one() {
    let story = |at: u64, total: u64| {
        format!(
            "10 set a@1; 50 evictions node=2 boot_id=7 total=0;
             90 evictions node=2 boot_id=7 total={total}; {at} get -"
        )
    };
    kept(story(45, 1));
    breaks(Durability, story(44, 1));
    breaks(Durability, story(60, 0));
    kept("evictions_recorded=0; 10 set a@1; 60 get -");
}

#[test]
fn an_eviction_does_not_excuse_an_older_value() {
    let mut traceless = Promises::full();
    traceless.gone_leaves_a_trace = false;
    let story = |newer| {
        format!("10 set a@1; 20 {newer}@2; 26 evictions node=2 boot_id=7 total=1; 30 get a@1")
    };
    breaks(ReadYourWrites, story("set b"));
    kept_by(&traceless, story("set b"));
    breaks(NoResurrection, story("delete "));
    kept_by(&traceless, story("delete "));
}

#[test]
fn a_miss_under_the_mark_of_an_evicting_owner_does_not_bind_later_reads() {
    // Version 9 may be one owner's mark of the slot. The other owners may still have the value.
    kept("10 set a@1; 16 evictions node=2 boot_id=7 total=1; 20 get -@9; 30 get a@1");
}

#[test]
fn a_new_version_excuses_only_what_the_old_one_would() {
    let restamping = Promises {
        versions_are_final: false,
        ..Promises::full()
    };
    let is_kept = |story: &str| judged_by(&restamping, story).violations.is_empty();
    assert!(is_kept("10 set a@1; 30 get a@9"));
    assert!(!is_kept("10 set a@1; 20 set b@2; 30 get a@9"));
    assert!(!is_kept("10 set a@1; 20 delete @2; 30 get a@9"));
    assert!(is_kept("10 set a@1 lives=100; 900 get -@9"));
    assert!(!is_kept("10 set a@1; 900 get -@9"));
    // The read overlaps the delete, whose tombstone a node has stored again.
    let story = |rest: &str| format!("tombstones_live=1000; 10 set a@1; 30 get -@9; {rest}");
    assert!(is_kept(&story("30 delete @2")));
    assert!(!is_kept(&story("30 delete @2; 30 set b@3")));
    assert!(!is_kept(&story("90 delete @2")));
}

#[test]
fn the_loss_of_one_node_excuses_nothing_and_of_two_before_it_settled_a_miss() {
    let story = |marks: &str| format!("10 set a@1; {marks}; 90 get -");
    breaks(Durability, story("20 crash node=0"));
    kept(story("20 crash node=0; 30 crash node=1"));
    let settled = "20 crash node=0; 25 settled; 30 crash node=1";
    breaks(Durability, story(settled));
    // The same node is lost twice. The other two hold everything.
    let twice = "20 crash node=0; 30 boot node=0 boot_id=2; 40 crash node=0";
    breaks(Durability, story(twice));
    // A restart counts as a loss of memory even if no crash is recorded. A node's first start does not.
    let first = "1 boot node=0 boot_id=1";
    kept(story(&format!(
        "{first}; 20 boot node=0 boot_id=2; 30 crash node=1"
    )));
    breaks(Durability, story(&format!("{first}; 30 crash node=1")));
    kept(story("20 crash node=0; 95 crash node=1"));
    // The second crash comes after the end of the read, so it does not excuse the miss.
    breaks(Durability, story("20 crash node=0; 96 crash node=1"));
}

#[test]
fn only_losses_of_owners_count_where_owners_are_known() {
    let story = |owners| {
        format!(
            "nodes=5; 10 set a@1; 1 owners key=k nodes={owners}; 20 crash node=3; 30 crash node=4;
             90 get -"
        )
    };
    breaks(Durability, story("[0,1,2]"));
    breaks(Durability, story("[0,1,4]"));
    kept(story("[0,3,4]"));
}

#[test]
fn writes_after_the_cluster_has_settled_are_durable_again() {
    let story = |at: u64| {
        format!("10 set a@1; 20 crash node=0; 30 crash node=1; 40 settled; {at} set b@2; 90 get -")
    };
    kept(story(39));
    breaks(Durability, story(40));
}

#[test]
fn a_ring_of_two_tolerates_no_loss() {
    kept("nodes=2; 10 set a@1; 20 crash node=0; 90 get -");
    breaks(Durability, "nodes=3; 10 set a@1; 20 crash node=0; 90 get -");
}

#[test]
fn a_lost_slot_accepts_lower_versions_but_never_returns_old_values() {
    let story = |then| format!("10 set a@1; 20 set b@9; 30 crash node=0; 31 crash node=1; {then}");
    breaks(ReadYourWrites, story("40 get a@1"));
    kept(story("40 set c@5; 50 get c@5"));
    let mut reviving = Promises::full();
    reviving.lost_slot_starts_afresh = false;
    kept_by(&reviving, story("40 get a@1"));
}

#[test]
fn a_value_does_not_survive_the_loss_of_all_nodes() {
    let story = |last: &str, then| {
        format!(
            "10 set a@1; 20 fault_begin fault=kill; 20 crash node=0; 20 crash node=1; {last}; 60 fault_end fault=kill;
             {then}"
        )
    };
    let all = "20 crash node=2";
    breaks(NoResurrection, story(all, "70 get a@1"));
    kept(story(all, "70 get -"));
    // While the fault lasts, some nodes may not have lost their memory yet.
    kept(story(all, "50 get a@1"));
    kept(story(all, "62 set a@2; 70 get a@2"));
    kept(story("21 crash node=2", "70 get a@1"));
}

#[test]
fn a_ring_that_is_discarded_later_may_have_had_fewer_owners() {
    let story = |second: u64| {
        format!(
            "5 boot node=1 boot_id=7; 10 set a@1 node=1 by=1; 50 evictions node=1 boot_id=7 total=0;
             60 evictions node=1 boot_id={second} total=0"
        )
    };
    kept(story(8));
    breaks(NoSilentDegrade, story(7));
    // A new boot id without a restart shows that a node discarded its data. Here only node 1 does so. If node 2 replies
    // with too few owners, that is still a violation.
    let other = "10 set a@1 node=2 by=1; 20 evictions node=1 boot_id=7 total=0;
                 60 evictions node=1 boot_id=8 total=0";
    breaks(NoSilentDegrade, other);
}

#[test]
fn data_of_the_older_ring_remains_when_the_younger_one_is_discarded() {
    let story = |second: u64| {
        format!(
            "10 set a@1; 20 crash node=0; 21 crash node=1; 30 boot node=1 boot_id=7;
             31 evictions node=1 boot_id=7 total=0; 40 set b@2;
             60 evictions node=1 boot_id={second} total=0; 70 get a@1"
        )
    };
    kept(story(8));
    breaks(ReadYourWrites, story(7));
}

#[test]
fn a_change_of_owners_excuses_only_where_the_promises_exclude_it() {
    let mut fixed = Promises::full();
    fixed.owners_change_safely = false;
    let story = "nodes=4; 10 set a@1; 20 join node=3; 30 get -";
    breaks(Durability, story);
    kept_by(&fixed, story);
    // With three nodes, losses never change the owners.
    breaks_by(&fixed, Durability, "10 set a@1; 20 crash node=0; 30 get -");
    // A write after the change has settled must be durable again.
    let settled = format!("{story}; 40 settled; 50 set b@2; 60 get -");
    breaks_by(&fixed, Durability, settled);
}

#[test]
fn a_ring_that_shrank_to_two_tolerates_no_loss_until_the_third_is_back() {
    let story = |crashes: u64| {
        format!(
            "1 settled; 5 leave node=2; 50 join node=2; 51 settled; 10 set a@1;
             {crashes} crash node=0; 90 get -"
        )
    };
    kept(story(30));
    breaks(Durability, story(60));
}

#[test]
fn excused_reads_are_counted_by_their_reason() {
    let story = "10 set a@1; 16 evictions node=2 boot_id=7 total=1; 20 get -; 30 get a@1";
    let verdict = judged_by(&Promises::full(), story);
    assert_eq!(
        verdict.counts.excused.get(&DeviationReason::Evicted),
        Some(&1)
    );
    assert_eq!(verdict.counts.judged_reads, 1);
}

#[test]
fn copies_are_excused_as_reads_are() {
    kept("10 set a@1; 30 copy 0 -; 30 copy 1 -@1; 20 evictions node=2 boot_id=7 total=1");
}

#[test]
fn a_scan_may_lack_what_was_lost_with_too_many_owners() {
    let lacks = |written_ns: u64| {
        format!("500 broken invariant=scan_complete written_ns={written_ns} what=lacks")
    };
    let lost = "200 crash node=0; 210 boot node=0 boot_id=2; 300 crash node=1";
    let story = format!("{lost}; {}", lacks(100_000_000));
    kept(&story);
    let verdict = judged_by(&Promises::full(), &story);
    assert_eq!(verdict.counts.excused.get(&DeviationReason::Lost), Some(&1));
    kept(format!(
        "{lost}; 500 broken invariant=flush_final written_ns=100000000 what=flushed"
    ));
    // A single loss excuses nothing. Two losses excuse nothing either if the cluster settles between them, or after
    // them and before the write.
    breaks(
        ScanComplete,
        format!("200 crash node=0; {}", lacks(100_000_000)),
    );
    let apart = "200 crash node=0; 210 boot node=0 boot_id=2; 250 settled; 300 crash node=1";
    breaks(ScanComplete, format!("{apart}; {}", lacks(100_000_000)));
    breaks(
        ScanComplete,
        format!("{lost}; 400 settled; {}", lacks(450_000_000)),
    );
}
