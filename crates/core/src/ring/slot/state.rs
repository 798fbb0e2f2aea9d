//! What a node knows about one slot. Each method is one atomic step of rules 1 to 4 and 9 to 19 in
//! `docs/internals/slots.md`, which also defines the terms *root*, *cover*, *full*, *settled*, *predecessors*, *carry*
//! and *pull*.
//!
//! This module has no I/O and no clock. The caller exchanges the messages, stores the data, and knows which owners the
//! ring wants and which nodes have lost their memory, for example by a restart.
//!
//! Invariants:
//! - The configuration only rises, and never names an earlier boot id of this node.
//! - A full state has no predecessors.
//! - Only an owner can be full.

use shard_cache_membership::identity::BootId;

use super::{
    configuration::{Configuration, Quorums, SlotConfiguration},
    walk::{self, HasEnded},
};
use crate::owner_set::OwnerSet;
use crate::ring::RingMember;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct SlotState {
    configuration: Configuration,
    /// The data includes every write that was acknowledged in a lower configuration.
    is_full: bool,
    /// Whether an answer of this node may have enabled a quorum in this configuration. If so, the configuration becomes
    /// a predecessor when this node leaves it (rule 2).
    ///
    /// Set when this node answers a pull, or answers an operation while it carries an earlier configuration.
    is_seen: bool,
    /// The highest configuration in which this node was full under its present boot id.
    top: Option<Configuration>,
    /// `None` unless the slot's owners are changing.
    motion: Option<Box<TransitionState>>,
}

/// State that is needed only while the owners change.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
struct TransitionState {
    /// Lower configurations whose writes the data may lack. Sorted.
    predecessors: Vec<Configuration>,
    /// The configuration that this node left as a full owner. Reset to `None` when another predecessor is added.
    carry: Option<Configuration>,
    /// The predecessors that this node had until it became full. Until the configuration is settled, a joining node
    /// takes them over as its own predecessors (rule 13).
    covered: Vec<Configuration>,
    /// Answers to this node's pulls in the present configuration.
    answers: Vec<PullReply>,
    /// The highest configuration in which the answers had every earlier write, but were no cover.
    complete: Option<Configuration>,
}

/// The part of a [`SlotState`] that survives a restart with a data directory. It lacks the answers to pulls, and
/// what they have proved.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SavedState {
    pub configuration: Configuration,
    pub is_full: bool,
    pub is_seen: bool,
    pub top: Option<Configuration>,
    pub predecessors: Vec<Configuration>,
    pub carry: Option<Configuration>,
    pub covered: Vec<Configuration>,
}

impl SavedState {
    /// The state of a successor, which may lack the last writes and answers of the node that saved this one (rule 18).
    #[must_use]
    pub fn for_successor(self) -> Self {
        Self {
            predecessors: if self.is_full {
                self.covered
            } else {
                self.predecessors
            },
            is_full: false,
            is_seen: true,
            carry: None,
            covered: Vec::new(),
            ..self
        }
    }
}

/// State that a joining node takes over from a node with a configuration (rule 13).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JoinState {
    pub configuration: Configuration,
    /// Lower configurations whose writes the joining node lacks.
    pub predecessors: Vec<Configuration>,
    pub is_full: bool,
}

/// The answer to a pull, without the data (rule 9).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct PullReply {
    pub by: RingMember,
    /// The predecessors of the answering node; empty if it is full.
    pub predecessors: Vec<Configuration>,
    /// Whether the answering node is full in the configuration of the pull.
    pub is_full: bool,
    /// The highest configuration in which the answering node was full under its present boot id.
    pub top: Option<Configuration>,
    /// The highest configuration in which the answering node had every earlier write without being full.
    pub complete: Option<Configuration>,
    /// The boot ids whose successor the answering node is.
    pub former_boots: Vec<BootId>,
}

/// How an owner's answer to an operation counts towards a quorum (rules 4 and 5).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Vote {
    /// The owner's data includes every write that was acknowledged in a lower configuration.
    pub is_full: bool,
    /// The configuration that the owner carries, if it is not full.
    pub carry: Option<Carry>,
    /// The owners that may read the slot locally, because they have this owner's permit.
    pub readers: OwnerSet,
    /// For a read that accepts a local answer: the owner could answer it locally, so this answer is a quorum by itself.
    pub is_local: bool,
    /// For a write that the owner has not stored: it has a newer record or ghost of the key.
    pub is_overwritten: bool,
}

impl Vote {
    /// The usual vote.
    pub const FULL: Self = Self::of(true, None);

    /// A vote that says nothing about local reads.
    pub const fn of(is_full: bool, carry: Option<Carry>) -> Self {
        Self {
            is_full,
            carry,
            readers: OwnerSet::NONE,
            is_local: false,
            is_overwritten: false,
        }
    }
}

/// The configuration that an owner carries: the owner was full when it left this configuration, and has no other
/// predecessor (rule 5).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Carry {
    pub of: SlotConfiguration,
    /// Size of a cover of `of`. If this many answering owners carry `of`, a quorum needs no full owner.
    pub cover: u8,
}

/// What to do with the slot's data when a configuration is settled (rule 15).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OnSettled {
    Keep,
    /// This node does not own the slot: delete its copy.
    DropCopy,
}

/// What a node knows when it declares a slot lost (rule 16).
pub struct LossEvidence<'a> {
    /// Number of nodes that must have answered, including this one. `SlotTable` sets it to the number of ring members.
    pub replies_needed: usize,
    pub has_ended: HasEnded<'a>,
    /// The boot ids whose successor this node is.
    pub former_boots: &'a [BootId],
}

/// What the first owner does with its data when it declares the slot lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AfterLoss {
    /// The data includes every acknowledged write, so nothing is lost.
    Complete,
    /// The data includes every write of the known configurations. An unknown one may have acknowledged others, which is
    /// possible only if the write quorum is larger than a cover.
    KeepCopy,
    /// The data may still contain a key whose delete was acknowledged, so the node must discard the data.
    DropCopy,
}

impl SlotState {
    /// Enters the first configuration of a cluster (rule 14). Its owners are full.
    pub fn form(configuration: Configuration, own: RingMember) -> Self {
        let is_full = configuration.names(own);
        Self {
            top: is_full.then(|| configuration.clone()),
            configuration,
            is_full,
            is_seen: false,
            motion: None,
        }
    }

    pub fn saved(&self) -> SavedState {
        SavedState {
            configuration: self.configuration.clone(),
            is_full: self.is_full,
            is_seen: self.is_seen,
            top: self.top.clone(),
            predecessors: self.predecessors().to_vec(),
            carry: self.motion.as_ref().and_then(|it| it.carry.clone()),
            covered: self.covered().to_vec(),
        }
    }

    /// Continues a saved state. Answers to operations are not logged, so a node that carries a configuration assumes
    /// that it has given some.
    pub fn restore(saved: SavedState) -> Self {
        let motion = TransitionState {
            predecessors: saved.predecessors,
            carry: saved.carry,
            covered: saved.covered,
            ..TransitionState::default()
        };
        Self {
            configuration: saved.configuration,
            is_full: saved.is_full,
            is_seen: saved.is_seen || motion.carry.is_some(),
            top: saved.top,
            motion: Some(Box::new(motion)).filter(|motion| !motion.is_empty()),
        }
    }

    /// The state that a joining node may take over from this node (rule 13).
    pub fn grant(&self) -> JoinState {
        let predecessors = if self.is_full {
            self.covered()
        } else {
            self.predecessors()
        };
        JoinState {
            configuration: self.configuration.clone(),
            predecessors: predecessors.to_vec(),
            is_full: self.is_full,
        }
    }

    /// Creates the state of a node that joins without data (rule 13). `grant` must be the state with the highest
    /// configuration among those that reachable members have returned.
    ///
    /// Returns `None` if the configuration names this node, is not the first of its root, and comes without
    /// predecessors. This node would then count as full without having copied anything.
    pub fn join(grant: JoinState, own: RingMember) -> Option<Self> {
        let JoinState {
            configuration,
            predecessors,
            is_full,
        } = grant;
        if configuration.names(own) && configuration.is_first_of_cluster() {
            return Some(Self::form(configuration, own));
        }
        if configuration.names(own) && predecessors.is_empty() && !configuration.is_first_of_root()
        {
            return None;
        }
        let motion = TransitionState {
            predecessors,
            ..TransitionState::default()
        };
        Some(Self {
            configuration,
            is_full: false,
            is_seen: is_full,
            top: None,
            motion: Some(Box::new(motion)).filter(|motion| !motion.is_empty()),
        })
    }

    pub const fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    pub const fn is_full(&self) -> bool {
        self.is_full
    }

    pub const fn is_seen(&self) -> bool {
        self.is_seen
    }

    /// The highest configuration in which this node was full under its present boot id.
    pub const fn top(&self) -> Option<&Configuration> {
        self.top.as_ref()
    }

    /// The highest configuration in which this node had every earlier write without being full.
    pub fn complete(&self) -> Option<&Configuration> {
        self.motion.as_deref()?.complete.as_ref()
    }

    pub fn predecessors(&self) -> &[Configuration] {
        self.motion
            .as_deref()
            .map_or(&[], |motion| &motion.predecessors)
    }

    pub fn covered(&self) -> &[Configuration] {
        self.motion.as_deref().map_or(&[], |motion| &motion.covered)
    }

    /// The answers to this node's pulls in the present configuration.
    pub fn answers(&self) -> &[PullReply] {
        self.motion.as_deref().map_or(&[], |motion| &motion.answers)
    }

    /// Whether this node owns the slot but is not full.
    pub fn is_wanting(&self, own: RingMember) -> bool {
        !self.is_full && self.configuration.names(own)
    }

    /// Creates a configuration with other owners (rule 1). Its number is above that of this node's configuration and
    /// above `highest_seen`, the highest number that this node has seen for the slot.
    pub fn propose(
        &self,
        owners: impl Into<Box<[RingMember]>>,
        highest_seen: u32,
    ) -> Configuration {
        let number = self.configuration.number().max(highest_seen);
        Configuration::new(self.configuration.root(), number.saturating_add(1), owners)
    }

    /// Whether this node may move to a configuration (rule 1).
    pub fn may_adopt(&self, configuration: &Configuration, own: RingMember) -> bool {
        configuration.root() == self.configuration.root()
            && *configuration > self.configuration
            && !configuration.names_former_self_of(own)
    }

    /// Moves to a higher configuration and keeps the data (rules 1 and 2). Returns whether it moved. From then on, the
    /// node rejects operations and pulls that name the old configuration.
    pub fn adopt(
        &mut self,
        configuration: Configuration,
        own: RingMember,
        quorums: Quorums,
    ) -> bool {
        if !self.may_adopt(&configuration, own) {
            return false;
        }
        let left = std::mem::replace(&mut self.configuration, configuration);
        let mut motion = self.motion.take().unwrap_or_default();
        if self.is_full {
            motion.predecessors = vec![left.clone()];
            motion.carry = Some(left);
        } else if self.is_seen || motion.predecessors.is_empty() {
            insert(&mut motion.predecessors, left);
            motion.carry = None;
        }
        motion.covered.clear();
        motion.answers.clear();
        self.motion = Some(motion);
        self.is_full = false;
        self.is_seen = false;
        self.try_full(own, quorums);
        true
    }

    /// Returns how this node's answer to an operation in the configuration `requested` counts towards a quorum. Returns
    /// `None` if the node must not answer (rule 4). If the node is not full but carries a configuration, the caller
    /// must call [`saw`](Self::saw) before it sends the answer.
    pub fn vote(
        &self,
        requested: SlotConfiguration,
        own: RingMember,
        quorums: Quorums,
    ) -> Option<Vote> {
        if self.configuration.id() != requested || !self.configuration.names(own) {
            return None;
        }
        Some(Vote::of(self.is_full, self.carry(quorums)))
    }

    /// The configuration that this node carries, with the size of its covers.
    pub fn carry(&self, quorums: Quorums) -> Option<Carry> {
        let left = self.carried()?;
        Some(Carry {
            of: left.id(),
            cover: u8::try_from(quorums.cover(left.owners().len())).unwrap_or(u8::MAX),
        })
    }

    pub fn carried(&self) -> Option<&Configuration> {
        let motion = self.motion.as_deref().filter(|_| !self.is_full)?;
        let left = motion.carry.as_ref()?;
        (motion.predecessors == [left.clone()]).then_some(left)
    }

    /// Records that this node has answered an operation while it carried an earlier configuration (rule 2).
    pub const fn saw(&mut self) {
        self.is_seen = true;
    }

    /// Answers a pull; `None` if this node is in another configuration than `requested` (rule 9). The data that is sent
    /// with the answer includes every write that this node has acknowledged, or ever will acknowledge, in a lower
    /// configuration. A successor has to set `former_boots` in the answer.
    pub fn answer_pull(
        &mut self,
        requested: SlotConfiguration,
        own: RingMember,
    ) -> Option<PullReply> {
        if self.configuration.id() != requested {
            return None;
        }
        self.is_seen = true;
        let predecessors = if self.is_full {
            Vec::new()
        } else {
            self.predecessors().to_vec()
        };
        Some(PullReply {
            by: own,
            predecessors,
            is_full: self.is_full,
            top: self.top.clone(),
            complete: self.complete().cloned(),
            former_boots: Vec::new(),
        })
    }

    /// Counts the answer to a pull in the configuration `requested`, after its data has been merged (rules 9 to 11).
    /// Returns whether this node is now full.
    pub fn take_reply(
        &mut self,
        requested: SlotConfiguration,
        answer: PullReply,
        own: RingMember,
        quorums: Quorums,
    ) -> bool {
        if self.configuration.id() != requested || !self.is_wanting(own) {
            return self.is_full;
        }
        let has_copied = answer.is_full;
        let motion = self.motion.get_or_insert_default();
        motion
            .answers
            .retain(|held| held.by.node_id != answer.by.node_id);
        motion.answers.push(answer);
        if has_copied {
            self.become_full();
        } else {
            self.try_full(own, quorums);
            self.try_complete(own, quorums);
        }
        self.is_full
    }

    /// Remembers that the data has every earlier write, because the nodes that have answered may exit before this node
    /// can become full.
    fn try_complete(&mut self, own: RingMember, quorums: Quorums) {
        let needed = |owners| quorums.witnesses(owners);
        if !self.is_full && walk::has_every_write(&self.reports(own, &[]), needed, &|_| false) {
            self.motion.get_or_insert_default().complete = Some(self.configuration.clone());
        }
    }

    /// Whether this node or an answer shows that the node of `member` has another boot id now.
    pub fn has_restarted(&self, member: RingMember, own: RingMember) -> bool {
        let mut present = self.answers().iter().map(|answer| answer.by).chain([own]);
        present.any(|by| by.node_id == member.node_id && by.boot_id != member.boot_id)
    }

    /// Whether this node can become full with the answers of successors, which includes its own state if it has
    /// `former_boots` (rule 19). If so, the caller calls [`become_full`](Self::become_full).
    pub fn is_recoverable(
        &self,
        own: RingMember,
        former_boots: &[BootId],
        quorums: Quorums,
        has_ended: HasEnded<'_>,
    ) -> bool {
        let is_successor = |answer: &PullReply| !answer.former_boots.is_empty();
        self.is_wanting(own)
            && (!former_boots.is_empty() || self.answers().iter().any(is_successor))
            && walk::covers_everything(&self.reports(own, former_boots), quorums, has_ended)
    }

    /// Whether a node with these former boot ids is the successor of an owner. It must then ignore that the
    /// configuration is settled, because its copy may be one of the last (rule 18).
    pub fn succeeds_owner(&self, own: RingMember, former_boots: &[BootId]) -> bool {
        let mut former = former_boots.iter();
        former.any(|&boot_id| self.configuration.names(RingMember { boot_id, ..own }))
    }

    /// Records that all owners of `settled` are full (rule 15).
    pub fn settle(&mut self, settled: &Configuration, own: RingMember) -> OnSettled {
        if settled.root() != self.configuration.root() || *settled > self.configuration {
            return OnSettled::Keep;
        }
        let Some(motion) = &mut self.motion else {
            return self.drop_copy_unless_owner(settled, own);
        };
        if *settled == self.configuration {
            motion.covered.clear();
            if !self.configuration.names(own) {
                motion.predecessors.clear();
                (motion.carry, motion.complete) = (None, None);
            }
        } else if !self.is_full && motion.predecessors.iter().any(|held| held < settled) {
            motion.predecessors.retain(|held| held >= settled);
            insert(&mut motion.predecessors, settled.clone());
            motion.carry = None;
        }
        if motion.is_empty() {
            self.motion = None;
        }
        self.drop_copy_unless_owner(settled, own)
    }

    fn drop_copy_unless_owner(&mut self, settled: &Configuration, own: RingMember) -> OnSettled {
        if *settled != self.configuration || self.configuration.names(own) {
            return OnSettled::Keep;
        }
        self.top = None;
        OnSettled::DropCopy
    }

    /// Declares the slot lost if this node is the first owner and the data cannot be recovered (rule 16). A new root
    /// begins, in which only this node is full.
    pub fn declare_lost(
        &mut self,
        own: RingMember,
        quorums: Quorums,
        evidence: &LossEvidence<'_>,
    ) -> Option<AfterLoss> {
        let is_first_owner = self.configuration.owners().first() == Some(&own);
        if self.is_full || !is_first_owner || self.predecessors().is_empty() {
            return None;
        }
        let answers = self.answers();
        let answered = |member: &RingMember| {
            *member == own || answers.iter().any(|answer| answer.by == *member)
        };
        let complete = self.configuration.owners().iter().all(answered)
            && answers.len() + 1 >= evidence.replies_needed;
        let (reports, has_ended) = (self.reports(own, evidence.former_boots), evidence.has_ended);
        if !complete
            || !walk::is_lost(&reports, quorums, has_ended)
            || walk::may_still_cover(&reports, quorums, has_ended)
            || self.is_recoverable(own, evidence.former_boots, quorums, has_ended)
        {
            return None;
        }
        let after = if walk::has_every_write(&reports, |n| quorums.witnesses(n), has_ended) {
            AfterLoss::Complete
        } else if walk::has_every_write(&reports, |n| n + 1 - quorums.write(n), has_ended) {
            AfterLoss::KeepCopy
        } else {
            AfterLoss::DropCopy
        };
        let lost = &self.configuration;
        let root = lost.root().after_loss(lost);
        self.configuration = Configuration::new(root, lost.number(), lost.owners());
        self.is_full = true;
        self.top = Some(self.configuration.clone());
        self.motion = None;
        Some(after)
    }

    /// Switches to the higher root in `grant`, and starts there like a joining node (rule 17). Returns `true` if it
    /// switched. The caller must then delete the slot's data.
    pub fn follow(&mut self, grant: JoinState, own: RingMember) -> bool {
        if grant.configuration.root() <= self.configuration.root() {
            return false;
        }
        let Some(entered) = Self::join(grant, own) else {
            return false;
        };
        *self = entered;
        true
    }

    /// The answers that count in this configuration, including this node's own state.
    fn reports<'a>(
        &'a self,
        own: RingMember,
        former_boots: &'a [BootId],
    ) -> Vec<walk::PeerReport<'a>> {
        let peers = self.answers().iter().map(|answer| walk::PeerReport {
            member: answer.by,
            predecessors: &answer.predecessors,
            top: answer.top.as_ref(),
            complete: answer.complete.as_ref(),
            former_boots: &answer.former_boots,
        });
        let itself = walk::PeerReport {
            member: own,
            predecessors: self.predecessors(),
            top: self.top.as_ref(),
            complete: self.complete(),
            former_boots,
        };
        peers.chain([itself]).collect()
    }

    /// Applies rule 11, without successors.
    fn try_full(&mut self, own: RingMember, quorums: Quorums) {
        if self.is_wanting(own)
            && walk::covers_everything(&self.reports(own, &[]), quorums, &|_| false)
        {
            self.become_full();
        }
    }

    /// Makes an owner full. The caller must have merged data that includes all earlier writes.
    pub fn become_full(&mut self) {
        self.is_full = true;
        self.top = Some(self.configuration.clone());
        let predecessors = self.motion.take().unwrap_or_default().predecessors;
        let motion = TransitionState {
            covered: predecessors,
            ..TransitionState::default()
        };
        self.motion = Some(Box::new(motion)).filter(|motion| !motion.is_empty());
    }
}

impl TransitionState {
    const fn is_empty(&self) -> bool {
        self.predecessors.is_empty()
            && self.carry.is_none()
            && self.covered.is_empty()
            && self.answers.is_empty()
            && self.complete.is_none()
    }
}

fn insert(sorted: &mut Vec<Configuration>, configuration: Configuration) {
    if let Err(place) = sorted.binary_search(&configuration) {
        sorted.insert(place, configuration);
    }
}
