use super::*;
use crate::version::{Stamp, Version};

impl Pages {
    /// Panics unless the counters, queues and expiry times match the records. Returns the locations of the live records.
    pub(in crate::store::shard) fn audit(&self) -> Vec<Location> {
        let (mut live, mut live_bytes, mut dead_bytes) = (Vec::new(), 0, 0);
        let mut separate = self.free_separate.len();
        for (queue, numbers) in self.queues.iter().enumerate() {
            for (number, page) in numbers.iter().map(|it| (*it, &self.pages[*it])) {
                let bytes: usize = page.records().map(|(_, head)| head.size()).sum();
                assert!(bytes > 0 && page.queue as usize == queue);
                assert_eq!(bytes + page.dead_bytes as usize, page.bytes.len());
                live_bytes += bytes;
                dead_bytes += page.dead_bytes as usize;
                for (at, head) in page.records() {
                    live.push(Location::new(number, at));
                    separate += usize::from(head.has(SEPARATE));
                    let due = self.due.max(page.due());
                    assert!(head.expires_at().is_none_or(|at| due <= at));
                }
            }
        }
        assert_eq!((live_bytes, dead_bytes), (self.live_bytes, self.dead_bytes));
        assert_eq!(separate, self.separate.len().saturating_sub(1));
        live
    }

    fn allocated_bytes(&self) -> usize {
        self.pages.iter().map(|page| page.bytes.capacity()).sum()
    }
}

/// Pages with `count` records of 128 bytes. The record with index `n` expires at `n`.
fn filled(count: u64) -> (Pages, Vec<Location>) {
    let mut pages = Pages::default();
    let push = |expiry| {
        let head = Head::new(Version::new(Stamp::from_raw(1), 1), expiry, 0);
        pages.push(Queue::Main, head, (b"key", &[7; 97]), None)
    };
    let locations = (0..count).map(push).collect();
    (pages, locations)
}

#[test]
fn pages_without_live_records_are_freed() {
    let (mut pages, locations) = filled(2048);
    assert_eq!(pages.allocated_bytes(), 4 * PAGE_BYTES);
    for location in &locations[..1025] {
        pages.remove(*location, pages.head(*location));
    }
    assert_eq!(pages.allocated_bytes(), 2 * PAGE_BYTES);
    assert_eq!(pages.front(Queue::Main), Some(locations[1025]));
    assert_eq!(pages.audit(), locations[1025..]);
}

#[test]
fn compaction_frees_dead_records_and_keeps_the_order() {
    let (mut pages, locations) = filled(20_480);
    for location in locations.iter().step_by(2) {
        pages.remove(*location, pages.head(*location));
    }
    assert_eq!(pages.allocated_bytes(), 40 * PAGE_BYTES);
    while pages.needs_compaction() {
        pages.compact();
    }
    assert!(pages.allocated_bytes() <= 25 * PAGE_BYTES);
    let expiries = pages.audit().into_iter().map(|it| pages.head(it).expiry);
    assert!(expiries.eq((1..20_480).step_by(2)));
}

#[test]
fn each_value_is_taken_when_it_expires() {
    let (mut pages, locations) = filled(1200);
    for (now, location) in (0..).zip(locations) {
        assert_eq!(pages.take_expired(now, &mut { usize::MAX }), [location]);
        pages.remove(location, pages.head(location));
    }
}
