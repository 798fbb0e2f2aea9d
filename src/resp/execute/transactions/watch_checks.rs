//! Reads watched keys without a value again, to find out whether a mark can hide a change. `absent_watches` has the rule.
//!
//! EXEC checks its keys first. Marks can follow the present at a distance of 2 s, so a slower client would never succeed.
//! Background checks therefore verify its keys before the marks arrive.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;

use crate::{
    frontend::{ApiError, RequestGuard},
    key::Key,
    resp::execute::{
        absent_watches::State, requests::Requests, transaction_limits::CONCURRENT_REQUESTS,
    },
};

/// The pause before each background check.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The number of background checks after a connection's last WATCH. An abandoned WATCH causes no load after them.
const CHECKS_MAX: u32 = 120;

impl Requests {
    /// Checks those of a transaction's watched keys that need it. A key in doubt then counts as changed.
    pub(super) async fn check_watches(&self, watched: &[(&Key, &State)]) -> Result<(), ApiError> {
        for some in watched.chunks(CONCURRENT_REQUESTS) {
            let checks = some.iter().map(|it| check(&self.route.guard, it.0, it.1));
            join_all(checks)
                .await
                .into_iter()
                .collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    /// Checks the connection's first [`CONCURRENT_REQUESTS`] keys periodically, while it watches them.
    pub(super) fn check_watches_in_background(&self) {
        if !self.route.absent_watches.schedule_checks(CHECKS_MAX) {
            return;
        }
        let (guard, watches) = (
            Arc::clone(&self.route.guard),
            self.route.absent_watches.clone(),
        );
        let checks = async move {
            while watches.take_check() {
                guard.clock.sleep(CHECK_INTERVAL).await;
                let mut watched = watches.watched();
                watched.truncate(CONCURRENT_REQUESTS);
                // A failed read verifies nothing, and needs no handling.
                join_all(watched.iter().map(|it| check(&guard, &it.0, &it.1))).await;
            }
        };
        (self.route.guard.coordinator.workers()).spawn_on_current("watch_checks", Box::pin(checks));
    }
}

async fn check(guard: &RequestGuard, key: &Key, state: &State) -> Result<(), ApiError> {
    let began_millis = guard.coordinator.now_millis();
    if state.needs_check(began_millis) {
        let deadline = guard.clock.monotonic() + guard.limits.request_timeout;
        let read = guard.coordinator.read_version(key, deadline).await?;
        state.verify(&read, began_millis);
    }
    Ok(())
}
