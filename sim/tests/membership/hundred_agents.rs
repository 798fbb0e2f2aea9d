//! Many production agents (the gossip state machines of nodes) join, crash, and survive a partition, in virtual time.
//! `make test` uses 30 agents, and `make full` a hundred.

use std::time::Duration;

use super::{forgetful, joined, seconds};

const COUNT: u16 = 30;

#[test]
fn all_nodes_join_and_notice_a_crash_within_seconds() {
    kill(COUNT);
}

#[test]
fn a_split_longer_than_the_down_memory_heals() {
    split(COUNT);
}

#[test]
#[ignore = "long; make full runs it"]
fn a_hundred_agents_join_notice_crashes_and_heal_after_a_split() {
    for play in [kill, split] {
        play(100);
    }
}

fn kill(count: u16) {
    let (mut network, took) = joined(2, count, &forgetful());
    println!("{count} agents, one seed: all nodes know each other {took:?} after the first start");
    assert!(took <= seconds(15), "{took:?}");
    let mut delays = Vec::new();
    for victim in [count / 6, count / 2, 0] {
        network.run_for(seconds(2));
        let known = network.count_down(victim);
        assert_eq!(known, 0);
        network.kill(victim);
        let others = network.views().count();
        let mut taken = Duration::ZERO;
        for needed in 1..=others {
            taken += network
                .run_until(seconds(30), |network| network.count_down(victim) >= needed)
                .expect("all nodes know");
            delays.push(taken);
        }
    }
    delays.sort();
    let (p50, max) = (delays[delays.len() / 2], delays[delays.len() - 1]);
    println!("kill -> a node knows: p50 {p50:?}, max {max:?}");
    assert!(p50 <= Duration::from_millis(4_500), "{p50:?}");
    assert!(max <= seconds(10), "{max:?}");
}

fn split(count: u16) {
    let (mut network, _) = joined(3, count, &forgetful());
    for index in count / 2..count {
        network.set_group(index, 1);
    }
    let split = network.run_until(seconds(60), |network| network.all_see(count / 2));
    println!("split -> each half sees only itself: {split:?}");
    network.run_for(seconds(63));
    assert!(
        (network.views()).all(|view| view.members.len() == usize::from(count / 2)),
        "all nodes have forgotten the other half"
    );
    for index in 0..count {
        network.set_group(index, 0);
    }
    let healed = network.run_until(seconds(60), |network| network.all_see(count));
    println!("heal -> every node sees all nodes: {healed:?}");
    let healed = healed.expect("the halves find each other");
    assert!(healed <= seconds(15), "{healed:?}");
}
