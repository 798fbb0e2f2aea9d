//! The waits of a write: for the links before it is sent, and for its outcome afterwards.
//!
//! A request's deadline limits the attempts that have had no effect. If the client has set no deadline, a write that may be
//! stored is repeated until its *outcome deadline*, which is `server.limits.max_request_timeout` after its arrival.

use std::time::Duration;

use crate::{
    clock::Monotonic,
    coordinator::{
        context::CoordinatorContext,
        exchange::{in_flight::ExchangeHandle, pending::WakeReason},
        request::{Consistency, RequestOptions, Unavailable},
    },
    key::Key,
    transport::flow::{LARGE_WRITE_BYTES, LinkPermit},
};

/// How long a write waits for replies after its deadline, before it is repeated. A silent link closes within this time.
const LATE_REPLIES_WAIT: Duration = Duration::from_secs(3);
/// The pause before a repetition is the time since the first failure divided by `PAUSE_DIVISOR`, within these limits.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);
const PAUSE_DIVISOR: u32 = 8;
/// A repetition may take as long as all earlier ones, and at least this time.
const REPETITION_TIME_MIN: Duration = Duration::from_secs(2);

impl CoordinatorContext {
    /// The longest time for which a write waits for its outcome.
    pub(in crate::coordinator) fn outcome_timeout(&self) -> Duration {
        Duration::from_millis(self.flow.confirmations.retention.timeout_millis())
    }

    /// `None` if the request ends at its deadline.
    #[inline]
    pub(in crate::coordinator) fn outcome_deadline(
        &self,
        options: RequestOptions,
    ) -> Option<Monotonic> {
        (options.awaits_outcome
            && options.consistency == Consistency::Quorum
            && options.is_strict())
        .then(|| options.arrived + self.outcome_timeout())
    }

    /// The deadline for this node's copy of a proposal that a peer has accepted.
    #[inline]
    pub(in crate::coordinator) fn own_copy_deadline(&self, options: RequestOptions) -> Monotonic {
        match options.awaits_outcome {
            true => Monotonic::MAX,
            false => options.deadline,
        }
    }

    /// Waits for the replies to a write whose deadline has passed, if it awaits its outcome. After a pause of this node, they have
    /// usually arrived already.
    pub(in crate::coordinator) async fn await_late_replies(
        &self,
        handle: &ExchangeHandle<'_>,
        options: RequestOptions,
    ) -> WakeReason {
        let Some(until) = self.outcome_deadline(options) else {
            return WakeReason::Expired;
        };
        let patience = self.clock.monotonic() + LATE_REPLIES_WAIT;
        handle.wait_until(until.min(patience)).await
    }

    /// Pauses before a write is repeated that has had an unknown outcome `since` then. Returns the deadline of the repetition, or
    /// `None` if the outcome stays unknown.
    pub(in crate::coordinator) async fn await_repetition(
        &self,
        key: &Key,
        since: Monotonic,
        until: Monotonic,
    ) -> Option<Monotonic> {
        let waited = self.clock.monotonic().saturating_sub(since);
        let pause = (waited / PAUSE_DIVISOR).clamp(PAUSE_MIN, PAUSE_MAX);
        self.clock.sleep(pause).await;
        let now = self.clock.monotonic();
        // Failed logs need an operator.
        (self.check_logs(key, RequestOptions::quorum(now, until))).ok()?;
        (now < until).then(|| until.min(now + waited.max(REPETITION_TIME_MIN)))
    }

    /// Admits a write of this size without waiting. `Err` if it needs [`Self::await_links_for`].
    #[inline]
    pub(in crate::coordinator) fn try_admit_bytes(
        &self,
        bytes: usize,
    ) -> Result<Option<LinkPermit<'_>>, Unavailable> {
        if bytes <= LARGE_WRITE_BYTES || self.map.snapshot.is_single_owner_of_all() {
            return Ok(None);
        }
        let permit = self.flow.admission.try_admit(bytes);
        permit.map(Some).ok_or(Unavailable::Overloaded)
    }

    /// Waits until the links can carry a write of this size. Unless the client has set the deadline, it moves by the wait.
    pub(in crate::coordinator) async fn await_links_for(
        &self,
        bytes: usize,
        options: &mut RequestOptions,
    ) -> Result<Option<LinkPermit<'_>>, Unavailable> {
        let began = self.clock.monotonic();
        let patience = match options.awaits_outcome {
            true => self.outcome_timeout(),
            false => options.deadline.saturating_sub(began),
        };
        let permit = tokio::select! {
            biased;
            permit = self.flow.admission.admit(bytes) => permit,
            () = self.clock.sleep(patience) => return Err(Unavailable::Overloaded),
        };
        if options.awaits_outcome {
            let waited = self.clock.monotonic().saturating_sub(began);
            (options.arrived, options.deadline) =
                (options.arrived + waited, options.deadline + waited);
        }
        Ok(Some(permit))
    }
}
