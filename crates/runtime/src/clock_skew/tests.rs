use proptest::prelude::*;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
/// Time between two assessments.
const STEP: Duration = Duration::from_millis(250);
const LIMIT: i64 = OFFSET_MAX_MILLIS as i64;

const fn exact(ahead_millis: i64) -> Sample {
    Sample {
        ahead_millis,
        uncertainty_millis: 0,
    }
}

/// Adds a sample of each peer and assesses the clocks, once per `STEP`, until the duration `lasts` has passed. `ahead`
/// says how many milliseconds this node is ahead of each peer.
fn receive_clocks(clocks: &PeerClocks, now: &mut Monotonic, lasts: Duration, ahead: &[i64]) {
    let until = *now + lasts;
    loop {
        for (peer, ahead_millis) in (1..).zip(ahead) {
            clocks.observe(NodeId(peer), exact(*ahead_millis), *now);
        }
        clocks.assess(*now);
        if *now >= until {
            return;
        }
        *now += STEP;
    }
}

#[test]
fn a_node_that_disagrees_with_most_peers_rejects_clients_until_it_agrees() {
    let (clocks, mut now) = (PeerClocks::default(), SECOND);
    let off = [612, 612, 3];
    receive_clocks(&clocks, &mut now, OFF_FOR - STEP, &off);
    assert_eq!(clocks.clock_off(), None);
    assert_eq!(clocks.median_ahead_millis(), 612);
    now += STEP;
    receive_clocks(&clocks, &mut now, Duration::ZERO, &off);
    assert_eq!(clocks.clock_off(), Some(ClockOff { ahead_millis: 612 }));
    now += STEP;
    receive_clocks(&clocks, &mut now, OFF_FOR - STEP, &[0, 12, 3]);
    assert!(clocks.clock_off().is_some());
    now += STEP;
    receive_clocks(&clocks, &mut now, Duration::ZERO, &[0, 12, 3]);
    assert_eq!(clocks.clock_off(), None);
    assert_eq!(clocks.median_ahead_millis(), 3);
}

#[test]
fn only_differences_of_most_peers_above_the_limit_count() {
    let cases: [(&[i64], Duration, bool); 5] = [
        (&[LIMIT], OFF_FOR, false),
        (&[-LIMIT], OFF_FOR, false),
        (&[LIMIT + 1], OFF_FOR, true),
        (&[-LIMIT - 1], OFF_FOR, true),
        (&[900, 0, -900, 0], 60 * SECOND, false),
    ];
    for (ahead, lasts, refuses) in cases {
        let (clocks, mut now) = (PeerClocks::default(), SECOND);
        receive_clocks(&clocks, &mut now, lasts, ahead);
        assert_eq!(clocks.clock_off().is_some(), refuses, "{ahead:?}");
    }
}

#[test]
fn an_interruption_restarts_the_delay() {
    let (clocks, mut now) = (PeerClocks::default(), SECOND);
    for _ in 0..10 {
        receive_clocks(&clocks, &mut now, OFF_FOR - STEP, &[900]);
        now += STEP;
        receive_clocks(&clocks, &mut now, Duration::ZERO, &[0]);
        assert_eq!(clocks.clock_off(), None);
    }
}

#[test]
fn silent_peers_do_not_count_and_a_node_without_peers_serves_clients() {
    let (clocks, mut now) = (PeerClocks::default(), SECOND);
    receive_clocks(&clocks, &mut now, OFF_FOR, &[900]);
    assert!(clocks.clock_off().is_some());
    assert_eq!(clocks.median_ahead_millis(), 900);
    receive_clocks(&clocks, &mut now, HEARD_WITHIN, &[]);
    assert_eq!(clocks.median_ahead_millis(), 0);
    receive_clocks(&clocks, &mut now, OFF_FOR, &[]);
    assert_eq!(clocks.clock_off(), None);
}

#[test]
fn differences_within_the_network_delay_do_not_count() {
    let now = Now {
        monotonic: SECOND,
        wall_millis: 10_000,
    };
    // With equal clocks, the peer's time in a reply that took a second can be up to a second old.
    let paused = Sample::of_reply(9_000, now, SECOND);
    assert_eq!((paused.ahead_millis, paused.is_off()), (500, false));
    let off = Sample::of_reply(8_500, now, SECOND);
    assert_eq!((off.ahead_millis, off.is_off()), (1_000, true));
    let ahead = Sample::of_reply(10_612, now, Duration::ZERO);
    assert_eq!((ahead.ahead_millis, ahead.is_off()), (-612, true));
}

#[test]
fn samples_are_adjusted_when_the_clock_is_corrected() {
    let clocks = PeerClocks::default();
    clocks.observe(NodeId(1), exact(-900), SECOND);
    clocks.correct(900, 2 * SECOND);
    assert_eq!(clocks.samples(2 * SECOND), [(NodeId(1), exact(0))]);
    // A sample is ignored if it was measured before the correction and arrives after it.
    clocks.observe(NodeId(1), exact(-900), 2 * SECOND);
    assert_eq!(clocks.samples(2 * SECOND), [(NodeId(1), exact(0))]);
    clocks.observe(NodeId(1), exact(7), 3 * SECOND);
    assert_eq!(clocks.samples(3 * SECOND), [(NodeId(1), exact(7))]);
}

#[test]
fn the_difference_to_the_ring_is_adjusted_when_the_clock_is_corrected() {
    let clocks = PeerClocks::default();
    let now = Now {
        monotonic: SECOND,
        wall_millis: 10_000,
    };
    clocks.observe_ring(70_000, now, Duration::ZERO);
    clocks.correct(1, SECOND);
    assert_eq!(clocks.off_cluster(SECOND), Some(59_999));
    clocks.correct(59_999, SECOND);
    assert_eq!(clocks.off_cluster(SECOND), None);
}

#[test]
fn a_joining_node_adopts_the_time_of_most_peers() {
    let clocks = PeerClocks::default();
    let now = Now {
        monotonic: SECOND,
        wall_millis: 100_000,
    };
    // The peer that sent its ring has a wrong clock.
    clocks.observe_ring(10_000, now, Duration::ZERO);
    clocks.observe(NodeId(1), exact(90_000), SECOND);
    assert_eq!(clocks.off_cluster(SECOND), Some(-90_000));
    clocks.observe(NodeId(2), exact(3), SECOND);
    assert_eq!(
        clocks.off_cluster(SECOND),
        None,
        "one agrees with this node"
    );
    clocks.observe(NodeId(2), exact(-5_000), SECOND);
    clocks.observe(NodeId(3), exact(-5_010), SECOND);
    assert_eq!(clocks.off_cluster(SECOND), Some(5_000));
    assert_eq!(clocks.off_cluster(SECOND + HEARD_WITHIN), Some(-90_000));
}

#[test]
fn a_joining_node_does_not_trust_a_slow_round_trip() {
    let clocks = PeerClocks::default();
    let now = Now {
        monotonic: SECOND,
        wall_millis: 100_000,
    };
    // Either the reply took 3 s, or the request did and this node's clock is 3 s ahead.
    clocks.observe_ring(97_000, now, 3 * SECOND);
    assert!(clocks.awaits_exact_sample(SECOND));
    assert!(!clocks.awaits_exact_sample(SECOND + HEARD_WITHIN));
    assert_eq!(clocks.off_cluster(SECOND + HEARD_WITHIN), Some(-2_700));
    for (peer_millis, correction) in [(100_000, None), (97_000, Some(-3_000))] {
        clocks.observe_ring(peer_millis, now, Duration::ZERO);
        assert!(!clocks.awaits_exact_sample(SECOND));
        assert_eq!(clocks.off_cluster(SECOND), correction);
    }
}

#[test]
fn extreme_clocks_do_not_overflow() {
    for wall_millis in [0, 1, u64::MAX] {
        for peer in [0, 1, u64::MAX] {
            for round_trip in [Duration::ZERO, Duration::MAX] {
                let now = Now {
                    monotonic: SECOND,
                    wall_millis,
                };
                let sample = Sample::of_reply(peer, now, round_trip);
                let clocks = PeerClocks::default();
                clocks.observe(NodeId(1), sample, SECOND);
                clocks.assess(SECOND);
            }
        }
    }
}

#[test]
fn the_error_names_the_value_and_the_limit() {
    let shown = |ahead_millis| ClockOff { ahead_millis }.to_string();
    assert_eq!(
        shown(612),
        "this node's clock is 612 ms ahead of most of its peers, more than the 400 ms allowed"
    );
    assert!(shown(-612).contains("612 ms behind most of its peers"));
}

#[test]
fn each_change_is_reported_once() {
    let clocks = PeerClocks::default();
    let mut changes = Vec::new();
    for step in 0..200 {
        let now = SECOND + STEP * step;
        let ahead_millis = if step < 100 { 900 } else { 0 };
        clocks.observe(NodeId(1), exact(ahead_millis), now);
        changes.extend(clocks.assess(now));
        let is_stopped = changes.len() == 1;
        assert_eq!(clocks.clock_off().is_some(), is_stopped);
        assert_eq!(clocks.median_ahead_millis(), ahead_millis);
    }
    let off = ClockOff { ahead_millis: 900 };
    assert_eq!(
        changes,
        [ServingChange::Stopped(off), ServingChange::Resumed]
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    /// A node whose clock differs from every peer's by at most `OFFSET_MAX_MILLIS` never rejects clients, whatever the
    /// delays.
    #[test]
    fn a_node_within_the_limit_of_all_peers_never_rejects_clients(
        heard in prop::collection::vec((0u64..5, -LIMIT..=LIMIT, 0u64..20_000, 0.0f64..=1.0), 1..200),
    ) {
        let clocks = PeerClocks::default();
        let mut now = SECOND;
        for (peer, ahead, round_trip, back) in heard {
            let at = Now { monotonic: now, wall_millis: 1_000_000 };
            let way_back = (round_trip as f64 * back) as u64;
            let peer_wall = (1_000_000 - way_back).saturating_add_signed(-ahead);
            let sample = Sample::of_reply(peer_wall, at, Duration::from_millis(round_trip));
            clocks.observe(NodeId(peer), sample, now);
            clocks.assess(now);
            prop_assert_eq!(clocks.clock_off(), None);
            now += STEP;
        }
    }

    /// The node starts or stops rejecting clients only after [`OFF_FOR`], and never reports a clock difference of 0 as
    /// the reason.
    #[test]
    fn a_change_takes_the_whole_delay(
        heard in prop::collection::vec((0u64..4, -2_000i64..2_000), 1..400),
    ) {
        let clocks = PeerClocks::default();
        let mut now = SECOND;
        let (mut refused, mut changed) = (false, now);
        for (peer, ahead_millis) in heard {
            clocks.observe(NodeId(peer), exact(ahead_millis), now);
            clocks.assess(now);
            let clock_off = clocks.clock_off();
            if clock_off.is_some() != refused {
                prop_assert!(now - changed >= OFF_FOR);
                (refused, changed) = (!refused, now);
            }
            if let Some(off) = clock_off {
                prop_assert!(off.ahead_millis != 0);
            }
            now += STEP;
        }
    }
}
