//! Reads of this node's own copies. They need no round trip, but may be outdated. The commit confirms them.

use std::sync::Arc;

use super::{
    DistributedTransaction, KeyRead, Need, Observed, Setback, TransactionKey, all_of, in_waves,
    read::is_same,
};
use crate::{
    coordinator::{
        BATCH_KEYS_MAX, CommandResult, Hit,
        context::CoordinatorContext,
        read::{ReadPlan, SettlePolicy},
        transaction::TransactionCoordinator,
    },
    key::Key,
    operation::Projection,
    store::{NotPromised, Record},
};

/// Reads this node's copies from any thread.
#[derive(Clone)]
pub struct OwnCopies(Arc<CoordinatorContext>);

impl std::fmt::Debug for OwnCopies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OwnCopies")
    }
}

impl OwnCopies {
    /// Whether this node is a full owner of the key, and has no fence for it.
    #[must_use]
    pub fn has(&self, key: &Key) -> bool {
        let snapshot = self.0.map.snapshot.load();
        snapshot.is_full(snapshot.slot(key)) && !self.0.fences.has(key)
    }

    /// Returns `None` if the key needs a quorum read.
    ///
    /// # Errors
    /// [`Setback::Leased`] if the key has an intent or a lock.
    pub fn read(&self, key: &Key, need: Need) -> Result<Option<KeyRead>, Setback> {
        let (context, now_millis) = (&self.0, self.0.now_millis());
        if context.chains.is_pending(key) {
            return Err(Setback::Leased);
        }
        let copy = match self
            .has(key)
            .then(|| context.store.own_copy(key, now_millis))
        {
            Some(Ok(copy)) => copy,
            Some(Err(NotPromised::Leased)) => return Err(Setback::Leased),
            Some(Err(_)) | None => return Ok(None),
        };
        let is_hidden = copy.record.as_ref().is_some_and(Record::is_hidden);
        let has_value = copy.record.is_some() && !is_hidden;
        context.note_request(key, context.clock.monotonic());
        if need != Need::Presence {
            context.count_lookup(&CommandResult {
                found: has_value,
                ..CommandResult::default()
            });
        }
        let hit = copy.record.as_ref().and_then(|record| {
            let expires_in = record
                .expires_at
                .map(|at| std::time::Duration::from_millis(at.saturating_sub(now_millis)));
            let stored = Hit {
                value: record.value()?.clone(),
                expires_in,
                as_of_millis: now_millis,
            };
            stored.opened()
        });
        let observed = Observed {
            version: copy.known.version(),
            has_value,
            needs_tombstone: is_hidden || copy.needs_tombstone && !context.is_single_owner(key),
            mark_millis: copy.mark_millis(),
            copy: Some(Box::new(copy)),
            ..Observed::default()
        };
        Ok(Some((observed, hit)))
    }
}

impl TransactionCoordinator {
    /// `None` while this node stores no writes because of its log.
    #[must_use]
    pub fn own_copies(&self) -> Option<OwnCopies> {
        let is_writable = self.context.wal.check_writable().is_ok();
        is_writable.then(|| OwnCopies(Arc::clone(&self.context)))
    }
}

impl DistributedTransaction<'_> {
    /// Confirms the own copies among keys that the caller does not commit together.
    ///
    /// # Errors
    /// [`Setback`]
    pub async fn confirm(&self, keys: &[TransactionKey]) -> Result<(), Setback> {
        self.confirm_each(keys.iter().map(|it| (&it.key, &it.observed)))
            .await
    }

    /// Checks by quorum reads that the keys among `read` whose own copies were read have these versions, and are not locked.
    pub(super) async fn confirm_copies(&self, read: &[(Key, Observed)]) -> Result<(), Setback> {
        self.confirm_each(read.iter().map(|it| (&it.0, &it.1)))
            .await
    }

    async fn confirm_each<'k>(
        &self,
        read: impl Iterator<Item = (&'k Key, &'k Observed)>,
    ) -> Result<(), Setback> {
        let copies = Vec::from_iter(read.filter(|it| it.1.copy.is_some()));
        let batches = Vec::from_iter(copies.chunks(BATCH_KEYS_MAX));
        let bytes = |_: &usize| super::WAVE_BYTES_MAX / BATCH_KEYS_MAX;
        all_of(
            in_waves(0..batches.len(), bytes, |index| {
                self.confirm_batch(batches[index])
            })
            .await,
        )
        .map(drop)
    }

    async fn confirm_batch(&self, batch: &[(&Key, &Observed)]) -> Result<(), Setback> {
        let keys = Vec::from_iter(batch.iter().map(|it| it.0.clone()));
        let results = self
            .coordinator
            .reads
            .read_together(&keys, Projection::Version, self.round_options())
            .await;
        for ((key, read), result) in batch.iter().copied().zip(results) {
            let plan = ReadPlan {
                settling: SettlePolicy::Never,
                ..ReadPlan::of(Projection::Version)
            };
            let done = match result {
                Some(result) => result.map_err(Setback::Failed)?,
                None => Box::pin(self.quorum_read(key, plan)).await?,
            };
            // A quorum may have answered without this node. Its newer record is then not known to be on a quorum.
            if done.version != read.version
                || !is_same((read.version, read.has_value), (done.version, done.found))
                || done.needs_tombstone && !read.needs_tombstone
                || done.mark_millis > read.mark_millis && !read.has_value
            {
                return Err(Setback::Conflict);
            }
        }
        Ok(())
    }
}
