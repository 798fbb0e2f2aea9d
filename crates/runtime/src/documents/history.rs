//! The history of a cluster as JSON. The samples are serialised directly, because a tree of JSON values would need much
//! more memory.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use serde::Serialize;
use serde_json::{Value, json};
use shard_cache_proto::cluster::{
    Event, HistoryResponse, HotKey, NodeHistory, Sample, StatusResponse,
};

use super::status_document;
use crate::key::Database;

#[derive(Serialize)]
pub struct HistoryDocument<'a> {
    until_millis: u64,
    summary: Option<Value>,
    status: Option<Value>,
    hot_keys: Vec<Value>,
    latency_bounds_seconds: &'a [f64],
    nodes: Vec<NodeDocument<'a>>,
    events: Vec<Value>,
}

#[derive(Serialize)]
struct NodeDocument<'a> {
    node: &'a str,
    clock_offset_millis: i64,
    links: Vec<Value>,
    samples: Vec<SampleDocument<'a>>,
}

#[derive(Serialize)]
struct SampleDocument<'a> {
    at_millis: u64,
    duration_millis: u64,
    requests: u64,
    failed: u64,
    rejected: u64,
    hits: u64,
    misses: u64,
    local_reads: u64,
    nonlocal_reads: u64,
    evictions: u64,
    memory_bytes: u64,
    latency_counts: &'a [u64],
}

impl<'a> HistoryDocument<'a> {
    pub fn of(history: &'a HistoryResponse) -> Self {
        let summary = history.summary.as_ref().map(|it| {
            json!({
                "severity": it.severity,
                "state": it.state,
                "since_millis": Some(it.since_millis).filter(|it| *it > 0),
                "risk": it.risk,
                "advice": it.advice,
            })
        });
        let hot_keys = history.status.iter().flat_map(hot_keys);
        Self {
            until_millis: history.until_millis,
            summary,
            status: history.status.as_ref().map(status_document),
            hot_keys: hot_keys.map(hot_key_document).collect(),
            latency_bounds_seconds: &history.latency_bounds_seconds,
            nodes: history.nodes.iter().map(node_document).collect(),
            events: history.events.iter().map(event_document).collect(),
        }
    }
}

/// The hot keys of all nodes, each with the name of its node. The largest share comes first.
pub fn hot_keys(status: &StatusResponse) -> Vec<(&str, &HotKey)> {
    let nodes = status.nodes.iter();
    let nodes = nodes.filter_map(|it| it.member.as_ref().zip(it.report.as_ref()));
    let keys =
        nodes.flat_map(|(member, report)| report.hot_keys.iter().map(|it| (&*member.name, it)));
    let mut keys = Vec::from_iter(keys);
    keys.sort_by(|(_, a), (_, b)| b.share.total_cmp(&a.share));
    keys
}

fn hot_key_document((node, hot): (&str, &HotKey)) -> Value {
    let is_named = !hot.key.is_empty() && !Database::is_internal(&hot.key);
    let named = is_named.then(|| Database::of_stored(&hot.key));
    json!({
        "node": node,
        "hash": format!("{:016x}", hot.hash),
        "share": hot.share,
        "database": named.map(|(database, _)| database.number()),
        "key": named.map(|(_, name)| BASE64_URL_SAFE_NO_PAD.encode(name)),
    })
}

fn node_document(history: &NodeHistory) -> NodeDocument<'_> {
    let links = history.links.iter().map(|it| {
        json!({ "peer": it.peer, "state": it.state, "round_trip_micros": it.round_trip_micros })
    });
    NodeDocument {
        node: &history.node,
        clock_offset_millis: history.clock_offset_millis,
        links: links.collect(),
        samples: history.samples.iter().map(sample_document).collect(),
    }
}

fn sample_document(sample: &Sample) -> SampleDocument<'_> {
    SampleDocument {
        at_millis: sample.at_millis,
        duration_millis: sample.duration_millis,
        requests: sample.requests,
        failed: sample.failed,
        rejected: sample.rejected,
        hits: sample.hits,
        misses: sample.misses,
        local_reads: sample.local_reads,
        nonlocal_reads: sample.nonlocal_reads,
        evictions: sample.evictions,
        memory_bytes: sample.memory_bytes,
        latency_counts: &sample.latency_counts,
    }
}

pub fn event_document(event: &Event) -> Value {
    json!({
        "at_millis": event.at_millis,
        "kind": event.kind,
        "node": event.node,
        "text": event.text,
        "observer": event.observer,
    })
}
