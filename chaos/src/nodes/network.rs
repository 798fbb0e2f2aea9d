//! Network namespaces, so that nodes can be partitioned.
//!
//! Each node has its own namespace, with a veth pair to a bridge in another namespace. This process also has a veth
//! pair to the bridge. The names of the namespaces start with `sc` and the process id. During a partition, each node
//! drops the packets from nodes on other sides of the partition. Clients still reach all nodes.

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    io::Write as _,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    process::{Command, Stdio},
};

use anyhow::{Context as _, ensure};
use shard_cache_launcher::Addresses;

/// The default ports for gRPC, HTTP and peer traffic. Every node can use them, because it has its own namespace.
const PORTS: [u16; 3] = [8080, 8081, 7946];
/// Name of the nftables table in a node's namespace.
const TABLE: &str = "inet shardcache_chaos";
/// Last byte of this process's address on the bridge.
const OWN_HOST: u8 = 254;

/// Network namespaces on one bridge. Dropping this removes them.
#[derive(Debug)]
pub(crate) struct Namespaces {
    prefix: String,
    nodes: usize,
}

impl Namespaces {
    /// Why namespaces cannot be created. `None` if they can.
    pub(crate) fn missing() -> Option<String> {
        if !rustix::process::geteuid().is_root() {
            return Some("namespaces need root".to_owned());
        }
        for tool in ["ip", "nft"] {
            let mut version = Command::new(tool);
            let silent = version.arg("-V").stdout(Stdio::null());
            if silent.stderr(Stdio::null()).status().is_err() {
                return Some(format!("{tool} is not installed"));
            }
        }
        let probe = format!("sc{}-probe", std::process::id());
        if let Err(error) = ip(&format!("netns add {probe}")) {
            return Some(format!("cannot create a namespace: {error:#}"));
        }
        let rules = format!("table {TABLE} {{\n}}\n");
        let accepted = nft(&probe, &rules);
        ip(&format!("netns del {probe}")).ok();
        let error = accepted.err()?;
        Some(format!("nft does not work in a namespace: {error:#}"))
    }

    /// Creates a bridge, and a namespace for each node.
    pub(crate) fn new(nodes: usize) -> anyhow::Result<Self> {
        let namespaces = Self {
            prefix: format!("sc{}", std::process::id()),
            nodes,
        };
        namespaces.make()?;
        Ok(namespaces)
    }

    fn make(&self) -> anyhow::Result<()> {
        let (hub, cable) = (self.hub(), &self.prefix);
        ip(&format!("netns add {hub}"))?;
        // The host's firewall rules do not apply to a bridge in its own namespace.
        ip(&format!("-n {hub} link add bridge type bridge"))?;
        ip(&format!("-n {hub} link set bridge up"))?;
        ip(&format!(
            "link add {cable} type veth peer name own netns {hub}"
        ))?;
        ip(&format!("-n {hub} link set own master bridge up"))?;
        let own = self.address(OWN_HOST);
        ip(&format!("addr add {own}/24 dev {cable}"))?;
        ip(&format!("link set {cable} up"))?;
        for node in 0..self.nodes {
            let (namespace, address) = (self.namespace(node), self.node_address(node)?);
            ip(&format!("netns add {namespace}"))?;
            ip(&format!(
                "link add eth0 netns {namespace} type veth peer name n{node} netns {hub}"
            ))?;
            ip(&format!("-n {hub} link set n{node} master bridge up"))?;
            ip(&format!("-n {namespace} link set lo up"))?;
            ip(&format!("-n {namespace} addr add {address}/24 dev eth0"))?;
            ip(&format!("-n {namespace} link set eth0 up"))?;
        }
        Ok(())
    }

    fn hub(&self) -> String {
        format!("{}-hub", self.prefix)
    }

    pub(super) fn namespace(&self, node: usize) -> String {
        format!("{}-n{}", self.prefix, node + 1)
    }

    /// The addresses are from the range for network benchmarks (RFC 2544).
    fn address(&self, host: u8) -> IpAddr {
        let [.., low] = std::process::id().to_be_bytes();
        IpAddr::V4(Ipv4Addr::new(198, 18, low, host))
    }

    fn node_address(&self, node: usize) -> anyhow::Result<IpAddr> {
        let host = u8::try_from(node + 1).context("too many nodes")?;
        Ok(self.address(host))
    }

    pub(super) fn addresses(&self, node: usize) -> anyhow::Result<Addresses> {
        let ip = self.node_address(node)?;
        let [grpc, http, peer] = PORTS.map(|port| SocketAddr::new(ip, port));
        Ok(Addresses { grpc, http, peer })
    }

    /// Partitions the nodes into these sides, until [`Self::heal`].
    pub(crate) fn cut(&self, sides: &[Vec<usize>]) -> anyhow::Result<()> {
        for (number, side) in sides.iter().enumerate() {
            let others = sides.iter().enumerate();
            let others = others.filter(|(other, _)| *other != number);
            let others: BTreeSet<usize> = others.flat_map(|(_, other)| other).copied().collect();
            for node in side {
                let rules = self.rules(&others)?;
                nft(&self.namespace(*node), &rules)?;
            }
        }
        Ok(())
    }

    /// The nftables rules that drop incoming packets from the nodes in `others`. The senders get no error.
    fn rules(&self, others: &BTreeSet<usize>) -> anyhow::Result<String> {
        let mut rules = format!(
            "table {TABLE} {{\nchain input {{\ntype filter hook input priority 0; policy accept;\n"
        );
        for other in others {
            let address = self.node_address(*other)?;
            writeln!(rules, "ip saddr {address} drop")?;
        }
        rules.push_str("}\n}\n");
        Ok(rules)
    }

    pub(crate) fn heal(&self) -> anyhow::Result<()> {
        // Declares the table first, because deleting a missing table fails.
        let rules = format!("table {TABLE} {{\n}}\ndelete table {TABLE}\n");
        for node in 0..self.nodes {
            nft(&self.namespace(node), &rules)?;
        }
        Ok(())
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        // Deletes the veth pair explicitly. The kernel would remove it together with the bridge's namespace, but only
        // asynchronously, so its name could still be in use when the next network is created.
        ip(&format!("link del {}", self.prefix)).ok();
        let names = (0..self.nodes).map(|node| self.namespace(node));
        for name in names.chain([self.hub()]) {
            ip(&format!("netns del {name}")).ok();
        }
    }
}

fn nft(namespace: &str, rules: &str) -> anyhow::Result<()> {
    run_ip(&format!("netns exec {namespace} nft -f -"), rules)
}

fn ip(arguments: &str) -> anyhow::Result<()> {
    run_ip(arguments, "")
}

fn run_ip(arguments: &str, input: &str) -> anyhow::Result<()> {
    let mut child = Command::new("ip")
        .args(arguments.split(' '))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context("cannot start ip")?;
    if let Some(mut stdin) = child.stdin.take()
        && !input.is_empty()
    {
        let written = stdin.write_all(input.as_bytes());
        written.context("cannot write to nft")?;
    }
    let output = child.wait_with_output().context("cannot wait for ip")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "ip {arguments}: {}", errors.trim());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Needs root, `ip` and `nft`. Without them the test checks nothing.
    #[test]
    fn namespaces_are_partitioned_healed_and_removed() {
        if let Some(missing) = Namespaces::missing() {
            eprintln!("skipped: {missing}");
            return;
        }
        let listed = || {
            let output = Command::new("ip").args(["netns", "list"]).output().unwrap();
            String::from_utf8_lossy(&output.stdout).into_owned()
        };
        let network = Namespaces::new(2).unwrap();
        let namespace = network.namespace(1);
        assert!(listed().contains(&namespace));
        let rules = || {
            let mut command = Command::new("ip");
            command.args(["netns", "exec", &namespace, "nft", "list", "ruleset"]);
            String::from_utf8_lossy(&command.output().unwrap().stdout).into_owned()
        };
        network.cut(&[vec![0], vec![1]]).unwrap();
        let other = network.node_address(0).unwrap();
        assert!(rules().contains(&format!("ip saddr {other} drop")));
        network.heal().unwrap();
        assert_eq!(rules(), "");
        network.heal().unwrap();
        drop(network);
        assert!(!listed().contains(&namespace));
    }
}
