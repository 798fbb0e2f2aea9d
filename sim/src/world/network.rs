//! Paths between hosts: latency and loss of packets.
//!
//! - A cut drops all packets. Datagrams are lost. Data on connections is retransmitted by the kernels: it arrives some
//!   time after the cut has ended, unless keep-alive has closed the connection.
//! - Random loss drops single packets. A datagram is then lost. Data on a connection arrives later, by one or more
//!   retransmission timeouts.

use std::time::Duration;

use rand::{RngExt as _, rngs::SmallRng};

use super::{HostId, Nanos, nanos};

/// Delay that the first retransmission adds to a lost segment. It doubles with each further loss.
const RETRANSMISSION: Nanos = 200_000_000;
/// Longest time after the end of a cut until its segments are sent again.
pub(crate) const RETRANSMISSION_MAX: std::time::Duration =
    std::time::Duration::from_nanos(RETRANSMISSION * 4);
/// Maximum extra delay of a reordered datagram.
const REORDER_MAX: Nanos = 30_000_000;
const PER_MILLION: u32 = 1_000_000;

/// One direction of the path between two hosts.
#[derive(Clone, Copy, Debug)]
pub struct Path {
    pub delay: Duration,
    /// Random additional delay: up to `jitter` for 99 % of the packets, and 9 to 10 times `jitter` for the rest.
    pub jitter: Duration,
    /// Lost packets per million.
    pub loss_ppm: u32,
    /// Duplicated datagrams per million.
    pub duplicate_ppm: u32,
    /// Datagrams per million that get an extra delay of up to `REORDER_MAX`, so that later ones may overtake them.
    pub reorder_ppm: u32,
    /// Whether all packets are lost.
    pub cut: bool,
}

impl Default for Path {
    fn default() -> Self {
        Self {
            delay: Duration::from_micros(150),
            jitter: Duration::from_micros(100),
            loss_ppm: 0,
            duplicate_ppm: 0,
            reorder_ppm: 0,
            cut: false,
        }
    }
}

impl Path {
    fn passing(&self, rng: &mut SmallRng) -> Nanos {
        let draw = rng.random::<u64>();
        let jitter = nanos(self.jitter);
        let share = ((draw >> 32) * jitter) >> 32;
        let tail = if draw & 0xffff < 655 { jitter * 9 } else { 0 };
        nanos(self.delay) + share + tail
    }

    pub(crate) fn segment(&self, rng: &mut SmallRng) -> Nanos {
        let mut passing = self.passing(rng);
        let mut timeout = RETRANSMISSION;
        while self.loss_ppm > 0 && happens(rng, self.loss_ppm) && timeout < RETRANSMISSION * 64 {
            passing += timeout;
            timeout *= 2;
        }
        passing
    }

    /// Returns the delay until a datagram arrives, and the delay of its duplicate. Both are `None` if the datagram is
    /// lost. The second is `None` if there is no duplicate.
    pub(crate) fn datagram(&self, rng: &mut SmallRng) -> [Option<Nanos>; 2] {
        if self.cut || happens(rng, self.loss_ppm) {
            return [None, None];
        }
        let mut first = self.passing(rng);
        if happens(rng, self.reorder_ppm) {
            first += rng.random_range(0..REORDER_MAX);
        }
        let second = happens(rng, self.duplicate_ppm).then(|| self.passing(rng) * 2);
        [Some(first), second]
    }
}

/// Converts percent to parts per million.
pub fn ppm(percent: f64) -> u32 {
    // Clamped, so that the conversion to an integer never saturates.
    (percent.clamp(0.0, 100.0) * 10_000.0).round() as u32
}

fn happens(rng: &mut SmallRng, per_million: u32) -> bool {
    per_million > 0 && rng.random_range(0..PER_MILLION) < per_million
}

#[derive(Default)]
pub struct Network {
    /// By sender, then by receiver.
    paths: Vec<Vec<Path>>,
    /// Whether a cut has ended. `World::network` resets the flag, and schedules the segments that the cut held back.
    pub(crate) healed: bool,
}

impl Network {
    pub(crate) fn add_host(&mut self) {
        for paths in &mut self.paths {
            paths.push(Path::default());
        }
        let hosts = self.paths.len() + 1;
        self.paths.push(vec![Path::default(); hosts]);
    }

    pub(crate) fn path(&self, from: HostId, to: HostId) -> &Path {
        &self.paths[usize::from(from.0)][usize::from(to.0)]
    }

    pub fn set(&mut self, from: HostId, to: HostId, path: Path) {
        let place = &mut self.paths[usize::from(from.0)][usize::from(to.0)];
        self.healed |= place.cut && !path.cut;
        *place = path;
    }

    /// Sets every path.
    pub fn set_all(&mut self, path: Path) {
        for place in self.paths.iter_mut().flatten() {
            self.healed |= place.cut && !path.cut;
            *place = path;
        }
    }

    /// Random delay between the end of a cut and the retransmission.
    pub(crate) fn retransmission(rng: &mut SmallRng) -> Nanos {
        rng.random_range(0..RETRANSMISSION * 4)
    }
}
