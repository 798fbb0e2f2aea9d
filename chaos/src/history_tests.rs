//! Tests that histories have the documented format and can be read back.

use shard_cache_checker::history::{
    Consistency, Degrade, NoResponse, Request, Response, TimeToLive, Version, read,
};

use super::*;
use crate::recorder::Recorder;

/// An operation of the background writers (`Purpose::Load`) that is sent to node 0 and is not a retry.
pub(crate) fn operation(
    request: Request,
    outcome: Outcome,
    (begun_us, ended_us): (u64, u64),
) -> Operation {
    Operation {
        id: 0,
        client: 0,
        node: 0,
        key: "1c2f-0-1".to_owned(),
        request,
        consistency: Consistency::Quorum,
        degrade: Degrade::Refuse,
        invoked_ns: begun_us * 1_000,
        completed_ns: ended_us * 1_000,
        outcome,
        purpose: Some(Purpose::Load),
        attempt: Some(1),
    }
}

pub(crate) fn written(version: Version) -> Outcome {
    let replaced = None;
    Response::Written { version, replaced }.into()
}

pub(crate) fn missed() -> Outcome {
    Response::Miss { version: None }.into()
}

pub(crate) fn failed() -> Outcome {
    Outcome::Failed(NoResponse::default())
}

#[test]
fn a_run_writes_the_documented_example() {
    let file = std::env::temp_dir().join(format!("shard-cache-chaos-{}", std::process::id()));
    let nodes = ["127.0.0.1:8080", "127.0.0.1:8082"].map(str::to_owned);
    let recorder = Recorder::begin(header("1c2f", nodes.into()), Some(&file)).unwrap();
    let set = Request::Set {
        value: value_id("v"),
        life: TimeToLive::AfterNs(5_000_000_000),
    };
    let version = Version::new(1_795_368_091_097, 0, 4_833_188_332_898_973_120);
    recorder.operation(operation(set, written(version), (5, 930)));
    recorder.mark_at("kill", FaultState::Begun, 1_000);
    recorder.mark_at("kill", FaultState::On, 2_000);
    let evictions = Event::Evictions {
        node: 1,
        boot_id: 7,
        total: 0,
    };
    recorder.event_at(evictions, 3_000);
    recorder.note(&Note::View(View {
        at_us: 3_500,
        node: 0,
        alive: Some(1),
        ring: "9c1e".to_owned(),
        status: "ok".to_owned(),
    }));
    let reason = "broken".to_owned();
    let unknown = Outcome::Unknown(NoResponse { reason });
    recorder.operation(Operation {
        node: 1,
        purpose: Some(Purpose::Audit),
        ..operation(Request::Get, unknown, (4_000, 4_500))
    });
    let history = recorder.finish().unwrap();
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::remove_file(file).unwrap();
    let example = include_str!("../../crates/checker/src/history/examples/chaos.jsonl");
    assert_eq!(text, example);
    let recorded = read(text.as_bytes()).unwrap();
    assert_eq!(History::new(recorded).unwrap(), history);
}

#[test]
fn each_state_of_a_fault_is_read_as_it_was_marked() {
    use FaultState::{Begun, Failed, Off, On, Settled, Skipped, Unsettled};
    let states = [Begun, On, Off, Settled, Unsettled, Skipped, Failed];
    let recorder = Recorder::begin(header("r", Vec::new()), None).unwrap();
    for (at_us, state) in (1..).zip(states) {
        recorder.mark_at("kill", state, at_us);
    }
    let mark = |(at_us, state)| FaultMark {
        fault: "kill".to_owned(),
        state,
        at_us,
    };
    let expected: Vec<FaultMark> = (1..).zip(states).map(mark).collect();
    assert_eq!(recorder.finish().unwrap().marks, expected);
}
