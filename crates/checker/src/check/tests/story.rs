//! A short text notation for histories. Each text describes the key `k` on three nodes. Semicolons separate its steps,
//! and each operation or event starts with its time in milliseconds. The value of a key with atomic updates is a list
//! of ids, one character each: `on=ab` means that the operation found the ids `a` and `b`. `qualify` has all options of
//! an operation, such as `lives=100` for a time to live of 100 ms.
//!
//! ```text
//! 10 set a@1          acknowledged with version 1, at QUORUM; takes 5 ms unless an end time is given
//! 20-90 set b one     unknown outcome, at ONE
//! 30 get a@1          returned `a`; `get -` is a miss, and `get -@2` a miss with version 2
//! 40 delete failed
//! 45 append b@2 on=a  an update that found [a]; also `put`, `remove` and `add`. `length=1` if it only returned
//!                     the number of ids, `if=absent` or `if=1` (a version) for its condition, `unmet` if not applied,
//!                     `watched=40` if the key must not have changed since that time, `unversioned` if the reply omits
//!                     the version
//! 50 crash node=0     an event of the history format, with its fields
//! 60 copy 1 a@1       node 1 holds this at the end; `-` is nothing, `-@2` a tombstone or ghost
//! bound=100           clocks are off by up to 100 ms; see `describe`
//! ```

use serde_json::{Value, json};

use crate::{
    check::{Verdict, check},
    history::{
        Change, Condition, Consistency, Degrade, Event, Header, History, Invariant, Mark,
        NoResponse, Operation, Outcome, OwnerCopy, Promises, Request, Response, StoredRecord,
        TimeToLive, ValueId, Version,
    },
};

pub(super) const MILLI: u64 = 1_000_000;

/// The promises of a cluster that repeats plain writes with higher versions, as the `twin` does.
pub(super) fn restamping() -> Promises {
    Promises {
        writes_apply_once: false,
        ..Promises::full()
    }
}

/// Asserts that the history has no violation.
#[track_caller]
pub(super) fn kept(story: impl AsRef<str>) {
    kept_by(&Promises::full(), story);
}

#[track_caller]
pub(super) fn kept_by(promises: &Promises, story: impl AsRef<str>) {
    let story = story.as_ref();
    assert_eq!(judged_by(promises, story).violations, [], "{story}");
}

/// Asserts that the history violates this invariant once, and no other one.
#[track_caller]
pub(super) fn breaks(invariant: Invariant, story: impl AsRef<str>) -> Verdict {
    breaks_by(&Promises::full(), invariant, story)
}

#[track_caller]
pub(super) fn breaks_by(
    promises: &Promises,
    invariant: Invariant,
    story: impl AsRef<str>,
) -> Verdict {
    let story = story.as_ref();
    let verdict = judged_by(promises, story);
    let found: Vec<Invariant> = verdict.violations.iter().map(|v| v.invariant).collect();
    assert_eq!(found, [invariant], "{story}: {:#?}", verdict.violations);
    verdict
}

pub(super) fn judged_by(promises: &Promises, story: &str) -> Verdict {
    check(&history(story), promises)
}

fn history(story: &str) -> History {
    let mut history = History::default();
    for step in story.split(';') {
        let mut words = step.split_whitespace();
        let Some(first) = words.next() else { continue };
        if let Some((name, value)) = first.split_once('=') {
            describe(&mut history.header, name, number(value));
            continue;
        }
        let (from, to) = match first.split_once('-') {
            Some((from, to)) => (number(from), number(to)),
            None => (number(first), number(first) + 5),
        };
        let (at_ns, what) = (from * MILLI, words.next().expect(step));
        match what {
            "set" | "get" | "delete" | "append" | "put" | "remove" | "add" => {
                let mut operation = operation(what, &mut words);
                operation.id = history.operations.len() as u64 + 1;
                (operation.invoked_ns, operation.completed_ns) = (at_ns, to * MILLI);
                history.operations.push(operation);
            }
            "copy" => history.copies.push(OwnerCopy {
                at_ns,
                node: number(words.next().expect(step)) as u32,
                key: "k".to_owned(),
                held: match content(words.next().expect(step)) {
                    (Some(value), Some(version)) => StoredRecord::Value { value, version },
                    (None, Some(version)) => StoredRecord::Removed { version },
                    (_, None) => StoredRecord::Nothing,
                },
            }),
            _ => {
                let event = event(what, words);
                history.marks.push(Mark { at_ns, event });
            }
        }
    }
    history
}

#[track_caller]
fn number(word: &str) -> u64 {
    word.parse().expect(word)
}

/// A value, and its version after `@`.
fn content(word: &str) -> (Option<ValueId>, Option<Version>) {
    let (value, version) = word.split_once('@').unwrap_or((word, ""));
    let letter = value.chars().find(|letter| *letter != '-');
    (
        letter.map(|letter| ValueId(u64::from(letter))),
        version.parse().ok().map(|it| Version::new(it, 0, 1)),
    )
}

/// Sets a field of the header.
fn describe(header: &mut Header, name: &str, value: u64) {
    match name {
        "uncertainty" => header.clocks.uncertainty_ns = value * MILLI,
        "bound" => header.clocks.bound_ns = value * MILLI,
        "epoch" => header.clocks.epoch_millis = Some(value),
        "stamps_within" => header.clocks.stamps_within_ns = Some(value * MILLI),
        "tombstones_live" => header.tombstone_life_ns = Some(value * MILLI),
        "evictions_recorded" => header.evictions_recorded = value > 0,
        "nodes" => header.cluster.nodes = (0..value).map(|node| node.to_string()).collect(),
        _ => panic!("{name}"),
    }
}

fn operation<'a>(what: &str, words: &mut impl Iterator<Item = &'a str>) -> Operation {
    let mut words = words.peekable();
    let is_content = |word: &&str| word.len() == 1 || word.contains('@');
    let (value, version) = words.next_if(is_content).map_or((None, None), content);
    let written = version.map(|version| Response::Written {
        version,
        replaced: None,
    });
    let (request, answer) = match (what, value, version) {
        ("set", Some(value), _) => {
            let life = TimeToLive::Never;
            (Request::Set { value, life }, written)
        }
        ("delete", None, _) => (Request::Delete, written),
        ("get", Some(value), Some(version)) => {
            let expires_in_ns = None;
            let hit = Response::Hit {
                value,
                version,
                expires_in_ns,
            };
            (Request::Get, Some(hit))
        }
        ("get", None, version) => (Request::Get, Some(Response::Miss { version })),
        _ => {
            let change = match (what, value) {
                ("append", Some(value)) => Change::Append(value),
                ("put", Some(value)) => Change::Set(value),
                ("add", Some(value)) => Change::Add(value),
                ("remove", None) => Change::Delete,
                _ => panic!("{what}"),
            };
            let condition = None;
            let applied = version.map(|version| Response::Updated {
                is_applied: true,
                length: 0,
                version: Some(version),
            });
            (Request::Update { condition, change }, applied)
        }
    };
    let mut operation = Operation {
        id: 0,
        client: 0,
        node: 0,
        key: "k".to_owned(),
        request,
        consistency: Consistency::Quorum,
        degrade: Degrade::Refuse,
        invoked_ns: 0,
        completed_ns: 0,
        outcome: answer.map_or(Outcome::Unknown(NoResponse::default()), Outcome::from),
        purpose: None,
        attempt: None,
    };
    words.for_each(|word| qualify(&mut operation, word));
    operation
}

fn qualify(operation: &mut Operation, word: &str) {
    let (name, value) = word.split_once('=').unwrap_or((word, ""));
    match (name, &mut operation.outcome, &mut operation.request) {
        ("one", ..) => operation.consistency = Consistency::One,
        ("degradable", ..) => operation.degrade = Degrade::Accept,
        ("all", ..) => operation.consistency = Consistency::All,
        ("failed", outcome, _) => *outcome = Outcome::Failed(NoResponse::default()),
        ("node", ..) => operation.node = number(value) as u32,
        ("key", ..) => value.clone_into(&mut operation.key),
        ("lives", _, Request::Set { life, .. }) => {
            *life = value.parse().map_or(TimeToLive::Unrecorded, |life: u64| {
                TimeToLive::AfterNs(life * MILLI)
            });
        }
        ("if", _, Request::Update { condition, .. }) => {
            let version = value.parse().map(|it| Version::new(it, 0, 1));
            *condition = Some(version.map_or(Condition::Absent, Condition::Version));
        }
        ("watched", _, Request::Update { condition, .. }) => {
            *condition = Some(Condition::UnchangedSinceNs(number(value) * MILLI));
        }
        ("unversioned", Outcome::Ok(answered), _) => {
            if let Response::Updated { version, .. } = &mut answered.answer {
                *version = None;
            }
        }
        ("on", Outcome::Ok(answered), _) => {
            let ids = value.chars().map(|letter| ValueId(u64::from(letter)));
            answered.ids = ids.collect();
            if let Response::Updated { length, .. } = &mut answered.answer {
                *length = answered.ids.len() as u32;
            }
        }
        ("length", Outcome::Ok(answered), _) => {
            if let Response::Updated { length, .. } = &mut answered.answer {
                *length = number(value) as u32;
            }
        }
        ("unmet", Outcome::Ok(answered), _) => {
            if let Response::Updated { is_applied, .. } = &mut answered.answer {
                *is_applied = false;
            }
        }
        // The request accepts degraded service, but the reply is not degraded.
        ("accepting", ..) => operation.degrade = Degrade::Accept,
        ("degraded", Outcome::Ok(answered), _) => answered.degraded = true,
        // Number of owners that took part, and of all owners.
        ("by", Outcome::Ok(answered), _) => {
            let (took_part, owners) = value.split_once('/').unwrap_or((value, ""));
            answered.took_part = took_part.parse().ok();
            answered.owners = owners.parse().ok();
        }
        // Remaining time to live in the reply.
        ("left", Outcome::Ok(answered), _) => {
            if let Response::Hit { expires_in_ns, .. } = &mut answered.answer {
                *expires_in_ns = Some(number(value) * MILLI);
            }
        }
        _ => panic!("{word}"),
    }
}

fn event<'a>(name: &str, words: impl Iterator<Item = &'a str>) -> Event {
    let fields: serde_json::Map<String, Value> = words
        .map(|word| {
            let (field, value) = word.split_once('=').expect(word);
            let value = serde_json::from_str(value).unwrap_or_else(|_| json!(value));
            (field.to_owned(), value)
        })
        .collect();
    let event = if fields.is_empty() {
        json!(name)
    } else {
        json!({ name: fields })
    };
    serde_json::from_value(event).expect(name)
}
