//! Starts and ends the background tasks of nodes.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use shard_cache_node::{clock::BoxFuture, workers::Workers};

use super::{HostId, Shared, World};

/// Starts the background tasks of a node, and ends them all when the node stops or its process ends.
pub struct SimWorkers {
    shared: Arc<Shared>,
    host: HostId,
    life: u32,
    stopped: AtomicBool,
}

impl World {
    /// The [`Workers`] of a host. They start tasks only until its current process ends.
    pub fn workers(&self, host: HostId) -> SimWorkers {
        SimWorkers {
            shared: Arc::clone(&self.shared),
            host,
            life: self.life(host),
            stopped: AtomicBool::new(false),
        }
    }
}

impl Workers for SimWorkers {
    fn spawn(&self, _name: &'static str, task: BoxFuture<()>) {
        let is_current = self.shared.state().host(self.host).life == self.life;
        if is_current && !self.stopped.load(Ordering::Relaxed) {
            self.shared.spawn(self.host, true, task);
        }
    }

    fn stop(&self) -> BoxFuture<()> {
        if !self.stopped.swap(true, Ordering::Relaxed) {
            self.shared.end_tasks(self.host, true);
        }
        Box::pin(std::future::ready(()))
    }
}
