//! Tells Sentinel and cluster clients which node to use. Any node serves any key, so by default only a node that stops
//! redirects clients.
//!
//! - `nodes`: the nodes that can serve a client, and their order.
//! - `routes`: the primary of each hash slot, with `cluster.key_hash: redis`.
//! - `cluster`: replies to CLUSTER.
//! - `known_addresses`: the addresses to which a client follows MOVED.
//! - `sentinel`: the Sentinel port.

mod cluster;
mod known_addresses;
mod nodes;
mod routes;
mod sentinel;

use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;

pub(super) use self::routes::Routes;
use self::{
    cluster::{Layout, Shard},
    known_addresses::KnownAddresses,
};
pub use self::{
    nodes::{Directory, Endpoint, Nodes, RedisNode, RingView},
    sentinel::Sentinel,
};
use super::{
    Port,
    clients::{Client, KeyFilter, PortKind},
    commands::command::DiscoveryCommand,
    monitoring::info::REPLICATION_OFFSET,
    wire::{fault::Fault, reply::Reply},
};
use crate::{
    clock::Monotonic,
    key::hash_slot,
    sync::{Mutex, lock},
};

/// The reply to CLUSTER NODES on the client port. It begins like the error of a Redis server without cluster mode,
/// which clients compare.
const NOT_THE_CLUSTER_PORT: Fault = Fault::Other(
    "ERR This instance has cluster support disabled for CLUSTER NODES on this port: use server.resp.cluster_port",
);

/// Socket.IO's adapter adds the replies to PUBSUB of only the primaries with this library, and of all nodes with others.
const ASKS_ONLY_PRIMARIES: &str = "node-redis";

/// The subscribers that PUBSUB reports. Cluster clients add the replies of several nodes, and must count each subscriber once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SubscriberScope {
    Cluster,
    /// Those of this node, as in Redis Cluster.
    Node,
    /// None, because the client's primary reports all.
    Empty,
}

/// The source of the nodes that cluster clients may use. Empty in a node without ports, such as a simulated one.
#[derive(Default)]
pub(crate) struct Discovery {
    directory: OnceLock<Arc<dyn Directory>>,
    routes: Arc<ArcSwapOption<Routes>>,
    /// Held while the routes are computed from their predecessor.
    refreshing: Mutex<()>,
    known_addresses: Mutex<KnownAddresses>,
}

impl Discovery {
    /// Sets the source of the nodes. Later calls have no effect.
    pub(crate) fn start(&self, directory: Arc<dyn Directory>) {
        self.directory.get_or_init(|| directory);
        self.refresh_routes();
    }

    /// The latest routes. `None` if all hash slots have one primary.
    pub(super) fn routes(&self) -> Option<Arc<Routes>> {
        self.routes.load_full()
    }

    /// Updates the routes, and returns whether there are any.
    pub(crate) fn update_routes(&self) -> bool {
        self.refresh_routes().is_some()
    }

    /// Like [`Self::routes`], but first updates them.
    pub(super) fn refresh_routes(&self) -> Option<Arc<Routes>> {
        let (directory, _refreshing) = (self.directory.get()?, lock(&self.refreshing));
        let ((ring_view, now), nodes, before) =
            (directory.ring_view()?, directory.nodes(), self.routes());
        // A stopping node redirects clients for a while after it has closed its links.
        let is_last = !ring_view.is_admitting && nodes.peers.is_empty();
        if !before.as_ref().is_some_and(|it| {
            is_last && directory.is_stopping() || it.is_current(&ring_view, &nodes, now)
        }) {
            self.routes.store(Some(Arc::new(Routes::new(
                ring_view,
                nodes,
                before.as_deref(),
                now,
            ))));
        }
        self.routes()
    }

    /// For a client of this port, which keys belong to this node. `None` if all do.
    pub(super) fn own_keys(&self, kind: PortKind) -> Option<KeyFilter> {
        let routes = (kind == PortKind::Cluster && self.routes.load().is_some())
            .then(|| Arc::clone(&self.routes))?;
        Some(Box::new(move |name| {
            routes
                .load()
                .as_ref()
                .is_none_or(|it| it.serves(hash_slot(name)))
        }))
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.directory.get().is_some_and(|it| it.is_stopping())
    }

    /// For a client of the cluster port, its primary, unless that is this node. With routes, each node is a primary.
    pub(super) fn other_primary(&self, client: &Client) -> Option<Endpoint> {
        (client.port_kind() == PortKind::Cluster).then(|| self.other_primary_at_any_port(client))?
    }

    fn other_primary_at_any_port(&self, client: &Client) -> Option<Endpoint> {
        let socket = client
            .socket
            .as_ref()
            .filter(|_| self.routes.load().is_none())?;
        let listing =
            self.directory
                .get()?
                .nodes()
                .list(socket.kind, socket.remote.ip(), socket.local.ip());
        listing
            .usable
            .into_iter()
            .next()
            .filter(|it| it.id != listing.own.id)
            .map(|it| it.address)
    }

    /// `is_read_only` is whether the client has sent READONLY. On the client port, only this shows that it is a cluster client.
    pub(super) fn subscriber_scope(&self, client: &Client, is_read_only: bool) -> SubscriberScope {
        let asks_one_node = || {
            let library = &client.profile.labels().library_name;
            self.routes.load().is_none() && library.starts_with(ASKS_ONLY_PRIMARIES)
        };
        match client.port_kind() {
            PortKind::Standalone
                if is_read_only
                    && !asks_one_node()
                    && self.other_primary_at_any_port(client).is_some() =>
            {
                SubscriberScope::Empty
            }
            PortKind::Cluster if self.routes.load().is_some() => SubscriberScope::Node,
            // Clients on other machines subscribe at other primaries, which this client knows only as replicas.
            PortKind::Cluster if !asks_one_node() && self.other_primary(client).is_some() => {
                SubscriberScope::Empty
            }
            _ => SubscriberScope::Cluster,
        }
    }

    /// Whether the client would refuse a redirection to the primary of this hash slot.
    pub(super) fn is_primary_unknown(
        &self,
        routes: &Routes,
        hash_slot: u16,
        client: &Client,
        now: Monotonic,
    ) -> bool {
        let address = routes
            .primary(hash_slot)
            .and_then(|it| it.cluster_address.as_ref());
        address
            .zip(client.socket.as_ref())
            .is_some_and(|(address, socket)| {
                lock(&self.known_addresses).is_unknown(socket.remote.ip(), address, now)
            })
    }

    /// The reply that sends a client to its [other primary](Self::other_primary).
    pub(super) fn moved_to_other_primary(&self, client: &Client, hash_slot: u16) -> Option<Reply> {
        Some(moved(hash_slot, &self.other_primary(client)?))
    }
}

/// Cluster clients repeat the command at this address, and ask for the slots again.
fn moved(hash_slot: u16, Endpoint { host, port }: &Endpoint) -> Reply {
    Reply::error(format!("MOVED {hash_slot} {host}:{port}"))
}

/// `serves_all_keys` is whether the client has sent ALLKEYS, as `import` and `backup` do. They need the other nodes on any port.
pub(super) fn answer(
    command: DiscoveryCommand,
    port: &Port,
    client: &Client,
    serves_all_keys: bool,
) -> Reply {
    let socket = client.socket.as_ref();
    let is_cluster_port = client.port_kind() == PortKind::Cluster;
    let describe: fn(&Layout) -> Reply = match command {
        DiscoveryCommand::Role => {
            let offset = Reply::Integer(REPLICATION_OFFSET);
            return Reply::Array(match port.discovery.other_primary(client) {
                None => vec![Reply::text("master"), offset, Reply::Array(Vec::new())],
                Some(Endpoint { host, port }) => {
                    vec![
                        Reply::text("slave"),
                        Reply::text(host),
                        Reply::Integer(port.into()),
                        Reply::text("connected"),
                        offset,
                    ]
                }
            });
        }
        // If CLUSTER SLOTS succeeds, rueidis enters cluster mode, and panics at a command on keys of several slots.
        _ if client.port_kind() == PortKind::StandaloneOnly && !serves_all_keys => {
            return Fault::NoCluster.into();
        }
        // If this command succeeds, StackExchange.Redis refuses databases and commands on keys of several slots.
        DiscoveryCommand::Nodes if !is_cluster_port => return NOT_THE_CLUSTER_PORT.into(),
        DiscoveryCommand::Nodes => Layout::nodes,
        DiscoveryCommand::Info => Layout::info,
        DiscoveryCommand::MyId => Layout::own_id,
        DiscoveryCommand::Shards => Layout::shards,
        DiscoveryCommand::Slots => Layout::slots,
    };
    let (Some(directory), Some(socket)) = (port.discovery.directory.get(), socket) else {
        return Fault::NoCluster.into();
    };
    let (remote, local) = (socket.remote.ip(), socket.local.ip());
    let has_tls = !port.guard.ports.expiry().is_zero();
    let mut layout = match port.discovery.refresh_routes() {
        // Clients give each node one role, so a primary cannot be listed as a replica of other ranges.
        Some(routes) => Layout {
            own: routes.own(local),
            shards: Vec::from_iter(routes.ranges(local).into_iter().map(|(primary, ranges)| {
                Shard {
                    nodes: vec![primary],
                    ranges,
                }
            })),
            failed: Vec::new(),
            epoch: routes.epoch,
            has_tls,
        },
        None => Layout::of_one_shard(directory.nodes().list(socket.kind, remote, local), has_tls),
    };
    if is_cluster_port && matches!(command, DiscoveryCommand::Nodes | DiscoveryCommand::Info) {
        layout.add_failed(directory.known_peers());
    }
    if matches!(command, DiscoveryCommand::Nodes) && !layout.shards.is_empty() {
        let now = port.guard.clock.monotonic();
        lock(&port.discovery.known_addresses).record(remote, layout.addresses(), now);
    }
    describe(&layout)
}
