//! The access counts that a shard reports to other owners, and adopts from them. `store::popularity` explains why.

use super::{
    Position, Shard,
    head::{COUNT_MAX, GHOST, PERIOD_MAX},
    pages::Queue,
    records::Stored,
};
use crate::{
    key::Key,
    store::{AccessCount, Lacking},
};

#[derive(Default)]
pub(super) struct Reports {
    counts: Vec<AccessCount>,
    /// The limit for `counts`. At the limit, a value is reported at a later access. 0 turns reports off.
    counts_max: usize,
    /// From 1 to `PERIOD_MAX` while reports are on.
    period: u16,
}

impl Reports {
    #[inline]
    pub(super) const fn is_on(&self) -> bool {
        self.counts_max > 0
    }
}

impl Shard {
    /// Counts an access. Reports the count if it rises to 1, 3 or 7, and otherwise once in each period.
    pub(super) fn access_and_report(
        &mut self,
        Stored {
            position,
            location,
            head,
        }: Stored,
    ) {
        let (count, reports) = (head.count(), &mut self.reports);
        let is_due = matches!(count, 0 | 2 | 6) || head.report_period() != reports.period;
        if !is_due && count == COUNT_MAX {
            return;
        }
        let mut head = head.with_count(count + 1);
        if is_due && self.pages.queue(location) != Queue::Pinned {
            let has_room = reports.counts.len() < reports.counts_max;
            let (position, count) = (position.0, head.count() as u8);
            reports
                .counts
                .extend(has_room.then_some(AccessCount { position, count }));
            head = head.with_report_period(if has_room { reports.period } else { 0 });
        }
        self.pages.set_head(location, head);
    }

    pub(in crate::store) fn take_reports(
        &mut self,
        counts_max: usize,
        period: u64,
    ) -> Vec<AccessCount> {
        let period = 1 + (period % u64::from(PERIOD_MAX)) as u16;
        let next = Reports {
            counts: Vec::new(),
            counts_max,
            period,
        };
        std::mem::replace(&mut self.reports, next).counts
    }

    /// The count with which a value is copied. `None` unless it is popular. A value in the main queue of S3-FIFO has paid
    /// for its place with accesses.
    pub(super) fn popularity(&self, stored: &Stored) -> Option<AccessCount> {
        let queue = self.pages.queue(stored.location);
        let count = match queue.tier() {
            Some(_) if queue.is_main() && !self.is_lru() => stored.head.count().max(1),
            Some(_) => stored.head.count(),
            None => 0,
        };
        (count > 0).then_some(AccessCount {
            position: stored.position.0,
            count: count as u8,
        })
    }

    /// The record or the ghost at a position.
    fn at(&self, position: Position) -> Option<Stored> {
        let mut candidates = self.index.candidates(position).map(|it| self.stored_at(it));
        candidates.find(|it| it.position == position)
    }

    /// Raises the count of a value to that of another owner. Returns `None` if the shard has a value or a tombstone.
    pub(in crate::store) fn adopt_count(
        &mut self,
        AccessCount { position, count }: AccessCount,
    ) -> Option<Lacking> {
        match self.at(Position(position)) {
            Some(Stored { head, .. }) if head.has(GHOST) => Some(Lacking::Value),
            Some(Stored { location, head, .. }) => {
                if head.is_value() && head.count() < count.into() {
                    self.pages.set_head(location, head.with_count(count.into()));
                }
                None
            }
            None => self
                .mark(Position(position).slot())
                .map(|_| Lacking::ValueAndGhost),
        }
    }

    /// The key of the value at a position.
    pub(in crate::store) fn key_at(&self, position: Position) -> Option<Key> {
        let value = self.at(position).filter(|it| it.head.is_value())?;
        Some(self.probe_of(&value).to_key())
    }
}
