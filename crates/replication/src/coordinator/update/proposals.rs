//! Executes updates in one round trip. `docs/internals/writes.md` has the rules.
//!
//! A full owner computes the result from its own copy, promises the ballot to itself, and sends the result to its peers. A peer
//! whose copy confirms the base promises and accepts in one step. The proposer stores its own copy only after that.

use std::sync::Arc;

use crate::{
    coordinator::{
        context::{RequestAttempt, recorder::Recorder, write_attempts::AttemptResult},
        placement::Placement,
        quorum::{OnNewer, WriteOutcome},
        request::{Consistency, RequestOptions},
        update::{
            UpdateCoordinator,
            accept::Accept,
            request::{Base, Computed, Growth, UpdateRequest, UpdateResults},
            rounds::RoundsOutcome,
        },
    },
    key::Key,
    ring::slot_snapshot::SlotSnapshot,
    store::OwnCopy,
    telemetry::traces::SpanScope,
    update::UpdateError,
};

/// Requests that this node has executed on its own copy.
pub(super) struct Draft {
    pub(in crate::coordinator) copy: OwnCopy,
    pub(super) computed: Computed,
}

impl UpdateCoordinator {
    /// Whether this node and any one peer can decide updates of a slot.
    ///
    /// A new owner would refuse each proposal, and get its record only as a hint.
    #[inline]
    pub(in crate::coordinator) fn may_propose_updates(
        &self,
        snapshot: &SlotSnapshot,
        placement: &Placement,
    ) -> bool {
        let owners = placement.owner_count();
        self.context.may_propose(snapshot, placement)
            && self
                .context
                .policy
                .quorum_of(owners, self.context.policy.write_quorum)
                == 2
            && !(0..owners).any(|it| placement.newcomers.contains(it))
    }

    /// Proposes requests on one key. Returns `None` if they need a prepare round, and nothing was sent.
    pub(super) async fn propose(
        &self,
        key: &Key,
        requests: &mut [UpdateRequest],
        options: RequestOptions,
        trace: Option<&Arc<SpanScope>>,
    ) -> Option<RoundsOutcome> {
        // This node's own list may lack the receipt of a request that may have been applied.
        if (requests.iter()).any(|it| it.is_proposed || it.is_empty() || it.unknown.is_some())
            || options.consistency != Consistency::Quorum
        {
            return None;
        }
        let placement = self
            .context
            .placement(key)
            .ok()
            .filter(|it| self.may_propose_updates(&self.context.map.snapshot.load(), it))?;
        let requirement =
            self.context
                .requirement(&placement, options, self.context.policy.write_quorum);
        self.context
            .check_reachable_now(&placement, requirement)
            .ok()?;
        let draft = self.draft(key, &placement, requests)?;
        let (accept, results) = self.promise_draft(key, placement, draft)?;
        let recorder = Recorder::of_round(&self.context, trace);
        let attempt = RequestAttempt {
            substitute: accept.substitute.as_ref(),
            receipts: accept.receipts.as_ref(),
            base: accept.base.as_ref(),
            ..RequestAttempt::new(&accept.placement, key, options, &recorder)
        };
        let result = self
            .context
            .attempt_write(attempt, requirement, OnNewer::Propose, &accept.record)
            .await;
        Some(self.conclude_proposal(&accept, result.as_ref().ok(), requests, results))
    }

    /// Executes the open requests on this node's copy. Returns `None` if the copy cannot be read, or if no request takes part.
    pub(super) fn draft(
        &self,
        key: &Key,
        placement: &Placement,
        requests: &mut [UpdateRequest],
    ) -> Option<Draft> {
        requests.iter_mut().for_each(|it| it.is_proposed = true);
        if self.context.chains.is_pending(key) {
            return None;
        }
        let copy = self
            .context
            .store
            .own_copy(key, self.context.now_millis())
            .ok()?;
        // These versions are above the copy, because the clock is above all records.
        let versions = self.versions_for(requests, placement);
        let ballot = *versions.last().filter(|it| it.is_ballot())?;
        let base = Base {
            current: copy
                .record
                .clone()
                .filter(|it| it.is_live(versions[0].stamp.millis())),
            newest: copy.known.version(),
            mark_millis: copy.mark_millis(),
            list: Some(copy.list_for(ballot)),
            versions: &versions,
            limits: self.limits.values,
            growth: Growth::Allowed,
        };
        let computed = base.compute(requests);
        (computed.results.iter().any(Option::is_some) && base.newest < Some(versions[0]))
            .then_some(Draft { copy, computed })
    }

    /// Gives this node's promise for a draft. Returns the proposal, and the results of the requests if it succeeds. Returns
    /// `None` if the key has changed, or if peers would have to fetch the value.
    pub(super) fn promise_draft(
        &self,
        key: &Key,
        placement: Placement,
        Draft { copy, computed }: Draft,
    ) -> Option<(Accept, Vec<Option<UpdateResults>>)> {
        let (
            Computed {
                record,
                list,
                results,
                is_rewrite,
                ..
            },
            base,
        ) = (computed, copy.base());
        if is_rewrite {
            let (known, mark_millis) = (copy.known.version(), copy.mark_millis());
            (self.context.rewrites).record(key.hash(), record.version, known, mark_millis);
        }
        let substitute = copy
            .record
            .and_then(|it| self.context.substitute_for(key, &placement, &it, &record));
        if substitute.is_none() && self.context.staging.large_tree(&record).is_some() {
            return None;
        }
        let _changes_blocked = self.context.map.snapshot.block_changes();
        self.context
            .map
            .snapshot
            .vote(placement.slot, placement.configuration.id())
            .filter(|it| it.is_full)?;
        self.context
            .store
            .promise_on(key, &base, record.version, record.version.stamp.millis())
            .ok()?;
        Some((
            Accept {
                key: key.clone(),
                placement,
                record,
                substitute,
                receipts: list.map(Arc::new),
                base: Some(base),
            },
            results,
        ))
    }

    /// Ends the requests if their proposal was acknowledged. `result` is `None` if it was not sent.
    pub(super) fn conclude_proposal(
        &self,
        accept: &Accept,
        result: Option<&AttemptResult>,
        requests: &mut [UpdateRequest],
        results: Vec<Option<UpdateResults>>,
    ) -> RoundsOutcome {
        let taking_part = requests
            .iter_mut()
            .zip(results)
            .filter_map(|(request, results)| Some((request, results?)));
        let ballot = accept.record.version;
        match result {
            Some(result) if result.outcome == Some(WriteOutcome::Acknowledged) => {
                taking_part.for_each(|(request, results)| request.succeed(results, result.stored));
                return RoundsOutcome::Done;
            }
            Some(result) if result.may_be_applied => {
                let unknown = UpdateError::Unknown {
                    stored: result.stored,
                    needed: 2,
                };
                taking_part
                    .for_each(|(request, results)| request.doubt_round(unknown, ballot, results));
                self.context
                    .store
                    .end_reservation(&accept.key, ballot.writer);
            }
            Some(_) | None => {
                self.context
                    .store
                    .end_reservation(&accept.key, ballot.writer);
                self.context.store.withdraw(&accept.key, ballot);
            }
        }
        self.context.metrics.proposals_refused.inc();
        if let Some(WriteOutcome::Superseded { by }) = result.and_then(|it| it.outcome) {
            self.context.version_above(by);
        }
        match result.is_some_and(|it| it.is_leased) {
            true => RoundsOutcome::Leased,
            false => RoundsOutcome::NotStored,
        }
    }
}
