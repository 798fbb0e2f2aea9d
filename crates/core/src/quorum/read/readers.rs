//! The part of a read's tally that concerns [readers](crate::quorum::readers) and local answers.

use super::{Newest, Rank, ReadOutcome, ReadTally};
use crate::{
    operation::{ReadReply, RecordReply},
    quorum::{NamedReaders, OwnerSet, QuorumRequirement, QuorumRule, Uninformed},
    version::Version,
};

/// What a read or a round needs of the named readers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReaderRule {
    /// Nothing, because a write follows before a client sees the result.
    Ignore,
    /// They must know the result. If fewer than `write_quorum` owners have it, its write-back informs them instead.
    Read { write_quorum: u8 },
    /// Like `Read`, and they must have locked the key in any case.
    Lock { write_quorum: u8 },
}

impl ReadTally {
    pub const fn set_reader_rule(&mut self, rule: ReaderRule) {
        self.reader_rule = rule;
    }

    /// Makes the read wait for these owners too, unless they are late.
    pub const fn await_owners(&mut self, owners: OwnerSet) {
        self.awaited = owners;
    }

    /// Makes a local answer a quorum by itself.
    pub const fn accept_local(&mut self) {
        self.accepts_local = true;
    }

    /// Makes the read ask no further owner before the one at `position` has answered or is late.
    pub const fn ask_alone(&mut self, position: u8) {
        self.asked_alone = OwnerSet::of(position);
    }

    /// Whether one owner's local answer is the result.
    #[must_use]
    pub const fn is_local(&self) -> bool {
        self.is_local
    }

    /// Whether all answers know the same version, and the named readers are among them.
    #[must_use]
    pub fn is_unanimous(&self) -> bool {
        let mut versions = self.replies.iter().flatten().filter_map(|it| match it {
            ReadReply::Holds { held, .. } => Some(Some(held.version())),
            ReadReply::Miss { absence, .. } => Some(absence.known()),
            ReadReply::Newer(_) | ReadReply::Failed(_) => None,
        });
        let first = versions.next();
        versions.all(|it| Some(it) == first) && !self.readers.is_informing()
    }

    /// The readers that the answers name.
    #[must_use]
    pub const fn named_readers(&self) -> OwnerSet {
        self.readers.named
    }

    /// Whether a quorum has answered, and the outcome is open because of readers.
    #[must_use]
    #[inline]
    pub fn awaits_readers(&self) -> bool {
        !self.missing_readers().is_empty() && self.outcome_of_quorum() == ReadOutcome::Answered
    }

    /// Whether the outcome can depend on readers or awaited owners.
    #[must_use]
    #[inline]
    pub fn involves_readers(&self) -> bool {
        !(self.readers.named | self.awaited | self.asked_alone).is_empty()
    }

    /// The readers that the coordinator must begin to inform.
    #[must_use]
    #[inline]
    pub fn uninformed(&self) -> Option<Uninformed> {
        // Informing fixes the result, so all named readers must have been asked.
        (self.readers.named - self.queried)
            .is_empty()
            .then_some(())?;
        let silent = self.silent() - self.stalled;
        self.readers.due(self.readers.open(), silent)?;
        let due = self.readers.due(self.missing_readers(), silent)?;
        (self.outcome_of_quorum() == ReadOutcome::Answered).then_some(due)
    }

    pub const fn readers_mut(&mut self) -> &mut NamedReaders {
        &mut self.readers
    }

    /// The version of the result, if it is stable, and each of these full owners has answered with it. They must be a cover and
    /// a write quorum.
    #[must_use]
    pub fn version_confirmed_by(&self, owners: OwnerSet) -> Option<Version> {
        let result = self.result();
        let agrees = |position: u8| {
            let reply = self.replies.get(usize::from(position));
            reply
                .and_then(Option::as_ref)
                .is_some_and(|it| is_informed(it, result))
        };
        result.version.filter(|version| {
            (owners - self.full_holders(*version)).is_empty()
                && owners.iter().all(agrees)
                && !self.is_local
                && !self.is_degraded()
        })
    }

    /// Notes what an answer says about readers. Returns whether it may change the result.
    #[inline]
    pub(super) fn admit_reply(&mut self, position: u8, reply: &ReadReply) -> bool {
        let (ReadReply::Holds { vote, .. } | ReadReply::Miss { vote, .. }) = reply else {
            return !self.is_local;
        };
        if self.is_local {
            return false;
        }
        // An invalidation covers only the result that a quorum had before it was sent.
        if self.readers.is_informing() {
            if is_informed(reply, self.result()) {
                self.readers.informed.insert(position);
            }
            return false;
        }
        if vote.is_local && self.accepts_local && self.is_complete(position, reply) {
            self.keep_only_local();
        } else if self.reader_rule != ReaderRule::Ignore
            && self.requirement.rule != QuorumRule::AnyOwner
        {
            let readers = vote.readers & OwnerSet::all(self.requirement.owners);
            self.readers.name(OwnerSet::of(position), readers);
        }
        true
    }

    /// Whether an answer has all that the read has asked of any owner.
    fn is_complete(&self, position: u8, reply: &ReadReply) -> bool {
        let omits_value = matches!(
            reply,
            ReadReply::Holds {
                held: RecordReply::Version(_) | RecordReply::Hidden(_),
                ..
            }
        );
        !(omits_value && self.for_version.contains(position)) || self.for_version == self.queried
    }

    fn keep_only_local(&mut self) {
        self.replies.fill(None);
        self.requirement = QuorumRequirement {
            required: 1,
            least: 1,
            rule: QuorumRule::AnyOwner,
            ..self.requirement
        };
        (self.readers, self.awaited, self.asked_alone) = Default::default();
        self.is_local = true;
    }

    pub(super) fn outcome_of_readers(&self, of_quorum: ReadOutcome) -> ReadOutcome {
        let unasked = OwnerSet::all(self.requirement.owners) - self.queried;
        let ask_all = ReadOutcome::QueryMore {
            owners: unasked.len(),
        };
        let prompt = self.silent() - unasked - self.stalled - self.hedged;
        match of_quorum {
            ReadOutcome::QueryMore { .. } if !(self.asked_alone & prompt).is_empty() => {
                ReadOutcome::Open
            }
            // Asking the readers at once saves a round trip.
            ReadOutcome::QueryMore { .. } if !(self.readers.named & unasked).is_empty() => ask_all,
            ReadOutcome::Answered if !self.missing_readers().is_empty() => {
                match (self.readers.named & unasked).is_empty() {
                    true => ReadOutcome::Open,
                    false => ask_all,
                }
            }
            ReadOutcome::Answered
                if !self.readers.is_overdue() && !(self.awaited & prompt).is_empty() =>
            {
                ReadOutcome::Open
            }
            outcome => outcome,
        }
    }

    /// The owners without an answer.
    fn silent(&self) -> OwnerSet {
        let replies = (0u8..).zip(&self.replies);
        replies.filter(|it| it.1.is_none()).map(|it| it.0).collect()
    }

    /// The named readers that may still return something older than the result. None if a write follows that informs them, or if
    /// the read has no quorum.
    #[inline]
    pub(super) fn missing_readers(&self) -> OwnerSet {
        match self.readers.open() {
            OwnerSet::NONE => OwnerSet::NONE,
            open => self.missing_among(open),
        }
    }

    fn missing_among(&self, readers: OwnerSet) -> OwnerSet {
        let (write_quorum, is_lock) = match self.reader_rule {
            ReaderRule::Ignore => return OwnerSet::NONE,
            ReaderRule::Read { write_quorum } => (write_quorum, false),
            ReaderRule::Lock { write_quorum } => (write_quorum, true),
        };
        if self.lacks_quorum() {
            return OwnerSet::NONE;
        }
        let result = self.result();
        let reply_of = |position: u8| {
            self.replies
                .get(usize::from(position))
                .and_then(Option::as_ref)
        };
        let lacks_result = |it: &u8| !reply_of(*it).is_some_and(|reply| is_informed(reply, result));
        let missing = OwnerSet::from_iter(readers.iter().filter(lacks_result));
        if missing.is_empty()
            || result
                .version
                .is_none_or(|it| self.holders(it) >= write_quorum)
        {
            return missing;
        }
        let lacks_lock = |it: &u8| {
            is_lock
                && !matches!(
                    reply_of(*it),
                    Some(ReadReply::Holds { .. } | ReadReply::Miss { .. })
                )
        };
        missing.iter().filter(lacks_lock).collect()
    }

    fn result(&self) -> ReadResult {
        match self.newest_position() {
            Ok(_) => {
                let best = self.best_answer();
                ReadResult {
                    version: best.map(|it| it.0),
                    has_value: best.is_some_and(|it| !matches!(it.1, Rank::Ghost | Rank::Gone)),
                }
            }
            Err(newest) => ReadResult {
                version: Newest::version(&newest),
                has_value: false,
            },
        }
    }
}

/// What the answers so far say about the key.
#[derive(Clone, Copy)]
struct ReadResult {
    version: Option<Version>,
    has_value: bool,
}

/// Whether a reader with this answer returns nothing older than the result.
fn is_informed(reply: &ReadReply, result: ReadResult) -> bool {
    match reply {
        ReadReply::Holds { held, .. } => {
            let version = Some(held.version());
            version == result.version && result.has_value
                || version > result.version && result.version.is_some()
        }
        ReadReply::Miss { absence, .. } if result.has_value => absence.known() >= result.version,
        ReadReply::Miss { absence, .. } => absence.version() >= result.version,
        ReadReply::Newer(_) | ReadReply::Failed(_) => false,
    }
}
