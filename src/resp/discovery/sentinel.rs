//! The Sentinel port. It names this node as the master, needs no password, and serves no keys.
//!
//! Some clients, such as the pool of Jedis, change their master only when a Sentinel publishes `+switch-master`. They
//! subscribe at all Sentinels. A node does not know which node such a client uses, so it publishes the event whenever
//! any node stops being usable.
//!
//! - `connection`: reads commands and writes replies. `session`: executes commands. `subscriptions`: the channels of a
//!   connection. `master`: replies to SENTINEL and INFO.

mod connection;
mod master;
mod session;
mod subscriptions;
#[cfg(test)]
mod tests;

use std::{
    sync::{Arc, atomic::AtomicI64},
    time::Duration,
};

use tokio::{net::TcpListener, sync::watch};

use super::{Directory, Nodes, RedisNode};
use crate::{
    clock::Clock,
    frontend::{RequestGuard, accept},
    sync::{Mutex, lock},
    workers::IoThreads,
};

/// Interval at which a node with subscribers checks for nodes that are no longer usable.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// State that all connections of the Sentinel port share.
pub struct Sentinel {
    /// `server.resp.sentinel_name`.
    name: String,
    directory: Arc<dyn Directory>,
    /// The usable nodes at the last check that found any.
    usable: Mutex<Vec<RedisNode>>,
    /// The latest failover. A subscriber that reads slowly misses earlier ones.
    failovers: watch::Sender<Option<Arc<Failover>>>,
    /// Number of connections accepted so far.
    accepted: AtomicI64,
}

/// A node has stopped being usable.
struct Failover {
    lost: RedisNode,
    /// The state afterwards. At least one node is usable.
    nodes: Nodes,
}

impl Sentinel {
    /// `name` is the name of the master.
    #[must_use]
    pub fn new(name: String, directory: Arc<dyn Directory>) -> Arc<Self> {
        Arc::new(Self {
            name,
            directory,
            usable: Mutex::new(Vec::new()),
            failovers: watch::Sender::new(None),
            accepted: AtomicI64::new(0),
        })
    }

    /// Serves the port until `stop` completes.
    pub async fn serve(
        self: Arc<Self>,
        listener: TcpListener,
        guard: Arc<RequestGuard>,
        io_threads: IoThreads,
        stop: impl Future<Output = ()>,
    ) {
        let serve = |accepted, closing| {
            connection::serve(Arc::clone(&self), Arc::clone(&guard), accepted, closing)
        };
        let (open, name) = (&guard.connections, "Sentinel connection");
        accept(listener, open, &io_threads, name, stop, serve).await;
    }

    /// Publishes failovers as long as the node runs.
    pub async fn watch_nodes(self: Arc<Self>, clock: Arc<dyn Clock>) {
        loop {
            clock.tick(CHECK_INTERVAL).await;
            if self.failovers.receiver_count() > 0 {
                self.check();
            }
        }
    }

    /// Subscribes to the failovers that happen from now on.
    fn subscribe(&self) -> watch::Receiver<Option<Arc<Failover>>> {
        self.check();
        self.failovers.subscribe()
    }

    /// Publishes a failover if a node has stopped being usable since the last check. While no node is usable, the
    /// failover stays pending.
    fn check(&self) {
        let mut usable = lock(&self.usable);
        let nodes = self.directory.nodes();
        let current: Vec<_> = nodes.usable().cloned().collect();
        if current.is_empty() || current == *usable {
            return;
        }
        let before = std::mem::replace(&mut *usable, current);
        if let Some(lost) = before.into_iter().find(|node| !usable.contains(node)) {
            let failover = Arc::new(Failover { lost, nodes });
            self.failovers.send_replace(Some(failover));
        }
    }
}
