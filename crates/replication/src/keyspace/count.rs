//! Counts the keys of a database.
//!
//! Small databases are counted exactly: a read quorum of the owners lists the keys, so that every acknowledged write
//! counts. For a large database, one owner of each slot reports how many keys it has. Slots without an answer are
//! assumed to have as many keys as the other slots have on average.

use std::collections::HashSet;

use bytes::Bytes;

use super::{
    Keyspace, ScanRequest,
    query::{NEAREST_WAIT_MAX, Recipients},
    tally::{OwnerReply, Quorum},
};
use crate::{
    clock::Monotonic,
    coordinator::{RequestError, quorum::OWNERS_MAX},
    key::{Database, Slot},
    survey::SurveyKind,
};

/// If a database has more keys than this, the count is an estimate.
const NAMES_MAX: u64 = 10_000;
/// If this node stores more values than this in all databases together, the count is an estimate.
const ENTRIES_MAX: usize = 200_000;

impl Keyspace {
    /// Number of keys in a database. Exact if there are at most [`NAMES_MAX`], this node stores at most [`ENTRIES_MAX`]
    /// values, and a read quorum of the owners answers. Otherwise an estimate.
    ///
    /// # Errors
    /// [`RequestError`] if no owner of any slot answers.
    pub async fn count(
        &self,
        database: Database,
        deadline: Monotonic,
    ) -> Result<u64, RequestError> {
        let count = self.count_at(0, database, deadline).await?;
        if count > NAMES_MAX {
            // An owner that has missed a flush still counts the flushed keys, so a second owner of each slot is asked
            // too. If the second count is less than half of the first, that suggests a missed flush, and the second
            // count is returned.
            let next = self.count_at(1, database, deadline).await;
            return Ok(next.ok().filter(|next| *next < count / 2).unwrap_or(count));
        }
        if self.context.store.stats().entries > ENTRIES_MAX {
            return Ok(count);
        }
        // If too few owners answer for an exact count, the estimate in `count` is returned.
        let left = deadline.saturating_sub(self.context.clock.monotonic());
        let by_name = self.count_names(database, self.context.clock.monotonic() + left / 2);
        Ok(by_name.await.unwrap_or(count))
    }

    async fn count_names(
        &self,
        database: Database,
        deadline: Monotonic,
    ) -> Result<u64, RequestError> {
        // Consecutive pages may repeat a key.
        let (mut names, mut next) = (HashSet::new(), Some(0));
        while let Some(cursor) = next {
            let request = ScanRequest {
                database,
                prefix: Bytes::new(),
                cursor,
                keys_max: ENTRIES_MAX,
                deadline,
            };
            let page = self.scan(request).await?;
            names.extend(page.keys);
            next = page.next_cursor;
        }
        Ok(names.len() as u64)
    }

    /// Counts the keys of each slot on one of its owners, and returns the total. The reachable owners of a slot are
    /// ordered by preference, with this node first. The first `skipped` of them are left out, and the rest are asked in
    /// turn until one answers.
    async fn count_at(
        &self,
        skipped: usize,
        database: Database,
        deadline: Monotonic,
    ) -> Result<u64, RequestError> {
        let clock = &self.context.clock;
        let mut incomplete: Vec<Slot> = self.context.map.snapshot.load().slots().collect();
        incomplete.retain(|slot| self.covers(*slot));
        if incomplete.is_empty() && self.within.is_some() {
            return Ok(0);
        }
        let (slots, mut count) = (incomplete.len() as u64, 0u64);
        for skip in skipped..OWNERS_MAX {
            let left = deadline.saturating_sub(clock.monotonic());
            if incomplete.is_empty() || left.is_zero() {
                break;
            }
            let mut tally = self.tally(Quorum::One, incomplete.iter().copied())?;
            let time = match skip {
                0 if tally.slots.iter().all(|it| it.owners() > 2) => NEAREST_WAIT_MAX.min(left / 2),
                _ => left / 2,
            };
            let until = clock.monotonic() + time;
            let subject = SurveyKind::Count(database);
            self.query(&mut tally, Recipients::After(skip), &subject, until)
                .await;
            let count_of = |reply: &OwnerReply| reply.result.count;
            count += tally.replies.iter().map(count_of).sum::<u64>();
            incomplete = tally
                .incomplete()
                .map(|slot_tally| slot_tally.slot)
                .collect();
        }
        let counted = slots - incomplete.len() as u64;
        let count = u128::from(count) * u128::from(slots);
        match count.checked_div(u128::from(counted)) {
            Some(count) => Ok(u64::try_from(count).unwrap_or(u64::MAX)),
            None => Err(RequestError::NoQuorum {
                answered: 0,
                needed: 1,
            }),
        }
    }
}
