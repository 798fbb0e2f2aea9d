//! A simulated run with the checker's verdict on its history, as text and as JSON.

use std::{collections::BTreeMap, fmt, time::Duration};

use serde::Serialize;

use super::{check::Exit, cpu_time::cpu_time};
use crate::{
    check::check,
    history::{Event, Mark},
    options::Options,
    outcome::Outcome,
    report::{Report, Summary},
    run,
    scenario::Scenario,
};

/// Maximum number of events to list before the first violation.
const MARKS_MAX: usize = 16;

/// A run and its verdict. `Display` does not print the options, because some commands print them before the run.
pub struct JudgedRun {
    pub options: Options,
    pub outcome: Outcome,
    pub report: Report,
    /// Processor time of the run, excluding the time to check its history.
    pub busy: Duration,
}

impl JudgedRun {
    /// Executes a run with these options, and judges its history. If `print` is true, prints every event.
    pub fn run(options: Options, print: bool) -> Self {
        let begun = cpu_time();
        let outcome = run::run(&options, print);
        let busy = cpu_time() - begun;
        let promises = outcome.history.header.promises.clone().unwrap_or_default();
        let report = Report::new(&outcome.history, &check(&outcome.history, &promises));
        Self {
            options,
            outcome,
            report,
            busy,
        }
    }

    pub fn exit(&self) -> Exit {
        if self.outcome.failures.is_empty() {
            self.report.verdict.into()
        } else {
            Exit::Violated
        }
    }

    /// The hash of all events, in hexadecimal.
    pub fn trace(&self) -> String {
        format!("{:016x}", self.outcome.trace)
    }

    /// The options and the verdict, as text.
    pub fn text(&self) -> String {
        format!("{}\n{self}", self.options)
    }

    pub fn to_report(&self) -> RunReport {
        let mut report = self.report.clone();
        if self.exit() == Exit::Violated {
            report.verdict = Summary::Violated;
        }
        RunReport {
            report,
            liveness: self.outcome.failures.clone(),
            rare_paths: self.outcome.paths.clone(),
            trace: self.trace(),
            events: self.outcome.events,
            simulated_seconds: self.outcome.simulated.as_secs_f64(),
            description: self.options.to_string(),
            options: Scenario::of(&self.options),
        }
    }

    /// Lists the last events before the first violation.
    fn fmt_marks(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let violations = self.report.violations.iter();
        let first = violations.map(|report| report.violation.at_ns).min();
        let by_ns = first.unwrap_or(u64::MAX);
        let marks = self.outcome.history.marks.iter();
        let changes: Vec<&Mark> = marks
            .filter(|mark| mark.at_ns <= by_ns && is_change(&mark.event))
            .collect();
        let skipped = changes.len().saturating_sub(MARKS_MAX);
        writeln!(f, "last events before the first violation:")?;
        for mark in &changes[skipped..] {
            writeln!(f, "  {:>10.3} s  {:?}", mark.at_ns as f64 / 1e9, mark.event)?;
        }
        Ok(())
    }
}

impl fmt::Display for JudgedRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcome = &self.outcome;
        write!(f, "{}", self.report)?;
        if self.exit() == Exit::Violated {
            self.fmt_marks(f)?;
        }
        for cause in outcome.causes.values() {
            writeln!(f, "{cause}")?;
        }
        for failure in &outcome.failures {
            writeln!(f, "liveness: {failure}")?;
        }
        if !outcome.failures.is_empty()
            && let Some(replay) = &outcome.history.header.replay
        {
            writeln!(f, "replay: {replay}")?;
        }
        let paths = outcome.paths.iter();
        let paths: Vec<String> = paths
            .map(|(name, count)| format!("{name} {count}"))
            .collect();
        writeln!(f, "rare paths: {}", paths.join(", "))?;
        let (trace, events, simulated) = (self.trace(), outcome.events, outcome.simulated);
        write!(
            f,
            "trace {trace}, {events} events, {simulated:.1?} simulated"
        )
    }
}

/// Whether an event changes the cluster, as a crash does. False for events that only record a sample of its state.
const fn is_change(event: &Event) -> bool {
    !matches!(
        event,
        Event::Owners { .. }
            | Event::Evictions { .. }
            | Event::Membership { .. }
            | Event::ReportedUnknown { .. }
            | Event::Usage { .. }
    )
}

/// A run as JSON.
#[derive(Clone, Debug, Serialize)]
pub struct RunReport {
    /// The verdict on the history. Also `violated` if only a liveness check failed.
    #[serde(flatten)]
    pub report: Report,
    /// Failed liveness checks: the cluster did not form, recover from faults, or serve requests in time.
    pub liveness: Vec<String>,
    /// How often nodes took each of the rare code paths that [`crate::paths`] lists.
    pub rare_paths: BTreeMap<&'static str, u64>,
    /// Hash of all events, in hexadecimal.
    pub trace: String,
    pub events: u64,
    pub simulated_seconds: f64,
    /// The options in one sentence.
    pub description: String,
    /// All options of the run, in the format of a scenario file.
    pub options: Scenario,
}
