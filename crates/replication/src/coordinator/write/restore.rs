//! Copies a popular value to an owner that has evicted it.

use std::time::Duration;

use crate::{
    coordinator::{
        context::{RequestAttempt, recorder::Recorder},
        quorum::WriteOutcome,
        read::ReadPlan,
        request::{Consistency, Detail, RequestOptions},
        write::WriteCoordinator,
    },
    key::Key,
    operation::Projection,
    store::Lacking,
};

const TIMEOUT: Duration = Duration::from_secs(2);
/// A younger value is not restored, because its write may still be on its way to the owner.
const AGE_MIN_MILLIS: u64 = 1000;

impl WriteCoordinator {
    /// Stores this node's value of a key on all owners, if a read of all owners returns it. Like any read, this writes the
    /// value back, and settles the key if an owner rejects that. Returns `None` if it has not succeeded.
    pub async fn restore(&self, key: Key, lacking: Lacking) -> Option<()> {
        let key = &key;
        let record = self.context.store.held_value(key, None)?;
        let is_young = record.version.stamp.millis() + AGE_MIN_MILLIS > self.context.now_millis();
        if is_young && lacking == Lacking::ValueAndGhost {
            return None;
        }
        let (arrived, recorder) = (self.context.clock.monotonic(), Recorder::off(&self.context));
        let options = RequestOptions {
            consistency: Consistency::All,
            detail: Detail::WithoutAccess,
            ..RequestOptions::quorum(arrived, arrived + TIMEOUT)
                .for_transfer(record.payload_bytes())
        };
        let read = self
            .reads
            .read(key, ReadPlan::of(Projection::Version), options, &recorder)
            .await;
        read.ok()
            .filter(|it| it.found && it.version == Some(record.version))?;
        let (placement, reference) = (
            self.context.placement(key).ok()?,
            self.context.own_reference(&record),
        );
        let attempt = RequestAttempt {
            substitute: reference.as_ref(),
            ..RequestAttempt::new(&placement, key, options, &recorder)
        };
        match (self.context.write_back(attempt, &record).await?, lacking) {
            (WriteOutcome::Acknowledged, _) => Some(()),
            (WriteOutcome::Superseded { .. }, Lacking::ValueAndGhost) => {
                self.updates.settle(key, options).await.ok().map(drop)
            }
            _ => None,
        }
    }
}
