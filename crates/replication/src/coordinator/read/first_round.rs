//! Which owners a read asks first, and for what.

use std::{
    iter::{once, repeat},
    sync::atomic::Ordering::Relaxed,
};

use crate::{
    coordinator::{
        context::preference::Preference,
        placement::Placement,
        quorum::{OWNERS_MAX, OwnerSet, QuorumRequirement, ReadTally, ReaderRule},
        read::{ReadCoordinator, local::Confirmation},
        request::{Consistency, Detail, RequestOptions},
    },
    operation::Projection,
};

#[derive(Clone, Copy)]
pub(super) struct FirstRound {
    /// The positions of the owners, the most preferred first.
    positions: [u8; OWNERS_MAX],
    count: usize,
    reader_rule: ReaderRule,
    /// The peers whose answers make this node's copy clean.
    grantors: OwnerSet,
    /// Whether a local answer of the first owner ends the read.
    pub(super) accepts_local: bool,
    /// Whether the read asks fewer owners than a quorum, because it expects a local answer.
    is_alone: bool,
}

impl FirstRound {
    #[inline]
    fn of(positions: impl Iterator<Item = u8>, reader_rule: ReaderRule) -> Self {
        let mut round = Self {
            positions: [0; OWNERS_MAX],
            count: 0,
            reader_rule,
            grantors: OwnerSet::NONE,
            accepts_local: false,
            is_alone: false,
        };
        for (place, position) in round.positions.iter_mut().zip(positions) {
            (*place, round.count) = (position, round.count + 1);
        }
        round
    }

    /// The most preferred quorum, for a read whose result no client sees.
    pub(super) fn before_write(preference: &Preference, requirement: QuorumRequirement) -> Self {
        Self::of(
            preference.first(requirement.required).iter().copied(),
            ReaderRule::Ignore,
        )
    }

    pub(super) fn positions(&self) -> &[u8] {
        &self.positions[..self.count]
    }

    /// `projection` of the first owner, and the version of the others.
    pub(super) fn requests(
        &self,
        projection: Projection,
    ) -> impl Iterator<Item = (u8, Projection)> {
        let projections = once(projection).chain(repeat(Projection::Version));
        self.positions().iter().copied().zip(projections)
    }

    /// The tally of a read that has made its [requests](Self::requests).
    #[inline]
    pub(super) fn tally(
        &self,
        requirement: QuorumRequirement,
        projection: Projection,
    ) -> ReadTally {
        let mut tally = ReadTally::new(requirement);
        for (position, projection) in self.requests(projection) {
            match projection {
                Projection::Version => tally.request_version(position),
                Projection::Record | Projection::RecordUpTo(_) => tally.ask(position),
            }
        }
        tally.set_reader_rule(self.reader_rule);
        tally.await_owners(self.grantors);
        if self.accepts_local {
            tally.accept_local();
        }
        if self.is_alone {
            tally.ask_alone(self.positions[0]);
        }
        tally
    }
}

impl ReadCoordinator {
    /// A node that owns no copy asks one reader of the most preferred quorum, as long as such answers are mostly local. Any other
    /// read asks that quorum, the readers, and the grantors of `confirmation`.
    #[inline]
    pub(super) fn first_round(
        &self,
        placement: &Placement,
        preference: &Preference,
        requirement: QuorumRequirement,
        options: RequestOptions,
        confirmation: Option<Confirmation>,
        asks_own_alone: bool,
    ) -> FirstRound {
        if options.consistency == Consistency::One || options.detail == Detail::BeforeWrite {
            return FirstRound::before_write(preference, requirement);
        }
        let write_quorum = self
            .context
            .policy
            .quorum_of(requirement.owners, self.context.policy.write_quorum);
        let (rule, own) = (
            ReaderRule::Read { write_quorum },
            placement.position_of(self.context.own),
        );
        let accepts_local = options.may_be_local() && (own.is_none() || asks_own_alone);
        let all = preference.all().iter().copied();
        let alone = match own {
            _ if !accepts_local => None,
            Some(own) => Some(own),
            None => all
                .clone()
                .take(requirement.required.into())
                .find(|it| preference.readers.contains(*it))
                .filter(|_| self.local_answers.load(Relaxed) >= 0),
        };
        if let Some(position) = alone {
            return FirstRound {
                accepts_local,
                is_alone: true,
                ..FirstRound::of(once(position), rule)
            };
        }
        let grantors = confirmation.map_or(OwnerSet::NONE, |it| it.grantors);
        let further = preference.readers | grantors;
        let asked = (0..)
            .zip(all)
            .filter(|(rank, it)| *rank < requirement.required || further.contains(*it));
        FirstRound {
            grantors,
            accepts_local,
            ..FirstRound::of(asked.map(|it| it.1), rule)
        }
    }
}
