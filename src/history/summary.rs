//! The state of the cluster in one sentence: the problem, the risk to data, and the next step.

use shard_cache_proto::cluster::{NodeStatus, Problem, StatusResponse, Summary};

/// A sentence names at most this many nodes, and counts the rest.
const NAMES_MAX: usize = 3;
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
    /// Whether lost slots wait for `cluster accept-losses`.
    pub awaits_acceptance: bool,
    /// Why stopping a node could lose acknowledged writes.
    pub reasons_against_stopping: Vec<String>,
}

pub fn summarize(status: &StatusResponse, situation: &Situation) -> Summary {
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
    if situation.awaits_acceptance {
        summary.severity = "critical".into();
        summary.risk = "some slots have lost their data, and are unavailable".into();
        summary.advice = "run `shard-cache cluster accept-losses` to use them again".into();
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
    let others = Vec::from_iter(others.filter(has_it));
    let mut state = format!("{} {}", name(node), problem.text);
    if !others.is_empty() {
        state.push_str(&format!(", like {}", names(&others)));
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
    summary.advice.clone_from(&problem.advice);
}

fn problems(node: &NodeStatus) -> &[Problem] {
    node.report.as_ref().map_or(&[], |it| &it.problems)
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
        None => summary("ok", up, "", "any one may be stopped"),
        Some(problem) => {
            let state = format!("{up}, but {problem}");
            let (severity, risk) = risk(situation);
            summary(severity, state, &risk, "don't stop a node now")
        }
    }
}

fn unreachable(status: &StatusResponse, missing: &[&NodeStatus], situation: &Situation) -> Summary {
    let names = names(missing);
    let verb = if missing.len() == 1 { "is" } else { "are" };
    let state = format!("{names} {verb} unreachable");
    let is_in_ring = |it: &&NodeStatus| it.member.as_ref().is_some_and(|it| it.in_ring);
    let is_ring_affected = missing.iter().any(is_in_ring);
    let (severity, mut risk) = risk(situation);
    if status.write_quorum == 1 && risk == NO_LOSS {
        risk = "writes with only one copy may be lost".to_owned();
    }
    let advice = if is_ring_affected || !situation.reasons_against_stopping.is_empty() {
        format!("restart {names}, and don't stop another node")
    } else {
        format!("restart {names}, or run `shard-cache cluster forget NODE`")
    };
    Summary {
        since_millis: situation.failing_since_millis.unwrap_or(0),
        ..summary(severity, state, &risk, &advice)
    }
}

/// The severity and the risk of a problem. A slot with a quorum has all its acknowledged writes.
fn risk(situation: &Situation) -> (&'static str, String) {
    let percent = (100.0 * situation.unavailable_ratio).ceil();
    match percent > 0.0 {
        true => (
            "critical",
            format!("{percent} % of the keys are unavailable, and data may be lost"),
        ),
        false => ("warning", NO_LOSS.to_owned()),
    }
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

fn name(node: &NodeStatus) -> &str {
    node.member.as_ref().map_or("", |it| &it.name)
}

/// Returns "a", "a and b", "a, b and c", or "a, b and 5 more".
fn names(nodes: &[&NodeStatus]) -> String {
    let mut names = Vec::from_iter(nodes.iter().map(|it| name(it).to_owned()));
    if names.len() > NAMES_MAX {
        names.truncate(NAMES_MAX - 1);
        names.push(format!("{} more", nodes.len() - names.len()));
    }
    match names.split_last() {
        Some((last, rest)) if !rest.is_empty() => format!("{} and {last}", rest.join(", ")),
        _ => names.concat(),
    }
}
