//! A cluster of several nodes, and conditions to wait for.

use std::{
    collections::BTreeSet,
    ops::{Deref, Index, IndexMut},
    path::Path,
    thread,
    time::Duration,
};

use futures_util::future::join_all;
use shard_cache_client::Client;
use shard_cache_launcher::health::{Health, agree};
use tokio::sync::OnceCell;

use super::{LaunchOptions, NodeProcess, PATIENCE, RESPONSE_TIMEOUT, until};

/// Options for starting a cluster.
#[derive(Clone, Default)]
pub(crate) struct Options {
    settings: Vec<(String, String)>,
}

impl Options {
    /// Sets a setting, given by its dotted path, on every node.
    pub(crate) fn setting(mut self, path: &str, value: impl ToString) -> Self {
        self.settings.push((path.to_owned(), value.to_string()));
        self
    }
}

/// The nodes `n1`, `n2` and so on. `n1` is the seed of the others.
pub(crate) struct Cluster {
    nodes: Vec<NodeProcess>,
}

/// A reference to the cluster that tests share. See [`Cluster::shared`].
pub(crate) struct Shared {
    cluster: &'static Cluster,
}

impl Deref for Shared {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        self.cluster
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        if thread::panicking() {
            self.cluster.nodes.iter().for_each(NodeProcess::show_log);
        }
    }
}

impl Cluster {
    /// Returns a cluster of three nodes with default settings. All tests that call this function share the cluster.
    ///
    /// Use it only if the test has its own keys, stops no node, needs no settings, and checks no metric that other
    /// tests change.
    pub(crate) async fn shared() -> Shared {
        static CLUSTER: OnceCell<Cluster> = OnceCell::const_new();
        let start = async || {
            let cluster = Self::start(3, Options::default()).await;
            cluster.nodes.iter().for_each(NodeProcess::keep);
            cluster
        };
        Shared {
            cluster: CLUSTER.get_or_init(start).await,
        }
    }

    /// Starts `count` nodes, and waits until they are ready and agree on the members and the ring.
    pub(crate) async fn start(count: usize, options: Options) -> Self {
        let launch = |number: usize| {
            let mut launch = LaunchOptions::new(&format!("n{number}"), count.min(2));
            if count == 1 {
                launch = launch.setting("cluster.bootstrap_wait", "100ms");
            }
            launch.settings.extend(options.settings.iter().cloned());
            launch
        };
        Self::launch((1..=count).map(launch)).await
    }

    /// Starts these nodes, with the first one as the seed of the others, and waits until they agree on the ring.
    pub(crate) async fn launch(launches: impl IntoIterator<Item = LaunchOptions>) -> Self {
        let mut launches = launches.into_iter();
        let first = launches.next().expect("at least one node").start().await;
        let seed = first.addresses().peer;
        let mut nodes = vec![first];
        nodes.extend(join_all(launches.map(|launch| launch.seed(seed).start())).await);
        let cluster = Self::of(nodes);
        cluster.wait_until_ready().await;
        cluster
    }

    /// Starts three nodes with this configuration file, and waits until they agree on the ring.
    pub(crate) async fn start_by(config: &Path) -> Self {
        let launch = |name: &str| {
            LaunchOptions::new(name, 2)
                .argument("--config")
                .argument(config.display())
        };
        Self::launch(["n1", "n2", "n3"].map(launch)).await
    }

    /// Wraps nodes that the test has started itself.
    pub(crate) const fn of(nodes: Vec<NodeProcess>) -> Self {
        Self { nodes }
    }

    pub(crate) fn nodes(&self) -> &[NodeProcess] {
        &self.nodes
    }

    /// Waits until every node is ready, has the same ring, and sees every node alive and in the ring.
    pub(crate) async fn wait_until_ready(&self) {
        self.wait_until_ready_within(PATIENCE).await;
    }

    pub(crate) async fn wait_until_ready_within(&self, deadline: Duration) {
        until("all nodes agree", deadline, async || self.agree().await).await;
    }

    /// Waits until every node reports that it can stop without losing acknowledged writes.
    pub(crate) async fn wait_until_safe(&self) {
        until("all nodes are safe to stop", PATIENCE, async || {
            self.agree().await?;
            for node in &self.nodes {
                let client = node.client().await;
                let response = client.safe_to_stop().await;
                let response = response.map_err(|error| error.to_string())?;
                if !response.safe {
                    return Err(format!("{}: {:?}", response.node, response.reasons));
                }
            }
            Ok(())
        })
        .await;
    }

    async fn agree(&self) -> Result<(), String> {
        let names: BTreeSet<&str> = self.nodes.iter().map(NodeProcess::name).collect();
        let mut all = Vec::new();
        for node in &self.nodes {
            all.push(Health::of(node.addresses().http, RESPONSE_TIMEOUT).await?);
        }
        agree(&all, names.len())?;
        for node in &self.nodes {
            let members = node.members().await?;
            let whole: BTreeSet<&str> = members
                .iter()
                .filter(|member| member.liveness == "alive" && member.in_ring)
                .map(|member| member.name.as_str())
                .collect();
            if whole != names {
                return Err(format!("{} sees {members:?}", node.name()));
            }
        }
        Ok(())
    }

    /// Waits until each of `observers` has declared the node `name` down.
    pub(crate) async fn wait_until_down(&self, observers: &[usize], name: &str) {
        until(&format!("{name} is seen down"), PATIENCE, async || {
            for &observer in observers {
                let node = &self.nodes[observer];
                let members = node.members().await?;
                if !members
                    .iter()
                    .any(|member| member.name == name && member.liveness == "down")
                {
                    return Err(format!("{} sees {members:?}", node.name()));
                }
            }
            Ok(())
        })
        .await;
    }

    /// Waits until none of these nodes has pending hints.
    pub(crate) async fn wait_until_nothing_is_owed(&self, nodes: &[usize]) {
        until("all hints are delivered", PATIENCE, async || {
            for &node in nodes {
                let node = &self.nodes[node];
                let pending = node.metric("shardcache_hints_pending", &[]).await?;
                if pending > 0 {
                    return Err(format!("{} has {pending} pending", node.name()));
                }
            }
            Ok(())
        })
        .await;
    }

    /// The sum of a metric over these nodes.
    pub(crate) async fn sum(&self, nodes: &[usize], name: &str, labels: &[(&str, &str)]) -> u64 {
        let mut sum = 0;
        for &node in nodes {
            sum += self.nodes[node].figure(name, labels).await;
        }
        sum
    }

    /// A client of one node, with `RESPONSE_TIMEOUT` as the timeout of its calls.
    pub(crate) async fn client(&self, node: usize) -> Client {
        self.nodes[node].client().await
    }

    /// A client for each node, with `RESPONSE_TIMEOUT` as the timeout of its calls.
    pub(crate) async fn clients(&self) -> Vec<Client> {
        let mut clients = Vec::with_capacity(self.nodes.len());
        for node in &self.nodes {
            clients.push(node.client().await);
        }
        clients
    }
}

impl Index<usize> for Cluster {
    type Output = NodeProcess;

    fn index(&self, node: usize) -> &NodeProcess {
        &self.nodes[node]
    }
}

impl IndexMut<usize> for Cluster {
    fn index_mut(&mut self, node: usize) -> &mut NodeProcess {
        &mut self.nodes[node]
    }
}
