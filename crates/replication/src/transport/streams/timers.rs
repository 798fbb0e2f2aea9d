//! The tasks that visit all links: they send the operations that wait, and detect stalls and queueing delays.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use super::StreamTransport;
use crate::{telemetry::Direction, transport::link::QUIET_MAX};

/// Interval between checks of the links.
const MONITOR_INTERVAL: Duration = Duration::from_millis(25);
/// Interval between checks while all links are idle. A shorter stall timeout replaces it.
const MONITOR_INTERVAL_IDLE: Duration = Duration::from_millis(100);
/// A link that has sent nothing for this long has no queueing delay.
const RECENT: Duration = Duration::from_millis(100);

impl StreamTransport {
    /// Sends deferred and held operations when their delay has passed. Runs until it is dropped.
    pub async fn flush_deferred(self: Arc<Self>) {
        tokio::join!(biased; self.flush_links(), self.release_links());
    }

    async fn flush_links(&self) {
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

    async fn release_links(&self) {
        let clock = &self.shared.node.clock;
        loop {
            clock.sleep(self.deferral.release_wanted().await).await;
            self.deferral.end_hold();
            self.peers.iter().for_each(|peer| peer.link.release());
        }
    }

    /// Checks for stalled links, adapts the hold to the load, updates the round-trip time, and asks peers that have not
    /// answered recently for the time of their clocks. Runs until it is dropped.
    pub async fn monitor(self: Arc<Self>) {
        let (node, stall_timeout) = (&self.shared.node, self.shared.config.stall_timeout);
        let sent = node.metrics.link_operations.get(Direction::Sent);
        let (mut interval, mut last) = (MONITOR_INTERVAL, (node.clock.monotonic(), sent.get()));
        loop {
            node.clock.tick(interval).await;
            interval = stall_timeout.clamp(MONITOR_INTERVAL, MONITOR_INTERVAL_IDLE);
            let now = node.clock.monotonic();
            let peers = Vec::from_iter(self.peers.iter().map(|peer| Arc::clone(peer.value())));
            let mut delays = Vec::with_capacity(peers.len());
            let mut round_trips = Vec::with_capacity(peers.len());
            for peer in peers {
                for token in peer.link.tick(now) {
                    node.completions.stall(token);
                }
                if !peer.link.probe_if_quiet(now, QUIET_MAX) {
                    interval = MONITOR_INTERVAL;
                }
                delays.push(peer.link.queueing_delay(now, RECENT));
                round_trips.extend(peer.link.round_trips().0);
            }
            round_trips.sort_unstable();
            let median = round_trips.get(round_trips.len().saturating_sub(1) / 2);
            let micros = median.map_or(0, |it| (it.as_micros() as u64).max(1));
            self.round_trip_micros.store(micros, Ordering::Relaxed);
            let (last_at, last_sent) = std::mem::replace(&mut last, (now, sent.get()));
            let elapsed = now.saturating_sub(last_at).max(MONITOR_INTERVAL);
            let rate = (last.1 - last_sent) as f64 / elapsed.as_secs_f64();
            self.deferral.set_load(delays, rate);
            (node.metrics.link_hold).set(self.deferral.hold().as_secs_f64());
        }
    }
}
