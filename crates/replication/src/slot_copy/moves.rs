//! Moves slots to their new owners in batches after a change of the ring. Moving all slots at once would block the thread
//! for so long that a busy node would shed requests.
//!
//! Requests have to retry while some nodes have moved a slot and others have not. All nodes therefore keep the same
//! schedule, whatever their load.

use std::time::Duration;

use futures_util::future::join;

use super::polling::{STEP_PAUSE, SlotPoller};

/// The time between two batches on a node with at least one core.
const BATCH_INTERVAL: Duration = Duration::from_millis(30);

/// Runs for the lifetime of the node. A change of the ring moves its first batch itself.
pub(super) async fn move_in_batches(poller: SlotPoller) {
    join(follow_schedule(&poller), resume_after_permits(&poller)).await;
}

async fn resume_after_permits(SlotPoller { context, slots }: &SlotPoller) {
    loop {
        context.replica.grantor().has_no_readers.notified().await;
        slots.resume_moves();
    }
}

async fn follow_schedule(SlotPoller { context, slots }: &SlotPoller) {
    loop {
        slots.has_move_batches.notified().await;
        let mut due = context.clock.monotonic();
        while slots.table().has_move_batches() {
            due += context.cpu_share.scale_by_quota(BATCH_INTERVAL);
            let pause = due.saturating_sub(context.clock.monotonic());
            context.clock.sleep(pause.max(STEP_PAUSE)).await;
            slots.move_batch();
        }
    }
}
