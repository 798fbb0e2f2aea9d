//! A few nodes with one slot. Tests change them step by step. Each step delivers its messages at once, unless its
//! comment says otherwise.
//!
//! A letter names a node, and a digit after the letter is the number of the node's restarts. For example, `2 AB1C` is
//! configuration 2 with three owners: A, B (restarted once) and C.

use std::panic::{AssertUnwindSafe, catch_unwind};

use shard_cache_core::ring::slot::{Configuration, SlotState};
use slot_model::{
    bug::Bug,
    names::{self, Member, NodeId, node_ids},
    world::{Answer, Data, Message, OpId, Phase, Request, Stamping, World},
};

pub(crate) const A: NodeId = NodeId(0);
pub(crate) const B: NodeId = NodeId(1);
pub(crate) const C: NodeId = NodeId(2);
pub(crate) const D: NodeId = NodeId(3);
pub(crate) const E: NodeId = NodeId(4);
pub(crate) const K1: u8 = 0;
pub(crate) const K2: u8 = 1;

/// Bugs that violate no guarantee of reads and writes. Instead, they cause a node to never become full, to enter a
/// configuration that it must not enter, or to declare the slot lost unnecessarily.
const BUGS_WITHOUT_VIOLATION: [Bug; 6] = [
    Bug::CoveredForgotten,
    Bug::EveryMentionCovered,
    Bug::NoBaseInNewRoot,
    Bug::OlderBootAdopted,
    Bug::OnlyFullSources,
    Bug::UnseenStaysCount,
];

/// The result of an operation as its client sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Outcome {
    /// A write has its quorum.
    Acknowledged,
    /// A read returned the value of this write.
    Found(OpId),
    /// A read returned no value.
    Missing,
    /// There is no quorum yet.
    Unanswered,
}

pub(crate) struct Cluster {
    pub(crate) world: World,
    /// The letters of the owners that answered, during the last call of `deliver`, that they are in another
    /// configuration than the request.
    pub(crate) refused: String,
}

/// Checks that the test steps in `schedule` pass without a bug, and fail with each of `bugs` (faults that the model
/// adds on purpose).
#[track_caller]
pub(crate) fn expect_caught(bugs: &[Bug], nodes: usize, first: &str, schedule: fn(&mut Cluster)) {
    schedule(&mut Cluster::new(nodes, first));
    for bug in bugs {
        let mut cluster = Cluster::with_bug(Some(*bug), nodes, first);
        let result = catch_unwind(AssertUnwindSafe(|| schedule(&mut cluster)));
        assert!(result.is_err(), "the schedule passes with {bug}");
        let is_violated = cluster.world.violation.is_some();
        assert_ne!(is_violated, BUGS_WITHOUT_VIOLATION.contains(bug), "{bug}");
    }
}

impl Cluster {
    /// Creates nodes in configuration 1, whose owners `first` are full.
    pub(crate) fn new(nodes: usize, first: &str) -> Self {
        Self::with_bug(None, nodes, first)
    }

    fn with_bug(bug: Option<Bug>, nodes: usize, first: &str) -> Self {
        let mut world = World::new(bug, nodes, &node_ids(first));
        world.log = Some(vec![]);
        let refused = String::new();
        Self { world, refused }
    }

    #[track_caller]
    pub(crate) fn adopt(&mut self, nodes: &str, configuration: &str) {
        for node in node_ids(nodes) {
            assert!(self.try_adopt(node, configuration), "{node} may adopt it");
        }
    }

    pub(crate) fn try_adopt(&mut self, node: NodeId, configuration: &str) -> bool {
        let to = self.configuration_of_root(node, configuration);
        self.world.adopt(node, &to)
    }

    /// Nodes learn that all owners are full in a configuration.
    #[track_caller]
    pub(crate) fn settle(&mut self, nodes: &str, configuration: &str) {
        for node in node_ids(nodes) {
            assert!(self.try_settle(node, configuration), "{node} may settle it");
        }
    }

    pub(crate) fn try_settle(&mut self, node: NodeId, configuration: &str) -> bool {
        let settled = self.configuration_of_root(node, configuration);
        self.world.settle(node, &settled)
    }

    /// Nodes restart with empty memory.
    pub(crate) fn crash(&mut self, nodes: &str) {
        node_ids(nodes)
            .into_iter()
            .for_each(|node| self.world.crash(node));
    }

    /// Nodes without a configuration take that of another node.
    #[track_caller]
    pub(crate) fn join(&mut self, nodes: &str, from: NodeId) {
        for node in node_ids(nodes) {
            assert!(self.world.join(node, from), "{node} may join");
            let grant = self.world.network.pop().expect("a grant");
            self.world.deliver(grant);
        }
    }

    /// Nodes restart with empty memory, and then take the configuration of another node.
    #[track_caller]
    pub(crate) fn restart(&mut self, nodes: &str, from: NodeId) {
        self.crash(nodes);
        self.join(nodes, from);
    }

    /// Nodes enter the higher root of another node.
    #[track_caller]
    pub(crate) fn follow(&mut self, nodes: &str, from: NodeId) {
        for node in node_ids(nodes) {
            assert!(self.world.follow(node, from), "{node} may follow {from}");
        }
    }

    #[track_caller]
    pub(crate) fn pull(&mut self, node: NodeId, sources: &str) {
        for source in node_ids(sources) {
            assert!(self.try_pull(node, source), "{source} answers {node}");
        }
    }

    /// The node pulls from these sources in order. Checks that it becomes full with the last source. If it became full
    /// earlier, the next pull would fail, because a full node does not pull.
    #[track_caller]
    pub(crate) fn fill(&mut self, node: NodeId, sources: &str) {
        self.pull(node, sources);
        assert!(self.is_full(node), "{node} is full after {sources}");
    }

    /// The node pulls from `source`. Returns false if the source does not answer. Also returns false if the node sends
    /// no pull, because it is full or is not an owner.
    pub(crate) fn try_pull(&mut self, node: NodeId, source: NodeId) -> bool {
        let answer = self.pull_answer(node, source);
        let is_answered = answer.is_some();
        answer.into_iter().for_each(|it| self.world.deliver(it));
        is_answered
    }

    /// The answer of `source` to a pull of `node`. It is lost unless the test delivers it.
    pub(crate) fn pull_answer(&mut self, node: NodeId, source: NodeId) -> Option<Message> {
        if !self.world.pull(node, source) {
            return None;
        }
        let pull = self.world.network.pop()?;
        self.world.deliver(pull);
        let network = &mut self.world.network;
        network.pop_if(|message| matches!(message, Message::Pulled { .. }))
    }

    /// The node `by` coordinates a write, whose requests reach only `owners`. Checks that it has this `outcome`. See
    /// [`deliver`](Self::deliver).
    #[track_caller]
    pub(crate) fn write(&mut self, by: NodeId, key: u8, owners: &str, outcome: Outcome) -> OpId {
        self.operate(by, Request::Write, key, owners, outcome)
    }

    #[track_caller]
    pub(crate) fn delete(&mut self, by: NodeId, key: u8, owners: &str, outcome: Outcome) -> OpId {
        self.operate(by, Request::Delete, key, owners, outcome)
    }

    #[track_caller]
    pub(crate) fn read(&mut self, by: NodeId, key: u8, owners: &str, outcome: Outcome) -> OpId {
        self.operate(by, Request::Read, key, owners, outcome)
    }

    #[track_caller]
    fn operate(
        &mut self,
        coordinator: NodeId,
        request: Request,
        key: u8,
        owners: &str,
        outcome: Outcome,
    ) -> OpId {
        let operation = self.world.start(coordinator, key, request);
        let operation = operation.expect("a coordinator with a configuration");
        self.send(operation, owners, outcome);
        operation
    }

    /// The coordinator retries the operation in its current configuration, with the same version.
    #[track_caller]
    pub(crate) fn retry(&mut self, operation: OpId, owners: &str, outcome: Outcome) {
        assert!(self.world.retry(operation, Stamping::Kept), "it may retry");
        self.send(operation, owners, outcome);
    }

    /// Delivers the requests to these owners, and checks the outcome of the operation.
    #[track_caller]
    pub(crate) fn send(&mut self, operation: OpId, owners: &str, outcome: Outcome) {
        self.deliver(operation, owners);
        assert_eq!(self.outcome(operation), outcome);
    }

    /// Delivers the requests to these owners one after the other, each with its answer. If the answers cause another
    /// attempt, its requests go to the same owners. Requests to other owners stay in flight.
    #[track_caller]
    pub(crate) fn deliver(&mut self, operation: OpId, owners: &str) {
        self.refused.clear();
        loop {
            let attempt = self.world.operation(operation).attempt;
            for owner in node_ids(owners) {
                let request = self.request((operation, attempt, owner));
                self.world.deliver(request);
                let answer = self.world.network.pop().expect("an answer");
                if matches!(&answer, Message::Answered { answer, .. } if *answer == Answer::WrongConfig)
                {
                    self.refused.push_str(&owner.to_string());
                }
                self.world.deliver(answer);
            }
            if self.world.operation(operation).attempt == attempt {
                break;
            }
        }
        assert_eq!(self.world.violation, None);
    }

    /// Returns a copy of a request in flight. The request stays in flight, because a test may deliver it again.
    #[track_caller]
    fn request(&self, wanted: (OpId, u8, NodeId)) -> Message {
        let mut network = self.world.network.iter();
        let request = network.find(|message| match **message {
            Message::Asked {
                operation,
                attempt,
                at,
                ..
            } => (operation, attempt, at) == wanted,
            _ => false,
        });
        request.expect("a request to this owner").clone()
    }

    pub(crate) fn outcome(&self, operation: OpId) -> Outcome {
        let operation = self.world.operation(operation);
        let found = operation.found.filter(|found| !found.tombstone);
        match operation.phase {
            Phase::Read | Phase::Write(_) | Phase::WriteBack(_) | Phase::Dead => {
                Outcome::Unanswered
            }
            Phase::Done if operation.request != Request::Read => Outcome::Acknowledged,
            Phase::Done => found.map_or(Outcome::Missing, |found| Outcome::Found(found.by)),
        }
    }

    pub(crate) fn is_full(&self, node: NodeId) -> bool {
        self.state(node).is_full()
    }

    /// Whether the node has answered a pull in its current configuration, or has answered an operation there while it
    /// carried an earlier configuration.
    pub(crate) fn is_seen(&self, node: NodeId) -> bool {
        self.state(node).is_seen()
    }

    pub(crate) fn is_empty(&self, node: NodeId) -> bool {
        self.world.node(node).data == Data::default()
    }

    pub(crate) fn holds(&self, node: NodeId, write: OpId) -> bool {
        let mut data = self.world.node(node).data.iter().flatten();
        data.any(|entry| entry.by == write)
    }

    pub(crate) fn configuration(&self, node: NodeId) -> String {
        names::configurations(self.world.configuration(node))
    }

    /// The configuration that the node carries: it left that configuration as a full owner, and has no other
    /// predecessor.
    pub(crate) fn carried(&self, node: NodeId) -> String {
        names::configurations(self.state(node).carried())
    }

    /// The earlier configurations whose writes the node may still lack.
    pub(crate) fn predecessors(&self, node: NodeId) -> String {
        names::configurations(self.state(node).predecessors())
    }

    /// The earlier configurations whose writes the node had copied when it became full.
    pub(crate) fn covered(&self, node: NodeId) -> String {
        names::configurations(self.state(node).covered())
    }

    /// The highest configuration in which the node was full.
    pub(crate) fn top(&self, node: NodeId) -> String {
        names::configurations(self.state(node).top())
    }

    fn state(&self, node: NodeId) -> &SlotState {
        let state = self.world.node(node).state.as_ref();
        state.expect("a node with a configuration")
    }

    /// A configuration of the root that a node is in.
    fn configuration_of_root(&self, node: NodeId, name: &str) -> Configuration {
        let present = self.world.configuration(node).expect("a configuration");
        let (number, letters) = name.split_once(' ').expect("a number and owners");
        let mut owners: Vec<Member> = vec![];
        for letter in letters.bytes() {
            match owners.last_mut() {
                Some(owner) if letter.is_ascii_digit() => owner.boot = letter - b'0',
                _ => owners.push(Member {
                    node: NodeId(letter - b'A'),
                    boot: 0,
                }),
            }
        }
        let owners: Vec<_> = owners.into_iter().map(Into::into).collect();
        Configuration::new(present.root(), number.parse().expect("a number"), owners)
    }
}

/// Prints the log if the test has failed.
impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for line in self.world.log.iter().flatten() {
                eprintln!("{line}");
            }
        }
    }
}
