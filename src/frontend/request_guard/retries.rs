//! Retries of shed Redis commands. The node retries, because few Redis clients would do so by themselves.

use super::{RequestGuard, Requests};
use crate::{
    clock::Monotonic,
    coordinator::RequestOptions,
    overload::{Overloaded, Permit},
    telemetry::{Api, ShedReason},
};

impl RequestGuard {
    /// Waits until shed requests, which need `places` below the limit on requests in flight, should be retried. Returns
    /// `false` at once if their deadline is too near.
    pub(crate) async fn await_retry(
        &self,
        overloaded: Overloaded,
        places: usize,
        (arrived, deadline): (Monotonic, Monotonic),
    ) -> bool {
        if self.clock.monotonic() + overloaded.pushback() >= deadline {
            return false;
        }
        let lacks_places = matches!(overloaded, Overloaded::Concurrency { .. });
        tokio::select! {
            biased;
            () = self.admission.await_places(arrived, places), if lacks_places => {}
            () = self.clock.sleep(overloaded.pushback()) => {}
        }
        true
    }

    /// Admits requests as a group. A group of Redis commands waits for its places.
    pub(super) async fn admit_batch(
        &self,
        api: Api,
        places: usize,
        options: &RequestOptions,
    ) -> Option<Permit<'_>> {
        loop {
            if let Ok(permit) = self.admit(Requests::Group { places }) {
                return Some(permit);
            }
            if api != Api::Resp {
                return None;
            }
            let overloaded = self.admission.group_rejection(places)?;
            let shed = self.metrics.requests_shed.get(ShedReason::Concurrency);
            shed.inc_by(places as u64);
            let times = (options.arrived, options.deadline);
            if !Box::pin(self.await_retry(overloaded, places, times)).await {
                return None;
            }
        }
    }
}
