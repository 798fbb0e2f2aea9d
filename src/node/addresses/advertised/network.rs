//! The addresses of this machine, and the source addresses of packets to other machines.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use shard_cache_membership::resolver::interfaces::{self, LocalAddress};

/// Route to a seed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SeedRoute {
    /// The seed is another machine, and packets to it have this source address.
    Remote(IpAddr),
    /// The seed is this machine, which other nodes reach at this address.
    Own(IpAddr),
}

/// The addresses of this machine, and a function that returns the source address of packets to a given destination.
pub(super) struct Network {
    pub(super) addresses: Vec<LocalAddress>,
    pub(super) source: fn(IpAddr) -> Option<IpAddr>,
}

impl Network {
    pub(super) fn of_this_machine() -> Self {
        Self {
            addresses: interfaces::reachable(),
            source,
        }
    }

    /// The addresses of this machine that the wildcard address `bound` includes: only IPv4 addresses for `0.0.0.0`, and
    /// all addresses for `::`.
    pub(super) fn usable(&self, bound: IpAddr) -> impl Iterator<Item = LocalAddress> {
        let addresses = self.addresses.iter().copied();
        addresses.filter(move |local| bound.is_ipv6() || local.ip.is_ipv4())
    }

    /// Route to a seed. `None` if the seed has a loopback address, or is unreachable from the addresses at which the
    /// node listens.
    pub(super) fn route(&self, bound: IpAddr, seed: IpAddr) -> Option<SeedRoute> {
        if seed.is_loopback() || (bound.is_ipv4() && seed.is_ipv6()) {
            return None;
        }
        let from = (self.source)(seed)?;
        if from != seed {
            let is_usable = self.usable(bound).any(|local| local.ip == from);
            return is_usable.then_some(SeedRoute::Remote(from));
        }
        // The seed is an address of this machine, but it may be a virtual address that an orchestrator assigns to all
        // nodes of a service. A virtual address has a prefix of 32 or 128 bits, and does not identify this node. In
        // that case, the node uses its address on the larger network that contains the virtual address.
        let is_shared = |local: &LocalAddress| local.shares_network_with(seed) && local.ip != seed;
        let is_in_network = |local: &LocalAddress| {
            local.ip == seed && local.prefix_bits < if seed.is_ipv4() { 32 } else { 128 }
        };
        let own = match self.usable(bound).any(|local| is_in_network(&local)) {
            true => seed,
            false => self
                .usable(bound)
                .find(is_shared)
                .map_or(seed, |local| local.ip),
        };
        Some(SeedRoute::Own(own))
    }

    /// Finds the first seed on another machine for which this node's source address is not `advertised`. Returns the
    /// seed and that source address. Returns `None` if there is no such seed, or if this node reaches at least one seed
    /// from `advertised`.
    pub(super) fn other_address(
        &self,
        advertised: IpAddr,
        bound: IpAddr,
        seeds: &[SocketAddr],
    ) -> Option<(SocketAddr, IpAddr)> {
        let mut other = None;
        for seed in seeds {
            match self.route(bound, seed.ip()) {
                Some(SeedRoute::Remote(from) | SeedRoute::Own(from)) if from == advertised => {
                    return None;
                }
                Some(SeedRoute::Remote(from)) => other = other.or(Some((*seed, from))),
                Some(SeedRoute::Own(_)) | None => {}
            }
        }
        other
    }

    /// Source address of packets to the internet, or else the first address of this machine. In both cases, IPv4 is
    /// preferred to IPv6.
    pub(super) fn default_address(&self, bound: IpAddr) -> Option<IpAddr> {
        // Addresses from the documentation ranges (RFC 5737 and RFC 3849) stand for any host on the internet.
        let ipv4 = Ipv4Addr::new(192, 0, 2, 1).into();
        let ipv6 = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into();
        let routed = (self.source)(ipv4);
        let routed = routed.or_else(|| bound.is_ipv6().then(|| (self.source)(ipv6))?);
        routed.or_else(|| {
            let usable = self.usable(bound).map(|local| local.ip);
            usable.min_by_key(IpAddr::is_ipv6)
        })
    }
}

/// Source address of packets to an address. Connecting a UDP socket sends no packet.
fn source(to: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = match to {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((to, 9)).ok()?;
    let ip = socket.local_addr().ok()?.ip();
    (!ip.is_unspecified()).then_some(ip)
}
