//! The interface between [`super::network`] and the membership implementations.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use shard_cache_membership::agent::Now;

/// A node's view of another node has changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Change {
    /// The other node.
    pub of: u16,
    /// Whether the other node is now considered present, that is, alive or suspect.
    pub is_present: bool,
}

/// A node's membership as a state machine. After each input, the simulated network fetches all outputs: datagrams, due
/// push-pulls, changes of the view, and the deadline.
pub trait Peer {
    fn receive(&mut self, now: Now, from: SocketAddr, bytes: &[u8]);
    /// Called when the deadline has passed.
    fn wake(&mut self, now: Now);
    /// Latest time for the next call of `wake`.
    fn deadline(&self) -> Option<Duration>;
    /// The next datagram to send.
    fn next_datagram(&mut self) -> Option<(SocketAddr, Vec<u8>)>;
    /// Changes of the node's view since the last call.
    fn changes(&mut self) -> Vec<Change>;
    /// The node with which a push-pull (an exchange of complete member lists) is due now, if any.
    fn exchange_due(&mut self) -> Option<SocketAddr> {
        None
    }
    fn export_state(&self) -> Vec<u8> {
        Vec::new()
    }
    /// Merges the complete member list of another node.
    fn merge_state(&mut self, _now: Now, _bytes: &[u8]) {}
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
