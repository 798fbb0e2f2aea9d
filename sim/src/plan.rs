//! The faults of a run, as a list that is complete before the run starts. A run can therefore be repeated with only
//! some of its faults.
//!
//! The faults are divided into groups, called *hands*. The faults of one hand run in sequence and never overlap. One or
//! two hands make nodes lose their data, for example by killing them. One hand breaks the network, and one pauses
//! processes and changes clocks. An optional hand lets nodes join and leave. With data directories, another
//! hand restarts nodes. Up to six faults therefore overlap.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};

use crate::{
    fault::{Fault, FaultKind, RepeatedLoss},
    options::{Options, Topology, option_rng},
    span::Span,
};

/// Minimum duration of a run with long faults. In runs of at least this duration, the share `LONG_SHARE` of the
/// partitions and pauses lasts `LONG` times as long as usual: up to 160 s.
const LONG_RUN: Duration = Duration::from_secs(120);
const LONG: u32 = 4;
const LONG_SHARE: f64 = 0.2;
/// Approximate time for the ring to recover after a node has restarted empty, joined or left. The next fault of the
/// same hand starts at least this much later.
const SETTLES_WITHIN: Duration = Duration::from_secs(5);

/// The kinds of faults of each hand.
const LOSSES: &[FaultKind] = &[
    FaultKind::Kill,
    FaultKind::Vanish,
    FaultKind::Setback,
    FaultKind::DiskError,
    FaultKind::DiskLost,
    FaultKind::DiskOld,
];
const RESTARTS: &[FaultKind] = &[
    FaultKind::Outage,
    FaultKind::Reboot,
    FaultKind::DiskStall,
    FaultKind::Blackout,
];
const CHANGES: &[FaultKind] = &[FaultKind::Join, FaultKind::Leave];
const OTHERS: [&[FaultKind]; 2] = [
    &[
        FaultKind::Cut,
        FaultKind::OneWayCut,
        FaultKind::Deaf,
        FaultKind::Isolate,
        FaultKind::Split,
        FaultKind::Slow,
        FaultKind::Loss,
        FaultKind::Disorder,
        FaultKind::Reset,
    ],
    &[
        FaultKind::Pause,
        FaultKind::Stutter,
        FaultKind::ClockStep,
        FaultKind::ClockJump,
    ],
];

/// The faults of a run, sorted by start time. They come from the scenario file, or are derived from the random seed.
pub fn of(options: &Options) -> Vec<Fault> {
    if let Some(given) = &options.given {
        return given.plan.clone();
    }
    if options.has_one_fault {
        return one_at_a_time(options);
    }
    if options.has_turnover {
        return Vec::new();
    }
    let losses = (0..options.losses).map(|_| LOSSES);
    let (mut plan, changes) = match options.succession {
        Some(every) => (succession(options, every), &[] as &[_]),
        None => (Vec::new(), CHANGES),
    };
    for (hand, kinds) in (0u8..).zip(losses.chain(OTHERS).chain([changes, RESTARTS])) {
        let allowed = kinds.iter().copied();
        let seed = options.seed ^ 0x6861_6e64 ^ u64::from(hand) << 56;
        let drawing = PlanBuilder {
            options,
            hand,
            kinds: allowed
                .filter(|kind| options.faults.contains(kind))
                .collect(),
            rng: SmallRng::seed_from_u64(seed),
            members: (0..options.first_nodes()).collect(),
            lived: options.first_nodes(),
        };
        plan.extend(drawing.all());
    }
    plan.sort_by_key(|fault: &Fault| fault.at);
    plan
}

/// The faults of a run that judges G13. It omits the kinds that cannot affect a single node.
fn one_at_a_time(options: &Options) -> Vec<Fault> {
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

/// Plans a rolling replacement of nodes. New nodes join at the interval `every`. After each join the oldest node
/// leaves, even if earlier changes are not complete.
fn succession(options: &Options, every: Duration) -> Vec<Fault> {
    let mut rng = SmallRng::seed_from_u64(options.seed ^ 0x636f_6d65_5f67_6f21);
    let seeds = options.topology.seeds();
    let mut members: VecDeque<u16> = (0..options.first_nodes()).collect();
    let mut at = millis(&mut rng, 5_000, 20_000);
    let mut plan = Vec::new();
    for new in options.first_nodes()..options.topology.nodes {
        plan.push(Fault::new(at, FaultKind::Join, vec![new], Duration::ZERO));
        members.push_back(new);
        // The last seed node never leaves, because new nodes need it to find the cluster.
        let mut seeds = seeds.iter().filter(|seed| members.contains(seed));
        let last_seed = seeds.next().filter(|_| seeds.next().is_none());
        let oldest = members.iter().position(|member| Some(member) != last_seed);
        if let Some(old) = oldest.and_then(|place| members.remove(place)) {
            let leaves = at + millis(&mut rng, 1, 2_000);
            let kind = FaultKind::Leave;
            plan.push(Fault::new(leaves, kind, vec![old], Duration::ZERO));
        }
        at += every;
    }
    plan
}

/// The faults of a plan with their indexes, grouped by hand. A fault without a hand forms a group of its own.
pub fn by_hand(plan: Vec<Fault>) -> Vec<Vec<(usize, Fault)>> {
    let mut hands: BTreeMap<(u8, usize), Vec<(usize, Fault)>> = BTreeMap::new();
    for (place, fault) in plan.into_iter().enumerate() {
        let hand = fault.hand.map_or((u8::MAX, place), |hand| (hand, 0));
        hands.entry(hand).or_default().push((place, fault));
    }
    hands.into_values().collect()
}

struct PlanBuilder<'a> {
    options: &'a Options,
    hand: u8,
    kinds: Vec<FaultKind>,
    rng: SmallRng,
    /// Members of the ring. A node that fails stays a member. Only a graceful shutdown removes it.
    members: BTreeSet<u16>,
    /// Number of nodes that have been members so far. Nodes first join in the order of their numbers.
    lived: u16,
}

impl PlanBuilder<'_> {
    fn all(mut self) -> Vec<Fault> {
        let mut drawn = Vec::new();
        let mut at = Duration::ZERO;
        let calm = u64::try_from(self.options.calm.as_nanos()).unwrap_or(u64::MAX / 2) * 2;
        loop {
            let pause = Duration::from_nanos(self.rng.random_range(0..calm.max(1)));
            // Uses whole milliseconds, so that a scenario file can express the time exactly.
            at += Duration::from_millis(u64::try_from(pause.as_millis()).unwrap_or(0) + 1);
            let Some(kind) = self.kinds.choose(&mut self.rng).copied() else {
                return drawn;
            };
            if at >= self.options.duration {
                return drawn;
            }
            if let Some(mut fault) = self.one(kind, at) {
                if self.is_long(&fault) {
                    fault.lasts = Span(fault.lasts.0 * LONG);
                }
                at += fault.takes();
                if kind.loses_memory() || CHANGES.contains(&kind) {
                    at += SETTLES_WITHIN;
                }
                drawn.push(fault);
            }
        }
    }

    /// Whether the fault lasts longer than usual, so that tombstones may be purged before it ends. Uses a separate
    /// random generator, so that this choice does not change the other random draws.
    fn is_long(&self, fault: &Fault) -> bool {
        let cuts_off = matches!(
            fault.kind,
            FaultKind::Pause | FaultKind::Isolate | FaultKind::Deaf | FaultKind::Split
        );
        let seed = self.options.seed ^ u64::try_from(fault.at.0.as_nanos()).unwrap_or(0);
        let mut rng = SmallRng::seed_from_u64(seed);
        cuts_off && self.options.duration >= LONG_RUN && rng.random_bool(LONG_SHARE)
    }

    fn one(&mut self, kind: FaultKind, at: Duration) -> Option<Fault> {
        let node = self.rng.random_range(0..self.options.topology.nodes);
        let lasts = match kind {
            // In these 30 % of the cases, the node restarts before its peers notice the loss.
            _ if kind.loses_memory() && self.rng.random_bool(0.3) => millis(&mut self.rng, 1, 200),
            _ if kind.loses_memory() => millis(&mut self.rng, 10, 30_000),
            _ => millis(&mut self.rng, 10, 40_000),
        };
        let amount = self.rng.random_range(1..=100u32);
        let nodes = self.concerned(kind, node)?;
        let mut fault = Fault::new(at, kind, nodes, lasts);
        fault.hand = Some(self.hand);
        if kind.loses_memory() && !kind.needs_disks() && self.rng.random_bool(0.3) {
            // The node is lost twice more, soon after each restart. Until the node is back in the ring, further losses
            // of its memory count as the same loss, so they are part of the same fault.
            let again = (0..2).map(|_| RepeatedLoss {
                after: Span(millis(&mut self.rng, 1, 2_000)),
                lasts: Span(millis(&mut self.rng, 1, 30_000)),
            });
            fault.again = again.collect();
        }
        self.add_details(&mut fault, amount);
        Some(fault)
    }

    /// Chooses the nodes that a fault affects. `node` is a node that the caller has drawn at random. Returns `None` if
    /// the fault is a join or a leave, and no node can join or leave.
    fn concerned(&mut self, kind: FaultKind, node: u16) -> Option<Vec<u16>> {
        let nodes = self.options.topology.nodes;
        let is_pair = match kind {
            FaultKind::Cut | FaultKind::OneWayCut | FaultKind::Reset => true,
            FaultKind::Slow => self.rng.random_bool(0.4),
            _ => false,
        };
        Some(match kind {
            _ if is_pair => vec![node, (node + self.rng.random_range(1..nodes)) % nodes],
            FaultKind::Loss | FaultKind::Disorder => Vec::new(),
            FaultKind::Outage | FaultKind::Reboot | FaultKind::Blackout
                if self.rng.random_bool(0.5) =>
            {
                (0..nodes).collect()
            }
            FaultKind::Split | FaultKind::Outage | FaultKind::Reboot | FaultKind::Blackout => {
                let others = (0..nodes).filter(|it| *it != node);
                let group: Vec<u16> = others.filter(|_| self.rng.random_bool(0.5)).collect();
                if group.is_empty() { vec![node] } else { group }
            }
            FaultKind::Join => {
                let mut all = vec![self.joins()?];
                let more = if self.rng.random_bool(0.3) { 2 } else { 0 };
                all.extend((0..more).filter_map(|_| self.joins()));
                all
            }
            FaultKind::Leave => vec![self.leaves()?],
            _ => vec![node],
        })
    }

    fn add_details(&mut self, fault: &mut Fault, amount: u32) {
        match fault.kind {
            FaultKind::Blackout => {
                fault.draws = Some(self.draws());
                if amount <= 50 {
                    fault.back = fault.nodes.clone();
                    fault.back.retain(|_| self.rng.random_bool(0.7));
                }
            }
            kind if kind.needs_disks() => fault.draws = Some(self.draws()),
            FaultKind::Deaf => fault.mute = amount <= 50,
            FaultKind::Slow => {
                fault.delay = Some(Span(Duration::from_millis(u64::from(amount) * 5)));
            }
            FaultKind::Loss => fault.percent = Some(f64::from(amount * 3) / 10.0),
            FaultKind::Disorder => fault.percent = Some(f64::from(amount) / 2.0),
            FaultKind::Stutter => fault.draws = Some(self.draws()),
            FaultKind::Reset => {
                fault.draws = Some(self.draws());
                fault.one_way = self.options.load.queues > 0;
            }
            FaultKind::Setback => {
                fault.draws = Some(self.draws());
                let behind = millis(&mut self.rng, 100, 60_000).as_millis();
                fault.offset_ms = Some(-i64::try_from(behind).unwrap_or(0));
            }
            FaultKind::ClockStep => {
                let skew = self.options.network.clock_skew_ms + 50;
                fault.offset_ms = Some(self.rng.random_range(-skew..=skew));
            }
            FaultKind::ClockJump => {
                // From milliseconds to hours, in both directions.
                fault.offset_ms = Some((i64::from(amount) - 50).pow(3) * 50);
                if amount.is_multiple_of(4) {
                    fault.nodes = (0..self.options.topology.nodes).collect();
                }
            }
            _ => {}
        }
    }

    /// Draws the seed that determines the random times of the events within a fault.
    fn draws(&mut self) -> u64 {
        u64::from(self.rng.random::<u32>())
    }

    /// Chooses a node that joins: one that has left, or the next new one. New nodes join in the order of their numbers.
    fn joins(&mut self) -> Option<u16> {
        let known = self.options.topology.nodes.min(self.lived + 1);
        let absent: Vec<u16> = (0..known).filter(|it| !self.members.contains(it)).collect();
        let node = absent.choose(&mut self.rng).copied()?;
        self.members.insert(node);
        self.lived = self.lived.max(node + 1);
        Some(node)
    }

    fn leaves(&mut self) -> Option<u16> {
        let topology = &self.options.topology;
        if self.members.len() <= least_members(topology) {
            return None;
        }
        let members: Vec<u16> = self.members.iter().copied().collect();
        let node = members.choose(&mut self.rng).copied()?;
        // The last seed node never leaves, because new nodes need it to find the cluster. The guarantees do not apply
        // to a cluster without seed nodes.
        let seeds = topology.seeds();
        let mut present = self.members.intersection(&seeds);
        if present.next() == Some(&node) && present.next().is_none() {
            return None;
        }
        self.members.remove(&node);
        Some(node)
    }
}

/// Minimum number of members that remain when nodes leave. It is 2 if all nodes own all keys. Otherwise it is the
/// replication factor, but at least 2.
pub fn least_members(topology: &Topology) -> usize {
    if topology.owners_are_fixed() {
        2
    } else {
        usize::from(topology.replication_factor).max(2)
    }
}

/// Draws a duration from `least` to `most` milliseconds. All orders of magnitude are equally likely.
pub fn millis(rng: &mut SmallRng, least: u64, most: u64) -> Duration {
    let doublings = (most / least).ilog2();
    let least = least << rng.random_range(0..=doublings);
    Duration::from_millis(rng.random_range(least..=(least * 2).min(most).max(least)))
}
