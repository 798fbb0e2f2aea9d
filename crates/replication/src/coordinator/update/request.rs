//! A *request* is a fixed batch of updates of one key from one origin. This module tracks it over its attempts, and computes
//! what an accept round stores for several requests. It does no I/O. `docs/internals/writes.md` has the rules.

use crate::{
    clock::Monotonic,
    coordinator::request::{OUT_OF_MEMORY, UNKNOWN},
    operation::QueuedUpdate,
    receipts::{PlainState, REPLIES_BYTES_MAX, ReceiptList, RequestState},
    store::{Body, Record, Value},
    transport::wire,
    update::{self, Change, NotUpdated, UnchangedReason, UpdateError, UpdateOutcome, ValueLimits},
    version::Version,
};

/// The result of each update of a request.
pub(in crate::coordinator) type UpdateResults = Vec<Result<UpdateOutcome, UpdateError>>;

#[derive(Default)]
pub(in crate::coordinator) struct UpdateRequest {
    pub(in crate::coordinator) updates: Vec<QueuedUpdate>,
    /// `None` if the request gets no receipt. It is then never repeated after it may have been applied.
    pub(in crate::coordinator) id: Option<Version>,
    /// Whether another node is the origin.
    pub(in crate::coordinator) is_forwarded: bool,
    /// Whether a read cannot answer the request, because it is a repetition or a fence.
    pub(in crate::coordinator) needs_accept: bool,
    /// Whether this node has proposed the request. Its further attempts then have a prepare round.
    pub(in crate::coordinator) is_proposed: bool,
    /// Set once an attempt of this node may have been applied. It replaces all later errors.
    pub(in crate::coordinator) unknown: Option<UpdateError>,
    /// The ballots and results of the origin's own attempts that may have been applied.
    pub(in crate::coordinator) attempts: Vec<(Version, UpdateResults)>,
    /// Set if a client of this node waits beyond the deadline for the outcome, until this time.
    pub(in crate::coordinator) outcome_deadline: Option<Monotonic>,
    /// Whether the request has ended with an unknown outcome that a repetition may decide.
    pub(in crate::coordinator) may_resume: bool,
    /// Set when the request has ended.
    pub(in crate::coordinator) results: Option<UpdateResults>,
}

impl UpdateRequest {
    pub(in crate::coordinator) const fn is_open(&self) -> bool {
        self.results.is_none()
    }

    /// Whether the request only settles its key, so that it may be applied several times.
    pub(in crate::coordinator) fn is_empty(&self) -> bool {
        self.updates
            .iter()
            .all(|it| matches!(it.update.change, Change::Keep))
    }

    /// Gives a request of this node a new id, or none, unless an earlier attempt may have been applied.
    pub(super) fn renew_id(&mut self, new: impl FnOnce() -> Option<Version>) {
        if self.id.is_some() && !self.is_forwarded && self.unknown.is_none() {
            self.id = new();
        }
    }

    /// Ends an open request with an error.
    pub(in crate::coordinator) fn fail(&mut self, error: UpdateError) {
        if self.is_open() {
            self.may_resume = self.unknown.is_some()
                && self.id.is_some()
                && !matches!(
                    error,
                    UpdateError::Declined
                        | UpdateError::NotApplied(
                            NotUpdated::OutOfMemory | NotUpdated::TombstonesFull
                        )
                );
        }
        let error = self.unknown.unwrap_or(error);
        self.results
            .get_or_insert_with(|| vec![Err(error); self.updates.len()]);
    }

    /// Opens a request again that [may resume](Self::may_resume).
    pub(super) fn resume(&mut self, deadline: Monotonic) {
        (self.results, self.may_resume) = (None, false);
        (self.updates.iter_mut()).for_each(|it| it.deadline = it.deadline.max(deadline));
    }

    /// Records an attempt with an unknown outcome. This ends a request without an id.
    pub(in crate::coordinator) fn doubt(&mut self, unknown: UpdateError) {
        if !self.is_empty() {
            (self.unknown, self.needs_accept) = (Some(unknown), true);
            if self.id.is_none() {
                self.fail(unknown);
            }
        }
    }

    /// Records an accept round that some owners may have stored.
    pub(super) fn doubt_round(
        &mut self,
        unknown: UpdateError,
        ballot: Version,
        results: UpdateResults,
    ) {
        if results.iter().any(|it| *it != Err(OUT_OF_MEMORY)) {
            self.doubt(unknown);
        }
        if self.unknown.is_some() && !self.is_forwarded {
            self.attempts.push((ballot, results));
        }
    }

    /// Ends the request after `stored` owners have accepted its receipt.
    pub(in crate::coordinator) fn succeed(&mut self, mut results: UpdateResults, stored: u8) {
        if let (Some(Err(UpdateError::AppliedBefore { ballot, .. })), false) =
            (results.first(), self.is_forwarded)
        {
            match self.attempts.iter().position(|it| it.0 == *ballot) {
                Some(index) => results = self.attempts.swap_remove(index).1,
                None => return self.fail(UpdateError::Declined),
            }
        }
        for result in &mut results {
            if let Ok(UpdateOutcome { stored: count, .. })
            | Err(UpdateError::AppliedBefore { stored: count, .. }) = result
            {
                *count = stored;
            }
        }
        self.results = Some(results);
    }

    /// Takes the answer of another executor. The request stays open if a further executor may do better.
    pub(super) fn take_answer(&mut self, results: UpdateResults) {
        let mut errors = results.iter().filter_map(|it| it.as_ref().err().copied());
        if let Some(&Err(UpdateError::AppliedBefore { stored, .. })) = results.first() {
            self.succeed(results, stored);
        } else if results.iter().any(Result::is_ok) {
            self.results = Some(results);
        } else if let Some(unknown) = errors
            .clone()
            .find(|it| matches!(it, UpdateError::Unknown { .. }))
        {
            self.doubt(unknown);
        } else if self.unknown.is_none() && !errors.any(concerns_executor) {
            self.results = Some(results);
        }
    }

    /// Decides what an accept round does for the request, and adds its receipt if the round applies it.
    fn plan(&mut self, list: Option<&mut ReceiptList>) -> Step {
        let (id, list) = match (self.id, list) {
            _ if !self.is_open() => return Step::Skip,
            (None, _) => return Step::Apply,
            (Some(id), Some(list)) => (id, list),
            (Some(_), None) => return self.decline(),
        };
        match list.state_of(id) {
            RequestState::Outdated => self.decline(),
            RequestState::Applied(receipt) if !self.is_empty() => {
                let stored = receipt.replies.clone().and_then(wire::decode_replies);
                let at_origin = Err(UpdateError::AppliedBefore {
                    ballot: receipt.ballot,
                    stored: 0,
                });
                Step::Repeat(stored.unwrap_or_else(|| vec![at_origin; self.updates.len()]))
            }
            RequestState::New | RequestState::Applied(_) => {
                list.add(id);
                Step::Apply
            }
        }
    }

    /// Ends the request, unless it can get a new id.
    fn decline(&mut self) -> Step {
        if self.is_forwarded || self.unknown.is_some() {
            self.fail(UpdateError::Declined);
        }
        Step::Skip
    }
}

/// Whether another executor might not have this error.
const fn concerns_executor(error: UpdateError) -> bool {
    matches!(
        error,
        UpdateError::Declined
            | UpdateError::NoQuorum { .. }
            | UpdateError::NotApplied(NotUpdated::Late | NotUpdated::Overloaded)
    )
}

/// What an accept round does for a request.
enum Step {
    Apply,
    /// The request has a receipt. These results hold once the list is accepted.
    Repeat(UpdateResults),
    Skip,
}

/// Whether updates may need more memory than the present value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Growth {
    Allowed,
    /// Only updates that may use the owners' reserve are applied if they need more room.
    FromReserve,
    Refused,
}

/// What the prepare round has found, and the limits of the result.
pub(in crate::coordinator) struct Base<'a> {
    /// `None` if the key has no live value.
    pub(super) current: Option<Record>,
    pub(in crate::coordinator) newest: Option<Version>,
    pub(in crate::coordinator) mark_millis: u64,
    /// The inherited list. `None` in rounds without receipts.
    pub(in crate::coordinator) list: Option<ReceiptList>,
    /// At least one version for each open update. The last one is the ballot.
    pub(in crate::coordinator) versions: &'a [Version],
    pub(in crate::coordinator) limits: ValueLimits,
    pub(super) growth: Growth,
}

/// The contents of an accept round.
pub(in crate::coordinator) struct Computed {
    pub(in crate::coordinator) record: Record,
    pub(in crate::coordinator) list: Option<ReceiptList>,
    /// For each request, its results if the round succeeds. `None` if the request takes no part.
    pub(in crate::coordinator) results: Vec<Option<UpdateResults>>,
    /// Whether an update has changed the key.
    pub(super) is_changed: bool,
    /// Whether the record differs from the base only in its version. Unlike in `is_changed`, settling is no change.
    pub(super) is_rewrite: bool,
}

impl Base<'_> {
    /// Applies the open requests in order. Ends those that this node must decline.
    pub(in crate::coordinator) fn compute(&self, requests: &mut [UpdateRequest]) -> Computed {
        loop {
            if let Some(computed) = self.try_compute(requests) {
                return computed;
            }
        }
    }

    /// `None` if a request was declined because its replies do not fit into a receipt.
    fn try_compute(&self, requests: &mut [UpdateRequest]) -> Option<Computed> {
        let mut list = self.list.clone();
        let steps = Vec::from_iter(requests.iter_mut().map(|it| it.plan(list.as_mut())));
        let applied = requests
            .iter()
            .zip(&steps)
            .filter(|it| matches!(it.1, Step::Apply));
        let updates = applied
            .flat_map(|it| &it.0.updates)
            .filter(|it| self.result_of_plain(it).is_none());
        let (record, outcomes, is_changed, is_rewrite) =
            self.apply(&Vec::from_iter(updates.map(|it| &it.update)));
        let (mut outcomes, mut results) = (outcomes.into_iter(), Vec::with_capacity(steps.len()));
        let mut result_of = |queued: &QueuedUpdate| {
            let mut outcome = (self.result_of_plain(queued).or_else(|| outcomes.next()))
                .unwrap_or(Err(UNKNOWN))?;
            outcome.before.take_if(|_| queued.omits_before);
            Ok(outcome)
        };
        for (request, step) in requests.iter_mut().zip(steps) {
            results.push(match step {
                Step::Skip => None,
                Step::Repeat(results) => Some(results),
                Step::Apply => {
                    let results = request.updates.iter().map(&mut result_of).collect();
                    add_replies(list.as_mut(), request, &results)?;
                    Some(results)
                }
            });
        }
        Some(Computed {
            record,
            list,
            results,
            is_changed,
            is_rewrite,
        })
    }

    /// The result of an update that continues a plain write, if it must not be applied.
    fn result_of_plain(&self, queued: &QueuedUpdate) -> Option<Result<UpdateOutcome, UpdateError>> {
        let version = queued.continues?;
        let Some(list) = &self.list else {
            return Some(Err(UNKNOWN));
        };
        match list.state_of_plain(version) {
            PlainState::Unseen => None,
            PlainState::Forgotten => Some(Err(UNKNOWN)),
            PlainState::Reached => Some(Ok(UpdateOutcome::not_applied(
                UnchangedReason::Condition,
                None,
                list.ballot,
            ))),
        }
    }

    /// Whether clients see no difference between the base and the result of a change.
    fn is_rewrite(&self, change: &Change, new: &Record) -> bool {
        let has_value = |record: &Record| record.value().is_some() && !record.is_hidden();
        match change {
            Change::Keep => true,
            Change::Delete | Change::Remove | Change::Fill(_) => {
                self.current.as_ref().is_some_and(has_value) == has_value(new)
            }
            _ => false,
        }
    }

    fn apply(&self, updates: &[&update::Update]) -> (Record, UpdateResults, bool, bool) {
        let memory_of = |record: &Record| record.value().map_or(0, Value::memory_bytes);
        let (mut rejected, mut is_changed, mut is_rewrite) = (Vec::new(), false, true);
        // Whether all applied updates that need more room may use the reserve. `None` if there is no such update.
        let mut uses_reserve = None;
        let admit = |index: usize, new: &Record| {
            let grows = new.body != Body::Tombstone
                && Some(memory_of(new)) > self.current.as_ref().map(memory_of);
            let may_use_reserve = new.retention().may_use_reserve;
            let fits = match self.growth {
                Growth::Allowed => true,
                Growth::FromReserve => !grows || may_use_reserve,
                Growth::Refused => !grows,
            };
            if fits && grows {
                *uses_reserve.get_or_insert(true) &= may_use_reserve;
            }
            rejected.extend((!fits).then_some(index));
            is_changed |= fits;
            is_rewrite &= !fits || self.is_rewrite(&updates[index].change, new);
            fits
        };
        let versions = &self.versions[self.versions.len() - updates.len().max(1)..];
        let found = (self.current.clone(), self.newest, self.mark_millis);
        let (mut record, outcomes) =
            update::apply_admitted(updates, found, versions, self.limits, admit);
        if let (Body::Value(value), Some(uses_reserve)) = (&mut record.body, uses_reserve) {
            value.retention_mut().may_use_reserve = uses_reserve;
        }
        if self.growth != Growth::Allowed && self.current.is_none() && !is_changed {
            // A tombstone for each rejected key would only fill `tombstones.bytes_max`.
            record = Record::ghost(record.version);
        }
        let mut results = Vec::from_iter(outcomes.into_iter().map(Ok));
        for index in rejected {
            results[index] = Err(OUT_OF_MEMORY);
        }
        (record, results, is_changed, is_rewrite)
    }
}

/// Adds the replies of a forwarded request to its receipt. If they are too large, declines the request and returns `None`.
fn add_replies(
    list: Option<&mut ReceiptList>,
    request: &mut UpdateRequest,
    results: &UpdateResults,
) -> Option<()> {
    let mut receipts = list.into_iter().flat_map(|it| &mut it.receipts);
    if request.is_forwarded
        && !request.is_empty()
        && let Some(receipt) = receipts.find(|it| Some(it.id) == request.id)
    {
        let bytes: usize = results
            .iter()
            .flatten()
            .map(UpdateOutcome::payload_bytes)
            .sum();
        if bytes > REPLIES_BYTES_MAX {
            request.fail(UpdateError::Declined);
            return None;
        }
        receipt.replies = Some(wire::encode_replies(results.clone()));
    }
    Some(())
}
