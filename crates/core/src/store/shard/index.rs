//! The index of a shard, which finds the location of a record by its position.
//!
//! Each slot has a *span* of cells. A cell has a location, a *clean* bit and a *tag*: the upper 27 bits of the key's hash. The *home* of
//! a tag in its span grows with the tag, and collisions use ordered linear probing. The cells of a span are therefore in
//! the order of positions, and no cell between a tag's home and its cell is empty. The last cell of a span is empty.
//!
//! A large slot is *split* into equal ranges of tags, each with its own span. Slot copies add records in the order of their tags,
//! which crowds the start of a span. The cost of such an addition grows with the span, and splits limit it.
//!
//! All spans share one allocation. A span that changes its length moves to the end.

use std::ops::Range;

use super::pages::{LOCATION_BITS, Location, PAGE_BYTES};
use crate::{
    key::Slot,
    store::{
        entry::{HASH_BITS, Position},
        stride::Stride,
    },
};

const CLEAN: u64 = 1 << LOCATION_BITS;
const TAG_SHIFT: u32 = LOCATION_BITS + 1;
const TAG_BITS: u32 = u64::BITS - TAG_SHIFT;
const TAG_MASK: u64 = (1 << TAG_BITS) - 1;
const LOCATION_MASK: u64 = (1 << LOCATION_BITS) - 1;
/// Empty cells that a span gets after its last home and its last used cell.
const SPARE_CELLS: usize = 6;
/// If a span with more records needs room, its slot is split into twice as many spans.
const SPAN_RECORDS_MAX: u32 = 1024;
/// A split needs this many records for each span of the slot, so that keys with similar tags cannot waste memory.
const SPLIT_RECORDS_MIN: u64 = 16;
/// With fewer records for each span, a slot gets half as many spans.
const MERGE_RECORDS: u64 = 2;

#[derive(Clone, Copy, Default)]
struct Span {
    start: u32,
    length: u32,
    /// Number of cells that are the home of a tag. They come first.
    homes: u32,
    used: u32,
    /// The slot has 2^`depth` spans. This many upper bits of a tag select one.
    depth: u8,
}

impl Span {
    fn home(self, tag: u64) -> usize {
        ((((tag << self.depth) & TAG_MASK) * u64::from(self.homes)) >> TAG_BITS) as usize
    }

    /// The number of a tag's span within the slot.
    const fn part(self, tag: u64) -> usize {
        ((tag << self.depth) >> TAG_BITS) as usize
    }

    const fn cells(self) -> Range<usize> {
        self.start as usize..self.start as usize + self.length as usize
    }
}

pub(super) struct Index {
    /// An empty cell is 0. No record has the location 0.
    cells: Vec<u64>,
    /// The span of slot `s` is at `s / stride`. That of a split slot has only the depth and the number of records.
    spans: Vec<Span>,
    /// The spans of each split slot, at the same index. Empty until the first split.
    parts: Vec<Vec<Span>>,
    stride: Stride,
    /// Number of cells that belong to no span.
    holes: usize,
}

const fn tag_of(position: Position) -> u64 {
    (position.0 >> (HASH_BITS - TAG_BITS)) & TAG_MASK
}

const fn split(cell: u64) -> (u64, Location) {
    (cell >> TAG_SHIFT, Location(cell & LOCATION_MASK))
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
            parts: Vec::new(),
            stride,
            holes: 0,
        }
    }

    #[inline]
    const fn slot(&self, position: Position) -> usize {
        self.stride.span(position.slot())
    }

    #[inline]
    fn span(&self, position: Position) -> Span {
        let slot = self.slot(position);
        match self.spans[slot] {
            span @ Span { depth: 0, .. } => span,
            split => self.parts[slot][split.part(tag_of(position))],
        }
    }

    fn spans_of(&self, slot: usize) -> &[Span] {
        match self.spans[slot].depth {
            0 => &self.spans[slot..=slot],
            _ => &self.parts[slot],
        }
    }

    fn span_mut(&mut self, slot: usize, part: usize) -> &mut Span {
        match self.spans[slot].depth {
            0 => &mut self.spans[slot],
            _ => &mut self.parts[slot][part],
        }
    }

    /// Adds to the number of records of a position's span and slot.
    fn count(&mut self, position: Position, change: i32) {
        let slot = self.slot(position);
        let whole = &mut self.spans[slot];
        whole.used = whole.used.wrapping_add_signed(change);
        if whole.depth > 0 {
            let span = &mut self.parts[slot][whole.part(tag_of(position))];
            span.used = span.used.wrapping_add_signed(change);
        }
    }

    /// The cells of a position's span, from its home on.
    #[inline]
    pub(super) fn cells_from(&self, position: Position) -> &[u64] {
        let span = self.span(position);
        &self.cells[span.cells()][span.home(tag_of(position))..]
    }

    /// The locations whose tag is that of a position.
    #[inline]
    pub(super) fn candidates(&self, position: Position) -> impl Iterator<Item = Location> {
        let (tag, cells) = (tag_of(position), self.cells_from(position).iter());
        let run = cells.take_while(move |cell| **cell != 0 && split(**cell).0 <= tag);
        run.filter_map(move |cell| (split(*cell).0 == tag).then_some(split(*cell).1))
    }

    /// The locations in order, from the tag of `range.start` to the end of the range's last slot.
    pub(super) fn walk(&self, range: Range<Position>) -> impl Iterator<Item = Location> {
        let (first, tag) = (self.slot(range.start), tag_of(range.start));
        let last = self.slot(Position(range.end.0.saturating_sub(1)));
        let spans = (first..self.spans.len().min(last + 1)).flat_map(move |slot| {
            let skipped = self.spans[slot].part(if slot == first { tag } else { 0 });
            &self.spans_of(slot)[skipped..]
        });
        spans.enumerate().flat_map(move |(number, span)| {
            let tag = if number == 0 { tag } else { 0 };
            let cells = self.cells[span.cells()][span.home(tag)..].iter();
            let cells = cells.filter(move |cell| **cell != 0 && split(**cell).0 >= tag);
            cells.map(|cell| split(*cell).1)
        })
    }

    fn cell_of(&self, position: Position, location: Location) -> usize {
        let cells = self.cells_from(position);
        let found = cells.iter().position(|cell| split(*cell).1 == location);
        let end = self.span(position).cells().end;
        end - cells.len() + found.expect("each record has a cell")
    }

    /// Points the cell of a record to another location. Keeps its clean bit.
    pub(super) fn replace(&mut self, position: Position, old: Location, new: Location) {
        let cell = self.cell_of(position, old);
        self.cells[cell] = self.cells[cell] & !LOCATION_MASK | new.0;
    }

    #[inline]
    pub(super) fn is_clean(&self, position: Position, location: Location) -> bool {
        let mut cells = self.cells_from(position).iter();
        cells
            .find(|cell| split(**cell).1 == location)
            .is_some_and(|cell| cell & CLEAN != 0)
    }

    #[inline]
    pub(super) fn set_clean(&mut self, position: Position, location: Location, is_clean: bool) {
        let cell = self.cell_of(position, location);
        self.cells[cell] = self.cells[cell] & !CLEAN | (CLEAN * u64::from(is_clean));
    }

    /// Sets the clean bit of each record of a slot to what `is_clean` returns for its location and its present bit.
    pub(super) fn update_clean(&mut self, slot: Slot, is_clean: impl Fn(Location, bool) -> bool) {
        let slot = self.stride.span(slot);
        for part in 0..self.spans_of(slot).len() {
            let cells = self.spans_of(slot)[part].cells();
            for cell in self.cells[cells].iter_mut().filter(|it| **it != 0) {
                *cell = *cell & !CLEAN
                    | (CLEAN * u64::from(is_clean(split(*cell).1, *cell & CLEAN != 0)));
            }
        }
    }

    /// Adds a cell. `is_later` says whether a record with the same tag has a higher position.
    pub(super) fn add(&mut self, of: Position, new: Location, is_later: impl Fn(Location) -> bool) {
        let (tag, Span { homes, used, .. }) = (tag_of(of), self.span(of));
        if (used as usize + 1) * 10 > homes as usize * 9 {
            self.grow(of);
        }
        loop {
            let present = self.span(of);
            let cells = &mut self.cells[present.cells()][present.home(tag)..];
            let is_earlier = |(other, at)| other < tag || (other == tag && !is_later(at));
            let run = cells.iter().take_while(|it| **it != 0);
            let at = run.take_while(|it| is_earlier(split(**it))).count();
            let free = at + cells[at..].iter().take_while(|it| **it != 0).count();
            if free + 1 < cells.len() {
                cells.copy_within(at..free, at + 1);
                cells[at] = tag << TAG_SHIFT | new.0;
                return self.count(of, 1);
            }
            self.grow(of);
        }
    }

    pub(super) fn remove(&mut self, position: Position, location: Location) {
        let (mut at, present) = (self.cell_of(position, location), self.span(position));
        let home = |cell| present.start as usize + present.home(split(cell).0);
        while self.cells[at + 1] != 0 && home(self.cells[at + 1]) <= at {
            self.cells[at] = self.cells[at + 1];
            at += 1;
        }
        self.cells[at] = 0;
        self.count(position, -1);
        let (slot, depth) = (self.slot(position), present.depth);
        if depth > 0 && u64::from(self.spans[slot].used) < MERGE_RECORDS << depth {
            self.set_depth(slot, depth - 1);
        } else if present.used * 3 < present.length && present.length > 32 {
            self.resize(position);
        }
    }

    #[cold]
    fn grow(&mut self, position: Position) {
        let (slot, Span { used, depth, .. }) = (self.slot(position), self.span(position));
        if used > SPAN_RECORDS_MAX && u64::from(self.spans[slot].used) >= SPLIT_RECORDS_MIN << depth
        {
            self.set_depth(slot, depth + 1);
        } else {
            self.resize(position);
        }
    }

    /// Distributes the cells of a slot over 2^`depth` new spans.
    #[cold]
    fn set_depth(&mut self, slot: usize, depth: u8) {
        let mut used = Vec::with_capacity(self.spans[slot].used as usize);
        for part in 0..self.spans_of(slot).len() {
            self.take(slot, part, &mut used);
        }
        let empty = Span {
            depth,
            ..Span::default()
        };
        self.parts.resize(self.spans.len(), Vec::new());
        self.parts[slot] = if depth > 0 {
            vec![empty; 1 << depth]
        } else {
            Vec::new()
        };
        self.spans[slot] = Span {
            used: used.len() as u32,
            ..empty
        };
        let part_of = |cell: &u64| empty.part(split(*cell).0);
        for cells in used.chunk_by(|one, next| part_of(one) == part_of(next)) {
            *self.span_mut(slot, part_of(&cells[0])) = self.append(cells, depth);
        }
    }

    /// Moves a position's span to the end.
    #[cold]
    fn resize(&mut self, position: Position) {
        let (slot, old) = (self.slot(position), self.span(position));
        let (part, mut used) = (
            old.part(tag_of(position)),
            Vec::with_capacity(old.used as usize),
        );
        self.take(slot, part, &mut used);
        *self.span_mut(slot, part) = self.append(&used, old.depth);
    }

    /// Empties a span, and appends its cells to `used`.
    fn take(&mut self, slot: usize, part: usize, used: &mut Vec<u64>) {
        let span = self.span_mut(slot, part);
        let old = std::mem::replace(
            span,
            Span {
                depth: span.depth,
                ..Span::default()
            },
        );
        used.extend(self.cells[old.cells()].iter().filter(|it| **it != 0));
        self.holes += old.length as usize;
    }

    /// Appends a span for these cells, with five homes for four records.
    fn append(&mut self, used: &[u64], depth: u8) -> Span {
        let count = used.len() as u32;
        let homes = count + count / 4 + 2;
        let mut new = Span {
            homes,
            used: count,
            depth,
            ..Span::default()
        };
        let end = (used.iter()).fold(0, |free, it| new.home(split(*it).0).max(free) + 1);
        new.length = (end.max(homes as usize) + SPARE_CELLS) as u32;
        self.make_room(new.length as usize);
        new.start = u32::try_from(self.cells.len()).expect("a shard has fewer than 2^32 cells");
        for cell in used.iter().copied() {
            let home = new.cells().start + new.home(split(cell).0);
            self.cells.resize(self.cells.len().max(home), 0);
            self.cells.push(cell);
        }
        self.cells.resize(new.cells().end, 0);
        new
    }

    /// Makes room for more cells at the end. Closes the holes first if they are a twelfth of all cells.
    fn make_room(&mut self, more: usize) {
        let is_full = self.cells.len() + more > self.cells.capacity();
        if is_full && self.holes * 12 > self.cells.len() {
            let parts = self.parts.iter_mut().flatten();
            let (mut spans, mut end) = (Vec::from_iter(self.spans.iter_mut().chain(parts)), 0);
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
