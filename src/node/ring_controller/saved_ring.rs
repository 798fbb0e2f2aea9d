//! Keeps the roster with the names and addresses of its members: for the write-ahead log, for recovering peers, and for
//! messages about absent members.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
};

use shard_cache_membership::{identity::NodeId, view::View};
use shard_cache_proto::peer;

use super::{RingController, RingOffer, active_members};
use crate::{
    ring::{
        RingMember,
        roster::{DatedRoster, RosterState},
    },
    wal::{SavedPeer, SavedRing},
};

impl RingController {
    pub(super) fn save_ring(&mut self, state: Option<RosterState>) {
        let has_moved = self.former_address().is_some();
        let (before, view) = (self.saved.take(), self.view.borrow().clone());
        self.saved = state.map(|state| {
            let known = before.iter().flat_map(|it| it.roster.state.lives());
            let known = BTreeSet::from_iter(known);
            let admitted_millis = match &before {
                Some(before) if state.lives().all(|it| known.contains(&it)) => {
                    before.roster.admitted_millis
                }
                Some(_) | None => self.context.clock.wall_millis(),
            };
            let mut earlier = before.map_or_else(BTreeMap::new, |it| it.peers);
            // If the log is a copy, its addresses belong to the cluster of the original.
            for peer in earlier.values_mut().filter(|_| has_moved) {
                peer.address = SavedPeer::NO_ADDRESS;
            }
            let peer = |RingMember { node_id, .. }| {
                let seen = view.member(node_id).filter(|it| it.record.is_some());
                let seen = seen.map(|it| SavedPeer {
                    name: view.name_of(node_id),
                    address: it.peer_addr,
                });
                Some((node_id, seen.or_else(|| earlier.remove(&node_id))?))
            };
            SavedRing {
                peers: state.lives().filter_map(peer).collect(),
                roster: DatedRoster {
                    state: state.without_durations(),
                    admitted_millis,
                },
            }
        });
        let offered_marks = std::mem::take(&mut self.offered_marks);
        if let Some(saved) = &self.saved {
            self.context.wal.save_ring(saved);
            for (boot_id, position) in offered_marks {
                self.context.wal.note_mark(boot_id, position);
            }
            self.seen_boots
                .extend(active_members(&view).map(|it| it.boot_id));
            let listed = saved.roster.state.lives().map(|it| it.boot_id);
            self.seen_boots = &self.seen_boots & &listed.collect();
        }
        self.remember_names();
        let state = self.recovery_state(&view);
        self.state_exchange
            .own_recovery
            .store(Some(Arc::new(state)));
    }

    /// Replaces the saved roster by the one that the node continues with. Otherwise the members that were admitted while
    /// the node was offline would count as admitted now, and the rosters of the other nodes would seem outdated.
    pub(super) fn keep_admission_date(&mut self, roster: DatedRoster) {
        if let Some(saved) = self.saved.as_mut().filter(|_| roster.has_date()) {
            saved.roster = DatedRoster {
                admitted_millis: roster.admitted_millis.max(saved.roster.admitted_millis),
                ..roster
            };
        }
    }

    /// If the roster has just taken the boot id of an absent member from a peer's roster, it takes that roster's date too.
    /// The boot id may be a former one. The member then sees from the date that its admission was missed, and continues.
    pub(super) fn date_replaced_boots(&mut self, theirs: &DatedRoster) {
        let state = self.roster.state(self.context.clock.monotonic());
        let Some((saved, state)) = self.saved.as_mut().zip(state) else {
            return;
        };
        let listed = BTreeSet::from_iter(state.lives());
        if theirs.has_date() && saved.roster.state.lives().any(|it| !listed.contains(&it)) {
            saved.roster = DatedRoster { state, ..*theirs };
        }
    }

    /// The address at which the saved ring was written, if this node has another one now.
    pub(super) fn former_address(&self) -> Option<SocketAddr> {
        let own = self.saved.as_ref()?.peers.get(&self.own.node_id)?;
        Some(own.address).filter(|it| *it != self.parts.address)
    }

    /// What this node tells recovering peers, without the marks and a ring that it does not use yet.
    pub(super) fn recovery_state(&self, view: &View) -> peer::Recovery {
        let boots = self.saved.iter().flat_map(|it| it.roster.state.lives());
        let unseen = boots
            .map(|it| it.boot_id)
            .filter(|it| !self.seen_boots.contains(it));
        let peers = self.saved.iter().flat_map(|it| &it.peers);
        let absent = peers
            .filter(|(node_id, _)| view.member(**node_id).is_none_or(|it| it.record.is_none()));
        peer::Recovery {
            sender: self.own.node_id.0,
            admitted_millis: (self.saved.as_ref()).map_or(0, |it| it.roster.admitted_millis),
            unseen_boots: unseen.map(|it| it.0).collect(),
            log_end: self.lacks_writes.then_some(0),
            absent_names: absent.map(|(_, it)| it.name.clone()).collect(),
            ..peer::Recovery::default()
        }
    }

    /// Keeps a peer's durable marks for the next roster, which may take members from the peer's roster. Without their
    /// marks, this node would let these members continue with stale logs.
    pub(super) fn note_marks(&mut self, offer: &RingOffer) {
        for (boot_id, position) in &offer.logs.marks {
            let mark = self.offered_marks.entry(*boot_id).or_default();
            *mark = *position.max(mark);
        }
    }

    /// Adds the names that a peer has sent for members of this node's ring.
    pub(super) fn note_names(&mut self, offer: &RingOffer) {
        let Some(saved) = &mut self.saved else { return };
        for name in &offer.absent_names {
            let node_id = NodeId::of_name(name);
            if saved.roster.state.lives().any(|it| it.node_id == node_id) {
                saved.peers.entry(node_id).or_insert_with(|| SavedPeer {
                    name: name.clone(),
                    address: SavedPeer::NO_ADDRESS,
                });
            }
        }
    }

    pub(super) fn remember_names(&self) {
        let peers = self.saved.iter().flat_map(|it| &it.peers);
        (self.context.map.names).remember(peers.map(|(node_id, it)| (*node_id, it.name.as_str())));
    }
}
