//! Verdicts on short histories.

use shard_cache_checker::history::{NoResponse, Outcome, Request, Response, TimeToLive, Version};

use super::*;
use crate::{
    history::{header, tests::operation, value_id},
    recorder::Recorder,
};

/// Judges a run on two nodes.
///
/// `steps` lists operations on one key and states of a fault, ten microseconds apart. In a step, `a@1` is the value `a`
/// with version 1, and `-` is no value, so `get -` is a miss. A write without a version has an unknown outcome. Steps
/// that end with `at 1` use node 1, and all others use node 0.
fn judge_steps(steps: &str, (acked_min, during_min): (usize, f64)) -> Verdict {
    let nodes = vec!["n".to_owned(), "m".to_owned()];
    let recorder = Recorder::begin(header("r", nodes), None).unwrap();
    for (number, step) in steps.split("; ").enumerate() {
        let begun_us = 10 * number as u64;
        let words: Vec<&str> = step.split(' ').collect();
        let word = words.get(1).copied().unwrap_or_default();
        let (value, version) = word.split_once('@').unwrap_or((word, ""));
        let version = version.parse().ok().map(|it| Version::new(it, 0, 1));
        let life = TimeToLive::Never;
        let value = value_id(value);
        let request = match words[0] {
            "set" => Request::Set { value, life },
            "delete" => Request::Delete,
            "get" => Request::Get,
            "evict" => {
                recorder.evicted("n", 1, 3);
                continue;
            }
            "leave" => {
                recorder.event(Event::Leave { node: 1 });
                continue;
            }
            state => {
                let state = serde_json::from_value(state.into()).unwrap();
                recorder.mark_at("kill", state, begun_us);
                continue;
            }
        };
        let (replaced, expires_in_ns) = (None, None);
        let outcome = match (request, version) {
            (Request::Get, None) => Response::Miss { version }.into(),
            (Request::Get, Some(version)) => Outcome::from(Response::Hit {
                value,
                version,
                expires_in_ns,
            }),
            (_, Some(version)) => Response::Written { version, replaced }.into(),
            (_, None) => Outcome::Unknown(NoResponse::default()),
        };
        let purpose = if request.is_write() {
            Purpose::Load
        } else {
            Purpose::Audit
        };
        recorder.operation(Operation {
            node: u32::from(words.ends_with(&["at", "1"])),
            purpose: Some(purpose),
            ..operation(request, outcome, (begun_us, begun_us + 5))
        });
    }
    judge(&recorder.finish().unwrap(), acked_min, during_min)
}

const NO_FLOORS: (usize, f64) = (0, 0.0);

#[test]
fn each_kind_of_illegal_read_has_its_name() {
    for (kind, steps) in [
        ("lost", "set a@1; get -"),
        ("resurrected", "set a@1; delete -@2; get a@1"),
        ("stale", "set a@1; set b@2; get a@1"),
        ("invented", "get a@1"),
        ("went_back", "set a; get a@1; get -"),
        ("went_back", "set a@1; set b; get b@2; get a@1"),
    ] {
        let verdict = judge_steps(steps, NO_FLOORS);
        let kinds: Vec<&str> = verdict.violations.iter().map(|it| it.kind).collect();
        assert_eq!(kinds, [kind], "{steps}: {verdict:?}");
        assert!(verdict.is_violated());
    }
}

#[test]
fn a_violation_that_is_not_about_a_read_is_described() {
    let broken = judge_steps("set a@2; set b@1", NO_FLOORS).broken;
    assert!(
        broken[0].starts_with("write_order: 1c2f-0-1: "),
        "{broken:?}"
    );
    let verdict = judge_steps("unsettled", NO_FLOORS);
    assert_eq!((verdict.unsettled.len(), verdict.broken.len()), (1, 0));
    assert!(verdict.is_violated());
}

#[test]
fn the_final_reads_are_counted_by_node_and_illegal_ones_by_key() {
    let verdict = judge_steps("set a@1; get a@1; get - at 1", NO_FLOORS);
    let counts = |it: &ReadBack| [it.present, it.absent, it.illegal, it.unread];
    let nodes: Vec<_> = verdict.read_back.iter().map(counts).collect();
    assert_eq!(nodes, [[1, 0, 0, 0], [0, 0, 1, 0]]);
    let verdict = judge_steps("set a@1; get -; get - at 1", NO_FLOORS);
    assert_eq!((verdict.violations.len(), verdict.count("lost")), (2, 1));
}

#[test]
fn an_incomplete_run_is_inconclusive() {
    let reasons = |steps, floors| {
        let verdict = judge_steps(steps, floors);
        assert!(!verdict.is_violated(), "{steps}: {verdict:?}");
        verdict.vacuous.len()
    };
    let half = "on; set a@1; off; set b@2; get b@2; get b@2 at 1";
    assert_eq!(reasons(half, (2, 0.5)), 0);
    assert_eq!(reasons(half, (3, 0.6)), 2);
    // The run is inconclusive without a final read at node 1, unless this node has left.
    assert_eq!(reasons("set a@1; get a@1", NO_FLOORS), 1);
    assert_eq!(reasons("set a@1; get a@1; leave", NO_FLOORS), 0);
    let evicted = "failed; evict; set a@1; get -; get - at 1";
    assert_eq!(reasons(evicted, NO_FLOORS), 2);
}
