use rand::SeedableRng as _;
use shard_cache_membership::{
    identity::BootId,
    record::Phase,
    view::{Liveness, Member},
};

use super::*;
use crate::{
    clock::Clock,
    hints::HintLimits,
    store::{Body, Form, Lookup, Value},
    telemetry::Metrics,
    test_nodes::{
        EPOCH, FORMER, LeapClock, OTHER, OWN, PEER, TestCluster, key, record, ring_of, shown,
    },
    version::{Stamp, Version},
};

const NONE: Duration = Duration::ZERO;
const HALF_A_MINUTE: Duration = Duration::from_secs(30);

fn begin() -> (TestCluster, HintDelivery) {
    let world = TestCluster::default();
    let (context, hints) = (world.context.clone(), Arc::clone(&world.hints));
    let delivery = HintDelivery::new(context, hints, StdRng::seed_from_u64(1));
    (world, delivery)
}

async fn run_until(delivery: &mut HintDelivery, time: Duration) {
    while delivery.context.clock.monotonic() < time {
        delivery.run_once().await;
    }
}

/// Runs until everything that had failed at `time` has been retried.
async fn run_until_retried(delivery: &mut HintDelivery, time: Duration) {
    run_until(delivery, time + RETRY_PAUSE_MAX + 2 * IDLE_PAUSE).await;
}

fn retried(world: &TestCluster, reason: RetryReason) -> u64 {
    world.context.metrics.hints_retried.get(reason).get()
}

fn attempts_within(time: Duration) -> usize {
    Backoff::attempts_within(time, RETRY_PAUSE_MAX) as usize
}

#[tokio::test]
async fn only_refused_hints_are_retried_after_growing_pauses() {
    let (world, mut delivery) = begin();
    world.hints.add(PEER, &key("old"), &record(NONE));
    world.hints.add(PEER, &key("ahead"), &record(HALF_A_MINUTE));
    run_until(&mut delivery, Duration::from_secs(29)).await;
    assert_eq!(world.peers.sends_of(PEER, "old").len(), 1);
    assert!(world.peers.holds(PEER, "old") && !world.peers.holds(PEER, "ahead"));
    assert_eq!(world.pending_hints(PEER), 1);
    let sends = world.peers.sends_of(PEER, "ahead");
    let sends_max = attempts_within(HALF_A_MINUTE);
    assert!((5..=sends_max).contains(&sends.len()), "{sends:?}");
    let pauses: Vec<_> = sends
        .array_windows()
        .map(|[last, next]| *next - *last)
        .collect();
    assert!(
        pauses
            .iter()
            .all(|pause| *pause <= RETRY_PAUSE_MAX + 2 * IDLE_PAUSE),
        "{pauses:?}"
    );
    assert!(pauses.last() >= Some(&(RETRY_PAUSE_MAX / 2)), "{pauses:?}");
    assert_eq!(retried(&world, RetryReason::Refused), sends.len() as u64);
    // The version of "ahead" is 30 s ahead of the initial time. The target accepts this hint soon after its clock has
    // caught up.
    run_until_retried(&mut delivery, HALF_A_MINUTE).await;
    assert!(world.peers.holds(PEER, "ahead"));
    assert_eq!(world.pending_hints(PEER), 0);
}

#[tokio::test]
async fn a_target_whose_clock_is_corrected_receives_its_hints_soon() {
    let (world, mut delivery) = begin();
    world.peers.set_clocks(-60_000);
    for name in ["a", "b", "c"] {
        world.hints.add(PEER, &key(name), &record(NONE));
    }
    run_until(&mut delivery, Duration::from_secs(20)).await;
    assert_eq!(world.pending_hints(PEER), 3);
    world.peers.set_clocks(0);
    run_until_retried(&mut delivery, Duration::from_secs(20)).await;
    assert_eq!(world.pending_hints(PEER), 0);
}

#[tokio::test]
async fn refused_hints_do_not_delay_others() {
    let (world, mut delivery) = begin();
    world.hints.add(PEER, &key("ahead"), &record(HALF_A_MINUTE));
    run_until(&mut delivery, Duration::from_secs(10)).await;
    world.hints.add(PEER, &key("new"), &record(NONE));
    delivery.run_once().await;
    if !world.peers.holds(PEER, "new") {
        // The first batch contained only the refused hint, so the new hint needs a second batch.
        delivery.run_once().await;
    }
    assert!(world.peers.holds(PEER, "new"));
    let batches = world.peers.batches_to(PEER);
    assert!(
        batches.iter().all(|(_, keys)| keys.len() == 1),
        "{batches:?}"
    );
}

#[tokio::test]
async fn failed_calls_are_retried_after_growing_pauses_while_another_target_is_busy() {
    let (world, mut delivery) = begin();
    world.peers.set_broken(&[PEER]);
    world.hints.add(PEER, &key("pending"), &record(NONE));
    let mut count = 0;
    while world.clock.monotonic() < HALF_A_MINUTE {
        world
            .hints
            .add(OTHER, &key(&count.to_string()), &record(NONE));
        delivery.run_once().await;
        count += 1;
    }
    assert!(count > 5_000 && world.pending_hints(OTHER) == 0, "{count}");
    let sends = world.peers.sends_of(PEER, "pending").len();
    assert!(
        (5..=attempts_within(HALF_A_MINUTE)).contains(&sends),
        "{sends}"
    );
    assert_eq!(retried(&world, RetryReason::Failed), sends as u64);
    world.peers.set_broken(&[]);
    run_until_retried(&mut delivery, HALF_A_MINUTE).await;
    assert!(world.peers.holds(PEER, "pending") && world.pending_hints(PEER) == 0);
}

#[tokio::test]
async fn hints_for_the_own_node_are_also_retried_after_growing_pauses() {
    let (world, mut delivery) = begin();
    world.hints.add(OWN, &key("ahead"), &record(HALF_A_MINUTE));
    run_until(&mut delivery, Duration::from_secs(29)).await;
    let refused = retried(&world, RetryReason::Refused);
    assert!(
        (5..=attempts_within(HALF_A_MINUTE) as u64).contains(&refused),
        "{refused}"
    );
    run_until_retried(&mut delivery, HALF_A_MINUTE).await;
    assert!(world.peers.holds(OWN, "ahead") && world.pending_hints(OWN) == 0);
}

#[tokio::test]
async fn expired_hints_replace_older_values_and_are_never_served() {
    let (world, mut delivery) = begin();
    let older = Record {
        version: Version::new(Stamp::new(EPOCH - 1, 0), 7),
        ..record(NONE)
    };
    world.peers.store(PEER).merge(&key("k"), older, EPOCH);
    let second = Duration::from_secs(1);
    let expiring = Record {
        expires_at: Some(EPOCH + 1_000),
        ..record(NONE)
    };
    world.hints.add(PEER, &key("k"), &expiring);
    world.peers.set_broken(&[PEER]);
    run_until(&mut delivery, 10 * second).await;
    assert!(world.peers.holds(PEER, "k"), "the older value");
    world.peers.set_broken(&[]);
    // By the target's clock the value has not expired yet, but the target must not serve it.
    world.peers.set_clocks(-9_900);
    run_until(&mut delivery, 16 * second).await;
    assert_eq!(world.pending_hints(PEER), 0);
    for now_millis in [EPOCH, EPOCH + 500, EPOCH + 20_000] {
        let held = world.peers.store(PEER).peek(&key("k"), now_millis);
        assert!(matches!(held, Lookup::Miss { .. }), "{held:?}");
    }
}

/// Adds hints of `mib` MiB for a target, in records of 64 KiB.
fn add_hints_of_mib(world: &TestCluster, target: NodeId, mib: usize) {
    for index in 0..16 * mib {
        let bytes = vec![0; 64 * 1024].into();
        let large = Record {
            body: Body::Value(Value::of_flat(bytes, Form::Bytes)),
            ..record(NONE)
        };
        world.hints.add(target, &key(&index.to_string()), &large);
    }
}

fn delivered_bytes(world: &TestCluster) -> u64 {
    world.context.metrics.hints_replayed_bytes.get()
}

const MIB: u64 = 1024 * 1024;

#[tokio::test]
async fn delivery_to_a_returning_target_starts_slowly_and_accelerates() {
    let (world, mut delivery) = begin();
    add_hints_of_mib(&world, PEER, 12);
    world.peers.set_delay(Duration::from_millis(5));
    run_until(&mut delivery, Duration::from_secs(1)).await;
    let first = delivered_bytes(&world);
    assert!((MIB / 2..=3 * MIB / 2).contains(&first), "{first}");
    run_until(&mut delivery, Duration::from_secs(4)).await;
    let early = delivered_bytes(&world);
    run_until(&mut delivery, Duration::from_secs(7)).await;
    assert_eq!(world.pending_hints(PEER), 0);
    assert!(delivered_bytes(&world) - early > early, "{early}");
    assert_eq!(world.context.metrics.hints_slowed.get(), 0);
    // Hints for other targets are not delayed.
    world.hints.add(OTHER, &key("other"), &record(NONE));
    delivery.run_once().await;
    assert!(world.peers.holds(OTHER, "other"));
}

#[tokio::test]
async fn delivery_slows_down_for_a_slow_or_overloaded_target() {
    let (world, mut delivery) = begin();
    add_hints_of_mib(&world, PEER, 15);
    world.peers.set_delay(Duration::from_millis(5));
    run_until(&mut delivery, Duration::from_secs(4)).await;
    let early = delivered_bytes(&world);
    world.peers.set_delay(Duration::from_millis(200));
    run_until(&mut delivery, Duration::from_secs(8)).await;
    let late = delivered_bytes(&world) - early;
    assert!(late * 2 < early, "{early} {late}");
    let slowed = world.context.metrics.hints_slowed.get();
    assert!(slowed > 1);
    world.peers.set_overloaded(&[PEER]);
    let before = delivered_bytes(&world);
    run_until(&mut delivery, Duration::from_secs(12)).await;
    assert_eq!(delivered_bytes(&world), before);
    assert!(world.context.metrics.hints_slowed.get() > slowed);
    world.peers.set_overloaded(&[]);
    world.peers.set_delay(Duration::from_millis(5));
    run_until(&mut delivery, Duration::from_secs(120)).await;
    assert_eq!(world.pending_hints(PEER), 0);
}

fn slots_of(names: &[&str]) -> SlotSet {
    names.iter().map(|name| key(name).slot(16)).collect()
}

#[tokio::test]
async fn a_target_repairs_slots_with_dropped_hints_after_it_has_the_others() {
    let (world, mut delivery) = begin();
    world.hints.add(PEER, &key("dropped"), &record(NONE));
    world.hints.add(OTHER, &key("other"), &record(NONE));
    world.hints.discard(PEER);
    let marks = slots_of(&["dropped"]);
    assert_eq!(world.hints.marks(PEER), marks);
    assert_eq!(world.hints.marked(), [PEER]);
    world.hints.add(PEER, &key("pending"), &record(NONE));
    world.hints.add(PEER, &key("ahead"), &record(HALF_A_MINUTE));
    delivery.run_once().await;
    assert!(world.peers.holds(PEER, "pending"));
    assert_eq!(world.peers.repairs(), []);
    run_until(&mut delivery, Duration::from_secs(2)).await;
    // The refused hint is still pending, but does not delay the repair request.
    assert_eq!(world.pending_hints(PEER), 1);
    assert_eq!(world.peers.repairs(), [(PEER, marks)]);
    assert!(world.hints.marked().is_empty());
}

#[tokio::test]
async fn marks_accumulate_until_the_target_receives_them() {
    let (world, mut delivery) = begin();
    world.peers.set_broken(&[PEER]);
    world.hints.add(PEER, &key("a"), &record(NONE));
    world.hints.discard(PEER);
    run_until(&mut delivery, HALF_A_MINUTE).await;
    let attempts = world.peers.repairs().len();
    assert!(
        (5..=attempts_within(HALF_A_MINUTE)).contains(&attempts),
        "{attempts}"
    );
    assert_eq!(world.hints.marks(PEER), slots_of(&["a"]));
    world.hints.add(PEER, &key("b"), &record(NONE));
    world.hints.discard(PEER);
    world.peers.set_broken(&[]);
    run_until_retried(&mut delivery, HALF_A_MINUTE).await;
    let last = world.peers.repairs().last().cloned();
    assert_eq!(last, Some((PEER, slots_of(&["a", "b"]))));
    assert!(world.hints.marked().is_empty());
}

#[tokio::test]
async fn a_node_marks_its_own_slots_without_a_call() {
    let (world, mut delivery) = begin();
    world.hints.add(OWN, &key("a"), &record(NONE));
    world.hints.discard(OWN);
    run_until(&mut delivery, Duration::from_secs(1)).await;
    assert_eq!(delivery.context.map.to_repair.take(), slots_of(&["a"]));
    assert_eq!(world.peers.repairs(), []);
    assert!(world.hints.marked().is_empty());
}

#[tokio::test]
async fn marks_of_departed_and_unknown_members_are_dropped() {
    let (world, mut delivery) = begin();
    let stranger = NodeId(77);
    for target in [FORMER, stranger] {
        world.hints.add(target, &key("a"), &record(NONE));
        world.hints.discard(target);
    }
    world.peers.set_broken(&[FORMER]);
    run_until(&mut delivery, Duration::from_secs(1)).await;
    assert_eq!(world.hints.marked(), [FORMER]);
    world.set_former(left());
    run_until(&mut delivery, Duration::from_secs(2)).await;
    assert!(world.hints.marked().is_empty());
}

#[test]
fn dropped_hints_leave_marks() {
    let clock = Arc::new(LeapClock::default());
    let limits = HintLimits {
        target_bytes_max: 1_000,
        total_bytes_max: 1_000,
        window_millis: 1_000,
    };
    let metrics = Arc::new(Metrics::new());
    let shared_clock = Arc::clone(&clock) as Arc<dyn Clock>;
    let hints = PendingHints::new(limits, 16.into(), shared_clock, metrics);
    // Each hint takes slightly more than a quarter of the limit, so three fit.
    let names = ["a", "b", "c", "d", "e"];
    for name in names {
        hints.add(PEER, &key(name), &record(NONE));
    }
    assert_eq!(hints.marks(PEER), slots_of(&["a", "b"]));
    drop(clock.sleep(Duration::from_secs(2)));
    hints.expire();
    assert_eq!(hints.marks(PEER), slots_of(&names));
    hints.clear();
    assert!(hints.marks(PEER).is_empty());
}

fn left() -> Member {
    shown(FORMER, Liveness::Down, Phase::Leaving)
}

#[tokio::test]
async fn hints_of_a_departed_member_go_to_the_present_owners() {
    let (world, mut delivery) = begin();
    world.peers.set_broken(&[FORMER]);
    for name in ["a", "b"] {
        world.hints.add(FORMER, &key(name), &record(NONE));
    }
    world.set_former(left());
    run_until(&mut delivery, Duration::from_secs(1)).await;
    assert_eq!(world.hints.targets(), []);
    for node in [OWN, PEER, OTHER] {
        assert!(
            world.peers.holds(node, "a") && world.peers.holds(node, "b"),
            "{node}"
        );
    }
    assert_eq!(world.context.metrics.hints_moved.get(), 2);
    assert_eq!(world.context.metrics.hints_written.get(), 2 + 2 * 3);
    assert_eq!(world.peers.batches_to(FORMER), []);
    // A write that began before the member left may still add a hint for it.
    world.hints.add(FORMER, &key("late"), &record(NONE));
    run_until(&mut delivery, Duration::from_secs(2)).await;
    assert_eq!(world.hints.targets(), []);
}

#[tokio::test]
async fn hints_are_kept_unless_the_member_has_left() {
    let came_back = Member {
        boot_id: BootId(99),
        record: None,
        ..shown(FORMER, Liveness::Alive, Phase::Joining)
    };
    let down_again = Member {
        liveness: Liveness::Down,
        ..came_back.clone()
    };
    let stays = [
        shown(FORMER, Liveness::Down, Phase::Active),
        shown(FORMER, Liveness::Alive, Phase::Leaving),
        shown(FORMER, Liveness::Suspect, Phase::Leaving),
        came_back,
        down_again,
        // The member's announcement that it is leaving belongs to an earlier boot id.
        Member {
            boot_id: BootId(99),
            ..left()
        },
    ];
    for former in stays {
        let (world, mut delivery) = begin();
        world.peers.set_broken(&[FORMER]);
        world.hints.add(FORMER, &key("a"), &record(NONE));
        world.set_former(former.clone());
        run_until(&mut delivery, Duration::from_secs(10)).await;
        assert_eq!(world.pending_hints(FORMER), 1, "{former:?}");
    }
}

#[tokio::test]
async fn hints_of_a_departed_member_are_kept_while_it_is_in_the_ring() {
    let (world, mut delivery) = begin();
    world
        .context
        .map
        .ring
        .store(Some(ring_of(&[OWN, PEER, FORMER])));
    world.peers.set_broken(&[FORMER]);
    world.hints.add(FORMER, &key("a"), &record(NONE));
    world.set_former(left());
    run_until(&mut delivery, Duration::from_secs(10)).await;
    assert_eq!(world.pending_hints(FORMER), 1);
    world
        .context
        .map
        .ring
        .store(Some(ring_of(&[OWN, PEER, OTHER])));
    run_until(&mut delivery, Duration::from_secs(11)).await;
    assert_eq!(world.hints.targets(), []);
}

#[tokio::test]
async fn a_step_reassigns_a_limited_number_of_hints() {
    let (world, mut delivery) = begin();
    for index in 0..=REASSIGNED_MAX {
        world
            .hints
            .add(FORMER, &key(&index.to_string()), &record(NONE));
    }
    world.set_former(left());
    assert_eq!(delivery.step().await, Step::Busy);
    assert_eq!(world.pending_hints(FORMER), 1);
    assert_eq!(delivery.step().await, Step::Busy);
    assert_eq!(world.pending_hints(FORMER), 0);
}
