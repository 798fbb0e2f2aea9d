//! The bulk pull of a joining node. Before the node enters the ring, it copies its future slots from their present
//! owners. When it becomes an owner, it copies these slots again (slot handoff), but receives only the differences.
//! Consistency does not depend on the bulk pull, because slot handoff copies everything that the bulk pull has missed.
//!
//! Failed pages are requested again after growing pauses of up to [`RETRY_PAUSE_MAX`]. Records whose timestamps are too
//! far ahead of the local clock are merged when the clock has caught up.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use rand::rngs::StdRng;

use crate::{
    background::{Backoff, RateLimiter},
    clock::Monotonic,
    context::NodeContext,
    key::Slot,
    replica::RefusedRecord,
    ring::{Ring, RingMember, zone::ZonedMember},
    slot_copy::copier::{CONCURRENT_COPIES, SlotCopy},
    slot_set::SlotSet,
    sync::{Mutex, lock},
    telemetry::RetryReason,
};

/// Longest pause before a failed page is requested again, or refused records are merged again.
pub const RETRY_PAUSE_MAX: Duration = Duration::from_secs(2);
/// How long a bulk pull waits for sources that are not in this node's view, counted from the start of the pull. A node
/// that has just started may not have seen all members yet. The pull checks the view every `SOURCES_PAUSE`.
const SOURCES_WAIT: Duration = Duration::from_secs(2);
const SOURCES_PAUSE: Duration = Duration::from_millis(50);

/// Which slots a joining node copies from which owners. It copies a slot from all of its present owners, because any
/// single owner may lack an acknowledged write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PullPlan {
    sources: BTreeMap<RingMember, SlotSet>,
}

impl PullPlan {
    /// Finds the slots that the node `entering` will own after it and the `others` have entered `ring`, and groups them by
    /// their present owners.
    pub fn new(ring: &Ring, entering: ZonedMember, others: &[ZonedMember]) -> Self {
        let own = entering.member;
        let all = others.iter().copied().chain(ring.zoned_members());
        let by_id = all.chain([entering]).map(|it| (it.member.node_id, it));
        let members = BTreeMap::from_iter(by_id).into_values().collect();
        let future = Ring::build(ring.shape(), ring.bootstrap(), members);
        let mut sources: BTreeMap<RingMember, SlotSet> = BTreeMap::new();
        for slot in (0..ring.shape().slots).map(Slot) {
            if future.owners(slot).position(own.node_id).is_none() {
                continue;
            }
            for owner in ring
                .owners(slot)
                .iter()
                .filter(|owner| owner.node_id != own.node_id)
            {
                sources.entry(*owner).or_default().insert(slot);
            }
        }
        Self { sources }
    }

    pub fn sources(&self) -> impl Iterator<Item = RingMember> + '_ {
        self.sources.keys().copied()
    }
}

/// Whether a pull has completed half of its plan. It then has most records, because each slot has several sources.
#[derive(Clone, Default, Debug)]
pub struct PullProgress(Arc<AtomicBool>);

impl PullProgress {
    pub fn is_past_half(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

pub struct Pull {
    pub progress: PullProgress,
    context: NodeContext,
    rng: Mutex<StdRng>,
    limiter: Mutex<RateLimiter>,
}

impl Pull {
    /// Copies at most `bytes_per_second_max` bytes of keys and values per second.
    pub fn new(context: NodeContext, bytes_per_second_max: u64, rng: StdRng) -> Self {
        Self {
            progress: PullProgress::default(),
            limiter: Mutex::new(RateLimiter::new(
                bytes_per_second_max,
                context.budget.clone(),
            )),
            context,
            rng: Mutex::new(rng),
        }
    }

    /// Copies all slots of the plan. Skips sources that are down, because slot handoff copies whatever is missing.
    /// Records are merged only into slots whose root on this node is `root`. A root identifies the origin of a slot's
    /// data. Returns the number of records received.
    ///
    /// The future can be dropped at any time. Records that were copied by then stay in the store.
    pub async fn run(self, plan: PullPlan, root: u64) -> u64 {
        #[cfg(feature = "planted-bugs")]
        if crate::planted::Bug::EmptyIsFull.is_planted() {
            return 0;
        }
        let mut records = 0;
        let until = self.context.clock.monotonic() + SOURCES_WAIT;
        let planned: usize = plan.sources.values().map(SlotSet::len).sum();
        let mut copied = 0;
        // Nodes that join together begin with different sources.
        let mut sources = Vec::from_iter(plan.sources);
        let first = sources.partition_point(|(source, _)| source.node_id < self.context.own);
        sources.rotate_left(first);
        for (source, slots) in sources {
            if !self.wait_for(source, until).await {
                tracing::info!(source = %source.node_id, "skipping a source of the bulk pull that is not present");
                continue;
            }
            let slots: Vec<Slot> = slots.iter().collect();
            let (mut rest, pull) = (slots.as_slice(), &self);
            let copies = std::iter::from_fn(|| {
                SlotCopy::next(source, &mut rest, &self.context.store)
                    .filter(|_| self.is_present(source))
            });
            let mut copies = stream::iter(copies)
                .map(|copy| async move {
                    (copy.slots().len(), pull.pull_from(source, copy, root).await)
                })
                .buffer_unordered(CONCURRENT_COPIES);
            while let Some((slots, received)) = copies.next().await {
                (copied, records) = (copied + slots, records + received);
                self.progress
                    .0
                    .store(2 * copied >= planned, Ordering::Relaxed);
            }
        }
        records
    }

    async fn pull_from(&self, source: RingMember, mut copy: SlotCopy, root: u64) -> u64 {
        let (mut records, mut backoff) = (0, Backoff::new(RETRY_PAUSE_MAX));
        while !copy.is_complete() {
            if !self.is_present(source) {
                return records;
            }
            let NodeContext {
                replica,
                clock,
                metrics,
                ..
            } = &self.context;
            let merge = |records, page: &_, now| {
                replica.take_over_page(|_slot| Some(root), records, page, now)
            };
            let page = async {
                let page = copy.request_page(&self.context).await?;
                (copy.merge_page(page, &self.context, &self.limiter, merge)).await
            };
            match page.await {
                Ok(page) => {
                    backoff.succeed();
                    records += page.records;
                    metrics.pull_pages.inc();
                    metrics.pulled_records.inc_by(page.records);
                    metrics.pulled_bytes.inc_by(page.bytes);
                    self.merge_refused(page.merged.refused, root).await;
                    if !page.pause.is_zero() {
                        self.context.clock.sleep(page.pause).await;
                    }
                }
                Err(error) => {
                    metrics.pull_retries.get(RetryReason::Failed).inc();
                    let pause = backoff.fail(clock.monotonic(), &mut lock(&self.rng));
                    let source = source.node_id;
                    tracing::info!(%source, %error, ?pause, "a page of the bulk pull failed; retrying");
                    clock.sleep(pause).await;
                }
            }
        }
        // With a ghost, this node would reject the value from a source that has more room.
        copy.ignore_evictions(|_slot| true);
        // `finish` skips versions of removed values whose timestamps are too far ahead of the local clock. Slot handoff
        // copies them later.
        let _ahead = copy
            .without_marks()
            .finish(&self.context, |_slot| Some(root));
        records
    }

    /// Merges records that this node has refused because their timestamps are too far ahead of its clock. Retries until
    /// the clock has caught up.
    ///
    /// The records must not be dropped: if the local clock is behind, they may be acknowledged writes from nodes with
    /// correct clocks.
    async fn merge_refused(&self, mut refused: Vec<RefusedRecord>, root: u64) {
        if refused.is_empty() {
            return;
        }
        let NodeContext {
            replica,
            clock,
            metrics,
            ..
        } = &self.context;
        let count = refused.len();
        tracing::warn!(
            refused = count,
            "records of the bulk pull have timestamps too far in the future, because a clock is wrong; retrying"
        );
        metrics.hlc_rejected.inc_by(count as u64);
        let mut backoff = Backoff::new(RETRY_PAUSE_MAX);
        while !refused.is_empty() {
            metrics.pull_retries.get(RetryReason::Refused).inc();
            let pause = backoff.fail(clock.monotonic(), &mut lock(&self.rng));
            clock.sleep(pause).await;
            let records = refused.into_iter().map(|it| (it.key, it.record)).collect();
            let merged = replica.take_over(|_slot| Some(root), records, clock.now());
            refused = merged.refused;
        }
    }

    /// Waits until the source is alive or suspect under the boot id that the ring names.
    ///
    /// A restarted source has another boot id, and no data. Returns false if the source is not alive or suspect under
    /// the expected boot id by `until`. A node that has just started may know the ring before it has seen all members.
    async fn wait_for(&self, source: RingMember, until: Monotonic) -> bool {
        while !self.is_present(source) {
            if self.context.clock.monotonic() >= until {
                return false;
            }
            self.context.clock.sleep(SOURCES_PAUSE).await;
        }
        true
    }

    /// Whether the source is alive or suspect under the boot id that the ring names.
    fn is_present(&self, source: RingMember) -> bool {
        let view = self.context.view.borrow();
        view.member(source.node_id)
            .is_some_and(|member| member.boot_id == source.boot_id && member.liveness.is_present())
    }
}

#[cfg(test)]
mod tests;
