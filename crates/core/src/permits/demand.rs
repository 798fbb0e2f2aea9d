//! Decides whether a node asks for permits. They make writes wait for all readers, so they pay off only beside enough reads.

use std::time::Duration;

use crate::time::Monotonic;

/// Reads and writes are compared within windows of this length.
const WINDOW: Duration = Duration::from_secs(1);
/// A node asks for permits for this long after a window with enough reads.
const DEMAND_TIME: Duration = Duration::from_secs(10);
/// A window needs a read for this many writes.
const WRITES_PER_READ_MAX: u64 = 2;
/// With more peers, a window needs `READS_PER_PEER_MIN` reads for each, because renewals would cost more than they save.
const FEW_PEERS_MAX: usize = 8;
const READS_PER_PEER_MIN: u64 = 25;

#[derive(Default, Debug)]
pub struct Demand {
    window_began: Monotonic,
    reads: u64,
    writes: u64,
    until: Monotonic,
}

impl Demand {
    /// Adds the reads and writes of the node's copies since the last call. `peers` is the number of nodes that share its slots.
    pub fn add(&mut self, reads: u64, writes: u64, peers: usize, now: Monotonic) {
        if now >= self.window_began + WINDOW {
            (self.window_began, self.reads, self.writes) = (now, 0, 0);
        }
        (self.reads, self.writes) = (self.reads + reads, self.writes + writes);
        let least = match peers {
            ..=FEW_PEERS_MAX => 1,
            many => many as u64 * READS_PER_PEER_MIN,
        };
        if self.reads >= least && self.reads * WRITES_PER_READ_MAX >= self.writes {
            self.until = now + DEMAND_TIME;
        }
    }

    pub fn wants_permits(&self, now: Monotonic) -> bool {
        now < self.until
    }
}
