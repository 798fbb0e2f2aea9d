//! The tally of a read: counts the owners' answers and decides the outcome. The comment of the parent module defines
//! *quorum*, *full* and *configuration*.
//!
//! An owner remembers the version of a value that it has evicted or that has expired. This version is a *ghost*. When
//! an owner has dropped ghosts, it only knows a *mark*, which is the highest version that it may have forgotten.
//!
//! An owner never stores a version again after it has *given it up*, that is, replaced it by a ghost or a mark. A read
//! returns a value only if a majority has not given it up. A miss is *final* if no such majority is left.
//!
//! If no answer has a value, an owner that has not answered may have one of any version up to the highest mark. The read
//! therefore asks that owner too. If it is unreachable, the mark counts as a ghost, which the read writes back.

mod readers;

use bytes::Bytes;
use smallvec::SmallVec;

pub use self::readers::ReaderRule;
use super::{
    OwnerAnswer, OwnerReply, OwnerSet, QuorumRequirement, QuorumRule, readers::NamedReaders,
};
use crate::{
    operation::{Failure, ReadReply, RecordReply},
    ring::slot::Vote,
    store::{Absence, Record},
    version::Version,
};

/// The state of a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadOutcome {
    /// More answers are needed, and the owners that have already been asked can still provide them.
    Open,
    /// More answers are needed, and there are owners that have not been asked.
    QueryMore {
        /// Number of owners to ask in addition.
        owners: u8,
    },
    /// Enough owners answered.
    Answered,
    /// The slot's configuration has changed, or enough owners have answered but may lack writes of earlier
    /// configurations. Retry with the current configuration.
    Reconfigured,
    /// The read has failed: even if all remaining owners answer, there are too few answers.
    Hopeless,
}

/// The newest record that a read quorum knows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Newest {
    /// No owner knows the key.
    Nothing,
    /// Every value up to this version is invalid everywhere: it was deleted, has expired, or was flushed.
    Gone(Version),
    /// An owner had a value of this version, but the value was evicted or has expired. Too few other owners still have
    /// it, and none has returned a higher version.
    Ghost(Version),
    /// An owner has dropped its ghosts, so it may have had a newer version of the key than the other owners returned.
    /// The read returns a miss.
    Unsure,
    Value {
        version: Version,
        /// The record, if an owner returned it and not only its version.
        record: Option<Record>,
        /// The position of an owner that holds it.
        holder: u8,
        /// Whether the owner returned only the version because the value is large.
        is_large: bool,
        /// Whether the owner returned only the version of a hidden envelope. See [`Newest::is_hidden`].
        is_hidden_version: bool,
        /// Set if the owner has executed a read-only function, such as a Redis command, instead of returning a large
        /// value. This is the function's reply.
        function_reply: Option<Box<Bytes>>,
    },
}

impl Newest {
    /// Whether the value is a hidden envelope, so that the key has no value for clients.
    #[must_use]
    pub fn is_hidden(&self) -> bool {
        matches!(self, Self::Value { record, is_hidden_version, .. }
            if *is_hidden_version || record.as_ref().is_some_and(Record::is_hidden))
    }

    /// The newest version, if any owner knows one.
    #[must_use]
    pub const fn version(&self) -> Option<Version> {
        match self {
            Self::Nothing | Self::Unsure => None,
            Self::Gone(version) | Self::Ghost(version) | Self::Value { version, .. } => {
                Some(*version)
            }
        }
    }
}

/// Among answers with the same version, a read prefers the later variants.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Ghost,
    Version,
    /// The version of a value that is known to be large.
    LargeValue,
    Record,
    Gone,
}

/// The owners' answers to one read.
#[derive(Clone, Debug)]
pub struct ReadTally {
    requirement: QuorumRequirement,
    queried: OwnerSet,
    /// Owners that were asked only for the record's version, without its value.
    for_version: OwnerSet,
    /// Owners whose links are stalled.
    stalled: OwnerSet,
    /// Owners that have not answered within the hedging delay.
    hedged: OwnerSet,
    /// Whether the read only chooses the version of a write, so that its miss need not be final.
    precedes_write: bool,
    readers: NamedReaders,
    reader_rule: ReaderRule,
    /// Owners whose answers the read waits for unless they are late, although a quorum has answered.
    awaited: OwnerSet,
    /// The owner that is asked alone, because its answer is probably local.
    asked_alone: OwnerSet,
    accepts_local: bool,
    /// Whether a local answer has replaced all others.
    is_local: bool,
    /// By position. The default replication factor needs no allocation.
    replies: SmallVec<Option<ReadReply>, 3>,
}

impl ReadTally {
    /// Creates a tally in which no owner has been asked yet.
    #[must_use]
    #[inline]
    pub fn new(requirement: QuorumRequirement) -> Self {
        Self {
            requirement,
            queried: OwnerSet::NONE,
            for_version: OwnerSet::NONE,
            stalled: OwnerSet::NONE,
            hedged: OwnerSet::NONE,
            precedes_write: false,
            readers: NamedReaders::default(),
            reader_rule: ReaderRule::Read { write_quorum: 0 },
            awaited: OwnerSet::NONE,
            asked_alone: OwnerSet::NONE,
            accepts_local: false,
            is_local: false,
            replies: match usize::from(requirement.owners) {
                ..=3 => SmallVec::inline([None, None, None]),
                owners => smallvec::from_elem(None, owners),
            },
        }
    }

    /// Records that the owner at `position` is asked for the record.
    pub fn ask(&mut self, position: u8) {
        self.queried.insert(position);
    }

    /// Records that the owner at `position` is asked only for its version.
    pub fn request_version(&mut self, position: u8) {
        self.ask(position);
        self.for_version.insert(position);
    }

    /// Records that no client sees the result, because the read only chooses the version of a write.
    pub const fn precede_write(&mut self) {
        self.precedes_write = true;
        self.reader_rule = ReaderRule::Ignore;
    }

    /// Adds the answer of the owner at `position`. A late answer replaces a failure.
    pub fn record_reply(&mut self, position: u8, reply: ReadReply) {
        if !self.admit_reply(position, &reply) {
            return;
        }
        if let Some(current) = self.replies.get_mut(usize::from(position)) {
            match current {
                None | Some(ReadReply::Failed(_)) => *current = Some(reply),
                Some(ReadReply::Holds { .. } | ReadReply::Miss { .. } | ReadReply::Newer(_)) => {}
            }
        }
    }

    /// Records that the owner at `position` is late. Its answer still counts, but another owner should be asked.
    pub fn stall(&mut self, position: u8) {
        self.stalled.insert(position);
    }

    /// Records that all owners without an answer are late.
    pub fn stall_all_open(&mut self) {
        self.hedged = self.queried;
    }

    /// The state of the read.
    #[must_use]
    pub fn outcome(&self) -> ReadOutcome {
        let outcome = self.outcome_of_quorum();
        match self.involves_readers() {
            true => self.outcome_of_readers(outcome),
            false => outcome,
        }
    }

    fn outcome_of_quorum(&self) -> ReadOutcome {
        let (good, prompt, late, unasked) = self.count_by_state();
        let is_enough = good >= self.requirement.required && self.is_rule_met();
        if is_enough && !self.depends_on_other_owners() {
            return ReadOutcome::Answered;
        }
        // Marks are rarely equal, so asking all owners at once saves a round trip.
        if unasked > 0 && self.unconfirmed_mark().is_some() {
            return ReadOutcome::QueryMore { owners: unasked };
        }
        let wanted = if good >= self.requirement.required {
            1
        } else {
            self.requirement.required - good
        };
        if prompt >= wanted {
            return ReadOutcome::Open;
        }
        if unasked > 0 {
            return ReadOutcome::QueryMore {
                owners: unasked.min(wanted - prompt),
            };
        }
        if is_enough {
            // The result would be a miss, so the read waits for a late owner until its link is stalled.
            let mut replies = (0..self.requirement.owners).zip(&self.replies);
            return match replies
                .any(|(position, it)| it.is_none() && !self.stalled.contains(position))
            {
                true => ReadOutcome::Open,
                false => ReadOutcome::Answered,
            };
        }
        // A refused prepare round can be tried again at once, so it does not wait for a late owner.
        if prompt + late >= wanted && !self.is_refused() {
            return ReadOutcome::Open;
        }
        let lacks_full_owner = good >= self.requirement.required;
        if lacks_full_owner && self.requirement.least < self.requirement.required {
            return ReadOutcome::Answered;
        }
        if lacks_full_owner
            || self
                .replies
                .iter()
                .flatten()
                .any(|reply| *reply == ReadReply::Failed(Failure::WrongConfig))
        {
            return ReadOutcome::Reconfigured;
        }
        if prompt + late > 0 && self.requirement.least < self.requirement.required {
            return ReadOutcome::Open;
        }
        if good >= self.requirement.least && self.requirement.least < self.requirement.required {
            return ReadOutcome::Answered;
        }
        ReadOutcome::Hopeless
    }

    /// The highest version that an owner gave as its reason for refusing a promise to an atomic update.
    #[must_use]
    pub fn refused_for(&self) -> Option<Version> {
        let replies = self.replies.iter().flatten();
        let newer = replies.filter_map(|reply| match reply {
            ReadReply::Newer(version) => Some(*version),
            ReadReply::Holds { .. } | ReadReply::Miss { .. } | ReadReply::Failed(_) => None,
        });
        newer.max()
    }

    /// Whether an owner has refused a promise or a lease because of another update or transaction, or because
    /// the owners are changing.
    fn is_refused(&self) -> bool {
        let passing = [
            Failure::Leased,
            Failure::WrongConfig,
            Failure::NotFull,
            Failure::Unsettled,
        ];
        self.refused_for().is_some() || passing.into_iter().any(|it| self.has_failed_by(it))
    }

    /// Whether an owner failed with `failure`.
    #[must_use]
    pub fn has_failed_by(&self, failure: Failure) -> bool {
        let mut replies = self.replies.iter().flatten();
        replies.any(|reply| *reply == ReadReply::Failed(failure))
    }

    /// Number of owners that answered.
    #[must_use]
    pub fn answered(&self) -> u8 {
        self.count_by_state().0
    }

    /// Whether the read is degraded: fewer owners than required have answered, or those that answered may lack writes
    /// of earlier configurations, or a reader may still return an older version.
    #[must_use]
    pub fn is_degraded(&self) -> bool {
        self.lacks_quorum() || !self.missing_readers().is_empty()
    }

    fn lacks_quorum(&self) -> bool {
        self.answered() < self.requirement.required || !self.is_rule_met()
    }

    #[must_use]
    pub const fn requirement(&self) -> QuorumRequirement {
        self.requirement
    }

    /// The newest record among the answers so far.
    #[must_use]
    pub fn newest(&self) -> Newest {
        match self.newest_position() {
            Ok(position) => self.newest_in(position, self.replies[usize::from(position)].clone()),
            Err(newest) => newest,
        }
    }

    /// Like [`Self::newest`], but moves the record instead of cloning it.
    #[must_use]
    pub fn take_newest(&mut self) -> Newest {
        match self.newest_position() {
            Ok(position) => {
                let reply = self.replies[usize::from(position)].take();
                self.newest_in(position, reply)
            }
            Err(newest) => newest,
        }
    }

    /// The usual case of [`Self::take_newest`]: the read is not degraded, all answers have the same version of a value, and
    /// one has the record. Also returns the number of answers. In any other case, returns `None` and changes nothing.
    #[inline]
    pub fn take_unanimous(&mut self) -> Option<(Newest, u8)> {
        if self.is_local || !self.missing_readers().is_empty() {
            return None;
        }
        let (mut agreed, mut answers, mut has_full, mut holder) = (None, 0, false, None);
        for (position, reply) in (0u8..).zip(&self.replies) {
            let Some(reply) = reply else { continue };
            let ReadReply::Holds { held, vote } = reply else {
                return None;
            };
            if *agreed.get_or_insert(held.version()) != held.version() {
                return None;
            }
            (answers, has_full) = (answers + 1, has_full || vote.is_full);
            holder = holder.or(matches!(held, RecordReply::Whole(_)).then_some(position));
        }
        let holder = holder.filter(|_| has_full && answers >= self.requirement.required)?;
        let reply = self.replies[usize::from(holder)].take();
        Some((self.newest_in(holder, reply), answers))
    }

    /// The version of [`Self::newest`].
    #[must_use]
    pub fn newest_version(&self) -> Option<Version> {
        self.unconfirmed_mark().or_else(|| {
            let (version, ..) = self.best_answer()?;
            (!self.is_unsure_about(version)).then_some(version)
        })
    }

    /// Whether [`Self::newest`] is a miss that is not final, and that no write-back can make final. The owners that have
    /// not answered may complete a majority for the value. The key must be settled before a client sees the miss.
    #[must_use]
    pub fn is_undecided(&self) -> bool {
        self.has_ghost_or_mark()
            && self.best_answer().is_some_and(|(version, rank, _)| {
                rank != Rank::Gone
                    && self.unconfirmed_mark().is_none()
                    && (self.is_unsure_about(version) || self.is_outvoted(version, rank))
                    && !self.is_final(version)
            })
    }

    /// Whether [`Self::newest`] is a miss that rests on ghosts or marks.
    #[must_use]
    pub fn may_be_evicted(&self) -> bool {
        let has_mark_above = |version| {
            self.replies
                .iter()
                .flatten()
                .any(|it| mark_of(it) > version)
        };
        self.requirement.owners > 1
            && match self.best_answer() {
                None => has_mark_above(None),
                Some((version, ..)) if self.is_unsure_about(version) => true,
                Some((_, Rank::Ghost, _)) => true,
                Some((version, Rank::Gone, _)) => has_mark_above(Some(version)),
                Some((version, rank, _)) => self.is_outvoted(version, rank),
            }
    }

    /// Whether the newest answer is a hidden envelope.
    #[must_use]
    pub fn is_hidden(&self) -> bool {
        let newest = self.newest_position().ok();
        match newest.and_then(|it| self.replies[usize::from(it)].as_ref()) {
            Some(ReadReply::Holds { held, .. }) => match held {
                RecordReply::Whole(record) => record.is_hidden(),
                RecordReply::Hidden(_) => true,
                RecordReply::Version(_) | RecordReply::Evaluated(..) => false,
            },
            _ => false,
        }
    }

    /// The highest mark of the owners that have no trace of the key.
    #[must_use]
    pub fn mark(&self) -> Option<Version> {
        self.replies.iter().flatten().filter_map(mark_of).max()
    }

    /// The highest mark, if it is above all answers, no answer has a value, and an owner without an answer could still
    /// complete a majority for a value below it.
    #[inline]
    fn unconfirmed_mark(&self) -> Option<Version> {
        let mark = self.mark().filter(|_| !self.precedes_write)?;
        let has_no_value = self.replies.iter().flatten().all(|it| match it {
            ReadReply::Holds { .. } => false,
            ReadReply::Miss { absence, .. } => absence.known() < Some(mark),
            ReadReply::Newer(_) | ReadReply::Failed(_) => true,
        });
        let is_open = has_no_value && self.answered() < self.requirement.owners;
        (is_open && !self.is_final(mark)).then_some(mark)
    }

    /// The position of the answer with the newest record. If there is none that counts, the result of the read.
    fn newest_position(&self) -> Result<u8, Newest> {
        if let Some(mark) = self.unconfirmed_mark() {
            return Err(Newest::Ghost(mark));
        }
        match self.best_answer() {
            None => Err(Newest::Nothing),
            Some((version, ..)) if self.is_unsure_about(version) => Err(Newest::Unsure),
            Some((version, rank, _)) if self.is_outvoted(version, rank) => {
                Err(Newest::Ghost(version))
            }
            Some((.., position)) => Ok(position),
        }
    }

    /// The version, rank and position of the first answer with the highest version and rank.
    fn best_answer(&self) -> Option<(Version, Rank, u8)> {
        let mut best = None;
        for (position, reply) in (0u8..).zip(&self.replies) {
            let (version, rank) = match reply {
                Some(ReadReply::Holds { held, .. }) => match held {
                    RecordReply::Whole(record) => (record.version, Rank::Record),
                    RecordReply::Version(version) | RecordReply::Hidden(version)
                        if self.for_version.contains(position) =>
                    {
                        (*version, Rank::Version)
                    }
                    RecordReply::Version(version)
                    | RecordReply::Hidden(version)
                    | RecordReply::Evaluated(version, _) => (*version, Rank::LargeValue),
                },
                Some(ReadReply::Miss { absence, .. }) => match absence {
                    Absence::Gone(version) => (*version, Rank::Gone),
                    Absence::Ghost(version) => (*version, Rank::Ghost),
                    Absence::Untraced | Absence::Unsure(_) => continue,
                },
                Some(ReadReply::Newer(_) | ReadReply::Failed(_)) | None => continue,
            };
            if best.is_none_or(|(newest, highest, _)| (version, rank) > (newest, highest)) {
                best = Some((version, rank, position));
            }
        }
        best
    }

    /// What the answer of the owner at `holder` says about the key.
    #[inline]
    fn newest_in(&self, holder: u8, reply: Option<ReadReply>) -> Newest {
        match reply {
            Some(ReadReply::Holds { held, .. }) => {
                let (version, is_hidden_version) =
                    (held.version(), matches!(held, RecordReply::Hidden(_)));
                let (record, is_large, function_reply) = match held {
                    RecordReply::Whole(record) => (Some(record), false, None),
                    RecordReply::Version(_) | RecordReply::Hidden(_) => {
                        (None, !self.for_version.contains(holder), None)
                    }
                    RecordReply::Evaluated(_, reply) => (None, true, Some(Box::new(reply))),
                };
                Newest::Value {
                    version,
                    record,
                    holder,
                    is_large,
                    is_hidden_version,
                    function_reply,
                }
            }
            Some(ReadReply::Miss {
                absence: Absence::Gone(version),
                ..
            }) => Newest::Gone(version),
            Some(ReadReply::Miss {
                absence: Absence::Ghost(version),
                ..
            }) => Newest::Ghost(version),
            Some(ReadReply::Miss { .. } | ReadReply::Newer(_) | ReadReply::Failed(_)) | None => {
                Newest::Nothing
            }
        }
    }

    #[inline]
    fn has_ghost_or_mark(&self) -> bool {
        let mut replies = self.replies.iter().flatten();
        replies.any(|it| given_up_by(it).is_some())
    }

    /// Whether the answers of further owners can turn a miss into a hit. A quorum then does not end the read.
    #[inline]
    fn depends_on_other_owners(&self) -> bool {
        self.has_ghost_or_mark()
            && match self.best_answer() {
                _ if self.unconfirmed_mark().is_some() => true,
                None => false,
                Some((version, ..)) if self.is_unsure_about(version) => true,
                Some((version, Rank::Ghost, _)) => !self.is_final(version),
                Some((version, rank, _)) => self.is_outvoted(version, rank),
            }
    }

    /// Whether the owners that have not given up `version` are too few to prove it current. A read that any owner can answer
    /// needs no final miss.
    fn is_final(&self, version: Version) -> bool {
        let given_up = self.replies.iter().flatten().filter_map(given_up_by);
        let count = given_up.filter(|it| *it >= version).count();
        self.requirement.rule == QuorumRule::AnyOwner
            || count + self.witnesses_needed() > usize::from(self.requirement.owners)
    }

    /// Whether the best answer is a value that an owner has a ghost of, and too few owners have not given it up.
    fn is_outvoted(&self, version: Version, rank: Rank) -> bool {
        !matches!(rank, Rank::Ghost | Rank::Gone)
            && self.lacks_witnesses(|it| given_up_by(it) < Some(version))
    }

    /// Whether `version`, the newest one that owners returned, may be outdated.
    ///
    /// This is the case if an owner reports a mark at or above `version`, and the owners that answered without such a
    /// mark need not intersect every write quorum, or do not satisfy the `QuorumRule`.
    fn is_unsure_about(&self, version: Version) -> bool {
        self.lacks_witnesses(|it| mark_of(it) < Some(version))
    }

    /// Whether an answer is no witness of a version, and the witnesses do not outweigh it. Without the `QuorumRule`, they
    /// could all have copied a value that an earlier configuration has deleted.
    fn lacks_witnesses(&self, is_witness: impl Fn(&ReadReply) -> bool + Copy) -> bool {
        if self.replies.iter().flatten().all(is_witness) {
            return false;
        }
        let witnesses = self.votes(is_witness);
        witnesses.clone().count() < self.witnesses_needed()
            || !self.requirement.rule.is_met(witnesses)
    }

    /// A majority or a read quorum, because either intersects every write quorum.
    fn witnesses_needed(&self) -> usize {
        let QuorumRequirement {
            owners,
            required,
            rule,
            ..
        } = self.requirement;
        usize::from(match rule {
            QuorumRule::FullOwnerOfAllWrites => 1,
            QuorumRule::FullOwner | QuorumRule::AnyOwner => required.min(owners / 2 + 1),
        })
    }

    /// Number of owners that hold `version`, or report it as deleted, expired or evicted. Returns 0 if these owners do
    /// not satisfy the `QuorumRule`.
    ///
    /// Without that rule, the copies do not prove that later reads will find this version. An owner that is still
    /// copying the slot may hold a record that the other owners reject, because they have promised an atomic update to
    /// store nothing below a higher version.
    #[must_use]
    pub fn holders(&self, version: Version) -> u8 {
        if self.is_local {
            return self.requirement.owners;
        }
        let votes = self.votes(|reply| match reply {
            ReadReply::Holds { held, .. } => held.version() == version,
            ReadReply::Miss { absence, .. } => absence.known() == Some(version),
            ReadReply::Newer(_) | ReadReply::Failed(_) => false,
        });
        if self.requirement.rule.is_met(votes.clone()) {
            u8::try_from(votes.count()).unwrap_or(u8::MAX)
        } else {
            0
        }
    }

    /// The full owners among the [holders](Self::holders) of a version.
    #[must_use]
    pub fn full_holders(&self, version: Version) -> OwnerSet {
        let holds = |reply: &Option<ReadReply>| match reply {
            Some(ReadReply::Holds { held, vote }) => vote.is_full && held.version() == version,
            Some(ReadReply::Miss { absence, vote, .. }) => {
                vote.is_full && absence.known() == Some(version)
            }
            Some(ReadReply::Newer(_) | ReadReply::Failed(_)) | None => false,
        };
        let replies = (0u8..).zip(&self.replies);
        replies.filter(|it| holds(it.1)).map(|it| it.0).collect()
    }

    /// Whether the owner at `position` has not been asked.
    #[must_use]
    pub fn is_unasked(&self, position: u8) -> bool {
        !self.queried.contains(position)
    }

    /// The answer of the owner at `position`, for explanations and spans.
    #[must_use]
    pub fn reply(&self, position: u8) -> OwnerReply {
        let reply = self.replies.get(usize::from(position));
        match reply.and_then(Option::as_ref) {
            Some(ReadReply::Holds { held, vote }) => OwnerReply {
                version: Some(held.version()),
                is_full: Some(vote.is_full),
                ..OwnerReply::bare(OwnerAnswer::Ok)
            },
            Some(ReadReply::Miss {
                absence,
                vote,
                cause,
            }) => OwnerReply {
                answer: OwnerAnswer::Miss,
                version: absence.version(),
                is_full: Some(vote.is_full),
                cause: *cause,
            },
            Some(ReadReply::Newer(_)) => OwnerReply::bare(OwnerAnswer::Newer),
            Some(ReadReply::Failed(failure)) => OwnerReply::bare((*failure).into()),
            None => OwnerReply::bare(OwnerAnswer::Pending),
        }
    }

    /// Returns four counts of owners: answered with a record or a miss, asked and not late yet, asked and late, and not
    /// asked. Owners that failed or refused are not counted.
    fn count_by_state(&self) -> (u8, u8, u8, u8) {
        let (mut good, mut prompt, mut late, mut unasked) = (0, 0, 0, 0);
        for (position, reply) in (0..self.requirement.owners).zip(&self.replies) {
            match reply {
                Some(ReadReply::Holds { .. } | ReadReply::Miss { .. }) => good += 1,
                Some(ReadReply::Newer(_) | ReadReply::Failed(_)) => {}
                None if !self.queried.contains(position) => unasked += 1,
                None if self.stalled.contains(position) || self.hedged.contains(position) => {
                    late += 1
                }
                None => prompt += 1,
            }
        }
        (good, prompt, late, unasked)
    }

    fn is_rule_met(&self) -> bool {
        self.requirement.rule.is_met(self.votes(|_| true))
    }

    /// The votes of the answers that `counts` selects. A vote says whether the owner is full or carries an earlier
    /// configuration.
    fn votes(
        &self,
        counts: impl Fn(&ReadReply) -> bool + Clone,
    ) -> impl Iterator<Item = Vote> + Clone {
        let replies = self.replies.iter().flatten();
        let counted = replies.filter(move |reply| counts(reply));
        counted.filter_map(|reply| match reply {
            ReadReply::Holds { vote, .. } | ReadReply::Miss { vote, .. } => Some(*vote),
            ReadReply::Newer(_) | ReadReply::Failed(_) => None,
        })
    }
}

/// The version of the ghost or the mark that an owner has reported. It stores no value of the key up to this version.
const fn given_up_by(reply: &ReadReply) -> Option<Version> {
    match reply {
        ReadReply::Miss {
            absence: Absence::Ghost(version),
            ..
        } => Some(*version),
        _ => mark_of(reply),
    }
}

/// The mark that an owner has reported because it has no record or ghost of the key.
const fn mark_of(reply: &ReadReply) -> Option<Version> {
    match reply {
        ReadReply::Miss {
            absence: Absence::Unsure(mark),
            ..
        } => Some(*mark),
        ReadReply::Miss { .. }
        | ReadReply::Holds { .. }
        | ReadReply::Newer(_)
        | ReadReply::Failed(_) => None,
    }
}
