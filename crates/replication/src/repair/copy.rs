//! Copies the records of some slots that another owner has and this node lacks.
//!
//! The other owner may have a value that this node's mark covers. Usually that owner has missed the delete of the key,
//! and the tombstone was dropped since. This node then settles the key, which gives all owners the same record.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::join_all;

use crate::{
    background::RateLimiter,
    clock::BoxFuture,
    context::NodeContext,
    key::{Key, Slot},
    ring::RingMember,
    slot_copy::{
        copier::{COPY_SLOTS_MAX, CopyError, SlotCopy, begin_span},
        polling::with_timeout,
    },
    slot_set::SlotSet,
    sync::Mutex,
    telemetry::traces,
};

/// How many keys are settled at the same time.
const SETTLED_KEYS_MAX: usize = 128;

/// Settles a key if all its owners answer. The flag is set if the store protects the key's value. Returns whether it succeeded.
pub type Settle = Arc<dyn Fn(Key, bool) -> BoxFuture<bool> + Send + Sync>;

pub struct Copier {
    context: NodeContext,
    limiter: Mutex<RateLimiter>,
    /// `None` if keys below the mark are left to another task.
    settle: Option<Settle>,
}

impl Copier {
    /// Copies at most `bytes_per_second_max` bytes of keys and values per second.
    pub fn new(context: NodeContext, bytes_per_second_max: u64, settle: Option<Settle>) -> Self {
        Self {
            limiter: Mutex::new(RateLimiter::new(
                bytes_per_second_max,
                context.budget.clone(),
            )),
            context,
            settle,
        }
    }

    /// Copies slots that have these `roots` on the peer. Returns whether all copies succeeded.
    ///
    /// Adds a slot to `refused` if it must be copied again later: a version in it is too far ahead of the local clock, an
    /// update of one of its keys is in progress, or a key could not be settled.
    pub(super) async fn copy_all(
        &mut self,
        peer: RingMember,
        slots: &[Slot],
        roots: &BTreeMap<Slot, u64>,
        refused: &mut SlotSet,
    ) -> bool {
        let mut is_complete = true;
        for some in slots.chunks(COPY_SLOTS_MAX) {
            let mut span = begin_span(&self.context, "slot.repair", peer, some.len());
            let copied = self.copy(peer, some, roots, refused).await;
            traces::end(&mut span, [], copied.as_ref().err().map(CopyError::word));
            if let Err(error) = copied {
                tracing::debug!(peer = %peer.node_id, %error, "could not copy differing slots");
                is_complete = false;
            }
        }
        is_complete
    }

    async fn copy(
        &mut self,
        peer: RingMember,
        mut slots: &[Slot],
        roots: &BTreeMap<Slot, u64>,
        refused: &mut SlotSet,
    ) -> Result<(), CopyError> {
        while let Some(copy) = SlotCopy::next(peer, &mut slots, &self.context.store) {
            let some = copy.slots().clone();
            self.copy_few(copy, &some, roots, refused).await?;
        }
        Ok(())
    }

    async fn copy_few(
        &mut self,
        mut copy: SlotCopy,
        slots: &SlotSet,
        roots: &BTreeMap<Slot, u64>,
        refused: &mut SlotSet,
    ) -> Result<(), CopyError> {
        let NodeContext {
            replica,
            clock,
            metrics,
            map,
            ..
        } = &self.context;
        let root_of = |slot: Slot| roots.get(&slot).copied();
        while !copy.is_complete() {
            let merge = |records, page: &_, now| replica.merge_page(root_of, records, page, now);
            let page = with_timeout(&**clock, copy.request_page(&self.context)).await?;
            let page = copy.merge_page(page, &self.context, &self.limiter, merge);
            let page = page.await?;
            metrics.repair_bytes.inc_by(page.bytes);
            metrics.repair_records.inc_by(page.merged.stored);
            let ahead = page.merged.refused;
            metrics.hlc_rejected.inc_by(ahead.len() as u64);
            let snapshot = map.snapshot.load();
            refused.extend(ahead.iter().map(|it| snapshot.slot(&it.key)));
            refused.extend(page.merged.promised_slots.iter());
            let unsettled = self.settle_all(&page.merged.below_mark).await;
            refused.extend(unsettled.iter().map(|(key, _)| snapshot.slot(key)));
            if !page.pause.is_zero() {
                clock.sleep(page.pause).await;
            }
        }
        if copy.without_marks().finish(&self.context, root_of) > 0 {
            refused.extend(slots.iter());
        }
        Ok(())
    }

    /// Settles keys until one fails. Returns the keys that may still differ.
    async fn settle_all<'a>(&self, keys: &'a [(Key, bool)]) -> &'a [(Key, bool)] {
        let Some(settle) = &self.settle else {
            return &[];
        };
        for (number, some) in keys.chunks(SETTLED_KEYS_MAX).enumerate() {
            let settling = some
                .iter()
                .map(|(key, is_protected)| settle(key.clone(), *is_protected));
            let results = join_all(settling).await;
            let settled = results.iter().filter(|it| **it).count();
            self.context.metrics.repair_settled.inc_by(settled as u64);
            if settled < some.len() {
                return &keys[number * SETTLED_KEYS_MAX..];
            }
        }
        &[]
    }
}
