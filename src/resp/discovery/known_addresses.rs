//! Remembers which addresses each client has got from CLUSTER NODES.
//!
//! Lettuce fails a command that is redirected to an address that its last CLUSTER NODES did not list. It repeats that command at
//! most once per [`REFRESH_INTERVAL`]. Until then, a node serves the keys of a primary that the client does not know.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::nodes::Endpoint;
use crate::clock::Monotonic;

/// Lettuce's default `adaptiveRefreshTriggersTimeout`.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of IP addresses with a recent reply. Further clients are redirected to any address.
const CLIENTS_MAX: usize = 4096;

/// The last reply to CLUSTER NODES for each client IP address. Lettuce sends that command on a separate connection.
#[derive(Default)]
pub(super) struct KnownAddresses(BTreeMap<IpAddr, NodeList>);

struct NodeList {
    /// When the client can ask again.
    expires: Monotonic,
    /// Hashes of the listed addresses.
    addresses: Box<[u64]>,
}

impl KnownAddresses {
    /// Records a reply to CLUSTER NODES.
    pub(super) fn record<'a>(
        &mut self,
        client: IpAddr,
        addresses: impl Iterator<Item = &'a Endpoint>,
        now: Monotonic,
    ) {
        self.0.remove(&client);
        if self.0.len() == CLIENTS_MAX {
            self.0.retain(|_, list| now < list.expires);
        }
        if self.0.len() < CLIENTS_MAX {
            let list = NodeList {
                expires: now + REFRESH_INTERVAL,
                addresses: addresses.map(hash).collect(),
            };
            self.0.insert(client, list);
        }
    }

    /// Whether the client has got a list without this address, and cannot ask again yet.
    pub(super) fn is_unknown(&self, client: IpAddr, address: &Endpoint, now: Monotonic) -> bool {
        let list = self.0.get(&client);
        list.is_some_and(|it| now < it.expires && !it.addresses.contains(&hash(address)))
    }
}

fn hash(address: &Endpoint) -> u64 {
    xxh3_64_with_seed(address.host.as_bytes(), address.port.into())
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const START: Monotonic = Monotonic::from_secs(10);

    fn client(number: usize) -> IpAddr {
        Ipv4Addr::from_bits(number.try_into().unwrap()).into()
    }

    fn address(port: u16) -> Endpoint {
        let host = "n1".to_owned();
        Endpoint { host, port }
    }

    #[test]
    fn an_omitted_address_is_unknown_until_the_client_asks_again_or_could() {
        let (mut known, listed, new) = (KnownAddresses::default(), address(1), address(2));
        known.record(client(1), [&listed].into_iter(), START);
        assert!(known.is_unknown(client(1), &new, START + REFRESH_INTERVAL / 2));
        assert!(!known.is_unknown(client(1), &new, START + REFRESH_INTERVAL));
        assert!(!known.is_unknown(client(1), &listed, START));
        assert!(!known.is_unknown(client(2), &new, START));
        known.record(client(1), [&listed, &new].into_iter(), START);
        assert!(!known.is_unknown(client(1), &new, START));
    }

    #[test]
    fn the_number_of_clients_is_limited_and_expired_ones_make_room() {
        let mut known = KnownAddresses::default();
        for number in 0..=CLIENTS_MAX {
            known.record(client(number), [].into_iter(), START);
        }
        assert_eq!(known.0.len(), CLIENTS_MAX);
        let later = START + REFRESH_INTERVAL;
        known.record(client(CLIENTS_MAX), [].into_iter(), later);
        assert!(known.is_unknown(client(CLIENTS_MAX), &address(1), later));
    }
}
