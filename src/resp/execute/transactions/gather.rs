//! After a group, its keys stay busy for a moment, so that the next transactions of its clients join the next group. A client
//! would otherwise miss every second group.

use std::{sync::Arc, time::Duration};

use crate::{clock::Monotonic, resp::execute::requests::Route};

/// The wait is at most this fraction of the group's time, and at most `WAIT_MAX`.
const WAIT_DIVISOR: u32 = 3;
const WAIT_MAX: Duration = Duration::from_millis(3);
/// The resolution of timers. Groups that would get a shorter wait get none.
const WAIT_MIN: Duration = Duration::from_millis(1);

pub(super) struct Gathering {
    began: Monotonic,
    /// The clients of the group, each with the time that it took to send its transaction after its last reply.
    clients: Vec<(Arc<Route>, Duration)>,
}

impl Gathering {
    /// Call this when the group starts.
    pub(super) fn begin<'a>(
        route: &Route,
        clients: impl Iterator<Item = (&'a Arc<Route>, Duration)>,
    ) -> Self {
        let prompt = clients.filter(|it| it.1 <= WAIT_MAX);
        Self {
            began: route.guard.clock.monotonic(),
            clients: prompt
                .map(|(route, think_time)| (Arc::clone(route), think_time))
                .collect(),
        }
    }

    /// Waits for the clients that would have been in time after their previous replies.
    pub(super) async fn await_clients(mut self, route: &Route) {
        let clock = &route.guard.clock;
        let wait = WAIT_MAX.min(clock.monotonic().saturating_sub(self.began) / WAIT_DIVISOR);
        self.clients.retain(|it| it.1 <= wait);
        if wait < WAIT_MIN || self.clients.is_empty() {
            return;
        }
        let returned = async {
            loop {
                let arrival = route.port.transactions.arrivals.notified();
                if self.clients.iter().all(|it| it.0.think_time.has_returned()) {
                    return;
                }
                arrival.await;
            }
        };
        tokio::select! {
            biased;
            () = returned => {}
            () = clock.sleep(wait) => {}
        }
    }
}
