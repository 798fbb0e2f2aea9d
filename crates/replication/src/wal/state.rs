//! The format of the items that describe a node's place in the cluster: slot states, the roster, durable marks and
//! former boot ids.

use std::{
    collections::{BTreeMap, HashSet},
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use bytes::BufMut as _;
use shard_cache_membership::identity::{BootId, NodeId};

use super::fields::{Fields, put_bytes, put_list};
use crate::{
    key::Slot,
    ring::{
        Bootstrap, RingMember,
        roster::{DatedRoster, RosterState},
        slot::{Configuration, configuration::Root, state::SavedState},
        table::SavedSlot,
    },
};

/// The flags of a slot state.
const FULL: u8 = 1;
const SEEN: u8 = 1 << 1;
const SETTLED: u8 = 1 << 2;
const DROPPED: u8 = 1 << 3;
/// `top` is the present configuration, and is not repeated.
const AT_TOP: u8 = 1 << 4;

/// The roster, and how to reach its members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SavedRing {
    pub roster: DatedRoster,
    /// Includes the node itself, except in the logs of earlier releases.
    pub peers: BTreeMap<NodeId, SavedPeer>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SavedPeer {
    pub name: String,
    pub address: SocketAddr,
}

impl SavedPeer {
    /// The address of a member of which the node knows only the name.
    pub const NO_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);
}

/// For each boot id, the highest position up to which that node has reported its WAL as synced.
pub type Marks = BTreeMap<BootId, u64>;

pub(super) fn put_slot(out: &mut Vec<u8>, slot: Slot, saved: &SavedSlot) {
    let state = &saved.state;
    let is_at_top = state.top.as_ref() == Some(&state.configuration);
    let flags = [
        (FULL, state.is_full),
        (SEEN, state.is_seen),
        (SETTLED, saved.is_settled),
        (DROPPED, saved.is_dropped),
        (AT_TOP, is_at_top),
    ];
    out.put_u16_le(slot.0);
    out.push(flags.iter().map(|(flag, it)| flag * u8::from(*it)).sum());
    put_configuration(out, &state.configuration);
    let top = if is_at_top { &[] } else { state.top.as_slice() };
    for list in [
        top,
        state.carry.as_slice(),
        &state.predecessors,
        &state.covered,
    ] {
        put_list(out, list, put_configuration);
    }
}

fn put_configuration(out: &mut Vec<u8>, configuration: &Configuration) {
    let root = configuration.root();
    out.put_u64_le(root.bootstrap.formed_millis);
    out.put_u64_le(root.bootstrap.former.0);
    out.put_u32_le(root.generation);
    out.put_u64_le(root.first_owners);
    out.put_u32_le(root.first_number);
    out.put_u32_le(configuration.number());
    put_list(out, configuration.owners(), |out, owner| {
        out.put_u64_le(owner.node_id.0);
        out.put_u64_le(owner.boot_id.0);
    });
}

/// The slot of a slot state, and whether its data is dropped.
pub(super) fn slot_of(body: &[u8]) -> Option<(Slot, bool)> {
    let mut body = Fields(body);
    Some((Slot(body.u16()?), body.u8()? & DROPPED != 0))
}

/// Decodes a slot state. Equal configurations share their memory through `known`.
pub(super) fn slot(body: &[u8], known: &mut HashSet<Configuration>) -> Option<SavedSlot> {
    let mut body = Fields(body);
    let (_slot, flags) = (body.u16()?, body.u8()?);
    let mut shared = |body: &mut Fields<'_>| {
        let read = configuration(body)?;
        known.insert(read.clone());
        known.get(&read).cloned()
    };
    let configuration = shared(&mut body)?;
    let top = body.list(&mut shared)?.pop();
    let state = SavedState {
        top: top.or((flags & AT_TOP != 0).then(|| configuration.clone())),
        carry: body.list(&mut shared)?.pop(),
        predecessors: body.list(&mut shared)?,
        covered: body.list(&mut shared)?,
        configuration,
        is_full: flags & FULL != 0,
        is_seen: flags & SEEN != 0,
    };
    Some(SavedSlot {
        state,
        is_settled: flags & SETTLED != 0,
        is_dropped: false,
    })
}

fn configuration(body: &mut Fields<'_>) -> Option<Configuration> {
    let root = Root {
        bootstrap: Bootstrap {
            formed_millis: body.u64()?,
            former: BootId(body.u64()?),
        },
        generation: body.u32()?,
        first_owners: body.u64()?,
        first_number: body.u32()?,
    };
    let number = body.u32()?;
    let owners = body.list(|body| {
        let (node_id, boot_id) = (NodeId(body.u64()?), BootId(body.u64()?));
        Some(RingMember { node_id, boot_id })
    })?;
    Some(Configuration::new(root, number, owners))
}

pub(super) fn put_ring(out: &mut Vec<u8>, ring: &SavedRing) {
    out.put_u64_le(ring.roster.admitted_millis);
    put_bytes(out, &ring.roster.state.encode_without_sets());
    put_list(out, &Vec::from_iter(&ring.peers), |out, (node, peer)| {
        out.put_u64_le(node.0);
        put_bytes(out, peer.name.as_bytes());
        put_bytes(out, peer.address.to_string().as_bytes());
    });
    // Releases without replica sets ignore the end of the item.
    out.extend(ring.roster.state.encode_sets());
}

pub(super) fn ring(body: &[u8]) -> Option<SavedRing> {
    let mut body = Fields(body);
    let (admitted_millis, state) = (body.u64()?, body.bytes()?);
    let peers = body.list(|body| {
        let (node, name, address) = (NodeId(body.u64()?), body.text()?, body.text()?);
        let address = address.parse().ok()?;
        Some((node, SavedPeer { name, address }))
    })?;
    let roster = DatedRoster {
        admitted_millis,
        state: RosterState::decode(&[state, body.0].concat()).ok()?,
    };
    let peers = peers.into_iter().collect();
    Some(SavedRing { roster, peers })
}

pub(super) fn put_marks(out: &mut Vec<u8>, marks: &Marks) {
    put_list(out, &Vec::from_iter(marks), |out, (boot, position)| {
        out.put_u64_le(boot.0);
        out.put_u64_le(**position);
    });
}

pub(super) fn marks(body: &[u8]) -> Option<Marks> {
    let marks = Fields(body).list(|body| Some((BootId(body.u64()?), body.u64()?)))?;
    Some(marks.into_iter().collect())
}

pub(super) fn put_boots(out: &mut Vec<u8>, boots: &[BootId]) {
    put_list(out, boots, |out, boot| out.put_u64_le(boot.0));
}

pub(super) fn boots(body: &[u8]) -> Option<Vec<BootId>> {
    Fields(body).list(|body| body.u64().map(BootId))
}
