//! The questions that nodes ask each other about their slots, and the replies. A *question* asks a peer for its state
//! of one slot. A node sends questions in periodic *rounds*, and this module limits how often it asks, and about how
//! many slots. The comment of `ring::table` defines *full*, *settled* and *root*. A *pull* is a question of an owner
//! that has to copy the slot. Its reply includes a digest of the slot's data, which is copied separately.

use std::collections::BTreeMap;

use shard_cache_membership::identity::BootId;

use super::SlotTable;
use crate::{
    key::Slot,
    ring::{
        RingMember,
        slot::{Configuration, JoinState, PullReply, SlotState},
    },
    slot_set::SlotSet,
};

/// Maximum number of slots in one request to a peer. Further slots follow in the next request.
pub const EXCHANGE_SLOTS_MAX: usize = 512;
/// A [`QuestionBatch`] ends with the slot that brings it to this many questions. The node applies the replies in one step,
/// which delays the requests of its thread.
const BATCH_QUESTIONS_MAX: usize = 4096;
/// Limits the backoff for a slot whose state does not change. A node asks about the slot in every second round, then in
/// every fourth, and so on, up to an interval of 2^`INTERVAL_LOG2_MAX` rounds.
const INTERVAL_LOG2_MAX: u8 = 3;
/// Each doubling of the unsettled slots above this number doubles the interval of those that wait for a copy or for other
/// nodes. Their interval is then *stretched*.
const UNSTRETCHED_SLOTS_MAX: usize = 1024;
/// An interval is stretched by at most this many doublings.
const STRETCH_LOG2_MAX: u32 = 3;

/// In every fourth round, a node sends the pulls of a slot to all peers, and not only to the slot's current and former
/// owners.
const ALL_PEERS_INTERVAL_LOG2: u32 = 2;

/// If a slot is still unknown after this many rounds with questions about it, a node asks all peers, and not only the
/// owners that its ring names.
const UNKNOWN_ROUNDS_MAX: u8 = 2;

/// A slot counts as [repeated](QuestionBatch::repeats) after this many rounds with questions about it and without news.
const FRESH_ROUNDS: u8 = 2;

/// A node that shuts down asks about all unsettled slots in every round, once at most this many are left.
const LEAVING_SLOTS_MAX: usize = 2048;

/// The state of a slot on one node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlotStatus {
    pub configuration: Configuration,
    pub is_full: bool,
}

/// A question to a peer about a slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Question {
    pub slot: Slot,
    /// The slot's state on the asking node; `None` if it has no configuration yet.
    pub status: Option<SlotStatus>,
    /// Whether the question is a pull, which also asks for a digest of the data.
    pub is_pull: bool,
    /// Whether a client request waits for the slot. If the peer still has to copy this slot, it copies it before other
    /// slots.
    pub is_awaited: bool,
}

/// All questions about some slots, with one request for each peer.
#[derive(Default, Debug)]
pub struct QuestionBatch {
    pub slots: SlotSet,
    /// How many of the slots were asked about before, without news.
    pub repeats: u32,
    /// At most [`EXCHANGE_SLOTS_MAX`] for each peer.
    pub questions: BTreeMap<RingMember, Vec<Question>>,
}

/// The reply to a [`Question`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reply {
    pub slot: Slot,
    /// The slot's state on the replying node, which a joining node may take over; `None` if it has no configuration
    /// yet.
    pub grant: Option<JoinState>,
    /// The highest configuration in which the replying node was full under its present boot id.
    pub top: Option<Configuration>,
    /// In the answer to a pull, the highest configuration in which the node had every earlier write without being full.
    pub complete: Option<Configuration>,
    /// Whether this answers a pull. The replying node is then in the configuration of the question, and never answers
    /// in a lower one again.
    pub is_answered: bool,
    /// Whether the replying node knows that all owners are full in its configuration.
    pub is_settled: bool,
    /// Digest of everything that the replying node stores for the slot, or 0 unless `is_answered`.
    ///
    /// It is computed after the other fields, so that it includes every write that the node has acknowledged in a lower
    /// configuration.
    pub summary: u64,
    /// In the answer to a pull, the version up to which the node may have forgotten receipt lists of the slot.
    pub horizon: Option<crate::version::Version>,
    /// The boot ids whose successor the replying node is. Empty unless `is_answered`.
    pub former_boots: Vec<BootId>,
}

impl SlotTable {
    /// Marks this node as shutting down. To learn early that it may exit, it then asks about the last unsettled slots in
    /// every round.
    pub fn leave(&mut self) {
        self.is_leaving = true;
        self.query_all_next_round();
    }

    /// Begins a round of questions. If nothing has changed about a slot in the last round, this node asks about it less
    /// often.
    pub fn begin_round(&mut self) {
        let stretch_log2 = self.stretch_log2();
        for slot in self.unsettled.iter() {
            if self.is_slot_due(slot, stretch_log2) {
                let idle_rounds = &mut self.cells[slot.index()].idle_rounds;
                *idle_rounds = (*idle_rounds + 1).min(INTERVAL_LOG2_MAX + 1);
            }
        }
        self.round = self.round.wrapping_add(1);
    }

    /// How often the interval of stretched slots is doubled.
    pub fn stretch_log2(&self) -> u32 {
        let multiple = self.unsettled.len() / UNSTRETCHED_SLOTS_MAX;
        multiple.max(1).ilog2().min(STRETCH_LOG2_MAX)
    }

    /// Whether an unsettled slot is asked about in this round.
    fn is_slot_due(&self, slot: Slot, stretch_log2: u32) -> bool {
        let idle_log2 = self.cells[slot.index()].idle_rounds.saturating_sub(1);
        let is_due = |stretch_log2| is_due(self.round, slot, u32::from(idle_log2) + stretch_log2);
        let needs_answers =
            || self.is_unknown(slot) || (self.is_wanting(slot) && !self.is_queued(slot));
        is_due(0) && (idle_log2 < FRESH_ROUNDS || is_due(stretch_log2) || needs_answers())
    }

    /// Asks about all unsettled slots in the next round, for example because the set of reachable peers has changed.
    pub fn query_all_next_round(&mut self) {
        self.cells.iter_mut().for_each(|cell| cell.idle_rounds = 0);
    }

    /// The next questions to send at once, outside the rounds, because requests wait for their slots.
    pub fn recheck_questions(&mut self, peers: &[RingMember]) -> QuestionBatch {
        let mut batch = self.batch(self.rechecks.iter(), peers);
        for question in batch.questions.values_mut().flatten() {
            question.is_awaited = true;
        }
        for slot in batch.slots.iter() {
            self.cells[slot.index()].rechecks_all_peers = true;
        }
        batch
    }

    /// The next questions of this round, starting at the slot `from`.
    pub fn round_questions(&self, from: Slot, peers: &[RingMember]) -> QuestionBatch {
        let are_all_due = self.is_leaving && self.unsettled.len() <= LEAVING_SLOTS_MAX;
        let stretch_log2 = self.stretch_log2();
        let is_due = |slot: Slot| are_all_due || self.is_slot_due(slot, stretch_log2);
        // Includes `rechecks`, to which `observe` adds a slot if a peer reports a higher root. If that slot is settled
        // here and no request accesses it, this node would otherwise never ask about it and follow that root.
        let is_open = |slot: &Slot| {
            self.rechecks.contains(*slot) || (self.unsettled.contains(*slot) && is_due(*slot))
        };
        self.batch((from.0..self.slots()).map(Slot).filter(is_open), peers)
    }

    /// The questions about as many of these slots as fit into a batch.
    fn batch(&self, slots: impl Iterator<Item = Slot>, peers: &[RingMember]) -> QuestionBatch {
        let mut batch = QuestionBatch {
            slots: SlotSet::new(),
            repeats: 0,
            questions: peers.iter().map(|peer| (*peer, Vec::new())).collect(),
        };
        let (mut total, mut longest, mut owners) = (0, 0, Vec::new());
        for slot in slots {
            owners.clear();
            self.sufficient_peers(slot, &mut owners);
            let lacks_source = || {
                self.is_unknown(slot) && !owners.iter().any(|it| batch.questions.contains_key(it))
            };
            let asked = match owners.is_empty() || lacks_source() {
                true => peers,
                false => &owners,
            };
            for peer in asked {
                if let Some(questions) = batch.questions.get_mut(peer)
                    && let Some(question) = self.question(*peer, slot)
                {
                    questions.push(question);
                    (total, longest) = (total + 1, longest.max(questions.len()));
                }
            }
            batch.slots.insert(slot);
            batch.repeats += u32::from(self.cells[slot.index()].idle_rounds > FRESH_ROUNDS);
            if total >= BATCH_QUESTIONS_MAX || longest >= EXCHANGE_SLOTS_MAX {
                break;
            }
        }
        batch.questions.retain(|_, questions| !questions.is_empty());
        batch
    }

    /// Adds the slot's owners to `owners`, unless other peers may have to be asked as well.
    fn sufficient_peers(&self, slot: Slot, owners: &mut Vec<RingMember>) {
        let cell = &self.cells[slot.index()];
        let is_wide = cell.rechecks_all_peers || cell.state.is_none();
        if (is_wide && self.rechecks.contains(slot)) || self.is_wanting(slot) {
            return;
        }
        match (&cell.state, &self.ring) {
            (Some(state), _) => owners.extend(state.configuration().owners()),
            (None, Some(ring)) if cell.idle_rounds <= UNKNOWN_ROUNDS_MAX => {
                owners.extend(ring.owners(slot).iter());
            }
            (None, _) => {}
        }
    }

    fn question(&self, peer: RingMember, slot: Slot) -> Option<Question> {
        let is_recheck = self.rechecks.contains(slot);
        let cell = self.cells.get(slot.index())?;
        let Some(state) = &cell.state else {
            return Some(Question {
                slot,
                status: None,
                is_pull: false,
                is_awaited: false,
            });
        };
        let is_pull = state.is_wanting(self.own);
        let configuration = state.configuration();
        let owners = configuration.owners();
        // Pulls go to peers that may have data of the slot, and in every fourth round to all others, unless a copy
        // is queued.
        let is_source = || {
            let mut held = state.predecessors().iter();
            owners.contains(&peer)
                || held.any(|held| held.names(peer))
                || (is_due(self.round, slot, ALL_PEERS_INTERVAL_LOG2) && !self.is_queued(slot))
        };
        let is_wide = is_recheck && cell.rechecks_all_peers;
        let is_pull = is_pull && (is_wide || is_source());
        let is_asked = if is_recheck || owners.contains(&self.own) {
            // Also asks owners that are known to be full. If this node cannot reach all owners, one of them may still
            // know that the slot is settled.
            owners.contains(&peer)
        } else {
            // This node does not own the slot and only wants to know when it is settled. It asks one owner per round.
            let turn = self.round as usize + slot.index();
            owners.get(turn % owners.len().max(1)) == Some(&peer)
        };
        (is_wide || is_pull || is_asked).then(|| Question {
            slot,
            status: Some(status(state)),
            is_pull,
            is_awaited: false,
        })
    }

    /// A pull of the slot; `None` unless this node has to copy it.
    pub fn pull(&self, slot: Slot) -> Option<Question> {
        let state = self
            .state(slot)
            .filter(|state| state.is_wanting(self.own))?;
        Some(Question {
            slot,
            status: Some(status(state)),
            is_pull: true,
            is_awaited: self.is_awaited(slot),
        })
    }

    /// Records the state of a slot on a peer. Call it before [`moves`](Self::moves) and [`reply`](Self::reply).
    pub fn observe(&mut self, peer: RingMember, slot: Slot, status: &SlotStatus) {
        let Some(cell) = self.cells.get_mut(slot.index()) else {
            return;
        };
        let Some(state) = &cell.state else { return };
        let (own, theirs) = (state.configuration(), &status.configuration);
        if theirs.root() != own.root() {
            if theirs.root() > own.root() {
                cell.rechecks_all_peers = true;
                self.changes += u64::from(self.rechecks.insert(slot));
            }
            return;
        }
        cell.number = cell.number.max(theirs.number());
        if theirs == own {
            let is_new = || !state.answers().iter().any(|answer| answer.by == peer);
            if state.is_wanting(self.own) && is_new() && !self.is_queued(slot) {
                self.cells[slot.index()].idle_rounds = 0;
            }
            if status.is_full {
                self.note_full(slot, peer);
            }
        } else if theirs > own {
            if cell.higher.as_ref().is_none_or(|held| held < theirs) {
                cell.higher = Some(theirs.clone());
            }
            self.dirty.insert(slot);
        } else if !cell.is_peer_staying_below {
            let wanted = self
                .ring
                .as_ref()
                .map(|ring| ring.configuration(slot).owners);
            let is_wanted = |it: &Configuration| Some(it.id().owners) == wanted;
            if is_wanted(theirs) && !is_wanted(own) {
                cell.is_peer_staying_below = true;
                self.dirty.insert(slot);
            }
        }
    }

    /// Whether the request behind a question may wait for this node's copy. A request from another configuration will be
    /// repeated, and usually finds a quorum without it.
    fn holds_up_request(&self, question: &Question) -> bool {
        let held = self.state(question.slot).map(SlotState::configuration);
        question.is_awaited
            && self.is_wanting(question.slot)
            && question
                .status
                .iter()
                .all(|it| Some(&it.configuration) == held)
    }

    /// Whether this node should pull the slot of a question without waiting for its next round, because an update needs a
    /// cover of full owners. Only the first pull of a peer has this effect, so two owners do not keep prompting each other.
    /// Call it before [`reply`](Self::reply).
    pub fn must_pull_now(&self, question: &Question) -> bool {
        self.holds_up_request(question)
            && !self.is_queued(question.slot)
            && !(question.is_pull && self.is_awaited(question.slot))
    }

    /// Replies to a question. The caller has to set `summary` and `horizon`. A pull is answered only in the
    /// configuration that the pull names (rule 9).
    pub fn reply(&mut self, question: &Question) -> Option<Reply> {
        let own = self.own;
        if self.holds_up_request(question) {
            self.await_slot(question.slot);
        }
        let cell = self.cells.get_mut(question.slot.index())?;
        let mut reply = Reply {
            slot: question.slot,
            grant: None,
            top: None,
            complete: None,
            is_answered: false,
            is_settled: false,
            summary: 0,
            horizon: None,
            former_boots: Vec::new(),
        };
        let Some(state) = &mut cell.state else {
            return Some(reply);
        };
        if let (true, Some(status)) = (question.is_pull, &question.status) {
            let was_seen = state.is_seen();
            let answered = state.answer_pull(status.configuration.id(), own);
            reply.is_answered = answered.is_some();
            if reply.is_answered && !was_seen {
                self.unsaved.insert(question.slot);
            }
        }
        reply.is_settled = !self.unsettled.contains(question.slot);
        let mut grant = state.grant();
        let status = question.status.as_ref().filter(|_| !question.is_pull);
        if status.is_some_and(|status| status.configuration.root() == grant.configuration.root()) {
            // The asking node already has a configuration of this root and is not pulling, so it does not need the
            // predecessors.
            grant.predecessors = Vec::new();
        } else {
            reply.top = state.top().cloned();
        }
        reply.grant = Some(grant);
        if reply.is_answered {
            reply.complete = state.complete().cloned();
            reply.former_boots = self.former_boots.clone();
        }
        Some(reply)
    }

    /// Counts the answer to a pull in the slot's current configuration, after its data has been merged (rules 9 to 11).
    pub fn take_reply(&mut self, peer: RingMember, reply: &Reply) {
        let (own, quorums) = (self.own, self.quorums);
        let Some(cell) = self.cells.get_mut(reply.slot.index()) else {
            return;
        };
        let (Some(state), Some(grant)) = (&mut cell.state, &reply.grant) else {
            return;
        };
        let asked = state.configuration().id();
        if !reply.is_answered || grant.configuration.id() != asked || !state.is_wanting(own) {
            return;
        }
        let answer = PullReply {
            by: peer,
            predecessors: if grant.is_full {
                Vec::new()
            } else {
                grant.predecessors.clone()
            },
            is_full: grant.is_full,
            top: reply.top.clone(),
            complete: reply.complete.clone(),
            former_boots: reply.former_boots.clone(),
        };
        if state.take_reply(asked, answer, own, quorums) {
            self.note_became_full(reply.slot);
        }
    }

    pub(super) fn note_became_full(&mut self, slot: Slot) {
        self.cancel_copies(slot);
        self.stale.insert(slot);
        self.unsaved.insert(slot);
        self.note_self_full(slot);
    }
}

/// Whether a slot is asked about in a round. Slots with the same interval are spread over the rounds.
fn is_due(round: u32, slot: Slot, interval_log2: u32) -> bool {
    round
        .wrapping_add(u32::from(slot.0))
        .is_multiple_of(1 << interval_log2)
}

fn status(state: &SlotState) -> SlotStatus {
    SlotStatus {
        configuration: state.configuration().clone(),
        is_full: state.is_full(),
    }
}

#[cfg(test)]
mod tests;
