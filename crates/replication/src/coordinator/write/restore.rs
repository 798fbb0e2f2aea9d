//! Copies a popular value to an owner that has evicted it.

use std::time::Duration;

use crate::{
    coordinator::{
        context::recorder::Recorder,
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
    /// Stores this node's value of a key on all owners, if a read of all owners returns it. The value gets a new version,
    /// because an owner never stores an evicted version again. Returns `None` if it has not succeeded.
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
        self.updates.settle(key, options).await.ok().map(drop)
    }
}
