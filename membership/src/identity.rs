//! Node ids, boot ids, and the identity of a node in gossip. In SWIM, an identity that was declared down stays down. If
//! a running node learns that it was declared down, it therefore *renews* its identity: it raises the field `bump`, and
//! rejoins with the new identity.
//!
//! Invariants:
//! - Identities with the same address have a strict total order, so all nodes agree which identity is newer. The order
//!   compares the `bump` first, which is the start time of the process and rises with each renewal.
//! - `renew` always returns a higher identity with the same boot id.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// Identifies a node by the hash of its name. Stable across restarts. The rendezvous scores that assign slots to nodes
/// are computed from it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(pub u64);

impl NodeId {
    /// Hashes a node name with XXH3 and seed 0.
    #[must_use]
    pub fn of_name(name: &str) -> Self {
        Self(xxh3_64(name.as_bytes()))
    }
}

/// A random number that a node chooses when it starts without data, and when it discards its data. Another boot id thus
/// means that the node has lost its earlier data. A higher boot id is not newer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BootId(pub u64);

/// The identity of a node in gossip. It is kept small: about 45 bytes with IPv4, and below 60 with IPv6.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NodeIdentity {
    /// UDP address for gossip. A node's member table keeps one identity per address: the identity with the higher bump.
    pub addr: SocketAddr,
    /// Node id, stable across restarts.
    pub node_id: NodeId,
    /// Unix time of the process start in milliseconds, raised by every renewal. Of two identities with the same
    /// address, the one with the higher bump wins. The other fields only break ties.
    pub bump: u64,
    /// Number of renewals since the process started. The next renewal raises `bump` by 2^`renews` milliseconds.
    pub renews: u8,
    /// Boot id. It is random, so a higher one is not newer.
    pub boot_id: BootId,
    /// TCP port for links between nodes, on the same host as `addr`.
    pub peer_port: u16,
    /// Oldest supported protocol version.
    pub protocol_min: u8,
    /// Newest supported protocol version.
    pub protocol_max: u8,
}

/// How far in the future a bump may be, in milliseconds. Identities with a later bump are rejected.
///
/// Otherwise an attacker could gossip an identity with the highest possible bump, which the real node at that address
/// could never outrank.
pub const BUMP_AHEAD_MILLIS_MAX: u64 = 7 * 24 * 3600 * 1000;

/// Limits the step of a renewal: the bump rises by at most 2 to the power of this number, in milliseconds.
const RENEW_SHIFT_MAX: u8 = 40;
/// Prefix of IPv4-mapped IPv6 addresses (RFC 4291, section 2.5.5.2). `AddrKey` adds it to IPv4 addresses, so that they
/// cannot collide with other IPv6 addresses.
const IPV4_MAPPED: u128 = 0xffff_0000_0000;

impl NodeIdentity {
    /// An identity whose peer port equals its gossip port, with protocol version 1.
    #[must_use]
    pub const fn new(addr: SocketAddr, node_id: NodeId, boot_id: BootId, bump: u64) -> Self {
        Self {
            addr,
            node_id,
            bump,
            renews: 0,
            boot_id,
            peer_port: addr.port(),
            protocol_min: 1,
            protocol_max: 1,
        }
    }

    /// This identity with a canonical address: IPv4-mapped addresses become IPv4, and flow information and scope are
    /// removed.
    #[must_use]
    pub fn canonical(self) -> Self {
        Self {
            addr: canonical_addr(self.addr),
            ..self
        }
    }

    /// TCP address for links between nodes.
    #[must_use]
    pub const fn peer_addr(&self) -> SocketAddr {
        SocketAddr::new(self.addr.ip(), self.peer_port)
    }

    /// Placeholder for a node of which only the address is known, such as a seed. The SWIM library foca needs an
    /// identity as the destination of a request to join.
    #[must_use]
    pub(crate) const fn unknown_at(addr: SocketAddr) -> Self {
        Self {
            addr,
            node_id: NodeId(0),
            bump: 0,
            renews: 0,
            boot_id: BootId(0),
            peer_port: 0,
            protocol_min: 0,
            protocol_max: 0,
        }
    }

    /// Whether the address is a valid destination for datagrams.
    #[must_use]
    pub(crate) fn is_reachable(&self) -> bool {
        let ip = self.addr.ip();
        self.addr.port() != 0 && !ip.is_unspecified() && !ip.is_multicast()
    }

    /// Whether both nodes support a common protocol version.
    #[must_use]
    pub(crate) const fn supports(&self, protocol_min: u8, protocol_max: u8) -> bool {
        self.protocol_min <= self.protocol_max
            && self.protocol_min <= protocol_max
            && protocol_min <= self.protocol_max
    }

    /// Whether this identity replaces `other` in the member table if both have the same address. Of two different
    /// identities, exactly one outranks the other.
    #[must_use]
    pub(crate) fn outranks(&self, other: &Self) -> bool {
        self.rank() > other.rank()
    }

    const fn rank(&self) -> (u64, u64, u64, u8, (u16, u8, u8)) {
        let rest = (self.peer_port, self.protocol_min, self.protocol_max);
        (self.bump, self.node_id.0, self.boot_id.0, self.renews, rest)
    }
}

/// An address in a form that is cheap to compare, because foca finds members by linear search. Two keys are equal if
/// their canonical addresses are equal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct AddrKey {
    low: u64,
    high: u64,
    port: u16,
}

impl AddrKey {
    fn of(addr: SocketAddr) -> Self {
        let ip = match addr.ip() {
            IpAddr::V4(ip) => u128::from(u32::from(ip)) | IPV4_MAPPED,
            IpAddr::V6(ip) => u128::from(ip),
        };
        Self {
            low: ip as u64,
            high: (ip >> 64) as u64,
            port: addr.port(),
        }
    }
}

impl foca::Identity for NodeIdentity {
    type Addr = AddrKey;

    /// Raises the bump by a step that doubles with every renewal. If the clock was set back by an hour before a
    /// restart, the node thus exceeds its earlier bump after about 22 renewals instead of millions.
    fn renew(&self) -> Option<Self> {
        let step = 1_u64 << self.renews.min(RENEW_SHIFT_MAX);
        Some(Self {
            bump: self.bump.saturating_add(step),
            renews: self.renews.saturating_add(1),
            ..*self
        })
    }

    fn addr(&self) -> AddrKey {
        AddrKey::of(self.addr)
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.outranks(adversary)
    }
}

impl fmt::Debug for NodeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            addr,
            node_id,
            bump,
            renews,
            boot_id,
            ..
        } = self;
        write!(f, "{node_id}@{addr}/bump {bump}+{renews}/boot {boot_id}")
    }
}

/// Converts an IPv4-mapped address to IPv4, and removes IPv6 flow information and scope. The gossip encoding omits flow
/// information and scope, so an address that had them would differ between this node and other nodes.
pub(crate) fn canonical_addr(addr: SocketAddr) -> SocketAddr {
    let ip: IpAddr = addr.ip().to_canonical();
    SocketAddr::new(ip, addr.port())
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for BootId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Display for BootId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use foca::Identity;
    use proptest::prelude::*;

    use super::*;

    fn identity(bump: u64, renews: u8, node: u64, boot: u64) -> NodeIdentity {
        let addr = ([10, 0, 0, 1], 7946).into();
        NodeIdentity {
            renews,
            ..NodeIdentity::new(addr, NodeId(node), BootId(boot), bump)
        }
    }

    #[test]
    fn twenty_two_renewals_make_up_for_one_hour() {
        let start = identity(1_000_000_000, 0, 1, 1);
        let target = start.bump + 3_600_000;
        let mut now = start;
        let mut renewals = 0;
        while now.bump <= target {
            now = now.renew().unwrap();
            renewals += 1;
        }
        assert_eq!(renewals, 22);
        assert_eq!(now.boot_id, start.boot_id);
    }

    #[test]
    fn canonical_addresses_have_neither_scope_nor_mapped_form() {
        let mapped: SocketAddr = "[::ffff:10.1.2.3]:9".parse().unwrap();
        assert_eq!(canonical_addr(mapped), "10.1.2.3:9".parse().unwrap());
        let scoped = SocketAddr::V6(std::net::SocketAddrV6::new(
            "fe80::1".parse().unwrap(),
            9,
            7,
            3,
        ));
        assert_eq!(canonical_addr(scoped), "[fe80::1]:9".parse().unwrap());
    }

    proptest! {
        #[test]
        fn a_renewed_identity_wins_and_keeps_its_boot(bump in 0..u64::MAX / 2, renews in any::<u8>(), boot in any::<u64>()) {
            let old = identity(bump, renews, 7, boot);
            let new = old.renew().unwrap();
            prop_assert!(new.win_addr_conflict(&old));
            prop_assert!(!old.win_addr_conflict(&new));
            prop_assert_eq!(new.boot_id, old.boot_id);
        }

        #[test]
        fn of_two_unequal_identities_exactly_one_wins(
            a in (0..3_u64, 0..3_u8, 0..3_u64, 0..3_u64), b in (0..3_u64, 0..3_u8, 0..3_u64, 0..3_u64),
        ) {
            let (a, b) = (identity(a.0, a.1, a.2, a.3), identity(b.0, b.1, b.2, b.3));
            prop_assert_eq!(a.win_addr_conflict(&b) ^ b.win_addr_conflict(&a), a != b);
        }
    }
}
