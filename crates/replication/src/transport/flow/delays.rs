//! Remembers when this node was paused, or its links were congested. A request that has failed at such a time says nothing about
//! the owners, and may succeed if it is repeated.

use std::time::Duration;

use crate::{
    clock::Monotonic,
    sync::{Mutex, lock},
};

/// A longer gap between two checks of the links is a pause of this node.
const PAUSE_MIN: Duration = Duration::from_millis(300);
/// After a pause, links reconnect and peers notice the node again. This may take a multiple of the pause, up to `RECOVERY_MAX`.
const RECOVERY_FACTOR: u32 = 3;
const RECOVERY_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Delays(Mutex<Times>);

#[derive(Default)]
struct Times {
    checked: Option<Monotonic>,
    delayed_until: Option<Monotonic>,
    is_connected: bool,
}

impl Times {
    fn pause(&self, now: Monotonic) -> Option<Duration> {
        Some(now.saturating_sub(self.checked?)).filter(|it| *it > PAUSE_MIN)
    }
}

impl Delays {
    /// Records a check of the links.
    pub(in crate::transport) fn note_check(
        &self,
        now: Monotonic,
        is_congested: bool,
        is_connected: bool,
    ) {
        let mut times = lock(&self.0);
        times.is_connected = is_connected;
        let recovery = (times.pause(now)).map(|it| (it * RECOVERY_FACTOR).min(RECOVERY_MAX));
        let until = recovery.map(|it| now + it).or(is_congested.then_some(now));
        (times.checked, times.delayed_until) = (Some(now), times.delayed_until.max(until));
    }

    /// Whether peers answered at the last check, and at most one did not.
    pub fn is_connected(&self) -> bool {
        lock(&self.0).is_connected
    }

    /// Whether a request that began at `began` may have been delayed.
    pub fn has_delayed(&self, began: Monotonic, now: Monotonic) -> bool {
        let times = lock(&self.0);
        // After a pause, a request can fail before the next check.
        times.pause(now).is_some() || times.delayed_until >= Some(began)
    }
}
