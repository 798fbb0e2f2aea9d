//! The state of the cluster in one sentence: the problem, the risk to data, and the next step.

use shard_cache_proto::cluster::{NodeStatus, StatusResponse, Summary};

use super::{
    Problem,
    advice::awaited,
    nodes::{listed, name, problems},
};

const NO_LOSS: &str = "no data is lost";

/// What the node that has collected the status knows in addition.
#[derive(Clone, Default, Debug)]
pub struct Situation {
    /// When the first of the unreachable members failed, if this node has seen it.
    pub failing_since_millis: Option<u64>,
    /// The share of the slots that lack a quorum among the members that have answered, 0 to 1.
    pub unavailable_ratio: f64,
    /// Whether the cluster has declared slots lost in the last 15 minutes.
    pub has_lost_slots: bool,
    /// Why stopping a node could lose acknowledged writes.
    pub reasons_against_stopping: Vec<String>,
}

/// The advice consists of `status.next_steps`, if there are any.
pub fn summarize(status: &StatusResponse, situation: &Situation) -> Summary {
    let mut summary = describe(status, situation);
    if !status.next_steps.is_empty() {
        let steps = status.next_steps.iter().map(|it| it.text.as_str());
        summary.advice = Vec::from_iter(steps).join("; ");
    }
    summary
}

fn describe(status: &StatusResponse, situation: &Situation) -> Summary {
    let own = status.nodes.iter().find(|it| name(it) == status.asked);
    if let Some(report) = own.and_then(|it| it.report.as_ref())
        && report.status == "joining"
    {
        let state = format!("{} is starting ({})", status.asked, report.reason);
        let advice = "wait, and start any node that it waits for";
        return summary("warning", state, "it is not ready for clients", advice);
    }
    let missing = Vec::from_iter(status.nodes.iter().filter(|it| it.report.is_none()));
    let mut summary = match missing.is_empty() {
        true => all_up(status, situation),
        false => unreachable(status, &missing, situation),
    };
    add_problem(&mut summary, status, missing.is_empty());
    let mut all_problems = status.nodes.iter().flat_map(problems);
    if let Some(problem) = all_problems.find(|it| it.kind == Problem::AWAITS_ACCEPTANCE) {
        summary.severity = "critical".into();
        summary.risk.clone_from(&problem.risk);
    } else if situation.has_lost_slots && summary.severity != "critical" {
        summary.severity = "warning".into();
        summary.risk = "some slots have lost their data in the last 15 minutes".into();
    }
    summary
}

/// Adds the first problem that a node reports about itself, and names the other nodes with a problem of that kind.
fn add_problem(summary: &mut Summary, status: &StatusResponse, are_all_up: bool) {
    let first = |node| Some((node, problems(node).first()?));
    let Some((node, problem)) = status.nodes.iter().find_map(first) else {
        return;
    };
    let has_it = |it: &&NodeStatus| problems(it).iter().any(|it| it.kind == problem.kind);
    let others = status.nodes.iter().filter(|it| name(it) != name(node));
    let others = Vec::from_iter(others.filter(has_it).map(name));
    let mut state = format!("{} {}", name(node), problem.text);
    if !others.is_empty() {
        state.push_str(&format!(", like {}", listed(&others)));
    }
    if !are_all_up {
        // The time of the failure follows the state, so the unreachable nodes come last.
        summary.state = format!("{state}, and {}", summary.state);
        return;
    }
    summary.state = format!("{}, but {state}", up(status));
    if summary.severity != "critical" {
        let is_everywhere = others.len() + 1 == status.nodes.len();
        summary.severity = if is_everywhere { "critical" } else { "warning" }.into();
        summary.risk.clone_from(&problem.risk);
    }
}

fn up(status: &StatusResponse) -> String {
    match status.nodes.len() {
        1 => "1 of 1 nodes is up".to_owned(),
        count => format!("{count} of {count} nodes are up"),
    }
}

fn all_up(status: &StatusResponse, situation: &Situation) -> Summary {
    let (count, up) = (status.nodes.len(), up(status));
    let problem = status.nodes.iter().find_map(|node| {
        let (name, report) = (name(node), node.report.as_ref()?);
        match (report.status.as_str(), report.hints_pending) {
            ("ok", 0) => None,
            ("ok", hints) => Some(format!("{name} has {hints} undelivered hints")),
            (status, _) if report.reason.is_empty() => Some(format!("{name} is {status}")),
            (status, _) => Some(format!("{name} is {status} ({})", report.reason)),
        }
    });
    if problem.is_none() && (count == 1 || status.write_quorum == 1) {
        let risk = "an acknowledged write may have only one copy";
        return summary("ok", up, risk, "don't kill a node whose data you need");
    }
    match problem.or_else(|| situation.reasons_against_stopping.first().cloned()) {
        None if has_protected_entries(status) => {
            let advice = "run `shard-cache node safe-to-stop` before you stop one";
            summary("ok", up, "", advice)
        }
        None => summary("ok", up, "", "any one may be stopped"),
        Some(problem) => {
            let state = format!("{up}, but {problem}");
            let (severity, risk) = risk(status, situation);
            summary(severity, state, &risk, "don't stop a node now")
        }
    }
}

fn has_protected_entries(status: &StatusResponse) -> bool {
    let reports = status.nodes.iter().filter_map(|it| it.report.as_ref());
    let mut protected = reports.filter_map(|it| it.protected_entries);
    protected.any(|it| it.entries > 0)
}

fn unreachable(status: &StatusResponse, missing: &[&NodeStatus], situation: &Situation) -> Summary {
    let names = listed(&Vec::from_iter(missing.iter().map(|it| name(it))));
    let verb = if missing.len() == 1 { "is" } else { "are" };
    let state = format!("{names} {verb} unreachable");
    let (severity, mut risk) = risk(status, situation);
    if status.write_quorum == 1 && risk == NO_LOSS {
        risk = "writes with only one copy may be lost".to_owned();
    }
    Summary {
        since_millis: situation.failing_since_millis.unwrap_or(0),
        ..summary(severity, state, &risk, "")
    }
}

/// The severity and the risk of a problem. A slot with a quorum has all its acknowledged writes.
fn risk(status: &StatusResponse, situation: &Situation) -> (&'static str, String) {
    let share = match (100.0 * situation.unavailable_ratio).ceil() {
        percent if percent > 0.0 => format!("{percent} %"),
        // Only the owners of a slot know whether its data has arrived.
        _ if !awaited(status).is_empty() => "some".to_owned(),
        _ => return ("warning", NO_LOSS.to_owned()),
    };
    let risk = format!("{share} of the keys are unavailable, and data may be lost");
    ("critical", risk)
}

fn summary(severity: &str, state: String, risk: &str, advice: &str) -> Summary {
    Summary {
        severity: severity.to_owned(),
        state,
        since_millis: 0,
        risk: risk.to_owned(),
        advice: advice.to_owned(),
    }
}
