//! The simulated world: a single thread that processes a heap of events in the order of virtual time.
//!
//! ```text
//! events (heap) ─► dispatch: a timer, a datagram, a segment, a resume ─► wakes tasks ─► tasks run until none is ready
//!      ▲                                                                                   │
//!      └──────────────── sleep, send, connect ◄────────────────────────────────────────────┘
//! ```
//!
//! - `executor`: tasks, which belong to hosts and are dropped when the host crashes
//! - `events`: the event heap and its timers
//! - `trace`: a hash of all events, in order; [`logs`]: the nodes' logs
//! - [`clock`], [`workers`], [`datagrams`], [`streams`]: implementations of the interfaces that nodes use
//! - `connections`: the state machine of [`streams`], which processes `segment`s
//! - `hosts`: whether processes run or are paused, and their clocks; [`network`]: paths between hosts
//!
//! Invariants:
//! - Nothing here depends on the real clock, on threads, or on the iteration order of a hash map.
//! - The seed alone determines the order of tasks that became ready at the same time.
//! - The state's lock is never held while code from outside this module runs, including the drop of futures.

pub mod clock;
mod connections;
pub mod datagrams;
mod events;
mod executor;
mod hosts;
pub mod logs;
pub mod network;
pub(crate) mod request;
mod segment;
pub mod streams;
mod trace;
pub mod workers;

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use rand::{SeedableRng as _, rngs::SmallRng};

pub(crate) use self::network::RETRANSMISSION_MAX;
use clock::{SimClock, SimSleep};
use connections::Connections;
use events::{Event, Events, Timers};
use executor::{ReadyList, Tasks};
use hosts::Host;
use network::Network;
use streams::Listener;
pub use trace::Arrivals;
use trace::Trace;

/// Mixed into the seed of the generator for the task order, so that it differs from the generator for the network.
const ORDER: u64 = 0x6f72_6465_7221_2121;

/// Nanoseconds since the start of the world.
pub type Nanos = u64;

/// A host, by its index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct HostId(pub u16);

/// State of a host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HostState {
    /// The process runs.
    Running,
    /// The process has ended. Its machine refuses connections and resets existing ones.
    Ended,
    /// The machine does not respond at all, as after a power failure.
    Gone,
}

/// Converts a duration to nanoseconds, saturating.
pub fn nanos(duration: Duration) -> Nanos {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// A simulated world. Clones share the same world.
#[derive(Clone)]
pub struct World {
    shared: Arc<Shared>,
}

/// The state of the world. All clones of [`World`], tasks and nodes refer to it.
pub(crate) struct Shared {
    now: AtomicU64,
    ready: Arc<ReadyList>,
    state: Mutex<State>,
}

/// The part of the state that a mutex protects.
pub(crate) struct State {
    events: Events,
    timers: Timers,
    tasks: Tasks,
    hosts: Vec<Host>,
    network: Network,
    connections: Connections,
    trace: Trace,
    rng: SmallRng,
    /// Determines the order of tasks that became ready at the same time. Separate from `rng`, so that the random delays
    /// and losses of the network do not depend on the number of tasks.
    order: SmallRng,
}

impl World {
    /// A world without hosts. `seed` determines all random choices.
    pub fn new(seed: u64) -> Self {
        let state = State {
            events: Events::default(),
            timers: Timers::default(),
            tasks: Tasks::default(),
            hosts: Vec::new(),
            network: Network::default(),
            connections: Connections::default(),
            trace: Trace::new(seed),
            rng: SmallRng::seed_from_u64(seed),
            order: SmallRng::seed_from_u64(seed ^ ORDER),
        };
        Self {
            shared: Arc::new(Shared {
                now: AtomicU64::new(0),
                ready: Arc::default(),
                state: Mutex::new(state),
            }),
        }
    }

    pub fn add_host(&self, address: SocketAddr) -> HostId {
        let mut state = self.shared.state();
        let host = HostId(u16::try_from(state.hosts.len()).unwrap_or(u16::MAX));
        state.hosts.push(Host::new(address));
        state.network.add_host();
        host
    }

    /// *True time*: the virtual time since the start of the world, without the drift and offset of any host's clocks.
    pub fn now(&self) -> Nanos {
        self.shared.now()
    }

    /// Processes all events up to and including `deadline`.
    pub fn run_until(&self, deadline: Nanos) {
        loop {
            self.shared.run_ready();
            let next = {
                let mut state = self.shared.state();
                match state.events.pop_due(deadline) {
                    Some((at, event)) => {
                        self.shared.now.store(at, Ordering::Relaxed);
                        state.trace.event(at, &event);
                        event
                    }
                    None => break,
                }
            };
            self.shared.dispatch(next);
        }
        let now = self.now();
        self.shared.now.store(now.max(deadline), Ordering::Relaxed);
    }

    /// Starts a task on a host. It ends when the process on the host ends, at the latest.
    pub fn spawn(&self, host: HostId, task: impl Future<Output = ()> + Send + 'static) {
        self.shared.spawn(host, false, Box::pin(task));
    }

    /// Completes at a given true time.
    pub fn sleep_until(&self, deadline: Nanos) -> SimSleep {
        SimSleep::new(Arc::clone(&self.shared), deadline)
    }

    /// Completes after `duration` of true time.
    pub fn sleep(&self, duration: Duration) -> SimSleep {
        self.sleep_until(self.now().saturating_add(nanos(duration)))
    }

    pub fn clock(&self, host: HostId) -> SimClock {
        let state = self.shared.state();
        let clock = Arc::clone(&state.host(host).clock);
        SimClock::new(Arc::clone(&self.shared), clock)
    }

    /// Reads or changes the network.
    pub fn network<R>(&self, look: impl FnOnce(&mut Network) -> R) -> R {
        let (result, is_healed) = {
            let mut state = self.shared.state();
            let result = look(&mut state.network);
            (result, std::mem::take(&mut state.network.healed))
        };
        if is_healed {
            self.shared.release_held();
        }
        result
    }

    /// Accepts connections to a host until its process ends.
    pub fn listen(&self, host: HostId, listener: Listener) {
        self.shared.state().host_mut(host).listener = Some(listener);
    }

    /// A hash of all events so far.
    pub fn trace_hash(&self) -> u64 {
        self.shared.state().trace.hash()
    }

    pub fn events(&self) -> u64 {
        self.shared.state().trace.events()
    }

    pub fn arrivals(&self) -> Arrivals {
        self.shared.state().trace.arrivals()
    }

    /// Prints all further events.
    pub fn print_events(&self) {
        self.shared.state().trace.print();
    }

    /// Adds an event of the simulation itself to the trace, such as a fault.
    pub fn note(&self, what: impl FnOnce() -> String) {
        let now = self.now();
        self.shared.state().trace.note(now, what());
    }

    /// Like [`World::note`], but hashes `words` instead of the text. `what` is only called if events are printed.
    pub fn note_words(&self, words: &[u64], what: impl FnOnce() -> String) {
        let now = self.now();
        self.shared.state().trace.note_words(now, words, what);
    }

    pub fn tasks(&self, host: HostId) -> usize {
        self.shared.state().tasks.count(host)
    }
}

impl Shared {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn now(&self) -> Nanos {
        self.now.load(Ordering::Relaxed)
    }

    fn dispatch(self: &Arc<Self>, event: Event) {
        match event {
            Event::Timer { slot, generation } => {
                let waker = self.state().timers.fire(slot, generation);
                if let Some(waker) = waker {
                    waker.wake();
                }
            }
            Event::Resume { host } => self.resume(host),
            Event::Datagram { to, from, bytes } => self.datagram_arrives(to, from, bytes),
            Event::Segment {
                connection,
                toward,
                segment,
            } => self.segment_arrives(connection, toward, segment),
            Event::Keepalive { connection, side } => self.keepalive_due(connection, side),
        }
    }
}

impl State {
    pub(crate) fn host(&self, host: HostId) -> &Host {
        &self.hosts[usize::from(host.0)]
    }

    pub(crate) fn host_mut(&mut self, host: HostId) -> &mut Host {
        &mut self.hosts[usize::from(host.0)]
    }
}
