//! Routing of calls to the owners of keys. A background task polls the members and their health, so that calls never
//! wait for this information.

use std::{iter, sync::Arc, time::Duration};

use futures_util::future::join_all;
use shard_cache_proto::cluster::{Member, MembersResponse};
use tokio::sync::{Notify, watch};

use crate::{deadline::pause, error::ClientError, node::Node, options::ClientOptions, ring::Ring};

/// Interval between requests for the members, and between health checks of each member.
const REFRESH: Duration = Duration::from_secs(5);
/// Delay of the next refresh after a call without a response.
const REFRESH_SOON: Duration = Duration::from_millis(250);

/// The nodes of the cluster and the keys that they own. Clones of a client share it.
#[derive(Debug)]
pub(crate) struct Owners {
    /// The node that the client first connected to, at the endpoint that the application passed.
    connected: Arc<Node>,
    known: watch::Receiver<Option<ClusterMap>>,
    failed: Arc<Notify>,
}

#[derive(Debug)]
struct ClusterMap {
    ring: Ring,
    /// The node of each member, in the order of `ring.members()`. `None` if the member's address is not a valid
    /// endpoint.
    nodes: Vec<Option<Arc<Node>>>,
}

impl Owners {
    /// Starts the background task, which ends with the last clone of the client. Must be called within a tokio runtime.
    #[allow(
        clippy::disallowed_methods,
        reason = "a client runs in its application's runtime, and the task ends with the client"
    )]
    pub(crate) fn follow(connected: Arc<Node>, options: ClientOptions) -> Self {
        let (cluster, known) = watch::channel(None);
        let failed = Arc::new(Notify::new());
        let follower = Follower {
            connected: Arc::clone(&connected),
            options,
            members: None,
            cluster: cluster.clone(),
            failed: Arc::clone(&failed),
        };
        tokio::spawn(async move {
            tokio::select! {
                () = cluster.closed() => {}
                () = follower.run() => {}
            }
        });
        Self {
            connected,
            known,
            failed,
        }
    }

    /// Chooses the node for a call. Never chooses `tried`, at which the call has already failed. Prefers the first
    /// ready owner of the key, then `connected` if it is ready, and then any other ready node.
    ///
    /// If no node is ready, the health checks may have timed out only because the client's own process was paused. This
    /// method then chooses in the same order among the nodes that have ever been ready. Returns `None` if there is no
    /// such node.
    pub(crate) fn choose(&self, key: Option<&str>, tried: Option<&Arc<Node>>) -> Option<Arc<Node>> {
        let choose = |is_fit| self.choose_among(key, tried, is_fit);
        choose(Node::is_ready).or_else(|| choose(Node::was_ready))
    }

    fn choose_among(
        &self,
        key: Option<&str>,
        tried: Option<&Arc<Node>>,
        is_fit: fn(&Node) -> bool,
    ) -> Option<Arc<Node>> {
        let is_fit =
            |node: &&Arc<Node>| is_fit(node) && tried.is_none_or(|tried| !Arc::ptr_eq(tried, node));
        let known = self.known.borrow();
        let known = known.as_ref();
        let owners = known.zip(key).and_then(|(known, key)| {
            let owners = known.ring.owner_indices(key.as_bytes());
            let mut owners = owners.filter_map(|index| known.nodes[index].as_ref());
            owners.find(is_fit)
        });
        let any = || {
            let others = known
                .into_iter()
                .flat_map(|known| known.nodes.iter().flatten());
            iter::once(&self.connected).chain(others).find(is_fit)
        };
        owners.or_else(any).cloned()
    }

    /// Records a failed call. If the node has not responded, it counts as not ready until its next successful health
    /// check.
    pub(crate) fn failed(&self, node: &Node, error: &ClientError) {
        if error.is_silence() {
            node.set_ready(false);
            self.failed.notify_one();
        }
    }
}

/// The background task: refreshes the members, and checks their health.
struct Follower {
    connected: Arc<Node>,
    options: ClientOptions,
    /// The newest list of members.
    members: Option<MembersResponse>,
    cluster: watch::Sender<Option<ClusterMap>>,
    failed: Arc<Notify>,
}

impl Follower {
    async fn run(mut self) {
        loop {
            self.probe().await;
            let members = self.fetch_members().await;
            if members.is_some() && members != self.members {
                self.members = members;
                self.publish();
                self.probe().await;
            }
            let soon = async {
                self.failed.notified().await;
                pause(REFRESH_SOON).await;
            };
            tokio::select! {
                () = pause(REFRESH) => {}
                () = soon => {}
            }
        }
    }

    /// Returns all nodes without duplicates, beginning with `connected`.
    fn nodes(&self) -> Vec<Arc<Node>> {
        let known = self.cluster.borrow();
        let members = known.iter().flat_map(|known| known.nodes.iter().flatten());
        let others = members.filter(|node| !Arc::ptr_eq(node, &self.connected));
        iter::once(&self.connected).chain(others).cloned().collect()
    }

    async fn probe(&self) {
        let nodes = self.nodes();
        join_all(nodes.iter().map(|node| node.probe())).await;
    }

    /// Gets the members from the first node that responds. Asks nodes that are ready first.
    async fn fetch_members(&self) -> Option<MembersResponse> {
        let mut nodes = self.nodes();
        nodes.sort_by_key(|node| !node.is_ready());
        for node in nodes {
            let members = node.members().await;
            if members.is_some() {
                return members;
            }
        }
        None
    }

    fn publish(&self) {
        let Some(ring) = self.members.clone().and_then(Ring::of_members) else {
            return;
        };
        let nodes = self.nodes();
        let node = |member: &Member| {
            let known = nodes.iter().find(|node| {
                // The endpoint of `connected` may be a host name that now resolves to another node. `connected` is then
                // not ready, and the client connects to the member's own address instead.
                let is_connected = Arc::ptr_eq(node, &self.connected) && node.is_ready();
                node.name() == Some(&member.name)
                    && (is_connected || node.endpoint == member.grpc_address)
            });
            known.cloned().or_else(|| {
                let node = Node::member(
                    &member.name,
                    &member.grpc_address,
                    self.options,
                    self.connected.credentials.clone(),
                );
                node.ok().map(Arc::new)
            })
        };
        let nodes = ring.members().iter().map(node).collect();
        self.cluster.send_replace(Some(ClusterMap { ring, nodes }));
    }
}
