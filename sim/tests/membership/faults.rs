//! Small clusters of production agents (the gossip state machines of nodes) with a single fault, in virtual time.

use std::time::Duration;

use shard_cache_membership::{agent::Input, identity::BootId, record::Phase};
use shard_cache_sim::scale::agents::node_id;

use super::{Network, forgetful, joined, seconds, start};

fn all_see_boot(network: &Network, index: u16, boot_id: BootId) -> bool {
    let node_id = node_id(index);
    network.views().all(|view| {
        view.member(node_id).is_some_and(|member| {
            member.boot_id == boot_id && member.liveness.is_present() && member.record.is_some()
        })
    })
}

#[test]
fn a_two_node_split_longer_than_suspicion_heals() {
    for (seed, split) in [(1, 10), (2, 30), (3, 200)] {
        let mut network = joined(seed, 2, &forgetful()).0;
        network.set_group(1, 1);
        network
            .run_until(seconds(10), |network| network.all_see(1))
            .expect("each node sees only itself");
        network.run_for(seconds(split));
        network.set_group(1, 0);
        let healed = network.run_until(seconds(15), |network| network.all_see(2));
        println!("two nodes, split for {split} s: healed after {healed:?}");
        assert!(healed.is_some());
    }
}

#[test]
fn a_crash_is_counted_in_failed_probes_and_in_member_states() {
    let mut network = joined(9, 3, &forgetful()).0;
    network.run_for(seconds(10));
    let well = network.agent(0).counters().snapshot();
    assert_eq!((well.members_alive, well.members_down), (2, 0));
    assert_eq!((well.probes_unanswered, well.probes_failed), (0, 0));
    let answered = well.probe_times.counts.iter().sum::<u64>();
    assert!(answered > 2 && well.probe_times.sum_micros > 0, "{well:?}");
    network.kill(2);
    network
        .run_until(seconds(20), |network| network.all_see(2))
        .expect("the other nodes see the change");
    network.run_for(seconds(10));
    let counters = network.agent(0).counters().snapshot();
    let members = (counters.members_suspect, counters.members_down);
    assert_eq!(members, (1, 1), "{counters:?}");
    let (direct, indirect) = (counters.probes_unanswered, counters.probes_failed);
    assert!(direct >= indirect, "{counters:?}");
}

#[test]
fn a_restart_shows_its_new_boot_id_everywhere() {
    let mut network = joined(4, 5, &forgetful()).0;
    network.kill(2);
    network.run_for(Duration::from_millis(300));
    let boot_id = start(&mut network, 2, &forgetful());
    let shown = network.run_until(seconds(10), |network| all_see_boot(network, 2, boot_id));
    println!("restart within the suspicion time: new boot id everywhere after {shown:?}");
    assert!(shown.is_some());
    assert!(network.views().all(|view| view.present().count() == 5));
}

#[test]
fn a_node_that_restarts_an_hour_behind_rejoins_within_seconds() {
    let cases = [
        (5, 300, true),
        (6, 10_000, true),
        (7, 300, false),
        (8, 10_000, false),
    ];
    for (seed, away, push_pull) in cases {
        let mut network = joined(seed, 5, &forgetful()).0;
        network.push_pull = push_pull;
        network.kill(3);
        network.run_for(Duration::from_millis(away));
        network.set_wall_offset(3, -3_600_000);
        let boot_id = start(&mut network, 3, &forgetful());
        let back = network.run_until(seconds(10), |network| all_see_boot(network, 3, boot_id));
        let rejoins = network.agent(3).counters().snapshot().rejoins;
        println!(
            "an hour behind, offline for {away} ms, push-pull {push_pull}: {back:?}, {rejoins} rejoins"
        );
        assert!(back.is_some_and(|back| back <= seconds(5)));
        assert!(rejoins <= 25);
        network.run_for(seconds(10));
        assert!(all_see_boot(&network, 3, boot_id), "the new boot stays");
    }
}

#[test]
fn a_restarted_seed_rejoins_through_other_members() {
    let mut network = joined(8, 3, &forgetful()).0;
    network.kill(0);
    network.run_for(seconds(10));
    // Node 0 is the only seed node, so after its restart it has no other address to announce itself to.
    let boot_id = start(&mut network, 0, &forgetful());
    let back = network.run_until(seconds(10), |network| all_see_boot(network, 0, boot_id));
    assert!(back.is_some());
}

#[test]
fn the_same_process_gets_a_new_boot_id_everywhere() {
    let mut network = joined(10, 5, &forgetful()).0;
    network.input(1, Input::ChangeBoot(BootId(77)));
    let shown = network.run_until(seconds(3), |network| all_see_boot(network, 1, BootId(77)));
    println!("store discard: new boot id everywhere after {shown:?}");
    assert!(shown.is_some());
    network.run_for(seconds(10));
    assert!(network.all_see(5), "no node was marked as down");
}

#[test]
fn a_record_update_reaches_all_nodes_despite_packet_loss() {
    let mut network = joined(11, 10, &forgetful()).0;
    network.loss = 0.2;
    network.input(
        6,
        Input::UpdateRecord {
            phase: Phase::Joining,
            attachment: vec![1, 2, 3],
        },
    );
    let node_id = node_id(6);
    let spread = network.run_until(seconds(10), |network| {
        network.views().all(|view| {
            let record = view
                .member(node_id)
                .and_then(|member| member.record.as_ref());
            record.is_some_and(|it| it.phase == Phase::Joining && it.attachment == [1, 2, 3])
        })
    });
    println!("record update at 20 % loss: everywhere after {spread:?}");
    assert!(spread.is_some());
}

#[test]
fn moderate_packet_loss_causes_no_down_members_and_no_rejoins() {
    let mut refutations = 0;
    for seed in 12..20 {
        let mut network = joined(seed, 5, &forgetful()).0;
        network.loss = 0.1;
        network.run_for(seconds(120));
        for index in 0..5 {
            let counters = network.agent(index).counters().snapshot();
            assert_eq!(
                (network.count_down(index), counters.rejoins),
                (0, 0),
                "seed {seed}"
            );
            refutations += counters.refutations;
        }
    }
    println!("10 % loss, 16 minutes of 5 nodes: {refutations} suspicions refuted, none down");
    assert!(refutations > 0, "the packet loss must cause suspicions");
}

#[test]
fn a_stalled_agent_does_not_accuse_its_peers_when_it_wakes() {
    let mut network = joined(13, 3, &forgetful()).0;
    network.stall(1, seconds(20));
    network.run_for(seconds(25));
    let views: Vec<_> = network.views().collect();
    assert!(views.iter().all(|view| view.present().count() == 3));
    assert_eq!(network.agent(1).counters().snapshot().stalls, 1);
    for index in [0, 2] {
        assert_eq!(network.agent(index).counters().snapshot().rejoins, 0);
    }
}

#[test]
fn a_suspicion_does_not_expire_while_the_suspecting_node_is_paused() {
    let mut network = joined(14, 2, &forgetful()).0;
    network.stall(0, seconds(12));
    network.run_for(seconds(2));
    network.stall(1, seconds(10));
    network.run_for(seconds(30));
    assert!(network.views().all(|view| view.present().count() == 2));
    for index in [0, 1] {
        let counters = network.agent(index).counters().snapshot();
        assert_eq!((counters.stalls, counters.rejoins), (1, 0), "node {index}");
    }
}
