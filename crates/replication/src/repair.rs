//! Anti-entropy: the owners of a slot compare digests of it, and copy the records that they lack.
//!
//! A node compares the slots that it shares with a peer once per `repair.interval`. It also compares them soon after
//! the peer has become reachable, or the ring has changed. If another node has dropped hints for this node, this node
//! compares the slots of those hints without delay.
//!
//! A slot is copied only if its digests differ in two consecutive comparisons, because a single difference may be a
//! write in progress. The peer does not send records that this node has, or that it has already evicted or expired.
//! [`Copier`] limits the rate of copies and reduces it under load.
//!
//! If two nodes have evicted different values of a slot, their digests differ even after a copy. The slot is not copied
//! again until its data changes on one of the nodes.
//!
//! A node compares a slot only if it is a *full* owner, which means that it has every write that was acknowledged under
//! earlier owners. Until then, *slot handoff* (module `slot_copy`) pulls the slot from other nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt as _;
use rand::{RngExt as _, rngs::StdRng};

use crate::{
    clock::Monotonic,
    context::NodeContext,
    key::Slot,
    ring::RingMember,
    slot_copy::{polling::with_timeout, slots::Slots},
    slot_set::SlotSet,
    store::Fingerprint,
    transport::{COMPARED_SLOTS_MAX, CallError, LinkState, SlotComparison, SlotDigest},
};

mod agreements;
mod copy;
mod marks;
#[cfg(test)]
mod tests;

pub use self::{
    agreements::Agreements,
    copy::{Copier, Settle},
    marks::Marks,
};

/// How often to check whether a comparison is due.
const TICK: Duration = Duration::from_millis(500);
/// Delay of a comparison after a peer has become reachable or the ring has changed, so that hints and slot handoff run
/// first.
const SETTLE_DELAY: Duration = Duration::from_secs(2);
/// Delay after a failed comparison, and after this node has refused records because their timestamps are too far ahead
/// of its clock.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Delay between a comparison that finds a difference and the one that confirms it.
const CONFIRM_DELAY: Duration = Duration::from_millis(500);
/// Time between two comparisons with a peer, as a share of `repair.interval`. It is below 1, because differences also
/// have to be confirmed and copied within the interval.
const INTERVAL_SHARE: std::ops::Range<f64> = 0.7..0.95;

/// The repair task of one node.
pub struct Repair {
    context: NodeContext,
    slots: Arc<Slots>,
    agreements: Agreements,
    /// Longest time between two comparisons with one peer.
    interval: Duration,
    rng: StdRng,
    copier: Copier,
    /// Reachable peers, and when the next comparison with each is due.
    due: BTreeMap<RingMember, Monotonic>,
    /// For each peer, the slots with records that this node refused because their timestamps are too far ahead of the
    /// local clock, and when to compare them again.
    refused: BTreeMap<RingMember, (SlotSet, Monotonic)>,
    /// The reachable peers with which a comparison of marked slots has failed, and none has succeeded since.
    failed: BTreeSet<RingMember>,
    /// The slot at which the last comparison with a peer failed.
    resume_at: BTreeMap<RingMember, Slot>,
    /// Hash of the ring at the last check.
    ring: u64,
    /// Slots whose digests differ although there is nothing to copy, because one node has evicted values that the other
    /// still has.
    ///
    /// The map holds the slot's fingerprints (digests of its records and of its ghosts) on this node and on the peer.
    /// The slot is copied again when either node has a new record or ghost (version of a removed value) in it. The size
    /// is bounded by the number of slots times the number of peers.
    known_differences: BTreeMap<(RingMember, Slot), (Fingerprint, Fingerprint)>,
}

impl Repair {
    /// Creates the task without starting it. It compares the shared slots with each peer at least once per `interval`.
    /// `rng` spreads the comparisons over time.
    pub fn new(
        context: NodeContext,
        slots: Arc<Slots>,
        agreements: Agreements,
        interval: Duration,
        copier: Copier,
        rng: StdRng,
    ) -> Self {
        Self {
            copier,
            context,
            slots,
            agreements,
            interval,
            rng,
            due: BTreeMap::new(),
            refused: BTreeMap::new(),
            failed: BTreeSet::new(),
            resume_at: BTreeMap::new(),
            ring: 0,
            known_differences: BTreeMap::new(),
        }
    }

    pub async fn run(mut self) {
        loop {
            tokio::select! {
                biased;
                () = self.context.map.to_repair.marked.notified() => {}
                () = self.context.clock.tick(TICK) => {}
            }
            self.run_once().await;
            // A recovering node does not know the other members yet.
            if !self.context.wal.is_recovering() {
                let agreed = self.agreements.oldest_millis();
                self.context.store.hold_tombstones(agreed);
            }
        }
    }

    /// Runs all comparisons that are due.
    async fn run_once(&mut self) {
        #[cfg(feature = "planted-bugs")]
        if crate::planted::disables_repair() {
            return;
        }
        let now = self.context.clock.monotonic();
        self.update_peers(now);
        let marked = self.context.map.to_repair.take();
        if !marked.is_empty() {
            for peer in self.due.keys().copied().collect::<Vec<_>>() {
                if !self.compare(peer, Some(&marked)).await {
                    self.failed.insert(peer);
                    let retry = self.context.clock.monotonic() + RETRY_DELAY;
                    (self.due.entry(peer)).and_modify(|due| *due = retry.min(*due));
                }
            }
        }
        let again = self.refused.iter().filter(|(_, (_, at))| *at <= now);
        for peer in again.map(|(peer, _)| *peer).collect::<Vec<_>>() {
            if let Some((slots, _)) = self.refused.remove(&peer) {
                let _complete = self.compare(peer, Some(&slots)).await;
            }
        }
        let due = self.due.iter().filter(|(_, at)| **at <= now);
        for peer in due.map(|(peer, _)| *peer).collect::<Vec<_>>() {
            let began = self.context.replica.now_millis(self.context.clock.now());
            let is_complete = self.compare(peer, None).await;
            if is_complete {
                self.failed.remove(&peer);
                self.report_agreement(peer, began).await;
            }
            let pause = if is_complete {
                self.interval.mul_f64(self.rng.random_range(INTERVAL_SHARE))
            } else {
                RETRY_DELAY
            };
            let next = self.context.clock.monotonic() + pause;
            self.due.insert(peer, next);
        }
        if self.failed.is_empty() {
            self.context.map.to_repair.finish();
        }
    }

    /// Reports to a peer that this node has everything that the peer had at `agreed_millis`.
    ///
    /// The peer keeps a tombstone until such a report shows that this node has received it. Sends no report if this
    /// node has refused records of the peer, or if any slot is unsettled. An owner of an unsettled slot may not be
    /// full, so the comparison may have skipped that slot.
    async fn report_agreement(&self, peer: RingMember, agreed_millis: u64) {
        if self.slots.counts().unsettled > 0 || self.refused.contains_key(&peer) {
            return;
        }
        let report = SlotComparison {
            agreed_millis,
            ..SlotComparison::default()
        };
        let reported = async {
            // After the report, the peer purges tombstones. A power loss must not take them from this node's log.
            if self.context.wal.is_enabled() {
                let synced = self.context.wal.sync().map(Ok::<(), CallError>);
                with_timeout(&*self.context.clock, synced).await?;
            }
            self.ask(peer, report).await
        };
        if let Err(error) = reported.await {
            tracing::debug!(peer = %peer.node_id, %error, "could not report a completed comparison");
        }
    }

    /// Updates the reachable peers, and schedules comparisons if the ring has changed.
    fn update_peers(&mut self, now: Monotonic) {
        let reached: BTreeSet<RingMember> = {
            let view = self.context.view.borrow();
            let others = view.present().filter(|it| it.node_id != view.own);
            let linked =
                others.filter(|it| self.context.transport.reach(it.node_id) == LinkState::Up);
            linked.map(RingMember::of).collect()
        };
        self.due.retain(|peer, _| reached.contains(peer));
        self.refused.retain(|peer, _| reached.contains(peer));
        self.failed.retain(|peer| reached.contains(peer));
        self.known_differences
            .retain(|(peer, _), _| reached.contains(peer));
        let ring = self.context.map.ring.load();
        let ring = ring.as_ref().map_or(0, |ring| ring.hash());
        let has_ring_changed = ring != self.ring;
        self.ring = ring;
        for peer in reached {
            let soon = now + SETTLE_DELAY;
            let due = self.due.entry(peer).or_insert(soon);
            if has_ring_changed {
                *due = (*due).min(soon);
            }
        }
    }

    /// Compares all or some of the slots that this node shares with a peer. Then compares the differing slots again,
    /// and copies those that still differ. Returns whether everything succeeded.
    async fn compare(&mut self, peer: RingMember, only: Option<&SlotSet>) -> bool {
        let (differing, mut is_complete) = self.find_differing(peer, only).await;
        if differing.is_empty() {
            return is_complete;
        }
        self.context.clock.sleep(CONFIRM_DELAY).await;
        let shared = self.shared(peer, Some(&differing));
        let mut confirmed = Vec::new();
        for some in shared.chunks(COMPARED_SLOTS_MAX) {
            match self.differing(peer, some).await {
                Ok(found) => confirmed.extend(found),
                Err(error) => {
                    tracing::debug!(peer = %peer.node_id, %error, "could not compare slots again");
                    is_complete = false;
                }
            }
        }
        let NodeContext { store, metrics, .. } = &self.context;
        metrics.repair_differing.inc_by(confirmed.len() as u64);
        confirmed.retain(|(slot, theirs)| {
            let pair = (store.fingerprint(*slot), *theirs);
            self.known_differences.get(&(peer, *slot)) != Some(&pair)
        });
        // The root of each slot at the time of the comparison. A root identifies the origin of a slot's data. If a slot
        // moves to another root meanwhile, this node rejects the records of the old one.
        let roots = shared.iter().map(|it| (it.slot, it.root)).collect();
        let slots: Vec<Slot> = confirmed.iter().map(|(slot, _)| *slot).collect();
        let mut refused = SlotSet::new();
        is_complete &= self
            .copier
            .copy_all(peer, &slots, &roots, &mut refused)
            .await;
        for (slot, theirs) in confirmed {
            let ours = self.context.store.fingerprint(slot);
            if is_complete && ours.digest != theirs.digest && !refused.contains(slot) {
                self.known_differences.insert((peer, slot), (ours, theirs));
            }
        }
        if !refused.is_empty() {
            let again = self.context.clock.monotonic() + RETRY_DELAY;
            let retry = self.refused.entry(peer);
            let (slots, _) = retry.or_insert_with(|| (SlotSet::new(), again));
            slots.extend(refused.iter());
        }
        is_complete
    }

    /// Runs the first comparison. Returns the slots that differ, possibly only because of writes in progress, and
    /// whether all slots were compared.
    async fn find_differing(
        &mut self,
        peer: RingMember,
        only: Option<&SlotSet>,
    ) -> (SlotSet, bool) {
        let mut shared = self.shared(peer, only);
        // Resume where the last comparison failed. Otherwise the later slots would never be compared if the link fails
        // often.
        let from = self.resume_at.remove(&peer).unwrap_or(Slot(0));
        let position = shared.partition_point(|it| it.slot < from);
        shared.rotate_left(position);
        let mut differing = SlotSet::new();
        for some in shared.chunks(COMPARED_SLOTS_MAX) {
            match self.differing(peer, some).await {
                Ok(found) => {
                    differing.extend(found.into_iter().map(|(slot, _)| slot));
                    let metrics = &self.context.metrics;
                    metrics.repair_compared.inc_by(some.len() as u64);
                }
                Err(error) => {
                    tracing::debug!(peer = %peer.node_id, %error, "could not compare slots");
                    let first = some.first().map(|it| (peer, it.slot));
                    self.resume_at.extend(first);
                    return (differing, false);
                }
            }
        }
        (differing, true)
    }

    /// The slots that both nodes own and of which this node is a full owner. Slots in which this node is not full are
    /// left to slot handoff.
    fn shared(&self, peer: RingMember, only: Option<&SlotSet>) -> Vec<SlotDigest> {
        let snapshot = self.context.map.snapshot.load();
        let is_shared = |slot: &Slot| {
            snapshot.is_full(*slot)
                && snapshot
                    .configuration(*slot)
                    .is_some_and(|configuration| configuration.names(peer))
        };
        let slots: Vec<Slot> = match only {
            Some(only) => only.iter().filter(is_shared).collect(),
            None => snapshot.slots().filter(is_shared).collect(),
        };
        let digest = |slot: Slot| {
            Some(SlotDigest {
                slot,
                root: snapshot.root(slot)?,
                digest: self.context.store.slot_digest(slot),
                values: self.context.store.values_digest(slot),
            })
        };
        slots.into_iter().filter_map(digest).collect()
    }

    /// The slots whose digests differ, with the peer's fingerprints.
    async fn differing(
        &self,
        peer: RingMember,
        digests: &[SlotDigest],
    ) -> Result<Vec<(Slot, Fingerprint)>, CallError> {
        if digests.is_empty() {
            return Ok(Vec::new());
        }
        let comparison = SlotComparison {
            digests: digests.to_vec(),
            agreed_millis: 0,
            flushed: self.context.store.flushed(),
        };
        self.ask(peer, comparison).await
    }

    async fn ask(
        &self,
        peer: RingMember,
        comparison: SlotComparison,
    ) -> Result<Vec<(Slot, Fingerprint)>, CallError> {
        let NodeContext {
            transport, clock, ..
        } = &self.context;
        let differing = transport.compare_slots(peer, comparison);
        with_timeout(&**clock, differing).await
    }
}
