//! Counts the owners that have stored earlier writes. Writes keep no state for this.
//!
//! An owner counts if it is full and answers a query, and if no reachable member has had an unconfirmed earlier write or a
//! hint for it. All members matter, because an executor or a sequencer coordinates the writes that this node forwards. An
//! owner still counts if it has evicted the value since.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use shard_cache_membership::identity::NodeId;

use super::{
    Keyspace,
    query::Recipients,
    tally::{Quorum, SlotTally, Tally, small},
};
use crate::{
    key::{Key, Slot},
    ring::RingMember,
    survey::{Survey, SurveyKind},
    transport::LinkState,
    version::Stamp,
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
        let mut until = None;
        let (mut pause, mut timeout) = (PAUSE, TIMEOUT);
        let mut caught_up = BTreeSet::new();
        loop {
            let snapshot = self.context.map.snapshot.load();
            let slots = snapshot.slots().filter(|slot| self.covers(*slot));
            if let Ok(mut tally) = self.tally(Quorum::Reachable, slots) {
                let deadline = clock.monotonic() + timeout;
                self.query(&mut tally, Recipients::All, &SurveyKind::Clock, deadline)
                    .await;
                // The first query has advanced the hybrid clock to the versions that other nodes have chosen.
                let until =
                    *until.get_or_insert_with(|| self.context.hybrid.now(clock.wall_millis()));
                let lagging = self.lagging_owners(&tally, until, timeout).await;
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

    /// The owners that may lack a write up to `until`, according to the members that answer within the timeout. Skips the
    /// owners that have not answered in `tally`.
    async fn lagging_owners(
        &self,
        tally: &Tally,
        until: Stamp,
        timeout: Duration,
    ) -> BTreeSet<NodeId> {
        let context = &self.context;
        let is_asked = |member: &RingMember| {
            let is_owner = || tally.slots.iter().any(|it| it.configuration.names(*member));
            member.node_id != context.own
                && context.transport.reach(member.node_id) == LinkState::Up
                && (tally.answered.contains(member) || !is_owner())
        };
        let members = Vec::from_iter(context.view.borrow().present().map(RingMember::of));
        let ask = |member| async move {
            let survey = Survey {
                slots: Vec::new(),
                subject: SurveyKind::Lagging(until),
            };
            tokio::select! {
                biased;
                result = context.transport.survey(member, survey) => result.ok(),
                () = context.clock.sleep(timeout) => None,
            }
        };
        let results = join_all(members.into_iter().filter(is_asked).map(ask)).await;
        let mut lagging = self.coordinator.lagging_owners(until);
        lagging.extend(results.into_iter().flatten().flat_map(|it| it.lagging));
        lagging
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
