use bytes::BytesMut;
use proptest::prelude::*;
use prost::encoding;

use super::*;
use crate::store::Holder;
use crate::{
    key::{Key, Slot},
    operation::{KeyRead, Kind, Lease, Operation, Origin, Projection},
    trace::TraceParent,
};

pub(in crate::transport) fn any_version() -> impl Strategy<Value = Version> {
    (any::<u64>(), any::<u64>())
        .prop_map(|(stamp, writer)| Version::new(Stamp::from_raw(stamp), writer))
}

pub(in crate::transport) fn any_record() -> impl Strategy<Value = Record> {
    let bytes = prop::collection::vec(any::<u8>(), 0..64).prop_map(Bytes::from);
    let form = prop_oneof![Just(Form::Text), Just(Form::Bytes)];
    let value = (bytes, form, prop::option::of(1u64..)).prop_map(|(bytes, form, expires_at)| {
        (Body::Value(Value::of_flat(bytes, form)), expires_at)
    });
    let body = prop_oneof![3 => value, 1 => Just((Body::Tombstone, None))];
    (any_version(), body).prop_map(|(version, (body, expires_at))| Record {
        version,
        expires_at,
        body,
    })
}

fn any_configuration() -> impl Strategy<Value = SlotConfiguration> {
    (any::<u64>(), any::<u32>(), any::<u64>()).prop_map(|(root, number, owners)| {
        SlotConfiguration {
            root,
            number,
            owners,
        }
    })
}

/// Generates reads and writes.
fn any_kind() -> impl Strategy<Value = Kind> {
    let key = prop::collection::vec(any::<u8>(), 1..32).prop_map(|key| Key::new(key.into()));
    let origin = prop::sample::select(vec![Origin::Client, Origin::ValidRead, Origin::Update]);
    let projection = prop_oneof![
        Just(Projection::Record),
        (1u32..).prop_map(Projection::RecordUpTo),
        Just(Projection::Version)
    ];
    let write = (key.clone(), any_record(), origin);
    let reads = (
        key.clone(),
        any::<u16>(),
        any_configuration(),
        projection.clone(),
    );
    let reads = reads.prop_map(|(key, slot, configuration, projection)| KeyRead {
        key,
        slot: Slot(slot),
        configuration,
        projection,
    });
    let reads = (prop::collection::vec(reads, 0..4), any::<bool>());
    let read = (
        key,
        projection,
        any::<bool>(),
        prop::option::of(any_version()),
    );
    prop_oneof![
        write.prop_map(|(key, record, origin)| Kind::Write {
            key,
            record,
            origin,
            substitute: None,
            receipts: None,
            base: None,
        }),
        reads.prop_map(|(reads, avoids_transactions)| Kind::Reads {
            reads,
            avoids_transactions,
            accepts_local: false,
        }),
        read.prop_map(|(key, projection, is_explained, ballot)| Kind::Read {
            key,
            projection,
            is_explained,
            is_peek: is_explained != ballot.is_some(),
            avoids_transactions: is_explained,
            ballot,
            function: is_explained.then(|| Box::new(Bytes::from_static(b"function"))),
            lease: ballot.map(|id| Box::new(Lease {
                holder: Holder {
                    id,
                    millis: id.writer as u32,
                    waiting_since: id.stamp.raw()
                },
                is_released: is_explained,
                locks: !is_explained
            })),
            wants_receipts: false,
            accepts_local: false,
        }),
    ]
}

prop_compose! {
    fn any_operation()(
        token in any::<u64>(),
        slot in any::<u16>(),
        configuration in any_configuration(),
        deadline in 0u64..1_000_000,
        kind in any_kind(),
    ) -> Operation {
        // Half of the requests are sampled.
        let trace = (token % 2 == 1).then(|| TraceParent {
            trace_id: u128::from(token),
            span_id: token,
            sampled: true,
            state: None,
        });
        Operation {
            token,
            slot: Slot(slot),
            configuration,
            deadline: Monotonic::from_micros(deadline),
            trace: trace.map(Box::new),
            kind,
        }
    }
}

fn any_vote() -> impl Strategy<Value = Vote> {
    let carry = (any_configuration(), 1..=u8::MAX).prop_map(|(of, cover)| Carry { of, cover });
    (any::<bool>(), prop::option::of(carry)).prop_map(|(is_full, carry)| Vote::of(is_full, carry))
}

fn any_absence() -> impl Strategy<Value = Absence> {
    prop_oneof![
        Just(Absence::Untraced),
        any_version().prop_map(Absence::Gone),
        any_version().prop_map(Absence::Ghost),
        any_version().prop_map(Absence::Unsure),
    ]
}

fn any_cause() -> impl Strategy<Value = Option<MissCause>> {
    prop::option::of(prop::sample::select(vec![
        MissCause::NotSeen,
        MissCause::Expired,
        MissCause::Evicted,
        MissCause::Deleted,
        MissCause::GoneElsewhere,
        MissCause::TraceLost,
    ]))
}

fn any_reply() -> impl Strategy<Value = OperationReply> {
    let version = any_version().prop_map(|version| ReadReply::Holds {
        held: RecordReply::Version(version),
        vote: Vote::FULL,
    });
    let other = any_single_reply().prop_map(|reply| match reply.into_read() {
        ReadReply::Newer(_) => ReadReply::Failed(Failure::Leased),
        reply => reply,
    });
    let reads = prop::collection::vec(prop_oneof![version, other], 0..6);
    prop_oneof![3 => any_single_reply(), 1 => reads.prop_map(OperationReply::Reads)]
}

fn any_single_reply() -> impl Strategy<Value = OperationReply> {
    let held = prop_oneof![
        any_record().prop_map(RecordReply::Whole),
        any_version().prop_map(RecordReply::Version),
        any_version().prop_map(|version| RecordReply::Evaluated(version, ":1\r\n".into())),
    ];
    prop_oneof![
        (any::<bool>(), any_vote()).prop_map(|(replaced, vote)| OperationReply::Write(
            WriteReply::Stored { replaced, vote }
        )),
        (any_version(), any_vote())
            .prop_map(|(version, vote)| OperationReply::Write(WriteReply::Newer { version, vote })),
        (any_version(), any_vote()).prop_map(|(version, vote)| OperationReply::Write(
            WriteReply::Promised { version, vote }
        )),
        (held, any_vote())
            .prop_map(|(held, vote)| OperationReply::Read(ReadReply::Holds { held, vote })),
        (any_absence(), any_vote(), any_cause()).prop_map(|(absence, vote, cause)| {
            OperationReply::Read(ReadReply::Miss {
                absence,
                vote,
                cause,
            })
        }),
        prop::sample::select(vec![
            Failure::WrongConfig,
            Failure::Drift,
            Failure::Shed,
            Failure::OutOfMemory,
            Failure::LogFailed,
            Failure::Expired,
            Failure::NotFull,
            Failure::Unsettled,
            Failure::Leased,
        ])
        .prop_map(OperationReply::Failed),
        Just(OperationReply::Accepted),
    ]
}

proptest! {
    #[test]
    fn operations_are_decoded_as_they_were_encoded(
        sent in prop::collection::vec(any_operation(), 0..5),
        clock: u64,
        later in prop::collection::vec(any::<u8>(), 0..3),
    ) {
        let head = peer::Batch { sender: 1, receiver: 2, clock, ..Default::default() };
        let mut frame = BytesMut::from(&head.encode_to_vec()[..]);
        sent.iter().for_each(|it| put_operation(it.clone(), Monotonic::ZERO, &mut frame));
        let message = peer::Batch::decode(&frame[..]).unwrap();
        prop_assert_eq!(&frame[..], message.encode_to_vec(), "the generated code encodes the same bytes");

        let sent = sent.into_iter().map(|it| (it.token, Ok::<_, Malformed>(it)));
        let sent = format!("{:?}", sent.collect::<Vec<_>>());
        let encoded = frame.clone().freeze();
        // Unknown fields of a later release are ignored.
        encoding::bytes::encode(9, &later, &mut frame);
        for frame in [encoded, frame.freeze()] {
            let read = read_batch(&frame, Monotonic::ZERO).unwrap();
            prop_assert_eq!(read.clock, clock);
            prop_assert_eq!(format!("{:?}", read.operations), &sent[..]);
        }
    }

    #[test]
    fn a_damaged_frame_is_decoded_as_by_the_generated_code(
        operations in prop::collection::vec(any_operation(), 1..3),
        place: prop::sample::Index,
        byte: u8,
    ) {
        let mut frame = BytesMut::new();
        operations.into_iter().for_each(|it| put_operation(it, Monotonic::ZERO, &mut frame));
        let whole = frame.clone().freeze();
        let place = place.index(frame.len());
        frame[place] = byte;
        let cut_short = (0..whole.len()).map(|end| whole.slice(..end));
        for frame in cut_short.chain([frame.freeze()]) {
            let read = read_batch(&frame, Monotonic::ZERO);
            let expected = peer::Batch::decode(frame);
            prop_assert_eq!(read.is_ok(), expected.is_ok());
            if let (Ok(read), Ok(expected)) = (read, expected) {
                let expected = decode_batch(expected, Monotonic::ZERO);
                prop_assert_eq!(format!("{:?}", read.operations), format!("{:?}", expected.operations));
            }
        }
    }

    #[test]
    fn an_answer_is_decoded_as_it_was_encoded(token: u64, answer in any_reply()) {
        let sent = format!("{answer:?}");
        let bytes = encode_reply(token, answer).encode_to_vec();
        let received = peer::Reply::decode(bytes.as_slice()).unwrap();
        let (token_received, received) = decode_reply(received).unwrap();
        prop_assert_eq!(token_received, token);
        prop_assert_eq!(format!("{received:?}"), sent);
    }

    #[test]
    fn an_invalid_trace_context_is_ignored(
        operation in any_operation(),
        junk in prop::collection::vec(any::<u8>(), 0..80),
    ) {
        let mut sent = encoded(operation, Monotonic::ZERO);
        sent.trace_context = junk.into();
        prop_assert!(decoded(sent, Monotonic::ZERO).is_ok());
    }

    #[test]
    fn decoding_junk_does_not_panic(junk in prop::collection::vec(any::<u8>(), 0..128)) {
        if let Ok(operation) = peer::Operation::decode(junk.as_slice()) {
            drop(decoded(operation, Monotonic::ZERO));
        }
        if let Ok(reply) = peer::Reply::decode(junk.as_slice()) {
            drop(decode_reply(reply));
        }
    }
}

/// Encodes and decodes an operation of this kind. Returns the received kind.
pub(super) fn sent_and_received(kind: Kind) -> Kind {
    let operation = Operation { kind, ..read() };
    let message = encoded(operation, Monotonic::ZERO);
    decoded(message, Monotonic::ZERO).unwrap().kind
}

fn encoded(operation: Operation, now: Monotonic) -> peer::Operation {
    let mut frame = BytesMut::new();
    put_operation(operation, now, &mut frame);
    peer::Batch::decode(frame).unwrap().operations.remove(0)
}

fn decoded(operation: peer::Operation, now: Monotonic) -> Result<Operation, Malformed> {
    let batch = peer::Batch {
        operations: vec![operation],
        ..Default::default()
    };
    decode_batch(batch, now).operations.remove(0).1
}

/// A read with a deadline at 500 ms.
fn read() -> Operation {
    Operation {
        token: 1,
        slot: Slot(2),
        configuration: SlotConfiguration {
            root: 3,
            number: 4,
            owners: 5,
        },
        deadline: Monotonic::from_millis(500),
        trace: None,
        kind: Kind::Read {
            key: Key::new(Bytes::from_static(b"k")),
            projection: Projection::Record,
            is_explained: false,
            is_peek: false,
            avoids_transactions: false,
            ballot: None,
            function: None,
            lease: None,
            wants_receipts: false,
            accepts_local: false,
        },
    }
}

#[test]
fn the_fields_of_operations_have_the_numbers_of_the_protocol() {
    use peer::operation::Kind as WireKind;
    use shard_cache_membership::identity::NodeId;

    use crate::operation::Substitute;
    let version = Version::new(Stamp::from_raw(5), 6);
    let key = Key::new(Bytes::from_static(b"k"));
    let record = Record {
        version,
        expires_at: Some(8),
        body: Body::Value(Value::of_flat(Bytes::from_static(b"value"), Form::Text)),
    };
    let read_kind = Kind::Read {
        key: key.clone(),
        projection: Projection::RecordUpTo(7),
        is_explained: true,
        is_peek: true,
        avoids_transactions: true,
        ballot: Some(version),
        function: Some(Box::new(Bytes::from_static(b"function"))),
        lease: Some(Box::new(Lease {
            holder: Holder {
                id: version,
                millis: 200,
                waiting_since: 9,
            },
            is_released: true,
            locks: false,
        })),
        wants_receipts: false,
        accepts_local: false,
    };
    let write_kind = |substitute: Option<Substitute>| Kind::Write {
        key: key.clone(),
        record: record.clone(),
        origin: Origin::Update,
        substitute: substitute.map(Into::into),
        receipts: None,
        base: None,
    };
    let patch = crate::patch::Patch {
        base: version,
        changes: Bytes::from_static(b"patch"),
    };
    let wire_read = peer::Read {
        peek: true,
        key: key.bytes().clone(),
        version_only: false,
        explain: true,
        value_bytes_max: 7,
        ballot: Some(encode_ballot(version)),
        lease_holder: Some(encode_ballot(version)),
        releases_lease: true,
        lease_millis: 200,
        waiting_since: 9,
        avoids_transactions: true,
        function: Bytes::from_static(b"function"),
        wants_receipts: false,
        accepts_local: false,
    };
    let wire_write = peer::Write {
        key: key.bytes().clone(),
        record: Some(encode_record(record.clone())),
        write_back: false,
        update: true,
        base: None,
        source: None,
        receipts: None,
        rule: 0,
        proposal: None,
        delta: false,
    };
    let wire_patch = peer::Write {
        record: Some(peer::Record {
            value: patch.changes.clone(),
            ..encode_record(record.clone())
        }),
        base: Some(encode_ballot(version)),
        ..wire_write.clone()
    };
    let wire_reference = peer::Write {
        record: Some(peer::Record {
            value: Bytes::new(),
            ..encode_record(record.clone())
        }),
        source: Some(9),
        ..wire_write.clone()
    };
    for (kind, expected) in [
        (read_kind, WireKind::Read(wire_read)),
        (write_kind(None), WireKind::Write(wire_write)),
        (
            write_kind(Some(Substitute::Patch(patch))),
            WireKind::LargeWrite(wire_patch),
        ),
        (
            write_kind(Some(Substitute::Reference(NodeId(9)))),
            WireKind::LargeWrite(wire_reference),
        ),
    ] {
        let expected = peer::Operation {
            token: 1,
            slot: 2,
            configuration: Some(peer::Configuration {
                root: 3,
                number: 4,
                owners: 5,
            }),
            budget_micros: 500_000,
            trace_context: Bytes::new(),
            kind: Some(expected),
        };
        let operation = Operation { kind, ..read() };
        assert_eq!(encoded(operation, Monotonic::ZERO), expected);
    }
}

#[test]
fn the_time_budget_is_computed_when_the_batch_is_sent() {
    let received_at = Monotonic::from_secs(9);
    for (sent_at, budget_micros) in [(200, 300_000), (501, 0)] {
        let sent = encoded(read(), Monotonic::from_millis(sent_at));
        assert_eq!(sent.budget_micros, budget_micros);
        let unsampled = sent.trace_context.is_empty();
        assert!(unsampled, "unsampled requests have no trace context");
        let received = decoded(sent, received_at).unwrap();
        let deadline = received_at + Monotonic::from_micros(budget_micros);
        assert_eq!(received.deadline, deadline);
    }
}
