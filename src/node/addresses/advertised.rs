//! Determines the address that other nodes and clients connect to.
//!
//! It must be on the network through which this node reaches its seeds. The default route can lead to another network,
//! such as the internet or a network of containers.

mod network;

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use shard_cache_membership::{resolver::Resolver, seed_lookups::SeedLookup};
use tokio::sync::watch;

use super::{AddressError, Addresses};
use crate::{
    clock::Clock,
    config::{Advertise, Config},
};
use network::{Network, SeedRoute};

/// Longest wait for the name resolution of the seeds. It takes this long only if the name servers do not respond.
const SEEDS_WAIT: Duration = Duration::from_secs(20);
/// After one seed has resolved to this machine, the node waits at most this long for the names of the other seeds to
/// resolve.
const OTHER_SEEDS_WAIT: Duration = Duration::from_secs(1);
/// Interval at which a running node checks the networks of this machine.
const NETWORK_INTERVAL: Duration = Duration::from_secs(5);

/// The address that other nodes and clients connect to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Advertised {
    pub peer: SocketAddr,
    /// Host of the client ports. IPv6 addresses have brackets.
    pub host: String,
}

impl Advertised {
    /// Determines the address: `server.advertise` if it is set, or else the address that the node is bound to. If the
    /// node is bound to a wildcard address, it advertises the address from which it reaches its seeds, or a loopback
    /// address if this machine has no network.
    pub(in crate::node) async fn of(
        config: &Config,
        addresses: Addresses,
        resolver: &dyn Resolver,
        clock: &dyn Clock,
    ) -> Result<Self, AddressError> {
        let search = Search {
            bound: addresses.peer.ip(),
            seeds: &config.cluster.seeds,
            network: Network::of_this_machine(),
            resolver,
            clock,
        };
        if let Some(advertise) = &config.server.advertise {
            let port = advertise.port.unwrap_or(addresses.peer.port());
            let found = resolve(advertise, port, resolver).await?;
            return search.configured(advertise, &found).await;
        }
        let ip = search.unconfigured().await.unwrap_or_else(|| {
            tracing::warn!(
                "this machine has no network: other machines cannot reach this node until you restart it with a network, or \
                 with server.advertise"
            );
            Ipv4Addr::LOCALHOST.into()
        });
        Ok(Self {
            peer: SocketAddr::new(ip, addresses.peer.port()),
            host: host_text(&ip.to_string()),
        })
    }

    /// Whether connections to the advertised address certainly reach this node: the IP address belongs to this machine,
    /// and the port is the one that the node has bound. Behind NAT this cannot be determined, and the result is
    /// `false`.
    pub(in crate::node) fn is_bound(&self, addresses: Addresses) -> bool {
        let is_local = || UdpSocket::bind((self.peer.ip(), 0)).is_ok();
        self.peer.port() == addresses.peer.port() && is_local()
    }
}

/// Logs a warning if other nodes probably cannot reach this node. This happens in two cases. In the first, the node is
/// bound to a loopback address, but a seed is on another machine. In the second, the node reaches no seed from the
/// advertised address, but reaches one from another address. A typical cause is that the names of the seeds could not
/// be resolved before the address was chosen. Only a restart changes the advertised address.
///
/// Completes after a warning, or when the membership protocol stops.
pub(in crate::node) async fn compare_with_seeds(
    advertised: IpAddr,
    bound: IpAddr,
    mut seeds: watch::Receiver<Vec<SeedLookup>>,
    clock: Arc<dyn Clock>,
) {
    loop {
        let addresses: Vec<_> = seeds
            .borrow_and_update()
            .iter()
            .flat_map(|lookup| lookup.addresses.clone())
            .collect();
        let network = Network::of_this_machine();
        if let Some(warning) = network_warning(&network, advertised, bound, &addresses) {
            tracing::warn!("{warning}");
            return;
        }
        tokio::select! {
            biased;
            changed = seeds.changed() => if changed.is_err() { return },
            // The network may become available after the start of the node.
            () = clock.sleep(NETWORK_INTERVAL) => {}
        }
    }
}

fn network_warning(
    network: &Network,
    advertised: IpAddr,
    bound: IpAddr,
    seeds: &[SocketAddr],
) -> Option<String> {
    if bound.is_loopback() {
        // Datagrams from a loopback address do not leave the machine, whatever address is advertised.
        let (seed, from) = network.other_address(bound, bound, seeds)?;
        return Some(format!(
            "this node cannot join through the seed {seed}, which is on another machine, because server.bind is {bound}: set \
             server.bind to {from}, or to 0.0.0.0 for all addresses"
        ));
    }
    let (seed, from) = network.other_address(advertised, bound, seeds)?;
    Some(format!(
        "this node reaches the seed {seed} from {from}, but advertises {advertised}: if other nodes cannot connect to \
         {advertised}, restart this node, or set server.advertise"
    ))
}

fn host_text(host: &str) -> String {
    if host.contains(':') {
        format!("[{host}]")
    } else {
        host.to_owned()
    }
}

async fn resolve(
    advertise: &Advertise,
    port: u16,
    resolver: &dyn Resolver,
) -> Result<Vec<SocketAddr>, AddressError> {
    if let Ok(ip) = advertise.host.parse() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let name = format!("{}:{port}", advertise.host);
    let found = resolver.resolve(&name).await;
    found.map_err(|error| no_address(advertise, &error.to_string()))
}

fn no_address(advertise: &Advertise, reason: &str) -> AddressError {
    AddressError::Advertise {
        advertise: advertise.to_string(),
        reason: reason.to_owned(),
    }
}

/// Inputs for choosing the address.
struct Search<'a> {
    /// Bound address of gossip and peer links.
    bound: IpAddr,
    seeds: &'a [String],
    network: Network,
    resolver: &'a dyn Resolver,
    clock: &'a dyn Clock,
}

impl Search<'_> {
    /// Chooses the address if `server.advertise` is set. `found` has the addresses to which its host resolves.
    ///
    /// The host may resolve to a loopback address, because Debian's installer assigns one to the machine's own name in
    /// /etc/hosts. This function replaces a loopback address by an address that other machines can reach, unless the
    /// node serves only this machine. Examples are a node that is bound to that loopback address, and one that
    /// advertises `localhost` and has only loopback seeds.
    async fn configured(
        &self,
        advertise: &Advertise,
        found: &[SocketAddr],
    ) -> Result<Advertised, AddressError> {
        let is_bound = |address: &SocketAddr| address.ip() == self.bound;
        let is_unambiguous =
            found.iter().any(is_bound) || matches!(found, [only] if !only.ip().is_loopback());
        let is_local_only = is_loopback_name(&advertise.host);
        let from = if is_unambiguous {
            None
        } else if !self.bound.is_unspecified() {
            Some(self.bound)
        } else {
            match self.source_to_seeds().await {
                None if !is_local_only => self.network.default_address(self.bound),
                from => from,
            }
        };
        let nearest = nearest(found, self.bound, from);
        let mut peer = nearest.ok_or_else(|| no_address(advertise, "no address"))?;
        let mut host = host_text(&advertise.host);
        if peer.ip().is_loopback()
            && let Some(from) = from.filter(|from| *from != peer.ip())
        {
            tracing::warn!(
                "server.advertise {advertise} resolves to the loopback address {} on this machine, which other nodes cannot \
                 reach: advertising {from} instead",
                peer.ip()
            );
            peer.set_ip(from);
            if is_local_only {
                host = host_text(&from.to_string());
            }
        }
        Ok(Advertised { peer, host })
    }

    /// Chooses the address if `server.advertise` is not set. `None` if this machine has no network.
    async fn unconfigured(&self) -> Option<IpAddr> {
        if !self.bound.is_unspecified() {
            return Some(self.bound);
        }
        let mut usable = self.network.usable(self.bound);
        if let (Some(only), None) = (usable.next(), usable.next()) {
            return Some(only.ip);
        }
        let from = self.source_to_seeds().await;
        from.or_else(|| self.network.default_address(self.bound))
    }

    /// The address of this machine on the network of its seeds: the source address of packets to the first seed that is
    /// found on another machine. If the only seed found is this machine, returns the address at which other nodes reach
    /// this machine. `None` if all seeds are unreachable or have loopback addresses, or if none is resolved in time.
    async fn source_to_seeds(&self) -> Option<IpAddr> {
        self.network.usable(self.bound).next()?;
        let lookups = self.seeds.iter().map(|seed| async move {
            match seed.parse::<SocketAddr>() {
                Ok(address) => vec![address],
                Err(_) => self.resolver.resolve(seed).await.unwrap_or_default(),
            }
        });
        let mut lookups: FuturesUnordered<_> = lookups.collect();
        let mut own = None;
        let mut timeout = self.clock.sleep(SEEDS_WAIT);
        loop {
            let mut found = tokio::select! {
                biased;
                found = lookups.next() => match found {
                    Some(found) => found,
                    None => return own,
                },
                () = &mut timeout => return own,
            };
            found.sort_by_key(SocketAddr::is_ipv6);
            for seed in found {
                match self.network.route(self.bound, seed.ip()) {
                    Some(SeedRoute::Remote(from)) => return Some(from),
                    Some(SeedRoute::Own(ip)) if own.is_none() => {
                        own = Some(ip);
                        timeout = self.clock.sleep(OTHER_SEEDS_WAIT);
                    }
                    Some(SeedRoute::Own(_)) | None => {}
                }
            }
        }
    }
}

/// Whether `host` means the local machine wherever it is resolved, as `localhost` and `127.0.0.1` do.
fn is_loopback_name(host: &str) -> bool {
    let name = host.strip_suffix('.').unwrap_or(host);
    name.eq_ignore_ascii_case("localhost") || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Of the addresses `found` for the configured host, chooses the one at which this node most likely listens. The first
/// choice is `bound`, the node's bind address. The second is `from`, the address from which the node reaches its seeds.
/// After these, it prefers addresses that are not loopback addresses if `from` is known, and then addresses of the same
/// IP version as `bound`. No address is excluded, because NAT may forward it to the node.
fn nearest(found: &[SocketAddr], bound: IpAddr, from: Option<IpAddr>) -> Option<SocketAddr> {
    let is_all = bound == IpAddr::V6(Ipv6Addr::UNSPECIFIED);
    let nearest = found.iter().min_by_key(|address| {
        let has_same_version = is_all || address.is_ipv4() == bound.is_ipv4();
        let is_loopback = from.is_some() && address.ip().is_loopback();
        (
            address.ip() != bound,
            Some(address.ip()) != from,
            is_loopback,
            !has_same_version,
        )
    });
    nearest.copied()
}

#[cfg(test)]
mod tests;
