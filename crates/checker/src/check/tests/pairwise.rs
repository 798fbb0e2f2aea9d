//! A reference checker that tests the invariants of reads and writes by comparing all pairs of operations.
//!
//! It takes quadratic time, but follows the wording of the guarantees in `docs/consistency.md` directly. The real
//! checker must agree with it on every operation of small random histories.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::twin::TestRng;
use crate::{
    check::check,
    history::{
        Consistency, Degrade, History, Invariant, NoResponse, Operation, Outcome, Promises,
        Request, Response, TimeToLive, ValueId, Version,
    },
};

/// The random numbers from which a test builds one operation. `kind` selects set, delete or get, `level` the
/// consistency level, and `fate` the outcome.
#[derive(Clone, Debug)]
pub(super) struct OperationDraft {
    pub(super) kind: u8,
    pub(super) level: u8,
    pub(super) fate: u8,
    pub(super) invoked: u64,
    pub(super) takes: u64,
    /// Index of the set that a read returns.
    pub(super) seen: usize,
    /// The milliseconds of the version. The version's counter is the index of the operation.
    pub(super) version: u64,
}

pub(super) fn drafts(count: std::ops::Range<usize>) -> impl Strategy<Value = Vec<OperationDraft>> {
    let draft = (
        0u8..10,
        0u8..8,
        0u8..12,
        0u64..30,
        1u64..12,
        0usize..8,
        0u64..8,
    );
    let draft =
        draft.prop_map(
            |(kind, level, fate, invoked, takes, seen, version)| OperationDraft {
                kind,
                level,
                fate,
                invoked,
                takes,
                seen,
                version,
            },
        );
    prop::collection::vec(draft, count)
}

/// Drafts from a random generator with a fixed seed, to count how often each case occurs.
pub(super) fn rolled(dice: &mut TestRng, count: u64) -> Vec<OperationDraft> {
    let draft = |dice: &mut TestRng| OperationDraft {
        kind: dice.below(10) as u8,
        level: dice.below(8) as u8,
        fate: dice.below(12) as u8,
        invoked: dice.below(30),
        takes: 1 + dice.below(11),
        seen: dice.below(8) as usize,
        version: dice.below(8),
    };
    (0..count).map(|_| draft(dice)).collect()
}

impl OperationDraft {
    /// Operation number `index` on the only key, at QUORUM.
    pub(super) fn operation(&self, index: usize, request: Request, answer: Response) -> Operation {
        Operation {
            id: index as u64,
            client: 0,
            node: 0,
            key: "k".to_owned(),
            request,
            consistency: Consistency::Quorum,
            degrade: Degrade::Accept,
            invoked_ns: self.invoked,
            completed_ns: self.invoked + self.takes,
            outcome: answer.into(),
            purpose: None,
            attempt: None,
        }
    }
}

pub(super) fn version(step: u64, index: usize) -> Version {
    Version::new(step, index as u32, 1)
}

/// A history of one key. Acknowledged versions are unique, and reads return arbitrary values.
fn history(drafts: &[OperationDraft]) -> History {
    let is_set = |draft: &OperationDraft| draft.kind < 3;
    let sets: Vec<usize> = (0..drafts.len()).filter(|i| is_set(&drafts[*i])).collect();
    let operation = |(index, draft): (usize, &OperationDraft)| {
        let own = version(draft.version, index);
        let written = Response::Written {
            version: own,
            replaced: None,
        };
        let seen = sets.get(draft.seen % sets.len().max(1)).copied();
        let (value, life) = (ValueId(index as u64), TimeToLive::Never);
        let (request, answer) = match draft.kind {
            0..3 => (Request::Set { value, life }, written),
            3 => (Request::Delete, written),
            kind => {
                let hit = seen.filter(|_| kind < 8).map(|set| Response::Hit {
                    value: ValueId(set as u64),
                    // Usually the acknowledged version of the set.
                    version: version(drafts[set].version + u64::from(draft.fate == 9), set),
                    expires_in_ns: None,
                });
                let miss = Response::Miss {
                    version: (draft.version > 2).then_some(own),
                };
                (Request::Get, hit.unwrap_or(miss))
            }
        };
        let mut operation = draft.operation(index, request, answer);
        match (draft.fate, &mut operation.outcome) {
            (10, outcome) => *outcome = Outcome::Failed(NoResponse::default()),
            (11, outcome) => *outcome = Outcome::Unknown(NoResponse::default()),
            (fate, Outcome::Ok(answered)) => answered.degraded = fate == 8,
            _ => {}
        }
        operation.consistency = match draft.level {
            0 => Consistency::One,
            1 => Consistency::All,
            _ => Consistency::Quorum,
        };
        operation
    };
    History {
        operations: drafts.iter().enumerate().map(operation).collect(),
        ..History::default()
    }
}

/// Every violation as (invariant, id of the operation whose reply contradicts an earlier operation).
type Violations = BTreeSet<(Invariant, u64)>;

fn is_credible(all: &[Operation], read: &Operation, value: ValueId, seen: Version) -> bool {
    all.iter().any(|set| {
        set.request.value() == Some(value)
            && !set.surely_had_no_effect()
            && set.invoked_ns <= read.completed_ns
            && set.written_version().is_none_or(|own| own >= seen)
    })
}

/// The version that a covered operation wrote or returned, and its value. The value is `None` for a delete or a miss.
fn vouches(all: &[Operation], o: &Operation) -> Option<(Version, Option<ValueId>)> {
    if !o.is_covered() {
        return None;
    }
    match o.answered()?.answer {
        Response::Written { version, .. } => Some((version, o.request.value())),
        Response::Hit { value, version, .. } => {
            is_credible(all, o, value, version).then_some((version, Some(value)))
        }
        Response::Miss { version } | Response::Updated { version, .. } => Some((version?, None)),
    }
}

fn pairwise(all: &[Operation]) -> Violations {
    let mut found = Violations::new();
    for later in all.iter().filter(|o| o.is_covered()) {
        let known: Vec<_> = all
            .iter()
            .filter(|earlier| earlier.completed_ns < later.invoked_ns)
            .filter_map(|earlier| Some((earlier, vouches(all, earlier)?)))
            .collect();
        let Some(answered) = later.answered() else {
            continue;
        };
        match answered.answer {
            Response::Written { version, .. } => {
                if known.iter().any(|(_, (other, _))| *other >= version) {
                    found.insert((Invariant::WriteOrder, later.id));
                }
            }
            Response::Hit { value, version, .. } if is_credible(all, later, value, version) => {
                let mut newer = known.iter().filter(|(_, (other, _))| *other > version);
                if newer.clone().any(|(by, _)| by.request == Request::Delete) {
                    found.insert((Invariant::NoResurrection, later.id));
                } else if newer.next().is_some() {
                    found.insert((Invariant::ReadYourWrites, later.id));
                }
            }
            Response::Hit { .. } | Response::Updated { .. } => {}
            Response::Miss { version } => {
                found.extend(missed(all, later, &known, version).map(|law| (law, later.id)));
            }
        }
    }
    found
}

type Known<'a> = (&'a Operation, (Version, Option<ValueId>));

fn missed(
    all: &[Operation],
    read: &Operation,
    known: &[Known<'_>],
    named: Option<Version>,
) -> Option<Invariant> {
    let highest = known.iter().map(|(_, (version, _))| *version).max()?;
    let mut at_highest = known.iter().filter(|(_, (version, _))| *version == highest);
    // Determines whether the highest version belongs to a value. Prefers the write with this version to the reads,
    // because a read of an expired value is a miss with the value's version.
    let is_value = match at_highest.clone().find(|(by, _)| by.request.is_write()) {
        Some((write, _)) => write.request.value().is_some(),
        None => at_highest.any(|(_, (_, value))| value.is_some()),
    };
    if !is_value {
        return None;
    }
    let mut deletes = all
        .iter()
        .filter(|o| o.request == Request::Delete && o.invoked_ns <= read.completed_ns);
    let acknowledged = all
        .iter()
        .find(|o| named.is_some() && o.written_version() == named);
    let is_explained = deletes.clone().any(|delete| {
        let may_have = |least: Version| delete.written_version().is_none_or(|own| own >= least);
        !delete.surely_had_no_effect()
            && match named {
                Some(named) if named > highest => match acknowledged {
                    Some(write) => write.id == delete.id,
                    None => may_have(named),
                },
                Some(named) if named == highest => false,
                Some(_) | None => delete.written_version().is_none_or(|own| own > highest),
            }
    });
    if is_explained {
        return None;
    }
    let names_newer = named.is_some_and(|named| named > highest);
    if names_newer && deletes.any(Operation::surely_had_no_effect) {
        return Some(Invariant::FailedMeansFailed);
    }
    let writes = known.iter().filter(|(by, _)| by.request.is_write());
    match writes.max_by_key(|(_, (version, _))| *version) {
        // The miss shows the key's state at a version above all acknowledged writes, so none of these writes is lost.
        Some((_, (version, _))) if !names_newer && named > Some(*version) => {
            Some(Invariant::ReadYourWrites)
        }
        Some((write, _)) if write.request.value().is_some() => Some(Invariant::Durability),
        Some(_) | None => Some(Invariant::ReadYourWrites),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_checker_agrees_with_every_pair(drafts in drafts(1..14)) {
        let history = history(&drafts);
        let mut promises = Promises::full();
        let invariants = [
            Invariant::Durability,
            Invariant::NoResurrection,
            Invariant::ReadYourWrites,
            Invariant::WriteOrder,
            Invariant::FailedMeansFailed,
        ];
        promises.invariants = invariants.into();
        let verdict = check(&history, &promises);
        // [`pairwise`] checks `FailedMeansFailed` only for deletes, so the comparison omits violations by failed sets.
        let is_of_reads = |ids: &[u64]| {
            let first = ids.first().and_then(|id| usize::try_from(*id).ok());
            first.is_some_and(|first| history.operations[first].request.value().is_none())
        };
        let found: Violations = verdict
            .violations
            .iter()
            .filter(|v| v.invariant != Invariant::FailedMeansFailed || is_of_reads(&v.operations))
            .filter_map(|v| Some((v.invariant, *v.operations.last()?)))
            .collect();
        prop_assert_eq!(found, pairwise(&history.operations));
    }
}

#[test]
fn random_histories_violate_every_invariant_often_enough() {
    let mut dice = TestRng::new(1);
    let mut counts: BTreeMap<Option<Invariant>, u64> = BTreeMap::new();
    for _ in 0..4000 {
        let found = pairwise(&history(&rolled(&mut dice, 8)).operations);
        if found.is_empty() {
            *counts.entry(None).or_default() += 1;
        }
        for (law, _) in found {
            *counts.entry(Some(law)).or_default() += 1;
        }
    }
    assert_eq!(counts.len(), 6, "{counts:?}");
    assert!(counts.values().all(|count| *count >= 20), "{counts:?}");
}
