//! Each test is a schedule: a sequence of steps on one slot. It passes with production code, and fails with each
//! planted (deliberately added) bug that it names.
//!
//! Letters name nodes: `2 AB1D` is configuration 2 with three owners: A, B (restarted once) and D.

use crate::cluster::{
    A, B, C, D, E, K1,
    Outcome::{Acknowledged, Found, Missing, Unanswered},
    expect_caught,
};
use slot_model::{bug::Bug, world::Request};

/// A becomes full in 2 ABD, and restarts empty before another node has copied its data. The next owners must therefore
/// still copy from a cover of 1 ABC.
#[test]
fn a_lost_full_owner_does_not_discharge_earlier_configurations() {
    expect_caught(&[Bug::BlindDischarge], 5, "ABC", |cluster| {
        let written = cluster.write(A, K1, "AC", Acknowledged);
        cluster.adopt("ABD", "2 ABD");
        cluster.fill(A, "DB");
        cluster.crash("A");
        cluster.adopt("BDE", "3 BDE");
        cluster.pull(B, "D");
        cluster.read(B, K1, "BDE", Unanswered);

        // C still has the data that A has lost.
        cluster.adopt("C", "3 BDE");
        cluster.fill(B, "C");
        cluster.read(E, K1, "BE", Found(written));
        assert_eq!(cluster.world.losses, 0);
    });
}

/// B restarts empty. Its answer does not count in 1 ABC, which names B with its previous boot id.
#[test]
fn a_restarted_owner_does_not_count_as_its_former_boot() {
    expect_caught(&[Bug::BootsIgnored], 3, "ABC", |cluster| {
        let written = cluster.write(A, K1, "AB", Acknowledged);
        cluster.restart("B", C);
        let read = cluster.read(C, K1, "BC", Unanswered);
        assert_eq!(cluster.refused, "B");
        cluster.send(read, "AC", Found(written));
    });
}

/// Only B and C have the write. A carries 1 ABC, and D is empty. Neither is full, so their two answers must not
/// complete a read in 2 ABD.
#[test]
fn one_carrying_owner_and_an_empty_one_are_no_quorum() {
    let bugs = &[Bug::CarryIsFull, Bug::NoFullNeeded];
    expect_caught(bugs, 4, "ABC", |cluster| {
        let written = cluster.write(A, K1, "BC", Acknowledged);
        cluster.adopt("AD", "2 ABD");
        let read = cluster.read(A, K1, "AD", Unanswered);
        cluster.adopt("B", "2 ABD");
        cluster.send(read, "AB", Found(written));
    });
}

/// A carries 1 ABC, and D carries 2 BCD. Only B and C have the write, so A and D together must not count as a cover.
#[test]
fn owners_that_carry_different_configurations_do_not_add_up() {
    expect_caught(&[Bug::CarryMixed], 5, "ABC", |cluster| {
        cluster.adopt("BCD", "2 BCD");
        cluster.fill(D, "BC");
        cluster.pull(B, "D");
        let written = cluster.write(B, K1, "BC", Acknowledged);
        cluster.adopt("ADE", "3 ADE");
        assert_eq!(cluster.carried(A), "1 ABC");
        assert_eq!(cluster.carried(D), "2 BCD");
        cluster.read(A, K1, "ADE", Unanswered);
        cluster.adopt("B", "3 ADE");
        cluster.fill(D, "AB");
        cluster.read(A, K1, "AD", Found(written));
    });
}

/// A and B are full in 2 ABC1. This configuration is not settled, because C has restarted and has not joined yet. When
/// C joins, it must take over the former predecessor of A, 1 ABC, and copy its writes.
#[test]
fn a_joiner_has_to_cover_what_full_owners_have_covered() {
    expect_caught(&[Bug::CoveredForgotten], 3, "ABC", |cluster| {
        let written = cluster.write(A, K1, "AC", Acknowledged);
        cluster.crash("C");
        cluster.adopt("AB", "2 ABC1");
        cluster.pull(A, "B");
        cluster.pull(B, "A");
        assert!(cluster.is_full(A) && cluster.is_full(B));
        assert!(!cluster.try_settle(A, "2 ABC1"));
        cluster.join("C", A);
        assert_eq!(cluster.configuration(C), "2 ABC1");
        assert_eq!(cluster.predecessors(C), "1 ABC");
        assert!(!cluster.is_full(C));
        cluster.fill(C, "B");
        cluster.read(C, K1, "CB", Found(written));

        // When the configuration is settled, joining nodes no longer need to copy the writes of earlier configurations.
        cluster.settle("AB", "2 ABC1");
        assert_eq!(cluster.covered(A), "none");
    });
}

/// A is full in 2 ABD, and restarts empty before B and D have copied its data. Only the former owner C then has the
/// write, so C must have kept its copy.
#[test]
fn a_former_owner_keeps_its_copy_until_all_owners_are_full() {
    expect_caught(&[Bug::DroppedEarly], 4, "ABC", |cluster| {
        let written = cluster.write(A, K1, "AC", Acknowledged);
        cluster.adopt("ABCD", "2 ABD");
        cluster.fill(A, "B");
        cluster.try_settle(C, "2 ABD");
        cluster.crash("A");
        cluster.adopt("BCD", "3 BCD");
        cluster.fill(B, "DC");
        cluster.read(B, K1, "BD", Found(written));
    });
}

/// B and C have restarted, one after the other, and all owners are full again. D has not learned of the restarts, and
/// proposes a configuration with the former boot ids of B and C. Two of its three owners no longer exist under these
/// boot ids, so that configuration can never have a cover.
#[test]
fn a_stale_proposal_that_cannot_be_covered_blocks_no_owner() {
    expect_caught(&[Bug::EveryMentionCovered], 5, "ABC", |cluster| {
        let written = cluster.write(A, K1, "AB", Acknowledged);
        cluster.restart("B", A);
        cluster.adopt("ABC", "2 AB1C");
        cluster.pull(B, "AC");
        cluster.pull(A, "B");
        cluster.pull(C, "B");
        cluster.restart("C", A);
        cluster.adopt("ABC", "3 AB1C1");
        cluster.pull(C, "AB");
        cluster.pull(A, "C");
        cluster.pull(B, "C");

        cluster.adopt("DE", "4 BCD");
        assert!(!cluster.try_pull(D, A));
        assert!(cluster.pull_answer(D, E).is_some());
        cluster.adopt("EDABC", "5 AB1C1");
        cluster.pull(A, "EB");
        cluster.try_pull(A, C);
        assert!(!cluster.world.declare(A, 3));
        assert!(cluster.is_full(A));
        assert_eq!(cluster.world.losses, 0);
        cluster.read(A, K1, "AB", Found(written));
    });
}

/// The slot is declared lost. After that, a write request of the old root arrives late.
#[test]
fn a_write_of_another_root_is_not_stored() {
    expect_caught(&[Bug::ForeignWriteStored], 3, "ABC", |cluster| {
        let written = cluster.write(A, K1, "AB", Acknowledged);
        cluster.delete(A, K1, "AB", Acknowledged);
        cluster.restart("AB", C);
        cluster.adopt("CAB", "2 CA1B1");
        cluster.pull(C, "AB");
        assert!(cluster.world.declare(C, 3));
        cluster.follow("A", C);
        cluster.deliver(written, "C");
        assert_eq!(cluster.refused, "C");
        cluster.read(A, K1, "CA", Missing);
        assert!(cluster.is_empty(C));
        assert_eq!(cluster.world.losses, 1);
    });
}

/// A's clock is behind the version of B's write. B holds this write and rejects the lower version of A's write, so A
/// retries with a higher one.
#[test]
fn a_write_is_acknowledged_only_above_what_its_owners_hold() {
    expect_caught(&[Bug::NewerAcknowledged], 3, "ABC", |cluster| {
        cluster.write(B, K1, "BC", Acknowledged);
        let second = cluster.write(A, K1, "AB", Acknowledged);
        cluster.read(C, K1, "BC", Found(second));
        cluster.read(C, K1, "AC", Found(second));
    });
}

/// C declares the slot lost, and restarts empty before another node has copied its data. No other node was ever full in
/// the new root. The first configuration of the root has no predecessors, so a cover of it is enough for a new owner to
/// become full.
#[test]
fn a_new_root_survives_the_loss_of_its_only_full_owner() {
    expect_caught(&[Bug::NoBaseInNewRoot], 4, "ABC", |cluster| {
        cluster.write(A, K1, "AB", Acknowledged);
        cluster.restart("AB", C);
        cluster.adopt("CAB", "2 CA1B1");
        cluster.pull(C, "AB");
        assert!(cluster.world.declare(C, 3));
        cluster.follow("AB", C);
        let kept = cluster.write(C, K1, "CA", Acknowledged);
        cluster.restart("C", A);
        cluster.adopt("ABC", "3 A1B1C1");
        assert_eq!(cluster.predecessors(A), "2 CA1B1 root 1");
        assert_eq!(cluster.top(A), "none");
        cluster.fill(B, "A");
        cluster.read(C, K1, "BC", Found(kept));
        assert_eq!(cluster.world.losses, 1);
    });
}

/// C has missed the delete. D copies from C and from A. Without A's tombstone, D would serve the deleted value from C.
#[test]
fn pulls_copy_tombstones() {
    expect_caught(&[Bug::NoTombstones], 5, "ABC", |cluster| {
        cluster.write(A, K1, "ABC", Acknowledged);
        cluster.delete(A, K1, "AB", Acknowledged);
        cluster.adopt("CDEA", "2 CDE");
        cluster.fill(D, "CA");
        cluster.read(E, K1, "DE", Missing);
    });
}

/// Only A has stored the write. The first read returns it, and must write it back to B, so that a read from B and C
/// finds it too.
#[test]
fn every_read_finds_what_an_earlier_read_returned() {
    expect_caught(&[Bug::NoWriteBack], 3, "ABC", |cluster| {
        let partial = cluster.write(A, K1, "A", Unanswered);
        cluster.read(C, K1, "AB", Found(partial));
        cluster.read(C, K1, "BC", Found(partial));
        assert!(cluster.holds(B, partial));
    });
}

/// D has not learned that B restarted, and proposes 2 ABD with the former boot id of B. B must not adopt it, but other
/// nodes may.
#[test]
fn a_node_adopts_no_configuration_that_names_its_former_boot() {
    expect_caught(&[Bug::OlderBootAdopted], 4, "ABC", |cluster| {
        let written = cluster.write(A, K1, "ABC", Acknowledged);
        cluster.restart("B", A);
        cluster.adopt("DA", "2 ABD");
        assert!(!cluster.try_adopt(B, "2 ABD"));
        assert_eq!(cluster.configuration(B), "1 ABC");
        cluster.adopt("BACD", "3 AB1D");
        assert_eq!(cluster.predecessors(A), "1 ABC");
        cluster.fill(B, "AC");
        cluster.read(D, K1, "BD", Found(written));
    });
}

/// B and D acknowledge a write in 2 ABD. A, C and E then leave 3 ACE before one of them is full. They lack the write,
/// so A must keep 2 ABD among its predecessors.
#[test]
fn an_unfinished_configuration_keeps_earlier_predecessors() {
    expect_caught(&[Bug::OlderPredsForgotten], 5, "ABC", |cluster| {
        cluster.adopt("ABD", "2 ABD");
        cluster.fill(D, "AB");
        let written = cluster.write(D, K1, "DB", Acknowledged);
        cluster.adopt("ACE", "3 ACE");
        cluster.pull(E, "AC");
        cluster.adopt("ACE", "4 ACE");
        cluster.pull(A, "C");
        cluster.try_pull(A, E);
        cluster.read(A, K1, "ACE", Unanswered);
        assert_eq!(cluster.predecessors(A), "1 ABC, 2 ABD, 3 ACE");
        cluster.adopt("B", "4 ACE");
        cluster.fill(A, "B");
        cluster.read(A, K1, "AC", Found(written));
    });
}

/// A and B leave 2 ABD before any of its owners is full. B must still answer A's pull, or A could not become full.
#[test]
fn owners_with_intact_memory_are_sources_without_being_full() {
    expect_caught(&[Bug::OnlyFullSources], 4, "ABC", |cluster| {
        let written = cluster.write(A, K1, "BC", Acknowledged);
        cluster.adopt("ABD", "2 ABD");
        assert!(cluster.pull_answer(A, B).is_some());
        assert!(cluster.pull_answer(B, A).is_some());
        cluster.adopt("ABC", "3 ABC");
        assert_eq!(cluster.predecessors(A), "1 ABC, 2 ABD");
        assert_eq!(cluster.predecessors(B), "1 ABC, 2 ABD");
        cluster.fill(A, "CB");
        cluster.read(A, K1, "AB", Found(written));
    });
}

/// B and C acknowledge a delete in 2 BC, and both restart empty. D declares the slot lost. D's only predecessor is
/// `1 AB`, whose owner A still holds the deleted value.
///
/// But A reports 2 BC as a further predecessor, so D must drop the data that it has copied from A.
#[test]
fn a_declared_loss_drops_data_that_may_lack_a_delete() {
    expect_caught(&[Bug::OwnPredsSalvage], 4, "AB", |cluster| {
        cluster.write(A, K1, "AB", Acknowledged);
        cluster.adopt("BCA", "2 BC");
        cluster.fill(B, "A");
        cluster.pull(C, "B");
        cluster.delete(B, K1, "BC", Acknowledged);
        cluster.restart("BC", A);
        cluster.adopt("DABC", "3 DA");
        assert_eq!(cluster.predecessors(D), "1 AB");
        assert_eq!(cluster.predecessors(A), "1 AB, 2 BC");
        cluster.pull(D, "ABC");
        assert!(!cluster.is_full(D));
        assert!(cluster.world.declare(D, 4));
        cluster.follow("A", D);
        cluster.read(A, K1, "AD", Missing);
        assert!(cluster.is_empty(D));
        assert_eq!(cluster.world.losses, 1);
    });
}

/// E's only predecessor is 1 ABC, of which A and C are a cover. But A was also in 2 ABD, where B and D have
/// acknowledged a write. E must therefore also copy from a cover of 2 ABD.
#[test]
fn predecessors_of_sources_have_to_be_covered() {
    expect_caught(&[Bug::PredsOfAnswerersIgnored], 5, "ABC", |cluster| {
        cluster.adopt("ABD", "2 ABD");
        cluster.fill(D, "AB");
        let written = cluster.write(D, K1, "DB", Acknowledged);
        cluster.adopt("ACE", "3 ACE");
        cluster.pull(E, "AC");
        cluster.read(E, K1, "CE", Unanswered);
        cluster.adopt("D", "3 ACE");
        cluster.fill(E, "D");
        cluster.read(C, K1, "CE", Found(written));
    });
}

/// C has missed the delete. A and B have it, and restart empty. No node can know what was deleted, so C must drop its
/// data when it starts the new root.
#[test]
fn a_deleted_value_does_not_return_in_a_new_root() {
    expect_caught(&[Bug::RootKeepsData], 3, "ABC", |cluster| {
        let written = cluster.write(A, K1, "ABC", Acknowledged);
        cluster.delete(A, K1, "AB", Acknowledged);
        assert!(cluster.holds(C, written));
        cluster.restart("AB", C);
        cluster.adopt("CAB", "2 CA1B1");
        assert!(!cluster.world.declare(C, 3));
        cluster.pull(C, "A");
        assert!(!cluster.world.declare(C, 3));
        cluster.pull(C, "B");
        assert!(!cluster.world.declare(A, 3));
        assert!(cluster.world.declare(C, 3));
        assert_eq!(cluster.world.losses, 1);
        assert_eq!(cluster.configuration(C), "2 CA1B1 root 1");
        assert!(cluster.is_full(C));
        cluster.follow("AB", C);
        cluster.read(A, K1, "CA", Missing);
        cluster.fill(A, "C");
        let new = cluster.write(A, K1, "AB", Acknowledged);
        cluster.read(B, K1, "CB", Found(new));
    });
}

/// A leaves 1 AB for 2 A, and B leaves it for 3 ABC. Only both together are a cover of 1 AB.
#[test]
fn one_of_two_owners_is_no_cover() {
    expect_caught(&[Bug::SmallCover], 3, "AB", |cluster| {
        cluster.write(A, K1, "AB", Acknowledged);
        cluster.adopt("A", "2 A");
        let write = cluster.world.start(A, K1, Request::Write);
        let write = write.expect("an operation");
        cluster.deliver(write, "A");
        cluster.adopt("BC", "3 ABC");
        cluster.read(B, K1, "BC", Unanswered);

        // The read returns what A has stored, even if no quorum acknowledged it.
        cluster.adopt("A", "3 ABC");
        cluster.fill(B, "A");
        cluster.read(C, K1, "BC", Found(write));
    });
}

/// A and B have answered the pulls of D in 2 ABD. D became full there and acknowledged a write. A must therefore report
/// 2 ABD as a predecessor, and no longer carries 1 ABC.
#[test]
fn a_source_no_longer_carries_the_configuration_before() {
    expect_caught(&[Bug::TraceForgotten], 5, "ABC", |cluster| {
        cluster.adopt("ABD", "2 ABD");
        cluster.fill(D, "AB");
        let written = cluster.write(D, K1, "DB", Acknowledged);
        cluster.adopt("AC", "3 ACE");
        let early = cluster.read(A, K1, "AC", Unanswered);
        assert_eq!(cluster.predecessors(A), "1 ABC, 2 ABD");
        assert_eq!(cluster.carried(A), "none");
        assert_eq!(cluster.carried(C), "1 ABC");
        cluster.adopt("D", "3 ACE");
        cluster.fill(A, "CD");
        cluster.retry(early, "AC", Found(written));
    });
}

/// 1 ABC and 3 ABC have the same owners. C is still in 1 ABC, and A is in 3 ABC. As coordinator, C must not count the
/// answer of A.
#[test]
fn configurations_of_the_same_owners_differ_by_their_number() {
    expect_caught(&[Bug::Unnumbered], 4, "ABC", |cluster| {
        let before = cluster.write(A, K1, "ABC", Acknowledged);
        cluster.adopt("ABD", "2 ABD");
        cluster.fill(D, "AB");
        cluster.adopt("A", "3 ABC");
        let write = cluster.world.start(C, K1, Request::Write);
        let write = write.expect("an operation");
        cluster.deliver(write, "AC");
        cluster.read(D, K1, "BD", Found(before));
        assert_eq!(cluster.outcome(write), Unanswered);
    });
}

/// B is still in 1 ABC, where it can acknowledge further writes. It must therefore not answer D's pull for 2 ABD.
#[test]
fn a_source_answers_pulls_only_in_their_configuration() {
    expect_caught(&[Bug::Unsealed], 4, "ABC", |cluster| {
        cluster.write(A, K1, "ABC", Acknowledged);
        cluster.adopt("AD", "2 ABD");
        cluster.pull(D, "A");
        cluster.try_pull(D, B);
        let after = cluster.write(C, K1, "BC", Acknowledged);
        cluster.read(D, K1, "AD", Unanswered);
        cluster.adopt("B", "2 ABD");
        cluster.fill(D, "B");
        cluster.read(A, K1, "AD", Found(after));
    });
}

/// C and E restart while they own nothing. Only D adopts 2 CDE, which names their former boot ids and so can never have
/// a cover. D answers no request there, so 2 CDE must not become a predecessor.
///
/// Later, A restarts empty, and must still be able to become full by copying from D and B.
#[test]
fn a_configuration_without_requests_does_not_have_to_be_covered() {
    expect_caught(&[Bug::UnseenStaysCount], 5, "ABD", |cluster| {
        let written = cluster.write(A, K1, "AD", Acknowledged);
        cluster.restart("CE", B);
        cluster.adopt("D", "2 CDE");
        assert!(!cluster.is_seen(D));

        cluster.restart("A", B);
        cluster.adopt("ABD", "3 A1BD");
        cluster.pull(A, "DB");
        assert!(!cluster.world.declare(A, 3));
        assert!(cluster.is_full(A));
        assert_eq!(cluster.world.losses, 0);
        cluster.read(A, K1, "AB", Found(written));
    });
}
