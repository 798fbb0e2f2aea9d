//! Selects the targets of periodic announcements (requests to join): seeds and last-known peers that are neither alive
//! nor suspect at present.
//!
//! This file calls alive and suspect members *active*, regardless of their phase.
//!
//! The announcements reconnect a cluster after a partition, which the SWIM library foca cannot always do. foca stops
//! all timers when a node is alone, so two isolated nodes would never meet again. And if a partition lasts longer than
//! `AgentConfig::down_memory` (how long nodes remember down members), the members on each side forget those on the
//! other side.
//!
//! Invariants:
//! - The announcements never end.
//! - The numbers of seeds and peers are limited.
//! - Each round of announcements has a limited number of targets. Successive rounds rotate over all addresses.
//! - A node is contacted only at its latest address.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use crate::identity::NodeId;

/// Maximum number of seed addresses. Further ones are ignored.
pub const SEEDS_MAX: usize = 256;
/// Maximum number of last-known peers. Above this number, the least recently active peer is removed.
const PEERS_MAX: usize = 512;
/// Maximum number of seeds in one round.
const SEEDS_PER_ROUND_MAX: usize = 16;
/// Maximum number of last-known peers in one round.
const PEERS_PER_ROUND_MAX: usize = 8;

/// Seeds, last-known peers, and the position in each list at which the next round of announcements continues.
#[derive(Default, Debug)]
pub(crate) struct SeedLoop {
    seeds: Vec<SocketAddr>,
    peers: Peers,
    seed_cursor: usize,
    peer_cursor: usize,
}

/// Last-known peers with three indexes, so that updates stay fast when a thousand members join at once.
#[derive(Default, Debug)]
struct Peers {
    by_addr: BTreeMap<SocketAddr, Peer>,
    by_node: BTreeMap<NodeId, SocketAddr>,
    by_activity: BTreeSet<(Duration, SocketAddr)>,
}

#[derive(Clone, Copy, Debug)]
struct Peer {
    node_id: NodeId,
    last_active: Duration,
}

impl SeedLoop {
    /// Replaces the seeds. Returns the addresses that were not seeds before.
    pub(crate) fn set_seeds(&mut self, seeds: &[SocketAddr], own: SocketAddr) -> Vec<SocketAddr> {
        let mut seen = BTreeSet::from([own]);
        let seeds: Vec<_> = seeds
            .iter()
            .copied()
            .filter(|seed| seen.insert(*seed))
            .take(SEEDS_MAX)
            .collect();
        let known = std::mem::replace(&mut self.seeds, seeds);
        self.seeds
            .iter()
            .copied()
            .filter(|seed| !known.contains(seed))
            .collect()
    }

    /// Records that a node is active at `addr`, and at no other address.
    pub(crate) fn observe(&mut self, addr: SocketAddr, node_id: NodeId, now: Duration) {
        self.peers.remove_node(node_id);
        self.peers.remove(addr);
        let last_active = now;
        self.peers.insert(
            addr,
            Peer {
                node_id,
                last_active,
            },
        );
        if self.peers.by_addr.len() > PEERS_MAX
            && let Some((_, oldest)) = self.peers.by_activity.first().copied()
        {
            self.peers.remove(oldest);
        }
    }

    /// Removes a node that has left gracefully.
    pub(crate) fn forget(&mut self, node_id: NodeId) {
        self.peers.remove_node(node_id);
    }

    /// Selects the addresses of the next round.
    pub(crate) fn round(&mut self, is_active: impl Fn(SocketAddr) -> bool) -> Vec<SocketAddr> {
        let seeds: Vec<_> = self
            .seeds
            .iter()
            .copied()
            .filter(|at| !is_active(*at))
            .collect();
        let peers: Vec<_> = (self.peers.by_addr.keys().copied())
            .filter(|at| !is_active(*at) && !seeds.contains(at))
            .collect();
        let mut chosen = rotate(&seeds, &mut self.seed_cursor, SEEDS_PER_ROUND_MAX);
        chosen.extend(rotate(&peers, &mut self.peer_cursor, PEERS_PER_ROUND_MAX));
        chosen
    }
}

impl Peers {
    fn insert(&mut self, addr: SocketAddr, peer: Peer) {
        self.by_addr.insert(addr, peer);
        self.by_node.insert(peer.node_id, addr);
        self.by_activity.insert((peer.last_active, addr));
    }

    fn remove(&mut self, addr: SocketAddr) {
        if let Some(peer) = self.by_addr.remove(&addr) {
            self.by_node.remove(&peer.node_id);
            self.by_activity.remove(&(peer.last_active, addr));
        }
    }

    fn remove_node(&mut self, node_id: NodeId) {
        if let Some(addr) = self.by_node.get(&node_id).copied() {
            self.remove(addr);
        }
    }
}

fn rotate(all: &[SocketAddr], cursor: &mut usize, count_max: usize) -> Vec<SocketAddr> {
    if all.is_empty() {
        return Vec::new();
    }
    let count = count_max.min(all.len());
    let start = *cursor % all.len();
    *cursor = (start + count) % all.len();
    all.iter()
        .copied()
        .cycle()
        .skip(start)
        .take(count)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(index: u16) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 1], index))
    }

    #[test]
    fn every_absent_peer_is_contacted_in_turn() {
        let mut seeds = SeedLoop::default();
        for index in 1..=20 {
            seeds.observe(addr(index), NodeId(u64::from(index)), Duration::ZERO);
        }
        for _ in 0..100 {
            let mut reached = BTreeSet::new();
            for _ in 0..3 {
                let round = seeds.round(|at| at == addr(3));
                assert!(round.len() <= PEERS_PER_ROUND_MAX);
                reached.extend(round);
            }
            assert_eq!(reached.len(), 19);
        }
    }

    #[test]
    fn the_own_address_and_duplicates_are_not_seeds() {
        let mut seeds = SeedLoop::default();
        let new = seeds.set_seeds(&[addr(1), addr(2), addr(2), addr(3)], addr(1));
        assert_eq!(new, [addr(2), addr(3)]);
        assert_eq!(seeds.set_seeds(&[addr(3), addr(4)], addr(1)), [addr(4)]);
        assert_eq!(seeds.round(|_| false), [addr(3), addr(4)]);
        assert!(seeds.round(|_| true).is_empty());
    }

    #[test]
    fn moved_and_departed_peers_are_not_contacted() {
        let mut seeds = SeedLoop::default();
        seeds.observe(addr(1), NodeId(1), Duration::ZERO);
        seeds.observe(addr(2), NodeId(1), Duration::ZERO);
        assert_eq!(seeds.round(|_| false), [addr(2)]);
        seeds.forget(NodeId(1));
        assert!(seeds.round(|_| false).is_empty());
    }

    #[test]
    fn an_address_belongs_to_the_last_node_that_was_active_there() {
        let mut seeds = SeedLoop::default();
        seeds.observe(addr(1), NodeId(1), Duration::ZERO);
        seeds.observe(addr(1), NodeId(2), Duration::ZERO);
        seeds.forget(NodeId(1));
        assert_eq!(seeds.round(|_| false), [addr(1)]);
        seeds.forget(NodeId(2));
        assert!(seeds.round(|_| false).is_empty());
    }

    #[test]
    fn peers_are_limited_and_the_longest_absent_is_removed_first() {
        let mut seeds = SeedLoop::default();
        for index in 0..=PEERS_MAX {
            let port = u16::try_from(index + 1).unwrap();
            seeds.observe(
                addr(port),
                NodeId(index as u64),
                Duration::from_secs(index as u64),
            );
        }
        assert_eq!(seeds.peers.by_addr.len(), PEERS_MAX);
        assert_eq!(seeds.peers.by_node.len(), PEERS_MAX);
        assert_eq!(seeds.peers.by_activity.len(), PEERS_MAX);
        assert!(!seeds.peers.by_addr.contains_key(&addr(1)));
    }
}
