//! Tells whether a client sends its next transaction as soon as it has the reply to the last one.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use crate::clock::Monotonic;

/// When a connection got the reply to a transaction, in microseconds. 0 if it has sent another one since.
#[derive(Default)]
pub(super) struct ThinkTime(AtomicU64);

impl ThinkTime {
    pub(super) fn note_reply(&self, now: Monotonic) {
        self.0
            .store(u64::try_from(now.as_micros()).unwrap_or(u64::MAX), Relaxed);
    }

    /// Notes the next transaction. Returns the time since the last reply.
    pub(super) fn note_request(&self, now: Monotonic) -> Duration {
        now.saturating_sub(Duration::from_micros(self.0.swap(0, Relaxed)))
    }

    /// Whether the client has sent a transaction since its last reply.
    pub(super) fn has_returned(&self) -> bool {
        self.0.load(Relaxed) == 0
    }
}
