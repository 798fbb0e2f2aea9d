//! Slot handoff: after the owners of a slot have changed, asks peers about it and copies the data that this node lacks,
//! until the slot is settled.
//!
//! - An owner is *full* if it has every write that was acknowledged under earlier owners. A slot is *settled* when all
//!   of its owners are full.
//! - A *pull* asks a peer for its state of a slot, not for the data, which is copied separately. This node becomes full
//!   when a full peer has answered its pull, and this node has copied the data of that peer. Without a full peer, the
//!   answers and data of several others can suffice (rule 11 in `docs/internals/slots.md`).
//!
//! A *round* asks the reachable peers about unsettled slots, a few hundred at a time, and queues the slots whose data
//! differs. If the state of a slot has not changed for several rounds, only some of the next rounds ask about it.
//!
//! Two loops copy the queued slots (`queued`): one those that requests wait for, and one the others. They run beside the
//! rounds, because under load both a round and a copy can take seconds.

use std::time::Duration;

use futures_util::future::join4;
use rand::{SeedableRng as _, rngs::StdRng};

use super::{
    moves::move_in_batches,
    polling::{ROUND_PAUSE_MAX, ROUND_PAUSE_MIN, SlotPoller},
    queued::QueuedCopies,
};
use crate::ring::{RingMember, table::Urgency};

pub struct SlotHandoff {
    rounds: Rounds,
    awaited: QueuedCopies,
    background: QueuedCopies,
}

impl SlotHandoff {
    /// Copies at most `bytes_per_second_max` bytes of keys and values per second, unless requests wait for them.
    pub fn new(poller: SlotPoller, bytes_per_second_max: u64, mut rng: StdRng) -> Self {
        let [awaited, background] = [Urgency::Awaited, Urgency::Background].map(|urgency| {
            QueuedCopies::new(poller.clone(), urgency, bytes_per_second_max, rng.fork())
        });
        let reached = Vec::new();
        Self {
            rounds: Rounds { poller, reached },
            awaited,
            background,
        }
    }

    pub async fn run(self) {
        let moves = move_in_batches(self.rounds.poller.clone());
        let (awaited, background) = (self.awaited.run(), self.background.run());
        join4(awaited, background, self.rounds.run(), moves).await;
    }
}

struct Rounds {
    poller: SlotPoller,
    /// Peers that were reachable in the last round.
    reached: Vec<RingMember>,
}

impl Rounds {
    async fn run(mut self) {
        let mut pause = ROUND_PAUSE_MIN;
        loop {
            let before = self.poller.slots.table().changes();
            let least = self.round().await;
            self.poller.note_stalls(None);
            pause = if self.poller.slots.table().changes() == before {
                (pause * 2).min(ROUND_PAUSE_MAX)
            } else {
                ROUND_PAUSE_MIN
            };
            let clock = &self.poller.context.clock;
            clock.sleep(least).await;
            tokio::select! {
                biased;
                () = self.poller.slots.has_news.notified() => {}
                () = clock.sleep(pause) => {}
            }
        }
    }

    /// Asks each reachable peer about the unsettled slots that are due in this round, and applies the replies. Returns the
    /// shortest pause before the next round.
    async fn round(&mut self) -> Duration {
        let (peers, slots) = (self.poller.peers(), &self.poller.slots);
        slots.resume_moves();
        slots.drop_late_intents();
        {
            let mut table = slots.table();
            // While a cluster forms, no node has a ring, and none knows a slot.
            if table.is_settled() || !table.has_ring() {
                return ROUND_PAUSE_MIN;
            }
            table.begin_round();
            if peers != self.reached {
                table.query_all_next_round();
                self.reached.clone_from(&peers);
            }
        }
        let pause = self.poller.query_all(peers).await;
        // Recovers the slots whose owners have ended, or declares them lost.
        slots.recover();
        slots.declare_losses(self.poller.context.clock.wall_millis());
        pause
    }
}

#[cfg(test)]
mod tests;
