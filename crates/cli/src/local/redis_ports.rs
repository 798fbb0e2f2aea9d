//! The ports of a local cluster for Redis Sentinel and cluster clients.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, TcpListener},
};

use serde::{Deserialize, Serialize};
use shard_cache_launcher::{Ports, free_port};

use crate::exit::Failure;

/// The ports of one node. `None` if `local up` has not set the port.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct RedisPorts {
    pub(super) sentinel: Option<u16>,
    pub(super) cluster: Option<u16>,
}

impl RedisPorts {
    /// The flags of `serve` that set these ports.
    pub(super) fn arguments(self) -> impl Iterator<Item = String> {
        let ports = [("sentinel", self.sentinel), ("cluster", self.cluster)].into_iter();
        ports.filter_map(|(kind, port)| Some(format!("--set=server.resp.{kind}_port={}", port?)))
    }
}

/// How to choose one kind of port for all nodes.
#[derive(Clone, Copy, Debug)]
pub(super) enum PortRange {
    /// The configuration of the user decides.
    Unset,
    /// Consecutive ports from this one on. They must be free.
    From(u16),
    /// Consecutive ports from this one on if they are free, or else any free ports.
    Preferred(u16),
    /// Any free ports.
    Free,
}

/// Chooses ports for the nodes that have the other ports `nodes`.
pub(super) fn choose(
    nodes: &[Ports],
    sentinel: PortRange,
    cluster: PortRange,
) -> Result<Vec<RedisPorts>, Failure> {
    let taken = nodes.iter().flat_map(|it| [it.grpc, it.http, it.gossip]);
    let mut taken: BTreeSet<u16> = taken.collect();
    let sentinel = take("sentinel", sentinel, nodes.len(), &mut taken)?;
    let cluster = take("cluster", cluster, nodes.len(), &mut taken)?;
    let ports = (0..nodes.len()).map(|index| RedisPorts {
        sentinel: sentinel.get(index).copied(),
        cluster: cluster.get(index).copied(),
    });
    Ok(ports.collect())
}

/// Chooses `count` ports that are not in `taken`, and adds them to it.
fn take(
    kind: &str,
    range: PortRange,
    count: usize,
    taken: &mut BTreeSet<u16>,
) -> Result<Vec<u16>, Failure> {
    let ports = match range {
        PortRange::Unset => Vec::new(),
        PortRange::From(base) => consecutive(kind, base, count, taken).map_err(|failure| {
            failure.with_hint(format!("choose other ports with --{kind}-base-port"))
        })?,
        PortRange::Preferred(base) => {
            consecutive(kind, base, count, taken).or_else(|_in_use| free(count, taken))?
        }
        PortRange::Free => free(count, taken)?,
    };
    taken.extend(&ports);
    Ok(ports)
}

fn consecutive(
    kind: &str,
    base: u16,
    count: usize,
    taken: &BTreeSet<u16>,
) -> Result<Vec<u16>, Failure> {
    let port = |step: usize| {
        let port = u16::try_from(usize::from(base) + step)
            .map_err(|_| Failure::failed(format!("port {base} + {step} is more than 65535")))?;
        if taken.contains(&port) {
            let message = format!("port {port} ({kind}) overlaps the other ports of the nodes");
            return Err(Failure::failed(message));
        }
        TcpListener::bind((Ipv4Addr::LOCALHOST, port))
            .map_err(|error| Failure::system(&format!("port {port} ({kind})"), &error))?;
        Ok(port)
    };
    (0..count).map(port).collect()
}

fn free(count: usize, taken: &BTreeSet<u16>) -> Result<Vec<u16>, Failure> {
    // `free_port` returns a different port each time, so at most `taken.len()` of them are skipped.
    let ports = (0..count + taken.len()).map(|_| free_port());
    let ports = ports.filter(|port| !port.as_ref().is_ok_and(|port| taken.contains(port)));
    let ports: Result<_, _> = ports.take(count).collect();
    ports.map_err(|error| Failure::system("no free port", &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_in_use_is_replaced_unless_the_user_has_chosen_it() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let used = listener.local_addr().unwrap().port();
        let nodes = [Ports::default(); 2];
        let chosen = choose(&nodes, PortRange::Preferred(used), PortRange::Free).unwrap();
        let ports = chosen.iter().flat_map(|it| [it.sentinel, it.cluster]);
        let ports: BTreeSet<_> = ports.flatten().collect();
        assert!(ports.len() == 4 && !ports.contains(&used));
        let error = choose(&nodes, PortRange::From(used), PortRange::Free).unwrap_err();
        assert!(error.message.contains(&format!("port {used} (sentinel)")));
    }

    #[test]
    fn ports_must_not_overlap() {
        let nodes = [Ports {
            grpc: 8080,
            ..Ports::default()
        }];
        let error = choose(&nodes, PortRange::Unset, PortRange::From(8080)).unwrap_err();
        assert!(error.message.contains("overlaps"));
    }

    #[test]
    fn only_chosen_ports_become_flags() {
        let ports = RedisPorts {
            sentinel: Some(26379),
            cluster: None,
        };
        let flags: Vec<_> = ports.arguments().collect();
        assert_eq!(flags, ["--set=server.resp.sentinel_port=26379"]);
    }
}
