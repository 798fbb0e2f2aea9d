//! Tells Sentinel and cluster clients which node to use. Any node serves any key, so only a node that stops redirects clients.
//!
//! - `nodes`: the nodes that can serve a client, and their order.
//! - `cluster`: replies to CLUSTER.
//! - `sentinel`: the Sentinel port.

mod cluster;
mod nodes;
mod sentinel;

use std::sync::{Arc, OnceLock};

use self::cluster::Layout;
pub use self::{
    nodes::{Directory, Endpoint, Nodes, RedisNode},
    sentinel::Sentinel,
};
use super::{
    Port,
    clients::{Client, PortKind},
    commands::{command::DiscoveryCommand, key_slot::key_slot},
    monitoring::info::REPLICATION_OFFSET,
    wire::{fault::Fault, reply::Reply},
};

/// The reply to CLUSTER NODES on the client port. It begins like the error of a Redis server without cluster mode,
/// which clients compare.
const NOT_THE_CLUSTER_PORT: Fault = Fault::Other(
    "ERR This instance has cluster support disabled for CLUSTER NODES on this port: use server.resp.cluster_port",
);

/// The source of the nodes that cluster clients may use. Empty in a node without ports, such as a simulated one.
#[derive(Default)]
pub(crate) struct Discovery(OnceLock<Arc<dyn Directory>>);

impl Discovery {
    /// Sets the source of the nodes. Later calls have no effect.
    pub(crate) fn start(&self, directory: Arc<dyn Directory>) {
        self.0.get_or_init(|| directory);
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.0.get().is_some_and(|it| it.is_stopping())
    }

    /// For a client of the cluster port, its primary, unless that is this node.
    pub(super) fn other_primary(&self, client: &Client) -> Option<Endpoint> {
        let socket = client
            .socket
            .as_ref()
            .filter(|it| it.kind == PortKind::Cluster)?;
        let listing =
            self.0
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

    /// The reply that sends a client to its primary. Cluster clients then ask for the slots again.
    pub(super) fn moved(&self, client: &Client, key: &[u8]) -> Option<Reply> {
        let Endpoint { host, port } = self.other_primary(client)?;
        Some(Reply::error(format!(
            "MOVED {} {host}:{port}",
            key_slot(key)
        )))
    }
}

pub(super) fn answer(command: DiscoveryCommand, port: &Port, client: &Client) -> Reply {
    let socket = client.socket.as_ref();
    let is_cluster_port = socket.is_some_and(|socket| socket.kind == PortKind::Cluster);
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
        // If this command succeeds, StackExchange.Redis refuses databases and commands on keys of several slots.
        DiscoveryCommand::Nodes if !is_cluster_port => return NOT_THE_CLUSTER_PORT.into(),
        DiscoveryCommand::Nodes => Layout::nodes,
        DiscoveryCommand::Info => Layout::info,
        DiscoveryCommand::MyId => Layout::own_id,
        DiscoveryCommand::Shards => Layout::shards,
        DiscoveryCommand::Slots => Layout::slots,
    };
    let (Some(directory), Some(socket)) = (port.discovery.0.get(), socket) else {
        return Fault::NoCluster.into();
    };
    let (remote, local) = (socket.remote.ip(), socket.local.ip());
    describe(&Layout {
        listing: directory.nodes().list(socket.kind, remote, local),
        has_tls: !port.guard.ports.expiry().is_zero(),
    })
}
