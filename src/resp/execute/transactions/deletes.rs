//! Commits a script that only deletes, and that deletes more keys than a transaction can have. Each key is deleted by
//! itself, so the script completes however often other clients write these keys.

use std::time::Duration;

use futures_util::future::join_all;

use crate::{
    coordinator::{
        Command, Request, RequestError, RequestOptions, Ttl,
        transaction::{Dependency, Rewritten, TransactionKey},
    },
    frontend::ApiError,
    resp::execute::requests::Requests,
    telemetry::Op,
    update::{Change, Condition},
    workers::yield_to_ready_tasks,
};

const CONCURRENT_DELETES: usize = 256;
/// How often a failed delete is repeated, and the pause before that.
const REPEATS_MAX: usize = 5;
const REPEAT_PAUSE: Duration = Duration::from_millis(100);

/// `changes` has one item for each changed key, which is true if the key is deleted.
pub(super) fn needs_parts(mut changes: impl Iterator<Item = bool>, keys_max: usize) -> bool {
    let deletes = changes.try_fold(0, |count, is_delete| is_delete.then_some(count + 1));
    deletes.is_some_and(|count| count > keys_max)
}

impl Requests {
    /// Returns the deleted keys.
    pub(super) async fn delete_in_parts(
        &self,
        mut keys: Vec<TransactionKey>,
    ) -> Result<Vec<Rewritten>, ApiError> {
        keys.retain(|it| it.change.is_some());
        let mut deleted = Vec::new();
        for some in keys.chunks(CONCURRENT_DELETES) {
            for result in join_all(some.iter().map(|it| self.delete_as_read(it))).await {
                let unknown = |_| {
                    ApiError::from(RequestError::Unknown {
                        stored: 0,
                        needed: 1,
                    })
                };
                deleted.extend(result.map_err(unknown)?);
            }
            yield_to_ready_tasks().await;
        }
        Ok(deleted)
    }

    /// If the script has read the value of the key, a newer value stays, because the script has not judged it.
    async fn delete_as_read(&self, read: &TransactionKey) -> Result<Option<Rewritten>, ApiError> {
        let (guard, before) = (&self.route.guard, read.observed.version);
        let command = match before
            .filter(|_| read.dependency == Dependency::Version && read.observed.has_value)
        {
            Some(version) => Command::Update {
                what: Box::new((Condition::Version(version), Change::Remove)),
                ttl: Ttl::Keep(None),
            },
            None => Command::Delete,
        };
        let mut repeats = 0;
        loop {
            let renewed = self.with_new_deadline();
            let request = Request {
                key: read.key.clone(),
                command: command.clone(),
                options: RequestOptions {
                    awaits_outcome: true,
                    ..RequestOptions::quorum(renewed.arrived, renewed.deadline(Op::Update)?)
                },
                trace: None,
            };
            match guard.coordinator.execute(request).await.result {
                Ok(done) => {
                    return Ok(done.version.map(|after| Rewritten {
                        key: read.key.clone(),
                        before,
                        after,
                    }));
                }
                Err(error) if repeats == REPEATS_MAX || !may_repeat(&command, &error) => {
                    return Err(error.into());
                }
                Err(_) => guard.clock.sleep(REPEAT_PAUSE).await,
            }
            repeats += 1;
        }
    }
}

/// A plain Delete of a contended key is forwarded to an owner. Without an answer, this owner may still execute it after the
/// script has replied, and so remove a later write. The delete of one version removes no other.
const fn may_repeat(command: &Command, error: &RequestError) -> bool {
    let may_be_queued = matches!(
        error,
        RequestError::Unanswered | RequestError::WriteTimeout { .. }
    );
    !(may_be_queued && matches!(command, Command::Delete))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_more_deletes_than_the_limit_without_another_change_need_parts() {
        let changes = [&[true; 2][..], &[true; 3], &[true, true, true, false]];
        let results = changes.map(|it| needs_parts(it.iter().copied(), 2));
        assert_eq!(results, [false, true, false]);
    }

    #[test]
    fn a_plain_delete_is_not_repeated_while_an_owner_may_still_execute_it() {
        let (stored, needed) = (0, 1);
        let errors = [
            RequestError::Unanswered,
            RequestError::WriteTimeout { stored, needed },
            RequestError::Unknown { stored, needed },
        ];
        let repeats = errors.map(|error| may_repeat(&Command::Delete, &error));
        assert_eq!(repeats, [false, false, true]);
    }
}
