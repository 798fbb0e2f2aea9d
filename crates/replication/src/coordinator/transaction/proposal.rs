//! Commits a transaction in two round trips, if it has read only this node's copies and all its keys have the same owners.
//!
//! The coordinator locks the changed keys, and sends one operation to each peer. A peer compares all keys at one instant, at which
//! the transaction takes effect, and stores the intents. After one acceptance, the coordinator does the same.

use std::sync::Arc;

use futures_util::future::join;

use super::{DistributedTransaction, Observed, PROMISED_KEYS_MAX, Setback, changed::Changed};
use crate::{
    coordinator::{
        context::{RequestAttempt, write_attempts::AttemptResult},
        exchange::Hinting,
        placement::Placement,
        quorum::{OnNewer, WriteOutcome},
    },
    intent::{Intent, TransactionId},
    key::Key,
    operation::{Kind, Operation, Origin},
    proposal::{ProposedChange, ProposedKey, TransactionProposal},
    store::{Applied, NotPromised, Record},
    update::{NotUpdated, UpdateError},
    value::FLAT_BYTES_MAX,
    version::Version,
};

/// Maximum size of the keys and values in a proposal, in bytes.
const PROPOSAL_BYTES_MAX: usize = 2 * FLAT_BYTES_MAX;

/// Why a proposal has failed.
struct Refusal {
    setback: Setback,
    /// Whether a peer may have stored intents.
    may_be_stored: bool,
}

impl DistributedTransaction<'_> {
    /// The placements of the changed and then the other keys, if this node can propose the transaction.
    pub(super) fn placements_for_proposal(
        &self,
        changed: &[Changed],
        read: &[(Key, Observed)],
    ) -> Option<Vec<Placement>> {
        let (coordinator, count) = (self.coordinator, changed.len() + read.len());
        let keys = changed
            .iter()
            .map(|it| (&it.key, &it.observed))
            .chain(read.iter().map(|it| (&it.0, &it.1)));
        // An owner that rejects one intent for lack of room would keep the earlier ones.
        if count > PROMISED_KEYS_MAX
            || !self.leased.is_empty()
            || !changed.is_empty() && coordinator.context.store.may_lack_room()
        {
            return None;
        }
        let (snapshot, mut placements) = (
            coordinator.context.map.snapshot.load(),
            Vec::<Placement>::with_capacity(count),
        );
        for (key, observed) in keys {
            observed.copy.as_ref()?;
            let slot = snapshot.slot(key);
            let placement = Placement {
                slot,
                configuration: snapshot.configuration(slot)?.clone(),
                newcomers: snapshot.newcomers(slot),
            };
            let owners = placement.configuration.owners();
            let first = placements
                .first()
                .map_or(owners, |it| it.configuration.owners());
            if !coordinator
                .updates
                .may_propose_updates(&snapshot, &placement)
                || first.len() != owners.len()
                || !owners.iter().all(|it| first.contains(it))
            {
                return None;
            }
            placements.push(placement);
        }
        let first = placements.first()?;
        coordinator
            .context
            .check_reachable_now(first, coordinator.updates.prepare_requirement(first))
            .ok()
            .map(|()| placements)
    }

    pub(super) async fn propose(
        &mut self,
        mut changed: Vec<Changed>,
        read: &[(Key, Observed)],
        placements: Vec<Placement>,
    ) -> Result<(), Setback> {
        let claim = match changed.is_empty() {
            true => None,
            false => Some(self.claim_decision_record(&changed).await?),
        };
        let id = claim.as_ref().map(|it| it.id);
        let Some((proposal, intents)) = self.proposal_of(&mut changed, read, &placements, id)
        else {
            claim.into_iter().for_each(|it| it.reuse());
            return Box::pin(self.commit_in_rounds(changed, read, None)).await;
        };
        self.enter("transaction.propose");
        let Some(claim) = claim else {
            self.ask_peers(&proposal, &placements[0])
                .await
                .map_err(|it| it.setback)?;
            return self.compare_own(&proposal, proposal.keys.iter());
        };
        if let Err(setback) = self.compare_own(&proposal, proposal.keys.iter()) {
            claim.reuse();
            return Err(setback);
        }
        self.leased.extend(changed.iter().map(|it| it.key.clone()));
        let (accepted, decision) = join(
            self.ask_peers(&proposal, &placements[0]),
            self.prepare_decision(&claim),
        )
        .await;
        if let Err(refusal) = accepted {
            self.give_up(&proposal, refusal.may_be_stored);
            claim.reuse();
            return Err(refusal.setback);
        }
        for (((it, proposed), placement), intent) in changed
            .iter_mut()
            .zip(&proposal.keys)
            .zip(placements)
            .zip(&intents)
        {
            it.intent = Some((intent.version, proposed.base.known.version()));
            it.round = Some((
                placement,
                proposed.change.as_ref().map(|it| Arc::clone(&it.receipts)),
            ));
            it.base = it
                .content()
                .and_then(|it| it.0.tree())
                .map(|_| intent.clone());
        }
        let decision = self.store_own(&proposal, &intents).and(decision);
        self.decide_and_resolve(changed, claim, decision).await?;
        self.leased.clear();
        Ok(())
    }

    /// Returns the proposal and the intents. `None` if it is too large, or if it changes keys and has no id.
    fn proposal_of(
        &self,
        changed: &mut [Changed],
        read: &[(Key, Observed)],
        placements: &[Placement],
        id: Option<TransactionId>,
    ) -> Option<(Arc<TransactionProposal>, Vec<Record>)> {
        let ballot = self
            .coordinator
            .context
            .next_version()
            .to_ballot()
            .predecessor();
        let (mut keys, mut intents) = (
            Vec::with_capacity(placements.len()),
            Vec::with_capacity(changed.len()),
        );
        let proposed = |key: &Key, observed: &Observed, placement: &Placement, change| {
            let (slot, configuration) = (placement.slot, placement.configuration.id());
            Some(ProposedKey {
                key: key.clone(),
                slot,
                configuration,
                base: observed.copy.as_ref()?.base(),
                change,
            })
        };
        for (it, placement) in changed.iter_mut().zip(placements) {
            let (change, intent) = self.change_of(it, placement, id?, ballot)?;
            keys.push(proposed(&it.key, &it.observed, placement, Some(change))?);
            intents.push(intent);
        }
        for ((key, observed), placement) in read.iter().zip(&placements[changed.len()..]) {
            keys.push(proposed(key, observed, placement, None)?);
        }
        let is_small =
            keys.iter().map(ProposedKey::payload_bytes).sum::<usize>() <= PROPOSAL_BYTES_MAX;
        is_small.then(|| {
            (
                Arc::new(TransactionProposal {
                    holder: self.lease.holder,
                    id,
                    keys,
                }),
                intents,
            )
        })
    }

    /// What the peers get for a key, and its intent. They build the intent of flat values themselves.
    fn change_of(
        &self,
        changed: &mut Changed,
        placement: &Placement,
        id: TransactionId,
        ballot: Version,
    ) -> Option<(ProposedChange, Record)> {
        let (copy, change) = (changed.observed.copy.as_ref()?, changed.change.as_mut()?);
        change.adopt_expiry(copy.record.as_ref().and_then(|it| it.expires_at));
        let (old, new) = (
            copy.record.clone().and_then(Record::into_content),
            change.content.as_ref(),
        );
        let intent = Record::of_content(ballot, Some((Intent::build(id, old.as_ref(), new), None)));
        let record = match old.iter().chain(new).all(|it| it.0.flat().is_some()) {
            true => Record::of_content(ballot, new.cloned()),
            false => intent.clone(),
        };
        let substitute = copy.record.as_ref().and_then(|base| {
            self.coordinator
                .context
                .substitute_for(&changed.key, placement, base, &record)
        });
        if substitute.is_none()
            && self
                .coordinator
                .context
                .staging
                .large_tree(&record)
                .is_some()
        {
            return None;
        }
        Some((
            ProposedChange {
                record,
                substitute,
                receipts: Arc::new(copy.list_for(ballot)),
            },
            intent,
        ))
    }

    /// Compares some keys of the proposal with this node's copies, and locks the changed ones among them.
    fn compare_own<'k>(
        &self,
        proposal: &TransactionProposal,
        keys: impl Iterator<Item = &'k ProposedKey> + Clone,
    ) -> Result<(), Setback> {
        let coordinator = self.coordinator;
        let _changes_blocked = coordinator.context.map.snapshot.block_changes();
        self.check_full(proposal)?;
        coordinator
            .context
            .store
            .compare_and_lock(
                keys.map(ProposedKey::compared),
                proposal.holder,
                coordinator.context.now_millis(),
            )
            .map_err(|reason| match reason {
                NotPromised::Leased => Setback::Leased,
                NotPromised::Newer(_) | NotPromised::Full | NotPromised::TombstonesFull => {
                    Setback::Conflict
                }
            })
    }

    /// Checks that this node is a full owner in the configurations of the proposal. The caller blocks their changes.
    fn check_full(&self, proposal: &TransactionProposal) -> Result<(), Setback> {
        let slots = &self.coordinator.context.map.snapshot;
        let snapshot = slots.load();
        let is_full = |it: &ProposedKey| {
            slots
                .vote_in(&snapshot, it.slot, it.configuration)
                .is_some_and(|vote| vote.is_full)
        };
        proposal
            .keys
            .iter()
            .all(is_full)
            .then_some(())
            .ok_or(Setback::Conflict)
    }

    /// Checks the unchanged keys again, and stores this node's intents. A newer record does not confirm an intent.
    fn store_own(&self, proposal: &TransactionProposal, intents: &[Record]) -> Result<(), Setback> {
        let coordinator = self.coordinator;
        if proposal.keys.len() > intents.len() {
            self.compare_own(proposal, proposal.keys[intents.len()..].iter())?;
        }
        let (_changes_blocked, now_millis) = (
            coordinator.context.map.snapshot.block_changes(),
            coordinator.context.now_millis(),
        );
        self.check_full(proposal)?;
        let is_stored = |(proposed, intent): (&ProposedKey, &Record)| {
            let sender = (
                Origin::Update,
                proposed.change.as_ref().map(|it| &it.receipts),
            );
            matches!(
                coordinator
                    .context
                    .store
                    .receive(&proposed.key, intent, sender, now_millis),
                Applied::Stored { .. }
            )
        };
        proposal
            .keys
            .iter()
            .zip(intents)
            .all(is_stored)
            .then_some(())
            .ok_or(Setback::Conflict)
    }

    /// Ends this node's locks. If a peer may have stored intents, their promises stay. These intents count as aborted.
    fn give_up(&mut self, proposal: &TransactionProposal, may_be_stored: bool) {
        if may_be_stored {
            return self.release_leases();
        }
        let (store, now_millis) = (
            &self.coordinator.context.store,
            self.coordinator.context.now_millis(),
        );
        for (key, change) in proposal
            .keys
            .iter()
            .filter_map(|it| Some((&it.key, it.change.as_ref()?)))
        {
            store.withdraw(key, change.record.version);
            store.release(key, proposal.holder, now_millis);
        }
        self.leased.clear();
    }

    /// Sends the proposal to the peers, and waits for one acceptance, and for that of each named reader. `placement` is that of the first key.
    async fn ask_peers(
        &self,
        proposal: &Arc<TransactionProposal>,
        placement: &Placement,
    ) -> Result<(), Refusal> {
        let (coordinator, options, recorder) = (
            self.coordinator,
            self.round_options(),
            self.round_recorder(),
        );
        let attempt = RequestAttempt::new(placement, &proposal.keys[0].key, options, &recorder);
        let requirement = coordinator.updates.prepare_requirement(placement);
        let begun = coordinator.context.begin_write_exchange(
            attempt,
            requirement,
            OnNewer::Propose,
            &Record::ghost(self.id()),
            Hinting::Disabled,
        );
        let (handle, awaited, now) = begun.map_err(|it| Refusal {
            setback: Setback::Failed(it.into()),
            may_be_stored: false,
        })?;
        let readers = coordinator.context.grantor.readers_of(placement.slot);
        handle.write(|write| write.tally.require_acceptance(readers));
        let peers = (0u8..)
            .zip(placement.configuration.owners())
            .filter(|it| it.1.node_id != coordinator.context.own);
        for (position, peer) in peers {
            let operation = Operation {
                token: handle.token(position),
                slot: placement.slot,
                configuration: placement.configuration.id(),
                deadline: options.deadline,
                trace: handle.trace(position),
                kind: Kind::Transaction(Arc::clone(proposal)),
            };
            if coordinator
                .context
                .transport
                .submit(peer.node_id, operation, now, awaited.contains(position))
                .is_err()
            {
                handle.not_sent(position);
            }
        }
        let woken = handle.wait().await;
        let result = handle.write(|write| AttemptResult::reached(write, requirement, woken));
        recorder.finish_exchange(handle);
        let setback = match result
            .as_ref()
            .and_then(|it| Some((it.outcome?, it.is_leased)))
        {
            Some((WriteOutcome::Acknowledged, _)) => return Ok(()),
            Some((_, true)) => Setback::Leased,
            Some((outcome, false)) => {
                if let WriteOutcome::Superseded { by } = outcome {
                    coordinator.context.version_above(by);
                }
                Setback::Conflict
            }
            None => UpdateError::NotApplied(NotUpdated::Late).into(),
        };
        coordinator.context.metrics.proposals_refused.inc();
        Err(Refusal {
            setback,
            may_be_stored: result.is_none_or(|it| it.may_be_applied),
        })
    }
}
