//! Tests of convergence, bounded resources, membership agreement, and histories in which too little happened for a
//! verdict. `story.rs` explains the notation of the histories.

use super::story::{breaks, judged_by, kept, kept_by};
use crate::history::{
    Floors,
    Invariant::{BoundedResources, Convergence, MembershipAgreement},
    Promises,
};

/// From 100 ms on, all nodes reach each other.
const HEALED: &str = "100 healed nodes=[0,1,2]";

#[test]
fn owners_that_differ_after_a_heal_break_convergence() {
    let story = |held| {
        format!("10 set a@1 one; 20 set b@2 one; {HEALED}; 70000 copy 0 b@2; 70000 copy 1 {held}")
    };
    kept(story("b@2"));
    breaks(Convergence, story("a@1"));
    breaks(Convergence, story("-"));
}

#[test]
fn owners_may_differ_until_all_have_been_reachable_for_long_enough() {
    let differ = |marks: &str, at: u64| {
        format!("10 set a@1 one; 20 set b@2 one; {marks}; {at} copy 0 b@2; {at} copy 1 a@1")
    };
    kept(differ("", 70_000));
    kept(differ(HEALED, 60_099));
    breaks(Convergence, differ(HEALED, 60_100));
    kept(differ(&format!("{HEALED}; 50000 crash node=2"), 70_000));
    kept(differ("100 healed nodes=[0,2]", 70_000));
}

#[test]
fn an_owner_may_lack_what_expired_or_was_evicted_but_not_hold_something_older() {
    let story = |held| {
        format!(
            "10 set a@1 one; 20 set b@2 one; {HEALED}; 50 evictions node=1 boot_id=1 total=1;
             70000 copy 0 b@2; 70000 copy 1 {held}"
        )
    };
    kept(story("-"));
    breaks(Convergence, story("a@1"));
    kept(format!(
        "10 set a@1 lives=1000; {HEALED}; 70000 copy 0 a@1; 70000 copy 1 -@1; 70000 copy 2 -"
    ));
}

#[test]
fn an_owner_may_lack_the_rewrite_of_an_expired_value() {
    let full = Promises::full();
    let rewriting = Promises {
        versions_are_final: false,
        ..Promises::full()
    };
    let converges = |promises, writes, held| {
        let story = format!("{writes}; {HEALED}; 70000 copy 0 -@3; 70000 copy 1 {held}");
        let violations = judged_by(promises, &story).violations;
        violations.iter().all(|it| it.invariant != Convergence)
    };
    assert!(converges(&rewriting, "10 set a@1 lives=1000", "-@1"));
    for (writes, held) in [
        ("10 set a@1 lives=1000", "a@1"),
        ("10 set a@1", "-@1"),
        ("10 set a@1 lives=1000; 20 set b@2", "-@1"),
        ("10 set a@1 lives=1000; 20 set b@3", "-@1"),
    ] {
        assert!(!converges(&rewriting, writes, held), "{writes}, {held}");
    }
    assert!(!converges(&full, "10 set a@1 lives=1000", "-@1"));
}

#[test]
fn an_expired_value_without_a_ghost_lets_an_older_one_remain_at_other_owners() {
    let story = |writes, left| format!("{writes}; {HEALED}; 70000 copy 0 {left}; 70000 copy 1 -");
    let mut traceless = Promises::full();
    traceless.gone_leaves_a_trace = false;
    let newer = "10 set a@1; 20 set b@2 lives=1000";
    kept_by(&traceless, story(newer, "a@1"));
    breaks(Convergence, story(newer, "a@1"));
    // The expired value is older than the one that node 0 holds, so its expiry does not explain why node 1 holds
    // nothing.
    let older = "10 set b@1 lives=1000; 20 set a@2";
    breaks(Convergence, story(older, "a@2"));
}

#[test]
fn an_owner_may_lack_a_tombstone_that_may_be_forgotten() {
    let story = |life: u64| {
        format!("tombstones_live={life}; 10 delete @1; {HEALED}; 70000 copy 0 -@1; 70000 copy 1 -")
    };
    kept(story(60_000));
    breaks(Convergence, story(80_000));
}

#[test]
fn more_than_the_limit_breaks_bounded_resources() {
    let uses = |at: u64, used: u64| {
        format!("{at} usage node=1 resource=hint_bytes used={used} limit=100;")
    };
    kept(uses(10, 100));
    breaks(BoundedResources, uses(10, 101));
    // One violation per node and resource.
    breaks(BoundedResources, uses(10, 101) + &uses(20, 102));
}

#[test]
fn growth_without_end_breaks_bounded_resources() {
    let story = |level: fn(u64) -> u64| -> String {
        let uses = |at| format!("{at} usage node=1 resource=hint_bytes used={};", level(at));
        (0..40).map(uses).collect()
    };
    breaks(BoundedResources, story(|at| 10 + at * 10));
    kept(story(|at| 10 + at % 10 * 100));
    kept(story(|at| 10 + at));
    kept(story(|at| 1000 + at * 10));
    // A restart resets the series of samples.
    let boots = "15 boot node=1 boot_id=2; 30 boot node=1 boot_id=3";
    kept(story(|at| 10 + at * 10) + boots);
}

#[test]
fn hints_may_grow_only_while_one_fault_lasts() {
    let story = |resource: &str, faults: &str| -> String {
        let uses = |at| format!("{at} usage node=1 resource={resource} used={};", at * 10);
        (0..40).map(uses).collect::<String>() + faults
    };
    let lasting = "25 fault_begin fault=cut; 45 fault_end fault=cut";
    kept(story("hints", lasting));
    breaks(BoundedResources, story("tasks", lasting));
    for shorter in [
        "25 fault_begin fault=cut; 35 fault_end fault=cut",
        "35 fault_begin fault=cut; 45 fault_end fault=cut",
        "25 fault_begin fault=a; 34 fault_begin fault=b; 35 fault_end fault=a; 45 fault_end fault=b",
    ] {
        breaks(BoundedResources, story("hints", shorter));
    }
}

#[test]
fn nodes_that_disagree_long_after_a_heal_break_membership_agreement() {
    let sees = |at: u64, node: u64, members: u64, ring: u64| {
        format!("{at} membership node={node} members={members} ring={ring};")
    };
    let story = |at, members, ring| {
        format!(
            "{HEALED}; {}",
            sees(at, 0, 1, 1) + &sees(at, 1, members, ring)
        )
    };
    kept(story(20_000, 1, 1));
    breaks(MembershipAgreement, story(20_000, 1, 2));
    kept(story(8_000, 1, 2));
    breaks(MembershipAgreement, story(8_000, 2, 1));
    kept(story(6_100, 2, 2));
    breaks(MembershipAgreement, story(6_101, 2, 2));
    // A different view is legal if the node is not among the healed nodes, or if another fault has started.
    kept(story(20_000, 1, 1) + &sees(20_001, 7, 2, 2));
    let (first, second) = (sees(20_000, 0, 1, 1), sees(20_002, 1, 2, 2));
    kept(format!(
        "{HEALED}; {first} 20001 fault_begin fault=cut nodes=[1]; {second}"
    ));
}

#[test]
fn a_ring_that_contains_a_departed_node_breaks_membership_agreement() {
    let story = |marks: &str, at: u64, members| {
        format!("{marks}; {HEALED}; {at} membership node=0 members=1 ring=1 ring_members={members}")
    };
    let (clean, all) = ("40 drained node=2 is_clean=true", "[0,1,2]");
    breaks(MembershipAgreement, story(clean, 20_000, all));
    kept(story(clean, 20_000, "[0,1]"));
    // The shutdown was not clean, so other nodes may not know of it.
    kept(story("40 drained node=2 is_clean=false", 20_000, all));
    // Rings may contain the node until 10 s after the heal at 100 ms.
    kept(story(clean, 10_100, all));
    breaks(MembershipAgreement, story(clean, 10_101, all));
    // Rings may contain the node if it has started again, or if another node has crashed. The crashed node may have
    // been the only one that knew of the departure.
    for later in ["50 boot node=2 boot_id=9", "50 crash node=1"] {
        kept(story(&format!("{clean}; {later}"), 20_000, all));
    }
    let before = format!("30 crash node=1; 35 boot node=1 boot_id=9; {clean}");
    breaks(MembershipAgreement, story(&before, 20_000, all));
    // A second sample with the same ring does not cause a second violation.
    let again = "; 20001 membership node=0 members=1 ring=1 ring_members=[0,1,2]";
    breaks(MembershipAgreement, story(clean, 20_000, all) + again);
}

#[test]
fn nodes_that_never_settled_break_membership_agreement() {
    breaks(MembershipAgreement, "100 unsettled fault=cut");
    kept("100 settled");
}

#[test]
fn a_history_below_its_floors_is_vacuous() {
    let story = "10 fault_begin fault=a; 12 fault_begin fault=b; 14 fault_end fault=a;
                 16 fault_end fault=b; 5-11 set a@1; 15-25 get a@1; 16-25 get a@1";
    let floors = Floors {
        operations_min: 3,
        acknowledged_min: 1,
        hits_min: 2,
        judged_min: 2,
        faults_min: 2,
        during_faults_min: 1,
        compared_min: 0,
    };
    let vacuous = |floors| {
        let promises = Promises {
            floors,
            ..Promises::full()
        };
        judged_by(&promises, story).vacuous
    };
    assert_eq!(vacuous(floors), []);
    let short = vacuous(Floors {
        during_faults_min: 2,
        compared_min: 1,
        ..floors
    });
    let short: Vec<_> = short.iter().map(|s| (s.what, s.have, s.need)).collect();
    assert_eq!(
        short,
        [
            ("operations during faults", 1, 2),
            ("keys compared after a heal", 0, 1)
        ]
    );
}
