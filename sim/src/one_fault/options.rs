//! Derives a run with one fault at a time from its seed.

use std::time::Duration;

use rand::RngExt as _;
use shard_cache_node::config::Config;

use crate::{
    fault::FaultKind,
    options::{Load, Network, Options, Topology, option_rng},
    seed_options::fills,
    span::Span,
    updates,
};

const KINDS: [FaultKind; 8] = [
    FaultKind::Kill,
    FaultKind::Vanish,
    FaultKind::Pause,
    FaultKind::Stutter,
    FaultKind::Isolate,
    FaultKind::Join,
    FaultKind::Leave,
    FaultKind::Reboot,
];

impl Options {
    /// The options of a run that judges G13. Even seeds have three nodes, and odd seeds five. Every other pair of seeds has
    /// data directories. In some runs, one more node joins.
    pub fn with_one_fault(seed: u64, duration: Duration) -> Self {
        let rng = &mut option_rng(seed, *b"onefault");
        let (members, has_disks) = (if seed.is_multiple_of(2) { 3 } else { 5 }, seed % 4 >= 2);
        let defaults = Config::default();
        // Requests at ONE and ALL are not judged, but they must not disturb the others.
        let other_levels = if rng.random_ratio(1, 4) { 5 } else { 0 };
        Self {
            seed,
            duration,
            topology: Topology {
                nodes: members + u16::from(rng.random_ratio(1, 3)),
                first_nodes: Some(members),
                slots: 64,
                inline_bytes: option_rng(seed, *b"inline_b")
                    .random_ratio(1, 4)
                    .then_some(100),
                ring_down_grace: Span(Duration::from_secs(if has_disks { 300 } else { 20 })),
                log_bytes: has_disks.then_some(8 << 20),
                stall_timeout: Span(defaults.server.peer.stall_timeout),
                reconnect_max: Span(defaults.server.peer.reconnect_max),
                hedge_after: Span(defaults.client.hedging.timeout),
                hedge_share: defaults.client.hedging.ratio,
                ..Topology::default()
            },
            network: Network {
                delay: Span(Duration::from_micros(rng.random_range(50..=2000))),
                jitter: Span(Duration::from_micros(rng.random_range(20..=1000))),
                ..Network::default()
            },
            load: Load {
                keys: if rng.random_bool(0.5) { 4 } else { 100 },
                huge_value_bytes: Some(16 << 10),
                one: other_levels,
                all: other_levels,
                updates: 100,
                redis: 40,
                pipelines: 30,
                collections: 40,
                hot_key_clients: u16::from(option_rng(seed, *b"hot_keys").random_ratio(1, 3)),
                fills: fills(seed),
                updated_keys: updates::keys_for(duration),
                tracking_clients: if rng.random_ratio(1, 3) { 4 } else { 0 },
                transactions: if rng.random_ratio(2, 3) { 40 } else { 0 },
                ..Load::default()
            },
            losses: 1,
            succession: None,
            has_turnover: false,
            has_one_fault: true,
            incident: None,
            faults: KINDS
                .into_iter()
                .filter(|it| has_disks || !it.needs_disks())
                .collect(),
            calm: Duration::from_secs(1),
            plant: None,
            given: None,
        }
    }
}
