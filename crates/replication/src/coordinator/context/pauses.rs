//! The pauses of a request that owners cannot execute yet.

use std::{sync::atomic::Ordering, time::Duration};

use crate::{
    clock::Monotonic,
    coordinator::{
        context::{CoordinatorContext, recorder::Recorder},
        explanation::{Event, Stage},
        placement::Placement,
        request::RequestOptions,
    },
    store::lease_times::{LEASE_PAUSE, TRANSACTION_WAIT},
};

/// The pause of a waiting request grows by `LEASE_PAUSE` after this many pauses.
const PAUSES_PER_STEP: u32 = 16;
/// Pause before a delete or an update is tried again while an owner's tombstones are at their limit.
const TOMBSTONES_PAUSE: Monotonic = Monotonic::from_millis(20);

/// Pause before a request is retried because the slot's owners have changed. The pause ends early if this node learns
/// of the change. With each attempt, the pause grows by this amount, up to `RECONFIGURE_PAUSE_MAX`.
const RECONFIGURE_PAUSE: Duration = Duration::from_millis(10);
const RECONFIGURE_PAUSE_MAX: Duration = Duration::from_millis(200);

impl CoordinatorContext {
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

    /// Lengthens a pause by up to its own length.
    pub(in crate::coordinator) fn with_jitter(&self, pause: Monotonic, draw: u32) -> Monotonic {
        // Process ids are random.
        let jitter = (self.process.load(Ordering::Acquire)).rotate_left(draw.wrapping_mul(7)) as u8;
        pause + pause * u32::from(jitter) / 256
    }

    /// Pauses before a retry after a change of owners. The pause ends early if the slot moves, or this node becomes full
    /// in it. Returns whether another attempt can succeed before the deadline.
    pub(in crate::coordinator) async fn await_reconfiguration(
        &self,
        placement: &Placement,
        attempts: u32,
        options: RequestOptions,
        recorder: &Recorder<'_>,
    ) -> bool {
        recorder.enter(Stage::Reconfiguration);
        recorder.note(Event::Reconfigured);
        let slot = placement.slot;
        let was_full = self.map.snapshot.load().is_full(slot);
        let has_changed = || {
            let snapshot = self.map.snapshot.load();
            snapshot.configuration(slot) != Some(&placement.configuration)
                || snapshot.is_full(slot) != was_full
        };
        let change = async {
            let mut changed = self.map.changed.notified();
            if has_changed() {
                return;
            }
            self.map.stale.mark([slot]);
            loop {
                changed.await;
                changed = self.map.changed.notified();
                if has_changed() {
                    return;
                }
            }
        };
        let left = options.deadline.saturating_sub(self.clock.monotonic());
        let pause = RECONFIGURE_PAUSE
            .saturating_mul(attempts)
            .min(RECONFIGURE_PAUSE_MAX);
        tokio::select! {
            biased;
            () = change => {}
            () = self.clock.sleep(pause.min(left)) => {}
        }
        self.clock.monotonic() < options.deadline && self.map.stalls.of(slot).is_none()
    }
}
