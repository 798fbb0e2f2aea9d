//! Counts the owners that have stored earlier writes. Writes keep no state for this.
//!
//! An owner counts if it is full and answers a query, and if this node has had neither an unconfirmed earlier write nor a
//! hint for it. It still counts if it has evicted the value since.

use std::{collections::BTreeSet, time::Duration};

use shard_cache_membership::identity::NodeId;

use super::{
    Keyspace,
    query::Recipients,
    tally::{Quorum, SlotTally, Tally, small},
};
use crate::{
    key::{Key, Slot},
    survey::SurveyKind,
    transport::LinkState,
};

/// The pause after the first query. It doubles up to `PAUSE_MAX`.
const PAUSE: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(128);
/// The timeout of the first query. It doubles up to `TIMEOUT_MAX`.
const TIMEOUT: Duration = Duration::from_millis(200);
const TIMEOUT_MAX: Duration = Duration::from_secs(2);

/// How many owners have stored some writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Copies {
    /// The lowest number in any slot of the writes.
    pub count: u8,
    /// Whether all owners have stored them.
    pub is_complete: bool,
}

impl Keyspace {
    #[must_use]
    pub fn slot_of(&self, key: &Key) -> Slot {
        key.slot(self.context.map.partitioner)
    }

    /// Counts the copies of the writes that this node has acknowledged so far in the covered slots. Repeats this until
    /// `is_enough` accepts the result. The future can be dropped at any time.
    pub async fn await_copies(&self, mut is_enough: impl FnMut(Copies) -> bool) {
        let clock = &self.context.clock;
        let until = self.context.hybrid.now(clock.wall_millis());
        let (mut pause, mut timeout) = (PAUSE, TIMEOUT);
        let mut caught_up = BTreeSet::new();
        loop {
            let snapshot = self.context.map.snapshot.load();
            let slots = snapshot.slots().filter(|slot| self.covers(*slot));
            if let Ok(mut tally) = self.tally(Quorum::Reachable, slots) {
                let deadline = clock.monotonic() + timeout;
                self.query(&mut tally, Recipients::All, &SurveyKind::Clock, deadline)
                    .await;
                let lagging = self.coordinator.lagging_owners(until);
                let answered = tally.answered.iter().map(|it| it.node_id);
                caught_up.extend(answered.filter(|it| !lagging.contains(it)));
                if is_enough(self.copies_in(&tally, &caught_up)) {
                    return;
                }
            }
            clock.sleep(pause).await;
            (pause, timeout) = (PAUSE_MAX.min(pause * 2), TIMEOUT_MAX.min(timeout * 2));
        }
    }

    fn copies_in(&self, tally: &Tally, caught_up: &BTreeSet<NodeId>) -> Copies {
        let mut counts = vec![0; tally.slots.len()];
        for reply in (tally.replies.iter()).filter(|it| caught_up.contains(&it.owner)) {
            for (index, vote) in reply.indices.iter().zip(&reply.result.votes) {
                counts[*index] += u8::from(vote.is_some_and(|it| it.is_full));
            }
        }
        // A write quorum has each acknowledged write, even if its owners lag behind with other writes.
        let acknowledged = |slot: &SlotTally| {
            let is_up = |node| self.context.transport.reach(node) == LinkState::Up;
            let owners = slot.configuration.owners().iter();
            let quorum = (tally.policy).quorum_of(slot.owners(), tally.policy.write_quorum);
            quorum.min(small(owners.filter(|it| is_up(it.node_id)).count()))
        };
        let slots = || tally.slots.iter().zip(&counts);
        let copies = slots().map(|(slot, count)| acknowledged(slot).max(*count));
        Copies {
            count: copies.min().unwrap_or(0),
            is_complete: slots().all(|(slot, count)| slot.owners() == *count),
        }
    }
}
