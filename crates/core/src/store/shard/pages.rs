//! Pages: 64 or 128 KiB of memory to which records are appended. Each page belongs to a queue, which keeps its records in the
//! order of their arrival.
//!
//! A removed record is marked as dead. A page without live records is freed. If too much of a shard is dead, its page
//! with the most dead bytes is compacted.

use std::{cmp::Reverse, collections::VecDeque};

use bytes::Bytes;

use super::head::{ALIGNMENT, GHOST, HEAD_BYTES, Head, NEVER, SEPARATE};
use crate::store::{entry::Separate, tier::Tier};
use crate::{tree::Tree, value::Value};

pub(super) const PAGE_BYTES: usize = 64 << 10;
/// A page that begins with a larger record has twice the size, so that more records share its fixed cost.
const SMALL_RECORD_BYTES_MAX: usize = 1024;
const OFFSET_BITS: u32 = 15;
/// A shard can have at least 128 GiB.
const PAGES_MAX: usize = 1 << 21;
pub(super) const LOCATION_BITS: u32 = PAGES_MAX.ilog2() + OFFSET_BITS;
/// Compaction begins when dead records exceed the live ones divided by this, plus two pages.
const DEAD_DIVISOR: usize = 8;
/// Number of pages that are compared to choose one for compaction.
const COMPARED_PAGES: usize = 256;
/// A scan of a page for expired values also notes the values that expire next: one in this many.
const SOONEST_DIVISOR: usize = 16;
/// What a scan of a page without expired values takes from the budget of an expiry step.
const SCAN_COST: usize = 32;

/// A page, and the offset of a record in it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Location(pub(super) u64);

impl Location {
    const fn new(page: usize, offset: usize) -> Self {
        Self((page << OFFSET_BITS | (offset / ALIGNMENT)) as u64)
    }

    const fn split(self) -> (usize, usize) {
        let offset = (self.0 as usize % (1 << OFFSET_BITS)) * ALIGNMENT;
        (self.0 as usize >> OFFSET_BITS, offset)
    }
}

/// The queues of pages. [`super::eviction`] explains those that have values: a small and a main queue for each tier, and
/// the pinned queue.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum Queue {
    #[default]
    Small,
    Main,
    ProtectedSmall,
    ProtectedMain,
    LockSmall,
    LockMain,
    ScriptSmall,
    ScriptMain,
    Pinned,
    Tombstones,
    Ghosts,
}

impl Queue {
    #[inline]
    pub(super) const fn of(tier: Tier, is_main: bool) -> Self {
        let queues = [
            [Self::Small, Self::Main],
            [Self::ProtectedSmall, Self::ProtectedMain],
            [Self::LockSmall, Self::LockMain],
            [Self::ScriptSmall, Self::ScriptMain],
        ];
        queues[tier as usize][is_main as usize]
    }

    /// `None` if the records of the queue cannot be evicted.
    #[inline]
    pub(super) fn tier(self) -> Option<Tier> {
        Tier::ALL.get(self as usize / 2).copied()
    }

    /// For a queue with a tier: whether it is the tier's main queue.
    #[inline]
    pub(super) const fn is_main(self) -> bool {
        self as usize % 2 == 1
    }
}

pub(super) const QUEUES: usize = Queue::Ghosts as usize + 1;

#[derive(Default)]
struct Page {
    bytes: Vec<u8>,
    queue: Queue,
    /// All records before this offset are dead.
    first: u32,
    dead_bytes: u32,
    /// The values of [`Pages::arrivals`] at the first and at the last record of the page.
    arrivals: (u64, u64),
    /// No value in the page expires earlier, except for those in `soonest`. `None` if no other value expires.
    scan_at: Option<u64>,
    /// Expiries and offsets of the values that expire next, the soonest last. They may have changed since.
    soonest: Vec<(u64, u32)>,
}

impl Page {
    /// The offsets and heads of the live records.
    fn records(&self) -> impl Iterator<Item = (usize, Head)> {
        let read = |at: usize| (at < self.bytes.len()).then(|| (at, Head::read(&self.bytes[at..])));
        let next = move |(at, head): &(usize, Head)| read(at + head.size());
        let all = std::iter::successors(read(self.first as usize), next);
        all.filter(|(_, head)| !head.is_dead())
    }

    fn due(&self) -> u64 {
        let noted = self.soonest.last().map_or(NEVER, |it| it.0);
        noted.min(self.scan_at.unwrap_or(NEVER))
    }

    /// Finds the values that have expired, and the next ones to expire.
    fn scan(&mut self, now_millis: u64) {
        let expiry = |(at, head): (usize, Head)| Some((head.expires_at()?, at as u32));
        let mut expiries = Vec::from_iter(self.records().filter_map(expiry));
        let expired = expiries.iter().filter(|it| it.0 <= now_millis).count();
        let noted = expired + (expiries.len() - expired) / SOONEST_DIVISOR;
        self.scan_at = (noted < expiries.len()).then(|| expiries.select_nth_unstable(noted).1.0);
        self.soonest = expiries[..noted].to_vec();
        self.soonest.sort_unstable_by_key(|it| Reverse(*it));
    }
}

#[derive(Default)]
pub(super) struct Pages {
    pages: Vec<Page>,
    free: Vec<usize>,
    queues: [VecDeque<usize>; QUEUES],
    separate: Vec<Separate>,
    free_separate: Vec<usize>,
    live_bytes: usize,
    dead_bytes: usize,
    /// The page at which the next search for a page to compact begins.
    compared: usize,
    /// No value expires before this time.
    due: u64,
    /// The number of records that were appended to any queue.
    arrivals: u64,
}

/// The index of an unused element. It is never 0, so that no location is 0.
fn allocate<T: Default>(all: &mut Vec<T>, free: &mut Vec<usize>) -> usize {
    let index = free.pop().unwrap_or(all.len().max(1));
    all.resize_with(all.len().max(index + 1), T::default);
    index
}

impl Pages {
    #[inline]
    pub(super) fn bytes(&self, location: Location) -> &[u8] {
        let (page, offset) = location.split();
        &self.pages[page].bytes[offset..]
    }

    #[inline]
    pub(super) fn head(&self, location: Location) -> Head {
        Head::read(self.bytes(location))
    }

    pub(super) fn queue(&self, location: Location) -> Queue {
        self.pages[location.split().0].queue
    }

    fn separate_number(&self, location: Location) -> usize {
        let bytes = &self.bytes(location)[HEAD_BYTES..];
        u32::from_le_bytes(std::array::from_fn(|it| bytes[it])) as usize
    }

    /// The key and the value of a record that is not a ghost.
    #[inline(always)]
    pub(super) fn contents(&self, location: Location, head: &Head) -> (&[u8], &[u8]) {
        if head.has(SEPARATE) {
            let separate = &self.separate[self.separate_number(location)];
            return (&separate.key, &separate.value);
        }
        let (key, rest) = self.bytes(location)[HEAD_BYTES..].split_at(head.key_bytes.into());
        (key, &rest[..head.value_bytes.into()])
    }

    /// The tree of a record that has one.
    #[inline]
    pub(super) fn tree(&self, location: Location, head: &Head) -> Option<&Tree> {
        let number = head.has(SEPARATE).then(|| self.separate_number(location))?;
        self.separate[number].tree.as_ref()
    }

    /// The separate records. Unused ones have an empty key.
    pub(super) fn separate(&self) -> &[Separate] {
        &self.separate
    }

    pub(super) const fn has_separate(&self) -> bool {
        self.separate.len() > self.free_separate.len()
    }

    /// Exchanges the tree of a separate record.
    pub(super) fn replace_tree(&mut self, location: Location, tree: Option<Tree>) -> Option<Tree> {
        let number = self.separate_number(location);
        std::mem::replace(&mut self.separate[number].tree, tree)
    }

    /// The value of a record, which stays valid after the record is removed.
    #[inline]
    pub(super) fn value(&self, location: Location, head: &Head) -> Value {
        let class = head.class();
        let bytes = match head
            .has(SEPARATE)
            .then(|| &self.separate[self.separate_number(location)])
        {
            Some(Separate {
                tree: Some(tree), ..
            }) => return Value::Tree(tree.clone()).with_class(class),
            Some(separate) => separate.value.clone(),
            None => Bytes::copy_from_slice(self.contents(location, head).1),
        };
        Value::of_flat(bytes, head.form()).with_class(class)
    }

    /// Overwrites the head of a record. Its size must stay the same.
    #[inline]
    pub(super) fn set_head(&mut self, location: Location, head: Head) {
        let (page, offset) = location.split();
        self.pages[page].bytes[offset..][..HEAD_BYTES].copy_from_slice(&head.to_bytes());
    }

    /// Overwrites the head and the value of a record that is not separate. Its size must stay the same.
    pub(super) fn overwrite(&mut self, location: Location, head: Head, value: &[u8]) {
        let (page, offset) = location.split();
        self.set_head(location, head);
        let value_offset = offset + HEAD_BYTES + usize::from(head.key_bytes);
        self.pages[page].bytes[value_offset..][..value.len()].copy_from_slice(value);
        self.note_expiry(page, &head);
    }

    fn note_expiry(&mut self, page: usize, head: &Head) {
        let scan_at = &mut self.pages[page].scan_at;
        let is_sooner = |expiry: &u64| scan_at.is_none_or(|it| *expiry < it);
        if let Some(expiry) = head.expires_at().filter(is_sooner) {
            (*scan_at, self.due) = (Some(expiry), self.due.min(expiry));
        }
    }

    /// Appends a record to a queue. The lengths in `head` are set here, unless it is a ghost.
    pub(super) fn push(
        &mut self,
        queue: Queue,
        mut head: Head,
        (mut key, value): (&[u8], &[u8]),
        separate: Option<Separate>,
    ) -> Location {
        let number = separate.map(|separate| {
            let number = allocate(&mut self.separate, &mut self.free_separate);
            self.separate[number] = separate;
            (key, head.flags) = (&[], head.flags | SEPARATE);
            (number as u32).to_le_bytes()
        });
        let value = number.as_ref().map_or(value, |number| number);
        if !head.has(GHOST) {
            (head.key_bytes, head.value_bytes) = (key.len() as u16, value.len() as u16);
        }
        let (page, offset) = self.append_head(queue, head);
        let bytes = &mut self.pages[page].bytes;
        bytes.extend_from_slice(key);
        bytes.extend_from_slice(value);
        bytes.resize(offset + head.size(), 0);
        Location::new(page, offset)
    }

    /// Moves a record to the end of a queue, with another head of the same size.
    pub(super) fn requeue(&mut self, from: Location, queue: Queue, head: Head) -> Location {
        let ((source, at), (page, offset)) = (from.split(), self.append_head(queue, head));
        let body = at + HEAD_BYTES..at + head.size();
        match self.pages.get_disjoint_mut([source, page]) {
            Ok([source, target]) => target.bytes.extend_from_slice(&source.bytes[body]),
            Err(_same_page) => self.pages[page].bytes.extend_from_within(body),
        }
        self.mark_dead(from, head);
        Location::new(page, offset)
    }

    /// Begins a record at the end of a queue. Returns its page and offset.
    fn append_head(&mut self, queue: Queue, head: Head) -> (usize, usize) {
        let room = |it: &Page| it.bytes.capacity().min(2 * PAGE_BYTES) - it.bytes.len();
        let last = self.queues[queue as usize].back().copied();
        let last = last.filter(|last| head.size() <= room(&self.pages[*last]));
        let page = last.unwrap_or_else(|| {
            let page = allocate(&mut self.pages, &mut self.free);
            assert!(page < PAGES_MAX, "a shard has too many pages");
            let bytes = PAGE_BYTES << u32::from(head.size() > SMALL_RECORD_BYTES_MAX);
            (self.pages[page].bytes, self.pages[page].queue) = (Vec::with_capacity(bytes), queue);
            self.pages[page].arrivals.0 = self.arrivals;
            self.queues[queue as usize].push_back(page);
            page
        });
        self.pages[page].arrivals.1 = self.arrivals;
        self.arrivals += 1;
        let offset = self.pages[page].bytes.len();
        self.pages[page].bytes.extend_from_slice(&head.to_bytes());
        self.live_bytes += head.size();
        self.note_expiry(page, &head);
        (page, offset)
    }

    pub(super) fn remove(&mut self, location: Location, head: Head) {
        if head.has(SEPARATE) {
            let number = self.separate_number(location);
            self.separate[number] = Separate::default();
            self.free_separate.push(number);
        }
        self.mark_dead(location, head);
    }

    fn mark_dead(&mut self, location: Location, head: Head) {
        self.set_head(location, head.dead());
        let number = location.split().0;
        let page = &mut self.pages[number];
        page.dead_bytes += head.size() as u32;
        self.live_bytes -= head.size();
        self.dead_bytes += head.size();
        if page.dead_bytes as usize == page.bytes.len() {
            self.dead_bytes -= page.bytes.len();
            let queue = &mut self.queues[std::mem::take(page).queue as usize];
            queue.remove(queue.iter().take_while(|it| **it != number).count());
            self.free.push(number);
        }
    }

    /// The first record of a queue.
    pub(super) fn front(&mut self, queue: Queue) -> Option<Location> {
        let number = *self.queues[queue as usize].front()?;
        let (offset, _) = self.pages[number].records().next()?;
        self.pages[number].first = offset as u32;
        Some(Location::new(number, offset))
    }

    /// Estimates how many records had been appended to any queue before this one. It orders records of different queues.
    pub(super) fn arrival(&self, location: Location) -> u64 {
        let (page, offset) = location.split();
        let Page {
            arrivals: (first, last),
            bytes,
            ..
        } = &self.pages[page];
        let last_offset = bytes.len() - self.head(location).size();
        first + (last - first).saturating_mul(offset as u64) / last_offset.max(1) as u64
    }

    /// Whether too many bytes are dead.
    #[inline]
    pub(super) const fn needs_compaction(&self) -> bool {
        self.dead_bytes > self.live_bytes / DEAD_DIVISOR + 2 * PAGE_BYTES
    }

    /// Rewrites a page without its dead records. Returns the old and new locations of the records that have moved, in
    /// the order in which their index cells must be changed.
    pub(super) fn compact(&mut self) -> Vec<[Location; 2]> {
        let (count, first) = (self.pages.len(), self.compared);
        self.compared = (first + COMPARED_PAGES) % count;
        let compared = (first..first + COMPARED_PAGES.min(count)).map(|it| it % count);
        let emptiest = compared.max_by_key(|it| self.pages[*it].dead_bytes);
        let number = emptiest.unwrap_or(0);
        let page = &mut self.pages[number];
        let (mut moved, mut end) = (Vec::new(), 0);
        for (at, head) in Vec::from_iter(page.records()) {
            page.bytes.copy_within(at..at + head.size(), end);
            moved.extend((at != end).then(|| [at, end].map(|it| Location::new(number, it))));
            end += head.size();
        }
        page.bytes.truncate(end);
        if self.queues[page.queue as usize].back() != Some(&number) {
            page.bytes.shrink_to_fit();
        }
        self.dead_bytes -= page.dead_bytes as usize;
        (page.first, page.dead_bytes, page.scan_at) = (0, 0, Some(page.due()));
        page.soonest = Vec::new();
        moved
    }

    /// The locations of values that have expired. Each takes one from `budget`. The caller must remove them.
    pub(super) fn take_expired(&mut self, now_millis: u64, budget: &mut usize) -> Vec<Location> {
        let (mut expired, now_millis) = (Vec::new(), now_millis.min(NEVER - 1));
        if now_millis < self.due {
            return expired;
        }
        self.due = NEVER;
        for (number, page) in self.pages.iter_mut().enumerate() {
            if *budget > 0 && page.scan_at.is_some_and(|at| at <= now_millis) {
                page.scan(now_millis);
                if page.due() > now_millis {
                    *budget = budget.saturating_sub(SCAN_COST);
                }
            }
            while *budget > 0
                && let Some((_, at)) = page.soonest.pop_if(|it| it.0 <= now_millis)
            {
                let head = Head::read(&page.bytes[at as usize..]);
                if !head.is_dead() && head.expiry <= now_millis {
                    *budget -= 1;
                    expired.push(Location::new(number, at as usize));
                }
            }
            self.due = self.due.min(page.due());
        }
        expired
    }
}

#[cfg(test)]
mod tests;
