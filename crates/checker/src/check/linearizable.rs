//! G9: atomic updates are linearizable. Each operation on a key with atomic updates takes effect at one moment between
//! its start and its reply, and the reply shows the value of that moment.
//!
//! **Violation**: there is no order of the operations that explains all replies and in which each write has a higher
//! version than the previous one. It is also a violation if a Redis transaction succeeded although a watched key had
//! changed (see `watch`).
//!
//! A write with an unknown outcome may take effect at any time between its start and its fence (see [`fences`]), or never.
//! A write takes effect at most once, with the version in its reply. Only a plain set or delete that does not require a
//! quorum may take effect several times before its reply. So may all plain writes without `Promises::writes_apply_once`.
//!
//! A concurrent update can skip a plain write, and another plain write can overwrite both. The first write then precedes the
//! second although its version is below the update's. No operation may see it.
//!
//! **Excused**: the value may be missing at any time after a possible eviction or expiry. If too many owners lose their
//! memory (such as two of three), the check skips the time until all slots are settled again. If two independently
//! formed rings meet, the nodes of the younger ring discard their data, so the check also skips the time that they
//! spent in the younger ring. After such an interval, the key may have any value.
//!
//! **Not checked**: the search for an order has a budget of steps (see `orders`). If the budget runs out, a new search
//! starts at the time of the history that the previous search had reached. The new search assumes that the key may have
//! any value at that time. The verdict then counts the key in `Counts::unordered_keys`, as only partly checked.

pub(super) mod counters;
mod orders;
mod register;
mod watch;

use std::collections::BTreeMap;

use self::{
    orders::{SearchResult, Span, search},
    register::Register,
};
use super::{
    fences,
    key_log::KeyLog,
    verdict::{Counts, DeviationReason},
    verdict_builder::VerdictBuilder,
};
use crate::history::{Change, Invariant::Linearizable, Operation, Request, ValueId};

/// How often the search may restart in one interval after it has run out of steps. If it runs out once more, the rest
/// of the interval is not checked.
const RESUMED_MAX: u32 = 5;
/// Maximum number of operations that the report of a violation lists. It lists those that completed last.
const SHOWN_MAX: usize = 16;

/// An interval in which the operations must be linearizable, and the key's state at its start.
struct Interval {
    from_ns: u64,
    to_ns: u64,
    first: Register,
}

pub(super) fn check(log: &KeyLog<'_, '_>, verdict_builder: &mut VerdictBuilder<'_>) {
    let mut is_ordered = true;
    for mut interval in intervals(log, &mut verdict_builder.counts) {
        watch::check(log, &interval, verdict_builder);
        let mut resumed = 0;
        loop {
            let spans = spans(log, &interval, |_| u64::MAX);
            match find(log, &interval, &spans, &mut verdict_builder.counts) {
                SearchResult::Order => break,
                SearchResult::NoOrder { answer, before } => {
                    report(log, spans[answer].operation, &before, verdict_builder);
                    break;
                }
                SearchResult::TooMuch { at_ns } => {
                    is_ordered = false;
                    resumed += 1;
                    if resumed > RESUMED_MAX {
                        break;
                    }
                    interval.from_ns = at_ns;
                    interval.first = Register::ANYTHING;
                }
            }
        }
    }
    let counts = &mut verdict_builder.counts;
    counts.ordered_keys += u64::from(is_ordered);
    counts.unordered_keys += u64::from(!is_ordered);
}

/// Searches for an order up to three times, with the most likely assumptions first.
///
/// The first search assumes that no value is evicted or expires, and that a write with an unknown outcome takes effect
/// only if some reply contains its value. If there is no such order, a second search allows evictions and expiries. A
/// third search also lets the other writes with an unknown outcome take effect.
fn find(
    log: &KeyLog<'_, '_>,
    interval: &Interval,
    spans_of_all: &[Span<'_>],
    counts: &mut Counts,
) -> SearchResult {
    let seen = seen(log);
    let likely = spans(log, interval, |operation| match stored(operation) {
        Some(value) => seen.get(&value).copied().unwrap_or_default(),
        None => u64::MAX,
    });
    match search(&likely, interval.first.clone(), |_| false) {
        found @ (SearchResult::Order | SearchResult::TooMuch { .. }) => return found,
        SearchResult::NoOrder { .. } => {}
    }
    let cluster_events = &log.case.cluster_events;
    let may_vanish =
        |by_ns| cluster_events.may_be_evicted(by_ns) || log.expirable.by(by_ns).is_some();
    let found = match search(&likely, interval.first.clone(), may_vanish) {
        SearchResult::NoOrder { .. } => search(spans_of_all, interval.first.clone(), may_vanish),
        found @ (SearchResult::Order | SearchResult::TooMuch { .. }) => found,
    };
    if matches!(found, SearchResult::Order) && may_vanish(interval.to_ns) {
        let is_evicted = cluster_events.may_be_evicted(interval.to_ns);
        let reason = if is_evicted {
            DeviationReason::Evicted
        } else {
            DeviationReason::Expired
        };
        *counts.excused.entry(reason).or_default() += 1;
    }
    found
}

/// The intervals to check, which exclude the times at which the owners may have lost acknowledged writes. If nodes
/// forget the versions of evicted values (`Promises::gone_leaves_a_trace` is false), the last interval ends at the
/// first eviction, because older values may then reappear.
fn intervals(log: &KeyLog<'_, '_>, counts: &mut Counts) -> Vec<Interval> {
    let cluster_events = &log.case.cluster_events;
    let mut intervals = Vec::new();
    let mut from_ns = 0;
    let mut disruptions = cluster_events.disruptions.times(&log.events.owners);
    if !log.case.promises.gone_leaves_a_trace {
        disruptions.extend(
            cluster_events
                .evicted_since_ns
                .map(|since| (since, u64::MAX)),
        );
    }
    disruptions.sort_unstable();
    disruptions.push((u64::MAX, u64::MAX));
    for (begin_ns, end_ns) in disruptions {
        if begin_ns > from_ns {
            intervals.push(Interval {
                from_ns,
                to_ns: begin_ns,
                first: if from_ns == 0 {
                    Register::EMPTY
                } else {
                    Register::ANYTHING
                },
            });
        }
        from_ns = from_ns.max(end_ns);
    }
    if intervals.len() > 1 {
        *counts.excused.entry(DeviationReason::Lost).or_default() += 1;
    }
    intervals
}

/// The operations that the search has to order in an interval. The search must explain the reply of each operation that
/// lies within the interval, succeeded at QUORUM or ALL, and was not degraded. Any other write may or may not take
/// effect. For such a write, `seen_until` returns the last time at which another operation may observe it.
fn spans<'a>(
    log: &KeyLog<'a, '_>,
    interval: &Interval,
    seen_until: impl Fn(&Operation) -> u64,
) -> Vec<Span<'a>> {
    let span = |operation: &&'a Operation| {
        let over_ns = log.case.cluster_events.over_ns(operation);
        let is_over = operation.answered().is_some() && over_ns < interval.from_ns;
        if operation.surely_had_no_effect() || is_over || operation.invoked_ns >= interval.to_ns {
            return None;
        }
        let is_within = operation.invoked_ns >= interval.from_ns && over_ns < interval.to_ns;
        let is_binding = is_within && operation.is_covered();
        let fenced_ns = fences::witness(log, operation)
            .map(|witness| log.case.cluster_events.over_ns(witness))
            .filter(|at_ns| is_within && *at_ns < interval.to_ns);
        let gone_ns = seen_until(operation).min(fenced_ns.unwrap_or(u64::MAX));
        let may_matter = operation.request.is_write() && gone_ns > operation.invoked_ns;
        (is_binding || may_matter).then_some(Span {
            operation,
            over_ns: is_binding.then_some(over_ns),
            gone_ns,
            may_repeat: log.may_repeat(operation),
        })
    };
    log.events.operations.iter().filter_map(span).collect()
}

/// The id of the data that a write sets or appends. The history represents each value as a list of such ids.
const fn stored(operation: &Operation) -> Option<ValueId> {
    match operation.request {
        Request::Set { value, .. }
        | Request::Update {
            change: Change::Set(value) | Change::Append(value),
            ..
        } => Some(value),
        Request::Get
        | Request::Delete
        | Request::Update {
            change: Change::Add(_) | Change::Delete,
            ..
        } => None,
    }
}

/// All ids that appear in any reply, each with the end time of the last operation that returned it.
fn seen(log: &KeyLog<'_, '_>) -> BTreeMap<ValueId, u64> {
    let mut seen = BTreeMap::new();
    for operation in &log.events.operations {
        let Some(answered) = operation.answered() else {
            continue;
        };
        let over_ns = log.case.cluster_events.over_ns(operation);
        for id in answered.ids.iter().copied().chain(operation.found()) {
            let until = seen.entry(id).or_default();
            *until = over_ns.max(*until);
        }
    }
    seen
}

fn report(
    log: &KeyLog<'_, '_>,
    answer: &Operation,
    before: &[Register],
    verdict_builder: &mut VerdictBuilder<'_>,
) {
    let operations = log.events.operations.iter().copied();
    let mut shown: Vec<&Operation> = operations
        .filter(|it| !it.surely_had_no_effect() && it.invoked_ns <= answer.completed_ns)
        .collect();
    shown.sort_by_key(|it| it.completed_ns);
    let first = shown.len().saturating_sub(SHOWN_MAX);
    let (at_ns, shown) = (answer.completed_ns, &shown[first..]);
    verdict_builder.add(log.key(), Linearizable, at_ns, shown, || {
        let before: Vec<String> = before.iter().take(4).map(Register::words).collect();
        let fenced = shown.iter().filter_map(|write| {
            let witness = fences::witness(log, write)?;
            Some(format!("; {} is fenced before {}", write.id, witness.id))
        });
        format!(
            "no order of the operations explains {}; before it there was {}{}",
            log.case.words(answer),
            before.join(", or "),
            String::from_iter(fenced)
        )
    });
}
