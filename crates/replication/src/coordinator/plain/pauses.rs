//! The pauses of a request that owners cannot execute yet.

use crate::{
    clock::Monotonic,
    coordinator::{Coordinator, request::RequestOptions},
    store::lease_times::{LEASE_PAUSE, TRANSACTION_WAIT},
};

/// The pause of a waiting request grows by `LEASE_PAUSE` after this many pauses.
const PAUSES_PER_STEP: u32 = 16;
/// Pause before a delete or an update is tried again while an owner's tombstones are at their limit.
const TOMBSTONES_PAUSE: Monotonic = Monotonic::from_millis(20);

impl Coordinator {
    /// Pauses before the next attempt of a request whose key a transaction holds. `waits` counts the pauses, and the first
    /// one extends the deadline. Returns whether the deadline allows another attempt.
    pub(in crate::coordinator) async fn await_transaction(
        &self,
        waits: &mut u32,
        options: &mut RequestOptions,
    ) -> bool {
        if *waits == 0 {
            options.deadline += TRANSACTION_WAIT;
        }
        self.clock
            .sleep(LEASE_PAUSE * (1 + *waits / PAUSES_PER_STEP))
            .await;
        *waits += 1;
        self.clock.monotonic() < options.deadline
    }

    /// Gives the owners time to drop tombstones. Returns `false` at once if no further try fits before the deadline.
    pub(in crate::coordinator) async fn await_tombstone_room(&self, deadline: Monotonic) -> bool {
        let has_time = self.clock.monotonic() + 2 * TOMBSTONES_PAUSE < deadline;
        if has_time {
            self.clock.sleep(TOMBSTONES_PAUSE).await;
        }
        has_time
    }
}
