//! The next steps of an operator, for `cluster health`, the console and `top`.
//!
//! Steps that lose data come last. They name the loss before the command, so that a truncated text is never harmful.

use shard_cache_proto::cluster::{NextStep, NodeStatus, StatusResponse};

use super::nodes::{listed, name, problems};

pub fn next_steps(status: &StatusResponse) -> Vec<NextStep> {
    let mut steps = match awaited(status) {
        awaited if awaited.is_empty() => for_unreachable(status),
        awaited => for_missing_quorum(status, &awaited),
    };
    for problem in status.nodes.iter().flat_map(problems) {
        if steps.iter().all(|it| it.action != problem.kind) {
            let has_it = |it: &&NodeStatus| problems(it).iter().any(|it| it.kind == problem.kind);
            let nodes = Vec::from_iter(status.nodes.iter().filter(has_it).map(name));
            let text = format!("for {}, {}", listed(&nodes), problem.advice);
            steps.push(step(&problem.kind, &nodes, text));
        }
        if let Some(last) = &problem.last_resort
            && !steps.contains(last)
        {
            steps.push(last.clone());
        }
    }
    steps.sort_by_key(|it| it.loses_data);
    steps
}

/// The names of the members that have not answered, and that a node needs for a quorum.
pub(super) fn awaited(status: &StatusResponse) -> Vec<&str> {
    let reports = status.nodes.iter().filter_map(|it| it.report.as_ref());
    let awaited = reports.flat_map(|it| &it.awaited_members);
    let mut awaited = Vec::from_iter(awaited.map(String::as_str));
    awaited.sort_unstable();
    awaited.dedup();
    awaited.retain(|member| {
        let mut nodes = status.nodes.iter();
        !nodes.any(|it| it.report.is_some() && name(it) == *member)
    });
    awaited
}

/// The steps for members that have not answered, while no node reports a missing quorum.
fn for_unreachable(status: &StatusResponse) -> Vec<NextStep> {
    let missing = || status.nodes.iter().filter(|it| it.report.is_none());
    let nodes = Vec::from_iter(missing().map(name));
    if nodes.is_empty() {
        return Vec::new();
    }
    let names = listed(&nodes);
    let network = match 2 * nodes.len() >= status.nodes.len() {
        true => cut_off(status),
        false => format!("check the network to {names}"),
    };
    let start = format!("start {names} if stopped, and don't stop another node");
    let mut steps = vec![
        step("check_network", &nodes, network),
        step("start", &nodes, start),
    ];
    if !missing().any(|it| it.member.as_ref().is_some_and(|it| it.in_ring)) {
        let text = format!("if permanently lost, run `{}`", forget_command(&nodes));
        steps.push(step("forget", &nodes, text));
    }
    steps
}

fn for_missing_quorum(status: &StatusResponse, nodes: &[&str]) -> Vec<NextStep> {
    let names = listed(nodes);
    let own = status.nodes.iter().find(|it| name(it) == status.asked);
    let own = own.and_then(|it| it.report.as_ref());
    let start = if own.is_some_and(|it| it.has_data_directory) {
        let text = format!("start {names} if stopped, on the same data directories");
        step("start", nodes, text)
    } else {
        let text = format!(
            "the unavailable keys can be deleted when nodes return empty, so start {names} only if stopped"
        );
        lossy_step("start", nodes, text)
    };
    let forget = format!(
        "as a last resort for permanently lost nodes, delete the unavailable keys with `{} --accept-losses`",
        forget_command(nodes)
    );
    vec![
        step("check_network", nodes, cut_off(status)),
        start,
        lossy_step("forget", nodes, forget),
    ]
}

fn cut_off(status: &StatusResponse) -> String {
    let asked = &status.asked;
    format!("check the network first, because {asked} may be the one that is cut off")
}

fn forget_command(nodes: &[&str]) -> String {
    format!("shard-cache cluster forget {}", nodes.join(" "))
}

fn step(action: &str, targets: &[&str], text: String) -> NextStep {
    NextStep {
        action: action.to_owned(),
        targets: targets.iter().map(|it| (*it).to_owned()).collect(),
        text,
        loses_data: false,
    }
}

pub(super) fn lossy_step(action: &str, targets: &[&str], text: String) -> NextStep {
    NextStep {
        loses_data: true,
        ..step(action, targets, text)
    }
}
