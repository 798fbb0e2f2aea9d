//! Computes the effects of each fault from a history: the time to detect it, the time to recover, and the results of
//! requests meanwhile.

use std::{collections::BTreeMap, time::Duration};

use serde::Serialize;

use crate::{
    arguments::Limits,
    history::{FaultState, History, Operation, Outcome, View},
};

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub(crate) struct Counts {
    /// Acknowledged writes.
    pub(crate) acked: usize,
    /// Writes that were certainly not applied.
    pub(crate) failed: usize,
    /// Writes of unknown outcome.
    pub(crate) unknown: usize,
    /// Successful reads.
    pub(crate) reads: usize,
    /// Failed reads.
    pub(crate) unread: usize,
}

impl Counts {
    pub(crate) fn of(operations: &[&Operation]) -> Self {
        let mut counts = Self::default();
        for operation in operations {
            let count = match (operation.request.is_write(), &operation.outcome) {
                (true, Outcome::Ok(_)) => &mut counts.acked,
                (true, Outcome::Failed(_)) => &mut counts.failed,
                (true, Outcome::Unknown(_)) => &mut counts.unknown,
                (false, Outcome::Ok(_)) => &mut counts.reads,
                (false, Outcome::Failed(_) | Outcome::Unknown(_)) => &mut counts.unread,
            };
            *count += 1;
        }
        counts
    }
}

/// The acknowledged writes among some operations.
pub(crate) fn acked<'a>(operations: &[&'a Operation]) -> impl Iterator<Item = &'a Operation> {
    let operations = operations.iter().copied();
    operations.filter(|it| it.written_version().is_some())
}

/// A percentile of latency in milliseconds. `None` if there are no operations.
pub(crate) fn percentile_ms<'a>(
    operations: impl Iterator<Item = &'a Operation>,
    percent: usize,
) -> Option<f64> {
    let took = operations.map(|it| it.ended_us().saturating_sub(it.begun_us()));
    let mut took: Vec<u64> = took.collect();
    took.sort_unstable();
    let index = (took.len() * percent).div_ceil(100).checked_sub(1)?;
    Some(took[index] as f64 / 1e3)
}

/// The longest interval between two consecutive times, which are in microseconds.
pub(crate) fn longest_gap_ms(times_us: impl Iterator<Item = u64>) -> f64 {
    let mut times: Vec<u64> = times_us.collect();
    times.sort_unstable();
    let gap = times
        .array_windows()
        .map(|[last, next]| *next - *last)
        .max();
    gap.unwrap_or_default() as f64 / 1e3
}

/// Measured effects of one fault.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub(crate) struct Timing {
    pub(crate) fault: String,
    /// Time from the start of the fault until every responding node saw at least one member as not alive. `None` if
    /// that did not happen before the fault ended.
    pub(crate) known_ms: Option<f64>,
    /// Time from the end of the fault until all nodes saw all members alive.
    pub(crate) members_ms: Option<f64>,
    /// Time from the end of the fault until all nodes also used the same ring.
    pub(crate) ring_ms: Option<f64>,
    /// Time from the end of the fault until all slots were settled and no hints were pending.
    pub(crate) settled_ms: Option<f64>,
    /// Share of requests that succeeded at the first try during the fault.
    pub(crate) first_try: Option<f64>,
    /// Like `first_try`, for requests to nodes that answered every health poll during the fault.
    pub(crate) first_try_survivors: Option<f64>,
    /// Longest time between two consecutive acknowledgements of writes that started during the fault.
    pub(crate) gap_ms: f64,
    /// Acknowledged writes that started during the fault.
    pub(crate) acked: usize,
}

/// Results of the load in one second.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub(crate) struct SecondStats {
    /// Second since the start of the run.
    pub(crate) second: u64,
    #[serde(flatten)]
    pub(crate) counts: Counts,
    /// Median latency of successful requests.
    pub(crate) p50_ms: Option<f64>,
    /// 99th percentile of the latency of successful requests.
    pub(crate) p99_ms: Option<f64>,
}

/// The measured effects of each fault that took effect and was reverted, in chronological order.
pub(crate) fn timings(history: &History) -> Vec<Timing> {
    let on = history
        .marks
        .iter()
        .filter(|mark| mark.state == FaultState::On);
    on.filter_map(|on| {
        let mut later = history.marks.iter();
        let off = later.find(|mark| mark.fault == on.fault && mark.state == FaultState::Off)?;
        Some(timing(history, &on.fault, on.at_us, off.at_us))
    })
    .collect()
}

fn timing(history: &History, fault: &str, on_us: u64, off_us: u64) -> Timing {
    let of_fault = |state| {
        let mut marks = history.marks.iter();
        let found = marks.find(|mark| mark.fault == fault && mark.state == state);
        found.map(|mark| mark.at_us)
    };
    let begun_us = of_fault(FaultState::Begun).unwrap_or(on_us);
    let begun = history.marks.iter();
    let next_us = begun.filter(|mark| mark.state == FaultState::Begun && mark.at_us > off_us);
    let next_us = next_us.map(|mark| mark.at_us).min().unwrap_or(u64::MAX);
    let nodes = history.nodes().len();
    let since_off = |moment: Option<u64>| moment.map(|moment| millis(off_us, moment));
    let members = first(history, off_us, next_us, |views| {
        views.values().all(|view| view.alive == Some(nodes))
    });
    let ring = members.and_then(|members_us| {
        first(history, members_us, next_us, |views| {
            let ring = views.values().next().map(|view| &view.ring);
            views
                .values()
                .all(|view| view.alive == Some(nodes) && Some(&view.ring) == ring)
        })
    });
    let known = first(history, on_us, off_us, |views| {
        let mut answering = views.values().filter_map(|view| view.alive).peekable();
        answering.peek().is_some() && answering.all(|alive| alive < nodes)
    });
    let during: Vec<&Operation> = history
        .load()
        .filter(|it| (begun_us..off_us).contains(&it.begun_us()))
        .collect();
    let steady: Vec<usize> = (0..nodes)
        .filter(|node| is_steady(history, *node, begun_us, off_us))
        .collect();
    Timing {
        fault: fault.to_owned(),
        known_ms: known.map(|known| millis(on_us, known)),
        members_ms: since_off(members),
        ring_ms: since_off(ring),
        settled_ms: since_off(of_fault(FaultState::Settled)),
        first_try: first_try(during.iter().copied()),
        first_try_survivors: first_try(
            during
                .iter()
                .copied()
                .filter(|it| steady.contains(&(it.node as usize))),
        ),
        gap_ms: longest_gap_ms(acked(&during).map(Operation::ended_us)),
        acked: acked(&during).count(),
    }
}

fn millis(from_us: u64, to_us: u64) -> f64 {
    to_us.saturating_sub(from_us) as f64 / 1e3
}

/// The first time in an interval at which the views of all nodes meet a condition.
fn first(
    history: &History,
    from_us: u64,
    to_us: u64,
    holds: impl Fn(&BTreeMap<usize, &View>) -> bool,
) -> Option<u64> {
    // The views are not recorded in the order of their times: a poll without a response is recorded only when it times
    // out, but with the time at which it started.
    let mut changes: Vec<&View> = history.views.iter().collect();
    changes.sort_by_key(|view| view.at_us);
    let mut changes = changes.into_iter().peekable();
    let mut views = BTreeMap::new();
    while let Some(view) = changes.next_if(|view| view.at_us <= from_us) {
        views.insert(view.node, view);
    }
    if views.is_empty() {
        return None;
    }
    if holds(&views) {
        return Some(from_us);
    }
    for view in changes.take_while(|view| view.at_us < to_us) {
        views.insert(view.node, view);
        if holds(&views) {
            return Some(view.at_us);
        }
    }
    None
}

/// Whether a node answered every health poll in an interval. False if no poll of the node was recorded before the end
/// of the interval.
fn is_steady(history: &History, node: usize, from_us: u64, to_us: u64) -> bool {
    let is_down = |views: &BTreeMap<usize, &View>| {
        let view = views.get(&node);
        view.is_some_and(|view| view.alive.is_none())
    };
    let has_view = |view: &View| view.node == node && view.at_us < to_us;
    history.views.iter().any(has_view) && first(history, from_us, to_us, is_down).is_none()
}

fn first_try<'a>(operations: impl Iterator<Item = &'a Operation>) -> Option<f64> {
    let (mut all, mut answered) = (0_u32, 0_u32);
    for operation in operations.filter(|it| it.attempt == Some(1)) {
        all += 1;
        answered += u32::from(operation.answered().is_some());
    }
    (all > 0).then(|| f64::from(answered) / f64::from(all))
}

/// Results of the load per second.
pub(crate) fn seconds(history: &History) -> Vec<SecondStats> {
    let mut by_second: BTreeMap<u64, Vec<&Operation>> = BTreeMap::new();
    for operation in history.load() {
        by_second
            .entry(operation.ended_us() / 1_000_000)
            .or_default()
            .push(operation);
    }
    by_second
        .into_iter()
        .map(|(second, operations)| {
            let succeeded = || {
                let operations = operations.iter().copied();
                operations.filter(|it| it.answered().is_some())
            };
            SecondStats {
                second,
                counts: Counts::of(&operations),
                p50_ms: percentile_ms(succeeded(), 50),
                p99_ms: percentile_ms(succeeded(), 99),
            }
        })
        .collect()
}

/// Returns a message for each limit from the command line, such as `--known-within`, that a fault's timing violates.
pub(crate) fn broken(timings: &[Timing], limits: &Limits) -> Vec<String> {
    let mut broken = Vec::new();
    for timing in timings {
        let fault = &timing.fault;
        let mut check = |what: &str, limit: Option<Duration>, took: Option<f64>| {
            let Some(limit) = limit else { return };
            match took {
                None => broken.push(format!("{fault}: {what}: never, the limit is {limit:?}")),
                Some(took) if took > limit.as_secs_f64() * 1e3 => {
                    broken.push(format!(
                        "{fault}: {what}: after {took:.0} ms, the limit is {limit:?}"
                    ));
                }
                Some(_) => {}
            }
        };
        check("noticed by all nodes", limits.known_within, timing.known_ms);
        check(
            "all nodes see all members alive",
            limits.members_within,
            timing.members_ms,
        );
        check(
            "all nodes use the same ring",
            limits.ring_within,
            timing.ring_ms,
        );
        if let Some(least) = limits.first_try_min {
            let share = timing.first_try_survivors.unwrap_or_default();
            if share < least {
                broken.push(format!(
                    "{fault}: {:.3} % of requests succeeded at the first try at nodes that responded throughout, \
                     {:.3} % are required",
                    share * 100.0,
                    least * 100.0
                ));
            }
        }
    }
    broken
}

#[cfg(test)]
mod tests {
    use shard_cache_checker::history::{History as Recorded, NoResponse, Request};

    use super::*;
    use crate::history::{
        FaultMark, header,
        tests::{failed, missed, operation},
    };

    fn view(at_us: u64, node: usize, alive: Option<usize>, ring: &str) -> View {
        View {
            at_us,
            node,
            alive,
            ring: ring.to_owned(),
            status: "ok".to_owned(),
        }
    }

    fn get(begun_us: u64, node: u32, outcome: Outcome) -> Operation {
        Operation {
            node,
            ..operation(Request::Get, outcome, (begun_us, begun_us + 1_000))
        }
    }

    /// Node 1 of three is killed from 1 s to 5 s.
    fn killed() -> History {
        let mark = |state, at_us| FaultMark {
            fault: "kill".to_owned(),
            state,
            at_us,
        };
        let nodes = ["a", "b", "c"].map(str::to_owned).to_vec();
        let operations = vec![
            get(2_000_000, 0, missed()),
            get(2_000_000, 1, failed()),
            get(2_100_000, 2, missed()),
            get(2_200_000, 2, Outcome::Unknown(NoResponse::default())),
        ];
        History {
            recorded: Recorded {
                header: header("r", nodes),
                operations,
                ..Recorded::default()
            },
            marks: vec![
                mark(FaultState::Begun, 900_000),
                mark(FaultState::On, 1_000_000),
                mark(FaultState::Off, 5_000_000),
                mark(FaultState::Settled, 8_000_000),
            ],
            views: vec![
                view(0, 0, Some(3), "x"),
                view(0, 1, Some(3), "x"),
                view(0, 2, Some(3), "x"),
                view(1_050_000, 1, None, ""),
                view(3_000_000, 0, Some(2), "x"),
                view(4_200_000, 2, Some(2), "x"),
                view(5_300_000, 1, Some(3), "y"),
                view(5_400_000, 0, Some(3), "y"),
                view(6_000_000, 2, Some(3), "x"),
                view(6_500_000, 2, Some(3), "y"),
            ],
            ..History::default()
        }
    }

    #[test]
    fn detection_and_recovery_end_with_the_last_node() {
        let timings = timings(&killed());
        let [timing] = timings.as_slice() else {
            panic!("one fault, not {timings:?}");
        };
        assert_eq!(timing.known_ms, Some(3_200.0));
        assert_eq!(timing.members_ms, Some(1_000.0));
        assert_eq!(timing.ring_ms, Some(1_500.0));
        assert_eq!(timing.settled_ms, Some(3_000.0));
    }

    #[test]
    fn requests_at_a_killed_node_are_counted_separately() {
        let timing = &timings(&killed())[0];
        assert_eq!(timing.first_try, Some(0.5));
        assert_eq!(timing.first_try_survivors, Some(2.0 / 3.0));
    }

    #[test]
    fn an_exceeded_limit_is_described() {
        let timings = timings(&killed());
        let limits = |known, first_try_min| Limits {
            known_within: Some(Duration::from_millis(known)),
            first_try_min: Some(first_try_min),
            ..Limits::default()
        };
        assert_eq!(broken(&timings, &limits(3_200, 0.6)), [] as [String; 0]);
        assert_eq!(broken(&timings, &limits(3_199, 0.7)).len(), 2);
        let mut unknown = killed();
        unknown
            .views
            .retain(|view| view.node != 2 || view.at_us == 0);
        let never = broken(&super::timings(&unknown), &limits(3_200, 0.0));
        assert!(never[0].contains("never"), "{never:?}");
    }

    #[test]
    fn the_p99_is_the_value_that_one_in_a_hundred_exceeds() {
        let took = |ms: u64| operation(Request::Delete, failed(), (7, 7 + ms * 1_000));
        let operations: Vec<_> = (1..=200).map(took).collect();
        assert_eq!(percentile_ms(operations.iter(), 99), Some(198.0));
        assert_eq!(percentile_ms([].iter(), 99), None);
    }

    #[test]
    fn an_operation_counts_in_the_second_in_which_it_ended() {
        let seconds = seconds(&killed());
        assert_eq!(seconds.len(), 1);
        assert_eq!(
            (
                seconds[0].second,
                seconds[0].counts.reads,
                seconds[0].counts.unread
            ),
            (2, 2, 2)
        );
        assert_eq!(seconds[0].p99_ms, Some(1.0));
    }
}
