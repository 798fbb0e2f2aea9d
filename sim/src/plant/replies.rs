//! How planted bugs change the replies of an owner.

use bytes::Bytes;
use shard_cache_node::{
    collections,
    key::Slot,
    peer::PeerParts,
    store::{Body, Form, Inventory, Record, SlotSet},
};
use shard_cache_proto::peer::{self, reply::Outcome};

/// Size limit of the slot scan by which `look_up` finds a key, in bytes.
const PAGE_BYTES_MAX: usize = 64 << 20;

/// Changes the reply to an operation.
pub(super) type ReplyChange = Box<dyn FnOnce(&PeerParts, &mut peer::Reply)>;

/// Returns a `ReplyChange` that applies `change` only if the reply has one of `outcomes`.
pub(super) fn on(
    outcomes: &'static [Outcome],
    change: impl FnOnce(&PeerParts, &mut peer::Reply) + 'static,
) -> Option<ReplyChange> {
    Some(Box::new(move |parts, reply| {
        if outcomes.contains(&reply.outcome()) {
            change(parts, reply);
        }
    }))
}

pub(super) fn claim_stored(reply: &mut peer::Reply) {
    reply.set_outcome(Outcome::Ok);
    reply.record = None;
    reply.full = true;
}

/// Replies to a read with the stored record.
pub(super) fn answer_read(reply: &mut peer::Reply, held: Option<Record>, version_only: bool) {
    let is_value = matches!(&held, Some(record) if record.body != Body::Tombstone);
    reply.set_outcome(if is_value { Outcome::Ok } else { Outcome::Miss });
    reply.record = held.map(|record| on_the_wire(record, version_only || !is_value));
    reply.full = true;
}

pub(super) fn look_up(parts: &PeerParts, slot: Slot, key: &Bytes) -> Option<Record> {
    let mut slots = SlotSet::new();
    slots.insert(slot);
    let page = parts.replica.scan(
        &slots,
        0,
        PAGE_BYTES_MAX,
        &Inventory::nothing(),
        parts.clock.now(),
    );
    let mut held = page.records.into_iter();
    held.find(|(held, _)| held.bytes() == key)
        .map(|(_, record)| record)
}

fn on_the_wire(record: Record, version_only: bool) -> peer::Record {
    let (kind, value) = match record.body {
        _ if version_only => (peer::record::Kind::VersionOnly, Bytes::new()),
        Body::Tombstone => (peer::record::Kind::Tombstone, Bytes::new()),
        Body::Value(value) => match value.form() {
            Form::Bytes => (peer::record::Kind::Bytes, collections::flatten(value)),
            Form::Text => (peer::record::Kind::Text, collections::flatten(value)),
        },
    };
    peer::Record {
        stamp: record.version.stamp.raw(),
        writer: record.version.writer,
        expires_at: record.expires_at.unwrap_or(0),
        kind: kind.into(),
        value,
        retention: 0,
    }
}
