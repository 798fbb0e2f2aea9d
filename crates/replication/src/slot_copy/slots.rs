//! The slots of one node: the [`SlotTable`] behind a lock, and the effects of its changes.
//!
//! After each change of the table, [`Slots`] moves slots to new configurations (lists of owners), deletes data that
//! this node no longer needs, and publishes a new *snapshot*: a read-only copy of the slots' states, which requests use
//! without locking the table. The rules are in `ring::slot` and `ring::table`. [`rounds`](super::rounds) decides which
//! peers to ask and what to copy.
//!
//! An owner is *full* if it has every write that was acknowledged under earlier owners. A slot is *settled* when all of
//! its owners are full. A *pull* asks a peer for its state of a slot. The data is copied separately. A *root*
//! identifies the origin of a slot's data, and changes when the slot is declared lost. Nodes reject records of another
//! root than their own. An owner that is not full *carries* the earlier configuration that it left, if it was full
//! there.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
};

use shard_cache_membership::identity::{BootId, NodeId};
use tokio::sync::Notify;

#[cfg(feature = "planted-bugs")]
use crate::planted;
use crate::{
    clock::Clock,
    cluster_map::ClusterMap,
    context::NodeContext,
    hints::PendingHints,
    key::Slot,
    local_reads::Grantor,
    removal::{Removed, remove},
    ring::{
        Ring, RingMember,
        operator_commands::OperatorCommands,
        slot::{JoinState, Quorums},
        table::{
            Availability, Backlog, DropReason, Question, Reply, SavedSlot, SlotCounts, SlotStatus,
            SlotTable,
        },
    },
    slot_set::SlotSet,
    store::Store,
    sync::{Mutex, MutexGuard, lock},
    telemetry::{Metrics, RemovalReason},
    wal::Wal,
};

/// The slots to copy from each source, with their state on the source.
pub(super) type Copies = BTreeMap<RingMember, BTreeMap<Slot, SlotStatus>>;

/// The replies of some peers.
pub(super) type Replies = Vec<(RingMember, Vec<Reply>)>;

/// About this many records are deleted in one step, which takes a few milliseconds.
const STEP_RECORDS: usize = 4096;
/// Maximum number of intents that one search for late ones examines.
const INTENTS_MAX: usize = 1024;

pub struct Slots {
    table: Mutex<SlotTable>,
    map: ClusterMap,
    store: Arc<Store>,
    wal: Wal,
    grantor: Arc<Grantor>,
    clock: Arc<dyn Clock>,
    hints: Arc<PendingHints>,
    metrics: Arc<Metrics>,
    /// Notified after changes of slots, because this node may have to ask its peers about them.
    pub(super) has_news: Notify,
    /// Notified when slots may have been queued for copying, or have become awaited.
    pub(super) has_copies: Notify,
    /// Notified when slots wait for [`move_batch`](Self::move_batch).
    pub(super) has_move_batches: Notify,
    on_loss: OnLoss,
    /// Until when slots may be declared lost with [`OnLoss::Manual`], in milliseconds since the Unix epoch.
    losses_accepted_until: AtomicU64,
    /// Number of slots that have lost their data and wait for an operator to accept the loss.
    losses_waiting: AtomicUsize,
    /// Set if slots have not moved, because the disk fails or permits still run.
    has_blocked_moves: AtomicBool,
}

/// What happens when the data of a slot is lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OnLoss {
    /// The slot is declared lost at once, and accepts requests again.
    Auto,
    /// Requests for the slot fail until an operator accepts the loss.
    Manual,
}

impl Slots {
    pub fn new(
        table: SlotTable,
        context: &NodeContext,
        hints: Arc<PendingHints>,
        on_loss: OnLoss,
    ) -> Self {
        let slots = Self {
            table: Mutex::new(table),
            map: context.map.clone(),
            store: Arc::clone(&context.store),
            wal: context.wal.clone(),
            grantor: Arc::clone(context.replica.grantor()),
            clock: Arc::clone(&context.clock),
            hints,
            metrics: Arc::clone(&context.metrics),
            has_news: Notify::new(),
            has_copies: Notify::new(),
            has_move_batches: Notify::new(),
            on_loss,
            losses_accepted_until: AtomicU64::new(0),
            losses_waiting: AtomicUsize::new(0),
            has_blocked_moves: AtomicBool::new(false),
        };
        let snapshot = lock(&slots.table).snapshot();
        slots.map.snapshot.publish(snapshot, |_| {});
        slots
    }

    /// Puts each slot that has no configuration yet into its first one, with the owners that `ring` assigns. `ring` is
    /// the first ring of a new cluster.
    pub fn form(&self, ring: &Ring) {
        self.change(|table| table.form(ring));
    }

    /// Sets the ring, which determines the owners that each slot should have.
    pub fn set_ring(&self, ring: Arc<Ring>) {
        self.change(|table| table.set_ring(ring));
    }

    /// See [`SlotTable::postpone_moves`].
    pub fn postpone_moves(&self, is_postponing: bool) {
        self.change(|table| table.postpone_moves(is_postponing));
    }

    /// Moves the slots that have waited for the disk or for permits to expire, if they may move now.
    pub(super) fn resume_moves(&self) {
        if !self.wal.is_blocked() && self.has_blocked_moves.swap(false, Ordering::Relaxed) {
            self.change(|_| ());
        }
    }

    /// Moves the next slots after a change of the ring.
    pub(super) fn move_batch(&self) {
        self.change(SlotTable::begin_move_batch);
    }

    /// Sets the members that are alive or suspect. The table needs them for gradual moves, which change the owners of a
    /// slot in several steps.
    pub fn set_present_members(&self, present: BTreeSet<RingMember>) {
        // This method is called after every change of the member view. If the present members are still the same, the
        // tasks that ask peers must not wake up.
        if !lock(&self.table).are_present_members(&present) {
            self.change(|table| table.set_present_members(present));
        }
    }

    /// Applies the commands of operators: the data of members that an operator has declared permanently lost counts as
    /// lost.
    ///
    /// With `OnLoss::Manual`, this node may declare slots lost until the time `losses_accepted_until`, in milliseconds
    /// since the Unix epoch.
    pub fn apply_commands(&self, commands: &OperatorCommands, losses_accepted_until: u64) {
        self.losses_accepted_until
            .store(losses_accepted_until, Ordering::Relaxed);
        self.change(|table| table.forget(commands.forgotten()));
    }

    /// Whether data may be given up without a further command of an operator.
    pub fn accepts_losses(&self, now_millis: u64) -> bool {
        match self.on_loss {
            OnLoss::Auto => true,
            OnLoss::Manual => now_millis < self.losses_accepted_until.load(Ordering::Relaxed),
        }
    }

    /// Number of slots that this node would declare lost if an operator accepted the loss.
    pub fn losses_waiting(&self) -> usize {
        self.losses_waiting.load(Ordering::Relaxed)
    }

    /// Resets all slots under a new boot id. The caller then has to clear the store.
    pub fn start_over(&self, own: RingMember) {
        self.change(|table| table.start_over(own));
    }

    /// Resets all slots if the store has no record, so that no write is acknowledged afterwards. Returns whether it has.
    pub fn start_over_if_empty(&self) -> bool {
        self.change(|table| {
            self.close(table, &SlotSet::all(self.map.partitioner.slots));
            let stats = self.store.stats();
            let is_empty = stats.entries + stats.tombstones == 0;
            if is_empty {
                table.start_over(table.own());
            }
            is_empty
        })
    }

    /// Continues the states of the slots after a restart. See [`SlotTable::restore`].
    pub fn restore(&self, slots: Vec<Option<SavedSlot>>, former_boots: Vec<BootId>) {
        self.change(|table| table.restore(slots, former_boots));
    }

    /// Appends the state and the data of a slot to the write-ahead log.
    pub fn checkpoint(&self, slot: Slot) {
        self.save(&lock(&self.table), slot);
        self.store.checkpoint(slot);
    }

    fn save(&self, table: &SlotTable, slot: Slot) {
        if let Some(saved) = table.saved(slot) {
            self.wal.append_slot(slot, &saved);
        }
    }

    /// Appends the changed states to the write-ahead log. Call this before the changes have any effect.
    fn save_changes(&self, table: &mut SlotTable) {
        if self.wal.is_enabled() {
            for slot in table.take_unsaved().iter() {
                self.save(table, slot);
            }
        }
    }

    pub fn counts(&self) -> SlotCounts {
        lock(&self.table).counts()
    }

    /// Marks this node as shutting down. See [`SlotTable::leave`]. This call does not wait.
    pub fn leave(&self) {
        self.change(SlotTable::leave);
    }

    /// Number of slots that would lose data or availability if this node exited now.
    pub fn dependent_slots(&self) -> usize {
        lock(&self.table).dependent_slots()
    }

    pub fn backlog(&self) -> Backlog {
        lock(&self.table).backlog()
    }

    pub fn quorums(&self) -> Quorums {
        lock(&self.table).quorums()
    }

    /// Counts the slots that have a quorum if exactly these members are reachable.
    pub fn availability(&self, reached: &BTreeSet<RingMember>) -> Availability {
        lock(&self.table).availability(reached)
    }

    /// See [`SlotTable::slots_needing`].
    pub fn needing(
        &self,
        nodes: &BTreeSet<NodeId>,
        is_reached: impl Fn(RingMember) -> bool,
    ) -> (usize, BTreeSet<NodeId>) {
        lock(&self.table).slots_needing(nodes, is_reached)
    }

    /// See [`SlotTable::slots_needing_former_self`].
    pub fn needing_former_self(&self, active: &BTreeSet<NodeId>) -> usize {
        lock(&self.table).slots_needing_former_self(active)
    }

    /// Whether any slot is changing its owners. Takes constant time.
    pub fn are_moving(&self) -> bool {
        lock(&self.table).are_moving()
    }

    /// Whether all slots are settled.
    pub fn is_settled(&self) -> bool {
        lock(&self.table).is_settled()
    }

    /// Deletes the data of slots that this node does not own if they have an intent. A page, hint or write-back can arrive
    /// after the slot's copy was deleted. Its intents would stay forever, because only owners resolve them.
    pub(super) fn drop_late_intents(&self) {
        let snapshot = self.map.snapshot.load();
        let keys = self.store.intents_older_than(u64::MAX, INTENTS_MAX);
        let slots: SlotSet = keys.iter().map(|key| snapshot.slot(key)).collect();
        let mut table = lock(&self.table);
        if slots.iter().filter(|it| table.repeat_drop(*it)).count() > 0 {
            self.apply_changes(&mut table);
        }
    }

    /// Records the state of the slots on a peer, and replies to its questions, each of which asks for this node's state
    /// of one slot. Also returns the node id and boot id under which this node replies.
    pub fn reply_to(&self, peer: RingMember, questions: &[Question]) -> (RingMember, Vec<Reply>) {
        let mut table = lock(&self.table);
        let before = table.changes();
        for question in questions {
            if let Some(status) = &question.status {
                table.observe(peer, question.slot, status);
            }
        }
        self.apply_changes(&mut table);
        let urgent: SlotSet = questions
            .iter()
            .filter(|it| table.must_pull_now(it))
            .map(|it| it.slot)
            .collect();
        let mut replies: Vec<_> = questions
            .iter()
            .filter_map(|question| table.reply(question))
            .collect();
        self.save_changes(&mut table);
        let (own, is_changed) = (table.own(), table.changes() != before);
        drop(table);
        if !urgent.is_empty() {
            self.map.stale.mark(urgent.iter());
        }
        if is_changed {
            self.has_news.notify_one();
            self.has_copies.notify_waiters();
        }
        // `summary` is a digest of this node's data of the slot. It is computed only now, after the table has answered
        // the pulls. It therefore includes every write that this node has acknowledged in a configuration below the one
        // that the pull names.
        for reply in replies.iter_mut().filter(|reply| reply.is_answered) {
            reply.summary = self.store.slot_summary(reply.slot);
            reply.horizon = self.store.horizon(reply.slot);
        }
        (own, replies)
    }

    fn change<R>(&self, change: impl FnOnce(&mut SlotTable) -> R) -> R {
        let mut table = lock(&self.table);
        let result = change(&mut table);
        self.apply_changes(&mut table);
        if table.has_move_batches() {
            self.has_move_batches.notify_one();
        }
        drop(table);
        self.has_news.notify_one();
        result
    }

    /// Applies the effects of a change: moves slots, deletes data, and publishes a snapshot.
    fn apply_changes(&self, table: &mut SlotTable) {
        let mut has_moved = false;
        loop {
            // A restart would undo a move that the log lacks (rule 1).
            if self.wal.is_blocked() {
                self.has_blocked_moves.store(true, Ordering::Relaxed);
                break;
            }
            let moves = table.moves_if(|| has_moved || self.begin_move());
            if moves.is_empty() {
                break;
            }
            has_moved = true;
            let carrying = table.carrying(&moves);
            if !carrying.is_empty() {
                self.close(table, &carrying);
                for slot in carrying.iter() {
                    if self.map.snapshot.take_carried(slot) {
                        table.saw(slot);
                    }
                }
            }
            // Clears each moving slot's flag for "answered operations while carrying a configuration". The flag applies
            // only to the configuration that the slot leaves.
            for to in &moves {
                let _stale = self.map.snapshot.take_carried(to.slot);
            }
            table.apply_moves(moves);
        }
        self.save_changes(table);
        for (reason, slots) in table.take_drops() {
            let reason = match reason {
                DropReason::HandedOver => RemovalReason::HandedOver,
                DropReason::Lost => RemovalReason::SlotLost,
                DropReason::NewRoot => RemovalReason::NewRoot,
                DropReason::NotInLog => RemovalReason::NotInLog,
            };
            let with_data = slots.iter().filter(|it| self.store.slot_digest(*it) != 0);
            let what = Removed::Slots(with_data.count());
            remove(&self.metrics, what, reason, || {
                self.store.drop_slots(&slots)
            });
        }
        self.publish(table, &SlotSet::new());
        if has_moved {
            self.grantor.end_move(self.clock.monotonic());
        }
    }

    /// Whether this node may leave configurations. A reader that stays in one relies on this node's permit until it expires.
    fn begin_move(&self) -> bool {
        // The last permit can expire right after the check.
        self.has_blocked_moves.store(true, Ordering::SeqCst);
        let may_move = self.grantor.begin_move(self.clock.monotonic());
        self.has_blocked_moves.store(!may_move, Ordering::SeqCst);
        may_move
    }

    /// Closes slots. When the call returns, all operations that this node has begun on them have completed. The node
    /// rejects further operations until the next `apply_changes` opens the slots again.
    fn close(&self, table: &mut SlotTable, slots: &SlotSet) {
        self.publish(table, slots);
        self.store.fence(slots);
    }

    /// Publishes a new snapshot if anything has changed. In it, the slots in `closed` reject operations.
    fn publish(&self, table: &mut SlotTable, closed: &SlotSet) {
        self.save_changes(table);
        let before = self.map.snapshot.load();
        if let Some(snapshot) = table.refresh(&before, closed) {
            self.map.snapshot.publish(snapshot, |snapshot| {
                if self.store.promises() > 0 {
                    self.store.doubt(snapshot.newly_full(&before));
                }
            });
            self.map.changed.notify_waiters();
        }
    }

    /// Locks the table. Do not hold the guard across an await.
    pub(super) fn table(&self) -> MutexGuard<'_, SlotTable> {
        lock(&self.table)
    }

    /// Splits replies into steps for [`take`](Self::take), because a slot that has settled with other owners is deleted
    /// at once. All replies about one slot are in the same step.
    pub(super) fn steps(&self, replies: Replies) -> Vec<Replies> {
        let own = lock(&self.table).own();
        let all = replies.iter().flat_map(|(_, replies)| grants(replies));
        let deleted: SlotSet = all
            .filter(|(reply, grant)| reply.is_settled && !grant.configuration.names(own))
            .map(|(reply, _)| reply.slot)
            .filter(|slot| self.store.slot_digest(*slot) != 0)
            .collect();
        if deleted.len() <= 1 {
            return vec![replies];
        }
        let slots_max = (STEP_RECORDS / self.records_per_slot().max(1)).max(1);
        let deleted = Vec::from_iter(deleted.iter());
        let empty = Vec::from_iter(replies.iter().map(|(peer, _)| (*peer, Vec::new())));
        let mut steps = vec![empty; deleted.len().div_ceil(slots_max)];
        for (peer, (_, replies)) in replies.into_iter().enumerate() {
            for reply in replies {
                let step = deleted.binary_search(&reply.slot).unwrap_or(0) / slots_max;
                steps[step][peer].1.push(reply);
            }
        }
        steps
    }

    /// Estimates the mean number of values in the slots that this node owns.
    fn records_per_slot(&self) -> usize {
        let Some(ring) = self.map.ring.load_full() else {
            return 0;
        };
        let (shape, members) = (ring.shape(), ring.members().len());
        let copies = usize::from(shape.slots) * members.min(shape.replication_factor.into());
        self.store.stats().entries * members / copies.max(1)
    }

    /// Applies the replies of peers. Queues and returns the slots whose data this node must copy from a peer before that
    /// peer's reply counts towards making this node full.
    pub(super) fn take(&self, replies: &[(RingMember, Vec<Reply>)]) -> Copies {
        let mut table = lock(&self.table);
        self.join(&mut table, replies);
        for (peer, replies) in replies {
            for (reply, grant) in grants(replies) {
                table.observe(*peer, reply.slot, &status(grant));
                if reply.is_settled {
                    table.note_settled(reply.slot, &grant.configuration);
                }
            }
        }
        self.apply_changes(&mut table);
        self.follow(&mut table, replies);
        let copies = self.count_merged(&mut table, replies);
        self.apply_changes(&mut table);
        drop(table);
        self.has_copies.notify_waiters();
        copies
    }

    /// For each slot without a configuration, enters the highest configuration that a peer has reported. If several
    /// peers have reported it, prefers the state of a peer that is full.
    fn join(&self, table: &mut SlotTable, replies: &[(RingMember, Vec<Reply>)]) {
        let mut best: BTreeMap<Slot, &JoinState> = BTreeMap::new();
        let rank = |grant: &JoinState| (grant.configuration.clone(), grant.is_full);
        for (reply, grant) in replies.iter().flat_map(|(_, replies)| grants(replies)) {
            if table.is_unknown(reply.slot) {
                let held = best.entry(reply.slot).or_insert(grant);
                if rank(held) < rank(grant) {
                    *held = grant;
                }
            }
        }
        for (slot, grant) in best {
            table.join(slot, grant.clone());
        }
    }

    /// If a peer has reported a higher (newer) root for a slot than this node has, switches the slot to that root. The
    /// slots are closed while their old data is deleted.
    fn follow(&self, table: &mut SlotTable, replies: &[(RingMember, Vec<Reply>)]) {
        let below: Vec<(Slot, &JoinState)> = replies
            .iter()
            .flat_map(|(_, replies)| grants(replies))
            .map(|(reply, grant)| (reply.slot, grant))
            .filter(|(slot, grant)| table.is_below(*slot, grant))
            .collect();
        if below.is_empty() {
            return;
        }
        let slots: SlotSet = below.iter().map(|(slot, _)| *slot).collect();
        self.close(table, &slots);
        for (slot, grant) in below {
            table.follow(slot, grant.clone());
        }
        self.forget_hints(&slots);
    }

    /// Drops hints for slots whose root has changed, because the owners would reject these records of the old root.
    fn forget_hints(&self, slots: &SlotSet) {
        let snapshot = self.map.snapshot.load();
        self.hints.forget(|key| slots.contains(snapshot.slot(key)));
    }

    /// Processes the answers to pulls. If the peer has no data of a slot, or the same as this node, the answer counts at
    /// once towards making this node full. Queues and returns the other slots, which must be copied before the answer
    /// counts. Answers of full owners are processed first, because one of them is enough.
    fn count_merged(&self, table: &mut SlotTable, replies: &[(RingMember, Vec<Reply>)]) -> Copies {
        let mut answers: Vec<(RingMember, &Reply)> = replies
            .iter()
            .flat_map(|(peer, replies)| replies.iter().map(|reply| (*peer, reply)))
            .filter(|(_, reply)| reply.is_answered)
            .collect();
        let is_full = |reply: &Reply| reply.grant.as_ref().is_some_and(|grant| grant.is_full);
        answers.sort_by_key(|(_, reply)| !is_full(reply));
        let mut differing = Vec::new();
        for (peer, reply) in answers {
            if !table.is_wanting(reply.slot) {
                continue;
            }
            // `summary` is a digest of the slot's data. It also includes the versions that nodes keep of removed values
            // (ghosts, floor and mark). If this node lacked these versions, it would accept older records from other
            // owners.
            let is_merged =
                reply.summary == 0 || reply.summary == self.store.slot_summary(reply.slot);
            #[cfg(feature = "planted-bugs")]
            let is_merged = is_merged || planted::Bug::EmptyIsFull.is_planted();
            if is_merged {
                if let Some(horizon) = reply.horizon {
                    self.store.raise_horizon(reply.slot, horizon);
                }
                table.take_reply(peer, reply);
            } else {
                differing.push((peer, reply));
            }
        }
        let mut copies = Copies::new();
        let mut from_full: BTreeSet<Slot> = BTreeSet::new();
        for (peer, reply) in differing {
            let slot = reply.slot;
            let state = table.state(slot).filter(|_| table.is_wanting(slot));
            let (Some(state), Some(grant)) = (state, &reply.grant) else {
                continue;
            };
            if from_full.contains(&slot) || grant.configuration != *state.configuration() {
                continue;
            }
            // This node has already copied the peer's writes from lower configurations, and the peer no longer
            // acknowledges writes in them. Another copy is useful only if the peer is now full.
            let is_copied = state.answers().iter().any(|answer| answer.by == peer);
            if is_copied && !grant.is_full {
                continue;
            }
            if grant.is_full {
                from_full.insert(slot);
            }
            table.queue_copy(peer, slot);
            copies.entry(peer).or_default().insert(slot, status(grant));
        }
        copies
    }

    /// Counts a peer's answers to pulls towards making this node full. Call this after the peer's data has been copied.
    pub(super) fn count_copied(&self, peer: RingMember, replies: &[Reply]) {
        self.change(|table| {
            for reply in replies {
                table.take_reply(peer, reply);
            }
        });
    }

    /// Makes this node full in the slots for which successors complete a cover.
    pub(super) fn recover(&self) {
        let mut table = lock(&self.table);
        let recovered = table.recover();
        if recovered > 0 {
            self.metrics.slots_recovered.inc_by(recovered as u64);
            self.apply_changes(&mut table);
        }
    }

    /// Begins new roots for the slots whose owners can never form a cover again. If this node has every acknowledged write
    /// of a slot, that is no loss, and needs no operator.
    pub(super) fn declare_losses(&self, now_millis: u64) {
        let mut table = lock(&self.table);
        let (complete, lost) = table.without_cover();
        let may_declare = self.accepts_losses(now_millis);
        let waiting = if may_declare { 0 } else { lost.len() };
        if self.losses_waiting.swap(waiting, Ordering::Relaxed) < waiting {
            tracing::error!(
                slots = waiting,
                "slots have lost their data and wait for an operator: `shard-cache cluster health` lists the steps"
            );
        }
        let lost = if may_declare { lost } else { SlotSet::new() };
        let renewed: SlotSet = complete.iter().chain(lost.iter()).collect();
        if renewed.is_empty() {
            return;
        }
        self.close(&mut table, &renewed);
        for slot in renewed.iter() {
            if table.declare_lost(slot) && lost.contains(slot) {
                self.metrics.slots_lost.inc();
                tracing::error!(%slot, "a slot was declared lost: too many of its owners have lost their memory");
            }
        }
        // Opens the slots again, even if none has a new root.
        self.apply_changes(&mut table);
        drop(table);
        self.forget_hints(&renewed);
        if !complete.is_empty() {
            let slots = complete.len();
            tracing::info!(
                slots,
                "slots continue with all their data, without the owners that have ended"
            );
        }
    }

    /// Publishes which slots wait for failed members. Checks `slots`, or all slots if it is `None`.
    pub(super) fn note_stalls(&self, slots: Option<&SlotSet>, failed: &BTreeSet<NodeId>) {
        if failed.is_empty() {
            return self.map.stalls.set(BTreeMap::new());
        }
        let table = lock(&self.table);
        let mut stalls = slots.map_or_else(BTreeMap::new, |_| self.map.stalls.all());
        for slot in slots.unwrap_or_else(|| table.unsettled()).iter() {
            match table.stall(slot, |it| failed.contains(&it.node_id)) {
                Some(stall) => stalls.insert(slot, stall),
                None => stalls.remove(&slot),
            };
        }
        self.map.stalls.set(stalls);
    }
}

/// Pairs each reply with its grant, and skips replies without a grant. A *grant* is the slot's state on the replying
/// node, which a joining node may take over.
fn grants(replies: &[Reply]) -> impl Iterator<Item = (&Reply, &JoinState)> {
    let replies = replies.iter();
    replies.filter_map(|reply| Some((reply, reply.grant.as_ref()?)))
}

/// The slot's state on the node that sent this grant.
pub(super) fn status(grant: &JoinState) -> SlotStatus {
    SlotStatus {
        configuration: grant.configuration.clone(),
        is_full: grant.is_full,
    }
}
