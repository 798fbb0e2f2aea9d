use std::time::Duration;

use prost::Message as _;
use shard_cache_proto::cluster::{Member, NodeReport, NodeStatus, StatusResponse};

use super::{MemberState::*, *};
use crate::{
    clock::Now,
    store::Stats,
    telemetry::{Api, Code, Metrics, Op, ShedReason},
};

const DAY: u64 = 24 * 3600 * 1000;

fn sample(at_millis: u64) -> Sample {
    Sample {
        at_millis,
        ..Sample::default()
    }
}

fn event(at_millis: u64, kind: &str, observer: &str) -> Event {
    Event {
        at_millis,
        kind: kind.into(),
        node: "c".into(),
        observer: observer.into(),
        ..Event::default()
    }
}

fn times(samples: &[Sample]) -> Vec<u64> {
    samples.iter().map(|it| it.at_millis).collect()
}

#[test]
fn a_node_keeps_its_last_900_samples_and_1000_events() {
    let mut history = History::default();
    for at in 0..2000 {
        history.add_sample(sample(at));
        history.add_event(event(at, "down", "a"));
    }
    let all = history.between(0, 2000);
    assert_eq!(times(&all.samples), Vec::from_iter(1100..2000));
    assert_eq!((all.events.len(), all.events[0].at_millis), (1000, 1000));
    assert_eq!(times(&history.between(1997, 1999).samples), [1997, 1998]);
    assert_eq!(history.between(DAY, 2000).samples.len(), 900);
}

#[test]
fn a_sample_has_the_rise_of_the_counters_in_at_most_700_bytes() {
    let (metrics, mut sampler) = (Metrics::new(), Sampler::new(Duration::ZERO));
    let mut take = |seconds, evictions_memory| {
        let store = Stats {
            evictions_memory,
            ..Stats::default()
        };
        let now = Now {
            monotonic: Duration::from_secs(seconds),
            wall_millis: u64::MAX,
        };
        sampler.sample(&metrics, &store, now)
    };
    let requests = |code| metrics.requests.get((Api::Http, Op::Get, code));
    let durations = metrics.request_duration.get((Api::Http, Op::Get));
    requests(Code::Ok).inc_by(100);
    durations.observe_each(100, Duration::from_millis(1));
    take(1, 10);
    requests(Code::Ok).inc_by(5);
    requests(Code::Unavailable).inc_by(2);
    metrics.requests_shed.get(ShedReason::Cpu).inc();
    durations.observe_each(7, Duration::from_millis(1));
    let it = take(3, 14);
    let counts = (it.requests, it.failed, it.rejected, it.evictions);
    assert_eq!((it.duration_millis, counts), (2000, (7, 2, 1, 4)));
    assert_eq!(it.latency_counts[..6], [0, 0, 0, 0, 7, 0]);
    let in_memory = size_of::<Sample>() + 8 * it.latency_counts.capacity();
    assert!(in_memory.max(it.encoded_len()) <= 700, "{in_memory}");
}

#[test]
fn a_client_gets_late_samples_once_and_keeps_those_of_a_silent_member() {
    let answer = |node: &str, samples: &[u64]| NodeHistory {
        node: node.into(),
        samples: samples.iter().copied().map(sample).collect(),
        until_millis: samples[samples.len() - 1] + 1,
        ..NodeHistory::default()
    };
    let mut cluster = ClusterHistory::default();
    cluster.add(vec![answer("a", &[1]), answer("b", &[1])], |_| true, 10);
    cluster.add(vec![answer("a", &[2])], |_| true, 20);
    assert_eq!(times(&cluster.nodes_after(0)[1].samples), [1]);
    assert_eq!([cluster.next_millis("a"), cluster.next_millis("b")], [3, 2]);
    cluster.add(vec![answer("b", &[2, 3])], |name| name == "b", 30);
    let [b] = &cluster.nodes_after(20)[..] else {
        panic!("a is no member any more");
    };
    assert_eq!(times(&b.samples), [2, 3]);
    assert_eq!(cluster.nodes_after(30)[0].samples, []);
}

#[test]
fn an_event_of_several_observers_appears_once_but_a_repeated_one_twice() {
    let answer = |events| NodeHistory {
        events,
        ..NodeHistory::default()
    };
    let mut cluster = ClusterHistory::default();
    let of_a = [
        (20_000_u64, "suspected"),
        (21_000, "up"),
        (22_000, "suspected"),
    ];
    let of = |observer, shift: u64| of_a.map(|(at, kind)| event(at + shift, kind, observer));
    cluster.add(vec![answer(of("a", 0).into())], |_| true, 1);
    let later = [of("b", 300), of("d", 60_000)].map(|it| answer(it.into()));
    cluster.add(later.into(), |_| true, 2);
    let observers = |after| String::from_iter(cluster.events_after(after).map(|it| &*it.observer));
    assert_eq!([observers(0), observers(1)], ["aaaddd", "ddd"]);
}

/// The texts of the events that node a records while it sees these states of itself and of node b.
fn member_events(states: &[(MemberState, Option<MemberState>)]) -> (Vec<String>, Option<u64>) {
    let (mut detector, mut texts) = (EventDetector::new("a"), Vec::new());
    for (now, (a, b)) in (0..).zip(states) {
        let members = [Some(("a".to_owned(), *a)), b.map(|b| ("b".to_owned(), b))];
        let observation = Observation {
            members: members.into_iter().flatten().collect(),
            ..Observation::default()
        };
        texts.extend(
            detector
                .observe(observation, now)
                .into_iter()
                .map(|it| it.text),
        );
    }
    (texts, detector.failing_since("b"))
}

#[test]
fn a_failure_is_dated_by_its_first_sign() {
    let of_b = [Unreachable, Active, Unreachable, Suspect, Down];
    let states = [(Active, None)]
        .into_iter()
        .chain(of_b.map(|b| (Active, Some(b))));
    let mut states = Vec::from_iter(states);
    let (texts, since) = member_events(&states);
    let expected = [
        "a has joined the ring",
        "b has joined the ring",
        "b is unreachable",
        "b is suspected to be down",
        "b is down",
    ];
    assert_eq!((texts, since), (expected.map(String::from).into(), Some(3)));
    states.extend([Active, Leaving, Left].map(|b| (Active, Some(b))));
    let (texts, since) = member_events(&states);
    let expected = [
        "b is up again",
        "b is shutting down",
        "b has left the cluster",
    ];
    assert_eq!(
        (&texts[5..], since),
        (&expected.map(String::from)[..], None)
    );
}

#[test]
fn a_starting_node_reports_nothing_about_the_members_that_it_finds() {
    for found in [Active, Unreachable, Down, Left] {
        let settled = if found == Unreachable { Active } else { found };
        let states = [
            (Joining, None),
            (Joining, Some(found)),
            (Active, Some(settled)),
        ];
        let expected = (vec!["a has joined the ring".to_owned()], None);
        assert_eq!(member_events(&states), expected, "{found:?}");
    }
}

#[test]
fn lasting_conditions_are_reported_once() {
    let mut detector = EventDetector::new("a");
    let mut observe = |now, rejected, clock_offset_millis| {
        let observation = Observation {
            are_slots_moving: now < 2000,
            slots_lost: 7,
            rejected,
            clock_offset_millis,
            certificate_expiry_millis: Some(3 * DAY),
            ..Observation::default()
        };
        Vec::from_iter(
            detector
                .observe(observation, now)
                .into_iter()
                .map(|it| it.text),
        )
    };
    let first = [
        "slots are moving to new owners",
        "a has declared 7 slots lost",
        "a is overloaded, and rejects requests",
        "a has a clock that is 300 ms behind those of its peers",
        "a has a certificate that expires within 3 days",
    ];
    assert_eq!(observe(0, 1, -300), first);
    assert_eq!(observe(1000, 2, -150), [""; 0]);
    assert_eq!(observe(2000, 3, -300), ["all slots are settled"]);
    assert_eq!(observe(3000, 3, 0), [""; 0]);
    assert_eq!(observe(100_000, 4, -300), first[2..4]);
    assert_eq!(
        observe(4 * DAY, 4, 0),
        ["a has a certificate that has expired"]
    );
}

/// The status of nodes n1, n2, ... with these statuses. An empty status stands for no answer, `full` for a full disk, `lost`
/// for lost slots that wait, and `waiting` for a node that needs all nodes without an answer.
fn cluster(statuses: &[&str], is_in_ring: bool) -> StatusResponse {
    let numbered = || (1..).zip(statuses);
    let silent = numbered().filter(|it| it.1.is_empty());
    let silent = Vec::from_iter(silent.map(|(number, _)| format!("n{number}")));
    let problem = |status| match status {
        "full" => Some(log_failed().to_proto()),
        "lost" => Some(Problem::AwaitsAcceptance { slots: 7 }.to_proto()),
        _ => None,
    };
    let nodes = numbered().map(|(number, status): (u32, _)| NodeStatus {
        member: Some(Member {
            name: format!("n{number}"),
            in_ring: is_in_ring,
            ..Member::default()
        }),
        report: (!status.is_empty()).then(|| NodeReport {
            status: (*status).to_owned(),
            reason: if *status == "ok" { "" } else { "why" }.to_owned(),
            problems: Vec::from_iter(problem(*status)),
            awaited_members: match *status {
                "waiting" => silent.clone(),
                _ => Vec::new(),
            },
            ..NodeReport::default()
        }),
        error: String::new(),
    });
    StatusResponse {
        asked: "n1".into(),
        replication_factor: 3,
        write_quorum: 2,
        nodes: nodes.collect(),
        ..StatusResponse::default()
    }
}

/// The severity and the sentence for a [`cluster`].
fn sentence(statuses: &[&str], is_in_ring: bool, situation: &Situation) -> String {
    let mut status = cluster(statuses, is_in_ring);
    status.next_steps = next_steps(&status);
    let it = summarize(&status, situation);
    format!("{}: {}; {}; {}", it.severity, it.state, it.risk, it.advice)
}

#[test]
fn the_summary_names_the_node_the_risk_and_the_next_step() {
    let calm = Situation::default();
    let without_quorum = Situation {
        unavailable_ratio: 0.401,
        ..Situation::default()
    };
    let moving = Situation {
        reasons_against_stopping: vec!["n2: 5 slots are not settled".into()],
        ..Situation::default()
    };
    let lost = Situation {
        has_lost_slots: true,
        ..Situation::default()
    };
    #[rustfmt::skip]
    let cases: [(&[&str], _, _, _); 12] = [
        (&["ok", "ok", "ok"], true, &calm, "ok: 3 of 3 nodes are up; ; any one may be stopped"),
        (&["ok"], true, &calm, "ok: 1 of 1 nodes is up; an acknowledged write may have only one copy; don't kill"),
        (&["ok", "ok"], true, &moving, "warning: 2 of 2 nodes are up, but n2: 5 slots are not settled; no data is lost; don't"),
        (&["ok", "draining"], true, &calm, "warning: 2 of 2 nodes are up, but n2 is draining (why); no data is lost; don't"),
        (&["joining", "ok"], true, &calm, "warning: n1 is starting (why); it is not ready for clients; wait"),
        (&["degraded", "", "degraded"], true, &calm, "warning: n2 is unreachable; no data is lost; check the network to n2; start n2 if stopped"),
        (&["ok", "", "waiting"], true, &calm, "critical: n2 is unreachable; some of the keys are unavailable"),
        (&["joining", ""], true, &calm, "warning: n1 is starting (why); it is not ready for clients; check the network"),
        (&["ok", "", ""], true, &without_quorum, "critical: n2 and n3 are unreachable; 41 % of the keys are unavailable"),
        (&["ok", "", "", "", ""], true, &without_quorum, "critical: n2, n3 and 2 more are unreachable"),
        (&["ok", "ok"], true, &lost, "warning: 2 of 2 nodes are up; some slots have lost their data in the last"),
        (&["ok", "lost"], true, &calm, "critical: 2 of 2 nodes are up, but n2 has 7 lost slots that wait for an operator; slots"),
    ];
    for (statuses, is_in_ring, situation, expected) in cases {
        let sentence = sentence(statuses, is_in_ring, situation);
        assert!(sentence.starts_with(expected), "{sentence}");
    }
}

fn log_failed() -> Problem {
    let cause = "disk full".to_owned();
    Problem::LogFailed { cause }
}

#[test]
fn a_problem_has_one_event_when_it_begins_and_one_when_it_ends() {
    let mut detector = EventDetector::new("a");
    let mut observe = |problems: &[Problem]| {
        let observation = Observation {
            problems: problems.iter().map(Problem::to_proto).collect(),
            ..Observation::default()
        };
        let events = detector.observe(observation, 0).into_iter();
        Vec::from_iter(events.map(|it| format!("{}: {}", it.kind, it.text)))
    };
    let stalled = |seconds| Problem::DiskStalled { seconds };
    let begun = "disk_stalled: a has waited 3 s for its disk";
    assert_eq!(observe(&[stalled(3)]), [begun]);
    assert_eq!(observe(&[stalled(4)]), [""; 0]);
    let changed = [
        "log_failed: a cannot write its log (disk full)",
        "resolved: a no longer reports \"disk stalled\"",
    ];
    assert_eq!(observe(&[log_failed()]), changed);
}

#[test]
fn the_summary_names_a_problem_before_its_effects_on_other_nodes() {
    let calm = Situation::default();
    #[rustfmt::skip]
    let cases: [(&[&str], _); 3] = [
        (&["degraded", "full", "ok"], "warning: 3 of 3 nodes are up, but n2 cannot write its log (disk full); a node without"),
        (&["full"; 3], "critical: 3 of 3 nodes are up, but n1 cannot write its log (disk full), like n2 and n3; a node"),
        (&["degraded", "full", ""], "warning: n2 cannot write its log (disk full), and n3 is unreachable; no data"),
    ];
    for (statuses, expected) in cases {
        let sentence = sentence(statuses, true, &calm);
        assert!(sentence.starts_with(expected), "{sentence}");
    }
}

/// The actions of the next steps with their targets. `!` marks a step that loses data.
fn actions(status: &StatusResponse) -> String {
    let steps = next_steps(status).into_iter().map(|it| {
        assert_eq!(it.loses_data, it.text.contains("delete"), "{it:?}");
        let mark = if it.loses_data { "!" } else { "" };
        format!("{mark}{}({})", it.action, it.targets.join(" "))
    });
    Vec::from_iter(steps).join(" ")
}

#[test]
fn steps_that_lose_data_come_last_and_say_so() {
    #[rustfmt::skip]
    let cases: [(&[&str], _, _); 6] = [
        (&["ok", "ok"], true, ""),
        (&["ok", "", "ok"], true, "check_network(n2) start(n2)"),
        (&["ok", "", "ok"], false, "check_network(n2) start(n2) forget(n2)"),
        (&["waiting", "", ""], true, "check_network(n2 n3) !start(n2 n3) !forget(n2 n3)"),
        (&["lost", "lost", "full"], true, "awaits_acceptance(n1 n2) log_failed(n3) !accept_losses()"),
        (&["ok", "waiting", "full", ""], false, "check_network(n4) log_failed(n3) !start(n4) !forget(n4)"),
    ];
    for (statuses, is_in_ring, expected) in cases {
        assert_eq!(actions(&cluster(statuses, is_in_ring)), expected);
    }
}

#[test]
fn a_node_without_a_quorum_says_that_it_may_be_cut_off() {
    for statuses in [
        &["waiting", "", ""][..],
        &["ok", "", ""],
        &["waiting", "ok", "ok", "", ""],
    ] {
        let first = &next_steps(&cluster(statuses, true))[0].text;
        assert!(
            first.ends_with("n1 may be the one that is cut off"),
            "{first}"
        );
    }
}

#[test]
fn nodes_with_data_directories_start_without_a_loss() {
    let mut status = cluster(&["waiting", ""], true);
    status.nodes[0].report.as_mut().unwrap().has_data_directory = true;
    assert_eq!(actions(&status), "check_network(n2) start(n2) !forget(n2)");
}

#[test]
fn a_member_that_answers_is_never_to_be_forgotten() {
    let mut status = cluster(&["ok", "ok"], true);
    status.nodes[1].report.as_mut().unwrap().awaited_members = vec!["n1".into()];
    assert_eq!(actions(&status), "");
}

#[test]
fn zones_of_different_sizes_are_a_note_if_nodes_own_different_slots() {
    let notes_of = |zones: &str| {
        let mut status = cluster(&vec!["ok"; zones.len()], true);
        for (node, zone) in status.nodes.iter_mut().zip(zones.chars()) {
            node.member.as_mut().unwrap().zone = zone.to_string().replace('-', "");
        }
        notes(&status).concat()
    };
    for even in ["abcabc", "-----", "aaaa", "aab", "abcd"] {
        assert_eq!(notes_of(even), "", "{even}");
    }
    assert!(notes_of("ababc").starts_with("uneven zones: b has 2 nodes, and c has 1,"));
    assert!(notes_of("aaa-").contains("the zone of n4 (not set) has 1,"));
}

#[test]
fn nodes_that_admit_anonymous_clients_are_a_note() {
    let mut status = cluster(&["ok", "ok"], true);
    status.nodes[1].report.as_mut().unwrap().admits_anonymous = true;
    assert!(notes(&status)[0].contains("all keys at n2;"));
}
