//! Updates of different keys that this node proposes together, without a queue and a task for each key. An update that needs
//! more continues on its own.

mod chain;

use std::slice;

use futures_util::future::{join, join_all};

use crate::{
    coordinator::{
        BATCH_KEYS_MAX, RequestError,
        placement::Placement,
        request::{CommandResult, RequestOptions, Ttl, UNKNOWN},
        update::{
            UpdateCoordinator,
            accept::Accept,
            proposals::Draft,
            queue::OpenRequest,
            request::{UpdateRequest, UpdateResults},
        },
    },
    key::Key,
    operation::{Projection, QueuedUpdate},
    store::Known,
    telemetry::{Op, OperationOutcome},
    update::{Change, Condition, NotUpdated, UpdateError, UpdateOutcome},
};

type Outcome = Result<UpdateOutcome, RequestError>;

/// An update that this node has proposed.
struct Proposed<'a> {
    index: usize,
    open: OpenRequest<'a>,
    request: UpdateRequest,
    results: Vec<Option<UpdateResults>>,
}

/// An update that changes nothing in this node's copy. A quorum read must confirm the copy.
struct Unchanged {
    index: usize,
    queued: QueuedUpdate,
    known: Known,
    mark_millis: u64,
    outcome: UpdateOutcome,
}

/// The updates of a batch by their first step. Each has its index.
#[derive(Default)]
struct Sorted<'a> {
    proposed: Vec<Proposed<'a>>,
    /// In the order of `proposed`.
    accepts: Vec<Accept>,
    unchanged: Vec<Unchanged>,
    /// These join the queues of their keys.
    queued: Vec<(usize, QueuedUpdate)>,
}

impl UpdateCoordinator {
    /// Executes at most `BATCH_KEYS_MAX` updates of different keys, which keep their expiries. Returns their results in order.
    /// If the future is dropped, any of them may still be applied.
    ///
    /// With `is_chain`, they become visible in their order. Only the first ones may then have a result. The others have had no
    /// effect.
    pub async fn update_batch(
        &self,
        keys: &[Key],
        updates: impl Iterator<Item = (Condition, Change)>,
        is_chain: bool,
        mut options: RequestOptions,
    ) -> Vec<Result<CommandResult, RequestError>> {
        let mut updates = Vec::from_iter(
            updates.map(|what| options.queued(self.update_of(what, Ttl::Keep(None)))),
        );
        let bytes = updates.iter().map(|it| it.update.payload_bytes()).sum();
        let mut permit = self.context.try_admit_bytes(bytes);
        if permit.is_err() {
            permit = Box::pin(self.context.await_links_for(bytes, &mut options)).await;
            updates = Vec::from_iter(updates.into_iter().map(|it| options.queued(it.update)));
        }
        if let Err(refusal) = permit {
            return vec![Err(refusal.into()); keys.len()];
        }
        let outcomes = match is_chain {
            true => self.update_chain(keys, updates, options).await,
            false => self.update_together(keys, updates, options).await,
        };
        let keys = &keys[..outcomes.len()];
        keys.iter()
            .for_each(|key| self.context.note_request(key, options.deadline));
        let errors = outcomes.iter().filter_map(|it| it.as_ref().err());
        let failed = errors
            .inspect(|it| {
                self.context
                    .count_ended(Op::Update, Err(it), options.arrived)
            })
            .count();
        let taken = self
            .context
            .clock
            .monotonic()
            .saturating_sub(options.arrived);
        self.context.count_many(
            Op::Update,
            OperationOutcome::Ok,
            (keys.len() - failed) as u64,
            taken,
        );
        let now_millis = self.context.now_millis();
        Vec::from_iter(
            outcomes
                .into_iter()
                .map(|it| Ok(Self::done_at(it?, now_millis))),
        )
    }

    /// Like [`Self::update_batch`], but the updates do not count as requests.
    pub(super) async fn update_together(
        &self,
        keys: &[Key],
        updates: Vec<QueuedUpdate>,
        options: RequestOptions,
    ) -> Vec<Outcome> {
        debug_assert!(
            keys.len() <= BATCH_KEYS_MAX,
            "more keys than a token can number"
        );
        let options = self.options_of_batch(options);
        let _open = self.context.flow.confirmations.open_writes();
        let Sorted {
            proposed,
            accepts,
            unchanged,
            queued,
        } = self.sort(keys, updates, false, options);
        let proposals = self.complete_proposals(keys, proposed, &accepts, options);
        let mut outcomes = if unchanged.is_empty() && queued.is_empty() {
            proposals.await
        } else {
            let others = join(
                self.confirm_unchanged(keys, unchanged, options),
                self.queue_each(keys, queued, options),
            );
            let (mut outcomes, (confirmed, queued)) = join(proposals, Box::pin(others)).await;
            outcomes.extend(confirmed.into_iter().chain(queued));
            outcomes
        };
        outcomes.sort_unstable_by_key(|it| it.0);
        outcomes.into_iter().map(|it| it.1).collect()
    }

    fn options_of_batch(&self, options: RequestOptions) -> RequestOptions {
        RequestOptions {
            awaits_outcome: self.context.outcome_deadline(options).is_some(),
            ..RequestOptions::quorum(options.arrived, options.for_update().deadline)
        }
    }

    /// Executes each update on this node's copy if it may be proposed. With `is_chain`, stops after the first one that may not.
    fn sort<'a>(
        &'a self,
        keys: &'a [Key],
        updates: Vec<QueuedUpdate>,
        is_chain: bool,
        options: RequestOptions,
    ) -> Sorted<'a> {
        let mut sorted = Sorted {
            proposed: Vec::with_capacity(keys.len()),
            accepts: Vec::with_capacity(keys.len()),
            ..Sorted::default()
        };
        let snapshot = self.context.map.snapshot.load();
        snapshot.prefetch_owners(keys.iter().map(|key| snapshot.slot(key)));
        let placement_of = |key| {
            let slot = snapshot.slot(key);
            let placement = Placement {
                slot,
                configuration: snapshot.configuration(slot)?.clone(),
                newcomers: snapshot.newcomers(slot),
            };
            self.may_propose_updates(&snapshot, &placement)
                .then_some(placement)
        };
        for (index, (key, queued)) in keys.iter().zip(updates).enumerate() {
            let is_usual = !queued.needs_all
                && !self.is_contended(key, options.arrived)
                && !self.context.fences.holds_up(key);
            let opened = is_usual.then(|| Some((placement_of(key)?, self.open_request(key)?)));
            match opened.flatten() {
                Some((placement, open)) => {
                    self.execute_on_copy(&mut sorted, index, key, queued, placement, open)
                }
                None => sorted.queued.push((index, queued)),
            }
            if is_chain && !sorted.queued.is_empty() {
                break;
            }
        }
        self.context
            .metrics
            .updates_served
            .inc_by((sorted.proposed.len() + sorted.unchanged.len()) as u64);
        sorted
    }

    fn execute_on_copy<'a>(
        &self,
        sorted: &mut Sorted<'a>,
        index: usize,
        key: &Key,
        queued: QueuedUpdate,
        placement: Placement,
        mut open: OpenRequest<'a>,
    ) {
        // The draft replaces this id.
        let mut request = UpdateRequest {
            updates: vec![queued],
            id: Some(Default::default()),
            ..UpdateRequest::default()
        };
        let promised = match self.draft(key, &placement, slice::from_mut(&mut request)) {
            Some(draft) if draft.computed.is_changed => self.promise_draft(key, placement, draft),
            Some(Draft { copy, mut computed }) => {
                let outcome = computed
                    .results
                    .pop()
                    .flatten()
                    .and_then(|mut it| it.pop()?.ok());
                if let Some(outcome) = outcome.filter(|_| !copy.needs_tombstone) {
                    let outcome = UpdateOutcome {
                        version: copy.known.version().unwrap_or_default(),
                        ..outcome
                    };
                    let (known, mark_millis) = (copy.known, copy.mark_millis());
                    return sorted.unchanged.extend(request.updates.pop().map(|queued| {
                        Unchanged {
                            index,
                            queued,
                            known,
                            mark_millis,
                            outcome,
                        }
                    }));
                }
                None
            }
            None => None,
        };
        match promised {
            Some((accept, results)) => {
                open.is_in_doubt = true;
                sorted.accepts.push(accept);
                sorted.proposed.push(Proposed {
                    index,
                    open,
                    request,
                    results,
                });
            }
            None => sorted
                .queued
                .extend(request.updates.pop().map(|it| (index, it))),
        }
    }

    async fn complete_proposals(
        &self,
        keys: &[Key],
        proposed: Vec<Proposed<'_>>,
        accepts: &[Accept],
        options: RequestOptions,
    ) -> Vec<(usize, Outcome)> {
        let (mut outcomes, mut open_ones) = (Vec::with_capacity(keys.len()), Vec::new());
        let attempts = self.accept_together(accepts, options).await;
        for (place, (mut it, accept)) in proposed.into_iter().zip(accepts).enumerate() {
            self.conclude_proposal(
                accept,
                attempts.get(place),
                slice::from_mut(&mut it.request),
                std::mem::take(&mut it.results),
            );
            match it.request.is_open() {
                true => open_ones.push(it),
                false => outcomes.push((it.index, it.end())),
            }
        }
        if !open_ones.is_empty() {
            outcomes.extend(
                Box::pin(join_all(
                    open_ones
                        .into_iter()
                        .map(|it| self.continue_request(&keys[it.index], it, options)),
                ))
                .await,
            );
        }
        outcomes
    }

    /// Completes an update whose proposal has failed.
    async fn continue_request(
        &self,
        key: &Key,
        mut proposed: Proposed<'_>,
        options: RequestOptions,
    ) -> (usize, Outcome) {
        let until = self.context.outcome_deadline(options);
        proposed.request.outcome_deadline = until;
        self.context.metrics.update_retries.inc();
        self.note_contended(key);
        self.execute_or_delegate(key, slice::from_mut(&mut proposed.request), None)
            .await;
        self.decide_outcome(key, &mut proposed.request, || true, None)
            .await;
        let (index, again) = (proposed.index, proposed.request.updates.pop());
        match (proposed.end(), again) {
            (Err(error), Some(queued))
                if error == UpdateError::NotApplied(NotUpdated::Leased).into() =>
            {
                (index, self.queue_until(key, queued, until, None).await)
            }
            (outcome, _) => (index, outcome),
        }
    }

    async fn confirm_unchanged(
        &self,
        keys: &[Key],
        unchanged: Vec<Unchanged>,
        options: RequestOptions,
    ) -> Vec<(usize, Outcome)> {
        if unchanged.is_empty() {
            return Vec::new();
        }
        let (mut outcomes, outdated) = self.check_unchanged(keys, unchanged, options).await;
        outcomes.extend(self.queue_each(keys, outdated, options).await);
        outcomes
    }

    /// Returns the outcomes of the updates whose copies a quorum confirms, and the other updates.
    async fn check_unchanged(
        &self,
        keys: &[Key],
        unchanged: Vec<Unchanged>,
        options: RequestOptions,
    ) -> (Vec<(usize, Outcome)>, Vec<(usize, QueuedUpdate)>) {
        let read_keys = Vec::from_iter(unchanged.iter().map(|it| keys[it.index].clone()));
        let reads = self
            .reads
            .read_together(&read_keys, Projection::Version, options)
            .await;
        let (mut outcomes, mut outdated) = (Vec::with_capacity(unchanged.len()), Vec::new());
        for (it, read) in unchanged.into_iter().zip(reads) {
            let is_confirmed = read.and_then(Result::ok).is_some_and(|done| {
                (done.version, done.found)
                    == (it.known.version(), matches!(it.known, Known::Value(_)))
                    && !done.needs_tombstone
                    && done.mark_millis <= it.mark_millis
            });
            match is_confirmed {
                true => outcomes.push((it.index, Ok(it.outcome))),
                false => outdated.push((it.index, it.queued)),
            }
        }
        (outcomes, outdated)
    }

    async fn queue_each(
        &self,
        keys: &[Key],
        updates: Vec<(usize, QueuedUpdate)>,
        options: RequestOptions,
    ) -> Vec<(usize, Outcome)> {
        let until = self.context.outcome_deadline(options);
        join_all(updates.into_iter().map(|(index, queued)| async move {
            let outcome = self.queue_until(&keys[index], queued, until, None);
            (index, outcome.await)
        }))
        .await
    }
}

impl Proposed<'_> {
    /// The outcome of the ended request. Fences the key if it is unknown.
    fn end(mut self) -> Outcome {
        let result = self.request.results.and_then(|mut it| it.pop());
        let outcome = result.unwrap_or(Err(UNKNOWN)).map_err(RequestError::from);
        self.open.is_in_doubt = outcome.as_ref().is_err_and(RequestError::is_unknown);
        outcome
    }
}
