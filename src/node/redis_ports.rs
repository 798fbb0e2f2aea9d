//! Serves the optional ports for Redis clients, and starts the tasks by which these clients find the nodes.

use std::{sync::Arc, time::Duration};

use super::{Advertised, Node, addresses::RedisListeners, redis_directory::RedisDirectory};
use crate::{
    frontend::RequestGuard,
    resp::{self, PortKind, discovery::Sentinel},
    workers::IoThreads,
};

/// How long the cluster port redirects clients after the links to the peers have closed. Until then, a peer can still name this
/// node as the primary.
const REDIRECTION_TIME: Duration = Duration::from_millis(500);
/// How often the node checks which slots it serves on the cluster port.
const ROUTES_INTERVAL: Duration = Duration::from_millis(100);

impl Node {
    /// Closes the cluster port. Call this after the links to the peers have closed.
    pub(super) async fn end_redirections(&self) {
        if self
            .redis_port
            .get()
            .is_some_and(|port| port.has_cluster_clients())
        {
            self.context.clock.sleep(REDIRECTION_TIME).await;
        }
        self.stop_redirections.cancel();
    }

    /// Call this before the client port accepts connections.
    pub(super) fn serve_redis(
        &self,
        listeners: RedisListeners,
        guard: &Arc<RequestGuard>,
        commands: &Arc<resp::Port>,
        advertised: &Advertised,
        io_threads: &IoThreads,
    ) {
        let workers = &self.context.workers;
        let directory = RedisDirectory::new(Arc::clone(&self.status), self.addresses, advertised);
        commands.discovery.start(Arc::clone(&directory) as _);
        self.redis_port.get_or_init(|| Arc::clone(commands));
        let following = Arc::clone(&directory).follow_peers();
        workers.spawn("Redis addresses", Box::pin(following));
        let (port, clock) = (Arc::clone(commands), Arc::clone(&self.context.clock));
        let routing = async move {
            while port.discovery.update_routes() {
                clock.tick(ROUTES_INTERVAL).await;
            }
        };
        workers.spawn("Redis routes", Box::pin(routing));
        for (kind, listeners) in [
            (PortKind::StandaloneOnly, listeners.standalone),
            (PortKind::Cluster, listeners.cluster),
        ] {
            for listener in listeners {
                let stop = match kind {
                    PortKind::Standalone | PortKind::StandaloneOnly => self.stop_clients.clone(),
                    PortKind::Cluster => self.stop_redirections.clone(),
                };
                let stop = stop.cancelled_owned();
                let port = Arc::clone(commands);
                let served = resp::serve(listener, port, kind, io_threads.clone(), stop);
                workers.spawn("Redis port", Box::pin(served));
            }
        }
        if listeners.sentinel.is_empty() {
            return;
        }
        let name = self.status.config.server.resp.sentinel_name.clone();
        let sentinel = Sentinel::new(name, directory);
        let watching = Arc::clone(&sentinel).watch_nodes(Arc::clone(&self.context.clock));
        workers.spawn("Sentinel failovers", Box::pin(watching));
        for listener in listeners.sentinel {
            // The port stops with the peer port, so that it names a peer during the whole graceful shutdown.
            let stop = self.stop_peers.clone().cancelled_owned();
            let guard = Arc::clone(guard);
            let served = Arc::clone(&sentinel).serve(listener, guard, io_threads.clone(), stop);
            workers.spawn("Sentinel port", Box::pin(served));
        }
    }
}
