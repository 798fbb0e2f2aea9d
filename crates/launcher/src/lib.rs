//! Starts nodes as local processes, for `shard-cache local`, the black-box tests and the chaos runs.
//! These callers decide which nodes run, and what to check.
//!
//! - this module: ports, arguments of a node, and waiting for a condition.
//! - [`process`]: a process and its log.
//! - [`health`]: whether nodes are healthy and agree.
//! - [`http`]: a minimal HTTP/1.1 client.

#![expect(
    clippy::disallowed_methods,
    reason = "the launcher controls other processes in real time"
)]

pub mod health;
pub mod http;
pub mod process;

use std::{
    env,
    ffi::OsStr,
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    process::Command,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

/// Pause between two checks of a condition.
const POLL: Duration = Duration::from_millis(25);
/// First port and number of ports in the range from which `free_port` chooses. The kernel does not use this range for
/// ephemeral ports, so a restarted node finds its ports still free.
const OWN_PORTS: (u32, u32) = (20_000, 12_000);
/// Prefixes of the environment variables that configure a node.
const PREFIXES: [&str; 2] = ["SHARD_CACHE", "OTEL_"];

/// Ports of a node. For a port of 0, the operating system chooses a free port when the node starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Ports {
    /// TCP port for gRPC and Redis clients.
    pub grpc: u16,
    /// TCP port for HTTP.
    pub http: u16,
    /// UDP port for gossip, and TCP port for connections between nodes.
    pub gossip: u16,
}

impl Ports {
    /// Ports that are free now.
    ///
    /// # Errors
    /// No port is free.
    pub fn free() -> io::Result<Self> {
        Ok(Self {
            grpc: free_port()?,
            http: free_port()?,
            gossip: free_port()?,
        })
    }
}

/// Bound addresses of a running node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
pub struct Addresses {
    /// gRPC and Redis clients.
    pub grpc: SocketAddr,
    /// HTTP.
    pub http: SocketAddr,
    /// Gossip, and connections between nodes.
    pub peer: SocketAddr,
}

impl Addresses {
    /// The ports, for a restart of the node.
    #[must_use]
    pub const fn ports(&self) -> Ports {
        Ports {
            grpc: self.grpc.port(),
            http: self.http.port(),
            gossip: self.peer.port(),
        }
    }
}

/// Returns a port that is free for TCP and UDP on the loopback interface. Successive calls return different ports.
///
/// # Errors
/// No port is free.
pub fn free_port() -> io::Result<u16> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let (first, count) = OWN_PORTS;
    // The search starts at a port derived from the process id, so that concurrent programs rarely choose the same port.
    let begin = std::process::id().wrapping_mul(61) % count;
    for _attempt in 0..count {
        let step = NEXT.fetch_add(1, Ordering::Relaxed) % count;
        let port = u16::try_from(first + (begin + step) % count).unwrap_or(u16::MAX);
        let address = (Ipv4Addr::LOCALHOST, port);
        if TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok() {
            return Ok(port);
        }
    }
    Err(io::ErrorKind::AddrInUse.into())
}

/// Command-line arguments that start a node. `min_members` is the number of nodes needed to form the first ring.
#[must_use]
pub fn arguments(name: &str, ports: Ports, seeds: &[String], min_members: usize) -> Vec<String> {
    let Ports { grpc, http, gossip } = ports;
    let mut arguments = vec![
        "serve".to_owned(),
        format!("--node-name={name}"),
        format!("--grpc-port={grpc}"),
        format!("--http-port={http}"),
        format!("--gossip-port={gossip}"),
        format!("--min-members={min_members}"),
    ];
    if !seeds.is_empty() {
        arguments.push(format!("--seed={}", seeds.join(",")));
    }
    arguments
}

/// Creates a command that does not inherit the variables `SHARD_CACHE*` and `OTEL_*`, so that settings in the caller's
/// environment do not configure the started node.
#[must_use]
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (variable, _) in env::vars_os() {
        let name = variable.to_string_lossy();
        if PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            command.env_remove(&variable);
        }
    }
    command
}

/// Repeats an attempt until it succeeds, and returns its result. `what` names the awaited event in the error.
///
/// # Errors
/// The reason of the last failure, after `timeout`.
pub async fn until<T>(
    what: &str,
    timeout: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, String>,
) -> anyhow::Result<T> {
    let end = Instant::now() + timeout;
    loop {
        match attempt().await {
            Ok(found) => return Ok(found),
            Err(reason) if Instant::now() >= end => {
                anyhow::bail!("{what}: not within {timeout:?}: {reason}")
            }
            Err(_) => sleep(POLL).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn free_ports_differ_and_can_be_bound() {
        let ports: BTreeSet<u16> = (0..30).map(|_| free_port().unwrap()).collect();
        assert_eq!(ports.len(), 30);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, ports.first().copied().unwrap()));
        assert!(listener.is_ok());
    }

    #[tokio::test]
    async fn the_error_after_the_timeout_has_the_last_reason() {
        let never = async || Err::<(), _>("no reason".to_owned());
        let error = until("it", Duration::ZERO, never).await.unwrap_err();
        assert_eq!(error.to_string(), "it: not within 0ns: no reason");
    }
}
