//! Decides with which peers this node exchanges its members, and remembers the other rings that it has met. The rules are
//! in [`crate::ring::affiliation`].

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use shard_cache_membership::{
    identity::{BootId, NodeIdentity},
    inquiry,
    seed_lookups::SeedLookup,
    view::View,
};
use tokio::sync::watch;

use crate::{
    clock::{Clock, Monotonic},
    ring::{
        Bootstrap, RingMember,
        affiliation::{Affiliation, Cause, Contact, Peer, Stage, Verdict},
        attachment::Attachment,
        roster::RosterState,
    },
    sync::{Mutex, lock},
    transport::{LinkState, PeerTransport, PushPull},
};

/// For this long after its start, a newcomer joins no other ring than that of its seeds.
const SEED_WAIT: Duration = Duration::from_secs(1);
/// A node that has chosen a ring waits this long for its members, before it may join another one or form its own.
const RING_WAIT: Duration = Duration::from_secs(5);
/// A node of another ring is forgotten after this long without contact.
const FOREIGN_MEMORY: Duration = Duration::from_secs(60);
/// If neither node is a seed of the other, one of them only contacts the former address of a member, which ends within a
/// day. That is reported for this long.
const FORMER_ADDRESS_REPORT: Duration = Duration::from_mins(10);
/// Maximum number of remembered nodes of other rings. Further ones are refused without a record.
const FOREIGN_MAX: usize = 64;

/// A ring, and the address of one of its nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct RingAt {
    pub(super) ring: Bootstrap,
    pub(super) address: SocketAddr,
}

/// Clones share the state.
#[derive(Clone)]
pub(super) struct RingGate {
    state: Arc<Mutex<State>>,
    clock: Arc<dyn Clock>,
    view: watch::Receiver<Arc<View>>,
    seeds: watch::Receiver<Vec<SeedLookup>>,
    started: Monotonic,
}

struct State {
    /// What the ring controller has published, without the seeds.
    own: Affiliation,
    /// The seeds at whose addresses a member of the ring has been.
    met_seeds: BTreeSet<SocketAddr>,
    /// The ring that this node is about to adopt.
    chosen: Option<RingAt>,
    /// Until then, `chosen` applies, and this node forms no ring alone.
    waits_until: Monotonic,
    /// Set while this node still has the members of a ring that it has given up.
    is_closed: bool,
    foreign: BTreeMap<SocketAddr, ForeignNode>,
    /// The present members at whose addresses another process has answered.
    ended_boots: BTreeSet<BootId>,
}

struct ForeignNode {
    ring: Bootstrap,
    is_seed: bool,
    first_contact: Monotonic,
    last_contact: Monotonic,
}

impl RingGate {
    pub(super) fn new(
        own: Affiliation,
        clock: Arc<dyn Clock>,
        view: watch::Receiver<Arc<View>>,
        seeds: watch::Receiver<Vec<SeedLookup>>,
    ) -> Self {
        let state = State {
            own,
            met_seeds: BTreeSet::new(),
            chosen: None,
            waits_until: Monotonic::default(),
            is_closed: false,
            foreign: BTreeMap::new(),
            ended_boots: BTreeSet::new(),
        };
        Self {
            state: Arc::new(Mutex::new(state)),
            started: clock.monotonic(),
            clock,
            view,
            seeds,
        }
    }

    /// Takes the ring controller's part of the affiliation. `has_writes` and `is_resumed` stay set until the
    /// ring changes.
    pub(super) fn publish(&self, mut own: Affiliation) {
        let (seeds, mut state) = (self.seed_addresses(), lock(&self.state));
        if own.ring == state.own.ring {
            own.has_writes |= state.own.has_writes;
            own.is_resumed |= state.own.is_resumed;
            state.met_seeds.retain(|it| seeds.contains(it));
        } else {
            state.met_seeds.clear();
            state.foreign.clear();
        }
        if own.ring.is_some() {
            (state.chosen, state.waits_until) = (None, Monotonic::default());
        }
        let met = own
            .known()
            .map(|it| it.address)
            .filter(|it| seeds.contains(it));
        state.met_seeds.extend(met);
        state.own = Affiliation {
            given_up: state.own.given_up,
            ..own
        };
    }

    /// What this node says about itself.
    pub(super) fn own(&self) -> Affiliation {
        self.complete(&lock(&self.state))
    }

    fn complete(&self, state: &State) -> Affiliation {
        let (mut own, seeds) = (state.own.clone(), self.seed_addresses());
        if own.stage != Stage::Loading {
            own.ring = self.ring(state);
        }
        own.new_seeds = seeds.difference(&state.met_seeds).copied().collect();
        own.seeds = seeds.into_iter().collect();
        own
    }

    fn ring(&self, state: &State) -> Option<Bootstrap> {
        let chosen = state
            .chosen
            .filter(|_| self.clock.monotonic() < state.waits_until);
        let announced = || oldest_announced(&self.view.borrow());
        state
            .own
            .ring
            .or(chosen.map(|it| it.ring))
            .or_else(announced)
    }

    fn seed_addresses(&self) -> BTreeSet<SocketAddr> {
        let seeds = self.seeds.borrow();
        seeds.iter().flat_map(|it| &it.addresses).copied().collect()
    }

    /// Whether a seed may be another node than the one at `own_address`.
    fn has_seeds(&self, own_address: SocketAddr) -> bool {
        let seeds = self.seeds.borrow();
        seeds.iter().any(|it| it.addresses != [own_address])
    }

    /// Whether this node belongs to no cluster yet.
    pub(super) fn is_newcomer(&self) -> bool {
        let state = lock(&self.state);
        state.own.stage != Stage::Loading && self.ring(&state).is_none()
    }

    /// Whether this node may send its members to `address` before it knows the affiliation of the node there. A node of
    /// release 1.0.0 would merge them, even if it has only got the address of a member that has just crashed.
    pub(super) fn is_trusted(&self, address: SocketAddr, transport: &dyn PeerTransport) -> bool {
        let view = self.view.borrow().clone();
        let member = view.present().find(|it| it.peer_addr == address);
        let state = lock(&self.state);
        state.own.stage == Stage::Active
            && member.is_some_and(|it| {
                !state.ended_boots.contains(&it.boot_id)
                    && transport.reach(it.node_id) != LinkState::Down
            })
    }

    /// Notes that another process answers at the address of a member.
    pub(super) fn note_restart(&self, address: SocketAddr) {
        let view = self.view.borrow().clone();
        let boots = &mut lock(&self.state).ended_boots;
        boots.retain(|boot_id| view.present().any(|it| it.boot_id == *boot_id));
        let ended = view.present().filter(|it| it.peer_addr == address);
        boots.extend(ended.map(|it| it.boot_id));
    }

    fn is_member_at(&self, address: SocketAddr) -> bool {
        self.view
            .borrow()
            .present()
            .any(|it| it.peer_addr == address)
    }

    /// See [`Affiliation::may_include`].
    pub(super) fn may_include(&self, theirs: &Affiliation) -> bool {
        let (own, view) = (self.own(), self.view.borrow().clone());
        own.may_include(theirs, |it| {
            view.member(it.node_id)
                .is_some_and(|seen| seen.boot_id == it.boot_id)
        })
    }

    /// Judges a peer. `dialled` is its address if this node has made the call.
    pub(super) fn judge(&self, theirs: &Affiliation, dialled: Option<SocketAddr>) -> Verdict {
        let (now, mut state) = (self.clock.monotonic(), lock(&self.state));
        if state.is_closed {
            return Verdict::Ignore;
        }
        let (own, Peer { member, address }) = (self.complete(&state), theirs.node);
        let has_seeds = self.has_seeds(own.node.address);
        let contact = Contact {
            is_seed: dialled.is_some_and(|it| own.new_seeds.contains(&it)),
            is_member: self
                .view
                .borrow()
                .present()
                .any(|it| RingMember::of(it) == member),
            awaits_seeds: has_seeds && now < self.started + SEED_WAIT,
        };
        let verdict = own.judge(theirs, contact);
        state
            .foreign
            .retain(|_, it| now < it.last_contact + FOREIGN_MEMORY);
        let earlier = state.foreign.remove(&address);
        match (verdict, theirs.ring) {
            (Verdict::Admit, Some(ring)) if own.ring.is_none() && !theirs.members.is_empty() => {
                (state.chosen, state.waits_until) =
                    (Some(RingAt { ring, address }), now + RING_WAIT);
            }
            (Verdict::Admit, ring @ Some(_)) if ring == state.own.ring => {
                state.own.has_writes |= theirs.has_writes;
                state.own.is_resumed |= theirs.is_resumed;
            }
            (Verdict::Foreign, Some(ring)) if state.foreign.len() < FOREIGN_MAX => {
                let earlier = earlier.filter(|it| it.ring == ring);
                if earlier.is_none() {
                    tracing::error!(%address, %ring, "refusing a node of another ring");
                }
                let node = ForeignNode {
                    ring,
                    is_seed: own.seeds.contains(&dialled.unwrap_or(address))
                        || theirs.seeds.contains(&own.node.address),
                    first_contact: earlier.map_or(now, |it| it.first_contact),
                    last_contact: now,
                };
                state.foreign.insert(address, node);
            }
            _ => {}
        }
        verdict
    }

    /// Call this when a peer has refused this node's settings. Returns whether that concerns this node. If so, and the node
    /// has no seeds, it may be a restarted member with wrong settings, and forms no ring for a while.
    pub(super) fn note_refusal(&self, address: SocketAddr) -> bool {
        let is_waiting = !self.has_seeds(self.own().node.address) && self.is_newcomer();
        let mut state = lock(&self.state);
        if is_waiting {
            (state.chosen, state.waits_until) = (None, self.clock.monotonic() + RING_WAIT);
        }
        is_waiting
            || state.own.stage != Stage::Active
            || self.is_member_at(address)
            || self.seed_addresses().contains(&address)
    }

    /// Admits only this ring for a while.
    pub(super) fn choose(&self, ring: RingAt) {
        let mut state = lock(&self.state);
        (state.chosen, state.waits_until) = (Some(ring), self.clock.monotonic() + RING_WAIT);
        state.is_closed = false;
    }

    /// Admits no peer until [`choose`](Self::choose).
    pub(super) fn give_up(&self, ring: Bootstrap, cause: Cause) {
        let mut state = lock(&self.state);
        (state.own.given_up, state.is_closed) = (Some((ring, cause)), true);
    }

    /// Whether this node waits for an existing ring, and must not form one alone.
    pub(super) fn is_waiting(&self) -> bool {
        self.clock.monotonic() < lock(&self.state).waits_until
    }

    pub(super) fn chosen(&self) -> Option<RingAt> {
        lock(&self.state).chosen
    }

    /// This node's ring, and the other ring that it was last in contact with. With `is_for_report`, omits old contacts at
    /// former addresses.
    pub(super) fn conflict(&self, is_for_report: bool) -> Option<(Bootstrap, RingAt)> {
        let (now, state) = (self.clock.monotonic(), lock(&self.state));
        let view = self.view.borrow();
        let has_joined = |address| {
            let mut members = view.present().filter(|it| it.peer_addr == address);
            members.any(|it| {
                it.record
                    .as_ref()
                    .and_then(|it| Attachment::decode(&it.attachment).bootstrap)
                    == state.own.ring
            })
        };
        let nodes = state.foreign.iter().filter(|(address, it)| {
            let is_news = it.is_seed || now < it.first_contact + FORMER_ADDRESS_REPORT;
            now < it.last_contact + FOREIGN_MEMORY
                && (is_news || !is_for_report)
                && !has_joined(**address)
        });
        // The oldest ring is the same choice on all nodes.
        let (&address, node) = nodes.min_by_key(|(_, it)| it.ring)?;
        Some((
            state.own.ring?,
            RingAt {
                ring: node.ring,
                address,
            },
        ))
    }
}

/// The bootstrap of the oldest ring that another present member announces.
pub(super) fn oldest_announced(view: &View) -> Option<Bootstrap> {
    let peers = view.present().filter(|member| member.node_id != view.own);
    peers
        .filter_map(|member| member.record.as_deref())
        .filter_map(|record| Attachment::decode(&record.attachment).bootstrap)
        .min()
}

/// The affiliation of the node that has sent a state. That of release 1.0.0 follows from its members and its roster. `None`
/// if the state does not name its sender.
pub(super) fn affiliation_of(state: &PushPull, cluster_id: &str) -> Option<Affiliation> {
    if !state.affiliation.is_empty() {
        return Affiliation::decode(&state.affiliation);
    }
    let peer = |it: &NodeIdentity| Peer {
        member: RingMember {
            node_id: it.node_id,
            boot_id: it.boot_id,
        },
        address: it.peer_addr(),
    };
    let gossip = inquiry::decode_response(cluster_id, &state.members).ok()?;
    let recovered = || RosterState::decode(&state.recovery.as_ref()?.ring).ok();
    let roster = RosterState::decode(&state.ring).ok().or_else(recovered);
    let kept = BTreeSet::from_iter(roster.iter().flat_map(RosterState::kept));
    let others = if roster.is_some() {
        &gossip.others
    } else {
        &gossip.present
    };
    let peers = others.iter().chain([&gossip.by]).map(peer);
    let (members, former_members) = peers.partition(|it| kept.contains(&it.member));
    Some(Affiliation {
        ring: roster.as_ref().map(RosterState::bootstrap),
        has_writes: true,
        members,
        former_members,
        ..Affiliation::new(peer(&gossip.by), Stage::Active)
    })
}
