//! Answers surveys, which are queries about many slots of this node. For each slot, the answer counts only if this node
//! was in the requested configuration (numbered owner list) both before and after it read the store.

use super::Replica;
use crate::{
    clock::Now,
    key::{Database, Slot},
    ring::slot::Vote,
    store::JournalPage,
    survey::{JournalStep, Survey, SurveyKind, SurveyResult},
    version::{DRIFT_MAX_MILLIS, Version},
};

impl Replica {
    /// Executes a survey.
    pub fn survey(&self, survey: &Survey, now: Now) -> SurveyResult {
        let slots = survey.slots.iter();
        let before = slots.map(|(slot, configuration)| {
            let vote = self.snapshot.vote(*slot, *configuration);
            // An owner that neither is full nor carries an earlier configuration may lack many keys, so its key count
            // is not used.
            let is_complete = |vote: &Vote| vote.is_full || vote.carry.is_some();
            let is_count = matches!(survey.subject, SurveyKind::Count(_));
            vote.filter(|vote| !is_count || is_complete(vote))
        });
        let before: Vec<Option<Vote>> = before.collect();
        let voting = survey.slots.iter().zip(&before);
        let voting = voting.filter_map(|((slot, _), vote)| vote.map(|_| *slot));
        let now_millis = self.now_millis(now);
        let mut result = SurveyResult::default();
        match &survey.subject {
            SurveyKind::Clock => result.flushed = self.store.flushed(),
            // The coordinator has these answers.
            SurveyKind::Lagging(_) | SurveyKind::RelayedKeys(..) => {}
            SurveyKind::Popular(counts) => {
                let snapshot = self.snapshot.load();
                let lacking = (0..).zip(counts).filter_map(|(index, count)| {
                    let lacking = self.store.adopt_count(*count)?;
                    snapshot.is_full(count.slot()).then_some((index, lacking))
                });
                result.lacking = lacking.collect();
            }
            SurveyKind::Keys(wanted) => result.keys = self.store.keys(voting, wanted, now_millis),
            SurveyKind::Count(database) => {
                let slots: Vec<Slot> = voting.collect();
                let all = survey.slots.iter().map(|(slot, _)| *slot);
                let counts = self.store.count_by_slot(all, *database, now_millis);
                result.count = match &counts {
                    Some(counts) => {
                        let voting = counts.iter().zip(&before).filter(|it| it.1.is_some());
                        voting.map(|(count, _)| u64::from(count.keys)).sum()
                    }
                    None => self.store.count(&slots, *database, now_millis),
                };
                result.digests = counts.iter().flatten().map(|it| it.raw()).collect();
            }
            SurveyKind::Flush(flushed) => {
                // `may_flush` advances the clock, and thus the versions of concurrent updates, beyond the flush.
                let announced =
                    (self.store).complete_announced_flush(flushed, self.snapshot.generation());
                if self.wal.check_writable().is_err() || !self.may_flush(survey, flushed, now) {
                    return SurveyResult {
                        votes: vec![None; survey.slots.len()],
                        ..result
                    };
                }
                let promised = self.store.flush(flushed);
                result.promised = announced.unwrap_or(promised);
            }
            SurveyKind::AnnouncedFlush(flushed) => {
                let latest = now.wall_millis + DRIFT_MAX_MILLIS;
                if self.wal.check_writable().is_ok()
                    && self.shares_any_root(survey)
                    && flushed.iter().all(|it| it.1.stamp.millis() <= latest)
                {
                    (self.store).announce_flush(flushed, self.snapshot.generation());
                }
            }
            SurveyKind::Journal(id, step) => {
                if let Some(page) = self.use_journal(*id, *step, now) {
                    (result.count, result.keys.keys) = (page.number, page.keys);
                    result.keys.next_cursor = page.has_more.then_some(0);
                }
            }
            SurveyKind::DatabaseLease(lease, step) => {
                if let Some(phantoms) = self.store.lease_databases(lease, *step, now_millis) {
                    (result.count, result.digests) = (1, phantoms);
                }
            }
            SurveyKind::Seal(version) => {
                let has_vote = before.iter().any(Option::is_some);
                if !has_vote
                    || self.wal.check_writable().is_err()
                    || self.admit(*version, now.wall_millis).is_err()
                {
                    result.votes = vec![None; survey.slots.len()];
                    return result;
                }
                self.store.raise_seal(*version);
                self.store.request_cutoffs(voting);
                let of_slot = |((slot, _), vote): (&(Slot, _), &Option<Vote>)| {
                    vote.map_or_else(Default::default, |_| self.store.cutoff_and_digest(*slot))
                };
                let slots = survey.slots.iter().zip(&before);
                (result.cutoffs, result.digests) = slots.map(of_slot).unzip();
            }
        }
        let after = self.snapshot.load();
        let votes = survey.slots.iter().zip(before);
        let votes = votes.map(|((slot, configuration), vote)| {
            vote.filter(|_| after.vote(*slot, *configuration).is_some())
        });
        result.votes = votes.collect();
        result.clock = self.clock.now(now.wall_millis);
        result.has_readers = self.grantor.has_readers();
        result
    }

    fn use_journal(&self, id: u64, step: JournalStep, now: Now) -> Option<JournalPage> {
        let (observer, now_millis) = (self.store.observer(), self.now_millis(now));
        match step {
            JournalStep::Begin => observer.begin_journal(id, now_millis),
            JournalStep::Take => {}
            JournalStep::Pause => self.write_pause.begin(now.monotonic),
            JournalStep::Resume => {
                self.write_pause.end();
                return None;
            }
            JournalStep::End => {
                self.write_pause.end();
                observer.end_journal(id);
            }
        }
        observer.take_from_journal(id, now_millis)
    }

    /// Whether this node may apply a flush.
    ///
    /// A flush deletes keys in all slots, even in slots for which this node's answer does not count. So that a
    /// coordinator with unrelated data cannot delete them, at least one slot must have the same root (origin of its
    /// data) on both nodes. The node also rejects a flush whose version is too far ahead of the local clock.
    fn may_flush(&self, survey: &Survey, flushed: &[(Database, Version)], now: Now) -> bool {
        let mut versions = flushed.iter().map(|(_, version)| *version);
        self.shares_any_root(survey)
            && versions.all(|version| self.admit(version, now.wall_millis).is_ok())
    }

    fn shares_any_root(&self, survey: &Survey) -> bool {
        let mut slots = survey.slots.iter();
        slots.any(|(slot, configuration)| self.snapshot.root(*slot) == Some(configuration.root))
    }
}
