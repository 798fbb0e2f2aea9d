//! `shard-cache local up`.

use std::{collections::BTreeMap, io, path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};
use shard_cache_launcher::{self as launcher, Ports};

use super::{
    DirectoryArguments, TimeoutArguments, agreement,
    cluster::{LocalCluster, LocalNode, already_running},
    down, ports,
    redis_ports::{self, PortRange, RedisPorts},
};
use crate::{
    config::{environment, machine},
    connection::block_on,
    exit::{Exit, Failure},
    output,
    security::Secret,
};

/// Disables load shedding by CPU utilisation, because load tests of a local cluster use all CPU time.
const NO_CPU_SHEDDING: &str = "--set=server.limits.cpu_threshold=1";

const MAX_MEMORY: &str = "--set=server.cache.max_memory=";

/// Default of `--base-port`.
const BASE_PORT: u16 = 8080;

/// Number of lines to show from each log if the cluster does not start.
const LOG_LINES_ON_FAILURE: usize = 20;

/// Start a cluster on this machine, and wait until the nodes agree on the ring.
///
/// The nodes do not shed load when the CPU is busy, unless you set server.limits.cpu_threshold.
#[derive(Debug, Args)]
pub struct UpArguments {
    /// Number of nodes, 1 to 16.
    #[arg(
        short = 'n',
        long,
        value_name = "N",
        default_value_t = 3,
        value_parser = clap::value_parser!(u8).range(1..=16)
    )]
    nodes: u8,
    /// gRPC port of the first node. Its HTTP port is the next one, and the other nodes use the following pairs.
    #[arg(long, value_name = "PORT", default_value_t = BASE_PORT)]
    base_port: u16,
    /// Gossip port of the first node. The other nodes use the following ones.
    #[arg(long, value_name = "PORT", default_value_t = 7946)]
    gossip_base_port: u16,
    /// Redis Sentinel port of the first node. The other nodes use the following ones. Default: 26379, or any free
    /// ports if these are in use or the gRPC ports are not the default ones.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    sentinel_base_port: Option<u16>,
    /// Port of the first node for Redis cluster clients that need CLUSTER NODES. The other nodes use the following
    /// ones. Default: 7001, or any free ports as for --sentinel-base-port.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    cluster_base_port: Option<u16>,
    /// How to choose the ports.
    #[arg(long, value_enum, default_value_t)]
    ports: PortChoice,
    /// Create a secret for the cluster. It encrypts gossip and peer links, and keeps out other nodes.
    #[arg(long)]
    secure: bool,
    /// Keep the data of each node in DIR/NAME, so that the cluster has it again after `local down` and `local up`.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Put each three nodes into a replica set: node1 to node3 into set1, and so on.
    #[arg(long)]
    replica_sets: bool,
    /// Additional flags of `serve` for all nodes, after `--`: `local up -- --log-level debug`.
    #[arg(last = true, value_name = "FLAG")]
    flags: Vec<String>,
    #[command(flatten)]
    wait: TimeoutArguments,
    #[command(flatten)]
    directory: DirectoryArguments,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum)]
enum PortChoice {
    /// Consecutive ports from --base-port and --gossip-base-port.
    #[default]
    Base,
    /// Any free ports.
    Auto,
}

pub(super) fn run(arguments: &UpArguments, build_warning: Option<&str>) -> Result<Exit, Failure> {
    let directory = &arguments.directory.directory;
    if let Some(existing) = LocalCluster::find(directory)? {
        if existing.is_running() {
            return Err(already_running(directory));
        }
        output::note("removing the files of an earlier cluster, whose nodes have ended");
        existing.remove()?;
    }
    let count = usize::from(arguments.nodes);
    let ports = match arguments.ports {
        PortChoice::Base => {
            let ports = ports::consecutive(count, arguments.base_port, arguments.gossip_base_port)?;
            ports::check_free(&ports)?;
            ports
        }
        PortChoice::Auto => (0..count)
            .map(|_| Ports::free())
            .collect::<io::Result<_>>()
            .map_err(|error| Failure::system("no free port", &error))?,
    };
    let mut flags = arguments.flags.clone();
    let secret = arguments
        .secure
        .then(|| LocalCluster::secret_file(directory));
    let secret = secret.transpose()?;
    flags.extend(
        secret
            .iter()
            .map(|file| format!("--secret-file={}", file.display())),
    );
    let variables = environment::variables();
    let range = |field, base: Option<u16>, usual| match base {
        Some(base) => PortRange::From(base),
        None if is_set_by_user(field, &flags, &variables) => PortRange::Unset,
        // Another local cluster may start with the usual ports at the same time.
        None if ports[0].grpc != BASE_PORT => PortRange::Free,
        None => PortRange::Preferred(usual),
    };
    let sentinel = range("sentinel_port", arguments.sentinel_base_port, 26379);
    let cluster = range("cluster_port", arguments.cluster_base_port, 7001);
    let redis_ports = redis_ports::choose(&ports, sentinel, cluster)?;
    let mut nodes = nodes(&ports, &redis_ports, &flags, &variables);
    for (index, node) in nodes
        .iter_mut()
        .enumerate()
        .filter(|_| arguments.replica_sets)
    {
        (node.arguments).push(format!("--set=node.replica_set=set{}", index / 3 + 1));
    }
    if let Some(parent) = &arguments.data_dir {
        let parent = std::path::absolute(parent);
        let parent = parent.map_err(|error| Failure::system("invalid --data-dir", &error))?;
        for node in &mut nodes {
            let directory = parent.join(&node.name);
            (node.arguments).push(format!("--data-dir={}", directory.display()));
        }
    }
    let cluster = LocalCluster::create(directory, nodes)?;
    if let Some(file) = secret {
        let written = Secret::generate().and_then(|secret| secret.write(&file));
        written.or_else(|error| cluster.remove().and(Err(error.into())))?;
    }
    match start(&cluster, arguments.wait.timeout) {
        Ok(()) => {
            output::write_line(&render(&cluster))?;
            if let Some(warning) = build_warning {
                output::note(warning);
            }
            Ok(Exit::Ok)
        }
        Err(failure) => {
            show_logs(&cluster);
            down::end(&cluster, Duration::ZERO)?;
            Err(failure)
        }
    }
}

/// The nodes with the arguments of their processes. All nodes get the first node as their seed. The first node itself
/// ignores this seed.
fn nodes(
    ports: &[Ports],
    redis_ports: &[RedisPorts],
    flags: &[String],
    variables: &BTreeMap<String, String>,
) -> Vec<LocalNode> {
    let is_unset = |field| !is_set_by_user(field, flags, variables);
    let threshold = is_unset("cpu_threshold").then(|| NO_CPU_SHEDDING.to_owned());
    // The nodes share half of the machine's memory. By default, each node would use that much on its own.
    let memory = (is_unset("max_memory") && ports.len() > 1).then(|| {
        let share = machine::memory_bytes() / 2 / ports.len() as u64;
        format!("{MAX_MEMORY}{share}")
    });
    let seed = ports.first().map_or(0, |first| first.gossip);
    let seeds = [format!("127.0.0.1:{seed}")];
    let min_members = ports.len().min(2);
    let node = |(index, ports): (usize, &Ports)| {
        let name = format!("node{}", index + 1);
        let mut arguments = launcher::arguments(&name, *ports, &seeds, min_members);
        arguments.push("--set=server.threads=1".to_owned());
        arguments.extend(redis_ports[index].arguments());
        arguments.extend(threshold.clone());
        arguments.extend(memory.clone());
        arguments.extend_from_slice(flags);
        LocalNode {
            name,
            ports: *ports,
            redis_ports: redis_ports[index],
            arguments,
        }
    };
    ports.iter().enumerate().map(node).collect()
}

/// Whether the user may have set a field, with a flag, an environment variable or a configuration file.
fn is_set_by_user(field: &str, flags: &[String], variables: &BTreeMap<String, String>) -> bool {
    let names = |text: &str| {
        let text = text.to_ascii_lowercase();
        text.contains(field) || text.contains("config")
    };
    flags.iter().any(|flag| names(flag)) || variables.keys().any(|name| names(name))
}

fn start(cluster: &LocalCluster, timeout: Duration) -> Result<(), Failure> {
    for node in &cluster.nodes {
        cluster.start(node)?;
    }
    let all: Vec<_> = cluster.nodes.iter().collect();
    block_on(async {
        tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => Err(Failure::failed("interrupted")),
            agreed = agreement::wait(cluster, &all, timeout) => agreed,
        }
    })
}

fn show_logs(cluster: &LocalCluster) {
    for node in &cluster.nodes {
        let tail = cluster.log_tail(node, LOG_LINES_ON_FAILURE);
        output::note(&format!(
            "--- last log lines of {} ---\n{}",
            node.name,
            output::printable(&tail)
        ));
    }
}

fn render(cluster: &LocalCluster) -> String {
    let columns = [
        "NODE",
        "GRPC",
        "HTTP",
        "GOSSIP AND PEERS",
        "SENTINEL",
        "REDIS CLUSTER",
    ];
    let address = |port: Option<u16>| port.map_or("-".to_owned(), |it| format!("localhost:{it}"));
    let rows = cluster.nodes.iter().map(|node| {
        vec![
            node.name.clone(),
            node.endpoint(),
            format!("http://localhost:{}", node.ports.http),
            format!("127.0.0.1:{}", node.ports.gossip),
            address(node.redis_ports.sentinel),
            address(node.redis_ports.cluster),
        ]
    });
    let headline = match cluster.nodes.len() {
        1 => "1 node is up.".to_owned(),
        count => format!("{count} nodes are up and agree on the ring."),
    };
    format!("{headline}\n{}", output::table(&columns, rows))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Arguments of each node of a cluster, with flags and variables of the user.
    fn arguments(count: usize, flags: &[&str], variables: &[&str]) -> Vec<Vec<String>> {
        let ports = ports::consecutive(count, 8080, 7946).unwrap();
        let flags: Vec<_> = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let variables = variables.iter();
        let variables = variables.map(|name| ((*name).to_owned(), "0.5".to_owned()));
        let redis_ports = vec![RedisPorts::default(); count];
        let nodes = nodes(&ports, &redis_ports, &flags, &variables.collect());
        nodes.into_iter().map(|node| node.arguments).collect()
    }

    #[test]
    fn the_first_node_is_the_seed_and_two_nodes_form_the_ring() {
        let nodes = arguments(3, &["--log-level=debug"], &[]);
        for node in &nodes {
            assert!(node.contains(&"--seed=127.0.0.1:7946".to_owned()));
            assert!(node.contains(&"--min-members=2".to_owned()));
            assert_eq!(node.last().unwrap(), "--log-level=debug");
        }
        assert!(nodes[2].contains(&"--node-name=node3".to_owned()));
        assert!(nodes[2].contains(&"--grpc-port=8084".to_owned()));
        assert!(arguments(1, &[], &[])[0].contains(&"--min-members=1".to_owned()));
    }

    #[test]
    fn the_nodes_share_the_default_memory_unless_the_user_sets_it() {
        let memory = |count, flag: &str| {
            let share = |node: &Vec<String>| {
                let mut given = node.iter();
                given.find_map(|argument| argument.strip_prefix(MAX_MEMORY)?.parse::<u64>().ok())
            };
            let nodes = arguments(count, &[flag], &[]);
            nodes.iter().map(share).sum::<Option<u64>>()
        };
        let of_three = memory(3, "--log-level=debug").unwrap();
        assert!(of_three <= machine::memory_bytes() / 2);
        assert_eq!(memory(1, "--log-level=debug"), None);
        assert_eq!(memory(3, "--set=server.cache.max_memory=1GiB"), None);
    }

    #[test]
    fn load_shedding_is_off_unless_the_user_configures_it() {
        for (flag, variable, is_off) in [
            ("--log-level=debug", "SHARD_CACHE_BIND", true),
            ("--set=server.limits.cpu_threshold=0.5", "", false),
            ("--config=node.yaml", "", false),
            ("", "SHARD_CACHE__SERVER__LIMITS__CPU_THRESHOLD", false),
            ("", "SHARD_CACHE_CONFIG", false),
        ] {
            let nodes = arguments(1, &[flag], &[variable]);
            let has_flag = nodes[0].contains(&NO_CPU_SHEDDING.to_owned());
            assert_eq!(has_flag, is_off, "{flag} {variable}");
        }
    }
}
