//! Tests of the connection with valid and invalid input.

use super::*;
use crate::{
    http2::hpack,
    operation::{FailureCause, Kind},
    service::Cache,
};

fn session() -> Http2<Cache> {
    let plan = Plan::default();
    Http2::new(Cache::new(&plan), "node:8080", &plan)
}

/// A session that has received the server's settings, with an empty output buffer.
fn ready(settings: &[(u16, u32)]) -> Http2<Cache> {
    let mut session = session();
    let mut input = Vec::new();
    frame::write_settings(settings, &mut input);
    assert!(feed(&mut session, &input).is_empty());
    session.out().clear();
    session
}

fn feed(session: &mut Http2<Cache>, input: &[u8]) -> Vec<(u32, Outcome)> {
    let mut done = Vec::new();
    assert_eq!(session.receive(input, &mut done), Ok(input.len()));
    done.into_iter()
        .map(|one| (one.ticket.0, one.ended))
        .collect()
}

fn write(session: &mut Http2<Cache>, ticket: u32) {
    let operation = Operation {
        kind: Kind::Write,
        key: 1,
        sequence: 1,
        value_bytes: 10,
    };
    session.start(Ticket(ticket), &operation);
}

/// Takes the output. Returns kind, flags and stream of each frame.
fn sent(session: &mut Http2<Cache>) -> Vec<(u8, u8, u32)> {
    let mut frames = Vec::new();
    let mut rest = session.out().as_slice();
    while let Some(head) = Head::parse(rest) {
        frames.push((head.kind, head.flags, head.stream));
        rest = &rest[frame::HEAD_BYTES + head.length..];
    }
    assert!(rest.is_empty());
    session.out().clear();
    frames
}

fn headers(fields: &[(&str, &str)]) -> Vec<u8> {
    let mut block = Vec::new();
    for (name, value) in fields {
        hpack::encode(name, value, &mut block);
    }
    block
}

/// A complete response to a write.
fn stored(stream: u32) -> Vec<u8> {
    let mut out = Vec::new();
    let begin = headers(&[(":status", "200")]);
    frame::write(frame::HEADERS, frame::END_HEADERS, stream, &begin, &mut out);
    // The 5-byte gRPC prefix, and a `SetResponse` whose field `version` is an empty message.
    frame::write(frame::DATA, 0, stream, &[0, 0, 0, 0, 2, 0x0a, 0], &mut out);
    let flags = frame::END_HEADERS | frame::END_STREAM;
    let end = headers(&[("grpc-status", "0")]);
    frame::write(frame::HEADERS, flags, stream, &end, &mut out);
    out
}

const OK: Outcome = Outcome::Ok(ResponseKind::Stored);

#[test]
fn no_request_is_sent_before_the_peers_settings_arrive() {
    let mut session = session();
    assert_eq!(session.room(), 0);
    assert!(session.out().starts_with(frame::PREFACE));
    session.out().clear();
    let mut settings = Vec::new();
    frame::write_settings(&[(frame::SETTING_MAX_CONCURRENT_STREAMS, 2)], &mut settings);
    feed(&mut session, &settings);
    assert_eq!(sent(&mut session), [(frame::SETTINGS, frame::ACK, 0)]);
    assert_eq!(session.room(), 2);
    write(&mut session, 7);
    assert_eq!(session.room(), 1);
    assert_eq!(
        sent(&mut session),
        [
            (frame::HEADERS, frame::END_HEADERS, 1),
            (frame::DATA, frame::END_STREAM, 1)
        ]
    );
    assert_eq!(feed(&mut session, &stored(1)), [(7, OK)]);
    assert_eq!(session.room(), 2);
}

#[test]
fn responses_may_arrive_in_any_order_and_in_fragments() {
    let mut session = ready(&[]);
    for ticket in 0..3 {
        write(&mut session, ticket);
    }
    let responses = [stored(5), stored(1), stored(3)].concat();
    let (mut unread, mut done) = (Vec::new(), Vec::new());
    for byte in responses {
        unread.push(byte);
        let taken = session.receive(&unread, &mut done).unwrap();
        unread.drain(..taken);
    }
    let tickets: Vec<u32> = done.iter().map(|one| one.ticket.0).collect();
    assert_eq!(tickets, [2, 0, 1]);
    assert!(done.iter().all(|one| one.ended == OK));
}

#[test]
fn split_messages_and_header_blocks_are_reassembled() {
    let mut session = ready(&[]);
    write(&mut session, 0);
    let mut out = Vec::new();
    let begin = headers(&[(":status", "200"), ("x", "y")]);
    let (first, rest) = begin.split_at(5);
    frame::write(frame::HEADERS, 0, 1, first, &mut out);
    frame::write(frame::CONTINUATION, 0, 1, &rest[..3], &mut out);
    frame::write(
        frame::CONTINUATION,
        frame::END_HEADERS,
        1,
        &rest[3..],
        &mut out,
    );
    frame::write(frame::DATA, 0, 1, &[0, 0, 0], &mut out);
    frame::write(frame::DATA, frame::PADDED, 1, &[1, 0, 2, 0x0a, 9], &mut out);
    frame::write(frame::DATA, 0, 1, &[0], &mut out);
    let flags = frame::END_HEADERS | frame::END_STREAM;
    let end = headers(&[("grpc-status", "0")]);
    frame::write(frame::HEADERS, flags, 1, &end, &mut out);
    assert_eq!(feed(&mut session, &out), [(0, OK)]);
}

#[test]
fn each_failed_request_has_its_own_cause() {
    let mut session = ready(&[]);
    for ticket in 0..5 {
        write(&mut session, ticket);
    }
    let flags = frame::END_HEADERS | frame::END_STREAM;
    let mut out = Vec::new();
    let shed = headers(&[(":status", "200"), ("grpc-status", "8")]);
    frame::write(frame::HEADERS, flags, 1, &shed, &mut out);
    frame::write_number(frame::RST_STREAM, 3, 2, &mut out);
    let no_message = headers(&[(":status", "200"), ("grpc-status", "0")]);
    frame::write(frame::HEADERS, flags, 5, &no_message, &mut out);
    // The server closes the connection without having processed the last request.
    let mut away = 7_u32.to_be_bytes().to_vec();
    away.extend_from_slice(&[0; 4]);
    frame::write(frame::GOAWAY, 0, 0, &away, &mut out);
    assert_eq!(
        feed(&mut session, &out),
        [
            (
                0,
                Outcome::Failed(FailureCause::new("RESOURCE_EXHAUSTED", "shed"))
            ),
            (1, Outcome::interrupted("reset")),
            (2, Outcome::bad_answer()),
            (4, Outcome::interrupted("goaway")),
        ]
    );
    assert!(session.is_closing() && session.room() == 0);
    assert_eq!(feed(&mut session, &stored(7)), [(3, OK)]);
}

#[test]
fn pings_are_answered_and_abandoned_streams_reset() {
    let mut session = ready(&[]);
    write(&mut session, 0);
    sent(&mut session);
    let mut out = Vec::new();
    frame::write(frame::PING, 0, 0, &[7; 8], &mut out);
    frame::write(frame::PING, frame::ACK, 0, &[7; 8], &mut out);
    feed(&mut session, &out);
    assert_eq!(sent(&mut session), [(frame::PING, frame::ACK, 0)]);
    session.abandon(Ticket(0));
    assert_eq!(sent(&mut session), [(frame::RST_STREAM, 0, 1)]);
    assert_eq!(
        feed(&mut session, &stored(1)),
        [],
        "a late response belongs to no request"
    );
}

#[test]
fn the_flow_control_window_is_replenished_after_reads() {
    let mut session = ready(&[]);
    let payload = vec![0; frame::PAYLOAD_BYTES_MAX];
    let mut frames = 0;
    let mut out = Vec::new();
    frame::write(frame::DATA, 0, 1, &payload, &mut out);
    while sent(&mut session).is_empty() {
        feed(&mut session, &out);
        frames += 1;
    }
    assert_eq!(frames, WINDOW_BYTES as usize / 2 / frame::PAYLOAD_BYTES_MAX);
}

#[test]
fn protocol_errors_end_the_session() {
    let broken = |kind: u8, payload: &[u8]| {
        let mut out = Vec::new();
        frame::write(kind, 0, 1, payload, &mut out);
        frame::write(frame::PING, 0, 0, &[0; 8], &mut out);
        ready(&[]).receive(&out, &mut Vec::new()).is_err()
    };
    assert!(broken(frame::HEADERS, &[]), "an unfinished header block");
    assert!(broken(frame::CONTINUATION, &[]));
    assert!(broken(frame::PUSH_PROMISE, &[]));
    assert!(broken(frame::SETTINGS, &[0; 5]));
    let mut huge = vec![0xff, 0xff, 0xff];
    huge.extend_from_slice(&[frame::DATA, 0, 0, 0, 0, 1]);
    assert!(ready(&[]).receive(&huge, &mut Vec::new()).is_err());
    let mut unknown = Vec::new();
    frame::write(0xbe, 0, 1, &[1, 2, 3], &mut unknown);
    assert!(feed(&mut ready(&[]), &unknown).is_empty(), "it is ignored");
}

proptest::proptest! {
    #[test]
    fn no_input_causes_a_panic(input in proptest::collection::vec(proptest::num::u8::ANY, 0..400)) {
        let mut session = ready(&[]);
        write(&mut session, 0);
        drop(session.receive(&input, &mut Vec::new()));
    }
}
