//! Formats the checker's verdict on a run as text or JSON. Both formats contain the seed, the violations, and the
//! command that repeats the run.
//!
//! Each violation lists the relevant operations in chronological order.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt,
};

use serde::{Deserialize, Serialize};

use crate::{
    check::{Counts, DeviationReason, Shortfall, Verdict, Violation},
    history::{Guarantee, History, Invariant, Operation, Outcome, Request, Response, ValueId},
};

/// Maximum number of violations that the text describes per invariant. JSON describes all violations of the verdict.
const SAID_MAX: usize = 3;

/// A verdict with the context that explains it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Report {
    pub verdict: Summary,
    pub seed: Option<u64>,
    /// Command that repeats the run.
    pub replay: Option<String>,
    /// Number of violations by invariant.
    pub violated: BTreeMap<Invariant, u64>,
    pub violations: Vec<ViolationReport>,
    /// The counts that are below their required minimum. If there are any, the history is *vacuous*: too little
    /// happened for a verdict.
    pub vacuous: Vec<Shortfall>,
    /// Numbers of operations, faults and excused reads in the history. A read is excused if its unexpected result has a
    /// legitimate cause, such as an eviction.
    pub counts: Counts,
}

/// Summary of a verdict.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Summary {
    /// No invariant was violated, and the history has the required minimum numbers of operations and faults.
    Kept,
    /// An invariant was violated.
    Violated,
    /// No invariant was violated, but too little happened for a verdict.
    Vacuous,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct ViolationReport {
    #[serde(flatten)]
    pub violation: Violation,
    pub involved: Vec<InvolvedOperation>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct InvolvedOperation {
    pub id: u64,
    pub client: u32,
    pub node: String,
    pub request: String,
    pub invoked_ns: u64,
    pub completed_ns: u64,
    pub outcome: String,
}

impl Report {
    pub fn new(history: &History, verdict: &Verdict) -> Self {
        let wanted: BTreeSet<u64> = verdict
            .violations
            .iter()
            .flat_map(|violation| violation.operations.iter().copied())
            .collect();
        let involved: HashMap<u64, &Operation> = history
            .operations
            .iter()
            .filter(|operation| wanted.contains(&operation.id))
            .map(|operation| (operation.id, operation))
            .collect();
        let nodes = &history.header.cluster.nodes;
        Self {
            verdict: match (verdict.is_violated(), verdict.is_vacuous()) {
                (true, _) => Summary::Violated,
                (false, true) => Summary::Vacuous,
                (false, false) => Summary::Kept,
            },
            seed: history.header.seed,
            replay: history.header.replay.clone(),
            violated: verdict.counts.violations.clone(),
            violations: verdict
                .violations
                .iter()
                .map(|violation| ViolationReport::new(violation, &involved, nodes))
                .collect(),
            vacuous: verdict.vacuous.clone(),
            counts: verdict.counts.clone(),
        }
    }
}

impl ViolationReport {
    fn new(violation: &Violation, operations: &HashMap<u64, &Operation>, nodes: &[String]) -> Self {
        let mut involved: Vec<InvolvedOperation> = violation
            .operations
            .iter()
            .filter_map(|id| operations.get(id))
            .map(|operation| InvolvedOperation::new(operation, nodes))
            .collect();
        involved.sort_by_key(|operation| (operation.invoked_ns, operation.id));
        Self {
            violation: violation.clone(),
            involved,
        }
    }
}

impl InvolvedOperation {
    fn new(operation: &Operation, nodes: &[String]) -> Self {
        let node = usize::try_from(operation.node).ok();
        let level = format!("{:?}", operation.consistency).to_uppercase();
        let request = match operation.request {
            Request::Set { value, life } => format!("set {value} ({level}, life {life:?})"),
            Request::Get => format!("get ({level})"),
            Request::Delete => format!("delete ({level})"),
            Request::Update { condition, change } => {
                let condition = condition.map_or_else(String::new, |it| format!(" if {it}"));
                format!("{change}{condition} ({level})")
            }
        };
        Self {
            id: operation.id,
            client: operation.client,
            node: node
                .and_then(|place| nodes.get(place))
                .cloned()
                .unwrap_or_else(|| operation.node.to_string()),
            request,
            invoked_ns: operation.invoked_ns,
            completed_ns: operation.completed_ns,
            outcome: outcome(operation),
        }
    }
}

fn outcome(operation: &Operation) -> String {
    let answered = match &operation.outcome {
        Outcome::Ok(answered) => answered,
        Outcome::Failed(why) => return format!("FAILED {}", why.reason),
        Outcome::Unknown(why) => return format!("UNKNOWN {}", why.reason),
    };
    let degraded = if answered.degraded { ", degraded" } else { "" };
    let by = match answered.took_part {
        Some(count) => format!(" by {count}"),
        None => String::new(),
    };
    let ids: Vec<_> = answered.ids.iter().map(ValueId::to_string).collect();
    let ids = ids.join(" ");
    match answered.answer {
        Response::Written { version, .. } => format!("OK{by}, version {version}{degraded}"),
        Response::Hit { version, .. } if !ids.is_empty() => {
            format!("OK{by}, found [{ids}], version {version}")
        }
        Response::Hit { value, version, .. } => {
            format!("OK{by}, found {value}, version {version}{degraded}")
        }
        Response::Updated {
            is_applied,
            length,
            version,
        } => {
            let applied = if is_applied { "applied" } else { "not applied" };
            let version = version.map_or_else(|| "none".to_owned(), |version| version.to_string());
            format!("OK{by}, {applied} to {length} ids [{ids}], version {version}")
        }
        Response::Miss { version } => {
            let version = version.map_or_else(|| "none".to_owned(), |version| version.to_string());
            format!("OK{by}, found nothing, version {version}{degraded}")
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.verdict {
            Summary::Kept => writeln!(f, "KEPT: no invariant was violated")?,
            Summary::Violated => writeln!(f, "VIOLATED: {}", self.promises())?,
            Summary::Vacuous => writeln!(f, "VACUOUS: too little happened for a verdict")?,
        }
        if let Some(seed) = self.seed {
            writeln!(f, "seed:   {seed}")?;
        }
        if let Some(replay) = &self.replay {
            writeln!(f, "replay: {replay}")?;
        }
        self.fmt_violations(f)?;
        for Shortfall { what, have, need } in &self.vacuous {
            writeln!(f, "too few {what}: {have}, and {need} are needed")?;
        }
        self.fmt_counts(f)
    }
}

impl Report {
    fn promises(&self) -> String {
        let broken = self
            .violated
            .keys()
            .map(|invariant| match invariant.guarantee() {
                Guarantee::Basic => invariant.to_string(),
                promise => format!("{promise} {invariant}"),
            });
        broken.collect::<Vec<_>>().join(", ")
    }

    fn fmt_violations(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (invariant, count) in &self.violated {
            let of_it = || {
                let all = self.violations.iter();
                all.filter(|report| report.violation.invariant == *invariant)
            };
            for report in of_it().take(SAID_MAX) {
                write!(f, "{report}")?;
            }
            let rest = usize::try_from(*count).map_or(usize::MAX, |count| {
                count.saturating_sub(of_it().count().min(SAID_MAX))
            });
            if rest > 0 {
                writeln!(f, "\n{invariant}: {rest} more")?;
            }
        }
        Ok(())
    }

    fn fmt_counts(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = &self.counts;
        writeln!(
            f,
            "\n{} operations on {} keys: {} ok, {} failed, {} unknown; {} writes acknowledged, {} hits, {} misses",
            counts.operations,
            counts.keys,
            counts.ok,
            counts.failed,
            counts.unknown,
            counts.acknowledged,
            counts.hits,
            counts.misses
        )?;
        writeln!(
            f,
            "{} faults; {} operations and {} acknowledged writes during them",
            counts.faults, counts.during_faults, counts.acknowledged_during_faults
        )?;
        write!(
            f,
            "{} reads judged, {} keys compared after a heal; {} updates: {} keys judged completely, {} not; excused \
             reads:",
            counts.judged_reads,
            counts.compared_keys,
            counts.updates,
            counts.ordered_keys,
            counts.unordered_keys
        )?;
        if counts.excused.is_empty() {
            write!(f, " none")?;
        }
        for (excuse, count) in &counts.excused {
            let reason = match excuse {
                DeviationReason::Deleted => "deleted",
                DeviationReason::Expired => "expired",
                DeviationReason::Evicted => "evicted",
                DeviationReason::Lost => "lost with too many owners",
                DeviationReason::OwnersChanged => "owners changed",
            };
            write!(f, " {reason} {count};")?;
        }
        writeln!(f)
    }
}

impl fmt::Display for ViolationReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let violation = &self.violation;
        write!(f, "\n{} ({})", violation.invariant, violation.promise)?;
        if let Some(key) = &violation.key {
            write!(f, ", key {key:?}")?;
        }
        writeln!(f, ": {}", violation.explanation)?;
        for operation in &self.involved {
            writeln!(
                f,
                "  {:>15} .. {:>15} ns  #{} client {} at {}: {} -> {}",
                operation.invoked_ns,
                operation.completed_ns,
                operation.id,
                operation.client,
                operation.node,
                operation.request,
                operation.outcome
            )?;
        }
        Ok(())
    }
}
