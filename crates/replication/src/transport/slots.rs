//! Encodes the protobuf messages of `ExchangeSlots`. In this call, a node sends one *question* per slot. A question
//! contains the sender's state of the slot, and asks for the peer's state. The peer sends *replies*.
//!
//! Thousands of slots share a few configurations. A message therefore lists each configuration once, and slots refer to
//! a configuration by its position in this list. Positions start at 1.

use std::{collections::HashMap, hash::Hash};

use foldhash::fast::FixedState;
use shard_cache_membership::identity::{BootId, NodeId};
use shard_cache_proto::peer;

use super::wire::{Malformed, OWNERS_MAX, SLOTS_MAX, encode_ballot};
use crate::{
    key::Slot,
    ring::{
        Bootstrap, RingMember,
        slot::{Configuration, JoinState, Root},
        table::{Question, Reply, SlotStatus},
    },
    version::Version,
};

/// Collects the distinct values of a message during encoding, and assigns each a position. Positions start at 1.
pub(super) struct Distinct<T> {
    positions: HashMap<T, u32, FixedState>,
    pub(super) values: Vec<T>,
}

impl<T: Clone + Eq + Hash> Distinct<T> {
    pub(super) fn new() -> Self {
        Self {
            positions: HashMap::default(),
            values: Vec::new(),
        }
    }

    /// Returns the position of a value, and adds the value if it is new. Returns 0 for `None`.
    pub(super) fn position(&mut self, value: Option<&T>) -> u32 {
        let Some(value) = value else {
            return 0;
        };
        if let Some(position) = self.positions.get(value) {
            return *position;
        }
        self.values.push(value.clone());
        // The position always fits, because there are at most a few values for each slot.
        let position = u32::try_from(self.values.len()).unwrap_or(u32::MAX);
        self.positions.insert(value.clone(), position);
        position
    }
}

/// Looks up a position in the list of a received message. Position 0 means "no value" and gives `Some(None)`. A
/// position beyond the list gives `None`.
pub(super) fn value_at<T: Clone>(values: &[T], position: u32) -> Option<Option<T>> {
    let Some(index) = position.checked_sub(1) else {
        return Some(None);
    };
    let value = values.get(usize::try_from(index).ok()?)?;
    Some(Some(value.clone()))
}

fn configuration_at(
    configurations: &[Configuration],
    place: u32,
) -> Result<Option<Configuration>, Malformed> {
    let count = configurations.len();
    value_at(configurations, place).ok_or(Malformed::UnknownConfiguration { place, count })
}

pub(crate) fn encode_questions(
    sender: RingMember,
    receiver: BootId,
    clock: u64,
    questions: &[Question],
) -> peer::ExchangeSlotsRequest {
    let mut places = Distinct::new();
    let questions = questions.iter().map(|question| {
        let status = question.status.as_ref();
        peer::exchange_slots_request::Question {
            slot: u32::from(question.slot.0),
            configuration: places.position(status.map(|status| &status.configuration)),
            full: status.is_some_and(|status| status.is_full),
            pull: question.is_pull,
            awaited: question.is_awaited,
        }
    });
    let questions = questions.collect();
    peer::ExchangeSlotsRequest {
        sender: Some(encode_owner(sender)),
        receiver: receiver.0,
        clock,
        configurations: places.values.iter().map(encode).collect(),
        questions,
    }
}

pub fn decode_questions(
    request: peer::ExchangeSlotsRequest,
) -> Result<(RingMember, Vec<Question>), Malformed> {
    bound(request.questions.len())?;
    let sender = decode_owner(request.sender.ok_or(Malformed::NoSender)?);
    let listed = decode_all(request.configurations)?;
    let questions = request.questions.into_iter().map(|question| {
        let configuration = configuration_at(&listed, question.configuration)?;
        Ok(Question {
            slot: decode_slot(question.slot)?,
            status: configuration.map(|configuration| SlotStatus {
                configuration,
                is_full: question.full,
            }),
            is_pull: question.pull,
            is_awaited: question.awaited,
        })
    });
    Ok((sender, questions.collect::<Result<_, _>>()?))
}

pub fn encode_replies(
    sender: RingMember,
    clock: u64,
    seal: Option<Version>,
    evicts_at_entries: u64,
    replies: &[Reply],
) -> peer::ExchangeSlotsResponse {
    let mut places = Distinct::new();
    let replies = replies.iter().map(|reply| {
        let grant = reply.grant.as_ref();
        let predecessors = grant.map(|grant| grant.predecessors.as_slice());
        peer::exchange_slots_response::Reply {
            slot: u32::from(reply.slot.0),
            configuration: places.position(grant.map(|grant| &grant.configuration)),
            full: grant.is_some_and(|grant| grant.is_full),
            predecessors: predecessors
                .unwrap_or_default()
                .iter()
                .map(|held| places.position(Some(held)))
                .collect(),
            top: places.position(reply.top.as_ref()),
            complete: places.position(reply.complete.as_ref()),
            answered: reply.is_answered,
            settled: reply.is_settled,
            summary: reply.summary,
            horizon: reply.horizon.map(encode_ballot),
            former_boots: reply.former_boots.iter().map(|it| it.0).collect(),
        }
    });
    let replies = replies.collect();
    peer::ExchangeSlotsResponse {
        sender: Some(encode_owner(sender)),
        clock,
        configurations: places.values.iter().map(encode).collect(),
        replies,
        seal: seal.map(encode_ballot),
        evicts_at_entries,
    }
}

/// Returns the node that has replied, and its replies.
pub(crate) fn decode_replies(
    response: peer::ExchangeSlotsResponse,
) -> Result<(RingMember, Vec<Reply>), Malformed> {
    bound(response.replies.len())?;
    let sender = decode_owner(response.sender.ok_or(Malformed::NoSender)?);
    let listed = decode_all(response.configurations)?;
    let replies = response.replies.into_iter().map(|reply| {
        let configuration = configuration_at(&listed, reply.configuration)?;
        let predecessors = reply
            .predecessors
            .iter()
            .map(|place| configuration_at(&listed, *place));
        let mut predecessors: Vec<Configuration> = predecessors
            .collect::<Result<Vec<_>, _>>()?
            .into_iter()
            .flatten()
            .collect();
        predecessors.sort_unstable();
        predecessors.dedup();
        Ok(Reply {
            slot: decode_slot(reply.slot)?,
            grant: configuration.map(|configuration| JoinState {
                configuration,
                predecessors,
                is_full: reply.full,
            }),
            top: configuration_at(&listed, reply.top)?,
            complete: configuration_at(&listed, reply.complete)?,
            is_answered: reply.answered,
            is_settled: reply.settled,
            summary: reply.summary,
            horizon: reply.horizon.map(super::wire::decode_ballot),
            former_boots: reply.former_boots.into_iter().map(BootId).collect(),
        })
    });
    Ok((sender, replies.collect::<Result<_, _>>()?))
}

const fn bound(count: usize) -> Result<(), Malformed> {
    if count > SLOTS_MAX {
        return Err(Malformed::TooMany { count });
    }
    Ok(())
}

fn decode_slot(slot: u32) -> Result<Slot, Malformed> {
    u16::try_from(slot)
        .map(Slot)
        .map_err(|_out_of_range| Malformed::SlotRange { slot })
}

fn encode(configuration: &Configuration) -> peer::FullConfiguration {
    let root = configuration.root();
    let owners = configuration.owners().iter().copied();
    peer::FullConfiguration {
        formed_millis: root.bootstrap.formed_millis,
        former: root.bootstrap.former.0,
        generation: root.generation,
        first_owners: root.first_owners,
        first_number: root.first_number,
        number: configuration.number(),
        owners: owners.map(encode_owner).collect(),
    }
}

fn decode_all(listed: Vec<peer::FullConfiguration>) -> Result<Vec<Configuration>, Malformed> {
    listed.into_iter().map(decode).collect()
}

fn decode(configuration: peer::FullConfiguration) -> Result<Configuration, Malformed> {
    let count = configuration.owners.len();
    if !(1..=OWNERS_MAX).contains(&count) {
        return Err(Malformed::OwnerCount { count });
    }
    let root = Root {
        bootstrap: Bootstrap {
            formed_millis: configuration.formed_millis,
            former: BootId(configuration.former),
        },
        generation: configuration.generation,
        first_owners: configuration.first_owners,
        first_number: configuration.first_number,
    };
    let owners: Vec<_> = configuration.owners.into_iter().map(decode_owner).collect();
    Ok(Configuration::new(root, configuration.number, owners))
}

const fn encode_owner(owner: RingMember) -> peer::Owner {
    peer::Owner {
        node: owner.node_id.0,
        boot: owner.boot_id.0,
    }
}

const fn decode_owner(owner: peer::Owner) -> RingMember {
    RingMember {
        node_id: NodeId(owner.node),
        boot_id: BootId(owner.boot),
    }
}
