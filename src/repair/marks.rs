//! Raises the marks of slots, so that the store can drop tombstones and ghosts. `store::marks` defines *mark* and *seal*.
//!
//! Before a full owner raises a mark to a version, it must have every acknowledged value of the slot up to that version.
//! A *round* ensures this without the owners that are offline:
//!
//! 1. This node seals itself and the reachable owners at the version. They return the digests of their values.
//! 2. If a digest keeps differing from its own, this node copies the slot from that owner.
//! 3. If this node and the owners whose values it has form a cover, it raises the mark. A cover intersects every write
//!    quorum, so no write up to the version was or will be acknowledged without one of these owners.

use std::{collections::BTreeMap, time::Duration};

use super::{Agreements, Copier};
use crate::{
    clock::Monotonic,
    context::NodeContext,
    key::Slot,
    protocol::Feature,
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
/// How far a mark stays behind the last anti-entropy while a member cannot be sealed. It exceeds usual deadlines.
const UNSEALED_LAG_MILLIS: u64 = 10_000;
/// The slots of one survey.
const SURVEYED_SLOTS_MAX: usize = 2048;
/// How often digests are compared before a slot is copied. A single difference is usually a write in flight.
const COMPARISONS_MAX: usize = 4;
/// For this long after an eviction, a node with `eviction: all` raises marks without a comparison. The digests of
/// evicting owners always differ, and a value that the node lacks counts as evicted.
const EVICTING_TIME: Duration = Duration::from_secs(60);

/// A slot whose mark is to rise.
struct Candidate {
    slot: Slot,
    configuration: Configuration,
    /// The owners whose values this node has, including itself.
    compared: usize,
}

/// The task that raises the marks of one node.
pub struct Marks {
    context: NodeContext,
    agreements: Agreements,
    quorums: Quorums,
    copier: Copier,
    /// The store's number of evictions at the last check, and until when the node counts as evicting.
    evictions: (u64, Monotonic),
}

impl Marks {
    pub const fn new(
        context: NodeContext,
        agreements: Agreements,
        quorums: Quorums,
        copier: Copier,
    ) -> Self {
        Self {
            context,
            agreements,
            quorums,
            copier,
            evictions: (0, Monotonic::ZERO),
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
            .any(|slot| store.mark(slot).is_some())
        {
            store.raise_seal(self.version_before(0));
        }
        let (mut next_round, mut was_at_limit) = (Monotonic::ZERO, false);
        loop {
            clock.sleep(TICK).await;
            self.note_evictions();
            let pressure = store.pressure();
            let is_due = pressure == Pressure::Low && clock.monotonic() >= next_round;
            if is_due || pressure >= Pressure::High {
                self.round(pressure).await;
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

    /// Raises the marks of the slots that cause the pressure, as far as their owners are reachable.
    pub(super) async fn round(&mut self, pressure: Pressure) {
        self.context.metrics.mark_rounds.inc();
        let can_seal =
            Feature::Seals.is_supported_by_offline_members_too(&self.context.view.borrow());
        for slots in self
            .context
            .store
            .slots_to_mark()
            .chunks(SURVEYED_SLOTS_MAX)
        {
            let mut candidates = self.candidates(slots);
            if !can_seal {
                // Anti-entropy has given all members the same records up to this time.
                let millis = self
                    .agreements
                    .mutual_millis()
                    .saturating_sub(UNSEALED_LAG_MILLIS);
                let agreed = Version::new(Stamp::new(millis, 0), 0);
                self.raise(
                    &candidates,
                    agreed.min(self.version_before(UNSEALED_LAG_MILLIS)),
                );
                continue;
            }
            let has_peers = candidates
                .iter()
                .any(|it| it.configuration.sole_owner().is_none());
            let seal = self.version_before(match pressure {
                Pressure::None | Pressure::Low => LAG_MILLIS,
                Pressure::High | Pressure::AtLimit if has_peers => URGENT_LAG_MILLIS,
                Pressure::High | Pressure::AtLimit => 0,
            });
            if self.context.clock.monotonic() >= self.evictions.1 {
                self.context.store.raise_seal(seal);
                self.compare_with_owners(&mut candidates, seal).await;
                candidates.retain(|it| {
                    it.compared >= self.quorums.cover(it.configuration.owners().len())
                });
            }
            self.raise(&candidates, seal);
            // Lets other tasks of this thread run.
            self.context.clock.sleep(Duration::from_millis(1)).await;
        }
        self.context.store.drop_covered_ghosts();
    }

    /// Those of the slots in which this node is a full owner.
    fn candidates(&self, slots: &[Slot]) -> Vec<Candidate> {
        let snapshot = self.context.map.snapshot.load();
        let candidate = |slot: &Slot| {
            let configuration = snapshot.configuration(*slot)?.clone();
            snapshot.is_full(*slot).then_some(Candidate {
                slot: *slot,
                configuration,
                compared: 1,
            })
        };
        slots.iter().filter_map(candidate).collect()
    }

    /// Raises the marks of the slots that are still in their configuration.
    fn raise(&self, candidates: &[Candidate], version: Version) {
        let NodeContext { map, store, .. } = &self.context;
        if version.stamp.millis() == 0 {
            return;
        }
        for Candidate {
            slot,
            configuration,
            ..
        } in candidates
        {
            let _changes_blocked = map.snapshot.block_changes();
            if map.snapshot.is_current(*slot, configuration.id()) {
                store.raise_mark(*slot, version);
            }
        }
    }

    /// Compares the candidates with all their reachable owners, not only with a cover. This node then also gets the values
    /// that are on fewer owners than a write quorum, such as those written at level `ONE`.
    async fn compare_with_owners(&mut self, candidates: &mut [Candidate], seal: Version) {
        let mut by_peer = BTreeMap::<RingMember, Vec<usize>>::new();
        for (index, candidate) in candidates.iter().enumerate() {
            let owners = candidate.configuration.owners().iter();
            for peer in owners.filter(|it| it.node_id != self.context.own) {
                by_peer.entry(*peer).or_default().push(index);
            }
        }
        for (peer, indexes) in by_peer {
            if self.context.transport.reach(peer.node_id) == LinkState::Up {
                for index in self.compare(peer, (candidates, indexes), seal).await {
                    candidates[index].compared += 1;
                }
            }
        }
    }

    /// Returns those of the indexes for whose slots this node has the values that the peer had when it was sealed.
    async fn compare(
        &mut self,
        peer: RingMember,
        (candidates, mut open): (&[Candidate], Vec<usize>),
        seal: Version,
    ) -> Vec<usize> {
        let mut complete = Vec::new();
        for _ in 0..COMPARISONS_MAX {
            let (equal, differing) = self.seal_peer(peer, (candidates, &open), seal).await;
            complete.extend(equal);
            open = differing;
        }
        let copied = open.iter().map(|index| &candidates[*index]);
        let roots: BTreeMap<_, _> = copied
            .map(|it| (it.slot, it.configuration.id().root))
            .collect();
        let (slots, mut refused) = (Vec::from_iter(roots.keys().copied()), SlotSet::new());
        if self
            .copier
            .copy_all(peer, &slots, &roots, &mut refused)
            .await
        {
            open.retain(|index| !refused.contains(candidates[*index].slot));
            // If the peer is still in the configuration, it has not deleted the slot during the copy.
            let (equal, differing) = self.seal_peer(peer, (candidates, &open), seal).await;
            complete.extend(equal.into_iter().chain(differing));
        }
        complete
    }

    /// Seals a peer. Returns the indexes of the slots whose values equal this node's, and those of the slots whose values
    /// differ. Slots in which the peer has another configuration are in neither list.
    async fn seal_peer(
        &self,
        peer: RingMember,
        (candidates, indexes): (&[Candidate], &[usize]),
        seal: Version,
    ) -> (Vec<usize>, Vec<usize>) {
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
        let answers = result.votes.iter().zip(result.digests);
        for ((index, before), (vote, theirs)) in indexes.iter().zip(before).zip(answers) {
            match vote {
                None => {}
                Some(_) if theirs == before || theirs == own(index) => equal.push(*index),
                Some(_) => differing.push(*index),
            }
        }
        (equal, differing)
    }
}

#[cfg(all(test, not(feature = "race")))]
mod tests;
