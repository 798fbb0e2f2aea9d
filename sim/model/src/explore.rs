//! Random schedules (sequences of steps). Nodes adopt configurations at any time, including configurations that name
//! outdated boot ids. The nodes also pull, coordinate operations, restart, and declare the slot lost. Messages are
//! lost, duplicated and reordered. After these faults have ended, all owners must become full, and reads must succeed.
//! One seed determines all choices.

mod calm;
mod outages;

use shard_cache_core::ring::slot::{Configuration, SlotState};

use crate::{
    bug::Bug,
    names::{Member, NodeId},
    random::Random,
    world::{KEYS, OWNERS_MAX, OpId, Request, Stamping, Violation, World},
};

/// Maximum number of operations in a schedule.
const OPERATIONS_MAX: usize = 60;
/// Maximum number of messages in flight. If there are more, random ones are lost.
const MESSAGES_MAX: usize = 80;

/// How often nodes lose their memory, and whether they may then declare the slot lost.
#[derive(Clone, Copy, Debug)]
pub struct Mode {
    pub name: &'static str,
    /// Maximum number of restarts. Each one empties the memory of a node.
    pub crashes: u32,
    /// Whether a node restarts only when the newest configuration is settled, and no node is in a configuration with an
    /// outdated boot id.
    pub spaced: bool,
    /// Whether nodes may declare the slot lost (rule 16 in `docs/internals/slots.md`).
    pub declare: bool,
    pub disks: Disks,
}

/// Whether the nodes have data directories, and what happens to them. With directories, processes crash at any time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Disks {
    None,
    /// A restart that [`Mode::crashes`] counts is a power loss, the loss of a directory, or a start from a stale copy.
    Kept,
    /// In addition, any number of machines lose power at any time. The guarantees apply to what was synced.
    Blackouts,
}

impl Mode {
    /// Whether declaring the slot lost is a violation in this mode. True if the mode leaves at most one owner at a time
    /// without its memory.
    pub fn must_not_lose(&self) -> bool {
        self.crashes <= 1 || self.spaced
    }
}

/// All modes, by their numbers on the command line.
pub const MODES: [Mode; 8] = [
    Mode {
        name: "no loss of memory",
        crashes: 0,
        spaced: false,
        declare: false,
        disks: Disks::None,
    },
    Mode {
        name: "one loss of memory",
        crashes: 1,
        spaced: false,
        declare: true,
        disks: Disks::None,
    },
    Mode {
        name: "losses one at a time",
        crashes: 6,
        spaced: true,
        declare: true,
        disks: Disks::None,
    },
    Mode {
        name: "losses at any time",
        crashes: 5,
        spaced: false,
        declare: true,
        disks: Disks::None,
    },
    Mode {
        name: "crashes of processes",
        crashes: 0,
        spaced: false,
        declare: true,
        disks: Disks::Kept,
    },
    Mode {
        name: "one machine at a time",
        crashes: 6,
        spaced: true,
        declare: true,
        disks: Disks::Kept,
    },
    Mode {
        name: "blackouts",
        crashes: 0,
        spaced: false,
        declare: true,
        disks: Disks::Blackouts,
    },
    Mode {
        name: "blackouts, lost disks",
        crashes: 5,
        spaced: false,
        declare: true,
        disks: Disks::Blackouts,
    },
];

/// Runs the schedule of a seed. If `is_logged` is set, [`World::log`] describes each step.
pub fn schedule(bug: Option<Bug>, mode: Mode, seed: u64, is_logged: bool) -> World {
    let (mut explorer, steps) = Explorer::new(bug, mode, seed, is_logged);
    for _ in 0..steps {
        if explorer.world.violation.is_some() {
            return explorer.world;
        }
        explorer.step();
        if explorer.world.nodes.iter().all(|node| node.state.is_none()) {
            return explorer.world;
        }
    }
    explorer.calm();
    explorer.world
}

/// Probabilities, in percent. `adopt`, `pull` and `operate` are the probabilities that a step is of that kind.
struct Rates {
    adopt: usize,
    pull: usize,
    operate: usize,
    /// Share of the messages that are lost.
    lose: usize,
    /// Share of the remaining messages that stay in flight after their delivery, so that they arrive again.
    double: usize,
}

struct Explorer {
    world: World,
    random: Random,
    mode: Mode,
    /// The sets of owners from which new configurations are made.
    rings: Vec<Vec<NodeId>>,
    rates: Rates,
    /// `None` without data directories.
    outages: Option<outages::Rates>,
    keys: usize,
    /// Highest number that a new configuration can have.
    numbers: u32,
    crashes: u32,
    last_crashed: Option<NodeId>,
}

impl Explorer {
    /// Returns the explorer for a seed, and the number of steps to run. Do not reorder the random choices, or seeds
    /// that have revealed a violation would no longer reproduce it.
    fn new(bug: Option<Bug>, mode: Mode, seed: u64, is_logged: bool) -> (Self, usize) {
        let seed = seed.wrapping_mul(8).wrapping_add(u64::from(mode.crashes));
        let mut random = Random::new(seed);
        let nodes = 3 + random.below(4);
        let sizes_differ = mode.crashes == 0 || mode.crashes == 5;
        let rings = rings(&mut random, nodes, sizes_differ);
        let mut world = World::new(bug, nodes, &rings[0]);
        if is_logged {
            let rings: Vec<String> = rings.iter().map(|ring| letters(ring)).collect();
            world.log = Some(vec![format!(
                "     {nodes} nodes, rings {}",
                rings.join(", ")
            )]);
        }
        if mode.disks != Disks::None {
            world.add_disks(mode.disks == Disks::Blackouts);
        }
        let steps = 40 + random.below(400);
        let keys = 1 + random.below(KEYS);
        let rates = Rates {
            adopt: 1 + random.below(10),
            pull: 5 + random.below(25),
            operate: 2 + random.below(10),
            lose: random.below(20),
            double: if random.percent(15) {
                45
            } else {
                random.below(8)
            },
        };
        let numbers = 8 + random.below(24) as u32;
        let outages = (mode.disks != Disks::None).then(|| outages::Rates::draw(&mut random));
        let explorer = Self {
            outages,
            world,
            random,
            mode,
            rings,
            rates,
            keys,
            numbers,
            crashes: 0,
            last_crashed: None,
        };
        (explorer, steps)
    }

    fn nodes(&self) -> usize {
        self.world.nodes.len()
    }

    fn any_node(&mut self) -> NodeId {
        NodeId(self.random.below(self.nodes()) as u8)
    }

    fn step(&mut self) {
        let (id, other) = (self.any_node(), self.any_node());
        self.use_disk(id, other);
        let adopt = self.rates.adopt;
        let pull = adopt + self.rates.pull;
        let operate = pull + self.rates.operate;
        let choice = self.random.below(100);
        if choice < adopt {
            match self.world.configuration(id).cloned() {
                Some(present) => self.change_configuration(id, &present, other),
                None => {
                    self.world.join(id, other);
                    return;
                }
            }
        } else if choice < pull {
            self.pull(id, other);
        } else if choice < operate {
            self.operate(id);
        } else if choice < operate + 4 {
            self.retry();
        } else if choice < operate + 10 {
            self.disturb(id);
        } else if !self.world.network.is_empty() {
            self.deliver();
        }
        while self.world.network.len() > MESSAGES_MAX {
            let at = self.random.below(self.world.network.len());
            self.world.network.swap_remove(at);
        }
        if self.mode.must_not_lose() && self.world.losses > 0 {
            self.world.violation.get_or_insert(Violation::FalseLoss);
        }
    }

    /// The node `id` adopts either the configuration of `other`, or a new configuration with the next number. If
    /// `other` is in a higher root, `id` enters that root instead.
    fn change_configuration(&mut self, id: NodeId, present: &Configuration, other: NodeId) {
        match self.world.configuration(other).cloned() {
            Some(seen) if seen.root() > present.root() => {
                self.world.follow(id, other);
            }
            Some(seen) if self.random.percent(60) => {
                self.world.adopt(id, &seen);
            }
            _ if present.number() < self.numbers => {
                let made = self.make_configuration(present);
                self.world.adopt(id, &made);
            }
            _ => {}
        }
    }

    /// A configuration with the next number, sometimes with outdated boot ids.
    fn make_configuration(&mut self, after: &Configuration) -> Configuration {
        let at = self.random.below(self.rings.len());
        let mut owners = self.world.members(&self.rings[at]);
        if self.random.percent(10) {
            for owner in &mut owners {
                let Member { node, boot } = Member::from(*owner);
                if !self.mode.spaced || self.last_crashed == Some(node) {
                    let boot = boot.saturating_sub(1);
                    *owner = Member { node, boot }.into();
                }
            }
        }
        Configuration::new(after.root(), after.number() + 1, owners)
    }

    fn pull(&mut self, id: NodeId, other: NodeId) {
        if self.world.node(id).state.is_none() {
            self.world.join(id, other);
        } else if self.random.percent(30) {
            for from in self.world.ids() {
                self.world.pull(id, from);
            }
        } else {
            self.world.pull(id, other);
        }
    }

    fn operate(&mut self, id: NodeId) {
        let key = self.random.below(self.keys) as u8;
        let reads = self.random.percent(50);
        let deletes = self.random.percent(35);
        let request = match (reads, deletes) {
            (true, _) => Request::Read,
            (false, false) => Request::Write,
            (false, true) => Request::Delete,
        };
        if self.world.operations.len() < OPERATIONS_MAX {
            self.world.start(id, key, request);
        }
    }

    fn retry(&mut self) {
        let ids = (0..self.world.operations.len() as u16).map(OpId);
        let open: Vec<OpId> = ids
            .filter(|id| self.world.operation(*id).is_open())
            .collect();
        if !open.is_empty() {
            let id = open[self.random.below(open.len())];
            let stamp = if self.random.percent(20) {
                Stamping::New
            } else {
                Stamping::Kept
            };
            self.world.retry(id, stamp);
        }
    }

    /// One of four events: the node restarts, learns that a configuration is settled, declares the slot lost, or
    /// advances its clock.
    fn disturb(&mut self, id: NodeId) {
        let often = if self.mode.spaced { 100 } else { 20 };
        match self.random.below(4) {
            0 if self.crashes < self.mode.crashes && self.random.percent(often) => {
                if !self.mode.spaced || may_crash(&self.world) {
                    self.crashes += 1;
                    self.last_crashed = Some(id);
                    self.lose_data(id);
                }
            }
            1 => {
                let own = self.world.configuration(id).cloned();
                if let (Some(own), true) = (own, self.random.percent(60)) {
                    self.world.settle(id, &own);
                } else if !self.world.full.is_empty() {
                    let at = self.random.below(self.world.full.len());
                    let known = self.world.full[at].0.clone();
                    self.world.settle(id, &known);
                }
            }
            2 if self.mode.declare => {
                let majority = self.nodes() / 2 + 1;
                self.world.declare(id, majority);
            }
            _ => {
                let ahead = self.random.below(3) as u64;
                self.world.node_mut(id).clock += ahead;
            }
        }
    }

    fn deliver(&mut self) {
        let at = self.random.below(self.world.network.len());
        if self.random.percent(self.rates.lose) {
            self.world.network.swap_remove(at);
        } else if self.random.percent(self.rates.double) {
            let message = self.world.network[at].clone();
            self.world.deliver(message);
        } else {
            let message = self.world.network.swap_remove(at);
            self.world.deliver(message);
        }
    }
}

/// Two to five random sets of owners. They have three owners each, or sometimes fewer if `sizes_differ`.
fn rings(random: &mut Random, nodes: usize, sizes_differ: bool) -> Vec<Vec<NodeId>> {
    let count = 2 + random.below(4);
    let small = random.percent(30) && sizes_differ;
    let mut ring = || {
        let size = if small {
            1 + random.below(OWNERS_MAX)
        } else {
            OWNERS_MAX
        };
        let mut ring: Vec<NodeId> = (0..nodes as u8).map(NodeId).collect();
        for at in (1..ring.len()).rev() {
            ring.swap(at, random.below(at + 1));
        }
        ring.truncate(size);
        ring.sort_unstable();
        ring
    };
    (0..count).map(|_| ring()).collect()
}

/// Whether the next restart is allowed in a mode with [`Mode::spaced`].
///
/// The highest configuration in which any owner has become full must be settled, and its owners must still be full in
/// it. Every node must be in a configuration without outdated boot ids.
fn may_crash(world: &World) -> bool {
    let Some(newest) = world.full.iter().map(|(held, _)| held).max() else {
        return false;
    };
    let all_alive = |state: &SlotState| {
        let mut owners = state.configuration().owners().iter();
        owners.all(|owner| world.is_alive(*owner))
    };
    let mut states = world.nodes.iter().map(|node| node.state.as_ref());
    let mut owners = newest.owners().iter();
    states.all(|state| state.is_some_and(all_alive))
        && world.is_settled(newest)
        && owners.all(|owner| {
            let state = world.node(Member::from(*owner).node).state.as_ref();
            let is_intact = |state: &SlotState| state.is_full() && state.configuration() == newest;
            world.is_alive(*owner) && state.is_some_and(is_intact)
        })
}

fn letters(nodes: &[NodeId]) -> String {
    nodes.iter().map(NodeId::to_string).collect()
}
