use std::{future::ready, io};

use shard_cache_membership::resolver::{Resolution, interfaces::LocalAddress};

use super::*;
use crate::clock::{BoxFuture, Monotonic};

/// A resolver with a fixed table of names. If the table has `late` in place of a name's addresses, the lookup never
/// completes.
struct Names(&'static [(&'static str, &'static [&'static str])]);

impl Resolver for Names {
    fn resolve<'a>(&'a self, name: &'a str) -> Resolution<'a> {
        let (host, port) = name.rsplit_once(':').unwrap();
        let known = self.0.iter().find(|(known, _)| *known == host);
        let Some((_, ips)) = known else {
            return Box::pin(ready(Err(io::Error::other("no such name"))));
        };
        if ips[..] == ["late"] {
            return Box::pin(std::future::pending());
        }
        let at = |ip: &&str| SocketAddr::new(ip.parse().unwrap(), port.parse().unwrap());
        Box::pin(ready(Ok(ips.iter().map(at).collect())))
    }
}

/// A clock whose timeouts expire at once.
struct ExpiredTimeouts;

impl Clock for ExpiredTimeouts {
    fn monotonic(&self) -> Monotonic {
        Duration::ZERO
    }

    fn wall_millis(&self) -> u64 {
        0
    }

    fn sleep(&self, _duration: Duration) -> BoxFuture<()> {
        Box::pin(ready(()))
    }
}

fn local(ip: &str, prefix_bits: u8) -> LocalAddress {
    LocalAddress {
        ip: ip.parse().unwrap(),
        prefix_bits,
    }
}

/// A cloud server with an interface for the internet, which has the default route, and one for a private network.
fn cloud_source(to: IpAddr) -> Option<IpAddr> {
    let text = to.to_string();
    let from = match &*text {
        own @ ("10.0.0.1" | "203.0.113.1" | "fd00::1") => own,
        private if private.starts_with("10.0.0.") => "10.0.0.1",
        private if private.starts_with("fd00::") => "fd00::1",
        _ if to.is_ipv4() => "203.0.113.1",
        _ => return None,
    };
    from.parse().ok()
}

fn cloud() -> Network {
    Network {
        addresses: vec![
            local("203.0.113.1", 24),
            local("10.0.0.1", 24),
            local("fd00::1", 64),
        ],
        source: cloud_source,
    }
}

/// A machine with only the private interface, without a default route.
fn private() -> Network {
    Network {
        addresses: vec![local("10.0.0.1", 24)],
        source: |to| cloud_source(to).filter(|from| from.to_string() == "10.0.0.1"),
    }
}

fn offline() -> Network {
    Network {
        addresses: Vec::new(),
        source: |_| None,
    }
}

const NO_SEEDS: &[&str] = &[];

const NAMES: Names = Names(&[
    ("localhost", &["127.0.0.1", "::1"]),
    ("debian", &["127.0.1.1"]),
    ("both", &["203.0.113.1", "10.0.0.1"]),
    ("nat", &["198.51.100.7"]),
    ("node2", &["10.0.0.2"]),
    ("late", &["late"]),
    ("six", &["fd00::2"]),
]);

async fn search(network: Network, bound: &str, seeds: &[&str], advertise: Option<&str>) -> String {
    let seeds: Vec<_> = seeds.iter().map(|seed| format!("{seed}:7946")).collect();
    let search = Search {
        bound: bound.parse().unwrap(),
        seeds: &seeds,
        network,
        resolver: &NAMES,
        clock: &ExpiredTimeouts,
    };
    let Some(advertise) = advertise else {
        let ip = search.unconfigured().await;
        return ip.map_or_else(|| "none".to_owned(), |ip| ip.to_string());
    };
    let advertise: Advertise = advertise.parse().unwrap();
    let found = resolve(&advertise, 7946, &NAMES).await.unwrap();
    let advertised = search.configured(&advertise, &found).await.unwrap();
    format!("{} {}", advertised.peer.ip(), advertised.host)
}

#[tokio::test]
async fn the_address_is_on_the_network_of_the_seeds() {
    let of = async |bound: &str, seeds: &[&str]| search(cloud(), bound, seeds, None).await;
    let private = "10.0.0.1";
    assert_eq!(of("0.0.0.0", &["10.0.0.2"]).await, private);
    assert_eq!(of("0.0.0.0", &["10.0.0.1", "10.0.0.2"]).await, private);
    assert_eq!(of("0.0.0.0", &["10.0.0.1"]).await, private, "its own seed");
    assert_eq!(of("0.0.0.0", &["late", "unknown", "node2"]).await, private);
    assert_eq!(of("0.0.0.0", &["debian", "node2"]).await, private);
    assert_eq!(of("::", &["six"]).await, "fd00::1");
    assert_eq!(
        of("10.0.0.1", &["198.51.100.7"]).await,
        private,
        "it is bound"
    );

    let default = "203.0.113.1";
    for seeds in [NO_SEEDS, &["198.51.100.7"], &["late"], &["127.0.0.1"]] {
        assert_eq!(of("0.0.0.0", seeds).await, default, "{seeds:?}");
    }
    assert_eq!(of("0.0.0.0", &["six"]).await, default, "it listens on IPv4");
}

#[tokio::test]
async fn neither_a_gateway_nor_a_network_is_required() {
    for seeds in [NO_SEEDS, &["late"], &["node2"]] {
        assert_eq!(search(private(), "0.0.0.0", seeds, None).await, "10.0.0.1");
        assert_eq!(search(offline(), "0.0.0.0", seeds, None).await, "none");
    }
}

#[tokio::test]
async fn an_address_that_all_nodes_of_a_service_share_is_not_advertised() {
    let service = Network {
        addresses: vec![
            local("172.18.0.5", 16),
            local("10.0.1.2", 32),
            local("10.0.1.7", 24),
        ],
        source: Some,
    };
    let advertised = search(service, "0.0.0.0", &["10.0.1.2"], None).await;
    assert_eq!(advertised, "10.0.1.7");
}

#[tokio::test]
async fn no_loopback_address_is_advertised_to_other_machines() {
    let of = async |bound: &str, seeds: &[&str], advertise: &str| {
        search(cloud(), bound, seeds, Some(advertise)).await
    };
    let remote = &["node2"][..];
    assert_eq!(of("0.0.0.0", remote, "debian").await, "10.0.0.1 debian");
    assert_eq!(of("0.0.0.0", &[], "debian").await, "203.0.113.1 debian");
    assert_eq!(
        of("0.0.0.0", remote, "localhost").await,
        "10.0.0.1 10.0.0.1"
    );
    assert_eq!(of("10.0.0.1", &[], "debian").await, "10.0.0.1 debian");
    // A node that only serves this machine.
    assert_eq!(of("0.0.0.0", &[], "localhost").await, "127.0.0.1 localhost");
    let here = &["127.0.0.1", "localhost"][..];
    assert_eq!(
        of("0.0.0.0", here, "localhost").await,
        "127.0.0.1 localhost"
    );
    assert_eq!(
        of("127.0.0.1", here, "localhost").await,
        "127.0.0.1 localhost"
    );
    assert_eq!(of("::1", here, "localhost").await, "::1 localhost");
    let local_only = search(offline(), "0.0.0.0", here, Some("debian")).await;
    assert_eq!(local_only, "127.0.1.1 debian");
}

#[tokio::test]
async fn of_several_addresses_the_one_towards_the_seeds_is_advertised() {
    let of = async |bound: &str, seeds: &[&str], advertise: &str| {
        search(cloud(), bound, seeds, Some(advertise)).await
    };
    assert_eq!(of("0.0.0.0", &["node2"], "both").await, "10.0.0.1 both");
    assert_eq!(of("0.0.0.0", &["nat"], "both").await, "203.0.113.1 both");
    assert_eq!(of("10.0.0.1", &[], "both").await, "10.0.0.1 both");
    assert_eq!(of("0.0.0.0", &["node2"], "nat").await, "198.51.100.7 nat");
    assert_eq!(
        of("0.0.0.0", &["node2"], "198.51.100.9").await,
        "198.51.100.9 198.51.100.9"
    );
}

#[tokio::test]
async fn the_error_for_an_unresolvable_name_has_the_name() {
    let advertise: Advertise = "nowhere:1".parse().unwrap();
    let error = resolve(&advertise, 1, &NAMES)
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("nowhere:1") && error.contains("no such name"),
        "{error}"
    );
}

#[test]
fn a_loopback_address_and_a_remote_seed_cause_a_warning() {
    let warning = |seeds: &[&str]| {
        let at = |ip: &&str| SocketAddr::new(ip.parse().unwrap(), 7946);
        let seeds: Vec<_> = seeds.iter().map(at).collect();
        let bound = Ipv4Addr::LOCALHOST.into();
        let advertised = "10.0.0.1".parse().unwrap();
        network_warning(&cloud(), advertised, bound, &seeds)
    };
    let text = warning(&["127.0.0.1", "10.0.0.2"]).expect("a warning");
    for part in ["10.0.0.2:7946", "server.bind is 127.0.0.1", "to 10.0.0.1"] {
        assert!(text.contains(part), "{text}");
    }
    assert_eq!(warning(&["127.0.0.1", "10.0.0.1"]), None, "this machine");
}

#[test]
fn a_seed_on_another_network_than_the_advertised_address_is_detected() {
    let other = |advertised: &str, seeds: &[&str]| {
        let at = |ip: &&str| SocketAddr::new(ip.parse().unwrap(), 7946);
        let seeds: Vec<_> = seeds.iter().map(at).collect();
        let bound = Ipv4Addr::UNSPECIFIED.into();
        let other = cloud().other_address(advertised.parse().unwrap(), bound, &seeds);
        other.map(|(seed, from)| format!("{} {from}", seed.ip()))
    };
    let seeds = ["127.0.1.1", "10.0.0.1", "10.0.0.2", "10.0.0.3"];
    assert_eq!(other("10.0.0.1", &seeds), None);
    assert_eq!(
        other("203.0.113.1", &seeds).as_deref(),
        Some("10.0.0.2 10.0.0.1")
    );
    assert_eq!(other("203.0.113.1", &["10.0.0.2", "198.51.100.7"]), None);
    assert_eq!(other("203.0.113.1", &[]), None);
}
