//! The state machine of connections. It simulates how kernels and HTTP/2 process *segments*: the messages that open or
//! close a connection, contain its data, or keep it alive.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    task::Waker,
};

use bytes::Bytes;

use super::{
    HostId, HostState, Nanos, Shared, State, World,
    events::{Event, Events},
    network::Network,
    segment::{ConnectionId, Segment, Side},
};

const MILLI: Nanos = 1_000_000;

#[derive(Default)]
pub(crate) struct Connections {
    open: BTreeMap<ConnectionId, Connection>,
    opened: u64,
}

pub(super) struct Connection {
    ends: [Endpoint; 2],
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum EndPhase {
    Opening,
    Open,
    Ended,
}

pub(super) struct Endpoint {
    host: HostId,
    /// Which start of the host's process opened this end.
    life: u32,
    pub(super) phase: EndPhase,
    pub(super) inbox: VecDeque<Bytes>,
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
    /// Bytes that this end has sent and the other end has not read.
    pub(super) in_flight_bytes: usize,
    /// Arrival time of the last segment from this end.
    last_arrival: Nanos,
    /// Segments that this end sent while the network path was cut (dropped all packets). They are retransmitted when
    /// the cut ends.
    held: VecDeque<Segment>,
    /// Time at which this end last received a segment.
    last_heard: Nanos,
    /// Time of the last keep-alive ping, if there was no response yet.
    pinged_at: Option<Nanos>,
}

impl Endpoint {
    const fn new(host: HostId, life: u32) -> Self {
        Self {
            host,
            life,
            phase: EndPhase::Opening,
            inbox: VecDeque::new(),
            reader: None,
            writer: None,
            in_flight_bytes: 0,
            last_arrival: 0,
            held: VecDeque::new(),
            last_heard: 0,
            pinged_at: None,
        }
    }

    fn end(&mut self) -> [Option<Waker>; 2] {
        self.phase = EndPhase::Ended;
        [self.reader.take(), self.writer.take()]
    }
}

impl Connections {
    /// Adds a connection that is being opened.
    pub(super) fn add(&mut self, from: HostId, life: u32, to: HostId) -> ConnectionId {
        self.opened += 1;
        let id = ConnectionId(self.opened);
        let ends = [Endpoint::new(from, life), Endpoint::new(to, 0)];
        self.open.insert(id, Connection { ends });
        id
    }

    pub(super) fn get(&mut self, id: ConnectionId) -> Option<&mut Connection> {
        self.open.get_mut(&id)
    }
}

impl Connection {
    pub(super) fn end(&mut self, side: Side) -> &mut Endpoint {
        &mut self.ends[side as usize]
    }

    fn hosts(&self, from: Side) -> (HostId, HostId) {
        (
            self.ends[from as usize].host,
            self.ends[from.other() as usize].host,
        )
    }
}

impl Shared {
    pub(crate) fn segment_arrives(
        self: &Arc<Self>,
        id: ConnectionId,
        toward: Side,
        segment: Segment,
    ) {
        let now = self.now();
        let mut state = self.state();
        let wakers = match state.admit(now, id, toward, &segment) {
            Admitted::Lost => return,
            Admitted::Accepted(server) => {
                let listener = state.host(server).listener.clone();
                drop(state);
                if let Some(listener) = listener {
                    let served = listener(self.duplex(id, Side::Server));
                    self.spawn(server, false, served);
                }
                return;
            }
            Admitted::Later(at) => {
                let event = Event::Segment {
                    connection: id,
                    toward,
                    segment,
                };
                state.events.push(at, event);
                return;
            }
            Admitted::Taken => state.take(now, id, toward, segment),
        };
        drop(state);
        wakers.into_iter().flatten().for_each(Waker::wake);
    }

    pub(crate) fn keepalive_due(&self, id: ConnectionId, side: Side) {
        let now = self.now();
        let mut state = self.state();
        let Some(connection) = state.connections.get(id) else {
            return;
        };
        let end = connection.end(side);
        let (host, life) = (end.host, end.life);
        let (phase, pinged_at, heard) = (end.phase, end.pinged_at, end.last_heard);
        let host = state.host(host);
        if phase != EndPhase::Open || host.life != life || !host.is_running() {
            return;
        }
        if let Some(until) = host.paused_until {
            state.watch(until + MILLI, id, side);
            return;
        }
        let keepalive = side.keepalive();
        match pinged_at {
            Some(at) if now >= at + keepalive => {
                let wakers = state.end(now, id, side);
                drop(state);
                wakers.into_iter().flatten().for_each(Waker::wake);
            }
            Some(at) => state.watch(at + keepalive, id, side),
            None if now < heard + keepalive => state.watch(heard + keepalive, id, side),
            None => {
                state.send(now, id, side, Segment::Ping);
                if let Some(connection) = state.connections.get(id) {
                    connection.end(side).pinged_at = Some(now);
                }
                state.watch(now + keepalive, id, side);
            }
        }
    }

    /// Resets every connection between two hosts. Segments in flight are lost, and both ends learn of the reset at
    /// once.
    fn reset(&self, one: HostId, other: HostId) {
        let mut wakers = Vec::new();
        self.state().connections.open.retain(|_, connection| {
            let (from, to) = connection.hosts(Side::Client);
            let is_between = (from, to) == (one, other) || (from, to) == (other, one);
            if is_between {
                wakers.extend(connection.ends.iter_mut().flat_map(Endpoint::end));
            }
            !is_between
        });
        wakers.into_iter().flatten().for_each(Waker::wake);
    }

    /// Retransmits segments that were delayed by cuts that have ended.
    pub(crate) fn release_held(&self) {
        let now = self.now();
        let mut state = self.state();
        let State {
            connections,
            network,
            events,
            rng,
            ..
        } = &mut *state;
        for (id, connection) in &mut connections.open {
            for side in [Side::Client, Side::Server] {
                let (from, to) = connection.hosts(side);
                let path = network.path(from, to);
                if path.cut {
                    continue;
                }
                let end = connection.end(side);
                if end.held.is_empty() {
                    continue;
                }
                let again = now + Network::retransmission(rng);
                while let Some(segment) = end.held.pop_front() {
                    let at = again + path.segment(rng);
                    schedule(events, end, *id, side, at, segment);
                }
            }
        }
    }
}

impl World {
    /// Resets every connection between two hosts. Their network path still works.
    pub fn reset(&self, one: HostId, other: HostId) {
        self.note(|| format!("connections between {one:?} and {other:?} are reset"));
        self.shared.reset(one, other);
    }
}

/// What the receiving machine does with a segment.
enum Admitted {
    /// No process takes the segment, so it is lost or rejected.
    Lost,
    /// The process is paused, so a ping or pong is delivered again at this time.
    Later(Nanos),
    /// The segment opens a new connection to this host.
    Accepted(HostId),
    /// The receiving end processes the segment.
    Taken,
}

impl State {
    /// Decides what the receiving machine does with a segment. Opens or closes the receiving end if necessary.
    fn admit(&mut self, now: Nanos, id: ConnectionId, toward: Side, segment: &Segment) -> Admitted {
        let Some(connection) = self.connections.get(id) else {
            return Admitted::Lost;
        };
        let end = connection.end(toward);
        let (place, life, phase) = (end.host, end.life, end.phase);
        let host = self.host(place);
        let is_end = matches!(segment, Segment::End);
        match host.host_state {
            HostState::Gone => {
                if let Some(connection) = self.connections.get(id) {
                    connection.end(toward).phase = EndPhase::Ended;
                }
                self.forget_if_over(id);
                return Admitted::Lost;
            }
            HostState::Ended => {
                self.refuse(now, id, toward, is_end);
                return Admitted::Lost;
            }
            HostState::Running => {}
        }
        if matches!(segment, Segment::Open) {
            let life = host.life;
            if phase != EndPhase::Opening || host.listener.is_none() {
                self.refuse(now, id, toward, is_end);
                return Admitted::Lost;
            }
            if let Some(connection) = self.connections.get(id) {
                let end = connection.end(toward);
                (end.life, end.phase, end.last_heard) = (life, EndPhase::Open, now);
            }
            self.send(now, id, toward, Segment::Accepted);
            self.watch(now + toward.keepalive(), id, toward);
            return Admitted::Accepted(place);
        }
        if host.life != life || phase == EndPhase::Ended {
            self.refuse(now, id, toward, is_end);
            return Admitted::Lost;
        }
        match (segment, host.paused_until) {
            (Segment::Ping | Segment::Pong, Some(until)) => Admitted::Later(until),
            _ => Admitted::Taken,
        }
    }

    /// The receiving end processes a segment. Returns the tasks to wake.
    fn take(
        &mut self,
        now: Nanos,
        id: ConnectionId,
        toward: Side,
        segment: Segment,
    ) -> [Option<Waker>; 2] {
        let Some(connection) = self.connections.get(id) else {
            return [None, None];
        };
        let end = connection.end(toward);
        end.last_heard = now;
        match segment {
            Segment::Open => [None, None],
            Segment::Accepted => {
                end.phase = EndPhase::Open;
                let wakers = [end.reader.take(), end.writer.take()];
                self.watch(now + toward.keepalive(), id, toward);
                wakers
            }
            Segment::Bytes(bytes) => {
                end.inbox.push_back(bytes);
                [end.reader.take(), None]
            }
            Segment::Ping => {
                self.send(now, id, toward, Segment::Pong);
                [None, None]
            }
            Segment::Pong => {
                end.pinged_at = None;
                [None, None]
            }
            Segment::End => {
                let wakers = end.end();
                self.forget_if_over(id);
                wakers
            }
        }
    }

    /// Closes one end of a connection, and notifies the opposite end.
    pub(super) fn end(&mut self, now: Nanos, id: ConnectionId, side: Side) -> [Option<Waker>; 2] {
        let Some(connection) = self.connections.get(id) else {
            return [None, None];
        };
        let end = connection.end(side);
        if end.phase == EndPhase::Ended {
            return [None, None];
        }
        let (place, wakers) = (end.host, end.end());
        if self.host(place).host_state != HostState::Gone {
            self.send(now, id, side, Segment::End);
        }
        self.forget_if_over(id);
        wakers
    }

    /// Closes an end at which a segment has arrived although no process holds the end open. Notifies the opposite end,
    /// unless that segment was a [`Segment::End`] (`is_end`).
    fn refuse(&mut self, now: Nanos, id: ConnectionId, side: Side, is_end: bool) {
        if let Some(connection) = self.connections.get(id) {
            connection.end(side).phase = EndPhase::Ended;
        }
        if !is_end {
            self.send(now, id, side, Segment::End);
        }
        self.forget_if_over(id);
    }

    pub(super) fn forget_if_over(&mut self, id: ConnectionId) {
        let over = self.connections.open.get(&id).is_some_and(|connection| {
            let mut ends = connection.ends.iter();
            ends.all(|end| end.phase == EndPhase::Ended && end.inbox.is_empty())
        });
        if over {
            self.connections.open.remove(&id);
        }
    }

    pub(super) fn send(&mut self, now: Nanos, id: ConnectionId, from: Side, segment: Segment) {
        let Self {
            connections,
            network,
            events,
            rng,
            ..
        } = self;
        let Some(connection) = connections.get(id) else {
            return;
        };
        let (source, target) = connection.hosts(from);
        let path = network.path(source, target);
        let end = connection.end(from);
        if path.cut {
            end.held.push_back(segment);
        } else {
            let at = now + path.segment(rng);
            schedule(events, end, id, from, at, segment);
        }
    }

    fn watch(&mut self, at: Nanos, connection: ConnectionId, side: Side) {
        self.events.push(at, Event::Keepalive { connection, side });
    }
}

/// Schedules a segment. Segments from one end arrive in the order in which they were sent.
fn schedule(
    events: &mut Events,
    end: &mut Endpoint,
    connection: ConnectionId,
    from: Side,
    at: Nanos,
    segment: Segment,
) {
    let at = at.max(end.last_arrival + 1);
    end.last_arrival = at;
    let event = Event::Segment {
        connection,
        toward: from.other(),
        segment,
    };
    events.push(at, event);
}
