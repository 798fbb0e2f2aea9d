//! The tally of a write: counts the owners' answers and decides the outcome. The comment of the parent module defines
//! *quorum*, *full* and *configuration*. A *hint* is a copy of the record that the coordinator keeps for an owner that
//! missed it.

use super::{
    OWNERS_MAX, OwnerAnswer, OwnerReply, OwnerSet, QuorumRequirement, QuorumRule,
    readers::{NamedReaders, Uninformed},
};
use crate::{
    operation::{Failure, Origin, WriteReply},
    ring::slot::Vote,
    version::Version,
};

/// The state of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteOutcome {
    /// The answers so far do not decide the outcome.
    Open,
    /// Enough owners have stored the record, and the readers that they name are informed.
    Acknowledged,
    /// An owner has a newer version. Retry with a version above it.
    Superseded {
        /// The highest version that an owner gave as its reason for rejecting the record.
        by: Version,
    },
    /// The slot's configuration has changed, or enough owners have stored the record but may lack writes of earlier
    /// configurations. Retry with the current configuration.
    Reconfigured,
    /// The write has failed: even if all remaining owners store the record, there are too few copies.
    Hopeless,
}

/// What a write does if an owner has a newer version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OnNewer {
    /// A client's write is retried with a higher version, because it must be ordered after all writes that were
    /// acknowledged before it.
    Restamp,
    /// Like `Restamp`, for a proposal to the only owner. That owner stores it only if it can acknowledge it.
    RestampUnstored,
    /// Used for an atomic update, which must compute its value again before a retry.
    ///
    /// If another owner has stored the record, a retry could apply the change twice. The outcome is therefore
    /// `Superseded` only when all owners have answered and none can have stored the record.
    Final,
    /// The write is a proposal. The coordinator withholds its own copy until a peer has stored it.
    Propose,
    /// The owner confirms the write, unless it answers [`WriteReply::Promised`].
    Confirm(Origin),
    /// The round of a transaction fails, and the transaction is repeated.
    Abort,
}

impl OnNewer {
    /// The kind of write, as reported to the owners.
    pub const fn origin(self) -> Origin {
        match self {
            Self::Restamp => Origin::Client,
            Self::Final | Self::Abort => Origin::Update,
            Self::Propose | Self::RestampUnstored => Origin::Proposal,
            Self::Confirm(origin) => origin,
        }
    }

    /// Whether an owner with a newer version counts towards the quorum.
    const fn counts(self) -> bool {
        matches!(self, Self::Confirm(_))
    }

    /// Whether the coordinator can safely continue without the answer of a late owner.
    pub const fn skips_late_owners(self) -> bool {
        matches!(self, Self::Propose | Self::Confirm(_) | Self::Abort)
    }
}

/// The owners' answers to one write attempt. Small, because every write in flight has one.
#[derive(Clone, Debug)]
pub struct WriteTally {
    requirement: QuorumRequirement,
    on_newer: OnNewer,
    /// Full owners that stored the record. Nearly all answers are of this kind.
    stored: OwnerSet,
    /// The owners in `stored` on which the record replaced a live value.
    replaced: OwnerSet,
    /// The owners that are late.
    stalled: OwnerSet,
    /// For a proposal, the coordinator's position.
    proposer: u8,
    /// Whether the proposer has not been sent its copy.
    is_withheld: bool,
    readers: NamedReaders,
    /// Whether a reader is informed only if it has stored the record.
    needs_acceptance: bool,
    /// All other answers, by position.
    other_replies: Option<Box<[Option<WriteReply>; OWNERS_MAX]>>,
}

impl WriteTally {
    /// Creates a tally without answers.
    #[must_use]
    pub fn new(requirement: QuorumRequirement, on_newer: OnNewer) -> Self {
        Self {
            requirement,
            on_newer,
            stored: OwnerSet::NONE,
            replaced: OwnerSet::NONE,
            stalled: OwnerSet::NONE,
            proposer: u8::MAX,
            is_withheld: false,
            readers: NamedReaders::default(),
            needs_acceptance: false,
            other_replies: None,
        }
    }

    /// Creates the tally of a proposal by the owner at `proposer`. Its outcome is `Acknowledged` as soon as a peer has stored
    /// the record, which proves only that the version is valid. Call [`Self::release`] then.
    #[must_use]
    pub fn of_proposal(requirement: QuorumRequirement, proposer: u8) -> Self {
        Self {
            proposer,
            is_withheld: true,
            ..Self::new(requirement, OnNewer::Propose)
        }
    }

    /// Makes this the tally of a proposed transaction, which each named reader must accept. Its outcome is `Hopeless` if one does
    /// not. `readers` are those that the proposer names.
    pub fn require_acceptance(&mut self, readers: OwnerSet) {
        self.needs_acceptance = true;
        self.readers.name(OwnerSet::of(self.proposer), readers);
    }

    /// If a peer has accepted the proposal, returns the position of the proposer, which must now get its copy.
    #[inline]
    pub fn release(&mut self) -> Option<u8> {
        (self.is_withheld && self.stored() > 0).then(|| {
            self.is_withheld = false;
            self.proposer
        })
    }

    /// For a proposal that no peer is known to have accepted, the owners that certainly have not stored it.
    #[must_use]
    pub fn witnesses(&self) -> Option<OwnerSet> {
        let owners = 0..self.requirement.owners;
        (self.is_withheld).then(|| owners.filter(|it| !self.may_have_stored(*it)).collect())
    }

    /// Counts full owners that have already returned the record to a read, and the readers that this read has found.
    pub fn count_holders(&mut self, holders: OwnerSet, readers: OwnerSet) {
        self.stored = holders;
        if !holders.is_empty() {
            self.readers.name(holders, readers);
        }
    }

    /// Adds the answer of the owner at `position`. Only the owner's first answer counts, except that a late answer
    /// replaces the failure that a broken link caused.
    pub fn record_reply(&mut self, position: u8, reply: WriteReply) {
        let is_open = matches!(
            self.reply_of(position),
            None | Some(WriteReply::Failed(Failure::Broken))
        );
        if !is_open || usize::from(position) >= OWNERS_MAX {
            return;
        }
        if let WriteReply::Stored { vote, .. } | WriteReply::Newer { vote, .. } = reply {
            self.note_readers(position, vote);
        }
        let (other, is_replaced) = match reply {
            WriteReply::Stored { replaced, vote } if vote.is_full => (None, replaced),
            // The proposer gets its copy as a valid write, so this answer confirms it.
            WriteReply::Newer { vote, .. } if position == self.proposer && vote.is_full => {
                (None, false)
            }
            other => (Some(other), false),
        };
        if other.is_none() {
            self.stored.insert(position);
        }
        if is_replaced {
            self.replaced.insert(position);
        }
        if other.is_some() || self.other_replies.is_some() {
            let others = self.other_replies.get_or_insert_default();
            others[usize::from(position)] = other;
        }
    }

    /// One quorum's readers suffice, so later answers add none. A write that any owner can acknowledge waits for no reader.
    #[inline]
    fn note_readers(&mut self, position: u8, vote: Vote) {
        if vote.is_overwritten && !self.needs_acceptance {
            self.readers.informed.insert(position);
        }
        if !vote.readers.is_empty()
            && self.requirement.rule != QuorumRule::AnyOwner
            && !self.has_quorum()
        {
            self.readers.name(OwnerSet::of(position), vote.readers);
        }
    }

    #[inline]
    fn has_quorum(&self) -> bool {
        self.stored() >= self.requirement.required
            && (self.other_replies.is_none() || self.is_rule_met())
    }

    /// The named readers that are not informed.
    #[inline]
    fn missing_readers(&self) -> OwnerSet {
        let missing = self.readers.open() - self.stored;
        if missing.is_empty() || self.other_replies.is_none() {
            return missing;
        }
        let has_stored = |it: &u8| matches!(self.reply_of(*it), Some(WriteReply::Stored { .. }));
        missing - missing.iter().filter(has_stored).collect()
    }

    /// The owners without an answer.
    fn silent(&self) -> OwnerSet {
        let owners = 0..self.requirement.owners;
        owners.filter(|it| self.reply_of(*it).is_none()).collect()
    }

    /// Whether a quorum has the record, and the outcome is open only because of readers.
    #[must_use]
    #[inline]
    pub fn awaits_readers(&self) -> bool {
        !self.is_withheld && !self.missing_readers().is_empty() && self.has_quorum()
    }

    /// The readers that the coordinator must begin to inform.
    #[must_use]
    #[inline]
    pub fn uninformed(&self) -> Option<Uninformed> {
        let may_be_due = self.readers.is_overdue() || self.other_replies.is_some();
        (may_be_due && self.awaits_readers()).then_some(())?;
        self.readers.due(self.missing_readers(), self.silent())
    }

    pub const fn readers_mut(&mut self) -> &mut NamedReaders {
        &mut self.readers
    }

    /// Whether an answer has named a reader.
    #[must_use]
    #[inline]
    pub const fn names_readers(&self) -> bool {
        !self.readers.named.is_empty()
    }

    /// The readers that have stored the record, if it is stable: a quorum has it, and all named readers are informed.
    #[must_use]
    #[inline]
    pub fn stable_readers(&self) -> OwnerSet {
        let holders = self.readers.named & self.stored;
        match holders.is_empty() || self.is_withheld || !self.has_quorum() || self.awaits_readers()
        {
            true => OwnerSet::NONE,
            false => holders,
        }
    }

    fn reply_of(&self, position: u8) -> Option<WriteReply> {
        if self.stored.contains(position) {
            return Some(WriteReply::Stored {
                replaced: self.replaced.contains(position),
                vote: Vote::FULL,
            });
        }
        *self.other_replies.as_ref()?.get(usize::from(position))?
    }

    pub const fn requirement(&self) -> QuorumRequirement {
        self.requirement
    }

    /// The state of the write.
    #[must_use]
    #[inline]
    pub fn outcome(&self) -> WriteOutcome {
        match self.outcome_of_quorum() {
            WriteOutcome::Acknowledged if self.names_readers() => self.outcome_of_readers(),
            outcome => outcome,
        }
    }

    #[inline]
    fn outcome_of_readers(&self) -> WriteOutcome {
        if !self.needs_acceptance {
            return match self.awaits_readers() {
                true => WriteOutcome::Open,
                false => WriteOutcome::Acknowledged,
            };
        }
        let missing = self.missing_readers() - OwnerSet::of(self.proposer);
        if missing.is_empty() {
            WriteOutcome::Acknowledged
        } else if self.readers.is_overdue() || !(missing - self.silent()).is_empty() {
            WriteOutcome::Hopeless
        } else {
            WriteOutcome::Open
        }
    }

    #[inline]
    fn outcome_of_quorum(&self) -> WriteOutcome {
        let stored = self.stored();
        if self.other_replies.is_none() {
            // All owners that have stored the record are full.
            return if stored >= self.requirement.required || self.is_withheld && stored > 0 {
                WriteOutcome::Acknowledged
            } else {
                WriteOutcome::Open
            };
        }
        self.mixed_outcome(stored)
    }

    /// The usual case of an acknowledged write: all answers are from full owners that have stored the record. Returns their
    /// number, and whether the record has replaced a live value.
    #[must_use]
    #[inline]
    pub fn unanimous(&self) -> Option<(u8, bool)> {
        let stored = self.stored.len();
        (self.other_replies.is_none()
            && stored >= self.requirement.required
            && self.missing_readers().is_empty())
        .then_some((stored, self.replaced != OwnerSet::NONE))
    }

    /// The outcome if an answer is not that of a full owner which has stored the record.
    fn mixed_outcome(&self, stored: u8) -> WriteOutcome {
        if stored >= self.requirement.required && self.is_rule_met()
            || self.is_withheld && stored > 0
        {
            return WriteOutcome::Acknowledged;
        }
        let open = self.awaited(stored);
        // A plain write is cheaper to continue if it is known that no owner has stored it.
        let is_plain = matches!(
            self.on_newer,
            OnNewer::Propose | OnNewer::Confirm(Origin::Valid)
        );
        if is_plain && stored == 0 && open > 0 {
            return WriteOutcome::Open;
        }
        if let Some(by) = self.newest_refusal() {
            let is_over = match self.on_newer {
                OnNewer::Restamp | OnNewer::RestampUnstored => true,
                OnNewer::Propose | OnNewer::Confirm(_) | OnNewer::Abort => {
                    stored + open < self.requirement.required
                }
                OnNewer::Final if stored == 0 && open > 0 => return WriteOutcome::Open,
                OnNewer::Final => !self.may_be_applied(),
            };
            if is_over {
                return WriteOutcome::Superseded { by };
            }
        }
        // A write that waits for a lease is repeated, so it need not wait for a late owner.
        if self.on_newer == OnNewer::Restamp
            && self.stalled != OwnerSet::NONE
            && self.has_failed_by(Failure::Leased)
        {
            return WriteOutcome::Hopeless;
        }
        if stored + open >= self.requirement.required && open > 0 {
            return WriteOutcome::Open;
        }
        // Enough owners have stored the record, but they may lack writes of earlier configurations.
        let lacks_full_owner = stored >= self.requirement.required;
        if lacks_full_owner && self.may_degrade() {
            return WriteOutcome::Acknowledged;
        }
        if lacks_full_owner
            || self
                .answered()
                .any(|reply| reply == WriteReply::Failed(Failure::WrongConfig))
        {
            return WriteOutcome::Reconfigured;
        }
        if open == 0 && stored >= self.requirement.least {
            return WriteOutcome::Acknowledged;
        }
        if open > 0 && self.may_degrade() {
            return WriteOutcome::Open;
        }
        // The remaining answers decide whether the write was certainly not applied.
        if open > 0 && stored == 0 && self.is_out_of_memory() {
            return WriteOutcome::Open;
        }
        WriteOutcome::Hopeless
    }

    /// Number of owners whose answers are worth waiting for. If another attempt can succeed without the late owners, this
    /// leaves them out.
    fn awaited(&self, stored: u8) -> u8 {
        let can_retry = stored >= self.requirement.required
            || self.newest_refusal().is_some()
            || self.has_failed_by(Failure::WrongConfig)
            || self.has_failed_by(Failure::Leased);
        if !(can_retry && self.on_newer.skips_late_owners()) {
            return self.open();
        }
        let is_late = |it: &u8| self.stalled.contains(*it) && self.reply_of(*it).is_none();
        let late: OwnerSet = (0..self.requirement.owners).filter(is_late).collect();
        self.open().saturating_sub(late.len())
    }

    /// Number of owners that have stored or confirmed the record.
    #[must_use]
    #[inline]
    pub fn stored(&self) -> u8 {
        self.count(|reply| match reply {
            WriteReply::Stored { .. } => true,
            WriteReply::Newer { .. } => self.on_newer.counts(),
            WriteReply::Promised { .. } | WriteReply::Failed(_) => false,
        })
    }

    /// Number of owners that have not answered.
    #[must_use]
    #[inline]
    pub fn open(&self) -> u8 {
        self.requirement.owners - self.count(|_| true) - u8::from(self.is_withheld)
    }

    /// Whether the write is degraded: fewer owners than required have stored the record, or those that stored it may
    /// lack writes of earlier configurations, or a reader may still return an older version.
    #[must_use]
    pub fn is_degraded(&self) -> bool {
        !self.has_quorum() || self.awaits_readers()
    }

    const fn may_degrade(&self) -> bool {
        self.requirement.least < self.requirement.required
    }

    /// Whether any owner may have applied the write: it has stored it, its link broke, or it has not answered.
    #[must_use]
    pub fn may_be_applied(&self) -> bool {
        (0..self.requirement.owners).any(|position| self.may_have_stored(position))
    }

    fn may_have_stored(&self, position: u8) -> bool {
        !self.withholds(position)
            && self.reply_of(position).is_none_or(|reply| match reply {
                WriteReply::Stored { .. } | WriteReply::Failed(Failure::Broken) => true,
                // An owner that confirms an accept round keeps its receipts.
                WriteReply::Newer { .. } => self.on_newer == OnNewer::Confirm(Origin::Update),
                WriteReply::Promised { .. } => false,
                // The configuration can change while an owner stores a plain write. To a proposal, it then answers `Broken`.
                WriteReply::Failed(Failure::WrongConfig) => {
                    !matches!(self.on_newer.origin(), Origin::Update | Origin::Proposal)
                }
                // An owner without room for the new value has still removed the old value, so the write had an effect.
                WriteReply::Failed(Failure::Shed) => true,
                WriteReply::Failed(
                    Failure::Drift
                    | Failure::Ahead
                    | Failure::Expired
                    | Failure::NotSent
                    | Failure::NoBase
                    | Failure::OutOfMemory
                    | Failure::Leased
                    | Failure::LogFailed
                    | Failure::NotFull
                    | Failure::Unsettled,
                ) => false,
            })
    }

    /// Whether an owner has rejected the record because it has no room and may not evict.
    #[must_use]
    pub fn is_out_of_memory(&self) -> bool {
        self.has_failed_by(Failure::OutOfMemory)
    }

    const fn withholds(&self, position: u8) -> bool {
        self.is_withheld && position == self.proposer
    }

    /// Records that all owners without an answer are late.
    pub fn stall_all(&mut self) {
        self.stalled = (0..self.requirement.owners).collect();
    }

    /// Records that the owner at `position` is late.
    pub fn stall(&mut self, position: u8) {
        self.stalled.insert(position);
    }

    #[must_use]
    pub fn has_failed_by(&self, failure: Failure) -> bool {
        let rejected = Some(WriteReply::Failed(failure));
        let others = self.other_replies.as_ref();
        others.is_some_and(|others| others.contains(&rejected))
    }

    /// Whether the write replaced a live value on an owner.
    #[must_use]
    pub fn replaced(&self) -> bool {
        self.answered()
            .any(|reply| matches!(reply, WriteReply::Stored { replaced: true, .. }))
    }

    /// Owners that may lack the record and need a hint when the exchange has ended.
    pub fn missing(&self) -> impl Iterator<Item = u8> + '_ {
        (0..self.requirement.owners).filter(|position| match self.reply_of(*position) {
            Some(
                WriteReply::Stored { .. }
                | WriteReply::Newer { .. }
                | WriteReply::Failed(Failure::Ahead),
            ) => false,
            None => !self.withholds(*position),
            Some(WriteReply::Promised { .. } | WriteReply::Failed(_)) => true,
        })
    }

    /// The answer of the owner at `position`, for explanations and spans. `written` is the version of the write.
    #[must_use]
    pub fn reply(&self, position: u8, written: Version) -> OwnerReply {
        let (reply, version, vote) = match self.reply_of(position) {
            None if self.withholds(position) => return OwnerReply::bare(OwnerAnswer::NotAsked),
            None => return OwnerReply::bare(OwnerAnswer::Pending),
            Some(WriteReply::Failed(failure)) => return OwnerReply::bare(failure.into()),
            Some(WriteReply::Stored { vote, .. }) => (OwnerAnswer::Ok, written, vote),
            Some(WriteReply::Newer { version, vote } | WriteReply::Promised { version, vote }) => {
                (OwnerAnswer::Newer, version, vote)
            }
        };
        OwnerReply {
            version: Some(version),
            is_full: Some(vote.is_full),
            ..OwnerReply::bare(reply)
        }
    }

    fn newest_refusal(&self) -> Option<Version> {
        self.answered()
            .filter_map(|reply| match reply {
                WriteReply::Newer { version, .. } => (!self.on_newer.counts()).then_some(version),
                WriteReply::Promised { version, .. } => Some(version),
                WriteReply::Stored { .. } | WriteReply::Failed(_) => None,
            })
            .max()
    }

    fn is_rule_met(&self) -> bool {
        let votes = self.answered().filter_map(|reply| match reply {
            WriteReply::Stored { vote, .. } => Some(vote),
            WriteReply::Newer { vote, .. } => self.on_newer.counts().then_some(vote),
            WriteReply::Promised { .. } | WriteReply::Failed(_) => None,
        });
        self.requirement.rule.is_met(votes)
    }

    fn answered(&self) -> impl Iterator<Item = WriteReply> + Clone + '_ {
        (0..self.requirement.owners).filter_map(|position| self.reply_of(position))
    }

    #[inline]
    fn count(&self, matches: impl Fn(&WriteReply) -> bool) -> u8 {
        let Some(others) = &self.other_replies else {
            return self.stored.len();
        };
        let others = others
            .iter()
            .flatten()
            .filter(|reply| matches(reply))
            .count();
        // At most OWNERS_MAX.
        self.stored.len() + u8::try_from(others).unwrap_or(u8::MAX)
    }
}
