//! Graceful stop of a node that will return with its data directory. It keeps its place in the ring, so no slot moves.

use std::time::Duration;

use super::{Drained, Node, drain::SETTLE_INTERVAL};
use crate::config::OnStop;

/// Longest wait for the delivery of hints. Repair copies the records of hints that are lost.
const HINTS_TIMEOUT: Duration = Duration::from_secs(2);

impl Node {
    /// Whether SIGTERM means [`stop`](Self::stop) instead of [`drain`](Self::drain).
    pub fn stays_on_stop(&self) -> bool {
        if self.status.config.on_stop() == OnStop::Leave {
            return false;
        }
        let is_complete = self.context.wal.is_complete();
        if !is_complete {
            tracing::warn!(
                "leaving the ring although node.on_stop is stay: the log is not complete"
            );
        }
        is_complete
    }

    /// Stops the node within `node.drain_timeout`. It finishes the requests in flight, and syncs its log.
    ///
    /// If the future is dropped, the node is partly stopped, and the process must end.
    pub async fn stop(self) -> Drained {
        tracing::info!("stopping, and keeping this node's place in the ring");
        let (clock, timeout) = (&self.context.clock, self.status.config.node.drain_timeout);
        (self.status.departure).announce_end(clock.monotonic() + timeout);
        let stopped = async {
            self.finish_requests().await;
            self.close_connections().await;
            self.context.wal.stop().await;
        };
        let problem = tokio::select! {
            biased;
            () = stopped => (!self.context.wal.is_complete()).then(|| "the log has failed".to_owned()),
            () = clock.sleep(timeout) => Some(format!("the log was not synced within {timeout:?}")),
        };
        self.traces.stop(&**clock).await;
        problem.map_or(Drained::Clean, |reason| Drained::Unsafe { reason })
    }

    async fn finish_requests(&self) {
        let (clock, config) = (&self.context.clock, &self.status.config);
        self.status.departure.stopping.cancel();
        clock.sleep(config.node.drain_notice).await;
        self.status.coordinator.stop_admitting();
        self.stop_clients.cancel();
        let began = clock.monotonic();
        loop {
            clock.sleep(SETTLE_INTERVAL).await;
            let waited = clock.monotonic().saturating_sub(began);
            let has_requests = self.status.admission.in_flight() > 0;
            let has_work_for_peers = self.in_flight.count() + self.hints_for_present() > 0
                || self.status.coordinator.has_updates();
            let requests_timeout = config
                .server
                .limits
                .max_request_timeout
                .min(config.node.drain_timeout / 2);
            if !((has_requests && waited < requests_timeout)
                || (has_work_for_peers && waited < HINTS_TIMEOUT))
            {
                return;
            }
        }
    }
}
