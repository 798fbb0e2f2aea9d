//! Plain writes to which `once` does not apply. If an owner holds a newer version, the write is repeated with a version
//! above it.

use std::{sync::Arc, time::Duration};

use crate::{
    coordinator::{
        context::{RequestAttempt, recorder::Recorder},
        explanation::Event,
        placement::Placement,
        quorum::{OnNewer, QuorumRequirement, WriteOutcome},
        request::{CommandResult, RequestError, RequestOptions, Unavailable},
        write::{WriteCoordinator, unacknowledged, written},
    },
    key::Key,
    operation::Substitute,
    store::{Body, Record},
    update::NotUpdated,
    version::Version,
};

/// Maximum number of *restamps*: retries of a write with a higher version because an owner had a newer one. After that,
/// the write is executed as an atomic update (see `update::queue`).
const RESTAMPS_MAX: u32 = 4;

impl WriteCoordinator {
    /// Stores a value with its time to live, or a tombstone, and restamps it if an owner has a newer version. This is only
    /// for writes to which `once` does not apply. They can take effect twice, unless [`Self::is_at_most_once`].
    pub(super) async fn mutate(
        &self,
        key: &Key,
        mut record: Record,
        ttl: Option<Duration>,
        mut options: RequestOptions,
        recorder: &Recorder<'_>,
    ) -> Result<CommandResult, RequestError> {
        let (mut attempts, mut restamps, mut waits) = (0, 0, 0);
        let (mut may_be_applied, mut found, mut substitute) = (false, false, None);
        loop {
            attempts += 1;
            recorder.attempt();
            // An attempt with a large value can outlast the deadline in `options`.
            let extended = options.for_transfer(record.payload_bytes());
            let (placement, requirement) = match self.prepare(key, extended, recorder).await {
                Ok(prepared) => prepared,
                Err(unavailable) => return Err(not_attempted(unavailable, may_be_applied, 1)),
            };
            let attempt = RequestAttempt {
                substitute: substitute.as_ref(),
                ..RequestAttempt::new(&placement, key, options, recorder)
            };
            let on_newer = self.restamping(&placement, options);
            let written = self
                .context
                .attempt_write(attempt, requirement, on_newer, &record);
            let result = match written.await {
                Ok(result) => result,
                Err(unavailable) => {
                    return Err(not_attempted(
                        unavailable,
                        may_be_applied,
                        requirement.required,
                    ));
                }
            };
            let stored = result.stored;
            found |= result.replaced;
            may_be_applied |= result.may_be_applied;
            match result.outcome {
                Some(WriteOutcome::Acknowledged) => {
                    return Ok(CommandResult {
                        found,
                        ..result.done(record.version)
                    });
                }
                Some(WriteOutcome::Superseded { .. })
                    if may_be_applied && self.is_at_most_once(options) =>
                {
                    return Err(unacknowledged(may_be_applied, stored, requirement));
                }
                Some(WriteOutcome::Superseded { by }) => {
                    restamps += 1;
                    self.updates.note_contended(key);
                    if restamps % (RESTAMPS_MAX + 1) == 0 {
                        // Boxed because it is rare: it would enlarge the future of every write.
                        let body = record.body.clone();
                        let written =
                            Box::pin(self.write_contended(key, body, ttl, options, recorder));
                        match written.await {
                            Ok(Some(done)) => {
                                let found = found || done.found;
                                return Ok(CommandResult { found, ..done });
                            }
                            Ok(None) => may_be_applied = true,
                            Err(error @ RequestError::Unavailable(Unavailable::OutOfMemory))
                                if !may_be_applied =>
                            {
                                return Err(error);
                            }
                            Err(RequestError::Unavailable(_)) => {
                                return Err(unacknowledged(may_be_applied, stored, requirement));
                            }
                            Err(error) => return Err(error),
                        }
                    }
                    recorder.note(Event::Restamped);
                    let above = self.context.version_above(by);
                    let above =
                        above.ok_or_else(|| unacknowledged(may_be_applied, stored, requirement))?;
                    substitute = self.restamp(attempt, &mut record, above);
                }
                // Boxed because it is rare: it would enlarge the future of every write.
                Some(WriteOutcome::Reconfigured)
                    if Box::pin(self.context.await_reconfiguration(
                        &placement,
                        attempts,
                        options.for_transfer(record.payload_bytes()),
                        recorder,
                    ))
                    .await => {}
                Some(WriteOutcome::Hopeless) if result.is_leased => {
                    if !Box::pin(self.context.await_transaction(&mut waits, &mut options)).await {
                        return Err(not_attempted(
                            NotUpdated::Late.into(),
                            may_be_applied,
                            requirement.required,
                        ));
                    }
                }
                Some(WriteOutcome::Open) | None => {
                    let needed = requirement.required;
                    return Err(RequestError::WriteTimeout { stored, needed });
                }
                Some(WriteOutcome::Hopeless)
                    if result.is_out_of_memory && record.body == Body::Tombstone =>
                {
                    if Box::pin(self.context.await_tombstone_room(options.deadline)).await {
                        record.version = self.context.next_version();
                    } else if may_be_applied {
                        return Err(unacknowledged(may_be_applied, stored, requirement));
                    } else {
                        return Err(Unavailable::Update(NotUpdated::TombstonesFull).into());
                    }
                }
                Some(WriteOutcome::Hopeless) if result.is_rejected() && !may_be_applied => {
                    return Err(Unavailable::OutOfMemory.into());
                }
                Some(WriteOutcome::Reconfigured | WriteOutcome::Hopeless) => {
                    return Err(unacknowledged(may_be_applied, stored, requirement));
                }
            }
        }
    }

    /// The kind of the attempts of [`Self::mutate`].
    pub(super) fn restamping(&self, placement: &Placement, options: RequestOptions) -> OnNewer {
        match placement.owner_count() == 1 && self.is_at_most_once(options) {
            true => OnNewer::RestampUnstored,
            false => OnNewer::Restamp,
        }
    }

    /// Stores a value or a tombstone through the queue of the key's updates, after other writes of the key have
    /// preempted this one repeatedly. `None` means that the outcome is unknown and the deadline has not passed. The
    /// caller may then repeat the write with a new version.
    async fn write_contended(
        &self,
        key: &Key,
        body: Body,
        ttl: Option<Duration>,
        options: RequestOptions,
        recorder: &Recorder<'_>,
    ) -> Result<Option<CommandResult>, RequestError> {
        match self
            .updates
            .write_queued(key, body, ttl, None, options, recorder)
            .await
        {
            Ok(outcome) => Ok(Some(written(&outcome))),
            Err(RequestError::Unknown { .. })
                if self.context.clock.monotonic() < options.deadline
                    && !self.is_at_most_once(options) =>
            {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    async fn prepare(
        &self,
        key: &Key,
        options: RequestOptions,
        recorder: &Recorder<'_>,
    ) -> Result<(Placement, QuorumRequirement), Unavailable> {
        let placement = self.context.placement(key)?;
        let requirement = self.write_requirement(&placement, options);
        recorder.planned(&placement, requirement);
        self.context
            .check_reachable(&placement, requirement, options)
            .await?;
        Ok((placement, requirement))
    }

    /// Gives a record a higher version. For a large tree, returns an empty patch, so that owners which have fetched the
    /// tree need not fetch it again.
    fn restamp(
        &self,
        attempt: RequestAttempt<'_>,
        record: &mut Record,
        version: Version,
    ) -> Option<Arc<Substitute>> {
        let base = self
            .context
            .staging
            .large_tree(record)
            .map(|_| record.clone());
        record.version = version;
        self.context.patch(attempt, &base?, record)
    }
}

/// The error for an attempt that could not be sent. If an earlier attempt may have been applied, the outcome is
/// unknown.
fn not_attempted(unavailable: Unavailable, may_be_applied: bool, needed: u8) -> RequestError {
    if may_be_applied {
        RequestError::Unknown { stored: 0, needed }
    } else {
        unavailable.into()
    }
}
