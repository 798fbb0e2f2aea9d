//! Changes of the nodes' configurations, and how owners become full: first rings, adoption, pulls, joining nodes,
//! restarts, settled configurations, and slots that are declared lost. `docs/internals/slots.md` has the rules that
//! comments refer to by number.

use shard_cache_core::ring::{
    Bootstrap, RingMember,
    slot::{
        Configuration, JoinState, LossEvidence, OnSettled, PullReply, SlotConfiguration, SlotState,
        state::AfterLoss,
    },
};
use shard_cache_membership::identity::BootId;

use super::{Data, Message, Node, QUORUMS, World, disk::Disk, planted};
use crate::{
    bug::Bug,
    names::{self, Member, NodeId},
};

impl World {
    /// Rule 14: if no node has a configuration, all nodes enter configuration 1. Its owners `first` are full.
    pub fn form(&mut self, first: &[NodeId]) -> bool {
        if self.nodes.iter().any(|node| node.state.is_some()) {
            return false;
        }
        self.rings_formed += 1;
        let bootstrap = Bootstrap {
            formed_millis: self.rings_formed,
            former: BootId(0),
        };
        let first = Configuration::first(bootstrap, self.members(first));
        self.note(|_| format!("a first ring forms: {}", names::configuration(&first)));
        for id in self.ids() {
            let own = self.member(id);
            self.node_mut(id).state = Some(SlotState::form(first.clone(), own));
            self.note_full(id);
        }
        true
    }

    /// Rules 1 and 2: a node adopts a higher configuration of its root.
    pub fn adopt(&mut self, id: NodeId, to: &Configuration) -> bool {
        let (own, bug) = (self.member(id), self.bug);
        let Some(state) = &mut self.node_mut(id).state else {
            return false;
        };
        if !planted::adopt(bug, state, to, own) {
            return false;
        }
        self.now += 1;
        self.note(|world| format!("{id} adopts {}", world.whereabouts(id)));
        self.note_full(id);
        true
    }

    /// A node's configuration and predecessors, for the log.
    fn whereabouts(&self, id: NodeId) -> String {
        let state = || self.node(id).state.iter();
        let preds = names::configurations(state().flat_map(SlotState::predecessors));
        let present = names::configurations(state().map(SlotState::configuration));
        format!("{present}, predecessors {preds}")
    }

    /// Rule 13: a node without a configuration requests the configuration of another node.
    pub fn join(&mut self, joiner: NodeId, from: NodeId) -> bool {
        if self.node(joiner).state.is_some() {
            return false;
        }
        let joiner = self.member(joiner);
        let Some(grant) = self.grant(from) else {
            return false;
        };
        let may_join = SlotState::join(grant.clone(), joiner).is_some();
        if may_join {
            self.network.push(Message::Joined { joiner, grant });
        }
        may_join
    }

    /// Rule 13: the state that a node gives to a joining one.
    fn grant(&mut self, from: NodeId) -> Option<JoinState> {
        self.publish(from);
        let mut grant = self.node(from).state.as_ref()?.grant();
        if self.bug == Some(Bug::CoveredForgotten) && grant.is_full {
            grant.predecessors.clear();
        }
        Some(grant)
    }

    pub(super) fn joined(&mut self, joiner: RingMember, grant: JoinState) {
        let id = Member::from(joiner).node;
        if !self.is_alive(joiner) || self.node(id).state.is_some() {
            return;
        }
        self.node_mut(id).state = SlotState::join(grant, joiner);
        self.note(|world| format!("{id} joins in {}", world.whereabouts(id)));
        self.note_full(id);
    }

    /// Rule 9: an owner that is not full requests all data of another node.
    pub fn pull(&mut self, puller: NodeId, from: NodeId) -> bool {
        let by = self.member(puller);
        let state = self.node(puller).state.as_ref();
        let Some(state) = state.filter(|state| puller != from && state.is_wanting(by)) else {
            return false;
        };
        let asked = state.configuration().id();
        self.network.push(Message::Pull { by, asked, from });
        true
    }

    pub(super) fn pull_arrives(&mut self, by: RingMember, asked: SlotConfiguration, from: NodeId) {
        let (source, bug) = (self.member(from), self.bug);
        self.publish(from);
        let former_boots = self.former_boots(from).to_vec();
        let node = self.node_mut(from);
        let mut data = node.data;
        let state = node.state.as_mut();
        let answered =
            state.and_then(|state| planted::answer_pull(bug, state, asked, source, &mut data));
        self.network
            .extend(answered.map(|answered| Message::Pulled {
                by,
                asked,
                answered: PullReply {
                    former_boots,
                    ..answered
                },
                data,
            }));
    }

    /// Rules 9 to 12: a node receives the answer to its pull, merges the data, and may become full.
    pub(super) fn pulled(
        &mut self,
        by: RingMember,
        asked: SlotConfiguration,
        answered: PullReply,
        data: Data,
    ) {
        let (id, bug) = (Member::from(by).node, self.bug);
        let state = self.node(id).state.as_ref();
        let is_awaited = self.is_alive(by)
            && state.is_some_and(|state| {
                planted::understood(bug, state, asked) == state.configuration().id()
                    && state.is_wanting(by)
            });
        if !is_awaited {
            return;
        }
        self.note(|_| {
            let source = Member::from(answered.by);
            let preds = names::configurations(&answered.predecessors);
            let top = names::configurations(&answered.top);
            format!("{id} has the answer of {source}: predecessors {preds}, top {top}")
        });
        let node = self.node_mut(id);
        for (key, entry) in data.into_iter().enumerate() {
            if let Some(entry) = entry {
                node.merge(key, entry);
            }
        }
        if let Some(state) = &mut node.state {
            planted::take_reply(bug, state, answered, by);
        }
        self.note_full(id);
    }

    /// A node restarts with empty memory.
    pub fn crash(&mut self, id: NodeId) {
        self.now += 1;
        let own = self.member(id);
        let next = u8::from(self.bug != Some(Bug::BootsIgnored));
        let node = self.node_mut(id);
        *node = Node {
            boot: node.boot + next,
            ..Node::default()
        };
        let boot = node.boot;
        self.end_operations_of(own);
        if let Some(disk) = self.disks.get_mut(id.index()) {
            *disk = Disk::default();
        }
        self.note(|_| format!("{id} restarts empty, boot {boot}"));
    }

    /// Rule 15: a node learns, possibly late, that all owners of a configuration are full.
    pub fn settle(&mut self, id: NodeId, settled: &Configuration) -> bool {
        let own = self.member(id);
        let may_settle = if self.bug == Some(Bug::DroppedEarly) {
            self.full.iter().any(|(held, _)| held == settled)
        } else {
            self.is_settled(settled)
        };
        let succeeds_owner = |state: &SlotState| state.succeeds_owner(own, self.former_boots(id));
        if self.node(id).state.as_ref().is_some_and(succeeds_owner)
            && self.bug != Some(Bug::SuccessorDropsCopy)
        {
            return false;
        }
        let node = self.node_mut(id);
        let Some(state) = node.state.as_mut().filter(|state| {
            let configuration = state.configuration();
            may_settle && configuration.root() == settled.root() && configuration >= settled
        }) else {
            return false;
        };
        let before = state.predecessors().to_vec();
        let after = state.settle(settled, own);
        let is_news = state.predecessors() != before;
        if after == OnSettled::DropCopy {
            node.data = Data::default();
        }
        let told = || names::configuration(settled);
        match after {
            OnSettled::DropCopy => {
                self.note(|_| format!("{id} drops its copy, {} is settled", told()));
            }
            OnSettled::Keep if is_news => self.note(|_| {
                format!(
                    "{id} replaces its predecessors below {}, which is settled",
                    told()
                )
            }),
            OnSettled::Keep => {}
        }
        true
    }

    /// Rule 16: the owner that a configuration lists first declares the slot lost and starts a new root. `present` is
    /// the number of nodes, including this owner, that must have answered its pulls. In addition, the nodes whose data
    /// the owner still needs must have lost their memory.
    pub fn declare(&mut self, id: NodeId, present: usize) -> bool {
        let (own, bug) = (self.member(id), self.bug);
        let Some(mut state) = self.node(id).state.clone() else {
            return false;
        };
        let evidence = LossEvidence {
            replies_needed: present,
            has_ended: &|member| self.has_ended(id, member),
            former_boots: self.former_boots(id),
        };
        let Some(after) = state.declare_lost(own, QUORUMS, &evidence) else {
            return false;
        };
        let keeps = match after {
            AfterLoss::Complete | AfterLoss::KeepCopy => true,
            AfterLoss::DropCopy => planted::keeps_lost(bug, self.node(id), own),
        };
        if after == AfterLoss::Complete {
            self.check_complete(id);
        }
        self.now += 1;
        self.losses += 1;
        let node = self.node_mut(id);
        node.state = Some(state);
        if !keeps {
            node.data = Data::default();
        }
        self.note(|world| {
            let first = world.whereabouts(id);
            format!("{id} declares the slot lost: {first}")
        });
        self.note_full(id);
        true
    }

    /// Rule 17: if `from` is in a higher root, the node deletes its data and takes the configuration of `from`, as in
    /// `join`.
    pub fn follow(&mut self, id: NodeId, from: NodeId) -> bool {
        let own = self.member(id);
        let (Some(held), Some(higher)) = (self.configuration(id), self.configuration(from)) else {
            return false;
        };
        // The roots are compared first, because `Self::grant` copies the configuration and its predecessors, which is
        // slow.
        let is_higher = higher.root() > held.root();
        let grant = is_higher.then(|| self.grant(from));
        let drops = self.bug != Some(Bug::RootKeepsData);
        let node = self.node_mut(id);
        let (Some(state), Some(grant)) = (&mut node.state, grant.flatten()) else {
            return false;
        };
        if !state.follow(grant, own) {
            return false;
        }
        if drops {
            node.data = Data::default();
        }
        self.now += 1;
        self.note(|world| format!("{id} follows {from} into {}", world.whereabouts(id)));
        self.note_full(id);
        true
    }
}
