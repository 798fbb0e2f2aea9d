//! A simulated network whose nodes run only the membership protocol, in virtual time.
//!
//! It has one event heap, random latency and loss, partitions, and paused processes. It needs much less memory and time
//! than a [`crate::world`] of complete nodes, so it can simulate a thousand nodes.

use std::{cmp::Reverse, collections::BinaryHeap, net::SocketAddr, ops::Range, time::Duration};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use shard_cache_membership::agent::Now;
use xxhash_rust::xxh3::xxh3_64;

use super::peer::{Change, Peer, index};
use crate::world::clock::EPOCH_MILLIS;

const LATENCY_NANOS: Range<u64> = 200_000..1_200_000;
/// Interval at which `run_until` checks its condition.
const SLICE: Duration = Duration::from_millis(10);

/// Counters of the network.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Traffic {
    /// Datagrams sent, including lost ones.
    pub datagrams: u64,
    /// Total size of the datagrams sent, in bytes, without UDP and IP headers.
    pub bytes: u64,
    /// Total size of the push-pulls (exchanges of complete member lists), in bytes.
    pub state_bytes: u64,
    /// Number of false positives: a live, reachable node was marked as down. A case counts only if no other node
    /// considered that node down already.
    pub false_downs: u64,
}

/// What one node knows about another one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Belief {
    Unknown,
    Present,
    Down,
}

struct Node {
    /// The state machine, while the process runs.
    peer: Option<Peer>,
    /// Number of times that the process has been started.
    lives: u64,
    /// The side of a network partition that the node is on. Only nodes of the same group reach each other.
    group: u8,
    wall_offset_millis: i64,
    wake: Option<Duration>,
    stalled_until: Duration,
    beliefs: Vec<Belief>,
    /// Number of other nodes that this node considers present, that is, alive or suspect.
    present: usize,
    /// Number of nodes that have marked this node as down.
    down_for: usize,
}

pub struct Network {
    pub now: Duration,
    pub traffic: Traffic,
    /// Share of datagrams that are lost, from 0 to 1.
    pub loss: f64,
    /// Whether push-pulls work. False simulates a blocked peer port.
    pub push_pull: bool,
    /// Hash of all events, to compare runs.
    pub trace: u64,
    nodes: Vec<Node>,
    heap: BinaryHeap<Reverse<Event>>,
    scheduled: u64,
    rng: SmallRng,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Event {
    at: Duration,
    sequence: u64,
    node: u16,
    what: EventKind,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum EventKind {
    Wake,
    Datagram(Vec<u8>),
    /// The complete member list of another node, in a push-pull. The receiver responds with its own list if `answer` is
    /// set.
    State {
        from: u16,
        bytes: Vec<u8>,
        answer: bool,
    },
}

impl Network {
    /// A network with `count` stopped nodes.
    pub fn new(seed: u64, count: u16) -> Self {
        let node = |_| Node {
            peer: None,
            lives: 0,
            group: 0,
            wall_offset_millis: 0,
            wake: None,
            stalled_until: Duration::ZERO,
            beliefs: vec![Belief::Unknown; usize::from(count)],
            present: 0,
            down_for: 0,
        };
        Self {
            now: Duration::ZERO,
            traffic: Traffic::default(),
            loss: 0.0,
            push_pull: true,
            trace: seed,
            nodes: (0..count).map(node).collect(),
            heap: BinaryHeap::new(),
            scheduled: 0,
            rng: SmallRng::seed_from_u64(seed),
        }
    }

    pub fn size(&self) -> u16 {
        self.nodes.len() as u16
    }

    /// The current time on a node's clocks.
    pub fn clock(&self, node: u16) -> Now {
        let millis = EPOCH_MILLIS.saturating_add(self.now.as_millis() as u64);
        let offset = self.nodes[usize::from(node)].wall_offset_millis;
        Now {
            monotonic: self.now,
            wall_millis: millis.saturating_add_signed(offset),
        }
    }

    /// Starts a process. `make` gets a random generator, the time, and the number of earlier starts.
    ///
    /// # Errors
    /// Those of `make`.
    pub fn start<E>(
        &mut self,
        node: u16,
        make: impl FnOnce(SmallRng, Now, u64) -> Result<Peer, E>,
    ) -> Result<(), E> {
        let rng = SmallRng::from_rng(&mut self.rng);
        let (now, index) = (self.clock(node), usize::from(node));
        self.nodes[index].peer = Some(make(rng, now, self.nodes[index].lives)?);
        self.nodes[index].lives += 1;
        self.drain(node);
        Ok(())
    }

    /// Stops a node without a graceful shutdown. It loses its state.
    pub fn kill(&mut self, node: u16) {
        let node = &mut self.nodes[usize::from(node)];
        (node.peer, node.wake, node.present) = (None, None, 0);
        let forgotten = vec![Belief::Unknown; node.beliefs.len()];
        let beliefs = std::mem::replace(&mut node.beliefs, forgotten);
        for (other, belief) in self.nodes.iter_mut().zip(beliefs) {
            other.down_for -= usize::from(belief == Belief::Down);
        }
    }

    /// Pauses the process, as SIGSTOP does. Packets wait in its socket.
    pub fn stall(&mut self, node: u16, duration: Duration) {
        self.nodes[usize::from(node)].stalled_until = self.now + duration;
    }

    /// Sets the node's partition. Nodes of different groups do not reach each other.
    pub fn set_group(&mut self, node: u16, group: u8) {
        self.nodes[usize::from(node)].group = group;
    }

    pub fn set_wall_offset(&mut self, node: u16, millis: i64) {
        self.nodes[usize::from(node)].wall_offset_millis = millis;
    }

    pub fn peer(&self, node: u16) -> Option<&Peer> {
        self.nodes[usize::from(node)].peer.as_ref()
    }

    /// All running nodes.
    pub fn peers(&self) -> impl Iterator<Item = &Peer> {
        self.nodes.iter().filter_map(|node| node.peer.as_ref())
    }

    /// Runs `act` on a running node.
    pub fn act(&mut self, node: u16, act: impl FnOnce(&mut Peer, Now)) {
        let now = self.clock(node);
        if let Some(peer) = &mut self.nodes[usize::from(node)].peer {
            act(peer, now);
            self.drain(node);
        }
    }

    /// Number of pairs of a running node and another node that it does not consider present.
    pub fn unseen(&self) -> usize {
        let running = self.nodes.iter().filter(|node| node.peer.is_some());
        running
            .map(|node| self.nodes.len() - 1 - node.present)
            .sum()
    }

    /// Number of running nodes that consider the node present.
    pub fn seen_by(&self, node: u16) -> usize {
        let running = self.nodes.iter().filter(|node| node.peer.is_some());
        running
            .filter(|other| other.beliefs[usize::from(node)] == Belief::Present)
            .count()
    }

    /// Splits the nodes into those with an index below `middle` and the rest. Returns the number of pairs in which a
    /// node considers a node of the other group present.
    pub fn seen_across(&self, middle: u16) -> usize {
        let middle = usize::from(middle);
        let seen = self.nodes.iter().enumerate().map(|(index, node)| {
            let (low, high) = node.beliefs.split_at(middle.min(node.beliefs.len()));
            let across = if index < middle { high } else { low };
            let present = across.iter().filter(|belief| **belief == Belief::Present);
            present.count()
        });
        seen.sum()
    }

    pub fn run_for(&mut self, duration: Duration) {
        let end = self.now + duration;
        while let Some(Reverse(next)) = self.heap.peek()
            && next.at <= end
            && let Some(Reverse(event)) = self.heap.pop()
        {
            self.deliver(event);
        }
        self.now = end;
    }

    /// Runs until the condition holds. Returns the time that this took, or `None` after the limit.
    pub fn run_until(
        &mut self,
        limit: Duration,
        condition: impl Fn(&Self) -> bool,
    ) -> Option<Duration> {
        let start = self.now;
        while !condition(self) {
            if self.now - start >= limit {
                return None;
            }
            self.run_for(SLICE);
        }
        Some(self.now - start)
    }

    fn deliver(&mut self, event: Event) {
        let Event { at, node, what, .. } = event;
        self.now = at;
        let now = self.clock(node);
        let receiver = &mut self.nodes[usize::from(node)];
        if at < receiver.stalled_until {
            return self.hold_back(at, node, what);
        }
        let Some(peer) = &mut receiver.peer else {
            return;
        };
        let (kind, content) = match what {
            EventKind::Wake => {
                if receiver.wake != Some(at) {
                    return;
                }
                receiver.wake = None;
                peer.wake(now);
                (1, 0)
            }
            EventKind::Datagram(bytes) => {
                peer.receive(now, &bytes);
                (2, xxh3_64(&bytes))
            }
            EventKind::State {
                from,
                bytes,
                answer,
            } => {
                peer.merge_state(now, &bytes);
                if answer {
                    let state = peer.export_state();
                    self.send_state(node, from, state, false);
                }
                (3, xxh3_64(&bytes))
            }
        };
        let step = at.as_nanos() as u64 ^ u64::from(node) << 48 ^ content ^ kind;
        self.trace = (self.trace ^ step)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .rotate_left(29);
        self.drain(node);
    }

    /// Delays an event until a paused process resumes. As in production, the process then handles the waiting datagrams
    /// before its timers.
    fn hold_back(&mut self, at: Duration, node: u16, what: EventKind) {
        let receiver = &mut self.nodes[usize::from(node)];
        let until = receiver.stalled_until;
        if what != EventKind::Wake {
            self.push(until, node, what);
        } else if receiver.wake == Some(at) {
            let after_datagrams = until + Duration::from_nanos(1);
            receiver.wake = Some(after_datagrams);
            self.push(after_datagrams, node, EventKind::Wake);
        }
    }

    /// Adds the outputs of a node to the event heap.
    fn drain(&mut self, node: u16) {
        let Some(peer) = &mut self.nodes[usize::from(node)].peer else {
            return;
        };
        let sent: Vec<_> = std::iter::from_fn(|| peer.next_datagram()).collect();
        let mut exchanges = Vec::new();
        while let Some(target) = peer.exchange_due() {
            exchanges.push((target, peer.export_state()));
        }
        let changes = peer.changes();
        let deadline = peer.deadline().map(|deadline| deadline.max(self.now));
        for (to, bytes) in sent {
            self.send(node, to, bytes);
        }
        for (target, state) in exchanges {
            if let Some(to) = index(target) {
                self.send_state(node, to, state, true);
            }
        }
        for change in changes {
            self.believe(node, change);
        }
        let sender = &mut self.nodes[usize::from(node)];
        if let Some(at) = deadline
            && deadline != sender.wake
        {
            sender.wake = deadline;
            self.push(at, node, EventKind::Wake);
        }
    }

    fn believe(&mut self, node: u16, change: Change) {
        let belief = if change.is_present {
            Belief::Present
        } else {
            Belief::Down
        };
        let believer = &mut self.nodes[usize::from(node)];
        let group = believer.group;
        let Some(index) = believer.beliefs.get_mut(usize::from(change.of)) else {
            return;
        };
        let former = std::mem::replace(index, belief);
        believer.present += usize::from(belief == Belief::Present);
        believer.present -= usize::from(former == Belief::Present);
        let other = &mut self.nodes[usize::from(change.of)];
        other.down_for -= usize::from(former == Belief::Down);
        let is_false = belief == Belief::Down && other.peer.is_some() && other.group == group;
        self.traffic.false_downs += u64::from(is_false && other.down_for == 0);
        other.down_for += usize::from(belief == Belief::Down);
    }

    fn send(&mut self, from: u16, to: SocketAddr, bytes: Vec<u8>) {
        self.traffic.datagrams += 1;
        self.traffic.bytes += bytes.len() as u64;
        let is_lost = self.loss > 0.0 && self.rng.random_bool(self.loss);
        if let (Some(to), false) = (index(to).filter(|to| self.reaches(from, *to)), is_lost) {
            self.schedule(to, EventKind::Datagram(bytes));
        }
    }

    fn send_state(&mut self, from: u16, to: u16, bytes: Vec<u8>, answer: bool) {
        if self.push_pull && self.reaches(from, to) {
            self.traffic.state_bytes += bytes.len() as u64;
            let what = EventKind::State {
                from,
                bytes,
                answer,
            };
            self.schedule(to, what);
        }
    }

    fn reaches(&self, from: u16, to: u16) -> bool {
        let group = self.nodes[usize::from(from)].group;
        let target = self.nodes.get(usize::from(to));
        target.is_some_and(|target| target.peer.is_some() && target.group == group)
    }

    fn schedule(&mut self, node: u16, what: EventKind) {
        let latency = Duration::from_nanos(self.rng.random_range(LATENCY_NANOS));
        self.push(self.now + latency, node, what);
    }

    fn push(&mut self, at: Duration, node: u16, what: EventKind) {
        self.scheduled += 1;
        self.heap.push(Reverse(Event {
            at,
            sequence: self.scheduled,
            node,
            what,
        }));
    }
}
