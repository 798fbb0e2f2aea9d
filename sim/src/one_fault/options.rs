//! Derives a run with one fault at a time from its seed.

use std::time::Duration;

use rand::{RngExt as _, seq::IndexedRandom as _};
use shard_cache_node::config::Config;

use crate::{
    fault::{Fault, FaultKind},
    options::{Load, Network, Options, Topology, option_rng},
    plan::millis,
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
                collections: 40,
                updated_keys: updates::keys_for(duration),
                tracking_clients: if rng.random_ratio(1, 3) { 4 } else { 0 },
                transactions: if rng.random_ratio(2, 3) { 40 } else { 0 },
                ..Load::default()
            },
            losses: 1,
            succession: None,
            has_turnover: false,
            has_one_fault: true,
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

/// The faults of a run. It omits the kinds that cannot affect a single node.
pub(crate) fn plan(options: &Options) -> Vec<Fault> {
    let rng = &mut option_rng(options.seed, *b"one_plan");
    let (mut members, nodes) = (options.first_nodes(), options.topology.nodes);
    let kinds = Vec::from_iter(
        options
            .faults
            .iter()
            .filter(|it| it.concerns(nodes).contains(&1)),
    );
    let (mut plan, mut at) = (Vec::new(), options.calm);
    while at < options.duration
        && let Some(&&kind) = kinds.choose(rng)
    {
        let node = rng.random_range(0..members);
        // The longest faults outlast `ring_down_grace`.
        let longest = if rng.random_ratio(1, 5) {
            40_000
        } else {
            5_000
        };
        let lasts = millis(rng, 20, longest);
        let join = |at, node| Fault::new(at, FaultKind::Join, vec![node], Duration::ZERO);
        match kind {
            FaultKind::Join if members < nodes => {
                plan.push(join(at, members));
                members += 1;
            }
            FaultKind::Join | FaultKind::Leave => {
                plan.push(Fault::new(at, FaultKind::Leave, vec![node], Duration::ZERO));
                plan.push(join(at + lasts, node));
            }
            _ => plan.push(Fault {
                draws: (kind == FaultKind::Stutter || kind.needs_disks())
                    .then(|| rng.random::<u32>().into()),
                ..Fault::new(at, kind, vec![node], lasts)
            }),
        }
        at += lasts + options.calm + millis(rng, 100, 2_000);
    }
    plan.retain(|it| it.at.0 < options.duration);
    plan
}
