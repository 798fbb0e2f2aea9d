//! Decides whether two nodes may exchange their members. A pure function of what each says about itself in a push-pull.
//!
//! Names, addresses, the secret and `cluster.id` can be equal in two clusters, so only the [`Bootstrap`] tells them apart.
//! Gossip accepts no unknown sender, so two clusters that refuse each other's push-pulls stay apart.
//! `docs/internals/architecture.md` states the rules.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::{Bootstrap, RingMember};

/// Maximum length of an encoded affiliation in bytes.
const BYTES_MAX: usize = 1024 * 1024;
const CODEC: bincode::config::Configuration<
    bincode::config::LittleEndian,
    bincode::config::Varint,
    bincode::config::Limit<BYTES_MAX>,
> = bincode::config::standard().with_limit::<BYTES_MAX>();

/// The cluster to which a node belongs. The encoding is positional. Decoding ignores trailing bytes, so a later release
/// can append fields.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Affiliation {
    pub node: Peer,
    pub stage: Stage,
    /// The ring that the node has, recovers or is about to adopt. `None` for a *newcomer*, and while the node loads.
    pub ring: Option<Bootstrap>,
    /// Whether a node of the ring has stored a record, as far as this node knows.
    pub has_writes: bool,
    /// Whether a node has continued the ring from its log, as far as this node knows. The ring may then come from other
    /// addresses, at which its nodes were no members of another ring.
    pub is_resumed: bool,
    /// The members of the ring. Empty until the node has its roster.
    pub members: Vec<Peer>,
    /// The nodes that have left the ring or were dropped from it.
    pub former_members: Vec<Peer>,
    pub seeds: Vec<SocketAddr>,
    /// The seeds at whose addresses no member of the ring has ever been.
    pub new_seeds: Vec<SocketAddr>,
    /// The ring that this node has last given up. Its other nodes learn of that here.
    pub given_up: Option<(Bootstrap, Cause)>,
}

/// A node under one boot id, at its address for peer links.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Peer {
    pub member: RingMember,
    pub address: SocketAddr,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Stage {
    /// The node loads a log, and does not know its ring yet.
    Loading,
    /// The node has not entered a ring.
    Joining,
    /// The node has a roster, but has not entered its ring, and sees no member that has.
    Recovering,
    Active,
}

/// Why a node gives up its ring and its keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Cause {
    /// An operator has run `cluster discard-ring`.
    Discarded,
    /// All members of the ring are restarted members of the other ring, by name and address.
    Restarted,
    /// The ring has no writes, and the two nodes are configured to be in one cluster.
    Empty,
}

/// How a node has met a peer.
#[derive(Clone, Copy, Default, Debug)]
pub struct Contact {
    /// The node has dialled one of its new seeds. Behind NAT, that is not the peer's own address.
    pub is_seed: bool,
    /// Gossip lists the peer under its present boot id.
    pub is_member: bool,
    /// The node has just started, and its seeds may still answer.
    pub awaits_seeds: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The nodes exchange their members, unless the peer refuses.
    Admit,
    /// No exchange, and nothing to report.
    Ignore,
    /// No exchange until an operator names the ring that gives up its keys.
    Foreign,
    /// This node gives up its ring, and joins that of the peer.
    GiveWay(Cause),
    /// The peer gives up its ring.
    Prevail,
}

impl Affiliation {
    /// A node that knows no ring.
    pub const fn new(node: Peer, stage: Stage) -> Self {
        Self {
            node,
            stage,
            ring: None,
            has_writes: false,
            is_resumed: false,
            members: Vec::new(),
            former_members: Vec::new(),
            seeds: Vec::new(),
            new_seeds: Vec::new(),
            given_up: None,
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        bincode::serde::encode_to_vec(self, CODEC).expect("a vector takes any plain value")
    }

    /// `None` for malformed bytes.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let decoded = bincode::serde::decode_from_slice(bytes, CODEC);
        decoded.ok().map(|(affiliation, _)| affiliation)
    }

    /// The present and former members of the ring.
    pub fn known(&self) -> impl Iterator<Item = &Peer> {
        self.members.iter().chain(&self.former_members)
    }

    /// What this node does about a peer. A node that is not active sends its members only to a peer that it admits, so the
    /// peer can leave the decision to it.
    pub fn judge(&self, theirs: &Self, contact: Contact) -> Verdict {
        let admit_if = |is_admitted| {
            if is_admitted {
                Verdict::Admit
            } else {
                Verdict::Ignore
            }
        };
        let is_newcomer = theirs.ring.is_none() && theirs.stage != Stage::Loading;
        let is_seed = contact.is_seed || self.new_seeds.contains(&theirs.node.address);
        let is_their_seed = theirs.new_seeds.contains(&self.node.address);
        match (self.ring, theirs.ring) {
            _ if self.stage == Stage::Loading => {
                admit_if(is_newcomer || theirs.known().any(|it| it.member == self.node.member))
            }
            (None, _) => {
                let is_expected = is_their_seed || theirs.knows_restarted(&self.node);
                admit_if(
                    is_newcomer
                        || is_seed
                        || contact.is_member
                        || (is_expected && !contact.awaits_seeds),
                )
            }
            (Some(ours), Some(other)) if ours != other => {
                self.judge_other_ring(theirs, is_seed || is_their_seed || contact.is_member)
            }
            (Some(_), _) => Verdict::Admit,
        }
    }

    /// `is_linked` says whether seeds or gossip connect the two nodes.
    fn judge_other_ring(&self, theirs: &Self, is_linked: bool) -> Verdict {
        if theirs.has_given_up(self) == Some(Cause::Discarded) {
            return Verdict::GiveWay(Cause::Discarded);
        }
        if self.has_given_up(theirs) == Some(Cause::Discarded) {
            return Verdict::Prevail;
        }
        match (self.stage, theirs.stage) {
            (Stage::Active, Stage::Active) => {}
            (Stage::Active, _) => return Verdict::Admit,
            // The members of this node's ring have formed a new one without their data. The recovery decides what follows.
            (Stage::Recovering, Stage::Active) => {
                let is_seed = self.seeds.contains(&theirs.node.address);
                let is_known = |peer: &Peer| {
                    self.known().any(|it| {
                        it.member.node_id == peer.member.node_id
                            && (is_seed || it.address == peer.address)
                    })
                };
                return if theirs.members.iter().all(is_known) {
                    Verdict::Admit
                } else {
                    Verdict::Foreign
                };
            }
            _ => return Verdict::Ignore,
        }
        let is_younger = self.ring > theirs.ring;
        match (self.is_restart_of(theirs), theirs.is_restart_of(self)) {
            (true, true) if !is_younger => return Verdict::Prevail,
            (true, _) => return Verdict::GiveWay(Cause::Restarted),
            (false, true) => return Verdict::Prevail,
            (false, false) => {}
        }
        let is_linked = is_linked
            || self
                .has_given_up(theirs)
                .or(theirs.has_given_up(self))
                .is_some();
        match (self.has_writes, theirs.has_writes) {
            _ if !is_linked => Verdict::Foreign,
            (true, true) => Verdict::Foreign,
            (true, false) => Verdict::Prevail,
            (false, false) if !is_younger => Verdict::Prevail,
            (false, _) => Verdict::GiveWay(Cause::Empty),
        }
    }

    /// Whether a peer without a ring may be a node of this cluster, although it has not chosen this ring. `is_member` says
    /// whether gossip lists a node. Release 1.0.0 joins every ring that contacts it.
    pub fn may_include(&self, theirs: &Self, is_member: impl Fn(RingMember) -> bool) -> bool {
        let Peer { member, address } = theirs.node;
        let is_reused = self.known().any(|it| it.address == address)
            && self.known().all(|it| it.member.node_id != member.node_id);
        !is_reused
            && theirs
                .known()
                .all(|it| it.member == member || is_member(it.member))
    }

    fn has_given_up(&self, other: &Self) -> Option<Cause> {
        let (ring, cause) = self.given_up?;
        (Some(ring) == other.ring).then_some(cause)
    }

    /// Whether all members of this ring are restarted members of the other one.
    fn is_restart_of(&self, other: &Self) -> bool {
        !self.is_resumed
            && !self.members.is_empty()
            && self.members.iter().all(|it| other.knows_restarted(it))
    }

    /// Whether this ring has had a member with the name and the address of `peer`, under another boot id.
    fn knows_restarted(&self, peer: &Peer) -> bool {
        self.known().any(|it| {
            (it.member.node_id, it.address) == (peer.member.node_id, peer.address)
                && it.member != peer.member
        })
    }
}

#[cfg(test)]
mod tests;
