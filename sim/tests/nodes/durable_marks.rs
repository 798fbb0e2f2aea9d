//! A restarted node continues with its log after one answer of an active member. Each member must therefore know the
//! durable marks that reveal a stale log.

use std::time::Duration;

use shard_cache_sim::{
    disk::SimDisk,
    node::{self, NodeOptions, SECRET},
    world::{HostId, HostState, World},
};

use super::{run_for, start_with};

#[test]
fn a_new_node_learns_the_marks_of_the_members_together_with_their_ring() {
    for seed in 1..4 {
        let world = World::new(seed);
        for index in 0..4 {
            world.add_host(node::address(index));
        }
        let start = |index: u16| {
            let options = NodeOptions {
                secret: SECRET,
                disk: Some(SimDisk::new(world.clone(), HostId(index), seed, None)),
                ..NodeOptions::default()
            };
            start_with(&world, index, 3, seed << 16 ^ u64::from(index), options)
        };
        let members = [0, 1, 2].map(start);
        run_for(&world, Duration::from_secs(20));
        let offline = members[2].boot_id();
        world.crash(HostId(2), HostState::Ended);
        let mark = members[0].wal().marks()[&offline];
        assert!(mark > 0, "seed {seed}");

        let newcomer = start(3);
        let has_ring = (0..100_000).any(|_| {
            run_for(&world, Duration::from_micros(100));
            newcomer.ring().is_some()
        });
        assert!(has_ring, "seed {seed}");
        let learnt = newcomer.wal().marks()[&offline];
        assert!(learnt >= mark, "seed {seed}: {learnt} is below {mark}");
    }
}
