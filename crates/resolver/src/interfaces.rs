//! Network addresses and names of this machine.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};

use if_addrs::{IfAddr, Interface};

/// An address of a network interface.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LocalAddress {
    /// The address.
    pub ip: IpAddr,
    /// Length of the network prefix, in bits.
    pub prefix_bits: u8,
}

impl LocalAddress {
    /// Whether `other` is in the same network.
    #[must_use]
    pub fn shares_network_with(&self, other: IpAddr) -> bool {
        let is_same = |own: u128, other: u128, bits: u32| {
            let rest = bits.saturating_sub(u32::from(self.prefix_bits));
            own.checked_shr(rest) == other.checked_shr(rest)
        };
        match (self.ip, other) {
            (IpAddr::V4(own), IpAddr::V4(other)) => {
                is_same(own.to_bits().into(), other.to_bits().into(), 32)
            }
            (IpAddr::V6(own), IpAddr::V6(other)) => is_same(own.to_bits(), other.to_bits(), 128),
            (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => false,
        }
    }
}

/// Addresses at which other machines may reach this one: those of active interfaces, except loopback and link-local
/// addresses. Empty without a network.
#[must_use]
pub fn reachable() -> Vec<LocalAddress> {
    let is_candidate = |interface: &Interface| {
        interface.is_oper_up() && !interface.is_loopback() && !interface.is_link_local()
    };
    let local = |interface: Interface| LocalAddress {
        ip: interface.ip(),
        prefix_bits: match &interface.addr {
            IfAddr::V4(address) => address.prefixlen,
            IfAddr::V6(address) => address.prefixlen,
        },
    };
    let all = if_addrs::get_if_addrs().unwrap_or_default();
    all.into_iter().filter(is_candidate).map(local).collect()
}

/// Addresses for the machine's own name. Without a network, these are the loopback addresses.
pub(crate) fn own_addresses() -> Vec<IpAddr> {
    let own: Vec<_> = reachable().into_iter().map(|local| local.ip).collect();
    if own.is_empty() {
        vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]
    } else {
        own
    }
}

/// Whether `lower`, a name in lower case, is the name of this machine, with or without its domain.
pub(crate) fn is_host_name(lower: &str) -> bool {
    let uname = rustix::system::uname();
    let own = uname.nodename().to_string_lossy().to_ascii_lowercase();
    let short = own.split('.').next().unwrap_or_default();
    !lower.is_empty() && (lower == own || lower == short)
}

/// Domain in the name of this machine, if it has one.
pub(crate) fn own_domain() -> Option<String> {
    let uname = rustix::system::uname();
    let own = uname.nodename().to_string_lossy();
    own.split_once('.').map(|(_, domain)| domain.to_owned())
}

/// Parses a literal address. The zone of a link-local address, as in `fe80::1%eth0`, is the name or the number of an
/// interface. The port is 0.
pub(crate) fn literal(text: &str) -> Option<SocketAddr> {
    let Some((ip, zone)) = text.split_once('%') else {
        return Some(SocketAddr::new(text.parse().ok()?, 0));
    };
    let index = zone.parse().ok().or_else(|| index_of(zone))?;
    Some(SocketAddrV6::new(ip.parse().ok()?, 0, 0, index).into())
}

fn index_of(zone: &str) -> Option<u32> {
    let interfaces = if_addrs::get_if_addrs().ok()?;
    interfaces
        .into_iter()
        .find(|interface| interface.name == zone)?
        .index
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_with_the_same_prefix_share_a_network() {
        let shares = |own: &str, prefix_bits, other: &str| {
            let ip = own.parse().unwrap();
            LocalAddress { ip, prefix_bits }.shares_network_with(other.parse().unwrap())
        };
        assert!(shares("10.0.1.7", 24, "10.0.1.200"));
        assert!(!shares("10.0.1.7", 24, "10.0.2.7"));
        assert!(shares("10.0.1.7", 32, "10.0.1.7"));
        assert!(!shares("10.0.1.7", 32, "10.0.1.6"));
        assert!(shares("10.0.1.7", 0, "192.0.2.1"));
        assert!(shares("fd00::7", 64, "fd00::1:0:0:1"));
        assert!(!shares("fd00::7", 64, "fd00:0:0:1::7"));
        assert!(shares("fd00::7", 0, "2001:db8::1"));
        assert!(!shares("10.0.1.7", 0, "fd00::7"));
    }

    #[test]
    fn a_zone_is_a_name_or_a_number() {
        let scope = |text| match literal(text) {
            Some(SocketAddr::V6(address)) => Some(address.scope_id()),
            _ => None,
        };
        assert_eq!(scope("fe80::1"), Some(0));
        assert_eq!(scope("fe80::1%3"), Some(3));
        assert_eq!(scope("::1%lo"), index_of("lo"));
        assert_eq!(literal("fe80::1%no-such-interface"), None);
        assert_eq!(literal("10.0.0.1%3"), None);
        assert_eq!(literal("node1"), None);
    }
}
