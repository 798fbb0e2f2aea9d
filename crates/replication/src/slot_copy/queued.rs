//! Copies the slots in the queue that [`polling`](super::polling) fills, so that this node becomes *full* in them: it then
//! has every write that was acknowledged under earlier owners.
//!
//! A copy lies between two *pulls*, which ask the source for its state of the slots. A *root* identifies the origin of a
//! slot's data, and nodes reject records of another root than their own.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::try_join_all;
use rand::rngs::StdRng;

use super::{
    copier::{CONCURRENT_COPIES, COPY_SLOTS_MAX, CopiedPage, CopyError, SlotCopy, begin_span},
    polling::{ROUND_PAUSE_MAX, SlotPoller, with_timeout},
    slots::status,
    sources,
};
use crate::{
    background::{Backoff, RateLimiter},
    clock::Monotonic,
    context::NodeContext,
    key::Slot,
    ring::{
        RingMember,
        slot::{Configuration, SlotState},
        table::{Question, Reply, SlotStatus, SlotTable, Urgency},
    },
    slot_set::SlotSet,
    sync::{Mutex, lock},
    telemetry::traces,
};

/// Maximum number of requests for the same page in one copy, and the longest pause between them.
const PAGE_TRIES_MAX: u32 = 4;
const PAGE_PAUSE_MAX: Duration = Duration::from_millis(400);

/// How often a better source is pulled until its answer counts, and the pause in between.
const BETTER_SOURCE_TRIES_MAX: u32 = 20;
const BETTER_SOURCE_PAUSE: Duration = Duration::from_millis(50);

/// A copy takes as many slots as fill about this many pages, because its slots become full only when it has ended.
const COPY_PAGES: usize = 8;
/// The number of slots in the first copy, whose size is unknown.
const FIRST_SLOTS: usize = 64;

/// Copies the queued slots of one urgency. Awaited slots are copied without pauses, and the others below a maximum rate.
pub(super) struct QueuedCopies {
    context: NodeContext,
    poller: SlotPoller,
    urgency: Urgency,
    rng: Mutex<StdRng>,
    limiter: Mutex<RateLimiter>,
    /// When the next copy may request its first page.
    due: Monotonic,
    /// The source of the last copy. Nodes begin at their own place among the members, and so with different sources.
    previous: RingMember,
    /// The number of slots to take from the queue next, and the number of concurrent copies for them.
    slots_max: usize,
    copies: usize,
}

impl QueuedCopies {
    pub(super) fn new(
        poller: SlotPoller,
        urgency: Urgency,
        bytes_per_second_max: u64,
        rng: StdRng,
    ) -> Self {
        let (context, previous) = (poller.context.clone(), poller.slots.table().own());
        Self {
            limiter: Mutex::new(RateLimiter::new(
                bytes_per_second_max,
                context.budget.clone(),
            )),
            context,
            poller,
            urgency,
            rng: Mutex::new(rng),
            copies: 1,
            due: Monotonic::ZERO,
            previous,
            slots_max: FIRST_SLOTS,
        }
    }

    pub(super) async fn run(mut self) {
        let (slots, clock) = (self.poller.slots.clone(), self.context.clock.clone());
        let mut backoff = Backoff::new(ROUND_PAUSE_MAX);
        loop {
            let queued = slots.has_copies.notified();
            match self.copy_next().await {
                None => queued.await,
                Some(Ok(())) => backoff.succeed(),
                Some(Err(_)) => {
                    let pause = backoff.fail(clock.monotonic(), &mut lock(&self.rng));
                    clock.sleep(pause).await;
                }
            }
        }
    }

    /// Copies some slots from one source. `None` if the queue has none.
    pub(super) async fn copy_next(&mut self) -> Option<Result<(), CopyError>> {
        let (source, slots) = {
            let mut table = self.poller.slots.table();
            table.next_copy(self.urgency, self.previous, self.slots_max)?
        };
        self.previous = source;
        let mut span = begin_span(&self.context, "slot.handoff", source, slots.len());
        let copied = self.copy(source, &slots).await;
        traces::end(&mut span, [], copied.as_ref().err().map(CopyError::word));
        match &copied {
            Ok(()) => self.poller.slots.table().end_copy(source, &slots),
            Err(error) => {
                tracing::info!(source = %source.node_id, %error, "copying slots failed; retrying in a later round");
                self.poller.slots.table().abandon_source(source);
            }
        }
        self.poller.slots.has_news.notify_one();
        Some(copied)
    }

    /// Pulls the slots, because the source may have changed while they were queued, and copies those that still differ.
    /// Tries [better sources](sources) first.
    async fn copy(&mut self, source: RingMember, queued: &[Slot]) -> Result<(), CopyError> {
        let better =
            sources::better_sources(&self.context, &self.poller.slots.table(), source, queued);
        for (peer, slots) in better {
            if let Err(error) = self.copy_from_better(peer, slots).await {
                tracing::info!(source = %peer.node_id, %error, "copying slots failed; continuing with a source that evicts");
            }
        }
        let replies = self.pull(source, queued).await?;
        self.copy_differing(source, replies).await
    }

    /// Copies those of the slots in which a peer is or was full. Pulls again if its answer does not count, because it
    /// is still in a lower configuration or has become full during the copy.
    async fn copy_from_better(
        &mut self,
        peer: RingMember,
        mut slots: Vec<Slot>,
    ) -> Result<(), CopyError> {
        for _ in 0..BETTER_SOURCE_TRIES_MAX {
            let mut replies = self.pull(peer, &slots).await?;
            replies.retain(|it| it.top.is_some());
            slots = replies.iter().map(|it| it.slot).collect();
            self.copy_differing(peer, replies).await?;
            slots.retain(|slot| {
                let table = self.poller.slots.table();
                let has_counted = |it: &SlotState| it.answers().iter().any(|it| it.by == peer);
                table.is_wanting(*slot) && !table.state(*slot).is_some_and(has_counted)
            });
            if slots.is_empty() {
                break;
            }
            self.context.clock.sleep(BETTER_SOURCE_PAUSE).await;
        }
        Ok(())
    }

    /// Pulls those of the slots in which this node is not full.
    async fn pull(&self, source: RingMember, slots: &[Slot]) -> Result<Vec<Reply>, CopyError> {
        let pulls = {
            let table = self.poller.slots.table();
            Vec::from_iter(slots.iter().filter_map(|slot| table.pull(*slot)))
        };
        if pulls.is_empty() {
            return Ok(Vec::new());
        }
        Ok(self.poller.exchange(source, pulls).await?)
    }

    async fn copy_differing(
        &mut self,
        source: RingMember,
        replies: Vec<Reply>,
    ) -> Result<(), CopyError> {
        let mut differing = self.poller.slots.take(&[(source, replies)]);
        let slots = differing.remove(&source).unwrap_or_default();
        let listed = Vec::from_iter(slots.keys().copied());
        if listed.is_empty() {
            return Ok(());
        }
        let parts = listed.chunks(listed.len().div_ceil(self.copies));
        let copied = try_join_all(parts.map(|part| self.copy_part(source, part, &slots))).await?;
        self.due = copied.iter().map(|it| it.1).max().unwrap_or(self.due);
        // Each part has a last page that is not full.
        let pages = copied.iter().map(|it| it.0 - 1).sum::<usize>() + 1;
        self.copies = pages.min(CONCURRENT_COPIES);
        self.slots_max = match pages {
            1 => self.slots_max * 2,
            _ => listed.len() * COPY_PAGES * self.copies / pages,
        }
        .clamp(1, COPY_SLOTS_MAX);
        Ok(())
    }

    /// Copies at least one slot page by page. Returns the number of pages, and when the next one may be requested.
    async fn copy_part(
        &self,
        source: RingMember,
        mut rest: &[Slot],
        slots: &BTreeMap<Slot, SlotStatus>,
    ) -> Result<(usize, Monotonic), CopyError> {
        let (mut pages, mut due) = (0, self.due);
        while let Some(mut copy) = SlotCopy::next(source, &mut rest, &self.context.store) {
            copy.is_awaited = self.urgency == Urgency::Awaited;
            let set = copy.slots().clone();
            while !copy.is_complete() {
                pages += 1;
                self.await_due(due).await;
                let page = self.next_page(&mut copy, slots).await?;
                due = self.context.clock.monotonic() + page.pause;
                copy.catch_up_with_marks(&self.context.store);

                let metrics = &self.context.metrics;
                metrics.slot_pages.inc();
                metrics.slot_records.inc_by(page.records);
                metrics.slot_bytes.inc_by(page.bytes);
                self.check_drift(page.merged.refused.len())?;
            }
            self.finish(source, copy, &set, slots).await?;
        }
        Ok((pages, due))
    }

    async fn await_due(&self, due: Monotonic) {
        let pause = due.saturating_sub(self.context.clock.monotonic());
        if self.urgency == Urgency::Background && !pause.is_zero() {
            self.context.clock.sleep(pause).await;
        }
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

    /// Copies the next page. If calls fail, it is requested up to [`PAGE_TRIES_MAX`] times.
    async fn next_page(
        &self,
        copy: &mut SlotCopy,
        slots: &BTreeMap<Slot, SlotStatus>,
    ) -> Result<CopiedPage, CopyError> {
        let NodeContext { replica, clock, .. } = &self.context;
        let mut backoff = Backoff::new(PAGE_PAUSE_MAX);
        let mut tries = 1;
        loop {
            let merge =
                |records, page: &_, now| replica.take_over_page(roots(slots), records, page, now);
            let page = async {
                let page = with_timeout(&**clock, copy.request_page(&self.context)).await?;
                (copy.merge_page(page, &self.context, &self.limiter, merge)).await
            };
            match page.await {
                Err(CopyError::Call(_)) if tries < PAGE_TRIES_MAX => {
                    tries += 1;
                    let pause = backoff.fail(clock.monotonic(), &mut lock(&self.rng));
                    clock.sleep(pause).await;
                }
                result => return result,
            }
        }
    }

    /// After the last page, asks the source again for its state of the copied slots, and finishes the copy.
    ///
    /// This node takes over the source's marks only if it is not full yet, and both nodes are still in the configuration in
    /// which the copy began. Otherwise one of them may have deleted the slot meanwhile. The marks would then remove, or
    /// reject for good, the records that the pages lack.
    ///
    /// An answer counts towards making this node full only if the source has not become full during the copy. Otherwise it
    /// may have received records after it sent the first pages, so a later round copies the slot again.
    async fn finish(
        &self,
        source: RingMember,
        mut copy: SlotCopy,
        set: &SlotSet,
        slots: &BTreeMap<Slot, SlotStatus>,
    ) -> Result<(), CopyError> {
        let has_stayed = |slot: Slot, now: Option<&Configuration>| {
            now.is_some() && now == slots.get(&slot).map(|before| &before.configuration)
        };
        let is_wanted = |table: &SlotTable, slot: Slot| {
            table.is_wanting(slot)
                && has_stayed(slot, table.state(slot).map(SlotState::configuration))
        };
        let questions: Vec<Question> = {
            let table = self.poller.slots.table();
            let wanted = set.iter().filter(|slot| is_wanted(&table, *slot));
            wanted.filter_map(|slot| table.pull(slot)).collect()
        };
        if questions.is_empty() {
            return Ok(());
        }
        let mut replies = self.poller.exchange(source, questions).await?;
        replies.retain(|it| has_stayed(it.slot, it.grant.as_ref().map(|it| &it.configuration)));
        let confirmed: SlotSet = replies.iter().map(|reply| reply.slot).collect();
        let ahead = {
            // The lock keeps the slots from moving.
            let table = self.poller.slots.table();
            if self
                .context
                .transport
                .evicts_at_entries(source.node_id)
                .is_some()
            {
                copy.ignore_evictions(|slot| sources::has_all_writes(&table, slot));
            }
            let is_taken = |slot| confirmed.contains(slot) && is_wanted(&table, slot);
            copy.adopt_evictions(&self.context.store, is_taken);
            copy.finish(&self.context, |slot| {
                roots(slots)(slot).filter(|_| is_taken(slot))
            })
        };
        self.check_drift(ahead)?;
        replies.retain(|reply| reply.grant.as_ref().map(status).as_ref() == slots.get(&reply.slot));
        self.poller.slots.count_copied(source, &replies);
        Ok(())
    }
}

/// Returns a function from a copied slot to its root on the source. It returns `None` for other slots.
fn roots(slots: &BTreeMap<Slot, SlotStatus>) -> impl Fn(Slot) -> Option<u64> {
    move |slot| Some(slots.get(&slot)?.configuration.id().root)
}
