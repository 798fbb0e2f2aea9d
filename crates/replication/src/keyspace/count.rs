//! Counts the keys of a database.
//!
//! Each reachable owner reports the number of keys in each slot, with a digest of the slot's values. If the counts and
//! digests of a quorum match, the coordinator uses that count. Otherwise the slot is *disputed*, and the coordinator scans it.
//!
//! In a cache that evicts, most slots are disputed. A node therefore runs one large count at a time. The requests that
//! arrive during a large count share the result of the next one. A transaction that holds leases counts by itself.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use smallvec::SmallVec;

use super::{
    Keyspace,
    query::Recipients,
    tally::{Quorum, SlotTally, Tally},
};
use crate::{
    clock::Monotonic,
    coordinator::{RequestError, quorum::QuorumRule},
    key::Database,
    ring::slot::Vote,
    slot_set::SlotSet,
    store::{KeysWanted, SlotCount},
    survey::SurveyKind,
    workers::yield_to_ready_tasks,
};

/// The number of keys in a page of a listing. A count is *large* if its disputed slots need more than one query.
const PAGE_KEYS: usize = 4096;

/// The owners' counts of one slot.
type Answers = SmallVec<(SlotCount, Vote), 3>;

/// The large counts of a node.
#[derive(Default)]
pub(super) struct LargeCounts {
    /// The number of large counts that have begun.
    pub(super) begun: AtomicU64,
    /// The last result for each database. A large count holds the lock while it runs.
    results: tokio::sync::Mutex<BTreeMap<Database, LargeCount>>,
}

struct LargeCount {
    /// The number of large counts that began before this one.
    number: u64,
    within: Option<Arc<SlotSet>>,
    keys: u64,
}

/// The result of comparing the owners' counts.
struct PartialCount {
    /// The number of keys in the slots that are not disputed.
    keys: u64,
    disputed: SlotSet,
    is_large: bool,
}

impl Keyspace {
    /// Number of keys in a database. It is exact if no write is in flight. Each query gets the time that is now left until
    /// `deadline`, so a count with several queries can end later.
    ///
    /// # Errors
    /// [`RequestError`] if a slot has no read quorum.
    pub async fn count(
        &self,
        database: Database,
        deadline: Monotonic,
    ) -> Result<u64, RequestError> {
        let timeout = deadline.saturating_sub(self.context.clock.monotonic());
        let earlier = self.large_counts.begun.load(SeqCst);
        let mut partial = self.compare_counts(database, timeout).await?;
        // The running large count may be waiting for a key that the caller has leased.
        if !partial.is_large || self.leases.is_some() {
            return self.complete_count(partial, database, timeout).await;
        }
        let mut results = self.large_counts.results.lock().await;
        // A count that began before this request may lack a write that the client has seen.
        let is_usable = |it: &&LargeCount| it.number >= earlier && it.within == self.within;
        if let Some(shared) = results.get(&database).filter(is_usable) {
            return Ok(shared.keys);
        }
        let number = self.large_counts.begun.fetch_add(1, SeqCst);
        // The requests that share this result may have arrived after the first comparison.
        partial = self.compare_counts(database, timeout).await?;
        let keys = self.complete_count(partial, database, timeout).await?;
        let result = LargeCount {
            number,
            within: self.within.clone(),
            keys,
        };
        results.insert(database, result);
        Ok(keys)
    }

    /// Asks the owners for their counts. Writes in flight cause short disputes, so a large count asks about the disputed
    /// slots again for as long as each query halves their number.
    async fn compare_counts(
        &self,
        database: Database,
        timeout: Duration,
    ) -> Result<PartialCount, RequestError> {
        let slots_per_query = self.slots_to_query(PAGE_KEYS)?;
        let snapshot = self.context.map.snapshot.load();
        let mut disputed: SlotSet = snapshot.slots().filter(|it| self.covers(*it)).collect();
        let (subject, mut keys) = (SurveyKind::Count(database), 0);
        loop {
            let mut tally = self.tally(Quorum::Reachable, disputed.iter())?;
            let deadline = self.context.clock.monotonic() + timeout / 2;
            self.query(&mut tally, Recipients::All, &subject, deadline)
                .await;
            for (slot_tally, answers) in tally.slots.iter().zip(answers_by_slot(&tally)) {
                if let Some(agreed) = agreed_count(&tally, slot_tally, &answers) {
                    keys += u64::from(agreed);
                    disputed.remove(slot_tally.slot);
                }
            }
            let is_large = disputed.len() > slots_per_query;
            if !is_large || disputed.len() * 2 > tally.slots.len() {
                return Ok(PartialCount {
                    keys,
                    disputed,
                    is_large,
                });
            }
        }
    }

    /// Adds the keys of the disputed slots. Keeps one page in memory at a time.
    async fn complete_count(
        &self,
        partial: PartialCount,
        database: Database,
        timeout: Duration,
    ) -> Result<u64, RequestError> {
        let mut keys = partial.keys;
        if partial.disputed.is_empty() {
            return Ok(keys);
        }
        let disputed = self.within(Arc::new(partial.disputed));
        let slots = self.slots_to_query(PAGE_KEYS)?;
        // The cursor is a position, so no page repeats a key.
        let mut wanted = KeysWanted {
            database,
            prefix: Bytes::new(),
            cursor: 0,
            keys_max: PAGE_KEYS,
        };
        loop {
            let deadline = self.context.clock.monotonic() + timeout;
            // Without the box, the futures of callers nest deeper than the compiler's recursion limit.
            let page = disputed.list(&wanted, slots, deadline).boxed().await?;
            keys += page.keys.len() as u64;
            let Some(next) = page.next_cursor else {
                return Ok(keys);
            };
            wanted.cursor = next;
            // A single node answers without waiting.
            yield_to_ready_tasks().await;
        }
    }
}

/// The answers for each slot of the tally. An owner that has only an estimate of its total reports no slots.
fn answers_by_slot(tally: &Tally) -> Vec<Answers> {
    let mut answers = vec![Answers::new(); tally.slots.len()];
    for reply in &tally.replies {
        let counts = reply.result.digests.iter().zip(&reply.result.votes);
        for (index, (raw, vote)) in reply.indices.iter().zip(counts) {
            answers[*index].extend(vote.map(|vote| (SlotCount::from_raw(*raw), vote)));
        }
    }
    answers
}

/// The count of a slot, if a read quorum and a majority of its owners have the same values.
fn agreed_count(tally: &Tally, slot_tally: &SlotTally, answers: &Answers) -> Option<u32> {
    let needed = tally.needed(slot_tally).max(slot_tally.owners() / 2 + 1);
    let is_agreed = |count: &SlotCount| {
        let votes = answers.iter().filter(|it| it.0 == *count).map(|it| it.1);
        count.digest.is_some()
            && votes.clone().count() >= usize::from(needed)
            && QuorumRule::FullOwner.is_met(votes)
    };
    let agreed = answers.iter().map(|it| it.0).find(is_agreed)?;
    Some(agreed.keys)
}
