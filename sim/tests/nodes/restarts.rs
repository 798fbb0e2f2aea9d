//! A restarted seed node that has lost its state rejoins its cluster at once.

use std::time::Duration;

use shard_cache_sim::{
    node,
    world::{HostId, HostState, World},
};

use super::run_for;

/// Time limit for the restarted seed node to be in the ring again. It is the sum of the maximum backoff of a peer that
/// still tries to connect to the previous process, and the time to rejoin.
const MET: Duration = Duration::from_millis(1200);
/// How long the seed node is offline, in milliseconds. With low values its peers have hardly begun to retry, and with
/// high ones their backoff has grown.
const AWAY_MILLIS: [u64; 6] = [50, 400, 700, 1000, 1500, 3000];

#[test]
fn a_seed_that_restarts_beside_a_newcomer_forms_no_ring_with_it() {
    // In half of the runs, the wall clock of the seed node is set back by 300 ms while the node is offline.
    let cases = AWAY_MILLIS.map(|away| [(away, 0), (away, -300)]);
    for (seed, (away_millis, offset)) in (1..).zip(cases.into_iter().flatten()) {
        let world = World::new(seed);
        for index in 0..3 {
            world.add_host(node::address(index));
        }
        let start = |index: u16, life: u64| {
            let entropy = seed << 16 ^ life << 8 ^ u64::from(index);
            super::start(&world, index, 2, entropy)
        };
        let [_, stayed] = [0, 1].map(|index| start(index, 1));
        run_for(&world, Duration::from_secs(20));
        assert_eq!(stayed.ring().unwrap().members().len(), 2);

        world.crash(HostId(0), HostState::Ended);
        world.set_wall_offset(HostId(0), offset);
        run_for(&world, Duration::from_millis(away_millis));
        let nodes = [start(0, 2), stayed, start(2, 1)];
        let lives = || nodes.each_ref().map(|node| node.boot_id());
        let begun = lives();
        run_for(&world, MET);
        let stayed = begun[1];
        for node in &nodes {
            let ring = node
                .ring()
                .unwrap_or_else(|| panic!("seed {seed}: no ring"));
            let is_in = ring.members().iter().any(|it| it.boot_id == stayed);
            assert!(is_in, "seed {seed}, offline for {away_millis} ms: {ring:?}");
        }
        run_for(&world, Duration::from_secs(5));
        assert_eq!(
            lives(),
            begun,
            "seed {seed}: a ring was discarded for an older one"
        );
        for node in &nodes {
            let ring = node.ring().unwrap();
            let is_in = |boot| ring.members().iter().any(|it| it.boot_id == boot);
            assert!(begun.into_iter().all(is_in), "seed {seed}");
        }
    }
}
