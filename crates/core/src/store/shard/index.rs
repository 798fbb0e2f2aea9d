//! The index of a shard, which finds the location of a record by its position.
//!
//! Each slot has a *span* of cells. A cell has a location and a *tag*: the upper 28 bits of the key's hash. The *home* of
//! a tag in its span grows with the tag, and collisions use ordered linear probing. The cells of a span are therefore in
//! the order of positions, and no cell between a tag's home and its cell is empty. The last cell of a span is empty.
//!
//! All spans share one allocation. A span that changes its length moves to the end.

use std::ops::Range;

use super::pages::{LOCATION_BITS, Location, PAGE_BYTES};
use crate::store::{
    entry::{HASH_BITS, Position},
    stride::Stride,
};

const TAG_BITS: u32 = u64::BITS - LOCATION_BITS;
const LOCATION_MASK: u64 = (1 << LOCATION_BITS) - 1;
/// Empty cells that a span gets after its last home and its last used cell.
const SPARE_CELLS: usize = 6;

#[derive(Clone, Copy, Default)]
struct Span {
    start: u32,
    length: u32,
    /// Number of cells that are the home of a tag. They come first.
    homes: u32,
    used: u32,
}

impl Span {
    fn home(self, tag: u64) -> usize {
        ((tag * u64::from(self.homes)) >> TAG_BITS) as usize
    }

    const fn cells(self) -> Range<usize> {
        self.start as usize..self.start as usize + self.length as usize
    }
}

pub(super) struct Index {
    /// An empty cell is 0. No record has the location 0.
    cells: Vec<u64>,
    /// The span of slot `s` is at `s / stride`.
    spans: Vec<Span>,
    stride: Stride,
    /// Number of cells that belong to no span.
    holes: usize,
}

const fn tag_of(position: Position) -> u64 {
    (position.0 >> (HASH_BITS - TAG_BITS)) & ((1 << TAG_BITS) - 1)
}

const fn split(cell: u64) -> (u64, Location) {
    (cell >> LOCATION_BITS, Location(cell & LOCATION_MASK))
}

/// Rounds large allocations up to whole pages, so that pages can reuse them. Smaller gaps would be returned to the system,
/// which splits the huge page around each gap.
const fn capacity(cells: usize) -> usize {
    cells.next_multiple_of(if cells > 1024 { PAGE_BYTES / 8 } else { 1 })
}

impl Index {
    pub(super) fn new(spans: usize, stride: Stride) -> Self {
        Self {
            cells: Vec::new(),
            spans: vec![Span::default(); spans],
            stride,
            holes: 0,
        }
    }

    #[inline]
    const fn span(&self, position: Position) -> usize {
        self.stride.span(position.slot())
    }

    /// The cells of a position's span, from its home on.
    #[inline]
    pub(super) fn cells_from(&self, position: Position) -> &[u64] {
        let span = self.spans[self.span(position)];
        &self.cells[span.cells()][span.home(tag_of(position))..]
    }

    /// The locations whose tag is that of a position.
    #[inline]
    pub(super) fn candidates(&self, position: Position) -> impl Iterator<Item = Location> {
        let (tag, cells) = (tag_of(position), self.cells_from(position).iter());
        let run = cells.take_while(move |cell| **cell != 0 && split(**cell).0 <= tag);
        run.filter_map(move |cell| (split(*cell).0 == tag).then_some(split(*cell).1))
    }

    /// The locations in order, from the tag of `range.start` to the end of the range's last span.
    pub(super) fn walk(&self, range: Range<Position>) -> impl Iterator<Item = Location> {
        let (first, tag) = (self.span(range.start), tag_of(range.start));
        let last = self.span(Position(range.end.0.saturating_sub(1)));
        let spans = self.spans.iter().enumerate().take(last + 1).skip(first);
        spans.flat_map(move |(number, span)| {
            let tag = if number == first { tag } else { 0 };
            let cells = self.cells[span.cells()][span.home(tag)..].iter();
            let cells = cells.filter(move |cell| **cell != 0 && split(**cell).0 >= tag);
            cells.map(|cell| split(*cell).1)
        })
    }

    fn cell_of(&self, position: Position, location: Location) -> usize {
        let cells = self.cells_from(position);
        let found = cells.iter().position(|cell| split(*cell).1 == location);
        let end = self.spans[self.span(position)].cells().end;
        end - cells.len() + found.expect("each record has a cell")
    }

    /// Points the cell of a record to another location.
    pub(super) fn replace(&mut self, position: Position, old: Location, new: Location) {
        let cell = self.cell_of(position, old);
        self.cells[cell] = tag_of(position) << LOCATION_BITS | new.0;
    }

    /// Adds a cell. `is_later` says whether a record with the same tag has a higher position.
    pub(super) fn add(&mut self, of: Position, new: Location, is_later: impl Fn(Location) -> bool) {
        let (span, tag) = (self.span(of), tag_of(of));
        let Span { homes, used, .. } = self.spans[span];
        if (used as usize + 1) * 10 > homes as usize * 9 {
            self.resize(span);
        }
        loop {
            let present = self.spans[span];
            let cells = &mut self.cells[present.cells()][present.home(tag)..];
            let is_earlier = |(other, at)| other < tag || (other == tag && !is_later(at));
            let run = cells.iter().take_while(|it| **it != 0);
            let at = run.take_while(|it| is_earlier(split(**it))).count();
            let free = at + cells[at..].iter().take_while(|it| **it != 0).count();
            if free + 1 < cells.len() {
                cells.copy_within(at..free, at + 1);
                cells[at] = tag << LOCATION_BITS | new.0;
                self.spans[span].used += 1;
                return;
            }
            self.resize(span);
        }
    }

    pub(super) fn remove(&mut self, position: Position, location: Location) {
        let span = self.span(position);
        let (mut at, present) = (self.cell_of(position, location), self.spans[span]);
        let home = |cell| present.start as usize + present.home(split(cell).0);
        while self.cells[at + 1] != 0 && home(self.cells[at + 1]) <= at {
            self.cells[at] = self.cells[at + 1];
            at += 1;
        }
        self.cells[at] = 0;
        self.spans[span].used -= 1;
        if present.used * 3 < present.length && present.length > 32 {
            self.resize(span);
        }
    }

    /// Moves a span to the end, with five homes for four records.
    #[cold]
    fn resize(&mut self, span: usize) {
        let old = self.spans[span];
        let mut used = self.cells[old.cells()].to_vec();
        used.retain(|it| *it != 0);
        let homes = old.used + old.used / 4 + 2;
        let mut new = Span { homes, ..old };
        let end = (used.iter()).fold(0, |free, it| new.home(split(*it).0).max(free) + 1);
        new.length = (end.max(homes as usize) + SPARE_CELLS) as u32;
        self.holes += old.length as usize;
        self.spans[span] = Span::default();
        self.make_room(new.length as usize);
        new.start = u32::try_from(self.cells.len()).expect("a shard has fewer than 2^32 cells");
        for cell in used {
            let home = new.cells().start + new.home(split(cell).0);
            self.cells.resize(self.cells.len().max(home), 0);
            self.cells.push(cell);
        }
        self.cells.resize(new.cells().end, 0);
        self.spans[span] = new;
    }

    /// Makes room for more cells at the end. Closes the holes first if they are a twelfth of all cells.
    fn make_room(&mut self, more: usize) {
        let is_full = self.cells.len() + more > self.cells.capacity();
        if is_full && self.holes * 12 > self.cells.len() {
            let (mut spans, mut end) = (Vec::from_iter(&mut self.spans), 0);
            spans.sort_unstable_by_key(|span| span.start);
            for span in spans {
                self.cells.copy_within(span.cells(), end as usize);
                (span.start, end) = (end, end + span.length);
            }
            self.cells.truncate(end as usize);
            self.cells
                .shrink_to(capacity((end as usize + more) * 9 / 8));
            self.holes = 0;
        }
        let used = self.cells.len();
        if used + more > self.cells.capacity() {
            (self.cells).reserve_exact(capacity(used + more + used / 16) - used);
        }
    }
}

#[cfg(test)]
mod tests;
