//! Two processes with the same name or the same address, in virtual time.
//!
//! If an agent (the gossip state machine of a node) suspects a duplicate of itself, it reports the address at which its
//! node must check for the other process. The tests assert which agent reports which address.

use rand::{SeedableRng as _, rngs::SmallRng};
use shard_cache_membership::{agent::Input, identity::BootId};
use shard_cache_sim::scale::{
    agents::{agent, node_id},
    peer::addr,
};

use super::{Network, config, seconds, start, start_all, start_as};

/// Node 0 is the seed node. Nodes 1 and 2 have the same name, and node 2 starts later.
fn namesakes(seed: u64) -> Network {
    let mut network = Network::new(seed, 3);
    start(&mut network, 0, &config());
    start(&mut network, 1, &config());
    network.run_for(seconds(1));
    start_as(&mut network, 2, 1, &config());
    network.run_for(seconds(10));
    network
}

#[test]
fn the_older_of_two_nodes_with_one_name_checks_the_newer_one() {
    for seed in 0..20 {
        let network = namesakes(seed);
        assert_eq!(network.duplicates_of(0), []);
        assert_eq!(network.duplicates_of(2), []);
        let duplicates = network.duplicates_of(1);
        assert!(duplicates.iter().all(|duplicate| *duplicate == addr(2)));
        // The agent asks its node to check the duplicate at once, and then every five seconds.
        assert!((2..=3).contains(&duplicates.len()), "{duplicates:?}");
    }
}

#[test]
fn a_duplicate_is_noticed_after_a_partition() {
    let mut network = Network::new(1, 3);
    start_all(&mut network, [0, 1], &config());
    network.set_group(1, 1);
    network.run_for(seconds(10));
    start_as(&mut network, 2, 1, &config());
    network.run_for(seconds(30));
    assert_eq!(network.duplicates_of(1), []);
    assert_eq!(network.duplicates_of(2), []);
    network.set_group(1, 0);
    let found = network.run_until(seconds(30), |it| !it.duplicates_of(1).is_empty());
    assert!(
        found.is_some(),
        "the older node learns of its duplicate after the partition"
    );
    assert_eq!(network.duplicates_of(2), []);
}

#[test]
fn a_restart_checks_only_its_own_address_for_a_duplicate() {
    for seed in 0..20 {
        let mut network = Network::new(seed, 3);
        start_all(&mut network, 0..3, &config());
        network.run_for(seconds(5));
        network.kill(2);
        start(&mut network, 2, &config());
        network.run_for(seconds(30));
        assert!(network.all_see(3));
        let own = addr(2);
        assert!(network.duplicates_of(2).iter().all(|asked| *asked == own));
        assert_eq!(network.duplicates_of(0), []);
        assert_eq!(network.duplicates_of(1), []);
    }
}

#[test]
fn a_node_that_restarts_at_another_address_is_no_duplicate() {
    for seed in 0..20 {
        let mut network = Network::new(seed, 4);
        start_all(&mut network, [0, 1, 2], &config());
        network.run_for(seconds(5));
        network.kill(2);
        start_as(&mut network, 3, 2, &config());
        network.run_for(seconds(30));
        assert_eq!(network.duplicates_of(3), []);
        let views: Vec<_> = network.views().collect();
        assert_eq!(views.len(), 3);
        for view in views {
            let moved = view.member(node_id(2)).expect("the member is known");
            assert_eq!(moved.gossip_addr, addr(3));
            assert!(moved.liveness.is_present());
        }
    }
}

#[test]
fn a_node_checks_its_own_address_if_another_boot_id_claims_it() {
    let mut network = Network::new(1, 2);
    start_all(&mut network, 0..2, &config());
    network.run_for(seconds(5));
    // The exported state of a third agent, which has the address of node 0 but another name and boot id.
    let (rng, now) = (SmallRng::seed_from_u64(1), network.clock(0));
    let stranger = agent(&config(), 0, "stranger", BootId(77), rng, now);
    let stranger = stranger.unwrap().export_state();
    network.input(1, Input::MergeState(&stranger));
    assert_eq!(network.duplicates_of(1), []);
    network.input(0, Input::MergeState(&stranger));
    assert_eq!(network.duplicates_of(0), [addr(0)]);
}
