//! Sets and Deletes that take effect once. `docs/internals/writes.md` has the rules.
//!
//! Owners store only *valid* versions. A full owner proposes its version, and the first peer that accepts it proves that it
//! is valid. Any other node reads the versions first. A write that an owner may have stored never gets another version. If
//! too few owners confirm it, it continues as an update.

mod progress;

use std::time::Duration;

use crate::{
    coordinator::{
        context::{RequestAttempt, recorder::Recorder},
        explanation::Event,
        placement::Placement,
        quorum::OnNewer,
        read::QuorumResult,
        request::{CommandResult, Consistency, RequestError, RequestOptions, Unavailable},
        write::{WriteCoordinator, written},
    },
    key::Key,
    operation::Origin,
    store::{Body, Record},
    update::NotUpdated,
};

pub(in crate::coordinator) use self::progress::{Progress, Step};

/// A Set or Delete between two of its attempts.
pub(super) struct PlainWrite {
    pub(in crate::coordinator) record: Record,
    pub(in crate::coordinator) ttl: Option<Duration>,
    /// The owners of the last attempt.
    pub(in crate::coordinator) placement: Placement,
    pub(super) progress: Progress,
}

impl WriteCoordinator {
    /// Stores a value with its time to live, or a tombstone. If the future is dropped, the write may still be applied.
    pub(in crate::coordinator) async fn write(
        &self,
        key: &Key,
        body: Body,
        ttl: Option<Duration>,
        mut options: RequestOptions,
        recorder: &Recorder<'_>,
    ) -> Result<CommandResult, RequestError> {
        self.context.check_logs(key, options)?;
        let bytes = match &body {
            Body::Value(value) => value.size(),
            Body::Tombstone => 0,
        };
        let _permit = match self.context.try_admit_bytes(bytes) {
            Ok(permit) => permit,
            Err(_) => Box::pin(self.context.await_links_for(bytes, &mut options)).await?,
        };
        if !self.writes_once(options) {
            if self.context.fences.holds_up(key) && self.is_at_most_once(options) {
                let queued = self
                    .updates
                    .write_queued(key, body, ttl, None, options, recorder);
                return Ok(written(&Box::pin(queued).await?));
            }
            let record = self
                .context
                .new_record(body, ttl, self.context.clock.wall_millis());
            let result = self.mutate(key, record, ttl, options, recorder).await;
            return result.inspect_err(|error| self.fence_after(key, error, options));
        }
        let _open = self.context.flow.confirmations.open_writes();
        let record = Record {
            version: Default::default(),
            expires_at: None,
            body,
        };
        let (placement, progress) = (self.context.placement(key)?, Progress::default());
        let mut write = PlainWrite {
            record,
            ttl,
            placement,
            progress,
        };
        match self.attempt_plain(key, &mut write, options, recorder).await {
            Ok(Step::Done) => Ok(write.progress.result(write.record.version)),
            // Boxed because it is rare: it would enlarge the future of every write.
            step => Box::pin(self.finish_plain(key, &mut write, step, options, recorder)).await,
        }
    }

    /// Whether plain writes with these options follow the rules of this module. An only owner cannot both refuse and store a
    /// write, so it may restamp it.
    pub(super) fn writes_once(&self, options: RequestOptions) -> bool {
        self.context.policy.replication_factor > 1
            && !self.context.map.snapshot.is_single_owner_of_all()
            && self.is_at_most_once(options)
    }

    /// Whether a plain write must join the queue of its key's updates.
    #[inline]
    pub(super) fn must_queue(&self, key: &Key, options: RequestOptions) -> bool {
        self.updates.is_busy(key, options.arrived) || self.context.fences.holds_up(key)
    }

    /// Sends the write to the owners once. Stamps it first, unless it has a valid version.
    async fn attempt_plain(
        &self,
        key: &Key,
        write: &mut PlainWrite,
        options: RequestOptions,
        recorder: &Recorder<'_>,
    ) -> Result<Step, RequestError> {
        let PlainWrite {
            record,
            ttl,
            placement,
            progress,
        } = write;
        let requirement = self.write_requirement(placement, options);
        recorder.attempt();
        recorder.planned(placement, requirement);
        self.context
            .check_reachable(placement, requirement, options)
            .await?;
        let attempt = RequestAttempt::new(placement, key, options, recorder);
        let mut on_newer = OnNewer::Confirm(Origin::Valid);
        if !progress.is_valid() {
            if self.must_queue(key, options) {
                return Ok(Step::Queue);
            }
            if self.context.staging.large_tree(record).is_none()
                && self
                    .context
                    .may_propose(&self.context.map.snapshot.load(), placement)
            {
                on_newer = OnNewer::Propose;
            } else if let Some(step) = Box::pin(self.read_versions(attempt)).await? {
                return Ok(step);
            }
            record.version = self.context.next_version();
            record.expires_at = ttl.map(|ttl| record.version.expiry(ttl));
        }
        let result = self
            .context
            .attempt_write(attempt, requirement, on_newer, record)
            .await?;
        progress.after(&result, requirement, record.body == Body::Tombstone)
    }

    /// Advances the clock past the versions of a read quorum. Returns the next step if that is not possible now.
    async fn read_versions(
        &self,
        attempt: RequestAttempt<'_>,
    ) -> Result<Option<Step>, Unavailable> {
        let options = RequestOptions {
            consistency: Consistency::Quorum,
            ..attempt.options
        };
        let requirement =
            self.context
                .requirement(attempt.placement, options, self.context.policy.read_quorum);
        match self.reads.query_versions(attempt, requirement).await {
            Ok(QuorumResult::Answered(replies)) => {
                let above = self
                    .context
                    .version_above(replies.newest.version().unwrap_or_default());
                above.map(|_| None).ok_or(NotUpdated::Late.into())
            }
            Ok(QuorumResult::Reconfigured) => Ok(Some(Step::AwaitOwners)),
            Ok(QuorumResult::Leased) => Ok(Some(Step::QueueBehindTransaction)),
            Ok(QuorumResult::Unsettled) => Ok(Some(Step::Queue)),
            Err(RequestError::Unavailable(unavailable)) => Err(unavailable),
            Err(RequestError::NoQuorum { answered, needed }) => Err(Unavailable::NoQuorum {
                reachable: answered,
                owners: requirement.owners,
                needed,
            }),
            Err(_) => Err(NotUpdated::Late.into()),
        }
    }

    /// Completes a write whose first attempt has led to `step`. Fences the key if the outcome is unknown.
    pub(super) async fn finish_plain(
        &self,
        key: &Key,
        write: &mut PlainWrite,
        step: Result<Step, RequestError>,
        options: RequestOptions,
        recorder: &Recorder<'_>,
    ) -> Result<CommandResult, RequestError> {
        let result = async {
            self.continue_plain(key, write, step?, options, recorder)
                .await
        };
        let mut result = result.await;
        let since = self.context.clock.monotonic();
        while let Some(until) = self.context.outcome_deadline(options)
            && (result.as_ref()).is_err_and(|it| write.progress.may_resume(it))
            && let Some(deadline) = self.context.await_repetition(key, since, until).await
        {
            let options = RequestOptions {
                deadline,
                update_grace_millis: 0,
                ..options
            };
            result = Box::pin(self.continue_as_update(key, write, options, recorder)).await;
        }
        let result = result.map_err(|error| write.progress.error(error));
        result.inspect_err(|error| self.fence_after(key, error, options))
    }

    async fn continue_plain(
        &self,
        key: &Key,
        write: &mut PlainWrite,
        mut step: Step,
        mut options: RequestOptions,
        recorder: &Recorder<'_>,
    ) -> Result<CommandResult, RequestError> {
        let (mut attempts, mut waits) = (0, 0);
        // An attempt with a large value can outlast the deadline.
        options = options.for_transfer(write.record.payload_bytes());
        loop {
            attempts += 1;
            let has_time = match step {
                Step::Done => return Ok(write.progress.result(write.record.version)),
                Step::Queue | Step::QueueBehindTransaction => {
                    if step == Step::QueueBehindTransaction {
                        self.context
                            .await_transaction(&mut waits, &mut options)
                            .await;
                    }
                    return self.continue_as_update(key, write, options, recorder).await;
                }
                Step::Restamp(refusal) => {
                    recorder.note(Event::Restamped);
                    let above = self.context.version_above(refusal);
                    above.inspect(|it| write.record.version = *it).is_some()
                }
                Step::AwaitOwners => {
                    self.context
                        .await_reconfiguration(&write.placement, attempts, options, recorder)
                        .await
                }
                Step::AwaitTransaction => {
                    self.context
                        .await_transaction(&mut waits, &mut options)
                        .await
                }
                Step::AwaitTombstoneRoom => {
                    self.context.await_tombstone_room(options.deadline).await
                }
            };
            if !has_time {
                return Err(write
                    .progress
                    .timeout_of(step, self.write_requirement(&write.placement, options)));
            }
            write.placement = self.context.placement(key)?;
            step = self.attempt_plain(key, write, options, recorder).await?;
        }
    }

    async fn continue_as_update(
        &self,
        key: &Key,
        write: &mut PlainWrite,
        options: RequestOptions,
        recorder: &Recorder<'_>,
    ) -> Result<CommandResult, RequestError> {
        let result = self.execute_as_update(key, write, options, recorder).await;
        // The update has already waited for its outcome, and a second one could apply the write again.
        write.progress.is_final = result.as_ref().is_err_and(RequestError::is_unknown);
        result
    }

    async fn execute_as_update(
        &self,
        key: &Key,
        write: &PlainWrite,
        options: RequestOptions,
        recorder: &Recorder<'_>,
    ) -> Result<CommandResult, RequestError> {
        self.updates.note_contended(key);
        self.context.metrics.writes_queued.inc();
        let (version, options) = (write.record.version, options.for_update());
        let queue = |continues| {
            self.updates.write_queued(
                key,
                write.record.body.clone(),
                write.ttl,
                continues,
                options,
                recorder,
            )
        };
        let outcome = queue(write.progress.may_be_stored().then_some(version)).await?;
        if outcome.unmet.is_none() {
            return Ok(written(&outcome));
        }
        // This write or a higher one has taken effect. The higher one may be earlier, unless this version is valid.
        if let Some(witnesses) = write.progress.witnesses()
            && !self
                .is_noted(key, version, &write.placement, witnesses, options)
                .await?
        {
            return Ok(written(&queue(None).await?));
        }
        Ok(CommandResult {
            stored: outcome.stored,
            ..write.progress.result(version)
        })
    }
}
