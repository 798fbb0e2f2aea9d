//! The first round of a transaction: it reads the keys, and usually leases them.

use futures_util::future::join_all;

use super::{
    DistributedTransaction, KeyRead, Locking, Need, Observed, Setback, WAVE_KEYS_MAX, all_of,
    in_waves,
    key_rounds::{Answer, Round},
};
use crate::{
    clock::Monotonic,
    coordinator::{
        BATCH_KEYS_MAX, CommandResult, RequestError, RequestOptions,
        context::recorder::Recorder,
        read::{ReadPlan, SettlePolicy, UNSETTLED},
        request::PROMPT_RECORD,
        transaction::TransactionCoordinator,
    },
    key::Key,
    operation::Projection,
    value::FLAT_BYTES_MAX,
    version::Version,
};

/// What the read of a value counts towards the bytes of a wave.
const READ_BYTES: usize = FLAT_BYTES_MAX / 16;

impl TransactionCoordinator {
    /// Whether keys still have the newest versions and the presence of values that quorum reads have found.
    pub async fn are_unchanged(
        &self,
        keys: &[Key],
        states: &[(Option<Version>, bool)],
        deadline: Monotonic,
    ) -> bool {
        let options = RequestOptions::quorum(self.context.clock.monotonic(), deadline);
        let batches = keys
            .chunks(BATCH_KEYS_MAX)
            .map(|it| self.reads.read_together(it, Projection::Version, options));
        let results = join_all(batches).await.into_iter().flatten();
        let mut singles = Vec::new();
        for ((key, state), result) in keys.iter().zip(states).zip(results) {
            match result {
                Some(Ok(done)) if is_same(*state, (done.version, done.found)) => {}
                Some(_) => return false,
                None => singles.push(self.is_unchanged(key, *state, options)),
            }
        }
        !join_all(singles).await.contains(&false)
    }

    async fn is_unchanged(
        &self,
        key: &Key,
        (version, has_value): (Option<Version>, bool),
        options: RequestOptions,
    ) -> bool {
        let plan = ReadPlan {
            settling: SettlePolicy::Never,
            ..ReadPlan::of(Projection::Version)
        };
        let read = self
            .reads
            .read(key, plan, options, &Recorder::off(&self.context))
            .await;
        read.is_ok_and(|done| is_same((version, has_value), (done.version, done.found)))
    }
}

/// Whether a key has not changed between two reads, each with the newest version and whether there was a value. A value
/// that has expired or was evicted counts as unchanged.
pub(super) fn is_same(first: (Option<Version>, bool), second: (Option<Version>, bool)) -> bool {
    match (first.1, second.1) {
        (true, _) => second.0 == first.0,
        (false, has_value) => !has_value && second.0 <= first.0,
    }
}

impl DistributedTransaction<'_> {
    /// Reads keys, and returns the results in the same order.
    ///
    /// # Errors
    /// [`Setback`]
    pub async fn read(&mut self, keys: &[(Key, Need, Locking)]) -> Result<Vec<KeyRead>, Setback> {
        self.enter("transaction.read");
        for (key, _, locking) in keys {
            if *locking != Locking::None && self.coordinator.context.fences.has(key) {
                let fence = self
                    .coordinator
                    .updates
                    .complete_fence(key, self.round_options());
                Box::pin(fence).await.map_err(Setback::Failed)?;
            }
        }
        let locked = keys.iter().filter(|it| it.2 != Locking::None);
        self.leased.extend(locked.map(|it| it.0.clone()));
        let bytes = |index: &usize| READ_BYTES * usize::from(keys[*index].1 != Need::Presence);
        self.coordinator
            .context
            .prefetch(keys.iter().take(WAVE_KEYS_MAX).map(|it| &it.0));
        let this = &*self;
        all_of(in_waves(0..keys.len(), bytes, |index| this.read_key(&keys[index])).await)
    }

    async fn read_key(
        &self,
        (key, need, locking): &(Key, Need, Locking),
    ) -> Result<KeyRead, Setback> {
        let coordinator = self.coordinator;
        coordinator
            .context
            .note_request(key, self.round_options().deadline);
        let read = match locking {
            Locking::None => Box::pin(self.read_unleased(key, *need)).await?,
            // A local commit needs no promise.
            Locking::Promise if !coordinator.context.is_single_owner(key) => {
                self.read_leased(key, *need, Round::Lock).await?
            }
            Locking::Lease | Locking::Promise => self.read_leased(key, *need, Round::Lease).await?,
        };
        if *need != Need::Presence {
            coordinator.context.count_lookup(&CommandResult {
                found: read.0.has_value,
                ..CommandResult::default()
            });
        }
        Ok(read)
    }

    async fn read_unleased(&self, key: &Key, need: Need) -> Result<KeyRead, Setback> {
        let plan = ReadPlan::of(match need {
            Need::Presence => Projection::Version,
            Need::SmallValue | Need::Value => PROMPT_RECORD,
        });
        let done = self.quorum_read(key, plan).await?;
        let observed = Observed {
            version: done.version,
            has_value: done.found,
            needs_tombstone: done.needs_tombstone,
            mark_millis: done.mark_millis,
            is_on_quorum: true,
            ..Observed::default()
        };
        Ok((observed, done.hit))
    }

    pub(super) async fn quorum_read(
        &self,
        key: &Key,
        plan: ReadPlan<'_>,
    ) -> Result<CommandResult, Setback> {
        let options = RequestOptions {
            degrade: self.options.degrade,
            ..self.round_options()
        };
        let recorder = self.round_recorder();
        match self
            .coordinator
            .reads
            .read(key, plan, options, &recorder)
            .await
        {
            Ok(done) => Ok(done),
            Err(error) if error == UNSETTLED => Err(Setback::Conflict),
            // Settling has failed, which changes no value.
            Err(
                RequestError::Unknown { stored, needed }
                | RequestError::WriteTimeout { stored, needed },
            ) => Err(Setback::Failed(RequestError::ReadTimeout {
                answered: stored,
                needed,
            })),
            Err(RequestError::Unanswered) => Err(Setback::Failed(RequestError::ReadTimeout {
                answered: 0,
                needed: 1,
            })),
            Err(error) => Err(Setback::Failed(error)),
        }
    }

    async fn read_leased(&self, key: &Key, need: Need, round: Round) -> Result<KeyRead, Setback> {
        let wanted = match (need, round) {
            (Need::Presence, Round::Lease) => Projection::Version,
            _ => PROMPT_RECORD,
        };
        let mut answer = self.ask(key, round, wanted).await?;
        self.fetch_for(key, need, &mut answer).await?;
        if answer.is_intent() {
            // The lease of its transaction has expired.
            self.settle(key).await?;
            answer = Box::pin(self.ask(key, round, wanted)).await?;
            self.fetch_for(key, need, &mut answer).await?;
            if answer.is_intent() {
                return Err(Setback::Conflict);
            }
        }
        let record = answer.record().filter(|_| need != Need::Presence);
        let hit = record.and_then(|it| {
            self.coordinator
                .context
                .hit(it.clone(), self.coordinator.context.clock.wall_millis())?
                .opened()
        });
        let observed = Observed {
            version: answer.newest.version(),
            has_value: answer.has_value() && (hit.is_some() || record.is_none()),
            needs_tombstone: answer.needs_tombstone,
            mark_millis: answer.mark_millis,
            is_on_quorum: answer.is_on_quorum,
            is_leased: true,
            record: record
                .filter(|_| round == Round::Lease)
                .cloned()
                .map(Box::new),
            promise: (round == Round::Lock).then(|| Box::new(answer)),
            copy: None,
        };
        Ok((observed, hit))
    }

    async fn fetch_for(&self, key: &Key, need: Need, answer: &mut Answer) -> Result<(), Setback> {
        match need {
            Need::Presence => Ok(()),
            _ if answer.is_intent() => Ok(()),
            Need::SmallValue if answer.outline().is_some() => Ok(()),
            Need::SmallValue | Need::Value => self.fetch(key, answer).await,
        }
    }

    /// Checks that a key which the transaction does not change is still as it was read, and ends its lease. This never
    /// waits for an intent, because the transaction of that intent may be waiting for this one.
    pub(super) async fn validate_read(&self, key: &Key, read: &Observed) -> Result<(), Setback> {
        let check = |version, has_value| match is_same(
            (read.version, read.has_value),
            (version, has_value),
        ) {
            true => Ok(()),
            false => Err(Setback::Conflict),
        };
        if read.is_leased {
            let answer = self.ask(key, Round::Release, Projection::Version).await?;
            check(answer.newest.version(), answer.has_value())?;
            if read.is_on_quorum || answer.is_on_quorum && answer.newest.version() == read.version {
                return Ok(());
            }
        }
        let plan = ReadPlan {
            settling: SettlePolicy::Never,
            ..ReadPlan::of(Projection::Version)
        };
        match Box::pin(self.quorum_read(key, plan)).await {
            Ok(done) => check(done.version, done.found),
            // Owners refuse the write-back because of an abandoned promise. The next attempt would find the same.
            Err(Setback::Conflict) if read.is_leased => {
                self.settle(key).await.and(Err(Setback::Conflict))
            }
            Err(setback) => Err(setback),
        }
    }
}
