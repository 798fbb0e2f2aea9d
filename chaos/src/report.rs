//! Formats the verdict as text and as JSON.

use std::fmt::Write as _;

use serde::Serialize;
use serde_json::{Value, json};
use shard_cache_checker::check::UpdateCounts;

use crate::{
    PASSED, VIOLATED,
    history::{FaultState, History, Operation},
    timings::{self, Counts, acked, longest_gap_ms, percentile_ms},
    verdict::{KINDS, Verdict},
};

/// Maximum number of violations that are listed individually.
const SHOWN: usize = 10;

/// Results of the load in one phase of a run: a time span such as before, during or after a fault.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub(crate) struct Phase {
    pub(crate) name: String,
    pub(crate) seconds: f64,
    #[serde(flatten)]
    pub(crate) counts: Counts,
    /// Longest latency of an acknowledged write.
    pub(crate) slowest_ack_ms: f64,
    /// Longest time in which no node acknowledged a write.
    pub(crate) longest_gap_ms: f64,
}

/// The phases of the load, in order. An operation belongs to the phase in which it ended.
pub(crate) fn phases(history: &History) -> Vec<Phase> {
    let Some(end) = history.load().map(Operation::ended_us).max() else {
        return Vec::new();
    };
    let begin = history.load().map(Operation::begun_us).min();
    let mut cuts = vec![(begin.unwrap_or_default(), "before".to_owned())];
    for mark in &history.marks {
        let name = match mark.state {
            // The phase starts when the fault's command starts, because the fault may take effect before the command
            // prints `chaos: on`.
            FaultState::Begun => mark.fault.clone(),
            FaultState::Off => format!("{}, settling", mark.fault),
            FaultState::Settled | FaultState::Skipped | FaultState::Failed => {
                format!("after {}", mark.fault)
            }
            FaultState::On | FaultState::Unsettled => continue,
        };
        cuts.push((mark.at_us, name));
    }
    let ends = cuts.iter().skip(1).map(|(at, _)| *at).chain([end + 1]);
    let ends: Vec<u64> = ends.collect();
    cuts.into_iter()
        .zip(ends)
        .map(|((from, name), to)| phase(history, name, from, to))
        .collect()
}

fn phase(history: &History, name: String, from: u64, to: u64) -> Phase {
    let inside = |operation: &&Operation| (from..to).contains(&operation.ended_us());
    let operations: Vec<&Operation> = history.load().filter(inside).collect();
    let acks = acked(&operations).map(Operation::ended_us);
    Phase {
        name,
        seconds: to.saturating_sub(from) as f64 / 1e6,
        counts: Counts::of(&operations),
        slowest_ack_ms: percentile_ms(acked(&operations), 100).unwrap_or_default(),
        longest_gap_ms: longest_gap_ms(acks.chain([from, to])),
    }
}

/// Formats the report as text: a table of the phases, a table of the final reads at each node, and the verdict.
pub(crate) fn render(history: &History, verdict: &Verdict) -> String {
    let mut text = String::new();
    // Writing to a String cannot fail.
    write_phases(&mut text, &phases(history)).ok();
    write_read_back(&mut text, history, verdict).ok();
    write_verdict(&mut text, history, verdict).ok();
    text
}

fn write_phases(text: &mut String, phases: &[Phase]) -> std::fmt::Result {
    let name_width = phases.iter().map(|phase| phase.name.len()).max();
    let width = name_width.unwrap_or_default().max("PHASE".len());
    writeln!(
        text,
        "{:width$}  SECONDS  ACKED  FAILED  UNKNOWN  READS  UNREAD  SLOWEST ACK  LONGEST GAP",
        "PHASE"
    )?;
    for phase in phases {
        let Phase { name, seconds, .. } = phase;
        let Counts {
            acked,
            failed,
            unknown,
            reads,
            unread,
        } = phase.counts;
        writeln!(
            text,
            "{name:width$}  {seconds:7.1}  {acked:5}  {failed:6}  {unknown:7}  {reads:5}  {unread:6}  {:8.0} ms  {:8.0} ms",
            phase.slowest_ack_ms, phase.longest_gap_ms
        )?;
    }
    writeln!(text)
}

fn write_read_back(text: &mut String, history: &History, verdict: &Verdict) -> std::fmt::Result {
    let nodes = history.nodes();
    let width = nodes
        .iter()
        .map(String::len)
        .max()
        .unwrap_or_default()
        .max(9);
    writeln!(
        text,
        "{:width$}   KEYS  PRESENT  ABSENT  ILLEGAL  UNREAD",
        "READ BACK"
    )?;
    for (index, (node, back)) in nodes.iter().zip(&verdict.read_back).enumerate() {
        if history.left.contains(&index) {
            continue;
        }
        writeln!(
            text,
            "{node:width$}  {:5}  {:7}  {:6}  {:7}  {:6}",
            verdict.keys, back.present, back.absent, back.illegal, back.unread
        )?;
    }
    writeln!(text)
}

fn write_verdict(text: &mut String, history: &History, verdict: &Verdict) -> std::fmt::Result {
    let nodes = history.nodes();
    for violation in verdict.violations.iter().take(SHOWN) {
        let node = nodes.get(violation.node).map_or("?", String::as_str);
        let (kind, key) = (violation.kind.replace('_', " "), &violation.key);
        let (seconds, found) = (violation.begun_us as f64 / 1e6, &violation.found);
        writeln!(
            text,
            "{kind}: {key} read at {node} after {seconds:.3} s: {found:?}"
        )?;
    }
    let illegal = verdict.violations.len();
    if illegal > SHOWN {
        writeln!(text, "... {illegal} illegal reads in all")?;
    }
    for fault in &verdict.unsettled {
        writeln!(
            text,
            "{fault}: the nodes did not settle within the time limit"
        )?;
    }
    for limit in &verdict.broken {
        writeln!(text, "{limit}")?;
    }
    for mark in &history.marks {
        if mark.state == FaultState::Skipped {
            let fault = &mark.fault;
            writeln!(text, "{fault}: SKIPPED, a tool or a privilege is missing")?;
        }
    }
    writeln!(
        text,
        "{} writes acknowledged ({:.1} % within faults), {} failed, {} unknown; {} keys",
        verdict.acked,
        verdict.during_share() * 100.0,
        verdict.failed,
        verdict.unknown,
        verdict.keys
    )?;
    let counts = KINDS.map(|kind| format!("{} {}", verdict.count(kind), kind.replace('_', " ")));
    writeln!(text, "{}", counts.join(", "))?;
    if let Some(counts) = &verdict.updates {
        write_updates(text, counts)?;
    }
    match verdict.code() {
        VIOLATED => writeln!(text, "VIOLATED"),
        PASSED => writeln!(text, "PASSED: nothing acknowledged was lost"),
        _ => writeln!(text, "INCONCLUSIVE: {}", verdict.vacuous.join("; ")),
    }
}

fn write_updates(text: &mut String, counts: &UpdateCounts) -> std::fmt::Result {
    let UpdateCounts {
        counters,
        added,
        failed,
        unknown,
        taken,
        taken_over,
        guarded,
        refused,
        ..
    } = counts;
    writeln!(
        text,
        "{added} additions to {counters} counters acknowledged, {failed} failed, {unknown} unknown"
    )?;
    writeln!(
        text,
        "a lock acquired {taken} times, {taken_over} of them after it had expired; {refused} of {guarded} protected writes \
         rejected for an outdated token"
    )
}

/// Formats the verdict as JSON.
pub(crate) fn document(history: &History, verdict: &Verdict) -> Value {
    json!({
        "run": {"run": history.run(), "nodes": history.nodes()},
        "phases": phases(history),
        "seconds": timings::seconds(history),
        "views": history.views,
        "timings": timings::timings(history),
        "faults": history.marks,
        "verdict": verdict,
        "during_share": verdict.during_share(),
        "passed": verdict.code() == PASSED,
    })
}
