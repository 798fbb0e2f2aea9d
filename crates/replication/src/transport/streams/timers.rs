//! The tasks that visit all links: they send the operations that wait, and detect stalls and congestion.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use super::StreamTransport;
use crate::{
    clock::Monotonic,
    transport::{LinkState, link::QUIET_MAX, peer_link::PeerLink},
};

/// Interval between checks of the links.
const MONITOR_INTERVAL: Duration = Duration::from_millis(25);
/// Interval between checks while all links are idle. A shorter stall timeout replaces it.
const MONITOR_INTERVAL_IDLE: Duration = Duration::from_millis(100);
/// While a log fails, a link is probed after this much silence, so that the node learns of a recovery or a second failure.
const QUIET_MAX_AFTER_FAILURE: Duration = Duration::from_millis(200);

impl StreamTransport {
    /// Sends deferred operations when their delay has passed. Runs until it is dropped.
    pub async fn flush_deferred(self: Arc<Self>) {
        let clock = &self.shared.node.clock;
        loop {
            clock.sleep(self.deferral.flush_wanted().await).await;
            let (now, age) = (clock.monotonic(), self.deferral.period() / 2);
            for peer in &self.peers {
                if peer.link.flush(now, age) {
                    self.deferral.want_flush();
                }
            }
        }
    }

    /// Updates the flow control after a check of the links. Returns whether large writes wait.
    fn control_flow(&self, peers: &[Arc<PeerLink>], now: Monotonic) -> bool {
        let (node, flow) = (&self.shared.node, &self.shared.flow);
        let (mut slow, mut stalled, mut free) = (0, 0, 0);
        for PeerLink { link, .. } in peers.iter().map(Arc::as_ref) {
            match (link.reach(), link.is_congested(now)) {
                (LinkState::Up, true) => slow += 1,
                (LinkState::Up, false) => free += 1,
                (LinkState::Stalled, true) => stalled += 1,
                (LinkState::Stalled | LinkState::Down, _) => {}
            }
        }
        // Writes do not wait for a stalled peer while others answer.
        let is_congested = slow > 0 || stalled > 0 && free == 0;
        let is_connected = slow + free > 0 && slow + free + 1 >= peers.len();
        flow.delays.note_check(now, is_congested, is_connected);
        let now_millis = node.hybrid.now(node.clock.wall_millis()).millis();
        (flow.confirmations).advance(now_millis, slow + free < peers.len());
        flow.admission.adjust(is_congested)
    }

    /// Checks for stalled links, updates the round-trip time, and asks peers that have not answered recently for the
    /// time of their clocks. Runs until it is dropped.
    pub async fn monitor(self: Arc<Self>) {
        let (node, stall_timeout) = (&self.shared.node, self.shared.config.stall_timeout);
        let mut interval = MONITOR_INTERVAL;
        loop {
            node.clock.tick(interval).await;
            interval = stall_timeout.clamp(MONITOR_INTERVAL, MONITOR_INTERVAL_IDLE);
            let now = node.clock.monotonic();
            let peers = Vec::from_iter(self.peers.iter().map(|peer| Arc::clone(peer.value())));
            let has_failed = |it: &Arc<PeerLink>| {
                it.has_failed_log.load(Ordering::Relaxed) && it.link.reach() != LinkState::Down
            };
            let has_failed_logs = peers.iter().any(has_failed);
            (self.shared.has_failed_logs).store(has_failed_logs, Ordering::Relaxed);
            let quiet_max = match has_failed_logs || node.wal.has_failure() {
                true => QUIET_MAX_AFTER_FAILURE,
                false => QUIET_MAX,
            };
            let mut round_trips = Vec::with_capacity(peers.len());
            for peer in &peers {
                for token in peer.link.tick(now) {
                    node.completions.stall(token);
                }
                if !peer.link.probe_if_quiet(now, quiet_max) {
                    interval = MONITOR_INTERVAL;
                }
                round_trips.extend(peer.link.round_trips().0);
            }
            if self.control_flow(&peers, now) {
                interval = MONITOR_INTERVAL;
            }
            round_trips.sort_unstable();
            let median = round_trips.get(round_trips.len().saturating_sub(1) / 2);
            let micros = median.map_or(0, |it| (it.as_micros() as u64).max(1));
            self.round_trip_micros.store(micros, Ordering::Relaxed);
        }
    }
}
