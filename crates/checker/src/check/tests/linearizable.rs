//! Compares the checker with a search for a total order, by the algorithm of Wing and Gong, "Testing and verifying
//! concurrent objects" (J. Parallel Distrib. Comput. 17, 1993). The search looks for an order of the operations that
//! respects real time and explains every read of a register. The checker is stricter, because it also requires rising
//! versions. So if the checker accepts a small history of quorum operations, the search must find an order.
//!
//! The histories omit two cases that shard-cache allows and a register does not. First, a write that gets a new version
//! on a retry may take effect twice before it is acknowledged. The histories therefore give each value only one
//! version. Second, a write with an unknown outcome may take effect with a lower version than an operation that
//! completed before the write started. The test skips histories with such a write.

use std::collections::HashSet;

use proptest::prelude::*;

use super::{
    pairwise::{OperationDraft, drafts, rolled, version},
    twin::TestRng,
};
use crate::{
    check::check,
    history::{
        History, NoResponse, Operation, Outcome, Promises, Request, Response, TimeToLive, ValueId,
        Version,
    },
};

const TOMBSTONE_LIFE_NS: u64 = 1_000_000_000_000;

/// A history of sets, deletes and reads at QUORUM. Only sets have unknown outcomes.
fn history(drafts: &[OperationDraft]) -> History {
    let writes: Vec<usize> = (0..drafts.len()).filter(|i| drafts[*i].kind < 5).collect();
    let operation = |(index, draft): (usize, &OperationDraft)| {
        let written = Response::Written {
            version: version(draft.version, index),
            replaced: None,
        };
        let (value, life) = (ValueId(index as u64), TimeToLive::Never);
        let (request, answer) = match draft.kind {
            0..4 => (Request::Set { value, life }, written),
            4 => (Request::Delete, written),
            _ => {
                let seen = writes.get(draft.seen % (writes.len() + 1));
                let seen = seen.map(|at| (*at, version(drafts[*at].version, *at)));
                let answer = match seen {
                    Some((at, version)) if drafts[at].kind < 4 => Response::Hit {
                        value: ValueId(at as u64),
                        version,
                        expires_in_ns: None,
                    },
                    seen => Response::Miss {
                        version: seen.map(|(_, version)| version),
                    },
                };
                (Request::Get, answer)
            }
        };
        let mut operation = draft.operation(index, request, answer);
        if draft.kind < 4 && draft.fate < 3 {
            operation.outcome = Outcome::Unknown(NoResponse::default());
        }
        operation
    };
    let mut history = History {
        operations: drafts.iter().enumerate().map(operation).collect(),
        ..History::default()
    };
    history.header.tombstone_life_ns = Some(TOMBSTONE_LIFE_NS);
    history
}

/// Whether a set with an unknown outcome has a version that is not above the version of an earlier operation. *Earlier*
/// means that the operation completed before the set started.
fn is_outdated(drafts: &[OperationDraft], history: &History) -> bool {
    let over = |set: &Operation, own: Version| {
        history
            .operations
            .iter()
            .any(|other| other.completed_ns < set.invoked_ns && other.seen_version() >= Some(own))
    };
    let unknown = history.operations.iter().zip(drafts).enumerate();
    unknown
        .filter(|(_, (operation, _))| operation.answered().is_none())
        .any(|(index, (set, draft))| over(set, version(draft.version, index)))
}

/// Whether some order explains all reads. `done` is a bit set of the operations placed so far.
fn has_order(
    all: &[Operation],
    done: u32,
    value: Option<ValueId>,
    tried: &mut HashSet<(u32, Option<ValueId>)>,
) -> bool {
    if !tried.insert((done, value)) {
        return false;
    }
    let is_open = |index: usize| done & (1 << index) == 0;
    let must = |o: &Operation| o.answered().is_some();
    let open: Vec<usize> = (0..all.len()).filter(|index| is_open(*index)).collect();
    if !open.iter().any(|index| must(&all[*index])) {
        return true;
    }
    // An operation can be next only if all operations that completed before its start are placed. A write with an
    // unknown outcome never completes.
    let is_next = |index: &usize| {
        let mut earlier = open.iter().filter(|other| must(&all[**other]));
        !earlier.any(|other| all[*other].completed_ns < all[*index].invoked_ns)
    };
    open.iter()
        .copied()
        .filter(|index| is_next(index))
        .any(|index| {
            let after = match (all[index].request, all[index].answered().map(|a| a.answer)) {
                (Request::Set { value, .. }, _) => Some(value),
                (Request::Delete, _) => None,
                (Request::Get, Some(Response::Hit { value: seen, .. })) if value == Some(seen) => {
                    value
                }
                (Request::Get, Some(Response::Miss { .. })) if value.is_none() => None,
                (Request::Get | Request::Update { .. }, _) => return false,
            };
            has_order(all, done | 1 << index, after, tried)
        })
}

/// Makes proptest run 4000 cases, or more if `PROPTEST_CASES` asks for more.
fn config() -> ProptestConfig {
    let asked = ProptestConfig::default();
    ProptestConfig {
        cases: asked.cases.max(4_000),
        failure_persistence: None,
        ..asked
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn what_the_checker_accepts_is_linearizable(drafts in drafts(2..9)) {
        let history = history(&drafts);
        let is_kept = !check(&history, &Promises::full()).is_violated();
        if is_kept && !is_outdated(&drafts, &history) {
            prop_assert!(has_order(&history.operations, 0, None, &mut HashSet::new()), "{:#?}", history.operations);
        }
    }
}

#[test]
fn the_search_rejects_stale_reads() {
    let draft = |kind, invoked, seen, version| OperationDraft {
        kind,
        level: 2,
        fate: 5,
        invoked,
        takes: 2,
        seen,
        version,
    };
    let orders = |drafts: &[OperationDraft]| {
        let history = history(drafts);
        has_order(&history.operations, 0, None, &mut HashSet::new())
    };
    let (first, second) = (|| draft(0, 0, 0, 1), || draft(0, 5, 0, 2));
    assert!(orders(&[first(), second(), draft(9, 10, 1, 0)]));
    assert!(!orders(&[first(), second(), draft(9, 10, 0, 0)]));
    assert!(!orders(&[first(), draft(9, 10, 1, 0)]));
}

#[test]
fn random_histories_are_accepted_and_rejected_often_enough() {
    let mut dice = TestRng::new(1);
    let (mut kept, mut disordered, mut stricter) = (0, 0, 0);
    for _ in 0..4_000 {
        let drafts = rolled(&mut dice, 6);
        let history = history(&drafts);
        let is_kept = !check(&history, &Promises::full()).is_violated();
        let is_ordered = has_order(&history.operations, 0, None, &mut HashSet::new());
        let has_reads = drafts.iter().filter(|draft| draft.kind > 4).count() > 1;
        kept += u64::from(is_kept && has_reads);
        disordered += u64::from(!is_ordered);
        stricter += u64::from(!is_kept && is_ordered);
    }
    println!("kept {kept}, without an order {disordered}, with an order but not kept {stricter}");
    assert!(kept > 200 && disordered > 1000, "{kept} {disordered}");
}
