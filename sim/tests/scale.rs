//! Runs the membership measurements of `shard-cache-sim scale`, and those of `traffic`, with only a few nodes.
//!
//! The results must be deterministic and plausible, and their table must have the same rows and columns as the one in
//! `sim/scale.md`.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::time::Duration;

use shard_cache_node::config::Config;
use shard_cache_sim::{
    scale::{PhaseTime, Results, measure, table},
    traffic,
};

const NODES: u16 = 8;
const DOCUMENT: &str = include_str!("../scale.md");

fn figures(seed: u64) -> Results {
    measure(NODES, seed, &mut |_| {}).unwrap()
}

fn is_within(took: PhaseTime, seconds: u64) -> bool {
    matches!(took, PhaseTime::Time(time) if time <= Duration::from_secs(seconds))
}

#[test]
fn few_production_agents_join_notice_and_heal() {
    let figures = figures(1);
    assert!(is_within(figures.join, 15), "{figures:?}");
    assert!(is_within(figures.crash[2], 10), "{figures:?}");
    assert!(is_within(figures.split, 15), "{figures:?}");
    assert!(is_within(figures.heal, 15), "{figures:?}");
    assert!(figures.losses[0].false_downs == 0.0, "{figures:?}");
    assert!(figures.losses[0].datagrams > 1.0, "{figures:?}");
}

#[test]
fn a_seed_has_one_outcome() {
    assert_eq!(figures(2), figures(2));
    assert_ne!(figures(2).trace, figures(3).trace);
}

#[test]
fn the_documented_table_has_the_shape_that_the_command_prints() {
    let fresh = table::render(NODES, 1, &figures(1));
    let (_, rest) = DOCUMENT.split_once(table::BEGIN).unwrap();
    let (documented, _) = rest.split_once(table::END).unwrap();
    let drift = "run `make sim-scale` to update the table";
    assert_eq!(table::shape(documented), table::shape(&fresh), "{drift}");
    assert!(table::insert(DOCUMENT, &fresh).unwrap().contains(&fresh));
}

#[test]
fn the_traffic_of_a_request_does_not_grow_with_the_cluster() {
    let mut config = Config::default();
    config.cluster.slots = Some(256);
    let columns = [4, 8].map(|nodes| traffic::measure(&config, nodes, 1, &mut |_| {}).unwrap());
    for results in &columns {
        // At most a request and a reply for each of three owners, or for two.
        assert!(results.sets.messages < 6.0, "{results:?}");
        assert!(results.gets.messages < 4.0, "{results:?}");
        assert!(results.sets.bytes > 200.0, "two copies: {results:?}");
        assert!(results.gets.bytes > 100.0, "one value: {results:?}");
    }
    let (documented, fresh) = (include_str!("../traffic.md"), traffic::render(&columns));
    let (_, documented) = documented.split_once(table::BEGIN).unwrap();
    assert_eq!(table::shape(documented)[2..], table::shape(&fresh)[2..]);
}
