//! Every configuration that `config check` accepts builds a node.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use rand::{SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use shard_cache_node::config::{self, Config, Override, Sources};
use shard_cache_sim::{
    node::{self, NodeOptions},
    world::{HostId, World},
};

use super::run_for;

/// Each field accepts the values of its type that are within its limits.
const VALUES: &str =
    "0 1 2 7 255 65535 4294967295 18446744073709551615 0.001 true false wan local none lru
    0s 1ms 10s 100s 30d 365d 36500d 1B 64KiB 8MiB 4GiB 1024TiB";

type Setting = (String, &'static str);

/// The paths of all fields, except those of the trace exporter, which needs a real network.
fn paths() -> Vec<String> {
    let (mut paths, mut open) = (Vec::new(), Vec::new());
    let printed = config::print(&Config::default());
    for line in printed.lines().filter(|it| !it.trim().starts_with('#')) {
        if let Some((name, _)) = line.split_once(':') {
            open.truncate((name.len() - name.trim_start().len()) / 2);
            open.push(name.trim());
            paths.push(open.join("."));
        }
    }
    paths.retain(|path| !path.starts_with("telemetry.traces"));
    paths
}

fn accepted(settings: &[Setting]) -> Option<Config> {
    let flags = settings.iter();
    let flags = flags.map(|(path, text)| Override::of_flag("set", path, *text));
    let few_slots = Override::of_flag("set", "cluster.slots", "64");
    let sources = Sources {
        flags: [few_slots].into_iter().chain(flags).collect(),
        ..Sources::default()
    };
    Some(config::load(sources).ok()?.config)
}

fn builds(config: &Config) -> bool {
    let start = || {
        let world = World::new(1);
        world.add_host(node::address(0));
        let node = node::start(&world, HostId(0), config, 1, NodeOptions::default());
        run_for(&world, Duration::from_millis(20));
        node.is_ok()
    };
    catch_unwind(AssertUnwindSafe(start)).unwrap_or(false)
}

#[test]
fn every_accepted_configuration_builds_a_node() {
    let mut settings: Vec<Setting> = Vec::new();
    for path in paths() {
        settings.extend(VALUES.split_whitespace().map(|text| (path.clone(), text)));
    }
    // Each value alone, and then random combinations. These include values that are only valid together.
    let mut cases = Vec::from_iter(settings.iter().map(|setting| vec![setting.clone()]));
    cases.retain(|case| accepted(case).is_some());
    assert!(cases.len() > 300, "{} accepted values", cases.len());
    let mut rng = StdRng::seed_from_u64(1);
    for _ in 0..40 {
        let mut case = Vec::new();
        for _ in 0..150 {
            case.push(settings.choose(&mut rng).unwrap().clone());
            if accepted(&case).is_none() {
                case.pop();
            }
        }
        cases.push(case);
    }
    cases.retain(|case| !builds(&accepted(case).unwrap()));
    assert!(cases.is_empty(), "no node starts with {cases:?}");
}

#[test]
fn the_shortest_down_memory_depends_on_the_profile() {
    let is_accepted = |profile, down_memory| {
        accepted(&[
            ("server.gossip.profile".to_owned(), profile),
            ("server.gossip.down_memory".to_owned(), down_memory),
        ])
        .is_some()
    };
    assert!(is_accepted("lan", "30s") && is_accepted("wan", "120s"));
    assert!(
        !is_accepted("lan", "10s") && !is_accepted("wan", "119s") && !is_accepted("lan", "31d")
    );
}
