//! Agents (the gossip state machines of nodes) that leave gracefully, with and without network faults, in virtual time.
//!
//! A member *confirms* a departure when a push-pull shows that it knows the node's phase `Leaving`.

use std::time::Duration;

use shard_cache_membership::{
    agent::{Input, LeaveOutcome},
    identity::BootId,
    record::Phase,
    view::{Liveness, View},
};
use shard_cache_sim::scale::agents::node_id;

use super::{Network, config, joined, seconds};

const WITHIN: Duration = Duration::from_secs(30);

fn leave(network: &mut Network, index: u16) {
    network.input(index, Input::Leave { within: WITHIN });
}

fn set_phase(network: &mut Network, index: u16, phase: Phase) {
    let attachment = Vec::new();
    network.input(index, Input::UpdateRecord { phase, attachment });
}

/// Runs the network until the node has left. Returns the outcome of the departure, and the time that this call waited.
fn parted(network: &mut Network, index: u16) -> (LeaveOutcome, Duration) {
    let took = network
        .run_until(2 * WITHIN, |it| it.agent(index).leave_outcome().is_some())
        .expect("the time limit ends the departure");
    let outcome = network.agent(index).leave_outcome();
    (outcome.expect("there is an outcome"), took)
}

fn knows_that_it_left(view: &View, index: u16) -> bool {
    let member = view.member(node_id(index));
    let member = member.expect("the member stays listed");
    let phase = member.record.as_ref().map(|record| record.phase);
    member.liveness == Liveness::Down && phase == Some(Phase::Leaving)
}

fn all_know_that_it_left(network: &Network, index: u16) -> bool {
    network.views().all(|view| knows_that_it_left(view, index))
}

#[test]
fn a_departing_node_is_down_and_leaving_for_all_within_a_second() {
    let mut network = joined(9, 5, &config()).0;
    leave(&mut network, 4);
    let left = network.run_until(seconds(3), |network| all_know_that_it_left(network, 4));
    println!("leave -> every node knows, including the phase: {left:?}");
    assert!(left.is_some_and(|left| left <= seconds(1)));
    assert_eq!(
        network.agent(4).leave_outcome(),
        Some(LeaveOutcome::Confirmed)
    );
    network.run_for(seconds(5));
    assert_eq!(
        network.count_down(4),
        5,
        "the node does not rejoin by itself"
    );
}

#[test]
fn an_isolated_node_leaves_unconfirmed_after_its_time_limit() {
    for before in [0, 20] {
        let mut network = joined(1, 5, &config()).0;
        network.set_group(4, 1);
        // In the first case, the other members still consider node 4 present when it leaves. In the second case, they
        // have marked it as down during the 20 s.
        network.run_for(seconds(before));
        leave(&mut network, 4);
        let (outcome, took) = parted(&mut network, 4);
        assert_eq!(outcome, LeaveOutcome::Unconfirmed { members: 4 });
        assert!(took >= WITHIN && took < WITHIN + seconds(1), "{took:?}");
        network.set_group(4, 0);
        network.run_for(seconds(10));
        let knowing = network.views().filter(|view| knows_that_it_left(view, 4));
        assert_eq!(knowing.count(), 1, "only the node itself knows");
    }
}

#[test]
fn a_node_leaves_soon_after_a_partition_heals() {
    for cut in [2, 20] {
        let mut network = joined(2, 5, &config()).0;
        network.set_group(4, 1);
        leave(&mut network, 4);
        network.run_for(seconds(cut));
        assert_eq!(network.agent(4).leave_outcome(), None);
        network.set_group(4, 0);
        let (outcome, took) = parted(&mut network, 4);
        println!("isolated for {cut} s: left {took:?} after the heal");
        assert_eq!(outcome, LeaveOutcome::Confirmed);
        assert!(took <= seconds(6), "{took:?}");
        let known = network.run_until(seconds(2), |network| all_know_that_it_left(network, 4));
        assert!(known.is_some());
    }
}

#[test]
fn gossip_alone_does_not_confirm_a_departure() {
    let mut network = joined(3, 3, &config()).0;
    network.push_pull = false;
    leave(&mut network, 2);
    let (outcome, _) = parted(&mut network, 2);
    assert_eq!(outcome, LeaveOutcome::Unconfirmed { members: 2 });
}

#[test]
fn a_paused_node_learns_of_a_departure_from_other_members() {
    let mut network = joined(4, 5, &config()).0;
    // The other members confirm the departure before they mark the paused node 3 as down.
    network.stall(3, seconds(20));
    leave(&mut network, 4);
    let (outcome, took) = parted(&mut network, 4);
    println!("one of four paused: left after {took:?}");
    assert_eq!(outcome, LeaveOutcome::Confirmed);
    assert!(took >= seconds(3) && took <= seconds(6), "{took:?}");
    network.kill(4);
    network.run_for(seconds(20));
    assert!(all_know_that_it_left(&network, 4));
}

#[test]
fn a_record_with_phase_leaving_already_announces_the_departure() {
    let mut network = joined(5, 3, &config()).0;
    set_phase(&mut network, 2, Phase::Leaving);
    network.run_for(seconds(1));
    assert_eq!(
        network.agent(2).leave_outcome(),
        None,
        "the node has not been told to leave"
    );
    leave(&mut network, 2);
    let (outcome, took) = parted(&mut network, 2);
    assert_eq!((outcome, took), (LeaveOutcome::Confirmed, Duration::ZERO));
}

#[test]
fn earlier_confirmations_do_not_count_after_a_cancellation_or_a_new_boot_id() {
    let mut network = joined(6, 3, &config()).0;
    set_phase(&mut network, 2, Phase::Leaving);
    network.run_for(seconds(1));
    network.set_group(2, 1);
    network.input(2, Input::ChangeBoot(BootId(77)));
    leave(&mut network, 2);
    assert_eq!(
        parted(&mut network, 2).0,
        LeaveOutcome::Unconfirmed { members: 2 }
    );

    let mut network = joined(7, 3, &config()).0;
    set_phase(&mut network, 2, Phase::Leaving);
    network.run_for(seconds(1));
    set_phase(&mut network, 2, Phase::Active);
    network.run_for(seconds(1));
    network.set_group(2, 1);
    leave(&mut network, 2);
    assert_eq!(
        parted(&mut network, 2).0,
        LeaveOutcome::Unconfirmed { members: 2 }
    );
}

#[test]
fn a_member_that_lost_its_memory_does_not_confirm_a_departure() {
    let mut network = joined(8, 2, &config()).0;
    set_phase(&mut network, 1, Phase::Leaving);
    network.run_for(seconds(1));
    network.kill(0);
    network.run_for(seconds(10));
    leave(&mut network, 1);
    assert_eq!(
        parted(&mut network, 1).0,
        LeaveOutcome::Unconfirmed { members: 1 }
    );
}

#[test]
fn a_single_node_and_the_last_node_leave_at_once() {
    let at_once = Duration::from_secs(1);
    let mut network = joined(10, 1, &config()).0;
    leave(&mut network, 0);
    let (outcome, took) = parted(&mut network, 0);
    assert!(
        outcome == LeaveOutcome::Confirmed && took <= at_once,
        "{took:?}"
    );

    let mut network = joined(11, 3, &config()).0;
    for index in [2, 1, 0] {
        leave(&mut network, index);
        let (outcome, took) = parted(&mut network, index);
        assert!(
            outcome == LeaveOutcome::Confirmed && took <= at_once,
            "{took:?}"
        );
        network.run_for(seconds(1));
        network.kill(index);
    }
}

#[test]
fn nodes_that_leave_at_the_same_time_confirm_each_other() {
    let mut network = joined(12, 4, &config()).0;
    // Within the following 10 s, the other nodes mark node 1 as down.
    network.kill(1);
    network.run_for(seconds(10));
    for index in [0, 2, 3] {
        leave(&mut network, index);
    }
    for index in [0, 2, 3] {
        let (outcome, _) = parted(&mut network, index);
        assert_eq!(outcome, LeaveOutcome::Confirmed, "node {index}");
    }
    assert!(network.now < seconds(20), "{:?}", network.now);
}

#[test]
fn a_departed_member_is_forgotten_after_an_hour() {
    let mut network = joined(3, 3, &config()).0;
    leave(&mut network, 2);
    network.run_for(seconds(30));
    network.kill(2);
    let left = node_id(2);
    network.run_for(seconds(3300));
    assert!(network.views().all(|view| view.member(left).is_some()));
    // Every node forgets the member independently. It keeps the member's record (the gossiped description, which is
    // part of the exported state) slightly longer than the member's entry in the view.
    network.run_for(seconds(600));
    assert!(network.views().all(|view| view.member(left).is_none()));
    let sizes = [0, 1].map(|index| network.agent(index).export_state().len());
    let fresh = joined(3, 2, &config()).0.agent(0).export_state().len();
    assert!(
        sizes.iter().all(|size| size.abs_diff(fresh) < 40),
        "{sizes:?} {fresh}"
    );
}
