//! Decides when to write checkpoints, so that the WAL stays within its size. A pure state machine.
//!
//! A *part* is one slot, or the node's other state. A *checkpoint* appends all of one part to the WAL. Afterwards, the
//! part needs no item from before the checkpoint began. The parts take turns, and a segment is deleted when no part needs
//! it. A checkpoint is written as late as possible, because a later one replaces more items.

use std::collections::VecDeque;

/// Checkpoints begin as if the data were larger by this fraction, which leaves room for the writes of requests meanwhile.
const HEADROOM_DIVISOR: u64 = 5;
/// Bounds of the size of a segment, in bytes. Between them, a WAL at its target size has `SEGMENTS` segments.
const SEGMENT_BYTES: std::ops::RangeInclusive<u64> = 4 << 10..=16 << 20;
const SEGMENTS: u64 = 64;
/// Without `persistence.max_size`, a smaller WAL needs no checkpoints, in bytes.
const TARGET_BYTES_MIN: u64 = 128 << 20;
/// The peak size is estimated from at most about this many parts.
const SAMPLED_PARTS: usize = 256;

/// The configured size of a WAL, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct SizeLimit {
    /// The WAL never exceeds this size.
    pub max: u64,
    /// Whether the WAL stays near 2.75 times its data if that is less than `max`.
    pub follows_data: bool,
}

impl SizeLimit {
    /// The size below which checkpoints keep a WAL whose data has `live` bytes.
    pub(super) fn target(self, live: u64) -> u64 {
        match self.follows_data {
            true => (live / 4 * 11).max(TARGET_BYTES_MIN).min(self.max),
            false => self.max,
        }
    }

    pub(super) fn segment_bytes(self, live: u64) -> u64 {
        (self.target(live) / SEGMENTS).clamp(*SEGMENT_BYTES.start(), *SEGMENT_BYTES.end())
    }

    /// Above this size, writes wait for checkpoints.
    pub(super) const fn crowded(self) -> u64 {
        self.max - self.max / 8
    }

    /// The peak that the schedule plans for. The rest of the target is for segments that wait for their deletion.
    fn planned(self, live: u64) -> u64 {
        let target = self.target(live);
        (target.saturating_sub(3 * self.segment_bytes(live))).min(self.max - self.max / 5)
    }

    /// Whether checkpoints can keep the WAL within the limit.
    pub(super) fn fits(self, live: u64) -> bool {
        live + live / 4 <= self.planned(live)
    }
}

#[derive(Clone, Debug)]
pub(super) struct Schedule {
    /// Each part with the position from which it needs the WAL, the lowest first. Position 0 means that the WAL lacks the
    /// part.
    parts: VecDeque<(u16, u64)>,
    /// The parts that need a lower position are due, whatever the size of the WAL.
    due_before: u64,
    /// The size of the last checkpoint of each part, in bytes.
    sizes: Vec<u64>,
}

impl Schedule {
    /// The node's other state has the number that follows the last slot.
    pub(super) fn new(slots: u16, from: impl Fn(u16) -> u64) -> Self {
        let mut parts = Vec::from_iter((0..=slots).map(|part| (part, from(part))));
        parts.sort_by_key(|(_, from)| *from);
        Self {
            sizes: vec![0; parts.len()],
            parts: parts.into(),
            due_before: 1,
        }
    }

    /// No part needs the items before this position.
    pub(super) fn needed_from(&self) -> u64 {
        self.parts[0].1
    }

    /// The part whose checkpoint is next.
    pub(super) fn next(&self) -> u16 {
        self.parts[0].0
    }

    /// The size of the last checkpoint of the next part. 0 if it is not known.
    pub(super) fn next_bytes(&self) -> u64 {
        self.sizes[usize::from(self.next())]
    }

    /// Notes the checkpoint of the next part, which began at `from`.
    pub(super) fn complete(&mut self, from: u64, bytes: u64) {
        self.sizes[usize::from(self.parts[0].0)] = bytes;
        self.parts.rotate_left(1);
        self.parts.back_mut().into_iter().for_each(|it| it.1 = from);
    }

    /// Makes all parts due that need items before a position.
    pub(super) fn rewrite_before(&mut self, position: u64) {
        self.due_before = self.due_before.max(position);
    }

    pub(super) fn is_rewriting(&self) -> bool {
        self.needed_from() < self.due_before
    }

    /// Whether the next checkpoint is due in a WAL that ends at `end`, and whose data has `live` bytes.
    pub(super) fn is_due(&self, end: u64, live: u64, limit: SizeLimit) -> bool {
        self.is_rewriting() || self.peak(end, live + live / HEADROOM_DIVISOR) > limit.planned(live)
    }

    /// The largest size that the WAL reaches if checkpoints of all parts are written now.
    pub(super) fn peak(&self, end: u64, live: u64) -> u64 {
        let count = self.parts.len() as u64;
        let (each, rest) = (live / count, live % count);
        let step = self.parts.len().div_ceil(SAMPLED_PARTS);
        let size = |first: usize| {
            let (from, done) = (self.parts[first].1, (first + step) as u64);
            (from > 0).then(|| (end + done * each + rest).saturating_sub(from))
        };
        let groups = (0..self.parts.len()).step_by(step);
        groups.filter_map(size).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOTS: u16 = 255;
    const LIVE: u64 = 256 << 20;
    const DEFAULT: SizeLimit = SizeLimit {
        max: u64::MAX,
        follows_data: true,
    };

    /// Writes the data, and overwrites it ten times. Returns the largest size, and the bytes that checkpoints have written.
    fn overwrite(limit: SizeLimit) -> (u64, u64) {
        let (mut schedule, mut end) = (Schedule::new(SLOTS, |_| 1), 1);
        let (mut largest, mut rewritten) = (0, 0);
        for step in 1..=11 * 1024 {
            let live = LIVE / 1024 * step.min(1024);
            let part = live / 256;
            end += LIVE / 1024;
            while schedule.is_due(end, live, limit) {
                largest = largest.max(end + part - schedule.needed_from());
                schedule.complete(end, part);
                (end, rewritten) = (end + part, rewritten + part);
            }
        }
        (largest, rewritten)
    }

    #[test]
    fn by_default_the_log_stays_below_eleven_quarters_of_its_data() {
        let (largest, rewritten) = overwrite(DEFAULT);
        assert!(
            largest + DEFAULT.segment_bytes(LIVE) <= LIVE / 4 * 11,
            "{largest}"
        );
        assert!((5 * LIVE..7 * LIVE).contains(&rewritten), "{rewritten}");
    }

    #[test]
    fn the_smallest_limit_that_fits_holds() {
        let limit = |max| SizeLimit {
            max,
            follows_data: false,
        };
        assert!(!limit(LIVE / 2 * 3).fits(LIVE));
        let smallest = limit(LIVE / 5 * 8);
        assert!(smallest.fits(LIVE));
        assert!(overwrite(smallest).0 < smallest.crowded());
    }

    #[test]
    fn data_that_is_only_added_needs_no_checkpoints() {
        assert!(!Schedule::new(SLOTS, |_| 1).is_due(LIVE, LIVE, DEFAULT));
    }

    #[test]
    fn missing_parts_are_due_at_once() {
        let mut schedule = Schedule::new(3, |part| u64::from(part != 2));
        assert!(schedule.is_due(100, 0, DEFAULT) && schedule.next() == 2);
        schedule.complete(100, 0);
        assert!(!schedule.is_due(100, 0, DEFAULT));
    }
}
