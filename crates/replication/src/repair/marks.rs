//! Raises the marks of slots, so that the store can drop tombstones and ghosts. `store::marks` defines *mark*, *seal* and
//! *cutoff*.
//!
//! Before a full owner raises a mark to a version, it must have every value of the slot up to that version that is or will
//! be on a write quorum. A *round* ensures this without the owners that are offline:
//!
//! 1. This node seals itself and the reachable owners. They return their cutoffs and the digests of their values.
//! 2. If a digest keeps differing from its own, this node copies the slot from that owner.
//! 3. If this node and the owners whose values it has form a cover, it raises its cutoff to the seal.
//! 4. It raises the mark to the version that the cutoffs of such a cover had reached. A cover intersects every write
//!    quorum, and its owners confirm no further value up to their cutoffs.
//!
//! The sealed owners run a round as well, so the mark reaches the seal in this node's next round.

use std::{collections::BTreeMap, time::Duration};

use super::Copier;
use crate::{
    clock::Monotonic,
    context::NodeContext,
    key::Slot,
    ring::{
        RingMember,
        slot::{Configuration, Quorums},
    },
    slot_copy::polling::with_timeout,
    slot_set::SlotSet,
    store::{Eviction, Pressure},
    survey::{Survey, SurveyKind},
    transport::LinkState,
    version::{Stamp, Version},
};

/// How often to check the pressure.
const TICK: Duration = Duration::from_millis(100);
/// Shortest time between two rounds under low pressure.
const ROUND_PAUSE: Duration = Duration::from_secs(1);
/// How far a seal is behind the clock under low and under high pressure. A write that takes longer is repeated with a new
/// version.
const LAG_MILLIS: u64 = 2_000;
const URGENT_LAG_MILLIS: u64 = 500;
/// The slots of one survey.
const SURVEYED_SLOTS_MAX: usize = 2048;
/// After the store has visited this many records to drop tombstones, the task pauses, so that requests can run.
const STEP_RECORDS: usize = 8192;
const STEP_PAUSE: Duration = Duration::from_millis(1);
/// How often digests are compared before a slot is copied. A single difference is usually a write in flight.
const COMPARISONS_MAX: usize = 4;
/// Shortest time between two rounds that copy slots. Digests can differ until anti-entropy has settled a key.
const COPY_PAUSE: Duration = Duration::from_millis(500);
/// For this long after an eviction, a node with `eviction: all` raises marks without a comparison. The digests of
/// evicting owners always differ, and a value that the node lacks counts as evicted.
const EVICTING_TIME: Duration = Duration::from_secs(60);

/// A slot whose mark is to rise.
struct Candidate {
    slot: Slot,
    configuration: Configuration,
    /// The cutoffs of the other owners whose values this node has.
    cutoffs: Vec<Stamp>,
}

impl Candidate {
    /// The highest version that the cutoffs of a cover have reached, if this node's cutoff is `own`. `None` if the compared
    /// owners form no cover.
    fn covered(&self, own: Version, quorums: Quorums) -> Option<Version> {
        let others = self.cutoffs.iter().map(|it| own.min(Version::new(*it, 0)));
        let mut cutoffs = Vec::from_iter(others.chain([own]));
        cutoffs.sort_unstable();
        let cover = quorums.cover(self.configuration.owners().len());
        cutoffs.iter().rev().nth(cover.checked_sub(1)?).copied()
    }
}

/// An index into the candidates, and the cutoff that another owner has reported for its slot.
type Reported = (usize, Stamp);

/// The task that raises the marks of one node.
pub struct Marks {
    context: NodeContext,
    quorums: Quorums,
    copier: Copier,
    /// The store's number of evictions at the last check, and until when the node counts as evicting.
    evictions: (u64, Monotonic),
    /// The earliest start of a round that may copy slots.
    next_copy: Monotonic,
}

impl Marks {
    pub const fn new(context: NodeContext, quorums: Quorums, copier: Copier) -> Self {
        Self {
            context,
            quorums,
            copier,
            evictions: (0, Monotonic::ZERO),
            next_copy: Monotonic::ZERO,
        }
    }

    pub async fn run(mut self) {
        let NodeContext {
            store,
            clock,
            wal,
            map,
            ..
        } = self.context.clone();
        while wal.is_recovering() {
            clock.sleep(TICK).await;
        }
        // The log does not contain the seal.
        if map
            .snapshot
            .load()
            .slots()
            .any(|slot| store.cutoff_and_digest(slot).0.millis() > 0)
        {
            store.raise_seal(self.version_before(0));
        }
        let (mut next_round, mut was_at_limit) = (Monotonic::ZERO, false);
        loop {
            clock.tick(TICK).await;
            self.note_evictions();
            let pressure = store.pressure();
            if (pressure >= Pressure::High || clock.monotonic() >= next_round)
                && wal.check_writable().is_ok()
                && self.round(pressure).await
            {
                next_round = clock.monotonic() + ROUND_PAUSE;
            }
            was_at_limit = self.log_limit(was_at_limit);
        }
    }

    /// Logs when a round has not brought the tombstones below their limit, and when the pressure has ended again. Returns
    /// the state that was logged last.
    fn log_limit(&self, was_at_limit: bool) -> bool {
        let store = &self.context.store;
        match (was_at_limit, store.pressure()) {
            (false, Pressure::AtLimit) => {
                let bytes_max = store.tombstone_bytes_max();
                tracing::warn!(
                    bytes_max,
                    "tombstones have reached tombstones.bytes_max; deletes and updates wait until enough owners have compared their values"
                );
                true
            }
            (true, Pressure::None | Pressure::Low) => {
                tracing::info!("tombstones are below tombstones.bytes_max again");
                false
            }
            _ => was_at_limit,
        }
    }

    fn note_evictions(&mut self) {
        let stats = self.context.store.stats();
        let evictions = stats.evictions_capacity + stats.evictions_memory;
        if evictions != self.evictions.0 && self.context.store.eviction() == Eviction::All {
            self.evictions = (evictions, self.context.clock.monotonic() + EVICTING_TIME);
        }
    }

    fn version_before(&self, lag_millis: u64) -> Version {
        let now_millis = self.context.replica.now_millis(self.context.clock.now());
        Version::new(Stamp::new(now_millis.saturating_sub(lag_millis), 0), 0)
    }

    /// Raises the marks of the slots that cause pressure here or on another owner, as far as their owners are reachable.
    /// Returns whether there are such slots.
    pub(super) async fn round(&mut self, pressure: Pressure) -> bool {
        let mut slots = self.context.store.take_requested_cutoffs();
        if pressure > Pressure::None {
            slots.extend(self.context.store.slots_to_mark());
        }
        if slots.is_empty() {
            return false;
        }
        self.context.metrics.mark_rounds.inc();
        let may_copy = self.context.clock.monotonic() >= self.next_copy;
        for slots in Vec::from_iter(slots.iter()).chunks(SURVEYED_SLOTS_MAX) {
            let mut candidates = self.candidates(slots);
            let seal = self.next_seal(pressure, &candidates);
            if self.context.clock.monotonic() < self.evictions.1 {
                self.raise(&candidates, None, |_| Some(seal)).await;
            } else {
                self.context.store.raise_seal(seal);
                self.compare_with_owners(&mut candidates, seal, may_copy)
                    .await;
                let mark_of = |it: &Candidate| it.covered(seal, self.quorums);
                self.raise(&candidates, Some(seal), mark_of).await;
            }
        }
        self.context.store.drop_covered_ghosts();
        true
    }

    /// Without pressure of its own, the node keeps the seal that another owner has set. A higher one would make that owner
    /// run a further round.
    fn next_seal(&self, pressure: Pressure, candidates: &[Candidate]) -> Version {
        let present = self.context.store.seal().unwrap_or_default();
        let has_peers = candidates
            .iter()
            .any(|it| it.configuration.single_owner().is_none());
        present.max(self.version_before(match pressure {
            Pressure::None => return present,
            Pressure::Low => LAG_MILLIS,
            Pressure::High | Pressure::AtLimit if has_peers => URGENT_LAG_MILLIS,
            Pressure::High | Pressure::AtLimit => 0,
        }))
    }

    /// Those of the slots in which this node is a full owner.
    fn candidates(&self, slots: &[Slot]) -> Vec<Candidate> {
        let snapshot = self.context.map.snapshot.load();
        let candidate = |slot: &Slot| {
            let configuration = snapshot.configuration(*slot)?.clone();
            snapshot.is_full(*slot).then_some(Candidate {
                slot: *slot,
                configuration,
                cutoffs: Vec::new(),
            })
        };
        slots.iter().filter_map(candidate).collect()
    }

    /// Raises the cutoffs and marks of the slots that get a mark from `mark_of`, and are still in their configuration.
    async fn raise(
        &self,
        candidates: &[Candidate],
        cutoff: Option<Version>,
        mark_of: impl Fn(&Candidate) -> Option<Version>,
    ) {
        let NodeContext {
            map, store, clock, ..
        } = &self.context;
        let raise_one = |candidate: &Candidate| {
            let (slot, mark) = (candidate.slot, mark_of(candidate)?);
            let _changes_blocked = map.snapshot.block_changes();
            (map.snapshot.is_current(slot, candidate.configuration.id())).then_some(())?;
            if let Some(cutoff) = cutoff {
                store.raise_cutoff(slot, cutoff);
            }
            (mark.stamp.millis() > 0).then(|| store.raise_mark(slot, mark))
        };
        let mut visited = 0;
        for candidate in candidates {
            visited += raise_one(candidate).unwrap_or(0);
            if visited >= STEP_RECORDS {
                visited = 0;
                clock.sleep(STEP_PAUSE).await;
            }
        }
        clock.sleep(STEP_PAUSE).await;
    }

    /// Compares the candidates with all their reachable owners, not only with a cover. This node then also gets the values
    /// that are on fewer owners than a write quorum, such as those written at level `ONE`.
    async fn compare_with_owners(
        &mut self,
        candidates: &mut [Candidate],
        seal: Version,
        may_copy: bool,
    ) {
        let mut by_peer = BTreeMap::<RingMember, Vec<usize>>::new();
        for (index, candidate) in candidates.iter().enumerate() {
            let owners = candidate.configuration.owners().iter();
            for peer in owners.filter(|it| it.node_id != self.context.own) {
                by_peer.entry(*peer).or_default().push(index);
            }
        }
        for (peer, indexes) in by_peer {
            if self.context.transport.reach(peer.node_id) == LinkState::Up {
                let compared = self.compare(peer, candidates, indexes, seal, may_copy);
                for (index, cutoff) in compared.await {
                    candidates[index].cutoffs.push(cutoff);
                }
            }
        }
    }

    /// Returns those of the indexes for whose slots this node has the values that the peer had when it reported its cutoff.
    async fn compare(
        &mut self,
        peer: RingMember,
        candidates: &[Candidate],
        mut indexes: Vec<usize>,
        seal: Version,
        may_copy: bool,
    ) -> Vec<Reported> {
        let (mut complete, mut open) = (Vec::new(), BTreeMap::new());
        for _ in 0..COMPARISONS_MAX {
            let (equal, differing) = self.seal_peer(peer, candidates, &indexes, seal).await;
            complete.extend(equal);
            open = BTreeMap::from_iter(differing);
            indexes = open.keys().copied().collect();
        }
        if indexes.is_empty() || !may_copy {
            return complete;
        }
        self.next_copy = self.context.clock.monotonic() + COPY_PAUSE;
        let copied = indexes.iter().map(|index| &candidates[*index]);
        let roots: BTreeMap<_, _> = copied
            .map(|it| (it.slot, it.configuration.id().root))
            .collect();
        let (slots, mut refused) = (Vec::from_iter(roots.keys().copied()), SlotSet::new());
        if self
            .copier
            .copy_all(peer, &slots, &roots, &mut refused)
            .await
        {
            indexes.retain(|index| !refused.contains(candidates[*index].slot));
            // If the peer is still in the configuration, it has not deleted the slot during the copy.
            let (equal, differing) = self.seal_peer(peer, candidates, &indexes, seal).await;
            let before_copy = |(index, _): Reported| Some((index, *open.get(&index)?));
            complete.extend(equal.into_iter().chain(differing).filter_map(before_copy));
        }
        complete
    }

    /// Seals a peer. Returns the slots whose values equal this node's, and those whose values differ. Slots in which the
    /// peer has another configuration are in neither list.
    async fn seal_peer(
        &self,
        peer: RingMember,
        candidates: &[Candidate],
        indexes: &[usize],
        seal: Version,
    ) -> (Vec<Reported>, Vec<Reported>) {
        let NodeContext {
            store,
            transport,
            clock,
            ..
        } = &self.context;
        let (mut equal, mut differing) = (Vec::new(), Vec::new());
        if indexes.is_empty() {
            return (equal, differing);
        }
        let slots = indexes.iter().map(|index| &candidates[*index]);
        let survey = Survey {
            slots: slots.map(|it| (it.slot, it.configuration.id())).collect(),
            subject: SurveyKind::Seal(seal),
        };
        let own = |index: &usize| store.values_digest(candidates[*index].slot).digest;
        // Under load, the peer's digest often equals the one that this node had before the call, but not the one after it.
        let before = Vec::from_iter(indexes.iter().map(own));
        let result = match with_timeout(&**clock, transport.survey(peer, survey)).await {
            Ok(result) => result,
            Err(error) => {
                tracing::debug!(peer = %peer.node_id, %error, "could not seal an owner");
                return (equal, differing);
            }
        };
        let answers = (result.votes.iter()).zip(result.digests.into_iter().zip(result.cutoffs));
        for ((index, before), (vote, (theirs, cutoff))) in indexes.iter().zip(before).zip(answers) {
            match vote {
                None => {}
                Some(_) if theirs == before || theirs == own(index) => equal.push((*index, cutoff)),
                Some(_) => differing.push((*index, cutoff)),
            }
        }
        (equal, differing)
    }
}

#[cfg(test)]
mod tests;
