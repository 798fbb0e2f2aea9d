//! Tests of the link's state machine.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::Wake,
};

use bytes::Bytes;

use super::*;
use crate::telemetry::{ReplicaOp, ReplicaOutcome};
use crate::{
    key::{Key, Slot},
    operation::{Kind, Origin, Projection, WriteReply},
    patch::Patch,
    ring::{SlotConfiguration, slot::Vote},
    store::{Body, Form, Value},
    test_nodes::record,
};

const OWN: NodeId = NodeId(7);

fn settings() -> LinkSettings {
    LinkSettings {
        want_flush: Box::new(|| ()),
        own: OWN,
        queue_bytes_max: 10 * 1024,
        stall_timeout: Duration::from_millis(250),
    }
}

const fn at(millis: u64) -> Monotonic {
    Duration::from_millis(millis)
}

fn operation(token: u64, key_bytes: usize) -> Operation {
    Operation {
        token,
        slot: Slot(0),
        configuration: SlotConfiguration {
            root: 1,
            number: 1,
            owners: 1,
        },
        deadline: at(500),
        trace: None,
        kind: Kind::Read {
            key: Key::new(Bytes::from(vec![b'k'; key_bytes])),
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

const DONE: OperationReply = OperationReply::Write(WriteReply::Stored {
    replaced: false,
    vote: Vote::FULL,
});

fn up() -> (Link, u64) {
    up_within(settings())
}

fn up_within(limits: LinkSettings) -> (Link, u64) {
    let link = Link::new(limits, Arc::default());
    let session = link.open();
    link.accept(session);
    (link, session)
}

/// Queues one operation. Returns whether the caller has to schedule a call of `Link::flush` to send it.
fn submit(
    link: &Link,
    operation: Operation,
    now: Monotonic,
    busy: Option<Duration>,
) -> Result<bool, NotSent> {
    let urgency = busy.map_or(Urgency::Prompt, |period| Urgency::Deferrable { period });
    let mut submitted = link.submit([operation], now, urgency);
    match submitted.refused.pop() {
        Some((_token, refusal)) => Err(refusal),
        None => Ok(submitted.needs_timer),
    }
}

fn drained(link: &Link, session: u64, now: Monotonic) -> Vec<u64> {
    match link.drain(session, Waker::noop(), now) {
        Drained::Batch(batch) => batch.iter().map(|queued| queued.operation.token).collect(),
        Drained::Empty | Drained::Closed => Vec::new(),
    }
}

/// Whether the writer of the connection `session` has to wait, because no batch is ready.
fn waits(link: &Link, session: u64, waker: &Waker) -> bool {
    matches!(link.drain(session, waker, at(0)), Drained::Empty)
}

fn is_closed(link: &Link, session: u64) -> bool {
    matches!(link.drain(session, Waker::noop(), at(0)), Drained::Closed)
}

fn reply(link: &Link, tokens: &[u64], now: Monotonic) -> Result<Vec<u64>, Malformed> {
    let mut completed = Vec::new();
    let replies = tokens.iter().map(|token| (*token, DONE));
    link.record_replies(replies, now, |replies| {
        completed.extend(replies.into_iter().map(|(token, _reply)| token));
    })?;
    Ok(completed)
}

#[test]
fn operations_are_counted_by_how_they_ended_and_answers_are_timed() {
    let requests = Arc::new(PeerRequests::default());
    let link = Link::new(settings(), Arc::clone(&requests));
    let reads = |outcome| requests.ended.get((ReplicaOp::Read, outcome)).get();
    assert!(submit(&link, operation(1, 1), at(0), None).is_err());
    assert_eq!(
        reads(ReplicaOutcome::Unreachable),
        1,
        "there is no link yet"
    );
    let session = link.open();
    link.accept(session);
    for token in 2..6 {
        submit(&link, operation(token, 1), at(0), None).unwrap();
    }
    assert_eq!(drained(&link, session, at(1)), [2, 3, 4, 5]);
    submit(&link, operation(6, 1), at(1), None).unwrap();
    reply(&link, &[2], at(3)).unwrap();
    let expired = (3, OperationReply::Failed(Failure::Expired));
    link.record_replies([expired], at(4), |_| ()).unwrap();
    assert_eq!(requests.duration.count(), 2);
    // Two operations are in flight and one is queued.
    link.close(session);
    assert_eq!(reads(ReplicaOutcome::Ok), 1);
    assert_eq!(reads(ReplicaOutcome::Expired), 1);
    assert_eq!(reads(ReplicaOutcome::Unreachable), 4);
}

#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn a_link_without_a_connection_refuses_at_once() {
    let link = Link::new(settings(), Arc::default());
    assert_eq!(
        submit(&link, operation(1, 1), at(0), None),
        Err(NotSent::Disconnected)
    );
    let session = link.open();
    assert_eq!(
        submit(&link, operation(1, 1), at(0), None),
        Err(NotSent::Disconnected),
        "not accepted yet"
    );
    link.accept(session);
    assert_eq!(submit(&link, operation(1, 1), at(0), None), Ok(false));
    assert_eq!(link.reach(), LinkState::Up);
}

#[test]
fn queued_operations_are_sent_as_one_batch_and_wake_the_writer_once() {
    let (link, session) = up();
    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(Arc::clone(&wakes));
    assert!(waits(&link, session, &waker));
    for token in 0..5 {
        submit(&link, operation(token, 1), at(0), None).unwrap();
    }
    assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
    assert_eq!(drained(&link, session, at(0)), [0, 1, 2, 3, 4]);
    assert_eq!(
        reply(&link, &[0, 1, 2, 3, 4], at(2)).unwrap(),
        [0, 1, 2, 3, 4]
    );
    assert_eq!(link.peer_health(at(2)).round_trip, at(2));
}

#[test]
fn on_a_busy_link_a_deferrable_operation_waits_for_others_or_for_a_flush() {
    let (link, session) = up();
    let busy = Duration::from_millis(1);
    let defer = |token, now| submit(&link, operation(token, 1), now, Some(busy));
    assert_eq!(defer(1, at(10)), Ok(false), "the link is not busy");
    assert_eq!(drained(&link, session, at(10)), [1]);
    assert_eq!(defer(2, at(10)), Ok(true));
    assert_eq!(defer(3, at(10)), Ok(false));
    assert!(drained(&link, session, at(10)).is_empty());
    submit(&link, operation(4, 1), at(10), None).unwrap();
    assert_eq!(drained(&link, session, at(10)), [2, 3, 4]);

    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(Arc::clone(&wakes));
    assert!(waits(&link, session, &waker));
    assert_eq!(defer(5, at(10)), Ok(true));
    assert_eq!(wakes.0.load(Ordering::Relaxed), 0);
    assert!(link.flush(at(10), busy), "the operation is too young");
    assert_eq!(wakes.0.load(Ordering::Relaxed), 0);
    assert!(!link.flush(at(11), busy));
    assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
    assert_eq!(drained(&link, session, at(11)), [5]);
    assert_eq!(defer(6, at(12)), Ok(false), "the link is not busy any more");
    assert_eq!(drained(&link, session, at(12)), [6]);
}

#[test]
fn large_operations_are_not_deferred() {
    let (link, session) = up_within(LinkSettings {
        queue_bytes_max: usize::MAX,
        ..settings()
    });
    submit(&link, operation(1, 1), at(0), None).unwrap();
    assert_eq!(drained(&link, session, at(0)), [1]);
    let large = submit(&link, operation(2, DEFERRED_BYTES_MAX), at(0), Some(at(1)));
    assert_eq!(large, Ok(false));
    assert_eq!(drained(&link, session, at(0)), [2]);
}

#[test]
fn flushing_an_empty_queue_sends_nothing() {
    let (link, session) = up();
    assert!(!link.flush(at(0), at(0)));
    assert!(waits(&link, session, Waker::noop()));
}

#[test]
fn a_full_queue_rejects_operations_and_names_the_limit() {
    let (link, session) = up();
    let mut accepted = 0;
    let refusal = loop {
        match submit(&link, operation(accepted, 1000), at(0), None) {
            Ok(_) => accepted += 1,
            Err(refusal) => break refusal,
        }
    };
    let bytes = (1000 + OPERATION_OVERHEAD_BYTES) * usize::try_from(accepted).unwrap();
    let queue_bytes_max = settings().queue_bytes_max;
    assert_eq!(
        refusal,
        NotSent::QueueFull {
            queued_bytes: bytes,
            queue_bytes_max
        }
    );
    assert!(bytes <= queue_bytes_max);
    assert_eq!(drained(&link, session, at(0)).len() as u64, accepted);
    assert_eq!(
        submit(&link, operation(99, 1000), at(0), None),
        Ok(false),
        "draining makes room"
    );
}

#[test]
fn a_broken_connection_distinguishes_sent_from_queued_operations() {
    // The second operation stays in the queue, whether it is deferred or not.
    for busy in [None, Some(at(1))] {
        let (link, session) = up();
        submit(&link, operation(1, 1), at(0), None).unwrap();
        assert_eq!(drained(&link, session, at(0)), [1]);
        let submitted = submit(&link, operation(2, 1), at(0), busy);
        assert_eq!(submitted, Ok(busy.is_some()));
        let lost = [(1, Failure::Broken), (2, Failure::NotSent)];
        assert_eq!(link.close(session), lost);
        assert_eq!(link.reach(), LinkState::Down);
        assert!(is_closed(&link, session));
        assert_eq!(link.close(session), [], "nothing is left to fail");
    }
}

#[test]
fn the_writer_of_an_old_connection_cannot_drain_the_queue() {
    let (link, old) = up();
    link.close(old);
    let new = link.open();
    link.accept(old);
    assert_eq!(
        link.reach(),
        LinkState::Down,
        "accepting an old connection has no effect"
    );
    link.accept(new);
    submit(&link, operation(7, 1), at(0), None).unwrap();
    assert!(is_closed(&link, old));
    assert_eq!(drained(&link, new, at(0)), [7]);
}

#[test]
fn a_connection_is_replaced_without_failing_operations() {
    let (link, first) = up();
    let submit = |token| submit(&link, operation(token, 1), at(0), None);
    submit(1).unwrap();
    assert_eq!(drained(&link, first, at(0)), [1]);
    assert_eq!(link.replace(first), None, "sending is not paused");
    link.pause(first);
    submit(2).unwrap();
    assert_eq!(drained(&link, first, at(1)), [0; 0]);
    assert_eq!(link.replace(first), None, "an operation is unanswered");
    assert_eq!(reply(&link, &[1], at(2)), Ok(vec![1]));
    let second = link.replace(first).unwrap();
    assert!(is_closed(&link, first));
    assert_eq!(drained(&link, second, at(2)), [2]);
    assert!(link.close(first).is_empty());
    assert_eq!(link.reach(), LinkState::Up);
}

#[test]
fn an_answer_out_of_order_is_an_error() {
    let (link, session) = up();
    submit(&link, operation(1, 1), at(0), None).unwrap();
    submit(&link, operation(2, 1), at(0), None).unwrap();
    assert_eq!(drained(&link, session, at(0)), [1, 2]);
    let error = reply(&link, &[2], at(1)).unwrap_err();
    assert_eq!(
        error,
        Malformed::OutOfOrder {
            answered: 2,
            expected: Some(1)
        }
    );
    let (link, _session) = up();
    assert_eq!(
        reply(&link, &[5], at(1)),
        Err(Malformed::OutOfOrder {
            answered: 5,
            expected: None
        })
    );
}

#[test]
fn a_silent_peer_counts_as_stalled_until_it_answers() {
    let (link, session) = up();
    submit(&link, operation(1, 1), at(0), None).unwrap();
    assert_eq!(drained(&link, session, at(0)), [1]);
    assert!(link.tick(at(250)).is_empty());
    assert_eq!(link.tick(at(251)), [1]);
    assert_eq!(link.reach(), LinkState::Stalled);
    assert!(
        link.tick(at(260)).is_empty(),
        "each operation is reported once"
    );
    reply(&link, &[1], at(300)).unwrap();
    assert_eq!(link.reach(), LinkState::Up);
}

#[test]
fn a_peer_that_accepts_connections_but_answers_nothing_stays_stalled() {
    let (link, mut session) = up();
    for now in [0, 1000] {
        link.probe_if_quiet(at(now), QUIET_MAX);
        assert_eq!(drained(&link, session, at(now)), [0; 0]);
        link.tick(at(now + 251));
        assert_eq!(link.reach(), LinkState::Stalled);
        link.close(session);
        session = link.open();
        link.accept(session);
        link.tick(at(now + 300));
        assert_eq!(link.reach(), LinkState::Stalled);
    }
    link.probe_if_quiet(at(2000), QUIET_MAX);
    assert_eq!(drained(&link, session, at(2000)), [0; 0]);
    link.record_replies([], at(2001), |_| {}).unwrap();
    assert_eq!(link.reach(), LinkState::Up);
}

#[test]
fn an_idle_link_is_not_stalled() {
    let (link, _session) = up();
    assert!(link.tick(at(1_000_000)).is_empty());
    assert_eq!(link.reach(), LinkState::Up);
}

#[test]
fn a_batch_is_bounded_in_bytes_and_in_number() {
    let (link, session) = up_within(LinkSettings {
        queue_bytes_max: usize::MAX,
        ..settings()
    });
    for token in 0..2000 {
        submit(&link, operation(token, 1), at(0), None).unwrap();
    }
    assert_eq!(drained(&link, session, at(0)).len(), BATCH_OPERATIONS_MAX);
    assert_eq!(
        drained(&link, session, at(0)).len(),
        2000 - BATCH_OPERATIONS_MAX
    );
    for token in 0..4 {
        submit(&link, operation(token, BATCH_BYTES_MAX), at(0), None).unwrap();
    }
    assert_eq!(
        drained(&link, session, at(0)),
        [0],
        "an operation above the limit is a batch of its own"
    );
}

#[test]
fn small_operations_pass_the_large_ones_of_other_slots() {
    let (link, session) = up_within(LinkSettings {
        queue_bytes_max: usize::MAX,
        ..settings()
    });
    let (large, small) = (BATCH_BYTES_MAX, 1);
    let queued = [
        (0, large),
        (1, large),
        (2, small),
        (1, small),
        (3, large),
        (4, small),
    ];
    for (token, (slot, bytes)) in (0..).zip(queued) {
        let slot = Slot(slot);
        submit(
            &link,
            Operation {
                slot,
                ..operation(token, bytes)
            },
            at(0),
            None,
        )
        .unwrap();
    }
    let batches = [(); 4].map(|()| drained(&link, session, at(0)));
    assert_eq!(batches, [vec![0, 2, 5], vec![1, 3], vec![4], vec![]]);
}

#[test]
fn only_the_clocks_of_quiet_peers_are_probed() {
    let (link, session) = up();
    let probes = |now| {
        link.probe_if_quiet(at(now), QUIET_MAX);
        matches!(
            link.drain(session, Waker::noop(), at(now)),
            Drained::Batch(batch) if batch.is_empty()
        )
    };
    assert!(probes(5), "the peer has never answered");
    assert!(!probes(3_000), "a probe is in flight");
    assert_eq!(
        link.record_replies([], at(3_005), |_| {}),
        Ok(Some(at(3_000)))
    );
    assert_eq!(link.record_replies([], at(3_006), |_| {}), Ok(None));
    assert!(!probes(5_004));
    assert!(probes(5_005));
    link.record_replies([], at(5_006), |_| {}).unwrap();
    submit(&link, operation(1, 1), at(6_000), None).unwrap();
    submit(&link, operation(2, 1), at(6_000), None).unwrap();
    assert_eq!(drained(&link, session, at(6_000)), [1, 2]);
    assert!(!probes(9_000), "operations are in flight");
    let replies = [(1, DONE), (2, DONE)];
    assert_eq!(
        link.record_replies(replies, at(9_010), |_| {}),
        Ok(Some(at(3_010)))
    );
    assert!(!probes(11_000) && probes(11_010));
}

#[test]
fn a_new_connection_probes_the_clock_immediately() {
    let (link, session) = up();
    link.probe_if_quiet(at(0), QUIET_MAX);
    assert!(matches!(
        link.drain(session, Waker::noop(), at(0)),
        Drained::Batch(_)
    ));
    link.close(session);
    link.probe_if_quiet(at(1), QUIET_MAX);
    let session = link.open();
    link.accept(session);
    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(Arc::clone(&wakes));
    assert!(waits(&link, session, &waker));
    link.probe_if_quiet(at(2), QUIET_MAX);
    assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
    assert!(matches!(
        link.drain(session, &waker, at(3)),
        Drained::Batch(_)
    ));
    assert_eq!(link.record_replies([], at(5), |_| {}), Ok(Some(at(2))));
}

#[test]
fn at_most_one_round_trip_per_100_ms_is_returned() {
    let (link, mut session) = up();
    let round_trip = |session, token, sent, answered| {
        submit(&link, operation(token, 1), at(sent), None).unwrap();
        drained(&link, session, at(sent));
        let replies = [(token, DONE)];
        link.record_replies(replies, at(answered), |_| {}).unwrap()
    };
    assert_eq!(round_trip(session, 1, 10, 12), Some(at(2)));
    assert_eq!(round_trip(session, 2, 20, 111), None);
    assert_eq!(round_trip(session, 3, 111, 112), Some(at(1)));

    link.close(session);
    session = link.open();
    link.accept(session);
    assert_eq!(
        round_trip(session, 4, 120, 123),
        Some(at(3)),
        "a new connection"
    );
}

#[test]
fn the_round_trip_of_a_stalled_peer_is_the_age_of_its_oldest_operation() {
    let (link, session) = up();
    submit(&link, operation(1, 1), at(0), None).unwrap();
    drained(&link, session, at(0));
    reply(&link, &[1], at(2)).unwrap();
    submit(&link, operation(2, 1), at(10), None).unwrap();
    drained(&link, session, at(10));
    assert_eq!(link.peer_health(at(11)).round_trip, at(2));
    assert_eq!(link.peer_health(at(40)).round_trip, at(30));
    reply(&link, &[2], at(40)).unwrap();
    assert!(link.peer_health(at(50)).round_trip < at(10));
}

#[test]
fn the_hedging_delay_is_the_95th_percentile() {
    let mut hedge_delay = HedgeDelay::default();
    let micros = Duration::from_micros;
    for sample in 0..LATE_SAMPLES_MIN {
        assert_eq!(hedge_delay.after(), None, "after {sample}");
        hedge_delay.measure(micros(200));
    }
    // 98 % of the samples are 200 to 299 µs, and 2 % are 50 ms. The 95th percentile is 295 to 300 µs.
    for sample in 0..20_000u64 {
        let usual = micros(200 + sample * 37 % 100);
        hedge_delay.measure(if sample % 50 == 0 {
            micros(50_000)
        } else {
            usual
        });
    }
    let after = hedge_delay.after().unwrap();
    assert!(after > micros(270) && after < micros(340), "{after:?}");
    // The estimate adapts to a peer that has become slower.
    for _ in 0..2_000 {
        hedge_delay.measure(micros(5_000));
    }
    let after = hedge_delay.after().unwrap();
    assert!(
        after >= micros(4_500) && after <= micros(5_000),
        "{after:?}"
    );
}

/// A write with a patch and a key of 6 KiB. The queue has room for only one such write.
fn patch_write(token: u64) -> Operation {
    let record = record(Duration::ZERO);
    let patch = Patch {
        base: record.version,
        changes: Bytes::new(),
    };
    Operation {
        kind: Kind::Write {
            key: Key::new(Bytes::from(vec![b'k'; 6 * 1024])),
            record,
            origin: Origin::Update,
            substitute: Some(Arc::new(Substitute::Patch(patch))),
            receipts: None,
            base: None,
        },
        ..operation(token, 0)
    }
}

/// For each operation of the next batch, whether it is sent as a patch, and not as a reference.
fn drained_as_patches(link: &Link, session: u64) -> Vec<bool> {
    let Drained::Batch(batch) = link.drain(session, Waker::noop(), at(0)) else {
        return Vec::new();
    };
    let is_patch = |it: &Queued| match &it.operation.kind {
        Kind::Write {
            substitute: Some(it),
            ..
        } => **it != Substitute::Reference(OWN),
        _ => panic!("the write has a substitute"),
    };
    batch.iter().map(is_patch).collect()
}

#[test]
fn patches_of_large_values_are_deferred_until_the_values_fill_a_batch() {
    let (link, session) = up_within(LinkSettings {
        queue_bytes_max: usize::MAX,
        ..settings()
    });
    submit(&link, operation(1, 1), at(0), None).unwrap();
    assert_eq!(drained(&link, session, at(0)), [1]);
    for (token, sent) in [(2, vec![]), (3, vec![2])] {
        let mut write = patch_write(token);
        if let Kind::Write { record, .. } = &mut write.kind {
            record.body = Body::Value(Value::of_flat(
                vec![0; BATCH_BYTES_MAX / 2].into(),
                Form::Bytes,
            ));
        }
        submit(&link, write, at(0), Some(at(1))).unwrap();
        assert_eq!(drained(&link, session, at(0)), sent);
    }
}

#[test]
fn a_patch_counts_towards_the_queue_limit_until_it_is_answered() {
    let (link, session) = up();
    assert!(submit(&link, patch_write(1), at(0), None).is_ok());
    assert_eq!(drained_as_patches(&link, session), [true]);
    let refused = submit(&link, patch_write(2), at(0), None);
    assert!(matches!(refused, Err(NotSent::QueueFull { .. })));
    assert_eq!(reply(&link, &[1], at(1)), Ok(vec![1]));
    assert!(submit(&link, patch_write(2), at(1), None).is_ok());
}

/// Answers the write with the token 1 with `NoBase`. Returns whether the coordinator gets this answer.
fn refuse(link: &Link, now: Monotonic) -> bool {
    let (no_base, mut is_final) = ([(1, OperationReply::Failed(Failure::NoBase))], false);
    let recorded = link.record_replies(no_base, now, |replies| is_final = !replies.is_empty());
    assert!(recorded.is_ok());
    is_final
}

#[test]
fn a_peer_without_the_base_of_a_patch_gets_references_until_the_deadline() {
    let (link, session) = up();
    let deadline = at(1000);
    assert!(
        submit(
            &link,
            Operation {
                deadline,
                ..patch_write(1)
            },
            at(0),
            None
        )
        .is_ok()
    );
    assert_eq!(drained_as_patches(&link, session), [true]);
    assert!(!refuse(&link, at(1)));
    assert_eq!(drained_as_patches(&link, session), [false]);
    assert!(!refuse(&link, at(80)));
    assert!(link.flush(at(89), at(10)));
    assert!(drained_as_patches(&link, session).is_empty());
    assert!(!link.flush(at(90), at(10)));
    assert_eq!(drained_as_patches(&link, session), [false]);
    assert!(refuse(&link, deadline));
    assert!(submit(&link, patch_write(2), deadline, None).is_ok());
}

#[test]
fn a_write_that_waits_for_its_repetition_fails_with_the_link() {
    let (link, session) = up();
    assert!(
        submit(
            &link,
            Operation {
                deadline: at(1000),
                ..patch_write(1)
            },
            at(0),
            None
        )
        .is_ok()
    );
    for _ in 0..2 {
        drained_as_patches(&link, session);
        assert!(!refuse(&link, at(1)));
    }
    assert_eq!(link.close(session), [(1, Failure::NotSent)]);
}
