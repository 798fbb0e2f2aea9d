//! Counts the keys of a database.
//!
//! Each reachable owner reports the number of keys in each slot, with a digest of the slot's values. If a quorum reports
//! the same, the slot's count is exact. Otherwise the slot is *disputed*, and the coordinator lists its keys. If the
//! disputed slots have too many keys for that, as in a large cache that evicts, the median of each slot's counts applies.

use std::{collections::HashSet, sync::Arc};

use bytes::Bytes;
use smallvec::SmallVec;

use super::{
    Keyspace, ScanRequest,
    query::Recipients,
    tally::{OwnerReply, Quorum, SlotTally, Tally},
};
use crate::{
    clock::Monotonic,
    coordinator::{RequestError, quorum::QuorumRule},
    key::Database,
    ring::slot::Vote,
    slot_set::SlotSet,
    store::SlotCount,
    survey::SurveyKind,
};

/// Disputed slots are listed only if they have at most this many keys of the database together.
const NAMES_MAX: u64 = 10_000;
/// Disputed slots are listed only if this node stores about this many values of all databases in them, or fewer.
const ENTRIES_MAX: usize = 200_000;

/// The owners' counts of one slot.
type Answers = SmallVec<(SlotCount, Vote), 3>;

impl Keyspace {
    /// Number of keys in a database.
    ///
    /// # Errors
    /// [`RequestError`] if no owner of any slot answers.
    pub async fn count(
        &self,
        database: Database,
        deadline: Monotonic,
    ) -> Result<u64, RequestError> {
        let clock = &self.context.clock;
        let halfway = || deadline - deadline.saturating_sub(clock.monotonic()) / 2;
        let snapshot = self.context.map.snapshot.load();
        let slots = snapshot.slots().filter(|slot| self.covers(*slot));
        let mut tally = self.tally(Quorum::Reachable, slots)?;
        if tally.slots.is_empty() && self.within.is_some() {
            return Ok(0);
        }
        let subject = SurveyKind::Count(database);
        self.query(&mut tally, Recipients::All, &subject, halfway())
            .await;
        let (mut exact, mut estimate, mut unanswered) = (0, 0, 0);
        let mut disputed = SlotSet::new();
        for (slot_tally, mut answers) in tally.slots.iter().zip(answers_by_slot(&tally)) {
            if let Some(keys) = agreed_count(&tally, slot_tally, &answers) {
                exact += u64::from(keys);
                continue;
            }
            disputed.insert(slot_tally.slot);
            answers.sort_unstable_by_key(|(count, _)| count.keys);
            match answers.get(answers.len() / 2) {
                Some((median, _)) => estimate += u64::from(median.keys),
                None => unanswered += 1,
            }
        }
        // A slot without an answer counts as much as the other slots on average.
        let answered = tally.slots.len() as u64 - unanswered;
        let missing = ((exact + estimate) * unanswered).checked_div(answered);
        estimate += missing.ok_or(RequestError::NoQuorum {
            answered: 0,
            needed: 1,
        })?;
        let entries =
            self.context.store.stats().entries * disputed.len() / snapshot.slots().count();
        if disputed.is_empty() || estimate > NAMES_MAX || entries > ENTRIES_MAX {
            return Ok(exact + estimate);
        }
        let disputed = self.within(Arc::new(disputed));
        let listed = disputed.count_names(database, halfway()).await;
        Ok(exact + listed.unwrap_or(estimate))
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
}

/// The answers for each slot of the tally. If an owner has reported only an estimate of its total, its slots share it evenly.
fn answers_by_slot(tally: &Tally) -> Vec<Answers> {
    let mut answers = vec![Answers::new(); tally.slots.len()];
    for OwnerReply {
        indices, result, ..
    } in &tally.replies
    {
        let voting = result.votes.iter().flatten().count() as u64;
        let total_before = |slots| result.count.saturating_mul(slots) / voting;
        let votes = indices.iter().zip(&result.votes).enumerate();
        let votes = votes.filter_map(|(at, (index, vote))| Some((at, *index, (*vote)?)));
        for (number, (at, index, vote)) in (0..).zip(votes) {
            let count = match result.digests.get(at) {
                Some(raw) => SlotCount::from_raw(*raw),
                None => SlotCount {
                    keys: (total_before(number + 1) - total_before(number)) as u32,
                    digest: None,
                },
            };
            answers[index].push((count, vote));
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
