//! Finds out which part of the write-ahead log a reply depends on, and waits until that part is synced.

use std::{future::poll_fn, pin::Pin, task::Poll};

use super::RequestGuard;
use crate::{
    coordinator::{CommandResult, RequestError, Unavailable},
    telemetry::{Api, Op},
    update::NotUpdated,
    wal::{LogEpoch, Wal},
    workers::yield_to_ready_tasks,
};

/// Runs a request. Also returns the appended bytes of the log on which its reply depends.
///
/// A Set stores this node's copy before it waits for the other owners. The items that other requests append during that
/// last wait do not concern it, which usually saves it a write or a sync. Other requests depend on all items so far.
#[inline]
pub(super) fn run<'a, T>(
    wal: &'a Wal,
    op: Op,
    mut work: impl Future<Output = T> + Unpin + 'a,
) -> impl Future<Output = (T, u64)> + 'a {
    let mut before_wait = None;
    poll_fn(move |context| {
        let before = wal.appended();
        let polled = Pin::new(&mut work).poll(context);
        let after = wal.appended();
        let Poll::Ready(outcome) = polled else {
            before_wait = Some(after);
            return Poll::Pending;
        };
        let earlier = before_wait.filter(|_| op == Op::Set && before == after);
        Poll::Ready((outcome, earlier.unwrap_or(after)))
    })
}

impl RequestGuard {
    /// Writes all that has been appended. The other requests of this thread append first, so that they share one write.
    pub(super) async fn write_log(&self) {
        yield_to_ready_tasks().await;
        self.wal.write(()).into_inner();
    }

    /// Fails if the result of a request that began in `epoch` may rely on a change that this node could not log. Call this
    /// after the write.
    #[inline]
    pub(super) fn check_logged(
        &self,
        op: Op,
        epoch: LogEpoch,
        done: &CommandResult,
    ) -> Result<(), RequestError> {
        match self.wal.has_failed_since(epoch) {
            true if op.is_write() => Err(RequestError::Unknown {
                stored: 0,
                needed: 1,
            }),
            true if done.version.is_some_and(|it| self.wal.lacks(it)) => {
                Err(RequestError::NoQuorum {
                    answered: 0,
                    needed: 1,
                })
            }
            _ => Ok(()),
        }
    }

    /// Applies [`Self::check_logged`] to the results of a batch.
    #[inline]
    pub(super) fn check_all_logged<'a>(
        &self,
        op: Op,
        epoch: LogEpoch,
        results: impl Iterator<Item = &'a mut Result<CommandResult, RequestError>>,
    ) {
        if self.wal.has_failed_since(epoch) {
            for result in results {
                if let Ok(Err(error)) = result.as_ref().map(|it| self.check_logged(op, epoch, it)) {
                    *result = Err(error);
                }
            }
        }
    }

    /// Names the cause if a write has found no quorum while logs fail. The coordinator may have learnt of them only from the
    /// refusals.
    pub(super) fn name_failed_logs(&self, op: Op, error: &mut RequestError) {
        if op.is_write()
            && matches!(
                error,
                RequestError::Unavailable(Unavailable::NoQuorum { .. })
            )
            && self.coordinator.has_failed_logs()
        {
            *error = Unavailable::from(NotUpdated::LogFailed).into();
        }
    }

    /// If syncs are late or the log is near its limit, waits for the disk. Fails after the request timeout.
    /// With `sync: batch`, returns at once.
    pub(crate) async fn await_late_disk(&self) -> Result<(), RequestError> {
        if !self.wal.is_behind() || self.wal.syncs_before_reads() {
            return Ok(());
        }
        tokio::select! {
            biased;
            _ = self.wal.try_sync() => Ok(()),
            () = self.clock.sleep(self.limits.request_timeout) => Err(RequestError::ReadTimeout {
                answered: 0,
                needed: 1,
            }),
        }
    }

    /// Waits until `needed` appended bytes are synced, if the reply to this operation requires it. Fails after the request
    /// timeout, or for a Redis write after the longest one. Also returns if the log fails, which [`Self::check_logged`] reports.
    pub(super) async fn await_disk(
        &self,
        api: Api,
        op: Op,
        needed: u64,
    ) -> Result<(), RequestError> {
        let patience = match api == Api::Resp && op.is_write() {
            true => self.limits.max_request_timeout,
            false => self.limits.request_timeout,
        };
        let timeout = match op.is_write() {
            true => RequestError::WriteTimeout {
                stored: 0,
                needed: 1,
            },
            false if self.wal.syncs_before_reads() => RequestError::ReadTimeout {
                answered: 0,
                needed: 1,
            },
            false => return Ok(()),
        };
        tokio::select! {
            biased;
            _ = self.wal.sync_to(needed) => Ok(()),
            () = async { self.clock.sleep(patience).await } => Err(timeout),
        }
    }
}
