//! Hosts: machines that run one node process each. A *life* of a host lasts from the start of its process to its end.

use std::{collections::VecDeque, net::SocketAddr, sync::Arc, task::Waker, time::Duration};

use bytes::Bytes;

use super::{
    HostId, HostState, Nanos, World, clock::HostClock, events::Event, executor::TaskId, nanos,
    streams::Listener,
};

/// Maximum number of datagrams in a socket's buffer. Further ones are dropped, as in a kernel.
const SOCKET_DATAGRAMS_MAX: usize = 512;

pub(crate) struct Host {
    pub(crate) address: SocketAddr,
    pub(crate) host_state: HostState,
    /// Incremented with every start of the process.
    pub(crate) life: u32,
    pub(crate) paused_until: Option<Nanos>,
    /// Tasks that were woken while the process was paused.
    pub(crate) deferred: Vec<TaskId>,
    pub(crate) clock: Arc<HostClock>,
    pub(crate) listener: Option<Listener>,
    pub(crate) datagrams: VecDeque<(SocketAddr, Bytes)>,
    pub(crate) datagram_reader: Option<Waker>,
}

impl Host {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self {
            address,
            host_state: HostState::Ended,
            life: 0,
            paused_until: None,
            deferred: Vec::new(),
            clock: Arc::default(),
            listener: None,
            datagrams: VecDeque::new(),
            datagram_reader: None,
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.host_state == HostState::Running
    }

    /// Resumes the process if the pause has ended.
    pub(crate) fn resume(&mut self, now: Nanos) -> Vec<TaskId> {
        if self.paused_until.is_none_or(|until| until > now) {
            return Vec::new();
        }
        self.paused_until = None;
        std::mem::take(&mut self.deferred)
    }

    pub(crate) fn take_datagram(&mut self, from: SocketAddr, bytes: Bytes) -> Option<Waker> {
        if !self.is_running() || self.datagrams.len() >= SOCKET_DATAGRAMS_MAX {
            return None;
        }
        self.datagrams.push_back((from, bytes));
        self.datagram_reader.take()
    }
}

impl World {
    /// Starts a process on a host that runs none.
    pub fn switch_on(&self, host: HostId) {
        let now = self.now();
        let mut state = self.shared.state();
        let host = state.host_mut(host);
        host.host_state = HostState::Running;
        host.life += 1;
        host.clock.restart(now);
        host.paused_until = None;
    }

    /// Ends the process on a host without a graceful shutdown, and drops its tasks. If `host_state` is
    /// [`HostState::Ended`], the machine then resets the connections of the process.
    pub fn crash(&self, host: HostId, host_state: HostState) {
        {
            let mut state = self.shared.state();
            let host = state.host_mut(host);
            host.host_state = host_state;
            host.paused_until = None;
            host.deferred.clear();
            host.datagrams.clear();
            host.datagram_reader = None;
            host.listener = None;
        }
        self.shared.end_tasks(host, false);
    }

    /// Pauses the process on a host. Its clocks continue.
    pub fn pause(&self, host: HostId, duration: Duration) {
        let until = self.now() + nanos(duration);
        let mut state = self.shared.state();
        state.host_mut(host).paused_until = Some(until);
        state.events.push(until, Event::Resume { host });
    }

    pub fn is_paused(&self, host: HostId) -> bool {
        self.shared.state().host(host).paused_until.is_some()
    }

    /// Number of times that a process was started on a host.
    pub fn life(&self, host: HostId) -> u32 {
        self.shared.state().host(host).life
    }
}
