//! Encodes the messages about local reads.

use std::time::Duration;

use shard_cache_membership::identity::NodeId;
use shard_cache_proto::peer::{self, permit_message::Kind, permit_reply};

use super::Malformed;
use crate::{
    key::Slot,
    permits::{PermitMessage, PermitReply, Term},
    slot_set::SlotSet,
    version::{Stamp, Version},
};

pub(super) fn encode(message: PermitMessage) -> peer::PermitMessage {
    let mut encoded = peer::PermitMessage::default();
    let kind = match message {
        PermitMessage::Request { reader, agreement } => {
            (encoded.reader, encoded.agreement) = (reader.0, agreement);
            Kind::Request
        }
        PermitMessage::Release { reader } => {
            encoded.reader = reader.0;
            Kind::Release
        }
        PermitMessage::Revoke { reader } => {
            encoded.reader = reader.0;
            Kind::Revoke
        }
        PermitMessage::Invalidate { positions } => {
            encoded.positions = positions;
            Kind::Invalidate
        }
        PermitMessage::Reset => Kind::Reset,
        PermitMessage::Stable { records, chain } => {
            let versions = records
                .iter()
                .flat_map(|(_, it)| [it.stamp.raw(), it.writer]);
            encoded.versions = versions.collect();
            encoded.positions = records.iter().map(|it| it.0).collect();
            encoded.chain = chain;
            Kind::Stable
        }
        PermitMessage::Compare { digests } => {
            (encoded.slots, encoded.digests) = digests
                .iter()
                .map(|(slot, it)| (u32::from(slot.0), *it))
                .unzip();
            Kind::Compare
        }
    };
    encoded.set_kind(kind);
    encoded
}

pub(super) fn decode(message: peer::PermitMessage) -> Result<PermitMessage, Malformed> {
    let reader = NodeId(message.reader);
    Ok(
        match Kind::try_from(message.kind).map_err(|_unknown| Malformed::NoKind)? {
            Kind::Request => PermitMessage::Request {
                reader,
                agreement: message.agreement,
            },
            Kind::Release => PermitMessage::Release { reader },
            Kind::Revoke => PermitMessage::Revoke { reader },
            Kind::Invalidate => PermitMessage::Invalidate {
                positions: message.positions,
            },
            Kind::Reset => PermitMessage::Reset,
            Kind::Stable => {
                let versions = message.versions.as_chunks().0.iter();
                let versions =
                    versions.map(|[stamp, writer]| Version::new(Stamp::from_raw(*stamp), *writer));
                PermitMessage::Stable {
                    records: message.positions.into_iter().zip(versions).collect(),
                    chain: message.chain,
                }
            }
            Kind::Compare => {
                let digests = message.slots.into_iter().zip(message.digests);
                let known =
                    digests.filter_map(|(slot, it)| Some((Slot(u16::try_from(slot).ok()?), it)));
                PermitMessage::Compare {
                    digests: known.collect(),
                }
            }
        },
    )
}

pub(super) fn encode_reply(reply: PermitReply) -> peer::PermitReply {
    let (result, clock) = match reply {
        PermitReply::Granted { term, clock } => (permit_reply::Result::Term(term.0), clock.raw()),
        PermitReply::Revoked { remaining } => {
            let micros = remaining.as_nanos().div_ceil(1000) as u64;
            (permit_reply::Result::RemainingMicros(micros), 0)
        }
        PermitReply::Compared { equal } => {
            (permit_reply::Result::EqualSlots(equal.to_bytes().into()), 0)
        }
    };
    peer::PermitReply {
        result: Some(result),
        clock,
    }
}

pub(super) fn decode_reply(reply: peer::PermitReply) -> Result<PermitReply, Malformed> {
    Ok(match reply.result.ok_or(Malformed::NoKind)? {
        permit_reply::Result::Term(term) => PermitReply::Granted {
            term: Term(term),
            clock: Stamp::from_raw(reply.clock),
        },
        permit_reply::Result::RemainingMicros(micros) => PermitReply::Revoked {
            remaining: Duration::from_micros(micros),
        },
        permit_reply::Result::EqualSlots(slots) => PermitReply::Compared {
            equal: SlotSet::from_bytes(&slots),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_and_replies_survive_their_encoding() {
        let (reader, version) = (NodeId(7), Version::new(Stamp::new(5, 2), 9));
        for message in [
            PermitMessage::Request {
                reader,
                agreement: 3,
            },
            PermitMessage::Release { reader },
            PermitMessage::Revoke { reader },
            PermitMessage::Reset,
            PermitMessage::Invalidate {
                positions: vec![1, u64::MAX],
            },
            PermitMessage::Stable {
                records: vec![(4, version), (0, version)],
                chain: Some(0),
            },
            PermitMessage::Compare {
                digests: vec![(Slot(0), 1), (Slot(900), 0)],
            },
        ] {
            assert_eq!(decode(encode(message.clone())), Ok(message));
        }
        for reply in [
            PermitReply::Granted {
                term: Term(0),
                clock: version.stamp,
            },
            PermitReply::Revoked {
                remaining: Duration::ZERO,
            },
            PermitReply::Compared {
                equal: [Slot(2), Slot(900)].into_iter().collect(),
            },
        ] {
            assert_eq!(decode_reply(encode_reply(reply.clone())), Ok(reply));
        }
    }
}
