//! Checks in the background that no node is declared down during a test.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::task::JoinSet;

use super::{Cluster, http};

/// Pause between two checks.
const LOOK: Duration = Duration::from_millis(100);

/// Repeatedly asks every node how many members it sees alive. `finish` panics if a member was ever missing.
pub(crate) struct MemberMonitor {
    stop: Arc<AtomicBool>,
    monitors: JoinSet<(usize, Vec<String>)>,
}

impl MemberMonitor {
    pub(crate) fn start(cluster: &Cluster) -> Self {
        let addresses: Vec<_> = cluster
            .nodes()
            .iter()
            .map(|node| node.addresses().http)
            .collect();
        let count = addresses.len();
        let stop = Arc::new(AtomicBool::new(false));
        let mut monitors = JoinSet::new();
        let stopped = Arc::clone(&stop);
        monitors.spawn(async move {
            let (mut looks, mut problems) = (0, Vec::new());
            while !stopped.load(Ordering::Relaxed) {
                for address in &addresses {
                    match http::get(*address, "/health").await {
                        Ok(response) => {
                            looks += 1;
                            let health = response.json();
                            if health["members_alive"] != count {
                                problems.push(health.to_string());
                            }
                        }
                        Err(error) => problems.push(error),
                    }
                }
                tokio::time::sleep(LOOK).await;
            }
            (looks, problems)
        });
        Self { stop, monitors }
    }

    /// Stops the checks, and returns how many were made.
    ///
    /// # Panics
    /// If a node did not respond, or did not see all others alive.
    pub(crate) async fn finish(mut self) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        let ended = self.monitors.join_next().await.expect("one task");
        let (looks, problems) = ended.expect("the monitor does not panic");
        assert!(problems.is_empty(), "{problems:?}");
        looks
    }
}
