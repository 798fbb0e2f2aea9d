//! A small model of the cluster: a replicated register that keeps all guarantees. It generates histories for the tests
//! of the checker.
//!
//! Three nodes own every key. Requests consist of messages with random delays and losses. The coordinator gives a write
//! a version from its hybrid clock and sends it to all nodes. At QUORUM, the write is acknowledged after two nodes have
//! stored it, and retried with a higher version if a node holds a newer one. A read asks all nodes, takes the newest of
//! the first two answers, and makes sure that two nodes store it before it responds. A node that missed a write
//! receives it later as a hint, or at the end of the history, when all nodes merge their data.
//!
//! In the histories, writes with an unknown outcome therefore appear late or never, ONE and degraded writes become
//! visible gradually, and values are visible with the versions of earlier attempts. Nodes restart empty, one at a time
//! unless `Plan::in_pairs` is set, and copy from the others before they count in a quorum. Evicted values leave their
//! versions behind.

mod nodes;
mod plan;
mod read_back;
mod requests;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
};

pub(super) use self::plan::{Bug, Plan, TestRng};
use super::story::MILLI;
use crate::history::{
    Clocks, Consistency, Degrade, Event, Header, History, Mark, NoResponse, Operation, Outcome,
    Request, TimeToLive, ValueId, Version,
};

const NODES: usize = 3;
const EPOCH_MILLIS: u64 = 1_000_000;
const SKEW_MILLIS: u64 = 40;
const DEADLINE: u64 = 60 * MILLI;

#[derive(Clone, Copy)]
struct Record {
    version: Version,
    value: Option<ValueId>,
    expires_millis: Option<u64>,
}

#[derive(Clone, Copy)]
enum Step {
    Begin,
    /// The record with this version arrives at a node.
    Store(usize, Record),
    Stored(usize, Record),
    /// The node holds a newer version.
    Newer(Record, Version),
    Ask(usize),
    Answered(Option<Record>),
    Deadline,
}

enum ScheduledEvent {
    Operation(usize, Step),
    /// A record arrives at a node late, like a hint.
    Hint(usize, u64, Record),
    Evict,
    Crash(usize),
    Recover(usize),
}

struct Running {
    operation: Operation,
    key: u64,
    epoch: u64,
    record: Option<Record>,
    stored: Vec<usize>,
    answers: Vec<Option<Record>>,
    /// The read is writing its value back before it responds.
    is_writing_back: bool,
    is_over: bool,
}

struct Node {
    records: BTreeMap<u64, Record>,
    clock: (u64, u32),
    ahead_millis: u64,
    boot_id: u64,
    is_up: bool,
    evicted: u64,
}

struct Twin {
    dice: TestRng,
    plan: Plan,
    queue: BinaryHeap<Reverse<(u64, u64)>>,
    due: BTreeMap<u64, ScheduledEvent>,
    nodes: Vec<Node>,
    running: Vec<Running>,
    history: History,
    epoch: u64,
    now: u64,
    next: u64,
}

pub(super) fn legal_history(seed: u64, plan: Plan) -> History {
    let mut twin = Twin::new(seed, plan);
    twin.run();
    twin.finish()
}

/// A request with its options.
struct Call {
    request: Request,
    consistency: Consistency,
    degrade: Degrade,
}

impl Twin {
    fn new(seed: u64, plan: Plan) -> Self {
        let mut dice = TestRng::new(seed);
        let nodes = (0..NODES as u64).map(|number| Node {
            records: BTreeMap::new(),
            clock: (0, 0),
            ahead_millis: dice.below(2 * SKEW_MILLIS),
            boot_id: number + 1,
            is_up: true,
            evicted: 0,
        });
        let nodes = nodes.collect();
        let header = Header {
            seed: Some(seed),
            clocks: Clocks {
                uncertainty_ns: plan.uncertainty_ns,
                bound_ns: SKEW_MILLIS * MILLI,
                epoch_millis: Some(EPOCH_MILLIS),
                // A write with an unknown outcome ends at its deadline, and gets no new version afterwards.
                stamps_within_ns: Some(0),
            },
            tombstone_life_ns: Some(4 * 3_600_000 * MILLI),
            ..Header::default()
        };
        let mut twin = Self {
            dice,
            plan,
            queue: BinaryHeap::new(),
            due: BTreeMap::new(),
            nodes,
            running: Vec::new(),
            history: History {
                header,
                ..History::default()
            },
            epoch: 0,
            now: 0,
            next: 0,
        };
        for node in 0..NODES {
            let boot_id = node as u64 + 1;
            twin.mark(Event::Boot {
                node: node as u32,
                boot_id,
            });
        }
        twin.schedule();
        twin
    }

    /// Chooses the times of all events in the plan.
    fn schedule(&mut self) {
        let plan = self.plan;
        let span = plan.operations * 4 * MILLI;
        for id in 0..plan.operations {
            self.draw(id, span);
        }
        for _ in 0..plan.evictions {
            let at = self.dice.below(span);
            self.at(at, ScheduledEvent::Evict);
        }
        for restart in 0..plan.restarts {
            let at = (restart + 1) * span / (plan.restarts + 1);
            let node = self.dice.below(NODES as u64) as usize;
            self.at(at, ScheduledEvent::Crash(node));
            self.at(at + 200 * MILLI, ScheduledEvent::Recover(node));
            if plan.in_pairs {
                let other = (node + 1) % NODES;
                self.at(at + 50 * MILLI, ScheduledEvent::Crash(other));
                self.at(at + 210 * MILLI, ScheduledEvent::Recover(other));
            }
        }
    }

    fn draw(&mut self, id: u64, span: u64) {
        let dice = &mut self.dice;
        let life = if dice.percent(self.plan.mortal) {
            TimeToLive::AfterNs((1 + dice.below(400)) * MILLI)
        } else {
            TimeToLive::Never
        };
        let request = match dice.below(10) {
            0..4 => Request::Set {
                value: ValueId(id + 1),
                life,
            },
            4 => Request::Delete,
            _ => Request::Get,
        };
        let consistency = match dice.below(10) {
            0 | 1 => Consistency::One,
            2 => Consistency::All,
            _ => Consistency::Quorum,
        };
        let degrade = if dice.percent(10) {
            Degrade::Accept
        } else {
            Degrade::Refuse
        };
        let at = 100 * MILLI + dice.below(span);
        let (node, key) = (dice.below(NODES as u64), dice.below(self.plan.keys));
        self.start(
            at,
            id,
            node as u32,
            key,
            Call {
                request,
                consistency,
                degrade,
            },
        );
    }

    fn start(&mut self, at: u64, id: u64, node: u32, key: u64, call: Call) {
        let Call {
            request,
            consistency,
            degrade,
        } = call;
        let operation = Operation {
            id,
            client: (id % 8) as u32,
            node,
            key: format!("key{key}"),
            request,
            consistency,
            degrade,
            invoked_ns: at,
            completed_ns: at,
            outcome: Outcome::Unknown(NoResponse::default()),
            purpose: None,
            attempt: None,
        };
        self.running.push(Running {
            operation,
            key,
            epoch: 0,
            record: None,
            stored: Vec::new(),
            answers: Vec::new(),
            is_writing_back: false,
            is_over: false,
        });
        let index = self.running.len() - 1;
        let begin = at + self.dice.below(MILLI);
        self.at(begin, ScheduledEvent::Operation(index, Step::Begin));
    }

    fn at(&mut self, at: u64, due: ScheduledEvent) {
        self.next += 1;
        self.queue.push(Reverse((at, self.next)));
        self.due.insert(self.next, due);
    }

    fn mark(&mut self, event: Event) {
        self.history.marks.push(Mark {
            at_ns: self.now,
            event,
        });
    }

    fn run(&mut self) {
        while let Some(Reverse((at, number))) = self.queue.pop() {
            self.now = at;
            match self.due.remove(&number) {
                Some(ScheduledEvent::Operation(index, step)) => self.step(index, step),
                Some(ScheduledEvent::Hint(node, key, record)) => {
                    let record = if self.has(Bug::LifeBegunAnew) {
                        let expires_millis = record.expires_millis.map(|at| at + 5_000);
                        Record {
                            expires_millis,
                            ..record
                        }
                    } else {
                        record
                    };
                    if self.nodes[node].is_up && !self.has(Bug::NoRepair) {
                        let _held_is_newer = self.store(node, key, record);
                    }
                }
                Some(ScheduledEvent::Evict) => self.evict(),
                Some(ScheduledEvent::Crash(node)) => self.crash(node),
                Some(ScheduledEvent::Recover(node)) => self.recover(node),
                None => {}
            }
        }
    }
}
