//! Slot handoff: after the owners of a slot have changed, asks peers about it and copies the data that this node lacks.
//! One task does this in rounds, until the slot is settled.
//!
//! - An owner is *full* if it has every write that was acknowledged under earlier owners. A slot is *settled* when all
//!   of its owners are full.
//! - A *pull* asks a peer for its state of a slot, not for the data, which is copied separately. This node becomes full
//!   when a full peer has answered its pull, and this node has copied the data of that peer. Without a full peer, the
//!   answers and data of several others can suffice (rule 11 in `docs/internals/slots.md`).
//! - A *root* identifies the origin of a slot's data. It changes when the slot is declared lost. Nodes reject records
//!   of another root than their own.
//!
//! A round first asks all reachable peers about unsettled slots, a few hundred at a time. If the state of a slot has
//! not changed for several rounds, only some of the next rounds ask about it. Then the round copies data for a limited
//! time. Slots that client requests wait for are copied first and without pauses. The other slots are copied below a
//! maximum rate, and more slowly under load (see `background`).

use std::{collections::BTreeMap, time::Duration};

use rand::rngs::StdRng;

use super::{
    copier::{COPY_SLOTS_MAX, CopiedPage, CopyError, SlotCopy, begin_span},
    polling::{ROUND_PAUSE_MAX, ROUND_PAUSE_MIN, SlotPoller, with_timeout},
    slots::{Copies, status},
};
use crate::{
    background::{Backoff, RateLimiter},
    context::NodeContext,
    key::Slot,
    ring::{
        RingMember,
        slot::SlotState,
        table::{Question, SlotStatus},
    },
    slot_set::SlotSet,
    telemetry::traces,
};

/// How long one round may copy slots that no request waits for. The actual limit is the longer of `ROUND_COPY_TIME`,
/// and `ROUND_COPY_TIMES` times the time that the round took to ask the peers.
const ROUND_COPY_TIME: Duration = Duration::from_secs(1);
const ROUND_COPY_TIMES: u32 = 4;
/// How often a copy checks, during the pause between two pages, whether a request has begun to wait for another slot.
const AWAITED_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of requests for the same page in one round, and the longest pause between them.
const PAGE_TRIES_MAX: u32 = 4;
const PAGE_PAUSE_MAX: Duration = Duration::from_millis(400);

pub struct SlotHandoff {
    context: NodeContext,
    poller: SlotPoller,
    rng: StdRng,
    limiter: RateLimiter,
    /// Peers that were reachable in the last round.
    reached: Vec<RingMember>,
}

/// The result of a round.
#[derive(Clone, Copy, Default)]
struct Outcome {
    /// Number of failed copies.
    failures: usize,
    /// Whether some slots were not copied, because the round's time limit for copying (see `ROUND_COPY_TIME`) was
    /// reached, or a request began to wait for another slot.
    is_cut_short: bool,
    /// The shortest pause that the round's questions require.
    pause: Duration,
}

/// Slots that are copied from one source together.
struct Batch {
    source: RingMember,
    /// The state of each slot on the source before the copy.
    slots: BTreeMap<Slot, SlotStatus>,
    /// Whether requests wait for these slots.
    is_awaited: bool,
}

impl SlotHandoff {
    /// Copies at most `bytes_per_second_max` bytes of keys and values per second.
    pub fn new(poller: SlotPoller, bytes_per_second_max: u64, rng: StdRng) -> Self {
        let context = poller.context.clone();
        Self {
            limiter: RateLimiter::new(bytes_per_second_max, context.budget.clone()),
            context,
            poller,
            rng,
            reached: Vec::new(),
        }
    }

    pub async fn run(mut self) {
        let mut pause = ROUND_PAUSE_MIN;
        loop {
            let before = self.poller.slots.table().changes();
            let outcome = self.round().await;
            let changed = self.poller.slots.table().changes() != before;
            pause = if (changed || outcome.is_cut_short) && outcome.failures == 0 {
                ROUND_PAUSE_MIN
            } else {
                (pause * 2).min(ROUND_PAUSE_MAX)
            };
            // After a failed copy, the task sleeps for the whole pause even if slots change meanwhile, because the next
            // attempt would probably fail as well.
            let least = if outcome.failures > 0 {
                pause
            } else {
                outcome.pause.max(ROUND_PAUSE_MIN)
            };
            self.context.clock.sleep(least).await;
            if outcome.is_cut_short {
                continue;
            }
            tokio::select! {
                biased;
                () = self.poller.slots.has_news.notified() => {}
                () = self.context.clock.sleep(pause) => {}
            }
        }
    }

    /// Asks each reachable peer about the unsettled slots that are due in this round (see the module comment), applies
    /// the replies, and copies the data that this node lacks.
    async fn round(&mut self) -> Outcome {
        let peers = self.poller.peers();
        {
            let mut table = self.poller.slots.table();
            // While a cluster forms, no node has a ring, and none knows a slot.
            if table.is_settled() || !table.has_ring() {
                return Outcome::default();
            }
            table.begin_round();
            if peers != self.reached {
                table.query_all_next_round();
                self.reached.clone_from(&peers);
            }
        }
        let began = self.context.clock.monotonic();
        let polled = self.poller.query_all(peers).await;
        let asked_for = self.context.clock.monotonic().saturating_sub(began);
        let pause = polled.pause();
        if !polled.has_replies {
            // The only owner of a slot needs no reply.
            self.decide_slots();
            return Outcome {
                pause,
                ..Outcome::default()
            };
        }
        let copy_time = ROUND_COPY_TIME.max(asked_for * ROUND_COPY_TIMES);
        let outcome = self.copy_some(polled.copies, copy_time).await;
        self.decide_slots();
        Outcome { pause, ..outcome }
    }

    /// Recovers the slots whose owners have ended, or declares them lost.
    fn decide_slots(&self) {
        let slots = &self.poller.slots;
        slots.recover();
        slots.continue_alone();
        slots.declare_losses(self.context.clock.wall_millis());
    }

    /// Copies all slots that requests wait for, and the others until `copy_time` has passed.
    async fn copy_some(&mut self, copies: Copies, copy_time: Duration) -> Outcome {
        let until = self.context.clock.monotonic() + copy_time;
        let await_count = self.poller.slots.table().await_count();
        let mut outcome = Outcome::default();
        for batch in self.batches(copies) {
            // If a request has begun to wait for another slot, that slot is copied first, in a new round.
            let is_interrupted = self.poller.slots.table().await_count() != await_count;
            if !batch.is_awaited && (is_interrupted || self.context.clock.monotonic() >= until) {
                outcome.is_cut_short = true;
                break;
            }
            let source = batch.source.node_id;
            let slots = batch.slots.len();
            let mut span = begin_span(&self.context, "slot.handoff", batch.source, slots);
            let copied = self.copy(batch).await;
            traces::end(&mut span, [], copied.as_ref().err().map(CopyError::word));
            if let Err(error) = copied {
                tracing::info!(%source, %error, "copying slots failed; retrying in the next round");
                outcome.failures += 1;
            }
        }
        outcome
    }

    /// Splits the slots to copy into batches of at most `COPY_SLOTS_MAX` slots from one source. Slots that requests
    /// wait for come first.
    fn batches(&self, copies: Copies) -> Vec<Batch> {
        let mut batches = Vec::new();
        let table = self.poller.slots.table();
        for (source, slots) in copies {
            let (urgent, rest): (Vec<_>, Vec<_>) = slots
                .into_iter()
                .partition(|(slot, _)| table.is_awaited(*slot));
            for (slots, is_awaited) in [(urgent, true), (rest, false)] {
                batches.extend(slots.chunks(COPY_SLOTS_MAX).map(|some| Batch {
                    source,
                    slots: some.iter().cloned().collect(),
                    is_awaited,
                }));
            }
        }
        batches.sort_by_key(|batch| !batch.is_awaited);
        batches
    }

    /// Copies a batch of slots from a peer that has answered this node's pull for them. Then repeats the pull with
    /// [`count`](Self::count), to find out whether the peer's state of these slots has changed during the copy.
    async fn copy(&mut self, batch: Batch) -> Result<(), CopyError> {
        let Batch {
            source,
            slots,
            is_awaited,
        } = batch;
        let wanting: Vec<Slot> = {
            // Slots in which this node has become full meanwhile, with the data of another source, need no copy.
            let table = self.poller.slots.table();
            let wanting = slots.keys().copied();
            wanting.filter(|slot| table.is_wanting(*slot)).collect()
        };
        let mut rest = wanting.as_slice();
        while let Some(mut copy) = SlotCopy::next(source, &mut rest, &self.context.store) {
            let set = copy.slots().clone();
            while !copy.is_complete() {
                let page = self.next_page(&mut copy, &slots).await?;
                copy.catch_up_with_marks(&self.context.store);
                let metrics = &self.context.metrics;
                metrics.slot_pages.inc();
                metrics.slot_records.inc_by(page.records);
                metrics.slot_bytes.inc_by(page.bytes);
                self.check_drift(page.merged.refused.len())?;
                if !is_awaited && self.is_interrupted_in_pause(page.pause).await {
                    return Ok(());
                }
            }
            self.check_drift(copy.finish(&self.context, roots(&slots)))?;
            self.count(source, &set, &slots).await?;
        }
        Ok(())
    }

    /// Fails the copy unless `records` is 0. It is the number of copied records whose timestamps are too far ahead of
    /// the local clock.
    fn check_drift(&self, records: usize) -> Result<(), CopyError> {
        if records == 0 {
            return Ok(());
        }
        self.context.metrics.hlc_rejected.inc_by(records as u64);
        Err(CopyError::Drifted { records })
    }

    /// Waits for `pause` before the next page. If a request begins to wait for another slot, returns `true` early, and
    /// the caller abandons the copy. When the copy is repeated, the source does not send the records again that this
    /// node already has.
    async fn is_interrupted_in_pause(&self, pause: Duration) -> bool {
        let await_count = self.poller.slots.table().await_count();
        let until = self.context.clock.monotonic() + pause;
        loop {
            let left = until.saturating_sub(self.context.clock.monotonic());
            if left.is_zero() {
                return false;
            }
            self.context
                .clock
                .sleep(left.min(AWAITED_CHECK_INTERVAL))
                .await;
            if self.poller.slots.table().await_count() != await_count {
                return true;
            }
        }
    }

    /// Copies the next page. If calls fail, it is requested up to [`PAGE_TRIES_MAX`] times.
    async fn next_page(
        &mut self,
        copy: &mut SlotCopy,
        slots: &BTreeMap<Slot, SlotStatus>,
    ) -> Result<CopiedPage, CopyError> {
        let NodeContext { replica, clock, .. } = &self.context;
        let mut backoff = Backoff::new(PAGE_PAUSE_MAX);
        let mut tries = 1;
        loop {
            let merge = |records, now| replica.take_over(roots(slots), records, now);
            let page = async {
                let page = with_timeout(&**clock, copy.request_page(&self.context)).await?;
                (copy.merge_page(page, (&self.context, &mut self.limiter), merge)).await
            };
            match page.await {
                Err(CopyError::Call(_)) if tries < PAGE_TRIES_MAX => {
                    tries += 1;
                    let pause = backoff.fail(clock.monotonic(), &mut self.rng);
                    clock.sleep(pause).await;
                }
                result => return result,
            }
        }
    }

    /// After a copy, asks the source again for its state of the copied slots. An answer counts towards making this node
    /// full only if the source is still in the same configuration, and has not become full during the copy. Otherwise
    /// the source may have received records after it sent the first pages, so the next round copies the slot again.
    async fn count(
        &self,
        source: RingMember,
        set: &SlotSet,
        slots: &BTreeMap<Slot, SlotStatus>,
    ) -> Result<(), CopyError> {
        let questions: Vec<Question> = {
            let table = self.poller.slots.table();
            let stayed = |slot: Slot| {
                let state = table.state(slot);
                let before = slots.get(&slot).map(|before| &before.configuration);
                before.is_some() && before == state.map(SlotState::configuration)
            };
            let here = set.iter().filter(|slot| stayed(*slot));
            here.filter_map(|slot| table.pull(slot)).collect()
        };
        if questions.is_empty() {
            return Ok(());
        }
        let mut replies = self.poller.exchange(source, questions).await?;
        replies.retain(|reply| {
            let now = reply.grant.as_ref().map(status);
            now.is_some() && now.as_ref() == slots.get(&reply.slot)
        });
        self.poller.slots.count_copied(source, &replies);
        Ok(())
    }
}

/// Returns a function from a copied slot to its root on the source. It returns `None` for other slots.
fn roots(slots: &BTreeMap<Slot, SlotStatus>) -> impl Fn(Slot) -> Option<u64> {
    move |slot| Some(slots.get(&slot)?.configuration.id().root)
}

#[cfg(test)]
mod tests;
