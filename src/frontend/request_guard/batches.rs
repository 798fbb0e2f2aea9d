//! Batches of reads, Sets and updates. The requests of a batch share one admission permit, one deadline and one measurement of
//! their duration. The metrics count each of them.

use std::pin::pin;

use futures_util::future::join_all;

use super::{Recorder, RequestGuard, logged};
use crate::{
    clock::Monotonic,
    coordinator::{BATCH_KEYS_MAX, BatchedRead, CommandResult, RequestOptions, Set},
    frontend::ApiError,
    key::Key,
    telemetry::{Api, Code, Op},
    update::{Change, Condition},
};

impl RequestGuard {
    /// Executes `Op::Get` or `Op::Exists` for keys in concurrent batches, and returns the results in order. The caller must
    /// execute each read without a result separately.
    pub(crate) async fn read_batches(
        &self,
        api: Api,
        op: Op,
        keys: &[Key],
        options: RequestOptions,
    ) -> Vec<BatchedRead> {
        if keys.len() <= BATCH_KEYS_MAX {
            return self.read_batch(api, op, keys, options).await;
        }
        let batches = keys
            .chunks(BATCH_KEYS_MAX)
            .map(|it| self.read_batch(api, op, it, options));
        join_all(batches).await.into_iter().flatten().collect()
    }

    /// Like [`Self::read_batches`], for at most [`BATCH_KEYS_MAX`] keys.
    ///
    /// No read has a result if the node cannot admit them as a group, or at log level debug, where each request is logged.
    pub(crate) async fn read_batch(
        &self,
        api: Api,
        op: Op,
        keys: &[Key],
        mut options: RequestOptions,
    ) -> Vec<BatchedRead> {
        let arrived = options.arrived;
        if tracing::enabled!(tracing::Level::DEBUG) {
            return vec![None; keys.len()];
        }
        let Some(_permit) = self.admit_batch(api, keys.len(), &mut options).await else {
            return vec![None; keys.len()];
        };
        let mut recorder = Recorder::begin(self, api, op, arrived, keys.len() as u64, None);
        let epoch = self.wal.epoch();
        let reads = pin!(self.coordinator.reads.read_batch(op, keys, options));
        let (mut results, needed) = logged::run(&self.wal, op, reads).await;
        if !self.wal.is_written(needed) {
            self.write_log().await;
        }
        if self.wal.is_behind()
            && let Err(timeout) = Box::pin(self.await_disk(api, op, needed)).await
        {
            results
                .iter_mut()
                .flatten()
                .for_each(|it| *it = Err(timeout.clone()));
        }
        self.check_all_logged(op, epoch, results.iter_mut().flatten());
        recorder.code = Code::Ok;
        for result in &mut results {
            match result {
                Some(Ok(_)) => {}
                Some(Err(error)) if api == Api::Resp && self.is_delayed(error, arrived) => {
                    *result = None;
                    recorder.withdraw_one();
                }
                Some(Err(error)) => {
                    recorder.fail_one(ApiError::from(error.clone()).statuses().label)
                }
                None => recorder.withdraw_one(),
            }
        }
        results
    }

    /// Whether Sets that arrived at `arrived` may be executed as a batch.
    ///
    /// False at log level debug, where each request is logged. Also false for `BATCHING_PAUSE` after a batch with
    /// failures and while the disk is behind, because a slow or failing Set would delay the results of its whole batch.
    pub(crate) fn may_batch(&self, arrived: Monotonic) -> bool {
        !tracing::enabled!(tracing::Level::DEBUG)
            && !self.wal.is_behind()
            && !self.has_events()
            && self.coordinator.writes.may_batch(arrived)
    }

    /// Executes updates of different keys for Redis clients, and returns the results in order. `None` if the node cannot admit
    /// them as a group. With `is_chain`, they become visible in their order, and the last ones may not be executed.
    pub(crate) async fn update_batch(
        &self,
        arrived: Monotonic,
        keys: &[Key],
        updates: impl Iterator<Item = (Condition, Change)>,
        is_chain: bool,
    ) -> Option<Vec<Result<CommandResult, ApiError>>> {
        if self.keyspace.is_paused(arrived) {
            Box::pin(self.keyspace.await_resume()).await;
        }
        let mut options = self.default_options(arrived).ok()?;
        let _permit = self
            .admit_batch(Api::Resp, keys.len(), &mut options)
            .await?;
        let mut recorder = Recorder::begin(
            self,
            Api::Resp,
            Op::Update,
            arrived,
            keys.len() as u64,
            None,
        );
        let epoch = self.wal.epoch();
        let updates = pin!(
            self.coordinator
                .updates
                .update_batch(keys, updates, is_chain, options)
        );
        let (mut results, needed) = logged::run(&self.wal, Op::Update, updates).await;
        if !self.wal.is_written(needed) {
            self.write_log().await;
        }
        if self.wal.is_behind()
            && let Err(timeout) = Box::pin(self.await_disk(Api::Resp, Op::Update, needed)).await
        {
            results
                .iter_mut()
                .filter(|it| it.is_ok())
                .for_each(|it| *it = Err(timeout.clone()));
        }
        self.check_all_logged(Op::Update, epoch, results.iter_mut());
        (results.len()..keys.len()).for_each(|_| recorder.withdraw_one());
        recorder.code = Code::Ok;
        let results = results.into_iter().map(|it| {
            it.map_err(ApiError::from)
                .inspect_err(|error| recorder.fail_one(error.statuses().label))
        });
        Some(results.collect())
    }

    /// Executes a batch. Returns the results in the order of `sets`. With `is_chain`, they become visible in their order, and
    /// the last ones may not be executed.
    ///
    /// `None` if the node cannot admit them as a group. The caller must then execute each Set separately.
    pub(crate) async fn set_batch(
        &self,
        api: Api,
        arrived: Monotonic,
        sets: &[Set],
        is_chain: bool,
    ) -> Option<Vec<Result<CommandResult, ApiError>>> {
        if self.keyspace.is_paused(arrived) {
            Box::pin(self.keyspace.await_resume()).await;
        }
        let mut options = self.default_options(arrived).ok()?;
        let _permit = self.admit_batch(api, sets.len(), &mut options).await?;
        let count = sets.len() as u64;
        let mut recorder = Recorder::begin(self, api, Op::Set, arrived, count, None);
        let epoch = self.wal.epoch();
        let batch = pin!(async {
            match is_chain {
                true => self.coordinator.writes.set_chain(sets, options).await,
                false => self.coordinator.writes.set_batch(sets, options).await,
            }
        });
        let (mut results, needed) = logged::run(&self.wal, Op::Set, batch).await;
        if !self.wal.is_written(needed) {
            self.write_log().await;
        }
        self.check_all_logged(Op::Set, epoch, results.iter_mut());
        (results.len()..sets.len()).for_each(|_| recorder.withdraw_one());
        recorder.code = Code::Ok;
        let results = results.into_iter().map(|result| {
            let result = result.map_err(ApiError::from);
            result.inspect_err(|error| recorder.fail_one(error.statuses().label))
        });
        Some(results.collect())
    }
}
