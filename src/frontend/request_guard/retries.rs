//! Redis commands wait for their admission instead of being shed, because few Redis clients would retry. Their connections
//! meanwhile stop reading.

use std::time::Duration;

use super::{RequestGuard, Requests};
use crate::{
    clock::Monotonic,
    coordinator::{RequestError, RequestOptions, Unavailable},
    frontend::ApiError,
    overload::{Overloaded, Permit},
    telemetry::{Api, ShedReason},
    update::NotUpdated,
};

/// Pause before a scan or flush is repeated. It exceeds the lead of a flush's version over the clock, so a repetition has a higher one.
const KEYSPACE_PAUSE: Duration = Duration::from_millis(200);

impl RequestGuard {
    /// Admits Redis commands in the order of their arrival. Also returns the time from which their deadlines count.
    ///
    /// # Errors
    /// The node is draining, or has had no places for `server.limits.max_request_timeout`.
    #[inline]
    pub(crate) async fn admit_in_order(
        &self,
        places: usize,
        arrived: Monotonic,
    ) -> Result<(Permit<'_>, Monotonic), ApiError> {
        let admitted = match self.admission.admit_in_order(places, false) {
            Ok(permit) => (permit, arrived),
            Err(overloaded) => (
                Box::pin(self.await_admission(places, arrived, overloaded)).await?,
                self.clock.monotonic(),
            ),
        };
        // See `admit` for the order.
        self.coordinator.check_admitting()?;
        Ok(admitted)
    }

    async fn await_admission(
        &self,
        places: usize,
        arrived: Monotonic,
        mut overloaded: Overloaded,
    ) -> Result<Permit<'_>, Overloaded> {
        self.metrics
            .requests_shed
            .get(ShedReason::Concurrency)
            .inc_by(places as u64);
        while self.clock.monotonic() < arrived + self.limits.max_request_timeout {
            tokio::select! {
                biased;
                () = self.admission.await_places(arrived, places) => {}
                () = self.clock.sleep(overloaded.pushback()) => {}
            }
            match self.admission.admit_in_order(places, true) {
                Ok(permit) => return Ok(permit),
                Err(again) => overloaded = again,
            }
        }
        Err(overloaded)
    }

    /// Whether a request that began at this time has had no effect, because this node was paused, its links were congested,
    /// or its peers were only slow. The node repeats such a Redis command.
    pub(crate) fn is_delayed(&self, error: &RequestError, began: Monotonic) -> bool {
        let is_late = matches!(
            error,
            RequestError::ReadTimeout { .. }
                | RequestError::Unavailable(Unavailable::Update(NotUpdated::Late))
        );
        is_late && self.coordinator.is_connected() && !self.wal.is_behind()
            || error.is_transient() && self.coordinator.has_delayed(began)
    }

    /// Executes a scan, count or flush of a client that has set no deadline. Repeats it while it [is delayed](Self::is_delayed) or
    /// its outcome is unknown, for `server.limits.max_request_timeout`. `deadline` is that of the first attempt.
    pub(crate) async fn repeat_on_keyspace<T, F: Future<Output = Result<T, RequestError>>>(
        &self,
        deadline: Monotonic,
        attempt: impl Fn(Monotonic) -> F,
    ) -> Result<T, ApiError> {
        let mut began = self.clock.monotonic();
        let timeout = (deadline.saturating_sub(began)).max(self.limits.request_timeout);
        let (until, mut unknown) = (began + self.limits.max_request_timeout, None);
        loop {
            let error = match attempt(until.min(began + timeout)).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let may_repeat = error.is_unknown()
                || unknown.is_some() && error.is_transient()
                || self.is_delayed(&error, began);
            if !may_repeat || self.clock.monotonic() + KEYSPACE_PAUSE >= until {
                return Err(unknown.unwrap_or(error).into());
            }
            unknown = unknown.or(Some(error).filter(RequestError::is_unknown));
            self.clock.sleep(KEYSPACE_PAUSE).await;
            began = self.clock.monotonic();
        }
    }

    /// Admits requests as a group. Redis commands may wait, which moves their deadline.
    pub(super) async fn admit_batch(
        &self,
        api: Api,
        places: usize,
        options: &mut RequestOptions,
    ) -> Option<Permit<'_>> {
        if api != Api::Resp || !self.admission.may_wait_for(places) {
            return self.admit(Requests::Group { places }).ok();
        }
        let (permit, began) = self.admit_in_order(places, options.arrived).await.ok()?;
        (options.arrived, options.deadline) = (
            began,
            options.deadline + began.saturating_sub(options.arrived),
        );
        Some(permit)
    }
}
