//! JSON documents that the command line and the HTTP port share. This file has those of the cluster's status.

pub mod explanation;
pub mod history;
pub mod usage;

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use shard_cache_proto::cluster::{Member, NodeReport, StatusResponse};

pub fn status_document(status: &StatusResponse) -> Value {
    let nodes: Vec<_> = status
        .nodes
        .iter()
        .map(|node| {
            json!({
                "member": node.member.as_ref().map(member_document),
                "report": node.report.as_ref().map(report_document),
                "error": if node.error.is_empty() { Value::Null } else { node.error.as_str().into() },
            })
        })
        .collect();
    let views: Vec<_> = status
        .views
        .iter()
        .map(|view| {
            json!({
                "hash": view.hash,
                "seen_by": view.seen_by,
                "alive": view.alive,
                "not_alive": view.not_alive,
            })
        })
        .collect();
    json!({
        "cluster_id": status.cluster_id,
        "asked": status.asked,
        "rings_agree": status.rings_agree,
        "views_agree": status.views_agree,
        "views": views,
        "placement_warnings": status.placement_warnings,
        "notes": status.notes,
        "next_steps": next_steps_document(status),
        "replication_factor": status.replication_factor,
        "read_quorum": status.read_quorum,
        "write_quorum": status.write_quorum,
        "nodes": nodes,
    })
}

pub fn next_steps_document(status: &StatusResponse) -> Value {
    let steps = status.next_steps.iter().map(|it| {
        json!({ "action": it.action, "targets": it.targets, "text": it.text, "loses_data": it.loses_data })
    });
    steps.collect()
}

fn report_document(report: &NodeReport) -> Value {
    let hot_keys: Vec<_> = report
        .hot_keys
        .iter()
        .map(|hot| {
            json!({
                "key": (!hot.key.is_empty()).then(|| String::from_utf8_lossy(&hot.key)),
                "key_base64": (!hot.key.is_empty()).then(|| BASE64_URL_SAFE_NO_PAD.encode(&hot.key)),
                "hash": format!("{:016x}", hot.hash),
                "share": hot.share,
            })
        })
        .collect();
    let problems = report.problems.iter();
    let problems = problems.map(
        |it| json!({ "kind": it.kind, "text": it.text, "risk": it.risk, "advice": it.advice }),
    );
    json!({
        "status": report.status,
        "problems": Vec::from_iter(problems),
        "reason": report.reason,
        "slow": report.slow,
        "version": report.version,
        "uptime_seconds": report.uptime_seconds,
        "entries": report.entries,
        "memory_bytes": report.memory_bytes,
        "memory_limit_bytes": report.memory_limit_bytes,
        "hints_pending": report.hints_pending,
        "members_alive": report.members_alive,
        "view_hash": report.view_hash,
        "ring_hash": report.ring_hash,
        "owned_ratio": report.owned_ratio,
        "operations_total": report.operations_total,
        "hits_total": report.hits_total,
        "misses_total": report.misses_total,
        "evictions_total": report.evictions_total,
        "slots_unsettled": report.slots_unsettled,
        "slots_wanting": report.slots_wanting,
        "hot_keys": hot_keys,
        "security": report.security,
        "secrets": report.secrets.iter().map(|name| format!("{name:08x}")).collect::<Vec<_>>(),
    })
}

/// A member as JSON. Ids are strings, because many JSON parsers lose precision above 2^53.
pub fn member_document(member: &Member) -> Value {
    json!({
        "name": member.name,
        "node_id": format!("{:016x}", member.node_id),
        "boot_id": format!("{:016x}", member.boot_id),
        "liveness": member.liveness,
        "phase": member.phase,
        "in_ring": member.in_ring,
        "peer_address": member.peer_address,
        "grpc_address": member.grpc_address,
        "http_address": member.http_address,
        "zone": member.zone,
        "replica_set": member.replica_set,
        "protocol_max": (member.protocol_max > 0).then_some(member.protocol_max),
    })
}

/// Removes the names of hot keys from a status report for a client that is not an operator. The hashes of the keys
/// remain.
pub fn hide_keys(status: &mut StatusResponse) {
    let reports = status
        .nodes
        .iter_mut()
        .filter_map(|node| node.report.as_mut());
    for hot in reports.flat_map(|report| &mut report.hot_keys) {
        hot.key.clear();
    }
}
