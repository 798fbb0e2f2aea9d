//! Runs nodes as local processes, without containers.
//!
//! - [`process`]: starts, kills, pauses and gracefully stops one node.
//! - [`network`]: network namespaces, so that nodes can be partitioned.
//! - [`sample`]: reads the state of nodes, and checks whether all have *settled*: they are healthy, agree on members
//!   and ring, and have neither unsettled slots nor pending hints.

pub(crate) mod network;
pub(crate) mod process;
pub(crate) mod sample;

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;
use shard_cache_client::{Client, ClientOptions};
use shard_cache_launcher::{
    self as launcher, Addresses, Ports,
    http::{self, Response},
    until,
};
use tokio::time::{Instant, sleep};

use self::{network::Namespaces, process::NodeProcess, sample::NodeSample};

/// Timeout for a node's response.
const RESPONSE_TIME: Duration = Duration::from_secs(2);
/// Pause between two polls of views and rings.
const POLL: Duration = Duration::from_millis(50);
/// Number of consecutive polls in which the nodes must be settled. One poll is not enough, because gossip about a
/// change may not have reached all nodes yet.
const AGREEMENTS: u32 = 3;

/// Parameters of a cluster.
#[derive(Clone, Debug)]
pub(crate) struct ClusterSpec {
    pub(crate) binary: PathBuf,
    /// Maximum number of nodes. Each node gets the addresses of all nodes as its seeds.
    pub(crate) nodes: usize,
    /// Number of nodes that form the first ring.
    pub(crate) first: usize,
    pub(crate) settings: Vec<(&'static str, String)>,
    pub(crate) logs: PathBuf,
    /// Whether each node gets a data directory beside its log. Its earlier contents are deleted.
    pub(crate) has_data_dirs: bool,
}

/// How long the nodes took to agree.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AgreementTimes {
    /// Time until all nodes saw all nodes alive.
    pub(crate) members: Duration,
    /// Time until all nodes also used the same ring.
    pub(crate) ring: Duration,
}

/// Nodes `n1`, `n2` and so on, with addresses that are fixed before they start. Dropping this kills the nodes and then
/// removes the network.
#[derive(Debug)]
pub(crate) struct Nodes {
    // The order of the fields matters: the processes are killed before the namespaces are removed.
    list: Vec<NodeProcess>,
    namespaces: Option<Namespaces>,
}

impl Nodes {
    /// Assigns addresses to the nodes, but starts none. Without namespaces, the nodes use ports on loopback.
    pub(crate) fn new(
        planned: &ClusterSpec,
        namespaces: Option<Namespaces>,
    ) -> anyhow::Result<Self> {
        let addresses = |node| match &namespaces {
            Some(namespaces) => namespaces.addresses(node),
            None => loopback_addresses(),
        };
        let addresses: anyhow::Result<Vec<_>> = (0..planned.nodes).map(addresses).collect();
        let addresses = addresses?;
        let seeds: Vec<String> = addresses.iter().map(|it| it.peer.to_string()).collect();
        let settings = planned.settings.iter();
        let settings = settings.map(|(path, value)| format!("--set={path}={value}"));
        let node = |(index, addresses): (usize, Addresses)| {
            let name = name(index);
            let own = launcher::arguments(&name, addresses.ports(), &seeds, planned.first);
            let bind = format!("--bind={}", addresses.grpc.ip());
            NodeProcess {
                binary: planned.binary.clone(),
                arguments: own
                    .into_iter()
                    .chain([bind])
                    .chain(settings.clone())
                    .collect(),
                addresses,
                namespace: namespaces.as_ref().map(|all| all.namespace(index)),
                data_dir: planned.has_data_dirs.then(|| {
                    let directory = planned.logs.join(format!("{name}-data"));
                    std::fs::remove_dir_all(&directory).ok();
                    directory
                }),
                log: planned.logs.join(format!("{name}.log")),
                name,
                process: None,
            }
        };
        Ok(Self {
            list: addresses.into_iter().enumerate().map(node).collect(),
            namespaces,
        })
    }

    pub(crate) fn node(&self, index: usize) -> &NodeProcess {
        &self.list[index]
    }

    pub(crate) fn node_mut(&mut self, index: usize) -> &mut NodeProcess {
        &mut self.list[index]
    }

    /// The network between the nodes, for partitions.
    pub(crate) fn network(&self) -> anyhow::Result<&Namespaces> {
        let namespaces = self.namespaces.as_ref();
        namespaces.context("nodes on loopback cannot be partitioned")
    }

    /// Client addresses, including those of nodes that have not started.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let nodes = self.list.iter();
        nodes.map(|node| node.addresses.grpc.to_string()).collect()
    }

    /// Indexes of the nodes that were started and not stopped.
    pub(crate) fn running(&self) -> Vec<usize> {
        let indices = 0..self.list.len();
        indices
            .filter(|node| self.list[*node].is_started())
            .collect()
    }

    /// Starts the nodes with indexes below `first`, and waits until they have settled.
    pub(crate) async fn start(&mut self, first: usize, longest: Duration) -> anyhow::Result<()> {
        for node in &mut self.list[..first] {
            node.spawn()?;
        }
        for node in &mut self.list[..first] {
            node.responses().await?;
        }
        self.at_rest(longest).await.map(drop)
    }

    /// Polls all running nodes once, concurrently.
    pub(crate) async fn samples(&self) -> anyhow::Result<Vec<NodeSample>> {
        let started = self.list.iter().filter(|node| node.is_started());
        sample::samples(started.map(|node| node.addresses.http)).await
    }

    /// Waits until all running nodes are healthy, agree on members and ring, and have neither unsettled slots nor
    /// pending hints. Returns the time at which this state began.
    pub(crate) async fn at_rest(&self, longest: Duration) -> anyhow::Result<Instant> {
        let mut agreements = 0;
        let mut since = Instant::now();
        until("all nodes have settled", longest, async || {
            let samples = self.samples().await;
            let rest =
                samples.and_then(|samples| sample::all_at_rest(&samples, self.running().len()));
            agreements = if rest.is_ok() { agreements + 1 } else { 0 };
            rest.map_err(|error| format!("{error:#}"))?;
            if agreements == 1 {
                since = Instant::now();
            }
            if agreements < AGREEMENTS {
                return Err("the nodes have only just settled".to_owned());
            }
            Ok(())
        })
        .await?;
        Ok(since)
    }

    /// Waits until all running nodes see each other and use the same ring. Returns how long each of these two
    /// conditions took, counted from `from`.
    pub(crate) async fn agreement(
        &self,
        from: Instant,
        longest: Duration,
    ) -> anyhow::Result<AgreementTimes> {
        let nodes = self.running().len();
        let (mut members, mut ring) = (None, None);
        loop {
            if let Ok(samples) = self.samples().await {
                let first = samples
                    .first()
                    .map(|sample| sample.health.ring_hash.clone());
                let sees_all = |sample: &NodeSample| sample.health.members_alive == nodes;
                let has_ring =
                    |sample: &NodeSample| Some(&sample.health.ring_hash) == first.as_ref();
                // If a condition no longer holds, the time at which it first held is discarded.
                let note = |noted: Option<Duration>, holds| {
                    let now = from.elapsed();
                    if holds { noted.or(Some(now)) } else { None }
                };
                members = note(members, samples.iter().all(sees_all));
                ring = note(ring, members.is_some() && samples.iter().all(has_ring));
            }
            if let (Some(members), Some(ring)) = (members, ring) {
                return Ok(AgreementTimes { members, ring });
            }
            anyhow::ensure!(
                from.elapsed() < longest,
                "the nodes do not agree within {longest:?}"
            );
            sleep(POLL).await;
        }
    }

    /// Waits until a node reports that it can be stopped without data loss.
    pub(crate) async fn safe_to_stop(&self, index: usize, longest: Duration) -> anyhow::Result<()> {
        let node = &self.list[index];
        let address = node.addresses.grpc.to_string();
        let client = Client::connect(&address, ClientOptions::default()).await?;
        let what = format!("{} is safe to stop", node.name);
        until(&what, longest, async || {
            let response = client.safe_to_stop().await;
            match response.map_err(|error| error.to_string())? {
                response if response.safe => Ok(()),
                response => Err(response.reasons.join("; ")),
            }
        })
        .await
    }

    /// Waits until a node reports that it is ready for clients.
    pub(crate) async fn ready(&mut self, index: usize, longest: Duration) -> anyhow::Result<()> {
        let address = self.list[index].addresses.http;
        let until_ready = until("a node is ready", longest, async || {
            match get(address, "/readyz").await? {
                response if response.status == 200 => Ok(()),
                response => Err(format!("/readyz says {}", response.status)),
            }
        });
        until_ready.await?;
        self.list[index].still_runs()
    }

    /// Fails if a process has exited that should be running.
    pub(crate) fn all_run(&mut self) -> anyhow::Result<()> {
        let started = self.list.iter_mut().filter(|node| node.is_started());
        for node in started {
            node.still_runs()?;
        }
        Ok(())
    }
}

pub(crate) fn name(index: usize) -> String {
    format!("n{}", index + 1)
}

fn loopback_addresses() -> anyhow::Result<Addresses> {
    let Ports { grpc, http, gossip } = Ports::free().context("no port is free")?;
    let [grpc, http, peer] =
        [grpc, http, gossip].map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    Ok(Addresses { grpc, http, peer })
}

pub(crate) async fn get(address: SocketAddr, path: &str) -> Result<Response, String> {
    http::get(address, path, RESPONSE_TIME).await
}

/// Creates a directory for the logs of this process's nodes.
pub(crate) fn log_directory(under: Option<&Path>, run: &str) -> anyhow::Result<PathBuf> {
    let own = format!("shard-cache-chaos-{}", std::process::id());
    let parent = under.map_or_else(|| std::env::temp_dir().join(own), Path::to_path_buf);
    let directory = parent.join(run);
    std::fs::create_dir_all(&directory)
        .with_context(|| format!("cannot create {}", directory.display()))?;
    Ok(directory)
}

/// Removes a directory that [`log_directory`] has created.
pub(crate) fn remove_logs(logs: &Path) {
    std::fs::remove_dir_all(logs).ok();
    // Removes the parent directory too. This fails harmlessly if it still contains logs of another scenario.
    logs.parent().map(std::fs::remove_dir);
}
