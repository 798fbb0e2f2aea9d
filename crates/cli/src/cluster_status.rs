//! `shard-cache cluster status` and `health`: the state of all nodes, collected by one of them.

use std::{collections::BTreeMap, time::Duration};

use serde_json::{Value, json};
use shard_cache_client::cluster::{HotKey, Member, NodeReport, NodeStatus, StatusResponse, View};

use super::{
    connection::{QueryArguments, WaitArguments, block_on},
    exit::{Exit, Failure},
    output::{self, dash},
};
use crate::documents::{next_steps_document, status_document};

const LEGEND: &str = "\
State: U up  S suspect  D down  /  N normal  J joining  L leaving  X draining
RING and VIEW are hashes, equal on nodes that agree. OWNS is a node's share of all slots, each of which has RF owners.";

/// A key is shown as hot if it receives at least this share of a node's requests.
const HOT_SHARE_MIN: f64 = 0.05;

/// Number of characters to show of a hash.
const HASH_CHARS: usize = 8;

pub(super) fn health(wait: WaitArguments, query: &QueryArguments) -> Result<Exit, Failure> {
    let ask = async || Ok(query.connect().await?.cluster_status().await?);
    // Errors are retried as well, because the nodes may still be starting.
    let is_over = |response: &Result<_, _>| response.as_ref().is_ok_and(is_healthy);
    let status = block_on(wait.poll(ask, is_over))?;
    let (text, document) = describe_health(&status);
    query.output.print(&text, &document)?;
    Ok(if is_healthy(&status) {
        Exit::Ok
    } else {
        Exit::Degraded
    })
}

/// The output of `health` as text and as JSON.
fn describe_health(status: &StatusResponse) -> (String, Value) {
    let problems = problems(status);
    let mut text = headline(status);
    for problem in &problems {
        text.push_str(&format!("\n{problem}"));
    }
    // The other nodes do not wait for a slow node, so the cluster is healthy.
    let nodes = status
        .nodes
        .iter()
        .filter_map(|it| it.member.as_ref().zip(it.report.as_ref()));
    let slow = Vec::from_iter(nodes.filter(|it| it.1.slow).map(|it| &it.0.name));
    for name in &slow {
        text.push_str(&format!(
            "\n{name}: slow: its round trips take far longer than those of other nodes"
        ));
    }
    let notes = Vec::from_iter(status.notes.iter().chain(&status.placement_warnings));
    for note in &notes {
        text.push_str(&format!("\nnote: {note}"));
    }
    for (step, number) in status.next_steps.iter().zip(1_u32..) {
        text.push_str(&format!("\nstep {number}: {}", step.text));
    }
    let document = json!({
        "healthy": problems.is_empty(),
        "problems": problems,
        "slow": slow,
        "notes": notes,
        "next_steps": next_steps_document(status),
    });
    (text, document)
}

/// Describes each problem in one line.
fn problems(status: &StatusResponse) -> Vec<String> {
    let mut problems = Vec::new();
    if !status.rings_agree {
        problems.push("nodes use different rings".to_owned());
    }
    problems.extend(disagreement(status));
    for node in &status.nodes {
        let member = node.member.as_ref();
        let name = member.map_or("?", |member| &member.name);
        let liveness = member.map_or("?", |member| &member.liveness);
        match &node.report {
            None => problems.push(format!("{name}: no report: {}", node.error)),
            Some(report) if report.status != "ok" => {
                problems.push(format!("{name}: {}", condition(report)));
            }
            Some(_) if liveness != "alive" => problems.push(format!("{name}: {liveness}")),
            Some(_) => {}
        }
    }
    problems
}

/// Lists the different views of the members, if nodes disagree.
fn disagreement(status: &StatusResponse) -> Vec<String> {
    if status.views_agree {
        return Vec::new();
    }
    let line = |view: &View| {
        let observers = view.seen_by.join(", ");
        let alive = match view.alive.as_slice() {
            [] => format!("another view, {}", short_hash(&view.hash)),
            alive => format!("{} alive", alive.join(", ")),
        };
        let not = match view.not_alive.as_slice() {
            [] => String::new(),
            not => format!(", not {}", not.join(", ")),
        };
        let verb = if view.seen_by.len() == 1 {
            "sees"
        } else {
            "see"
        };
        format!("views differ: {observers} {verb} {alive}{not}")
    };
    status.views.iter().map(line).collect()
}

pub(super) fn run(exit_code: bool, query: &QueryArguments) -> Result<Exit, Failure> {
    let mut status = query.call(async |client| client.cluster_status().await)?;
    status.nodes.sort_by(|a, b| order(a).cmp(&order(b)));
    query
        .output
        .print(&render(&status), &status_document(&status))?;
    let degraded = exit_code && !is_healthy(&status);
    Ok(if degraded { Exit::Degraded } else { Exit::Ok })
}

fn order(node: &NodeStatus) -> [&str; 3] {
    node.member
        .as_ref()
        .map_or([""; 3], |it| [&it.replica_set, &it.zone, &it.name])
}

/// Whether all nodes are healthy and agree.
pub(super) fn is_healthy(status: &StatusResponse) -> bool {
    problems(status).is_empty()
}

fn render(status: &StatusResponse) -> String {
    let columns = [
        "--",
        "NODE",
        "ADDRESS",
        "ZONE",
        ">OWNS",
        ">ENTRIES",
        "MEM (LIMIT)",
        ">OPS",
        ">HIT%",
        ">HINTS",
        "UP",
        "VERSION",
        "RING",
        "VIEW",
        ">PROTOCOL",
    ];
    // Programs that parse the table expect the other columns at their places.
    let has_sets = status.nodes.iter().any(|it| !order(it)[0].is_empty());
    let columns = Vec::from_iter(columns.into_iter().chain(has_sets.then_some("SET")));
    let rows = status.nodes.iter().map(|node| {
        let mut cells = row(node);
        cells.extend(has_sets.then(|| dash(order(node)[0])));
        cells
    });
    let mut text = format!(
        "{}\n{LEGEND}\n{}",
        headline(status),
        output::table(&columns, rows)
    );
    for line in disagreement(status)
        .iter()
        .chain(&status.placement_warnings)
    {
        text.push_str(&format!("\n{line}"));
    }
    for node in &status.nodes {
        let name = node.member.as_ref().map_or("?", |member| &member.name);
        let trouble = match &node.report {
            None => format!("no report: {}", node.error),
            Some(report) => {
                let condition = Some(condition(report)).filter(|condition| condition != "ok");
                // Omits the number of unsettled slots if the node's `reason` already includes it.
                let moving = moving(report).filter(|_| !report.reason.contains("not settled"));
                let parts = [condition, moving];
                let parts: Vec<_> = parts.into_iter().flatten().collect();
                if parts.is_empty() {
                    continue;
                }
                parts.join("; ")
            }
        };
        text.push_str(&format!("\n{name}: {trouble}"));
    }
    for line in hot_keys(status).into_iter().chain(security(status)) {
        text.push_str(&format!("\n{line}"));
    }
    text
}

/// A line with the nodes' values of `security.mode` (`off`, `accept`, `send` or `require`) and the ids of their
/// secrets. `None` if all nodes are in mode `off` with the same secrets.
fn security(status: &StatusResponse) -> Option<String> {
    let mut groups: BTreeMap<(&str, &[u32]), Vec<&str>> = BTreeMap::new();
    for node in &status.nodes {
        if let (Some(member), Some(report)) = (&node.member, &node.report) {
            let mode = Some(report.security.as_str()).filter(|mode| !mode.is_empty());
            let key = (mode.unwrap_or("off"), report.secrets.as_slice());
            groups.entry(key).or_default().push(&member.name);
        }
    }
    let with = |secrets: &[u32]| match secrets {
        [] => String::new(),
        secrets => {
            let names: Vec<_> = secrets.iter().map(|name| format!("{name:08x}")).collect();
            format!(" with secrets {}", names.join(", "))
        }
    };
    let groups: Vec<_> = groups.iter().collect();
    let line = match groups.as_slice() {
        [] | [(("off", _), _)] => return None,
        [((mode @ "accept", secrets), _)] => {
            let secrets = with(secrets);
            format!("all nodes are in mode {mode}{secrets}; the next step is send")
        }
        [((mode @ "send", secrets), _)] => {
            let secrets = with(secrets);
            format!("all nodes are in mode {mode}{secrets}; the next step is require")
        }
        [((mode, secrets), _)] => format!("{mode}{}", with(secrets)),
        groups => {
            let group = |((mode, secrets), names): &(&(&str, &[u32]), &Vec<&str>)| {
                format!("{} in mode {mode}{}", names.join(", "), with(secrets))
            };
            let groups: Vec<_> = groups.iter().map(group).collect();
            format!(
                "{}; continue when all nodes are in the same mode with the same secrets",
                groups.join("; ")
            )
        }
    };
    Some(format!("security: {line}"))
}

/// Keys with a large share of a node's requests.
fn hot_keys(status: &StatusResponse) -> Vec<String> {
    let mut lines = Vec::new();
    for node in &status.nodes {
        let (Some(member), Some(report)) = (&node.member, &node.report) else {
            continue;
        };
        let is_hot = |hot: &&HotKey| hot.share >= HOT_SHARE_MIN;
        for hot in report.hot_keys.iter().filter(is_hot) {
            let key = if hot.key.is_empty() {
                format!("with hash {:016x}", hot.hash)
            } else {
                output::printable_bytes(&hot.key)
            };
            let (name, percent) = (&member.name, hot.share * 100.0);
            lines.push(format!(
                "hot key {key}: {percent:.1} % of the requests at {name}"
            ));
        }
    }
    lines
}

/// The health status of a node, and the reason that the node gives for it. A node with status ok can also have a
/// reason, such as seeds that do not respond.
fn condition(report: &NodeReport) -> String {
    match (report.status.as_str(), report.reason.as_str()) {
        (status, "") => status.to_owned(),
        ("ok", reason) => reason.to_owned(),
        (status, reason) => format!("{status}: {reason}"),
    }
}

/// Describes how many slots are not settled, if any. A slot is settled when all of its owners have a complete copy.
fn moving(report: &NodeReport) -> Option<String> {
    let (unsettled, wanting) = (report.slots_unsettled, report.slots_wanting);
    match (unsettled, wanting) {
        (0, _) => None,
        (_, 0) => Some(format!("{unsettled} slots are not settled yet")),
        _ => Some(format!(
            "{unsettled} slots are not settled yet, and this node is still copying {wanting} of them"
        )),
    }
}

fn headline(status: &StatusResponse) -> String {
    let count = |liveness: &str| {
        let is = |node: &&NodeStatus| {
            node.member
                .as_ref()
                .is_some_and(|member| member.liveness == liveness)
        };
        status.nodes.iter().filter(is).count()
    };
    let yes = |agree: bool| if agree { "yes" } else { "NO" };
    format!(
        "Cluster {} (asked {}): RF {}, R {} / W {}; {} up, {} suspect, {} down; rings agree: {}, \
         views agree: {}",
        status.cluster_id,
        status.asked,
        status.replication_factor,
        status.read_quorum,
        status.write_quorum,
        count("alive"),
        count("suspect"),
        count("down"),
        yes(status.rings_agree),
        yes(status.views_agree),
    )
}

fn row(node: &NodeStatus) -> Vec<String> {
    let member = node.member.clone().unwrap_or_default();
    let mut letters = state(&member);
    if node
        .report
        .as_ref()
        .is_some_and(|report| report.status == "draining")
    {
        letters.replace_range(1.., "X");
    }
    let of =
        |show: fn(&NodeReport) -> String| node.report.as_ref().map_or_else(|| "-".to_owned(), show);
    vec![
        letters,
        dash(&member.name),
        dash(&member.grpc_address),
        dash(&member.zone),
        of(|report| format!("{:.1}%", report.owned_ratio * 100.0)),
        of(|report| report.entries.to_string()),
        of(|report| {
            format!(
                "{} ({})",
                bytes(report.memory_bytes),
                bytes(report.memory_limit_bytes)
            )
        }),
        of(|report| report.operations_total.to_string()),
        of(hit_percent),
        of(|report| report.hints_pending.to_string()),
        of(|report| uptime(report.uptime_seconds)),
        of(|report| dash(&report.version)),
        of(|report| short_hash(&report.ring_hash)),
        of(|report| short_hash(&report.view_hash)),
        match member.protocol_max {
            0 => "-".to_owned(),
            version => version.to_string(),
        },
    ]
}

/// Liveness and phase of a member as two letters. `?` stands for an unknown value, for example from a newer release.
pub(super) fn state(member: &Member) -> String {
    let liveness = match member.liveness.as_str() {
        "alive" => 'U',
        "suspect" => 'S',
        "down" => 'D',
        _ => '?',
    };
    let phase = match member.phase.as_str() {
        "active" => 'N',
        "joining" => 'J',
        "leaving" => 'L',
        _ => '?',
    };
    format!("{liveness}{phase}")
}

fn hit_percent(report: &NodeReport) -> String {
    let reads = report.hits_total.saturating_add(report.misses_total);
    if reads == 0 {
        return "-".to_owned();
    }
    // The conversion is exact up to 2^53 reads.
    format!("{:.1}", report.hits_total as f64 * 100.0 / reads as f64)
}

pub(super) fn bytes(bytes: u64) -> String {
    bytesize::ByteSize(bytes).display().iec().to_string()
}

/// Formats a duration with its two largest units.
pub(super) fn uptime(seconds: u64) -> String {
    let text = humantime::format_duration(Duration::from_secs(seconds)).to_string();
    text.split(' ').take(2).collect()
}

fn short_hash(hash: &str) -> String {
    dash(&hash.chars().take(HASH_CHARS).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, liveness: &str) -> Member {
        Member {
            name: name.to_owned(),
            liveness: liveness.to_owned(),
            phase: "active".to_owned(),
            grpc_address: format!("{name}:8080"),
            protocol_max: 15,
            ..Member::default()
        }
    }

    fn status() -> StatusResponse {
        let report = NodeReport {
            status: "ok".to_owned(),
            version: "0.1.0".to_owned(),
            uptime_seconds: 11_530,
            entries: 3301,
            memory_bytes: 41 << 20,
            memory_limit_bytes: 512 << 20,
            ring_hash: "0123456789abcdef".to_owned(),
            view_hash: "fedcba9876543210".to_owned(),
            owned_ratio: 1.0,
            operations_total: 4120,
            hits_total: 931,
            misses_total: 69,
            ..NodeReport::default()
        };
        StatusResponse {
            cluster_id: "orders".to_owned(),
            asked: "node1".to_owned(),
            nodes: vec![
                NodeStatus {
                    member: Some(member("node1", "alive")),
                    report: Some(report),
                    error: String::new(),
                },
                NodeStatus {
                    member: Some(member("node3", "down")),
                    report: None,
                    error: "not reachable\x1b[2J".to_owned(),
                },
            ],
            rings_agree: true,
            views_agree: false,
            views: vec![View {
                hash: "fedcba9876543210".to_owned(),
                seen_by: vec!["node1".to_owned()],
                alive: vec!["node1".to_owned()],
                not_alive: vec!["node3".to_owned()],
            }],
            replication_factor: 3,
            read_quorum: 2,
            write_quorum: 2,
            ..StatusResponse::default()
        }
    }

    #[test]
    fn a_slow_node_is_named_and_is_no_problem() {
        let mut status = StatusResponse {
            views_agree: true,
            ..status()
        };
        status.nodes.truncate(1);
        status.nodes[0].report.as_mut().unwrap().slow = true;

        let (text, document) = describe_health(&status);
        assert!(text.contains("\nnode1: slow: "), "{text}");
        assert_eq!(
            document,
            json!({ "healthy": true, "problems": [], "slow": ["node1"], "notes": [], "next_steps": [] })
        );
        // The console reads this document.
        assert_eq!(status_document(&status)["nodes"][0]["report"]["slow"], true);
    }

    #[test]
    fn the_table_includes_nodes_that_are_down() {
        let expected = format!(
            "\
Cluster orders (asked node1): RF 3, R 2 / W 2; 1 up, 0 suspect, 1 down; rings agree: yes, views agree: NO
{LEGEND}
--  NODE   ADDRESS     ZONE    OWNS  ENTRIES  MEM (LIMIT)            OPS  HIT%  HINTS  UP     VERSION  RING      VIEW      PROTOCOL
UN  node1  node1:8080  -     100.0%     3301  41.0 MiB (512.0 MiB)  4120  93.1      0  3h12m  0.1.0    01234567  fedcba98        15
DN  node3  node3:8080  -          -        -  -                        -     -      -  -      -        -         -               15
views differ: node1 sees node1 alive, not node3
node3: no report: not reachable\\x1b[2J"
        );
        assert_eq!(output::printable(&render(&status())), expected);
    }

    #[test]
    fn reasons_are_shown_and_a_failed_seed_is_not_a_problem() {
        let seed = "seed db7:7946: connection refused";
        let report = |status: &str, reason: String| NodeReport {
            status: status.to_owned(),
            reason,
            ..NodeReport::default()
        };
        let mut status = status();
        status.nodes.pop();
        status.views_agree = true;
        status.nodes[0].report = Some(report("ok", seed.to_owned()));
        assert!(render(&status).ends_with("\nnode1: seed db7:7946: connection refused"));
        assert!(is_healthy(&status));
        let reason = format!("1 of 2 members; {seed}");
        status.nodes[0].report = Some(report("joining", reason));
        let line = "node1: joining: 1 of 2 members; seed db7:7946: connection refused";
        assert!(render(&status).ends_with(line));
        assert_eq!(problems(&status), [line]);
    }

    #[test]
    fn a_cluster_is_healthy_if_all_nodes_are_and_agree() {
        let mut status = status();
        assert!(!is_healthy(&status));
        status.nodes.pop();
        assert!(!is_healthy(&status));
        status.views_agree = true;
        assert!(is_healthy(&status));
    }

    #[test]
    fn json_has_base_units_and_ids_as_strings() {
        let document = status_document(&status());
        assert_eq!(document["nodes"][0]["report"]["memory_bytes"], 41 << 20);
        assert_eq!(
            document["nodes"][0]["member"]["node_id"],
            "0000000000000000"
        );
        assert_eq!(document["nodes"][1]["report"], Value::Null);
    }
}
