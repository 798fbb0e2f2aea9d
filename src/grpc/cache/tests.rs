use std::time::Duration;

use proptest::prelude::*;
use shard_cache_membership::{identity::NodeId, view::Liveness};

use super::*;
use crate::{
    clock::{Clock as _, LeapClock},
    coordinator::{
        Consistency, Degrade, Detail, Explanation, Hit, Ttl,
        explanation::{
            Choice, ExplainedOwner, Hint, OwnerAnswer, OwnerReply, Purpose, ReplicaRequest, Stage,
        },
    },
    frontend::convert::{TTL_SECONDS_MAX, wire_explain},
    key::Slot,
    ring::SlotConfiguration,
    store::Value,
    transport::LinkState,
    version::{Stamp, Version},
};

fn set(key: &str, data: Option<pb::set_request::Data>) -> pb::SetRequest {
    pb::SetRequest {
        key: key.to_owned(),
        data,
        ..pb::SetRequest::default()
    }
}

fn text(value: &str) -> Option<pb::set_request::Data> {
    Some(pb::set_request::Data::Value(value.to_owned()))
}

fn window(deadline_seconds: u64) -> Window {
    Window {
        arrived: Duration::ZERO,
        deadline: Duration::from_secs(deadline_seconds),
        update_grace_millis: 0,
        awaits_outcome: false,
    }
}

fn convert(request: pb::SetRequest) -> Result<Request, Invalid> {
    request.request(window(1), &Limits::for_tests())
}

/// The value that a request stores, and its time to live.
fn stored(request: Request) -> (Value, Ttl) {
    let Command::Set { value, ttl } = request.command else {
        panic!("it stores nothing");
    };
    (value, ttl)
}

fn get_response(hit: Option<Hit>) -> pb::GetResponse {
    let done = CommandResult {
        needs_tombstone: false,
        mark_millis: 0,
        is_near_transaction: false,
        is_simultaneous: false,
        found: hit.is_some(),
        hit,
        version: Some(Version::new(Stamp::new(1000, 3), 42)),
        stored: 0,
        degraded: false,
        updated: None,
        envelope: None,
        is_local: false,
    };
    pb::GetRequest::response(done, None).into()
}

#[test]
fn errors_name_the_limit_and_the_size() {
    let long = "k".repeat(1025);
    let large = "v".repeat(1024 * 1024 + 1);
    let cases = [
        (
            convert(set("", text("v"))),
            "key is empty: it must have 1 to 1024 bytes",
        ),
        (
            convert(set(&long, text("v"))),
            "key has 1025 bytes: at most 1024 are allowed (server.cache.max_key_size)",
        ),
        (
            convert(set("k", text(&large))),
            "value has 1048577 bytes: at most 1048576 are allowed (server.cache.max_value_size)",
        ),
        (
            convert(set("k", None)),
            "no payload: one of value and value_bytes is required; \"\" is a legal value",
        ),
    ];
    for (outcome, message) in cases {
        assert_eq!(outcome.expect_err(message).to_string(), message);
    }
}

#[test]
fn values_and_keys_at_the_limit_are_accepted() {
    let key = "k".repeat(1024);
    let value = "v".repeat(1024 * 1024);
    let request = convert(set(&key, text(&value))).expect("at the limit");
    assert_eq!(
        (request.key.bytes().len(), stored(request).0.size()),
        (1024, 1024 * 1024)
    );
    let empty = convert(set("k", text(""))).expect("empty value");
    assert_eq!(stored(empty).0.size(), 0);
}

#[test]
fn a_ttl_has_up_to_ten_years_and_zero_means_no_expiry() {
    let ttl = |ttl| {
        let request = convert(pb::SetRequest {
            ttl,
            ..set("k", text("v"))
        });
        request.map(|request| stored(request).1)
    };
    assert_eq!(ttl(None), Ok(Ttl::Default));
    let after = |seconds, nanos| Ok(Ttl::After(Duration::new(seconds, nanos)));
    let negative = |seconds, nanos| Err(Invalid::NegativeTtl { seconds, nanos });
    let seconds = TTL_SECONDS_MAX;
    let ten_years = seconds.cast_signed();
    for (seconds, nanos, expected) in [
        (0, 0, Ok(Ttl::Never)),
        (3600, 0, after(3600, 0)),
        (0, 1, after(0, 1)),
        (ten_years, 0, after(seconds, 0)),
        (ten_years, 1, Err(Invalid::LongTtl { seconds })),
        (-1, 0, negative(-1, 0)),
        (0, -1, negative(0, -1)),
        (1, -1, negative(1, -1)),
        (
            1,
            1_000_000_000,
            Err(Invalid::TtlNanos {
                nanos: 1_000_000_000,
            }),
        ),
        (1, i32::MIN, Err(Invalid::TtlNanos { nanos: i32::MIN })),
        (
            i64::MAX,
            999_999_999,
            Err(Invalid::LongTtl {
                seconds: i64::MAX as u64,
            }),
        ),
    ] {
        assert_eq!(ttl(Some(pb::Ttl { seconds, nanos })), expected);
    }
}

#[test]
fn fields_of_the_request_override_the_nodes_defaults() {
    use Consistency::{All, One, Quorum};
    use Degrade::{Accept, Refuse};

    let options = |consistency, degrade, by_default| {
        let limits = Limits {
            degrade: by_default,
            ..Limits::for_tests()
        };
        let request = pb::GetRequest {
            key: "k".into(),
            consistency,
            degrade,
            ..Default::default()
        };
        let options = request.request(window(0), &limits)?.options;
        Ok::<_, Invalid>((options.consistency, options.degrade))
    };
    for (consistency, degrade, by_default, expected) in [
        (0, false, Refuse, Ok((Quorum, Refuse))),
        (1, false, Refuse, Ok((One, Refuse))),
        (3, false, Refuse, Ok((All, Refuse))),
        (0, true, Refuse, Ok((Quorum, Accept))),
        (0, false, Accept, Ok((Quorum, Accept))),
        (9, false, Refuse, Err(Invalid::Consistency { value: 9 })),
    ] {
        assert_eq!(options(consistency, degrade, by_default), expected);
    }
}

#[test]
fn a_miss_says_found_false() {
    let response = get_response(None);
    assert_eq!(
        (response.found, response.data, response.ttl),
        (Some(false), None, None)
    );
    assert_eq!(
        response.version,
        Some(pb::Version {
            millis: 1000,
            counter: 3,
            writer: 42
        })
    );
    assert_eq!(response.explain, None);
}

fn explanation() -> Explanation {
    let owner = ExplainedOwner {
        name: "node2".to_owned(),
        answer: OwnerAnswer::Pending,
        score: 3,
        zone: "east".to_owned(),
        liveness: Some(Liveness::Alive),
        reach: Some(LinkState::Stalled),
        is_full: None,
    };
    let request = ReplicaRequest {
        position: 0,
        node_id: NodeId(2),
        name: "node2".to_owned(),
        is_local: false,
        purpose: Purpose::Write,
        attempt: 2,
        choice: Choice::First,
        sent: Duration::from_micros(120),
        answered: None,
        reply: OwnerReply::bare(OwnerAnswer::Pending),
        hint: Hint::Due,
    };
    Explanation {
        slot: Slot(7),
        configuration: SlotConfiguration {
            root: 8,
            number: 3,
            owners: 9,
        },
        ring_hash: Some(0xcafe),
        owners: vec![owner],
        needed: 2,
        attempts: 2,
        restamps: 1,
        requests: vec![request],
        since: Duration::from_secs(5),
        stages: vec![
            (Stage::Admission, Duration::from_micros(100)),
            (Stage::Quorum, Duration::from_micros(850)),
        ],
        read_path: None,
    }
}

#[test]
fn a_response_contains_the_explanation() {
    let request = pb::DeleteRequest {
        key: "k".into(),
        explain: true,
        ..Default::default()
    };
    let limits = Limits::for_tests();
    let request = request.request(window(0), &limits).expect("legal");
    assert_eq!(request.options.detail, Detail::Explained);
    let deleted = CommandResult {
        needs_tombstone: false,
        mark_millis: 0,
        is_near_transaction: false,
        is_simultaneous: false,
        hit: None,
        found: true,
        version: Some(Version::default()),
        stored: 2,
        degraded: false,
        updated: None,
        envelope: None,
        is_local: false,
    };
    let clock = LeapClock::default();
    drop(clock.sleep(Duration::from_micros(5_000_900)));
    let explain = wire_explain(explanation(), "node1", &clock);
    let response = pb::DeleteRequest::response(deleted, Some(Box::new(explain)));
    assert_eq!((response.found, response.stored), (Some(true), 2));
    let explain = response.explain.expect("requested");
    let stage = |name: &str, micros| pb::Stage {
        name: name.to_owned(),
        micros,
    };
    let expected = pb::Explain {
        coordinator: "node1".to_owned(),
        slot: 7,
        configuration: 9,
        root: 8,
        number: 3,
        owners: vec![pb::OwnerAnswer {
            node: "node2".to_owned(),
            answer: "pending".to_owned(),
            score: 3,
            zone: "east".to_owned(),
            liveness: "alive".to_owned(),
            link: "stalled".to_owned(),
            full: None,
        }],
        attempts: 2,
        ring_hash: "000000000000cafe".to_owned(),
        needed: 2,
        restamps: 1,
        requests: vec![pb::ReplicaRequest {
            node: "node2".to_owned(),
            purpose: "write".to_owned(),
            attempt: 2,
            choice: "first".to_owned(),
            sent_micros: 120,
            answer: "pending".to_owned(),
            hint: "due".to_owned(),
            ..pb::ReplicaRequest::default()
        }],
        stages: vec![
            stage("admission", 100),
            stage("quorum", 750),
            stage("answer", 50),
        ],
        total_micros: 900,
        read_path: String::new(),
    };
    assert_eq!(*explain, expected);
}

#[test]
fn invalid_utf8_is_returned_as_bytes() {
    let bytes = Bytes::from_static(&[0xff, 0x00]);
    let value = Value::of_flat(bytes.clone(), Form::Text);
    let response = get_response(Some(Hit {
        as_of_millis: 0,
        value,
        expires_in: None,
    }));
    assert_eq!(
        response.data,
        Some(pb::get_response::Data::ValueBytes(bytes))
    );
}

proptest! {
    #[test]
    fn keys_and_values_round_trip(
        key in "\\PC{1,40}|[\\x00-\\x1f]{1,8}",
        value in "\\PC{0,80}|\u{1b}\\[3[0-9]m\\x00",
        raw in prop::collection::vec(any::<u8>(), 0..80),
        left in prop::option::of((0u64..TTL_SECONDS_MAX, 0u32..1_000_000_000)),
    ) {
        let left = left.map(|(seconds, nanos)| Duration::new(seconds, nanos));
        let request = convert(set(&key, text(&value))).expect("legal");
        prop_assert_eq!(request.key.bytes().as_ref(), key.as_bytes());
        let hit = Hit { value: stored(request).0, expires_in: left, as_of_millis: 0 };
        let response = get_response(Some(hit));
        prop_assert_eq!(response.data, Some(pb::get_response::Data::Value(value)));
        let ttl = response.ttl.map(|ttl| Duration::new(ttl.seconds as u64, ttl.nanos as u32));
        prop_assert_eq!(ttl, left);

        let raw = Bytes::from(raw);
        let bytes = Some(pb::set_request::Data::ValueBytes(raw.clone()));
        let request = convert(set(&key, bytes)).expect("legal");
        let hit = Hit { value: stored(request).0, expires_in: None, as_of_millis: 0 };
        let response = get_response(Some(hit));
        prop_assert_eq!(response.data, Some(pb::get_response::Data::ValueBytes(raw)));
    }
}
