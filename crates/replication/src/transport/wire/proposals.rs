//! Encodes the proposals of transactions, and the transactions for the sequencer.

use std::sync::Arc;

use shard_cache_membership::identity::NodeId;
use shard_cache_proto::peer::{self, base::Kind, transaction_proposal};

use super::{
    Malformed, decode_ballot, decode_configuration, decode_record, encode_ballot,
    encode_configuration, encode_record, receipts,
};
use crate::{
    intent::TransactionId,
    key::{Key, Slot},
    operation::{ForwardedTransactions, Substitute},
    patch::Patch,
    proposal::{ProposedChange, ProposedKey, TransactionProposal},
    store::{Base, Known},
    store::{Holder, Value},
    version::{Stamp, Version},
};

pub(super) const fn encode_base(base: &Base) -> peer::Base {
    let (kind, version) = match base.known {
        Known::Nothing(mark) => (Kind::Nothing, mark),
        Known::Value(version) => (Kind::Value, version),
        Known::Gone(version) => (Kind::Gone, version),
    };
    peer::Base {
        kind: kind as i32,
        stamp: version.stamp.raw(),
        writer: version.writer,
        list_stamp: base.list.stamp.raw(),
        list_writer: base.list.writer,
    }
}

pub(super) fn decode_base(base: &peer::Base) -> Base {
    let version = Version::new(Stamp::from_raw(base.stamp), base.writer);
    let known = match base.kind() {
        Kind::Nothing => Known::Nothing(version),
        Kind::Value => Known::Value(version),
        Kind::Gone => Known::Gone(version),
    };
    Base {
        known,
        list: Version::new(Stamp::from_raw(base.list_stamp), base.list_writer),
    }
}

pub(super) fn encode(proposal: &TransactionProposal) -> peer::TransactionProposal {
    peer::TransactionProposal {
        lease_holder: Some(encode_ballot(proposal.holder.id)),
        lease_millis: proposal.holder.millis,
        record: proposal.id.map(|it| encode_ballot(it.record)),
        number: proposal.id.map_or(0, |it| it.number),
        keys: proposal.keys.iter().map(encode_key).collect(),
    }
}

fn encode_key(proposed: &ProposedKey) -> transaction_proposal::Key {
    let change = proposed.change.as_ref();
    let substitute = change.and_then(|it| it.substitute.as_deref());
    let record = change.map(|it| match substitute {
        Some(Substitute::Patch(patch) | Substitute::Delta(patch)) => peer::Record {
            value: patch.changes.clone(),
            ..encode_record(it.record.with_contents(Value::EMPTY))
        },
        _ => encode_record(it.record.clone()),
    });
    transaction_proposal::Key {
        key: proposed.key.bytes().clone(),
        slot: proposed.slot.0.into(),
        configuration: Some(encode_configuration(proposed.configuration)),
        base: Some(encode_base(&proposed.base)),
        record,
        receipts: change.map(|it| receipts::encode(&it.receipts)),
        patch: matches!(substitute, Some(Substitute::Patch(_))),
        delta: matches!(substitute, Some(Substitute::Delta(_))),
    }
}

pub(super) fn decode(
    proposal: peer::TransactionProposal,
) -> Result<TransactionProposal, Malformed> {
    let id = proposal.lease_holder.map(decode_ballot).unwrap_or_default();
    let mut keys = Vec::with_capacity(proposal.keys.len());
    for key in proposal.keys {
        keys.push(decode_key(key)?);
    }
    Ok(TransactionProposal {
        holder: Holder {
            id,
            millis: proposal.lease_millis,
            waiting_since: 0,
        },
        id: proposal.record.map(|it| TransactionId {
            record: decode_ballot(it),
            number: proposal.number,
        }),
        keys,
    })
}

fn decode_key(key: transaction_proposal::Key) -> Result<ProposedKey, Malformed> {
    let base = decode_base(&key.base.ok_or(Malformed::Base)?);
    let change = key.record.map(|mut record| {
        let mut patch = || {
            let base = base.known.version().ok_or(Malformed::Base)?;
            Ok(Patch {
                base,
                changes: std::mem::take(&mut record.value),
            })
        };
        let substitute = match (key.patch, key.delta) {
            (true, _) => Some(Arc::new(Substitute::Patch(patch()?))),
            (false, true) => Some(Arc::new(Substitute::Delta(patch()?))),
            (false, false) => None,
        };
        let receipts = receipts::decode(&key.receipts.ok_or(Malformed::Base)?);
        Ok(ProposedChange {
            record: decode_record(record)?,
            substitute,
            receipts,
        })
    });
    let slot = u16::try_from(key.slot).map_err(|_| Malformed::SlotRange { slot: key.slot })?;
    Ok(ProposedKey {
        key: Key::new(key.key),
        slot: Slot(slot),
        configuration: decode_configuration(key.configuration.ok_or(Malformed::NoConfiguration)?),
        base,
        change: change.transpose()?,
    })
}

pub(super) fn encode_forward(forwarded: ForwardedTransactions) -> peer::Sequence {
    peer::Sequence {
        asker: forwarded.reply_to.0,
        record: Some(encode_ballot(forwarded.id.record)),
        number: forwarded.id.number,
        forward: forwarded.payload,
    }
}

pub(super) fn decode_forward(sequence: peer::Sequence) -> ForwardedTransactions {
    let record = sequence.record.map(decode_ballot).unwrap_or_default();
    ForwardedTransactions {
        reply_to: NodeId(sequence.asker),
        id: TransactionId {
            record,
            number: sequence.number,
        },
        payload: sequence.forward,
    }
}
