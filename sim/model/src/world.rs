//! One slot on a few nodes, with two keys and a set of messages in flight. The state of each node is a production
//! [`SlotState`], and production code counts the answers to each operation. Each public method that changes the state
//! is one atomic step. If a rule of `docs/internals/slots.md` forbids the step, the method changes nothing.
//!
//! - `change`: changes of configurations, and how owners become full
//! - `disk`: data directories
//! - `operation`: reads and writes; `requests`: requests to owners, and their answers
//! - `judge`: checks the results of operations
//! - `planted`: planted bugs, which modify the input and output of the production code

mod change;
mod disk;
mod judge;
mod operation;
mod planted;
mod requests;

pub use judge::Violation;
pub use operation::{Answer, OpId, Operation, Phase, Request};
pub use requests::Stamping;

use shard_cache_core::{
    ring::{
        RingMember,
        slot::{Configuration, JoinState, PullReply, Quorums, SlotConfiguration, SlotState},
    },
    version::Version,
};

use crate::{
    bug::Bug,
    names::{self, Member, NodeId},
};

pub const KEYS: usize = 2;
/// Maximum number of owners.
pub const OWNERS_MAX: usize = 3;
const QUORUMS: Quorums = Quorums {
    replication_factor: OWNERS_MAX as u8,
    write_quorum: 2,
};

/// A value or a tombstone.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Entry {
    pub version: Version,
    /// The operation that wrote it.
    pub by: OpId,
    pub tombstone: bool,
}

/// A node's entry for each key.
pub type Data = [Option<Entry>; KEYS];

/// The memory of a node. A crash clears all of it except `boot`.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Node {
    /// Number of restarts.
    pub boot: u8,
    /// `None` until the node joins.
    pub state: Option<SlotState>,
    pub data: Data,
    /// The highest timestamp that the node has seen.
    pub clock: u64,
}

impl Node {
    /// Stores the entry, unless the node has a newer one.
    fn merge(&mut self, key: usize, entry: Entry) {
        self.clock = self.clock.max(entry.version.stamp.raw());
        if self.data[key].is_none_or(|held| held.version < entry.version) {
            self.data[key] = Some(entry);
        }
    }
}

/// A message in flight.
#[derive(Clone, Debug)]
pub enum Message {
    /// A pull: `by` requests all data of `from`. Both must be in the configuration `asked`.
    Pull {
        by: RingMember,
        asked: SlotConfiguration,
        from: NodeId,
    },
    /// The answer to a pull.
    Pulled {
        by: RingMember,
        asked: SlotConfiguration,
        answered: PullReply,
        data: Data,
    },
    /// Gives a configuration and its predecessors (`grant`) to a node that has no configuration.
    Joined {
        joiner: RingMember,
        grant: JoinState,
    },
    /// Request of a coordinator to the owner `at`, for the configuration `asked`.
    Asked {
        operation: OpId,
        attempt: u8,
        asked: SlotConfiguration,
        at: NodeId,
        phase: Phase,
    },
    /// Answer of the owner `at`.
    Answered {
        operation: OpId,
        attempt: u8,
        at: NodeId,
        answer: Answer,
    },
}

#[derive(Clone, Debug)]
pub struct World {
    pub bug: Option<Bug>,
    pub nodes: Vec<Node>,
    /// Messages in flight.
    pub network: Vec<Message>,
    /// All operations, including completed ones.
    pub operations: Vec<Operation>,
    /// Number of steps so far. The checks use it as time, and nodes do not see it.
    pub now: u32,
    /// For each configuration, the owners that have become full in it.
    pub full: Vec<(Configuration, Vec<RingMember>)>,
    /// The first violation.
    pub violation: Option<Violation>,
    /// A human-readable line for each step. `None` if steps are not logged.
    pub log: Option<Vec<String>>,
    /// Number of successful reads.
    pub reads_done: u32,
    /// Number of acknowledged writes.
    pub writes_done: u32,
    /// Number of times that a node has declared the slot lost.
    pub losses: usize,
    /// Number of times that a first ring has formed. That can happen again only after all nodes have restarted.
    rings_formed: u64,
    /// The highest versions that were acknowledged or read so far. Later reads and writes must not be below them.
    bounds: Vec<judge::Bound>,
    /// The data directory of each node. Empty if the nodes have none.
    disks: Vec<disk::Disk>,
    /// Whether the guarantees apply to an operation only after its owners have synced.
    loses_unsynced: bool,
    /// Completed operations to which the guarantees do not apply yet.
    unsynced: Vec<judge::Unsynced>,
    forgotten: Vec<RingMember>,
    /// The highest timestamp of any version so far.
    highest_stamp: u64,
    /// The time that all clocks had passed after the last power loss.
    clock_floor: u64,
}

impl World {
    /// Creates `nodes` nodes in configuration 1, whose owners `first` are full.
    pub fn new(bug: Option<Bug>, nodes: usize, first: &[NodeId]) -> Self {
        let mut world = Self {
            bug,
            nodes: vec![Node::default(); nodes],
            network: vec![],
            operations: vec![],
            now: 0,
            full: vec![],
            violation: None,
            log: None,
            reads_done: 0,
            writes_done: 0,
            losses: 0,
            rings_formed: 0,
            bounds: vec![],
            disks: vec![],
            loses_unsynced: false,
            unsynced: vec![],
            forgotten: vec![],
            highest_stamp: 0,
            clock_floor: 0,
        };
        world.form(first);
        world
    }

    pub fn ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        (0..self.nodes.len() as u8).map(NodeId)
    }

    pub fn node(&self, node: NodeId) -> &Node {
        &self.nodes[node.index()]
    }

    pub(crate) fn node_mut(&mut self, node: NodeId) -> &mut Node {
        &mut self.nodes[node.index()]
    }

    /// The configuration that a node is in.
    pub fn configuration(&self, node: NodeId) -> Option<&Configuration> {
        self.node(node).state.as_ref().map(SlotState::configuration)
    }

    /// A node with its current boot id.
    pub fn member(&self, node: NodeId) -> RingMember {
        let boot = self.node(node).boot;
        Member { node, boot }.into()
    }

    /// Whether the node still has the boot id in `member`. A restart gives it a new one.
    pub fn is_alive(&self, member: RingMember) -> bool {
        self.member(Member::from(member).node) == member
    }

    pub fn members(&self, nodes: &[NodeId]) -> Vec<RingMember> {
        nodes.iter().map(|node| self.member(*node)).collect()
    }

    /// Whether all owners of a configuration have become full in it.
    pub fn is_settled(&self, configuration: &Configuration) -> bool {
        let mut full = self.full.iter();
        let full = full.find(|(held, _)| held == configuration);
        full.is_some_and(|(_, owners)| owners.len() == configuration.owners().len())
    }

    /// Call this if a node may have become full. With data directories, other nodes learn of it only after a sync.
    fn note_full(&mut self, id: NodeId) {
        if self.disks.is_empty() {
            self.announce_full(id);
        }
    }

    /// Adds the node to `full`, if it is full in its configuration.
    fn announce_full(&mut self, id: NodeId) {
        let own = self.member(id);
        let state = self.node(id).state.as_ref();
        let Some(state) = state.filter(|state| state.is_full() && state.configuration().names(own))
        else {
            return;
        };
        let present = state.configuration().clone();
        let mut full = self.full.iter_mut();
        match full.find(|(held, _)| *held == present) {
            Some((_, owners)) if owners.contains(&own) => return,
            Some((_, owners)) => owners.push(own),
            None => self.full.push((present.clone(), vec![own])),
        }
        self.note(|_| format!("{id} is full in {}", names::configuration(&present)));
    }

    /// Delivers a message. A copy of the same message may be delivered again later.
    pub fn deliver(&mut self, message: Message) {
        self.now += 1;
        match message {
            Message::Pull { by, asked, from } => self.pull_arrives(by, asked, from),
            Message::Pulled {
                by,
                asked,
                answered,
                data,
            } => self.pulled(by, asked, answered, data),
            Message::Joined { joiner, grant } => self.joined(joiner, grant),
            Message::Asked {
                operation,
                attempt,
                asked,
                at,
                phase,
            } => {
                let answer = self.asked(operation, asked, at, phase);
                self.note(|_| format!("{operation}: {at} {answer}"));
                self.network.push(Message::Answered {
                    operation,
                    attempt,
                    at,
                    answer,
                });
            }
            Message::Answered {
                operation,
                attempt,
                at,
                answer,
            } => self.answered(operation, attempt, at, answer),
        }
    }

    /// Adds a line to the log, if there is one.
    pub(crate) fn note(&mut self, line: impl FnOnce(&Self) -> String) {
        if self.log.is_some() {
            let line = format!("{:4} {}", self.now, line(self));
            self.log.get_or_insert_default().push(line);
        }
    }
}
