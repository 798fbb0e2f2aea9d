//! Encodes surveys and their results as protobuf messages. A survey is one request to an owner about many slots.
//!
//! Thousands of slots share a few configurations and a few votes. A vote says how an owner's answer counts towards a
//! quorum: whether the owner is full, and which earlier configuration it carries. A message lists each distinct
//! configuration or vote once, and slots refer to it by its position.

use shard_cache_membership::identity::{BootId, NodeId};
use shard_cache_proto::peer::{
    self,
    survey_request::{
        self, Flush, Journal, Keys, RelayedKeys, Subject as WireSubject, database_lease,
        journal::Step,
    },
};

use super::{
    slots::{Distinct, value_at},
    wire::{
        Malformed, decode_ballot, decode_carry, decode_configuration, decode_counts,
        decode_database, decode_flushed, encode_ballot, encode_carry, encode_configuration,
        encode_counts, encode_flushed,
    },
};
use crate::{
    pattern::Pattern,
    ring::{RingMember, slot::Vote},
    slot_set::SlotSet,
    store::{DatabaseLease, KeyPage, KeysWanted, Lacking, LeaseStep},
    survey::{JournalStep, Survey, SurveyKind, SurveyResult},
    version::Stamp,
};

const fn check_places(places: usize, slots: usize) -> Result<(), Malformed> {
    if places == slots {
        Ok(())
    } else {
        Err(Malformed::Places { places, slots })
    }
}

fn encode_keys(wanted: &KeysWanted) -> Keys {
    Keys {
        database: wanted.database.number().into(),
        prefix: wanted.prefix.clone(),
        cursor: wanted.cursor,
        keys_max: u32::try_from(wanted.keys_max).unwrap_or(u32::MAX),
    }
}

/// Encodes a survey. The caller adds `sender`, `receiver` and `clock`.
pub fn encode(survey: &Survey) -> peer::SurveyRequest {
    let mut configurations = Distinct::new();
    let places = survey.slots.iter();
    // `Distinct` counts positions from 1, but this request counts them from 0.
    let places = places.map(|(_, configuration)| configurations.position(Some(configuration)) - 1);
    let places = places.collect();
    let slots: SlotSet = survey.slots.iter().map(|(slot, _)| *slot).collect();
    let subject = match &survey.subject {
        SurveyKind::Clock => None,
        SurveyKind::Popular(counts) => Some(WireSubject::Popular(encode_counts(counts))),
        SurveyKind::Keys(wanted) => Some(WireSubject::Keys(encode_keys(wanted))),
        SurveyKind::RelayedKeys(owner, wanted) => Some(WireSubject::RelayedKeys(RelayedKeys {
            node_id: owner.node_id.0,
            boot_id: owner.boot_id.0,
            keys: Some(encode_keys(wanted)),
        })),
        SurveyKind::Count(database) => Some(WireSubject::Count(database.number().into())),
        SurveyKind::Flush(flushed) => Some(WireSubject::Flush(Flush {
            flushed: encode_flushed(flushed),
        })),
        SurveyKind::AnnouncedFlush(flushed) => Some(WireSubject::AnnouncedFlush(Flush {
            flushed: encode_flushed(flushed),
        })),
        SurveyKind::Seal(version) => Some(WireSubject::Seal(encode_ballot(*version))),
        SurveyKind::Lagging(until) => Some(WireSubject::LaggingUntil(until.raw())),
        SurveyKind::Journal(id, step) => Some(WireSubject::Journal(Journal {
            id: *id,
            step: match step {
                JournalStep::Begin => Step::Begin,
                JournalStep::Take => Step::Take,
                JournalStep::Pause => Step::Pause,
                JournalStep::Resume => Step::Resume,
                JournalStep::End => Step::End,
            } as i32,
        })),
        SurveyKind::DatabaseLease(lease, step) => {
            Some(WireSubject::DatabaseLease(survey_request::DatabaseLease {
                holder: Some(encode_ballot(lease.holder)),
                databases: Vec::from_iter(lease.databases.iter().map(|it| it.number().into())),
                patterns: Vec::from_iter(lease.patterns.iter().map(|it| it.0.clone())),
                is_blocking: lease.is_blocking,
                millis: lease.millis,
                step: match step {
                    LeaseStep::Begin => database_lease::Step::Begin,
                    LeaseStep::Renew => database_lease::Step::Renew,
                    LeaseStep::End => database_lease::Step::End,
                } as i32,
            }))
        }
    };
    let configurations = configurations.values.into_iter();
    peer::SurveyRequest {
        slots: slots.to_bytes().into(),
        configurations: configurations.map(encode_configuration).collect(),
        places,
        subject,
        ..Default::default()
    }
}

pub fn decode(request: peer::SurveyRequest) -> Result<Survey, Malformed> {
    let slots = SlotSet::from_bytes(&request.slots);
    check_places(request.places.len(), slots.len())?;
    let configurations = request.configurations.into_iter().map(decode_configuration);
    let configurations: Vec<_> = configurations.collect();
    let slots = slots.iter().zip(request.places);
    let slots = slots.map(|(slot, place)| {
        let configuration = configurations.get(place as usize).copied();
        let count = configurations.len();
        Ok((
            slot,
            configuration.ok_or(Malformed::NoPlace { place, count })?,
        ))
    });
    let database = |number| decode_database(number).ok_or(Malformed::NoDatabase { number });
    let wanted = |keys: Keys| {
        database(keys.database).map(|database| KeysWanted {
            database,
            prefix: keys.prefix,
            cursor: keys.cursor,
            keys_max: keys.keys_max as usize,
        })
    };
    Ok(Survey {
        slots: slots.collect::<Result<_, _>>()?,
        subject: match request.subject {
            None => SurveyKind::Clock,
            Some(WireSubject::Popular(counts)) => SurveyKind::Popular(decode_counts(&counts)),
            Some(WireSubject::Keys(keys)) => SurveyKind::Keys(wanted(keys)?),
            Some(WireSubject::RelayedKeys(relayed)) => SurveyKind::RelayedKeys(
                RingMember {
                    node_id: NodeId(relayed.node_id),
                    boot_id: BootId(relayed.boot_id),
                },
                wanted(relayed.keys.unwrap_or_default())?,
            ),
            Some(WireSubject::Count(number)) => SurveyKind::Count(database(number)?),
            Some(WireSubject::Flush(flush)) => SurveyKind::Flush(decode_flushed(&flush.flushed)),
            Some(WireSubject::AnnouncedFlush(flush)) => {
                SurveyKind::AnnouncedFlush(decode_flushed(&flush.flushed))
            }
            Some(WireSubject::Seal(version)) => SurveyKind::Seal(decode_ballot(version)),
            Some(WireSubject::LaggingUntil(until)) => SurveyKind::Lagging(Stamp::from_raw(until)),
            Some(WireSubject::Journal(journal)) => SurveyKind::Journal(
                journal.id,
                match journal.step() {
                    Step::Begin => JournalStep::Begin,
                    Step::Take => JournalStep::Take,
                    Step::Pause => JournalStep::Pause,
                    Step::Resume => JournalStep::Resume,
                    Step::End => JournalStep::End,
                },
            ),
            Some(WireSubject::DatabaseLease(lease)) => SurveyKind::DatabaseLease(
                DatabaseLease {
                    holder: decode_ballot(lease.holder.unwrap_or_default()),
                    databases: (lease.databases.iter().copied().map(database))
                        .collect::<Result<_, _>>()?,
                    patterns: Vec::from_iter(lease.patterns.iter().cloned().map(Pattern)),
                    is_blocking: lease.is_blocking,
                    millis: lease.millis,
                },
                match lease.step() {
                    database_lease::Step::Begin => LeaseStep::Begin,
                    database_lease::Step::Renew => LeaseStep::Renew,
                    database_lease::Step::End => LeaseStep::End,
                },
            ),
        },
    })
}

/// Encodes a result. The caller adds `sender`.
pub fn encode_result(result: SurveyResult) -> peer::SurveyResponse {
    let mut votes = Distinct::new();
    let places = result.votes.into_iter();
    let places = places.map(|vote| votes.position(vote.as_ref()));
    let places = places.collect();
    let votes = votes.values.into_iter();
    let indexes = |kind| {
        result
            .lacking
            .iter()
            .filter(|it| it.1 == kind)
            .map(|it| it.0)
            .collect()
    };
    peer::SurveyResponse {
        clock: result.clock.raw(),
        votes: votes
            .map(|vote| peer::survey_response::Vote {
                full: vote.is_full,
                carry: vote.carry.map(encode_carry),
            })
            .collect(),
        places,
        keys: result.keys.keys,
        keys_with_intents: result.keys.with_intents,
        next_cursor: result.keys.next_cursor,
        count: result.count,
        digests: result.digests,
        cutoffs: result.cutoffs.into_iter().map(Stamp::raw).collect(),
        promised: result.promised.map(encode_ballot),
        flushed: encode_flushed(&result.flushed),
        lacks_value: indexes(Lacking::Value),
        lacks_ghost: indexes(Lacking::ValueAndGhost),
        lagging: result.lagging.iter().map(|it| it.0).collect(),
        has_readers: result.has_readers,
        ..Default::default()
    }
}

/// Decodes the result of a survey. `slots` is the number of slots in the request.
pub fn decode_result(
    response: peer::SurveyResponse,
    slots: usize,
) -> Result<SurveyResult, Malformed> {
    check_places(response.places.len(), slots)?;
    let votes = response
        .votes
        .iter()
        .map(|vote| Vote::of(vote.full, vote.carry.as_ref().and_then(decode_carry)));
    let votes: Vec<Vote> = votes.collect();
    let vote_at = |place: u32| {
        let count = votes.len();
        value_at(&votes, place).ok_or_else(|| Malformed::NoPlace {
            place: place - 1,
            count,
        })
    };
    let places = response.places.iter().copied();
    let values = response.lacks_value.iter().map(|it| (*it, Lacking::Value));
    let ghosts = response
        .lacks_ghost
        .iter()
        .map(|it| (*it, Lacking::ValueAndGhost));
    Ok(SurveyResult {
        votes: places.map(vote_at).collect::<Result<_, _>>()?,
        clock: Stamp::from_raw(response.clock),
        keys: KeyPage {
            keys: response.keys,
            with_intents: response.keys_with_intents,
            next_cursor: response.next_cursor,
        },
        count: response.count,
        digests: response.digests,
        cutoffs: response.cutoffs.into_iter().map(Stamp::from_raw).collect(),
        promised: response.promised.map(decode_ballot),
        flushed: decode_flushed(&response.flushed),
        lacking: values.chain(ghosts).collect(),
        lagging: response.lagging.into_iter().map(NodeId).collect(),
        has_readers: response.has_readers,
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;
    use prost::Message as _;

    use super::*;
    use crate::{
        key::{DATABASES, Database, Slot},
        ring::{SlotConfiguration, slot::Carry},
        transport::wire::tests::any_version,
    };

    /// Generates few distinct values, so that slots share them.
    fn any_configuration() -> impl Strategy<Value = SlotConfiguration> {
        (0..2u64, 0..3u32, 0..2u64).prop_map(|(root, number, owners)| SlotConfiguration {
            root,
            number,
            owners,
        })
    }

    fn any_database() -> impl Strategy<Value = Database> {
        (0..DATABASES).prop_filter_map("below the number of databases", Database::new)
    }

    fn any_bytes() -> impl Strategy<Value = Bytes> {
        prop::collection::vec(any::<u8>(), 0..9).prop_map(Bytes::from)
    }

    fn any_subject() -> impl Strategy<Value = SurveyKind> {
        let keys = (any_database(), any_bytes(), any::<u64>(), 0..1000usize);
        let keys = keys.prop_map(|(database, prefix, cursor, keys_max)| {
            SurveyKind::Keys(KeysWanted {
                database,
                prefix,
                cursor,
                keys_max,
            })
        });
        let flushed = prop::collection::vec((any_database(), any_version()), 0..3);
        prop_oneof![
            Just(SurveyKind::Clock),
            keys,
            any::<u64>().prop_map(|it| SurveyKind::Lagging(Stamp::from_raw(it))),
            any_database().prop_map(SurveyKind::Count),
            flushed.prop_map(SurveyKind::Flush),
        ]
    }

    fn any_vote() -> impl Strategy<Value = Option<Vote>> {
        let carry = (any_configuration(), 1..3u8).prop_map(|(of, cover)| Carry { of, cover });
        let vote = (any::<bool>(), prop::option::of(carry));
        prop::option::of(vote.prop_map(|(is_full, carry)| Vote::of(is_full, carry)))
    }

    proptest! {
        #[test]
        fn a_survey_is_decoded_as_it_was_encoded(
            slots in prop::collection::btree_map(any::<u16>(), any_configuration(), 0..50),
            subject in any_subject(),
        ) {
            let slots = slots.into_iter().map(|(slot, asked)| (Slot(slot), asked)).collect();
            let survey = Survey { slots, subject };
            let bytes = encode(&survey).encode_to_vec();
            let received = peer::SurveyRequest::decode(bytes.as_slice()).unwrap();
            prop_assert_eq!(decode(received), Ok(survey));
        }

        #[test]
        fn a_result_is_decoded_as_it_was_encoded(
            votes in prop::collection::vec(any_vote(), 0..50),
            keys in prop::collection::vec(any_bytes(), 0..5),
            next_cursor in prop::option::of(any::<u64>()),
            (clock, count) in (any::<u64>(), any::<u64>()),
            promised in prop::option::of(any_version()),
        ) {
            let (slots, clock) = (votes.len(), Stamp::from_raw(clock));
            let with_intents = keys.iter().skip(2).cloned().collect();
            let keys = KeyPage { keys, with_intents, next_cursor };
            let (digests, cutoffs) = (vec![7; slots], vec![clock; slots]);
        let flushed = Vec::from_iter(promised.map(|it| (Database::DEFAULT, it)));
        let lacking = vec![(3, Lacking::Value), (1, Lacking::ValueAndGhost)];
        let result = SurveyResult { votes, clock, keys, count, digests, cutoffs, promised, flushed, lacking, lagging: vec![NodeId(count)], has_readers: count % 2 == 0 };
            let bytes = encode_result(result.clone()).encode_to_vec();
            let received = peer::SurveyResponse::decode(bytes.as_slice()).unwrap();
            prop_assert_eq!(decode_result(received, slots), Ok(result));
        }

        #[test]
        fn decoding_junk_does_not_panic(junk in prop::collection::vec(any::<u8>(), 0..128)) {
            if let Ok(request) = peer::SurveyRequest::decode(junk.as_slice()) {
                drop(decode(request));
            }
            if let Ok(response) = peer::SurveyResponse::decode(junk.as_slice()) {
                drop(decode_result(response, 3));
            }
        }
    }
}
