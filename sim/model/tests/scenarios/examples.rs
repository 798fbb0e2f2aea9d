//! Examples of how configurations change, with three owners and write and read quorums of two.
//! `crates/core/src/ring/slot/tests.rs` has shorter ones. Letters name nodes, and `2 ABD` is configuration 2 with the
//! owners A, B and D.

use crate::cluster::{
    A, B, C, Cluster, D, E, K1, K2,
    Outcome::{Acknowledged, Found, Missing, Unanswered},
};
use slot_model::names::node_ids;

/// All nodes, including C, adopt a configuration without C. C answers pulls, and exits when that configuration is
/// settled.
#[test]
fn a_leaving_owner_serves_as_a_source() {
    let cluster = &mut Cluster::new(4, "ABC");
    let before = cluster.write(A, K1, "BC", Acknowledged);
    cluster.adopt("ABCD", "2 ABD");
    cluster.read(A, K1, "AB", Found(before));

    // C and B together are a cover of 1 ABC, so D is full after it has pulled from both.
    cluster.fill(D, "CB");
    assert!(cluster.is_seen(C));
    assert!(!cluster.try_settle(C, "2 ABD"));
    cluster.pull(A, "D");
    cluster.pull(B, "D");
    cluster.settle("C", "2 ABD");
    assert!(cluster.is_empty(C));
    assert_eq!(cluster.top(C), "none");

    // C exits, and no data is lost.
    cluster.crash("C");
    cluster.settle("ABD", "2 ABD");
    cluster.read(D, K1, "AD", Found(before));
    let after = cluster.write(D, K1, "BD", Acknowledged);
    cluster.read(A, K1, "AB", Found(after));
    assert_eq!(cluster.world.losses, 0);
}

/// The configurations are 1 A, 2 AB and 3 ABC.
#[test]
fn a_ring_grows_from_one_node_to_three() {
    let cluster = &mut Cluster::new(3, "A");
    cluster.write(A, K1, "A", Acknowledged);

    // A alone is a cover of 1 A, and therefore full at once. B is empty, but a quorum needs only one full owner, so A
    // and B can acknowledge a write.
    cluster.adopt("A", "2 AB");
    assert!(cluster.is_full(A));
    cluster.adopt("B", "2 AB");
    assert!(!cluster.is_full(B));
    assert!(cluster.is_empty(B));
    cluster.write(A, K1, "AB", Acknowledged);

    // A cover of 2 AB needs both owners, but only A carries 2 AB, because B never became full there. Writes in 3 ABC
    // therefore have no quorum until an owner is full.
    cluster.adopt("A", "3 ABC");
    assert!(!cluster.is_full(A));
    assert_eq!(cluster.carried(A), "2 AB");
    cluster.adopt("B", "3 ABC");
    assert_eq!(cluster.carried(B), "none");
    assert_eq!(cluster.predecessors(B), "1 A");
    let last = cluster.write(A, K1, "AB", Unanswered);
    cluster.fill(A, "B");
    assert_eq!(cluster.covered(A), "2 AB");
    cluster.retry(last, "AB", Acknowledged);
    cluster.adopt("C", "3 ABC");
    cluster.fill(C, "A");
    cluster.fill(B, "A");
    cluster.settle("A", "3 ABC");
    cluster.read(C, K1, "BC", Found(last));
}

/// The nodes restart one after the other. Each restart begins when the previous configuration is settled and all nodes
/// know it.
#[test]
fn a_rolling_restart_loses_nothing() {
    let cluster = &mut Cluster::new(3, "ABC");
    let written = cluster.write(A, K1, "AB", Acknowledged);
    cluster.delete(A, K2, "AB", Acknowledged);

    cluster.restart("A", B);
    cluster.adopt("BCA", "2 A1BC");
    cluster.fill(A, "BC");
    cluster.pull(B, "A");
    cluster.pull(C, "A");
    cluster.settle("ABC", "2 A1BC");

    cluster.restart("B", C);
    cluster.adopt("CAB", "3 A1B1C");
    cluster.read(A, K1, "AC", Found(written));
    cluster.fill(B, "CA");
    cluster.pull(A, "B");
    cluster.pull(C, "B");
    cluster.settle("ABC", "3 A1B1C");

    cluster.restart("C", A);
    cluster.adopt("ABC", "4 A1B1C1");
    cluster.fill(C, "AB");
    cluster.pull(A, "C");
    cluster.pull(B, "C");
    cluster.settle("ABC", "4 A1B1C1");

    cluster.read(C, K1, "BC", Found(written));
    cluster.read(C, K2, "AC", Missing);
    assert_eq!(cluster.world.losses, 0);
}

/// All nodes restart, so no node has a configuration. They form a first ring without data.
#[test]
fn a_total_restart_begins_an_empty_ring() {
    let cluster = &mut Cluster::new(3, "ABC");
    cluster.write(A, K1, "ABC", Acknowledged);
    let former = cluster.world.configuration(A).cloned();
    let former = former.expect("a configuration");
    cluster.crash("AB");
    assert!(!cluster.world.form(&node_ids("AB")), "C still has data");
    cluster.crash("C");
    assert_eq!(cluster.configuration(A), "none");
    assert!(!cluster.world.join(A, B));
    assert!(!cluster.world.adopt(A, &former));
    assert!(cluster.world.form(&node_ids("ABC")));
    assert_eq!(cluster.configuration(A), "1 A1B1C1");
    assert!(cluster.is_full(A));
    cluster.read(A, K1, "AB", Missing);
    let new = cluster.write(A, K1, "AC", Acknowledged);
    cluster.read(B, K1, "BC", Found(new));
    assert_eq!(cluster.world.losses, 0);
}

/// A partition separates A and B from C, D and E. C and D are a cover of 1 ACD, so they move the slot to CDE and serve
/// it.
#[test]
fn a_split_moves_a_slot_to_the_side_with_a_cover() {
    let cluster = &mut Cluster::new(5, "ACD");
    cluster.write(A, K1, "AC", Acknowledged);

    // A alone is neither a quorum nor a cover.
    cluster.write(A, K1, "A", Unanswered);
    cluster.adopt("CD", "2 CDE");
    assert_eq!(cluster.carried(C), "1 ACD");
    assert_eq!(cluster.carried(D), "1 ACD");
    let right = cluster.write(C, K1, "CD", Acknowledged);
    cluster.adopt("E", "2 CDE");
    cluster.fill(E, "CD");
    cluster.read(E, K1, "DE", Found(right));
    cluster.pull(C, "E");
    cluster.pull(D, "E");

    // The partition heals, and the slot moves back to ACD. A was not in 2 CDE, and copies what it has missed.
    cluster.adopt("CDA", "3 ACD");
    assert_eq!(cluster.carried(A), "1 ACD");
    assert_eq!(cluster.carried(C), "2 CDE");
    let mixed = cluster.write(A, K1, "AC", Unanswered);
    cluster.send(mixed, "D", Acknowledged);
    cluster.fill(A, "CD");
    cluster.read(A, K1, "AD", Found(mixed));
    assert_eq!(cluster.world.losses, 0);
}

#[test]
fn an_answer_to_a_pull_counts_only_in_the_configuration_that_asked() {
    let cluster = &mut Cluster::new(4, "ABC");
    cluster.adopt("ABD", "2 ABD");
    let late = cluster.pull_answer(A, B).expect("an answer");
    assert!(cluster.is_seen(B));
    cluster.adopt("A", "3 ABC");
    cluster.world.deliver(late);
    assert!(!cluster.is_full(A));
}

/// The requests of the first attempt arrive at B and C, but their answers are lost.
#[test]
fn a_retried_write_is_acknowledged_by_owners_that_hold_it() {
    let cluster = &mut Cluster::new(3, "ABC");
    let write = cluster.write(A, K1, "", Unanswered);
    for owner in [B, C] {
        let request = cluster.world.request(write, owner);
        cluster.world.deliver(request);
        cluster.world.network.pop();
    }
    assert!(cluster.holds(B, write));
    assert_eq!(cluster.outcome(write), Unanswered);
    cluster.retry(write, "BC", Acknowledged);
    assert!(cluster.is_empty(A));
    cluster.send(write, "A", Acknowledged);
    assert!(cluster.holds(A, write));
}
