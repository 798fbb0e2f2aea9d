//! Redis commands wait for their admission instead of being shed, because few Redis clients would retry. Their connections
//! meanwhile stop reading.

use super::{RequestGuard, Requests};
use crate::{
    clock::Monotonic,
    coordinator::{RequestError, RequestOptions, Unavailable},
    frontend::ApiError,
    overload::{Overloaded, Permit},
    telemetry::{Api, ShedReason},
    update::NotUpdated,
};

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
