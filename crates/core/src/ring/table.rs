//! The slot table: the state of all slots on one node, the configurations that they move to, and the *questions* to
//! send. A question asks a peer for its state of one slot.
//!
//! The table is a pure state machine. `slot_copy::slots` exchanges the messages, copies the data, and publishes the
//! [`SlotSnapshot`].
//!
//! An owner is *full* if it has every write that was acknowledged in earlier configurations. A slot is *settled* when
//! all of its owners are full. A settled slot causes no messages and no work.
//!
//! The ring determines the *wanted* owners of a slot. A slot *moves* when this node adopts a higher configuration of
//! it. This happens if the current owners are not the wanted ones, or if a peer is in a higher configuration with the
//! wanted owners.
//!
//! A *root* identifies the origin of a slot's data, and changes when the slot is declared lost. While a slot is
//! *closed*, this node answers no operations on it. A *cover* is enough owners of one configuration to intersect every
//! write quorum. `docs/internals/slots.md` has the numbered rules.
//!
//! Invariants:
//! - A slot's configuration only rises within its root, and a root is only replaced by a higher one.
//! - A slot is settled only after all of its owners have reported that they are full in its configuration.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use shard_cache_membership::identity::BootId;

use super::{
    Ring, RingMember,
    slot::{
        Configuration, JoinState, LossEvidence, OnSettled, Quorums, SlotState, state::AfterLoss,
    },
    slot_snapshot::{Newcomers, Role, SlotAccess, SlotSnapshot},
};
use crate::{
    key::{Partitioner, Slot},
    slot_set::SlotSet,
};

mod availability;
mod backlog;
mod copy_queue;
mod moves;
mod questions;
mod saved;
mod successors;

pub use availability::{Availability, Stall};
pub use backlog::Backlog;
pub use copy_queue::Urgency;
pub use moves::Move;
pub use questions::{EXCHANGE_SLOTS_MAX, Question, QuestionBatch, Reply, SlotStatus};
pub use saved::SavedSlot;

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct SlotCounts {
    /// Slots whose configuration this node does not know yet.
    pub unknown: usize,
    /// Slots that this node owns but has not copied completely.
    pub wanting: usize,
    /// Slots that are not settled, as far as this node knows. Includes `unknown`, `wanting`, and slots that may
    /// still have to move.
    pub unsettled: usize,
}

/// Why this node deletes its copy of a slot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DropReason {
    /// The slot has settled with other owners (rule 15).
    HandedOver,
    /// This node has declared the slot lost (rule 16).
    Lost,
    /// Another node has begun a new root (rule 17).
    NewRoot,
    /// The write-ahead log has no state of the slot.
    NotInLog,
}

pub struct SlotTable {
    partitioner: Partitioner,
    own: RingMember,
    quorums: Quorums,
    ring: Option<Arc<Ring>>,
    /// The members that are alive or suspect. Empty until the node has set them.
    present: BTreeSet<RingMember>,
    cells: Vec<Cell>,
    /// Slots that may have to move to another configuration.
    dirty: SlotSet,
    /// Slots that become `dirty` in [later batches](Self::begin_move_batch).
    unchecked: SlotSet,
    /// The slots that would have moved, while [moves are postponed](Self::postpone_moves).
    postponed: Option<SlotSet>,
    /// Slots that are not settled, as far as this node knows.
    unsettled: SlotSet,
    /// Slots to ask peers about even if they seem to be settled, because a peer may be in another configuration or
    /// root.
    rechecks: SlotSet,
    /// Slots that this node has to copy, and that requests on this or another node wait for.
    awaited: SlotSet,
    /// The slots to copy from each source.
    copy_queue: BTreeMap<RingMember, SlotSet>,
    /// Slots whose data has to be deleted. They are closed until then.
    drops: BTreeMap<Slot, DropReason>,
    /// Members that operators have declared permanently lost. Bounded by
    /// [`FORGOTTEN_MAX`](super::operator_commands::FORGOTTEN_MAX).
    forgotten: BTreeSet<RingMember>,
    /// Slots that have changed since the last published snapshot.
    stale: SlotSet,
    /// Slots whose state has changed since it was last saved for the write-ahead log.
    unsaved: SlotSet,
    /// The boot ids whose successor this node is.
    former_boots: Vec<BootId>,
    /// This node is shutting down, and waits until other nodes have copied its slots.
    is_leaving: bool,
    /// Number of rounds so far. In each round, this node asks its peers about some of the slots that are not settled.
    round: u32,
    /// Counts changes of the slots' state, such as a move or an owner that becomes full. Callers compare two readings
    /// to detect progress.
    changes: u64,
}

#[derive(Clone, Default)]
struct Cell {
    state: Option<SlotState>,
    /// Owners that are known to be full in the current configuration. Emptied when the slot is settled.
    full: Vec<RingMember>,
    newcomers: Newcomers,
    /// Whether a recheck asks all peers. The first one in a configuration asks only its owners, which are usually the
    /// nodes that have rejected a request.
    rechecks_all_peers: bool,
    /// The highest configuration number seen in this root.
    number: u32,
    /// The highest configuration above the current one that a peer has reported.
    higher: Option<Configuration>,
    /// A peer is in a lower configuration that already has the wanted owners.
    ///
    /// The peer will therefore not move to this node's configuration, whose owners are not the wanted ones. This node
    /// skips the gradual steps and creates a higher configuration with the wanted owners, which the peer adopts.
    is_peer_staying_below: bool,
    /// Number of rounds with questions about this slot since its last change, including the current round.
    idle_rounds: u8,
}

impl SlotTable {
    pub fn new(partitioner: impl Into<Partitioner>, own: RingMember, quorums: Quorums) -> Self {
        let partitioner = partitioner.into();
        let slots = partitioner.slots;
        Self {
            partitioner,
            own,
            quorums,
            ring: None,
            present: BTreeSet::new(),
            cells: vec![Cell::default(); usize::from(slots)],
            dirty: SlotSet::new(),
            unchecked: SlotSet::new(),
            postponed: None,
            unsettled: SlotSet::all(slots),
            rechecks: SlotSet::new(),
            awaited: SlotSet::new(),
            copy_queue: BTreeMap::new(),
            drops: BTreeMap::new(),
            forgotten: BTreeSet::new(),
            stale: SlotSet::all(slots),
            unsaved: SlotSet::new(),
            former_boots: Vec::new(),
            is_leaving: false,
            round: 0,
            changes: 0,
        }
    }

    /// Resets all slots after the node has discarded its data and taken a new boot id.
    pub fn start_over(&mut self, own: RingMember) {
        *self = Self {
            forgotten: std::mem::take(&mut self.forgotten),
            present: std::mem::take(&mut self.present),
            changes: self.changes + 1,
            ..Self::new(self.partitioner, own, self.quorums)
        };
    }

    pub const fn own(&self) -> RingMember {
        self.own
    }

    pub const fn changes(&self) -> u64 {
        self.changes
    }

    /// Enters the first configurations of a cluster, for all slots without a configuration (rule 14).
    pub fn form(&mut self, ring: &Ring) {
        let mut known: HashMap<u64, Configuration> = HashMap::new();
        for slot in self.all_slots() {
            if self.cells[slot.index()].state.is_some() {
                continue;
            }
            let configuration = known
                .entry(ring.configuration(slot).owners)
                .or_insert_with(|| Configuration::first(ring.bootstrap(), owners_of(ring, slot)));
            let state = SlotState::form(configuration.clone(), self.own);
            self.enter(slot, state);
        }
    }

    /// Sets the ring, which determines the wanted owners of each slot. If it replaces another one, the slots move
    /// [in batches](Self::begin_move_batch).
    pub fn set_ring(&mut self, ring: Arc<Ring>) {
        let all = SlotSet::all(self.slots());
        match self.ring.replace(ring) {
            Some(_) => self.move_in_batches(&all),
            None => self.dirty = all,
        }
    }

    /// Declares members permanently lost. When this node decides whether a slot is lost (rule 16), it then treats their
    /// data as lost, as if they had restarted.
    pub fn forget(&mut self, members: impl Iterator<Item = RingMember>) {
        self.forgotten.extend(members);
    }

    /// Schedules questions to peers about a slot, even if the slot seems to be settled. Call this when an owner has
    /// rejected an operation because it is in another configuration.
    pub fn recheck(&mut self, slot: Slot) {
        if slot.index() < self.cells.len() {
            self.rechecks.insert(slot);
            self.await_slot(slot);
        }
    }

    /// Records that a request waits for a slot.
    fn await_slot(&mut self, slot: Slot) {
        if self.is_wanting(slot) && self.awaited.insert(slot) {
            self.changes += 1;
        }
    }

    /// Whether a request waits for a slot that this node has to copy.
    pub fn is_awaited(&self, slot: Slot) -> bool {
        self.awaited.contains(slot)
    }

    /// Replaces the state of a slot, because this node has learned its first configuration or enters another root.
    fn enter(&mut self, slot: Slot, state: SlotState) {
        let cell = &mut self.cells[slot.index()];
        *cell = Cell {
            number: state.configuration().number(),
            state: Some(state),
            ..Cell::default()
        };
        self.rechecks.remove(slot);
        self.dirty.insert(slot);
        self.configuration_changed(slot);
    }

    /// Resets the state that depends on the slot's configuration. Call this after the configuration has changed.
    fn configuration_changed(&mut self, slot: Slot) {
        self.changes += 1;
        let cell = &mut self.cells[slot.index()];
        cell.full.clear();
        cell.idle_rounds = 0;
        cell.is_peer_staying_below = false;
        cell.rechecks_all_peers = false;
        self.cancel_copies(slot);
        self.unsettled.insert(slot);
        self.stale.insert(slot);
        self.unsaved.insert(slot);
        self.note_self_full(slot);
    }

    fn note_self_full(&mut self, slot: Slot) {
        let state = self.cells[slot.index()].state.as_ref();
        if state.is_some_and(SlotState::is_full) {
            self.note_full(slot, self.own);
        }
    }

    /// Records that a member is full in the slot's current configuration. When all owners are full, the slot becomes
    /// settled (rule 15).
    fn note_full(&mut self, slot: Slot, member: RingMember) {
        let cell = &mut self.cells[slot.index()];
        let Some(state) = &mut cell.state else { return };
        let configuration = state.configuration().clone();
        if !configuration.names(member) || cell.full.contains(&member) {
            return;
        }
        cell.full.push(member);
        cell.idle_rounds = 0;
        self.changes += 1;
        if cell.full.len() == configuration.owners().len() {
            self.note_settled(slot, &configuration);
        }
    }

    /// Records that all owners are full in a configuration (rule 15). Either every owner has reported that it is full,
    /// or a peer has reported that the slot is settled.
    pub fn note_settled(&mut self, slot: Slot, configuration: &Configuration) {
        if !self.unsettled.contains(slot) {
            return;
        }
        let own = self.own;
        let Some(cell) = self.cells.get_mut(slot.index()) else {
            return;
        };
        let is_in_it = |state: &&mut SlotState| {
            state.configuration() == configuration && !state.is_wanting(own)
        };
        let Some(state) = cell.state.as_mut().filter(is_in_it) else {
            return;
        };
        self.changes += 1;
        cell.full = Vec::new();
        cell.newcomers = Newcomers::default();
        self.unsettled.remove(slot);
        // Checks the slot for a move again, because the next step of a gradual move waits until the slot is settled.
        self.dirty.insert(slot);
        self.stale.insert(slot);
        self.unsaved.insert(slot);
        if state.succeeds_owner(own, &self.former_boots) {
            return;
        }
        match state.settle(configuration, own) {
            OnSettled::Keep => {}
            OnSettled::DropCopy => {
                self.drops.insert(slot, DropReason::HandedOver);
            }
        }
    }

    /// Schedules the deletion of a slot's data again if it has settled with other owners (rule 15). Returns whether it has.
    /// A node that is not in the ring keeps its data, because it copies its future slots before it enters.
    pub fn repeat_drop(&mut self, slot: Slot) -> bool {
        let own = self.own;
        let is_member = (self.ring.as_ref()).is_some_and(|it| it.members().contains(&own));
        let is_foreign = self.state(slot).is_some_and(|state| {
            !state.configuration().names(own) && !state.succeeds_owner(own, &self.former_boots)
        });
        is_member
            && is_foreign
            && self.is_settled()
            && self.drops.insert(slot, DropReason::HandedOver).is_none()
    }

    /// Enters the configuration of `grant` if this node has no configuration of the slot yet (rule 13). Returns whether
    /// it entered the configuration. `grant` must be the state with the highest configuration among those that peers
    /// have returned.
    pub fn join(&mut self, slot: Slot, grant: JoinState) -> bool {
        let Some(cell) = self.cells.get(slot.index()) else {
            return false;
        };
        if cell.state.is_some() {
            return false;
        }
        match SlotState::join(grant, self.own) {
            Some(state) => {
                self.enter(slot, state);
                true
            }
            None => false,
        }
    }

    pub fn is_unknown(&self, slot: Slot) -> bool {
        let cell = self.cells.get(slot.index());
        cell.is_some_and(|cell| cell.state.is_none())
    }

    pub fn is_wanting(&self, slot: Slot) -> bool {
        self.state(slot)
            .is_some_and(|state| state.is_wanting(self.own))
    }

    pub fn state(&self, slot: Slot) -> Option<&SlotState> {
        self.cells.get(slot.index())?.state.as_ref()
    }

    /// Whether the slot has a lower root on this node than in `grant`, the state that a peer has returned.
    pub fn is_below(&self, slot: Slot, grant: &JoinState) -> bool {
        self.state(slot)
            .is_some_and(|state| grant.configuration.root() > state.configuration().root())
    }

    /// Follows a peer to a higher root (rule 17), and schedules the slot's data for deletion. The caller must close the
    /// slot first.
    pub fn follow(&mut self, slot: Slot, grant: JoinState) {
        let own = self.own;
        let Some(state) = &mut self.cells[slot.index()].state else {
            return;
        };
        if state.follow(grant, own) {
            let state = state.clone();
            self.enter(slot, state);
            self.drops.insert(slot, DropReason::NewRoot);
        }
    }

    /// Removes slots from the rechecks after peers have been asked about them.
    pub fn finish_rechecks(&mut self, slots: &SlotSet) {
        for slot in slots.iter() {
            self.rechecks.remove(slot);
        }
    }

    /// Slots for which this node has to begin a new root (rule 16): first those of which it has every acknowledged write,
    /// then those that are lost. For all of them, this node is the first owner, all members of the ring have answered, and
    /// too few owners still have their data to form a cover.
    pub fn without_cover(&self) -> (SlotSet, SlotSet) {
        let (mut complete, mut lost) = (SlotSet::new(), SlotSet::new());
        for slot in self.unsettled.iter() {
            let state = self.state(slot).filter(|state| state.is_wanting(self.own));
            match state.and_then(|state| self.declaration(state)) {
                Some((_, AfterLoss::Complete)) => complete.insert(slot),
                Some((_, AfterLoss::KeepCopy | AfterLoss::DropCopy)) => lost.insert(slot),
                None => continue,
            };
        }
        (complete, lost)
    }

    /// The state of the slot after a declaration of loss; `None` if this node must not declare the slot lost, or not
    /// yet.
    fn declaration(&self, state: &SlotState) -> Option<(SlotState, AfterLoss)> {
        let ring = self.ring.as_ref()?;
        let answers = state.answers();
        let answered = |member: &RingMember| {
            *member == self.own || answers.iter().any(|answer| answer.by == *member)
        };
        if !ring.members().iter().all(answered) {
            return None;
        }
        let evidence = LossEvidence {
            replies_needed: ring.members().len(),
            has_ended: &|member| self.has_ended(state, member),
            former_boots: &self.former_boots,
        };
        let mut declared = state.clone();
        let after = declared.declare_lost(self.own, self.quorums, &evidence)?;
        Some((declared, after))
    }

    /// Declares a slot lost if rule 16 permits it, and may schedule its data for deletion. The caller must close the
    /// slot first. Returns whether it was declared lost.
    pub fn declare_lost(&mut self, slot: Slot) -> bool {
        let state = self.state(slot).filter(|state| state.is_wanting(self.own));
        let Some((declared, after)) = state.and_then(|state| self.declaration(state)) else {
            return false;
        };
        self.enter(slot, declared);
        match after {
            AfterLoss::Complete | AfterLoss::KeepCopy => {}
            AfterLoss::DropCopy => {
                self.drops.insert(slot, DropReason::Lost);
            }
        }
        true
    }

    /// Takes the slots whose data has to be deleted.
    pub fn take_drops(&mut self) -> BTreeMap<DropReason, SlotSet> {
        let mut drops: BTreeMap<DropReason, SlotSet> = BTreeMap::new();
        for (slot, reason) in std::mem::take(&mut self.drops) {
            drops.entry(reason).or_default().insert(slot);
        }
        drops
    }

    /// Whether all slots are settled, so that there is nothing to ask peers.
    pub fn is_settled(&self) -> bool {
        self.unsettled.is_empty() && self.rechecks.is_empty() && !self.has_postponed_moves()
    }

    pub const fn quorums(&self) -> Quorums {
        self.quorums
    }

    pub const fn has_ring(&self) -> bool {
        self.ring.is_some()
    }

    pub fn are_moving(&self) -> bool {
        self.ring.is_some() && (!self.unsettled.is_empty() || self.has_postponed_moves())
    }

    pub fn counts(&self) -> SlotCounts {
        let postponed = self.postponed.iter().flat_map(SlotSet::iter);
        let postponed = postponed.filter(|it| !self.unchecked.contains(*it));
        let waiting = postponed.chain(self.unchecked.iter());
        let mut counts = SlotCounts {
            unsettled: self.unsettled.len()
                + waiting.filter(|it| !self.unsettled.contains(*it)).count(),
            ..SlotCounts::default()
        };
        for slot in self.unsettled.iter() {
            counts.unknown += usize::from(self.is_unknown(slot));
            counts.wanting += usize::from(self.is_wanting(slot));
        }
        counts
    }

    /// Number of slots that would lose data or availability if this node exited now. A slot counts if this node owns
    /// it, or if its owners still have to copy it.
    pub fn dependent_slots(&self) -> usize {
        self.all_slots()
            .filter(|slot| self.depends_on_own_copy(*slot))
            .count()
    }

    fn depends_on_own_copy(&self, slot: Slot) -> bool {
        let cell = &self.cells[slot.index()];
        let Some(state) = &cell.state else {
            return false;
        };
        let owners = state.configuration().owners();
        if owners.contains(&self.own) {
            return true;
        }
        // If the full owners form a cover, the slot tolerates as many lost owners as a settled one, and no longer needs
        // this node's copy.
        let is_covered = || cell.full.len() >= self.quorums.cover(owners.len());
        let is_present =
            |owner: &RingMember| self.present.is_empty() || self.present.contains(owner);
        let may_copy = |owner: &RingMember| !cell.full.contains(owner) && is_present(owner);
        let is_needed = || cell.full.is_empty() || owners.iter().any(may_copy);
        self.unsettled.contains(slot) && !is_covered() && is_needed()
    }

    /// The snapshot that operations use.
    pub fn snapshot(&self) -> SlotSnapshot {
        SlotSnapshot::new(self.partitioner, |slot| self.access(slot, &SlotSet::new()))
    }

    /// Builds a new snapshot from `published` and all changes since its publication. Returns `None` if nothing has
    /// changed. The slots in `closed` are closed in the new snapshot: this node answers no operations on them until the
    /// next refresh.
    pub fn refresh(&mut self, published: &SlotSnapshot, closed: &SlotSet) -> Option<SlotSnapshot> {
        let mut stale = std::mem::take(&mut self.stale);
        stale.extend(closed.iter());
        if stale.is_empty() {
            return None;
        }
        let snapshot = published.with(&stale, |slot| self.access(slot, closed));
        self.stale
            .extend(closed.iter().chain(self.drops.keys().copied()));
        Some(snapshot)
    }

    fn access(&self, slot: Slot, closed: &SlotSet) -> Option<SlotAccess> {
        let cell = self.cells.get(slot.index())?;
        let state = cell.state.as_ref()?;
        let full = Newcomers::among(state.configuration(), |it| cell.full.contains(&it));
        Some(SlotAccess {
            configuration: state.configuration().clone(),
            role: Role {
                is_owner: state.configuration().names(self.own),
                is_full: state.is_full(),
                is_closed: closed.contains(slot) || self.drops.contains_key(&slot),
                newcomers: cell.newcomers.without(full),
                carry: state.carry(self.quorums).map(Box::new),
            },
        })
    }

    fn slots(&self) -> u16 {
        u16::try_from(self.cells.len()).unwrap_or(u16::MAX)
    }

    fn all_slots(&self) -> impl Iterator<Item = Slot> + use<> {
        (0..self.slots()).map(Slot)
    }
}

fn owners_of(ring: &Ring, slot: Slot) -> Box<[RingMember]> {
    ring.owners(slot).iter().copied().collect()
}
