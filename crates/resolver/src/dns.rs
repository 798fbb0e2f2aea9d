//! DNS lookups with the rules of the C library: the search list, and the name servers of /etc/resolv.conf in their
//! order.
//!
//! If a server does not answer in time, the lookup also asks the next server, and keeps waiting for both. It uses the
//! first answer that arrives.
#![allow(
    clippy::disallowed_methods,
    reason = "lookups use the machine's network in real time"
)]

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use futures_util::{
    FutureExt as _,
    future::select,
    stream::{FuturesUnordered, StreamExt as _},
};
use hickory_resolver::{
    Resolver,
    config::{
        ConnectionConfig, NameServerConfig, ResolveHosts, ResolverConfig, ServerOrderingStrategy,
    },
    lookup::Lookup,
    net::{DnsError, NetError, runtime::TokioRuntimeProvider},
    proto::{
        op::ResponseCode,
        rr::{Name, RecordType},
    },
};
use resolv_conf::{Config, ScopedIp};
use tokio::time::{Instant, sleep_until, timeout};

use crate::{interfaces, name_server::NameServerSockets};

/// Limits of the C library for /etc/resolv.conf. It has none for the search list.
const SERVERS_MAX: usize = 3;
const NDOTS_MAX: u32 = 15;
const TIMEOUT_SECONDS_MAX: u32 = 30;
const ATTEMPTS_MAX: u32 = 5;

/// The next server is asked after this time without an answer, even if the configured timeout is longer.
const NEXT_SERVER_DELAY: Duration = Duration::from_secs(2);
/// Answers are accepted for at least this time, even if the configured timeouts are shorter.
const RESPONSE_TIMEOUT_MIN: Duration = Duration::from_secs(10);
/// If a lookup has the answer for one IP version, it waits this long for the answer for the other one. Some routers
/// drop queries for IPv6 addresses.
const OTHER_VERSION_WAIT: Duration = Duration::from_secs(1);

/// Why a DNS lookup failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Failure {
    /// The name does not exist, or has no address.
    Unknown,
    /// A server returned an error.
    ServerError(String),
    /// No server has answered.
    NoAnswer(String),
}

/// Parses a host name. `None` if it is invalid. Only a name with a trailing dot is absolute.
pub(crate) fn name(host: &str) -> Option<Name> {
    let is_text = !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || c.is_control());
    is_text.then(|| Name::from_str_relaxed(host).ok())?
}

/// Name servers and options of /etc/resolv.conf.
pub(crate) struct Dns {
    servers: Vec<Server>,
    search: Vec<Name>,
    ndots: usize,
    /// Timeout for one query, as in the C library.
    timeout: Duration,
    attempts: usize,
    has_ipv6: bool,
}

struct Server {
    address: SocketAddr,
    resolver: Resolver<NameServerSockets>,
}

impl Dns {
    /// Parses /etc/resolv.conf, and ignores invalid lines. If the file has no name server, lookups use the one on this
    /// machine. Without a search list, lookups search `own_domain`, the domain in this machine's host name.
    pub(crate) fn new(resolv_conf: &[u8], port: u16, own_domain: Option<&str>) -> Self {
        // Comments can have any encoding.
        let text = String::from_utf8_lossy(resolv_conf);
        let (mut config, _errors) = Config::parse_with_errors(text.as_bytes());
        if config.nameservers.is_empty() {
            config.nameservers.push(Ipv4Addr::LOCALHOST.into());
        }
        config.nameservers.truncate(SERVERS_MAX);
        let seconds = config.timeout.clamp(1, TIMEOUT_SECONDS_MAX);
        let timeout = Duration::from_secs(seconds.into());
        let attempts = config.attempts.clamp(1, ATTEMPTS_MAX);
        let search = config.get_last_search_or_domain();
        let mut search: Vec<Name> = search.filter_map(|domain| name(domain)).collect();
        if search.is_empty() {
            search.extend(own_domain.and_then(name));
        }
        let addresses = config.nameservers.iter().filter_map(|ip| at(ip, port));
        let answer_within = timeout.saturating_mul(attempts).max(RESPONSE_TIMEOUT_MIN);
        let server = |address| Server::new(address, &config, answer_within);
        Self {
            servers: addresses.filter_map(server).collect(),
            search,
            ndots: config.ndots.min(NDOTS_MAX) as usize,
            timeout,
            attempts: attempts as usize,
            has_ipv6: !config.no_aaaa,
        }
    }

    /// Tries the name itself and the name with each search domain, and returns the first addresses that it finds.
    pub(crate) async fn lookup(&self, host: &Name) -> Result<Vec<IpAddr>, Failure> {
        let mut failure = Failure::Unknown;
        for name in self.candidates(host) {
            match self.ask(&name).await {
                Ok(found) => return Ok(found),
                Err(Failure::Unknown) => {}
                Err(error @ Failure::ServerError(_)) => failure = error,
                // Queries for the remaining candidate names would wait for the same unresponsive servers.
                Err(error @ Failure::NoAnswer(_)) => return Err(error),
            }
        }
        Err(failure)
    }

    /// Absolute names to look up, in order. The unchanged name is first if it has at least `ndots` dots, and last
    /// otherwise.
    fn candidates(&self, host: &Name) -> Vec<Name> {
        let mut absolute = host.clone();
        absolute.set_fqdn(true);
        if host.is_fqdn() {
            return vec![absolute];
        }
        let searched = self.search.iter();
        let mut names: Vec<_> = searched
            .filter_map(|domain| host.clone().append_domain(domain).ok())
            .collect();
        let is_first = host.iter().count() > self.ndots;
        names.insert(if is_first { 0 } else { names.len() }, absolute);
        names
    }

    /// Asks the servers in order. The next one is asked when the previous one has failed or not answered in time.
    ///
    /// The lookup returns the first addresses that any server sends. If a server answers that the name does not exist,
    /// the lookup keeps waiting for the servers that precede it in the list, because they may know internal names that
    /// later servers do not. This wait ends when `timeout` has passed since the start of the lookup.
    async fn ask(&self, name: &Name) -> Result<Vec<IpAddr>, Failure> {
        let begun = Instant::now();
        let mut order = (0..self.servers.len()).cycle();
        let mut questions_left = self.servers.len() * self.attempts;
        let mut pending = FuturesUnordered::new();
        let mut open: Vec<usize> = Vec::new();
        let mut next_at = begun;
        let mut failure = Failure::NoAnswer("no name server is configured".to_owned());
        loop {
            let is_unknown = failure == Failure::Unknown;
            if pending.is_empty() && (is_unknown || questions_left == 0) {
                return Err(failure);
            }
            let wake = if is_unknown {
                begun + self.timeout
            } else {
                next_at
            };
            tokio::select! {
                biased;
                Some((at, response)) = pending.next() => {
                    if let Some(place) = open.iter().position(|other| *other == at) {
                        open.swap_remove(place);
                    }
                    match response {
                        Ok(found) => return Ok(found),
                        Err(Failure::Unknown) if open.iter().all(|other| *other >= at) => {
                            return Err(Failure::Unknown);
                        }
                        Err(_) if is_unknown => {}
                        Err(other) => failure = other,
                    }
                    next_at = Instant::now();
                }
                () = sleep_until(wake), if is_unknown || questions_left > 0 => {
                    if is_unknown {
                        return Err(failure);
                    }
                    if let Some(at) = order.next() {
                        open.push(at);
                        pending.push(self.servers[at].ask(name, self.has_ipv6).map(move |response| (at, response)));
                    }
                    questions_left -= 1;
                    next_at = Instant::now() + self.timeout.min(NEXT_SERVER_DELAY);
                }
            }
        }
    }
}

/// Address of a name server. `None` if it has an IPv6 zone that is not an interface of this machine.
fn at(ip: &ScopedIp, port: u16) -> Option<SocketAddr> {
    let mut address = interfaces::literal(&ip.to_string())?;
    address.set_port(port);
    Some(address)
}

impl Server {
    /// `answer_within` is how long answers are accepted. `None` if `hickory_resolver` rejects the configuration.
    fn new(address: SocketAddr, config: &Config, answer_within: Duration) -> Option<Self> {
        let mut connections = vec![ConnectionConfig::tcp()];
        if !config.use_vc {
            connections.insert(0, ConnectionConfig::udp());
        }
        for connection in &mut connections {
            connection.port = address.port();
        }
        let server = NameServerConfig::new(address.ip(), true, connections);
        let sockets = NameServerSockets {
            server: address,
            runtime: TokioRuntimeProvider::new(),
        };
        let servers = ResolverConfig::from_name_servers(vec![server]);
        let mut builder = Resolver::builder_with_config(servers, sockets);
        let options = builder.options_mut();
        options.timeout = answer_within;
        // Turns off the library's retries. `Dns::ask` retries instead, and still accepts late answers to earlier
        // queries.
        options.attempts = 0;
        options.edns0 = config.edns0;
        options.cache_size = 0;
        options.use_hosts_file = ResolveHosts::Never;
        options.num_concurrent_reqs = 1;
        options.server_ordering_strategy = ServerOrderingStrategy::UserProvidedOrder;
        options.os_port_selection = true;
        let resolver = builder.build().ok()?;
        Some(Self { address, resolver })
    }

    /// Returns the IPv4 and IPv6 addresses of an absolute name.
    async fn ask(&self, name: &Name, has_ipv6: bool) -> Result<Vec<IpAddr>, Failure> {
        let ask = |kind| {
            self.resolver
                .lookup(name.clone(), kind)
                .map(|response| self.read(response))
                .boxed()
        };
        let ipv4 = ask(RecordType::A);
        if !has_ipv6 {
            return ipv4.await;
        }
        let (first, other) = select(ipv4, ask(RecordType::AAAA)).await.factor_first();
        let other = other.into_inner();
        let second = if first.is_err() {
            other.await
        } else {
            let Ok(second) = timeout(OTHER_VERSION_WAIT, other).await else {
                return first;
            };
            second
        };
        match (first, second) {
            (Ok(first), Ok(second)) => Ok([first, second].concat()),
            (Ok(found), Err(_)) | (Err(_), Ok(found)) => Ok(found),
            // If the name has no address of one IP version, and the query for the other one failed, the name may still
            // have an address. The result is therefore that failure.
            (Err(Failure::Unknown), Err(failure)) | (Err(failure), Err(_)) => Err(failure),
        }
    }

    fn read(&self, response: Result<Lookup, NetError>) -> Result<Vec<IpAddr>, Failure> {
        let describe = |error: &NetError| format!("name server {}: {error}", self.address.ip());
        match response {
            Ok(lookup) => {
                let records = lookup.answers().iter();
                let found: Vec<_> = records.filter_map(|record| record.data.ip_addr()).collect();
                if found.is_empty() {
                    Err(Failure::Unknown)
                } else {
                    Ok(found)
                }
            }
            Err(NetError::Dns(DnsError::NoRecordsFound(none)))
                if matches!(
                    none.response_code,
                    ResponseCode::NXDomain | ResponseCode::NoError
                ) =>
            {
                Err(Failure::Unknown)
            }
            Err(error @ NetError::Dns(_)) => Err(Failure::ServerError(describe(&error))),
            Err(error) => Err(Failure::NoAnswer(describe(&error))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn international_names_become_punycode() {
        let ascii = name("Bücher.example.").map(|name| name.to_ascii());
        assert_eq!(ascii.as_deref(), Some("xn--bcher-kva.example."));
    }

    #[test]
    fn comments_can_have_any_encoding() {
        let dns = Dns::new(b"nameserver 192.0.2.1 # B\xfcro\n", 53, None);
        let servers = dns.servers.iter().map(|server| server.address.to_string());
        assert_eq!(servers.collect::<Vec<_>>(), ["192.0.2.1:53"]);
    }

    #[test]
    fn without_a_search_list_the_domain_of_the_machine_is_used() {
        let names = |resolv_conf: &[u8]| -> Vec<String> {
            let dns = Dns::new(resolv_conf, 53, Some("example.org"));
            let names = dns.candidates(&name("db").expect("a name"));
            names.iter().map(Name::to_string).collect()
        };
        assert_eq!(names(b""), ["db.example.org.", "db."]);
        assert_eq!(names(b"search example.com\n"), ["db.example.com.", "db."]);
    }
}
