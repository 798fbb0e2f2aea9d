//! A node of [`super::network`]. After each input, the network fetches all outputs: datagrams, due push-pulls, changes
//! of the view, and the deadline.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use shard_cache_membership::agent::{Agent, Input, Now};

/// A node's view of another node has changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Change {
    /// The other node.
    pub of: u16,
    /// Whether the other node is now considered present, that is, alive or suspect.
    pub is_present: bool,
}

/// A production agent, and its outputs so far.
pub struct Peer {
    pub(super) agent: Agent,
    /// Addresses at which the agent suspected a duplicate: another process with its name or address.
    pub(super) duplicates: Vec<SocketAddr>,
    own: u16,
    /// Whether the agent considers each node present.
    present: Vec<bool>,
    /// Number of views that the agent has published.
    views: u64,
}

impl Peer {
    /// `own` is the agent's index in a network of `nodes` nodes.
    pub(super) fn new(agent: Agent, own: u16, nodes: u16) -> Self {
        Self {
            agent,
            duplicates: Vec::new(),
            own,
            present: vec![false; usize::from(nodes)],
            views: 0,
        }
    }

    pub(super) fn receive(&mut self, now: Now, payload: &[u8]) {
        let _ = self.agent.handle(now, Input::Datagram(payload));
    }

    /// Called when the deadline has passed.
    pub(super) fn wake(&mut self, now: Now) {
        let _ = self.agent.handle(now, Input::Time);
    }

    /// Latest time for the next call of `wake`.
    pub(super) fn deadline(&self) -> Option<Duration> {
        self.agent.next_deadline()
    }

    pub(super) fn next_datagram(&mut self) -> Option<(SocketAddr, Vec<u8>)> {
        let datagram = self.agent.next_datagram()?;
        Some((datagram.to, datagram.bytes))
    }

    /// Changes of the node's view since the last call.
    pub(super) fn changes(&mut self) -> Vec<Change> {
        self.duplicates.extend(self.agent.duplicate_due());
        let Some(view) = self.agent.view() else {
            return Vec::new();
        };
        self.views += 1;
        assert_eq!(view.version, self.views, "versions of views rise by one");
        let mut present = vec![false; self.present.len()];
        for member in view.present() {
            let of = index(member.gossip_addr).filter(|of| *of != self.own);
            if let Some(index) = of.and_then(|of| present.get_mut(usize::from(of))) {
                *index = true;
            }
        }
        let former = std::mem::replace(&mut self.present, present);
        let pairs = (0..).zip(former.iter().zip(&self.present));
        pairs
            .filter(|(_, (before, after))| before != after)
            .map(|(of, (_, after))| Change {
                of,
                is_present: *after,
            })
            .collect()
    }

    /// The node with which a push-pull (an exchange of complete member lists) is due now, if any.
    pub(super) fn exchange_due(&mut self) -> Option<SocketAddr> {
        self.agent.push_pull_due()
    }

    pub(super) fn export_state(&self) -> Vec<u8> {
        self.agent.export_state()
    }

    /// Merges the complete member list of another node.
    pub(super) fn merge_state(&mut self, now: Now, bytes: &[u8]) {
        let merged = self.agent.handle(now, Input::MergeState(bytes));
        merged.expect("an exported state can be merged");
    }
}

/// The address of a node.
pub fn addr(index: u16) -> SocketAddr {
    let [high, low] = index.to_be_bytes();
    SocketAddr::from(([10, 0, high, low], 7946))
}

/// The node with this address.
pub fn index(addr: SocketAddr) -> Option<u16> {
    match addr.ip() {
        IpAddr::V4(ip) => {
            let [_, _, high, low] = ip.octets();
            Some(u16::from_be_bytes([high, low]))
        }
        IpAddr::V6(_) => None,
    }
}
