//! Counters and a lock as the chaos tool records them.

use crate::{
    check::{Verdict, check},
    history::{
        Acquisition, Contest, Counter, CounterRead, Event, GuardedWrite, History, Invariant, Mark,
        Promises, Updates, read, write,
    },
};

fn judge(counters: Vec<Counter>, lock: Contest, marks: Vec<Mark>) -> Verdict {
    let history = History {
        updates: Some(Updates { counters, lock }),
        marks,
        ..History::default()
    };
    let mut text = Vec::new();
    write(&mut text, &history).unwrap();
    assert_eq!(read(&*text).unwrap(), history);
    let verdict = check(&history, &Promises::full());
    let mut invariants = verdict.violations.iter().map(|it| it.invariant);
    assert!(invariants.all(|invariant| invariant == Invariant::Linearizable));
    verdict
}

/// A counter. `sums` are the results of its acknowledged additions, and `unknown` is the number of additions with an
/// unknown outcome. `found` has the final value that each node returns.
fn counter(sums: &[i64], unknown: usize, found: &[&str]) -> Counter {
    let read = |(node, found): (usize, &&str)| CounterRead {
        node,
        found: Some((*found).to_owned()),
    };
    Counter {
        sums: sums.to_vec(),
        unknown,
        read: found.iter().enumerate().map(read).collect(),
        ..Counter::default()
    }
}

#[test]
fn a_counter_has_the_acknowledged_additions_and_at_most_the_unknown_ones() {
    let is_legal = |sums: &[i64], unknown, found| {
        let counter = counter(sums, unknown, found);
        !judge(vec![counter], Contest::default(), Vec::new()).is_violated()
    };
    assert!(is_legal(&[2, 1, 3], 0, &["3", "3"]));
    assert!(is_legal(&[1, 2, 3], 2, &["3", "3"]));
    assert!(is_legal(&[1, 4, 5], 2, &["5", "5"]));
    assert!(is_legal(&[], 1, &["", ""]));
    assert!(is_legal(&[], 1, &["1", "1"]));
    // Additions were lost.
    assert!(!is_legal(&[1, 2, 3], 0, &["2", "2"]));
    assert!(!is_legal(&[1, 2, 3], 0, &["", ""]));
    assert!(!is_legal(&[1, 2, 2], 1, &["3", "3"]));
    assert!(!is_legal(&[1, 2, 4], 1, &["3", "3"]));
    // Additions were applied twice.
    assert!(!is_legal(&[1, 2, 3], 0, &["4", "4"]));
    assert!(!is_legal(&[1, 2, 3], 1, &["5", "5"]));
    assert!(!is_legal(&[1, 2, 5], 1, &["5", "5"]));
    // The nodes differ.
    assert!(!is_legal(&[1, 2, 3], 1, &["3", "4"]));
}

#[test]
fn an_evicted_counter_starts_again() {
    let counters = || vec![counter(&[1, 2, 1], 0, &["1"])];
    assert!(judge(counters(), Contest::default(), Vec::new()).is_violated());
    let event = Event::Evictions {
        node: 0,
        boot_id: 1,
        total: 1,
    };
    let evicted = vec![Mark { at_ns: 1, event }];
    assert!(!judge(counters(), Contest::default(), evicted).is_violated());
}

fn taking(asked_us: u64, answered_us: u64, token: u64) -> Acquisition {
    Acquisition {
        asked_us,
        answered_us,
        token,
        released: false,
    }
}

const fn guarded(token: u64, held: bool, taken: bool) -> GuardedWrite {
    GuardedWrite { token, held, taken }
}

#[test]
fn a_lock_has_one_holder_and_its_tokens_rise() {
    let is_legal = |second, third| {
        let lock = Contest {
            takings: vec![taking(0, 10, 7), second],
            writes: vec![guarded(7, true, true), guarded(8, true, true), third],
        };
        !judge(Vec::new(), lock, Vec::new()).is_violated()
    };
    let (later, last) = (|| taking(11, 20, 8), || guarded(8, true, true));
    assert!(is_legal(later(), last()));
    // Requests that overlap have no order.
    assert!(is_legal(taking(9, 20, 6), last()));
    assert!(!is_legal(taking(11, 20, 7), last()));
    assert!(is_legal(later(), guarded(7, false, false)));
    assert!(!is_legal(later(), guarded(7, false, true)));
    assert!(!is_legal(later(), guarded(7, true, false)));
}

#[test]
fn a_run_with_too_few_expired_locks_is_vacuous() {
    let missing = |lost: u64, found: &[&str]| {
        let sums: Vec<i64> = (1..=200).collect();
        let taking = |number| Acquisition {
            released: number > lost,
            ..taking(number * 10, number * 10 + 5, number)
        };
        let lock = Contest {
            takings: (1..=10).map(taking).collect(),
            writes: vec![guarded(2, true, true), guarded(1, false, false)],
        };
        let verdict = judge(vec![counter(&sums, 0, found)], lock, Vec::new());
        verdict.vacuous.len()
    };
    assert_eq!(missing(2, &["200"]), 0);
    assert_eq!(missing(1, &["200"]), 1);
    assert_eq!(missing(2, &[]), 1);
}
