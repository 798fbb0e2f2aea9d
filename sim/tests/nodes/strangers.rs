//! Nodes ignore and count gossip from nodes without the cluster's secret.

use std::time::Duration;

use shard_cache_node::node::Node;
use shard_cache_sim::{node, world::World};

use super::{run_for, start_with_secret};

const MEMBERS: u16 = 3;

#[test]
fn nodes_with_another_secret_or_none_are_rejected_and_counted() {
    for seed in 1..=10 {
        let world = World::new(seed);
        let start = |index: u16, secret| {
            world.add_host(node::address(index));
            let entropy = seed << 16 | u64::from(index);
            start_with_secret(&world, index, 2, entropy, secret)
        };
        let members: Vec<_> = (0..MEMBERS)
            .map(|index| start(index, node::SECRET))
            .collect();
        let strangers = [
            start(MEMBERS, node::SECRET + 1),
            start(MEMBERS + 1, node::NO_SECRET),
        ];
        run_for(&world, Duration::from_secs(60));
        let seen = |node: &Node| node.view().present().count();
        for member in &members {
            assert_eq!(seen(member), usize::from(MEMBERS), "seed {seed}");
            assert_eq!(member.ring().unwrap().members().len(), seen(member));
        }
        assert_eq!(strangers.each_ref().map(|it| seen(it)), [1, 1]);
        let counted = members[0].gossip();
        assert!(counted.rejected_seal > 0 && counted.rejected_plain > 0);
        assert_eq!(counted.members_down, 0);
    }
}
