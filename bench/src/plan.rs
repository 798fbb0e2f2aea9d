//! The parameters of a run, and their validation.

use std::time::Duration;

use shard_cache_client::{Consistency, Ttl};

use crate::{credentials::Credentials, error::PlanError, value::Keys};

const CONNECTIONS_MAX: usize = 10_000;
const IN_FLIGHT_MAX: usize = 1_000_000;
const RATE_MAX: f64 = 10_000_000.0;
const KEYS_MAX: u64 = 1_000_000_000;
const KEY_BYTES_MAX: usize = 64 * 1024;
/// Largest value, in bytes.
pub const VALUE_BYTES_MAX: u32 = 8 * 1024 * 1024;
/// Longest measurement, warm-up and reporting interval.
const DURATION_MAX: Duration = Duration::from_hours(7 * 24);
const DURATION_MIN: Duration = Duration::from_millis(10);
/// Highest allowed value of `Plan::timeout`. At its end, a run waits for outstanding requests for about one timeout, so
/// this also limits that wait.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);
const TIMEOUT_MIN: Duration = Duration::from_millis(1);
const EXPONENT_MAX: f64 = 10.0;
const EXPONENT_MIN: f64 = 0.01;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Generator {
    /// A minimal gRPC client. It uses less CPU time per request than the Rust client, and leaves more to the nodes.
    #[default]
    Wire,
    /// The Rust client. The results include its overhead.
    Client,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Mix {
    Get,
    Set,
    Mixed {
        /// Share of reads, from 0 to 1.
        reads: f64,
    },
    /// The core workload A of YCSB: half reads, half writes.
    YcsbA,
    /// The core workload B of YCSB: 95 % reads.
    YcsbB,
    /// The core workload C of YCSB: reads only.
    YcsbC,
    /// Adds 1 to a counter. With a single key, all requests update the same counter.
    Add,
}

impl Mix {
    pub const fn reads(self) -> f64 {
        match self {
            Self::Get | Self::YcsbC => 1.0,
            Self::Set | Self::Add => 0.0,
            Self::Mixed { reads } => reads,
            Self::YcsbA => 0.5,
            Self::YcsbB => 0.95,
        }
    }

    /// Its name on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Set => "set",
            Self::Mixed { .. } => "mixed",
            Self::YcsbA => "ycsb-a",
            Self::YcsbB => "ycsb-b",
            Self::YcsbC => "ycsb-c",
            Self::Add => "add",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub enum LoadLoop {
    /// Sends the next request when one is answered.
    #[default]
    Closed,
    /// Sends requests at a fixed rate, regardless of the answers.
    Open {
        /// Requests per second over all connections.
        rate: f64,
    },
}

#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub enum Distribution {
    #[default]
    Uniform,
    /// Key number `k`, counted from 1, is chosen with a probability proportional to `1 / k^exponent`.
    Zipf { exponent: f64 },
}

/// An inclusive range of sizes in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SizeRange {
    pub least: u32,
    pub most: u32,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Plan {
    /// Nodes as `host:port`. Connections are spread evenly over them.
    pub endpoints: Vec<String>,
    pub generator: Generator,
    pub mix: Mix,
    /// Whether to send each request directly to the highest-ranked owner of its key. With [`Generator::Wire`], each
    /// connection then uses only the keys whose highest-ranked owner is the connected node.
    pub to_owners: bool,
    pub load_loop: LoadLoop,
    pub connections: usize,
    /// Maximum of outstanding requests per connection.
    pub outstanding: usize,
    /// Maximum of outstanding requests over all connections, spread evenly. Replaces `outstanding` if set.
    pub in_flight: Option<usize>,
    pub duration: Duration,
    /// How long the load runs before the measurement starts.
    pub warm_up: Duration,
    /// Time between two progress reports. Each progress report also becomes an entry of `Report::series`.
    pub interval: Duration,
    pub keys: u64,
    pub key_bytes: usize,
    pub value_size: SizeRange,
    pub distribution: Distribution,
    pub ttl: Ttl,
    pub consistency: Consistency,
    pub timeout: Duration,
    /// Whether to write all keys before the measurement.
    pub load: bool,
    /// Seed of the random generator. Equal seeds produce equal requests on each connection.
    pub seed: u64,
    /// Whether to verify the values that reads return.
    pub verify: bool,
    /// Ids of the server processes whose CPU time is measured. If empty, the run measures the processes on this machine
    /// that listen at the endpoints.
    pub pids: Vec<u32>,
    pub credentials: Credentials,
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            endpoints: vec!["localhost:8080".to_owned()],
            generator: Generator::default(),
            mix: Mix::Set,
            to_owners: false,
            load_loop: LoadLoop::default(),
            connections: 2,
            outstanding: 16,
            in_flight: None,
            duration: Duration::from_secs(10),
            warm_up: Duration::from_secs(1),
            interval: Duration::from_secs(1),
            keys: 100_000,
            key_bytes: 32,
            value_size: SizeRange {
                least: 100,
                most: 100,
            },
            distribution: Distribution::default(),
            ttl: Ttl::Default,
            consistency: Consistency::Default,
            timeout: Duration::from_millis(500),
            load: false,
            seed: 1,
            verify: true,
            pids: Vec::new(),
            credentials: Credentials::default(),
        }
    }
}

impl Plan {
    /// Validates the plan.
    ///
    /// # Errors
    /// Names the first invalid value and its limits.
    pub fn check(&self) -> Result<(), PlanError> {
        if self.endpoints.is_empty() {
            return Err(PlanError::NoEndpoint);
        }
        let count =
            |name, value: usize, most: usize| range(name, value as f64, 1.0, most as f64, "");
        count("connections", self.connections, CONNECTIONS_MAX)?;
        match self.in_flight {
            Some(in_flight) => {
                count("concurrency", in_flight, IN_FLIGHT_MAX)?;
                if in_flight < self.connections {
                    return Err(PlanError::FewRequests {
                        in_flight,
                        connections: self.connections,
                    });
                }
            }
            None => {
                let most = IN_FLIGHT_MAX / self.connections;
                count("outstanding per connection", self.outstanding, most)?;
            }
        }
        self.check_mix()?;
        self.check_sizes()?;
        self.credentials.connector()?;
        self.check_times()
    }

    fn check_mix(&self) -> Result<(), PlanError> {
        range("reads", self.mix.reads(), 0.0, 1.0, "")?;
        if let LoadLoop::Open { rate } = self.load_loop {
            range("rate", rate, 0.001, RATE_MAX, " requests per second")?;
        }
        if let Distribution::Zipf { exponent } = self.distribution {
            range("zipf exponent", exponent, EXPONENT_MIN, EXPONENT_MAX, "")?;
        }
        range("keys", self.keys as f64, 1.0, KEYS_MAX as f64, "")
    }

    fn check_sizes(&self) -> Result<(), PlanError> {
        range(
            "key size",
            self.key_bytes as f64,
            1.0,
            KEY_BYTES_MAX as f64,
            " bytes",
        )?;
        let least = Keys::PREFIX.len() + Keys::digits(self.keys.saturating_sub(1));
        if self.key_bytes < least {
            return Err(PlanError::KeySize {
                bytes: self.key_bytes,
                keys: self.keys,
                least,
            });
        }
        let SizeRange { least, most } = self.value_size;
        if least > most {
            return Err(PlanError::SizeOrder { least, most });
        }
        let most_bytes = f64::from(VALUE_BYTES_MAX);
        range("value size", f64::from(most), 0.0, most_bytes, " bytes")
    }

    fn check_times(&self) -> Result<(), PlanError> {
        time("duration", self.duration, DURATION_MIN, DURATION_MAX)?;
        time("warm-up", self.warm_up, Duration::ZERO, DURATION_MAX)?;
        time("interval", self.interval, DURATION_MIN, DURATION_MAX)?;
        time("timeout", self.timeout, TIMEOUT_MIN, TIMEOUT_MAX)
    }

    /// Maximum number of outstanding requests on the connection with the index `worker`.
    pub fn outstanding_of(&self, worker: usize) -> usize {
        match self.in_flight {
            None => self.outstanding,
            Some(all) => all / self.connections + usize::from(worker < all % self.connections),
        }
    }

    pub fn outstanding_in_all(&self) -> usize {
        self.in_flight
            .unwrap_or(self.connections * self.outstanding)
    }

    pub fn keys(&self) -> Keys {
        let prefix = match self.mix {
            Mix::Add => Keys::OF_COUNTERS,
            _ => Keys::PREFIX,
        };
        Keys::new(prefix, self.key_bytes, self.verify)
    }
}

fn range(
    name: &'static str,
    value: f64,
    least: f64,
    most: f64,
    unit: &'static str,
) -> Result<(), PlanError> {
    // NaN is out of every range.
    if (least..=most).contains(&value) {
        Ok(())
    } else {
        Err(PlanError::Range {
            name,
            value,
            least,
            most,
            unit,
        })
    }
}

fn time(
    name: &'static str,
    value: Duration,
    least: Duration,
    most: Duration,
) -> Result<(), PlanError> {
    if (least..=most).contains(&value) {
        Ok(())
    } else {
        Err(PlanError::Time {
            name,
            value,
            least,
            most,
        })
    }
}

/// Client port of a node, for endpoints without a port.
const DEFAULT_PORT: u16 = 8080;

/// Normalizes an endpoint to `host:port`, with the same rules as the Rust client.
pub(crate) fn authority(endpoint: &str, is_by_tls: bool) -> Result<String, PlanError> {
    let invalid = |message: &str| PlanError::Endpoint {
        endpoint: endpoint.to_owned(),
        message: message.to_owned(),
    };
    let text = match endpoint.strip_prefix("https://") {
        Some(_) if !is_by_tls => {
            return Err(invalid(
                "https needs --ca-file, the CA that issued the node's certificate",
            ));
        }
        Some(rest) => rest,
        None => endpoint.strip_prefix("http://").unwrap_or(endpoint),
    };
    let text = text.trim_end_matches('/');
    if text.is_empty() || text.contains(['/', '@', '?', '#', ' ']) {
        return Err(invalid("expected host:port"));
    }
    if text.parse::<std::net::Ipv6Addr>().is_ok() {
        return Ok(format!("[{text}]:{DEFAULT_PORT}"));
    }
    match text
        .rsplit_once(':')
        .filter(|(_, port)| !port.contains(']'))
    {
        None => Ok(format!("{text}:{DEFAULT_PORT}")),
        Some((_, port)) if port.parse::<u16>().is_ok_and(|port| port != 0) => Ok(text.to_owned()),
        Some(_) => Err(invalid("expected host:port")),
    }
}

/// The host of an authority, without brackets.
pub(crate) fn host(authority: &str) -> &str {
    let host = authority
        .rsplit_once(':')
        .map_or(authority, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

/// Resolves an authority, which must include a port.
pub(crate) async fn resolve(authority: &str) -> std::io::Result<Vec<std::net::SocketAddr>> {
    let port = authority.rsplit_once(':').map(|(_, port)| port.parse());
    let Some(Ok(port)) = port else {
        return Err(std::io::ErrorKind::InvalidInput.into());
    };
    shard_cache_client::resolve_host(host(authority), port).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_value_is_rejected_with_its_limits() {
        assert_eq!(Plan::default().check(), Ok(()));
        type Change = fn(&mut Plan);
        let cases: [(Change, [&str; 2]); 8] = [
            (|plan| plan.connections = 0, ["connections", "10000"]),
            (|plan| plan.outstanding = 600_000, ["600000", "500000"]),
            (
                |plan| plan.in_flight = Some(1),
                ["1 requests", "2 connections"],
            ),
            (|plan| plan.key_bytes = 10, ["100000 keys", "11 bytes"]),
            (|plan| plan.timeout = Duration::ZERO, ["timeout", "1ms"]),
            (
                |plan| plan.load_loop = LoadLoop::Open { rate: f64::NAN },
                ["rate", "NaN"],
            ),
            (|plan| plan.value_size.least = 101, ["101", "100 bytes"]),
            (
                |plan| plan.mix = Mix::Mixed { reads: 1.5 },
                ["reads", "1.5"],
            ),
        ];
        for (change, words) in cases {
            let mut plan = Plan::default();
            change(&mut plan);
            let text = plan.check().unwrap_err().to_string();
            for word in words {
                assert!(text.contains(word), "{text}: no {word}");
            }
        }
    }

    #[test]
    fn requests_in_all_are_spread_evenly() {
        let plan = Plan {
            connections: 6,
            in_flight: Some(64),
            ..Plan::default()
        };
        let spread: Vec<_> = (0..6).map(|worker| plan.outstanding_of(worker)).collect();
        assert_eq!(spread, [11, 11, 11, 11, 10, 10]);
        assert_eq!(plan.outstanding_in_all(), 64);
    }

    #[test]
    fn endpoints_are_normalized_to_host_and_port() {
        for (text, expected) in [
            ("localhost", Some("localhost:8080")),
            ("http://127.0.0.1:9000/", Some("127.0.0.1:9000")),
            ("::1", Some("[::1]:8080")),
            ("[::1]:9000", Some("[::1]:9000")),
            ("node:0", None),
            ("node:port", None),
            ("https://node", None),
            ("", None),
        ] {
            assert_eq!(authority(text, false).ok().as_deref(), expected, "{text}");
        }
        let by_tls = authority("https://node", true);
        assert_eq!(by_tls.as_deref(), Ok("node:8080"));
    }
}
