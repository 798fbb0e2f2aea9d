//! Gaps that removed entries leave in a buffer.

use std::ops::Range;

use super::layout::Offset;

/// With at most this many gaps, offsets are adjusted in one pass per gap. With more gaps, a binary search per offset is
/// faster.
const PASSES_MAX: usize = 8;

/// The byte ranges of removed entries.
#[derive(Clone, Default, Debug)]
pub(super) struct Gaps(Vec<Range<usize>>);

impl Gaps {
    pub(super) fn push(&mut self, extent: Range<usize>) {
        self.0.push(extent);
    }

    /// The total size of all gaps.
    pub(super) fn bytes(&self) -> usize {
        self.0.iter().map(ExactSizeIterator::len).sum()
    }

    /// Closes the gaps by moving the bytes after each gap towards the start of the buffer. Returns by how much the
    /// offsets of the moved entries decrease.
    pub(super) fn close(mut self, buffer: &mut Vec<u8>) -> Shifts {
        self.0.sort_unstable_by_key(|gap| gap.start);
        let mut shifts = Vec::with_capacity(self.0.len());
        let mut gaps = self.0.into_iter().peekable();
        let mut end = gaps.peek().map_or(buffer.len(), |gap| gap.start);
        let mut next = end;
        while let Some(gap) = gaps.next() {
            // Gaps may overlap, because a client can write any bytes as a value, including an index whose entries
            // overlap.
            let start = gap.end.max(next);
            shifts.push(Shift {
                start: number(start),
                distance: number(start - end),
            });
            next = gaps.peek().map_or(buffer.len(), |gap| gap.start).max(start);
            buffer.copy_within(start..next, end);
            end += next - start;
        }
        buffer.truncate(end);
        Shifts(shifts)
    }
}

/// Offsets from `start` up to the `start` of the next shift decrease by `distance`.
#[derive(Clone, Copy, Default)]
struct Shift {
    start: u32,
    distance: u32,
}

/// Shifts in ascending order of both `start` and `distance`.
pub(super) struct Shifts(Vec<Shift>);

impl Shifts {
    pub(super) fn apply(&self, offsets: &mut [Offset]) {
        if self.0.len() <= PASSES_MAX {
            return self.apply_in_passes(offsets);
        }
        for offset in offsets {
            let position = u32::from_be_bytes(*offset);
            let until = self.0.partition_point(|shift| shift.start <= position);
            let last = until.checked_sub(1).and_then(|last| self.0.get(last));
            let distance = last.map_or(0, |shift| shift.distance);
            *offset = position.wrapping_sub(distance).to_be_bytes();
        }
    }

    /// Makes one pass over the offsets for each shift. The `distance` of a shift includes all earlier gaps, so each
    /// pass subtracts only the difference to the previous shift.
    fn apply_in_passes(&self, offsets: &mut [Offset]) {
        let mut done = 0;
        for shift in &self.0 {
            let (start, distance) = (shift.start - done, shift.distance - done);
            for offset in &mut *offsets {
                let position = u32::from_be_bytes(*offset);
                let distance = if position < start { 0 } else { distance };
                *offset = position.wrapping_sub(distance).to_be_bytes();
            }
            done = shift.distance;
        }
    }
}

/// Converts a position to `u32`. It fits, because buffers are smaller than 4 GiB.
fn number(position: usize) -> u32 {
    u32::try_from(position).unwrap_or(u32::MAX)
}
