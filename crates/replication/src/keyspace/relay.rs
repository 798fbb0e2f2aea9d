//! Asks the owners that have not answered a scan through a peer that has.
//!
//! Behind a broken link, this node misses the writes of the owner at its other end. If the third owner has evicted such a value,
//! only the unreachable owner has its key. The scan must list and read that key, or the value would return with the link.

use std::{collections::BTreeMap, pin::pin};

use futures_util::{StreamExt as _, stream::FuturesUnordered};

use super::{Keyspace, query::NEAREST_WAIT_MAX, tally::Tally};
use crate::{
    clock::Monotonic,
    protocol::Feature,
    ring::RingMember,
    store::KeysWanted,
    survey::{Survey, SurveyKind},
};

impl Keyspace {
    /// Adds the answers that arrive within [`NEAREST_WAIT_MAX`], and within half of the time until the deadline.
    pub(super) async fn relay(&self, tally: &mut Tally, wanted: &KeysWanted, deadline: Monotonic) {
        let context = &self.context;
        let mut absent = BTreeMap::<RingMember, Vec<usize>>::new();
        for (index, slot_tally) in tally.slots.iter().enumerate() {
            let owners = slot_tally.configuration.owners().iter();
            for owner in owners.filter(|it| !tally.answered.contains(it)) {
                absent.entry(*owner).or_default().push(index);
            }
        }
        let relay = tally.answered.iter().find(|it| it.node_id != context.own);
        let Some(&relay) = relay.filter(|_| !absent.is_empty()) else {
            return;
        };
        if !Feature::Safeguards.is_supported_by_all(&context.view.borrow()) {
            return;
        }
        let pending = FuturesUnordered::new();
        for (owner, indices) in absent {
            let slots = indices.iter().map(|index| &tally.slots[*index]);
            let survey = Survey {
                slots: slots.map(|it| (it.slot, it.configuration.id())).collect(),
                subject: SurveyKind::RelayedKeys(owner, wanted.clone()),
            };
            let answer = context.transport.survey(relay, survey);
            pending.push(async move { (owner, indices, answer.await) });
        }
        let left = deadline.saturating_sub(context.clock.monotonic());
        let timeout = context.clock.sleep(NEAREST_WAIT_MAX.min(left / 2));
        let mut answers = pin!(pending.take_until(timeout));
        while let Some((owner, indices, answer)) = answers.next().await {
            if let Ok(result) = answer {
                tally.add(owner, indices, result);
            }
        }
    }
}
