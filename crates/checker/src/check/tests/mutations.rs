//! Each *mutation* makes a random reply or an owner's final record in a legal history wrong, and the checker must
//! report the matching invariant.
//!
//! A mutation skips histories that have no suitable operation.
//!
//! Some invariants have no mutation here. `pairwise` tests those about lost and outdated values. Short histories in the
//! other test files test those about a single reply, resource usage or membership.

use super::{
    legal::PLAN,
    story::restamping,
    twin::{TestRng, legal_history},
};
use crate::{
    check::check,
    history::{
        History,
        Invariant::{self, *},
        Operation, Outcome, Request, Response, StoredRecord, TimeToLive, ValueId, Version,
    },
};

const SEEDS: u64 = 100;

type Mutation = fn(&mut History, &mut TestRng) -> Option<()>;

/// Name, invariant, mutation, and minimum number of histories to which the mutation must be applicable.
type Row<'a> = (&'a str, Invariant, Mutation, u64);

/// Applies a mutation to histories. Returns how many it has changed, and how many of those violate the invariant.
fn flagged(histories: &[History], invariant: Invariant, mutate: Mutation) -> (u64, u64) {
    let (mut planted, mut flagged) = (0, 0);
    for (seed, history) in (0..).zip(histories) {
        let mut history = history.clone();
        if mutate(&mut history, &mut TestRng::new(seed)).is_some() {
            planted += 1;
            let verdict = check(&history, &restamping());
            flagged += u64::from(verdict.count(invariant) > 0);
        }
    }
    (planted, flagged)
}

/// Position of a random operation for which `fits` returns true.
fn pick(history: &History, dice: &mut TestRng, fits: impl Fn(&Operation) -> bool) -> Option<usize> {
    let positions: Vec<usize> = (0..history.operations.len())
        .filter(|position| fits(&history.operations[*position]))
        .collect();
    let count = u64::try_from(positions.len()).ok()?;
    let chosen = (count > 0).then(|| dice.below(count))?;
    positions.get(usize::try_from(chosen).ok()?).copied()
}

fn answer(operation: &mut Operation) -> Option<&mut Response> {
    match &mut operation.outcome {
        Outcome::Ok(answered) => Some(&mut answered.answer),
        Outcome::Failed(_) | Outcome::Unknown(_) => None,
    }
}

fn hit(operation: &Operation) -> Option<(ValueId, Version)> {
    match operation.answered()?.answer {
        Response::Hit { value, version, .. } => Some((value, version)),
        Response::Written { .. } | Response::Miss { .. } | Response::Updated { .. } => None,
    }
}

fn is_covered_read(operation: &Operation) -> bool {
    operation.is_covered() && operation.request == Request::Get
}

fn is_covered_set(operation: &Operation) -> bool {
    operation.is_covered() && operation.request.value().is_some()
}

fn serve(operation: &mut Operation, value: ValueId, version: Version) -> Option<()> {
    *answer(operation)? = Response::Hit {
        value,
        version,
        expires_in_ns: None,
    };
    Some(())
}

/// A read after an acknowledged delete returns the deleted value.
fn resurrect(history: &mut History, dice: &mut TestRng) -> Option<()> {
    let older = |history: &History, read: &Operation| {
        let before = |o: &&Operation| {
            o.key == read.key && o.completed_ns < read.invoked_ns && o.is_covered()
        };
        let deletes = history.operations.iter().filter(before);
        let delete = deletes
            .filter(|o| o.request == Request::Delete)
            .filter_map(Operation::written_version)
            .max()?;
        let sets = history.operations.iter().filter(before);
        sets.filter_map(|o| Some((o.written_version()?, o.request.value()?)))
            .filter(|(version, _)| *version < delete)
            .max()
    };
    let position = pick(history, dice, |read| {
        is_covered_read(read) && older(history, read).is_some()
    })?;
    let (version, value) = older(history, &history.operations[position])?;
    serve(&mut history.operations[position], value, version)
}

/// Swaps the versions of two sets of a key, of which the first completed before the second started. Reads of their
/// values get the swapped versions too.
fn swap_versions(history: &mut History, dice: &mut TestRng) -> Option<()> {
    let position = pick(history, dice, is_covered_set)?;
    let first = history.operations[position].clone();
    let position = pick(history, dice, |later| {
        is_covered_set(later)
            && later.key == first.key
            && later.invoked_ns > first.completed_ns
            && later.written_version() > first.written_version()
    })?;
    let second = history.operations[position].clone();
    let (low, high) = (first.written_version()?, second.written_version()?);
    for operation in &mut history.operations {
        let Some(Response::Written { version, .. } | Response::Hit { version, .. }) =
            answer(operation)
        else {
            continue;
        };
        if *version == low {
            *version = high;
        } else if *version == high {
            *version = low;
        }
    }
    Some(())
}

/// A read returns a value long after its expiry.
fn serve_expired(history: &mut History, dice: &mut TestRng) -> Option<()> {
    let life_ns = |set: &Operation| match set.request {
        Request::Set {
            life: TimeToLive::AfterNs(life_ns),
            ..
        } => Some(life_ns),
        Request::Set { .. } | Request::Get | Request::Delete | Request::Update { .. } => None,
    };
    let position = pick(history, dice, |set| {
        set.written_version().is_some() && life_ns(set).is_some()
    })?;
    let set = history.operations[position].clone();
    let expired_ns = set.completed_ns + life_ns(&set)? + 700_000_000;
    let position = pick(history, dice, |read| {
        read.request == Request::Get
            && read.answered().is_some()
            && read.key == set.key
            && read.invoked_ns > expired_ns
    })?;
    let (value, version) = (set.request.value()?, set.written_version()?);
    serve(&mut history.operations[position], value, version)
}

/// A read returns the value of a set that failed.
fn apply_failed(history: &mut History, dice: &mut TestRng) -> Option<()> {
    let position = pick(history, dice, |set| {
        set.surely_had_no_effect() && set.request.value().is_some()
    })?;
    let set = history.operations[position].clone();
    let position = pick(history, dice, |read| {
        hit(read).is_some() && read.key == set.key && read.invoked_ns > set.completed_ns
    })?;
    let (_, version) = hit(&history.operations[position])?;
    let version = Version::new(version.millis, version.counter + 1, 0);
    serve(
        &mut history.operations[position],
        set.request.value()?,
        version,
    )
}

/// One owner holds an older value at the end.
fn diverge(history: &mut History, dice: &mut TestRng) -> Option<()> {
    let count = u64::try_from(history.copies.len()).ok()?;
    let position = usize::try_from(dice.below(count)).ok()?;
    let key = history.copies[position].key.clone();
    let held = history.copies[position].held.version()?;
    let mut older = history.operations.iter().filter(|o| o.key == key);
    let (value, version) = older.find_map(|o| {
        let version = o.written_version().filter(|version| *version < held)?;
        Some((o.request.value()?, version))
    })?;
    history.copies[position].held = StoredRecord::Value { value, version };
    Some(())
}

#[test]
fn each_mutation_is_flagged_by_the_invariant_that_names_it() {
    let histories = (0..SEEDS).map(|seed| legal_history(seed, PLAN));
    let histories: Vec<History> = histories.collect();
    let all = SEEDS * 9 / 10;
    let cases: [Row<'_>; 5] = [
        ("resurrect", NoResurrection, resurrect, all),
        ("swap", WriteOrder, swap_versions, all),
        ("expired", Expiry, serve_expired, 50),
        ("failed", FailedMeansFailed, apply_failed, 50),
        ("diverge", Convergence, diverge, 50),
    ];
    let mut missed = Vec::new();
    for (name, invariant, mutation, planted_min) in cases {
        let (planted, flagged) = flagged(&histories, invariant, mutation);
        println!("{name}: {invariant} flagged in {flagged} of {planted}");
        if planted < planted_min || flagged < planted {
            missed.push((name, planted, flagged));
        }
    }
    assert_eq!(missed, []);
}
