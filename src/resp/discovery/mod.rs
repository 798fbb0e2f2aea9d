//! Tells Sentinel and cluster clients which node to use. Any node serves any key, so clients need no redirections.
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
    commands::command::DiscoveryCommand,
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
}

impl DiscoveryCommand {
    pub(super) fn answer(self, port: &Port, client: &Client) -> Reply {
        let socket = client.socket.as_ref();
        let is_cluster_port = socket.is_some_and(|socket| socket.kind == PortKind::Cluster);
        let describe: fn(&Layout) -> Reply = match self {
            Self::Role => {
                let (offset, replicas) = (Reply::Integer(0), Reply::Array(Vec::new()));
                return Reply::Array(vec![Reply::text("master"), offset, replicas]);
            }
            // If this command succeeds, StackExchange.Redis refuses databases and commands on keys of several slots.
            Self::Nodes if !is_cluster_port => return NOT_THE_CLUSTER_PORT.into(),
            Self::Nodes => Layout::nodes,
            Self::Info => Layout::info,
            Self::MyId => Layout::own_id,
            Self::Shards => Layout::shards,
            Self::Slots => Layout::slots,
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
}

/// A map whose keys are strings.
fn map(fields: impl IntoIterator<Item = (&'static str, Reply)>) -> Reply {
    let fields = fields.into_iter();
    Reply::Map(fields.map(|(name, it)| (Reply::text(name), it)).collect())
}
