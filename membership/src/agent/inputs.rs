//! Processes the inputs of the agent: datagrams, seed addresses, changes of this node's record (the description of
//! itself that it gossips), and member lists that peers send in push-pulls.
//!
//! The *bump* of an identity or record is a generation number that begins as the start time of the process. Of two
//! identities with the same address, the one with the higher bump wins.

use std::{net::SocketAddr, time::Duration};

use foca::{Header, Identity as _, Member};

use super::{Agent, Departure, MEMBERS_MAX, Now, foca_member, member_state};
use crate::{
    codec,
    envelope::{self, Rejection},
    identity::{BootId, NodeIdentity, canonical_addr},
    record::{ATTACHMENT_BYTES_MAX, Phase, RecordError},
    state::{MemberState, State as FullState, StateError},
};

impl Agent {
    pub(super) fn receive(&mut self, now: Now, datagram: &[u8]) {
        if matches!(self.departure, Departure::Gone { .. }) {
            return;
        }
        let (payload, header) = match self.open(datagram) {
            Ok(opened) => opened,
            Err(rejection) => return self.count_rejection(rejection),
        };
        if !self.accepts_sender(now.monotonic, &header.src) {
            return;
        }
        if self.is_from_stranger(&header) {
            return self.push_pull.request(header.src.peer_addr());
        }
        let outcome = self.swim.handle_data(payload, &mut self.effects);
        self.apply_effects(now, outcome);
    }

    /// The payload of a datagram, and its header.
    fn open<'a>(&self, datagram: &'a [u8]) -> Result<(&'a [u8], Header<NodeIdentity>), Rejection> {
        let payload = envelope::unwrap(self.cluster, datagram)?;
        Ok((payload, codec::check_sender(&self.context, payload)?))
    }

    /// The TCP address of a datagram's sender. `None` if the datagram or the sender's identity is invalid.
    pub(crate) fn peer_of(&self, datagram: &[u8]) -> Option<SocketAddr> {
        let (_payload, header) = self.open(datagram).ok()?;
        Some(header.src.peer_addr())
    }

    fn accepts_sender(&mut self, at: Duration, sender: &NodeIdentity) -> bool {
        let own = *self.swim.identity();
        if sender.addr == own.addr {
            self.counters.data_from_ourselves.add(1);
            if sender.boot_id != own.boot_id {
                self.counters.address_conflicts.add(1);
                self.note_address_claim(at, sender);
            }
            return false;
        }
        let mut members = self.swim.iter_membership_state();
        if members.len() >= MEMBERS_MAX && !members.any(|known| known.id().addr == sender.addr) {
            self.counters.members_rejected.add(1);
            return false;
        }
        true
    }

    pub(super) fn set_seeds(&mut self, at: Duration, seeds: Vec<SocketAddr>) {
        let seeds: Vec<_> = seeds.into_iter().map(canonical_addr).collect();
        let new = self.seeds.set_seeds(&seeds, self.swim.identity().addr);
        if new.is_empty() {
            return;
        }
        self.next_seed_round = at;
        for seed in new {
            self.push_pull.request(seed);
        }
    }

    pub(super) fn update_record(
        &mut self,
        at: Duration,
        phase: Phase,
        attachment: Vec<u8>,
    ) -> Result<(), RecordError> {
        let (bytes, bytes_max) = (attachment.len(), ATTACHMENT_BYTES_MAX);
        if bytes > bytes_max {
            return Err(RecordError::FieldTooLong {
                field: "attachment",
                bytes,
                bytes_max,
            });
        }
        let same = {
            let records = self.context.records();
            (records.own().phase, &records.own().attachment) == (phase, &attachment)
        };
        if !same {
            self.change_record(at, |record| {
                record.phase = phase;
                record.attachment = attachment;
            });
        }
        self.note_phase(at, phase);
        Ok(())
    }

    pub(super) fn change_boot(&mut self, now: Now, boot_id: BootId) {
        let own = *self.swim.identity();
        if own.boot_id == boot_id || self.departure != Departure::Staying {
            return;
        }
        self.change_identity(
            now,
            NodeIdentity {
                boot_id,
                bump: own.bump.saturating_add(1),
                ..own
            },
        );
        let bump = self.swim.identity().bump;
        self.change_record(now.monotonic, |record| {
            record.boot_id = boot_id;
            record.bump = record.bump.max(bump);
        });
        self.reset_confirmations();
    }

    pub(super) fn merge_state(&mut self, now: Now, bytes: &[u8]) -> Result<(), StateError> {
        if matches!(self.departure, Departure::Gone { .. }) {
            return Ok(());
        }
        let state = FullState::decode(self.cluster, bytes).inspect_err(|error| {
            self.counters.states_rejected.add(1);
            if *error == StateError::ForeignCluster {
                self.counters.rejected_foreign_cluster.add(1);
            }
        })?;
        self.counters.states_merged.add(1);
        self.note_confirmation(&state);
        let news = self.new_members(now, &state.members);
        let outcome = self
            .swim
            .apply_many(news.into_iter(), false, &mut self.effects);
        self.apply_effects(now, outcome);
        for record in &state.records {
            self.context.merge_record(record);
        }
        Ok(())
    }

    /// The members of a peer's state that this node does not know yet, or about which the peer has newer information.
    pub(super) fn new_members(
        &mut self,
        now: Now,
        members: &[MemberState],
    ) -> Vec<Member<NodeIdentity>> {
        let known: Vec<_> = (self.swim.iter_membership_state())
            .map(member_state)
            .collect();
        let keyed = |(index, known): (usize, &MemberState)| (known.identity.addr(), index);
        let mut indices: Vec<_> = known.iter().enumerate().map(keyed).collect();
        indices.sort_unstable();
        let mut room = MEMBERS_MAX.saturating_sub(known.len());
        let mut news = Vec::new();
        for theirs in members {
            if let Err(rejection) = self.context.check_identity(&theirs.identity) {
                self.counters.members_rejected.add(1);
                self.count_rejection(rejection);
                continue;
            }
            let own = *self.swim.identity();
            if theirs.identity.addr == own.addr && theirs.identity != own {
                self.note_address_claim(now.monotonic, &theirs.identity);
                self.outbid_former_identity(now, &theirs.identity);
                continue;
            }
            let found = indices.binary_search_by_key(&theirs.identity.addr(), |(addr, _)| *addr);
            let known = found.ok().map(|found| &known[indices[found].1]);
            let is_new = if theirs.identity == own {
                true
            } else {
                theirs.is_new_to(known)
            };
            if is_new && (known.is_some() || room > 0) {
                room = room.saturating_sub(usize::from(known.is_none()));
                news.extend(foca_member(theirs));
            }
        }
        news
    }

    /// Raises the bump above that of `former`, if `former` outranks this node's current identity. `former` is an
    /// earlier identity of this node that peers still know. It can rank higher if the clock was set back before a
    /// restart. Peers ignore the lower identity. Without this jump, the node would have to renew its identity many
    /// times, with a slightly higher bump each time.
    pub(super) fn outbid_former_identity(&mut self, now: Now, former: &NodeIdentity) {
        let own = *self.swim.identity();
        let bump = former.bump.saturating_add(1);
        if former.outranks(&own) && self.context.check_bump(bump).is_ok() {
            self.change_identity(now, NodeIdentity { bump, ..own });
            self.follow_identity(now.monotonic);
        }
    }
}
