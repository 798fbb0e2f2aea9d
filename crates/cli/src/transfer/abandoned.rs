//! A pipeline is *abandoned* if its connection fails before all replies have arrived. Its node may still execute the writes,
//! over newer ones. Each pipeline therefore has a deadline, after which the node executes none of its commands.

use std::time::Duration;

use super::link::Link;
use crate::clock::Monotonic;

/// The time that a node gets for a pipeline, without that for its bytes.
const DEADLINE_MIN: Duration = Duration::from_secs(10);
const BYTES_PER_SECOND: f64 = 1e6;
/// The time doubles with each abandoned pipeline, up to this many times.
const DOUBLINGS_MAX: u64 = 2;
/// If more connections are open, the oldest one is closed.
const LINKS_MAX: usize = 64;
/// The writes of a closed connection get this long to reach their owners.
const CLOSING_TIME: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Abandoned {
    /// Number of abandoned pipelines.
    pub(super) count: u64,
    /// Their writes can take effect until this time.
    pub(super) until: Monotonic,
    /// Their connections, until the nodes close them.
    links: Vec<Link>,
}

impl Abandoned {
    /// The time that a node gets for a pipeline of this size.
    pub(super) fn time_for(&self, bytes: usize) -> Duration {
        let time = DEADLINE_MIN + Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND);
        time * (1 << self.count.min(DOUBLINGS_MAX))
    }

    pub(super) fn add(&mut self, mut link: Link, until: Monotonic) {
        (self.count, self.until) = (self.count + 1, self.until.max(until));
        if self.links.len() == LINKS_MAX {
            self.links.remove(0);
        }
        self.links.extend((!link.is_closed()).then_some(link));
    }

    /// Moves `until` if a paused node has resumed. The node may have been paused just after it checked the deadline, or its
    /// clock may have stopped too.
    pub(super) fn poll(&mut self, now: Monotonic) {
        if self.links.extract_if(.., Link::is_closed).count() > 0 {
            self.until = self.until.max(now + CLOSING_TIME);
        }
    }

    /// Whether [`Self::poll`] can still move `until`.
    pub(super) const fn has_links(&self) -> bool {
        !self.links.is_empty()
    }
}
