//! The coordinator's side of a [database lease](crate::store::DatabaseLease). `docs/internals/transactions.md` has the rules.

use std::{
    collections::{BTreeMap, HashSet},
    pin::pin,
    time::Duration,
};

use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use tokio::sync::oneshot;

use super::{Keyspace, query::NEAREST_WAIT_MAX};
use crate::{
    coordinator::Unavailable,
    key::Key,
    protocol::Feature,
    ring::RingMember,
    store::{DatabaseLease, LeaseStep, lease_times::LEASE_RENEWAL},
    survey::SurveyKind,
};

/// A database lease on the reachable members. Dropping this ends it.
pub struct LeasedDatabases {
    keyspace: Keyspace,
    lease: DatabaseLease,
    /// How long a step waits for the members that it needs.
    timeout: Duration,
    /// The members that have granted the lease before the transaction's scan.
    members: Vec<RingMember>,
    is_local: bool,
    /// Dropping this ends the renewals.
    _renewals: oneshot::Sender<()>,
}

impl Keyspace {
    /// Returns `None` if a member has release 1.0.0.
    ///
    /// # Errors
    /// [`Unavailable`] if a write quorum includes no member that has granted the lease.
    pub async fn lease_databases(
        &self,
        lease: DatabaseLease,
        timeout: Duration,
    ) -> Result<Option<LeasedDatabases>, Unavailable> {
        if !Feature::Safeguards.is_supported_by_all(&self.context.view.borrow()) {
            return Ok(None);
        }
        let (members, (renewals, dropped)) = (self.reachable_members(), oneshot::channel());
        let renewal = self.clone().renew(lease.clone(), members.clone(), dropped);
        // The transaction keeps its own thread busy, which would delay the timers.
        (self.context.workers).spawn("renew_database_lease", Box::pin(renewal));
        let mut leased = LeasedDatabases {
            keyspace: self.clone(),
            lease,
            timeout,
            is_local: members.len() == 1,
            members,
            _renewals: renewals,
        };
        leased.confirm_members(LeaseStep::Begin).await?;
        Ok(Some(leased))
    }

    /// Renews a lease until `dropped` completes, and then ends it.
    async fn renew(
        self,
        lease: DatabaseLease,
        members: Vec<RingMember>,
        dropped: oneshot::Receiver<()>,
    ) {
        let (keyspace, lease) = (&self, &lease);
        let renew = move |member| async move {
            loop {
                keyspace.context.clock.sleep(LEASE_RENEWAL).await;
                keyspace.use_lease(member, lease, LeaseStep::Renew).await;
            }
        };
        let renewals = Vec::from_iter(members.iter().copied().map(renew));
        tokio::select! {
            biased;
            _dropped = dropped => {}
            _never = join_all(renewals) => {}
        }
        let end = move |member| keyspace.use_lease(member, lease, LeaseStep::End);
        join_all(Vec::from_iter(members.into_iter().map(end))).await;
    }

    /// Returns the places of the member's phantoms. `None` if the call fails, or if the lease has ended.
    async fn use_lease(
        &self,
        member: RingMember,
        lease: &DatabaseLease,
        step: LeaseStep,
    ) -> Option<Vec<u64>> {
        let mut lease = lease.clone();
        // A commit on the single-owner path follows its check for phantoms, so this node must stay closed even if it stalls.
        if member.node_id == self.context.own {
            lease.millis = u32::MAX;
        }
        let answer = self.ask_member(member, SurveyKind::DatabaseLease(lease, step));
        answer.await.filter(|it| it.count > 0).map(|it| it.digests)
    }
}

impl LeasedDatabases {
    /// Whether this node is the only reachable member.
    #[must_use]
    pub const fn is_local(&self) -> bool {
        self.is_local
    }

    /// The lease, if it is a blocking one.
    #[must_use]
    pub fn blocking(&self) -> Option<&DatabaseLease> {
        self.lease.is_blocking.then_some(&self.lease)
    }

    /// Sends a lease of the same holder that covers at least the same keys. [`LeaseStep::Begin`] forgets the phantoms.
    ///
    /// # Errors
    /// As for [`Keyspace::lease_databases`]. A renewal also fails if too many members have ended the lease.
    pub async fn replace(
        &mut self,
        lease: DatabaseLease,
        step: LeaseStep,
    ) -> Result<(), Unavailable> {
        self.lease = lease;
        self.confirm_members(step).await
    }

    /// A member that does not answer no longer counts, because it could miss or forget phantoms.
    async fn confirm_members(&mut self, step: LeaseStep) -> Result<(), Unavailable> {
        self.members = Vec::from_iter(self.ask(step).await?.into_keys());
        Ok(())
    }

    /// Whether it is certain that no quorum has stored a record or a lock for other keys than `known` since the lease began.
    /// Afterwards the lease is a blocking one.
    pub async fn confirm(&mut self, known: &[Key]) -> bool {
        self.lease.is_blocking = true;
        let Ok(answers) = self.ask(LeaseStep::Renew).await else {
            return false;
        };
        let mut phantoms = HashSet::<u64>::from_iter(answers.into_values().flatten());
        for key in known {
            phantoms.remove(&self.keyspace.context.store.place_of(key));
        }
        phantoms.is_empty()
    }

    /// Returns the phantoms of the members that have the lease. Waits only briefly for members that it does not need.
    async fn ask(&self, step: LeaseStep) -> Result<BTreeMap<RingMember, Vec<u64>>, Unavailable> {
        let (keyspace, lease) = (&self.keyspace, &self.lease);
        let answer_of = move |member| async move {
            Some((member, keyspace.use_lease(member, lease, step).await?))
        };
        let mut pending = FuturesUnordered::from_iter(self.members.iter().copied().map(answer_of));
        let mut soon = pin!(keyspace.context.clock.sleep(NEAREST_WAIT_MAX));
        let mut timeout = pin!(keyspace.context.clock.sleep(self.timeout));
        let (mut answers, mut is_late) = (BTreeMap::new(), false);
        while !is_late || keyspace.check_coverage(&answers).is_err() {
            tokio::select! {
                biased;
                answer = pending.next() => match answer {
                    Some(answer) => answers.extend(answer),
                    None => break,
                },
                () = &mut soon, if !is_late => is_late = true,
                () = &mut timeout => break,
            }
        }
        keyspace.check_coverage(&answers).map(|()| answers)
    }
}
