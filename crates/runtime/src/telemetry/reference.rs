//! The reference of all metrics, generated from their registration. `shard-cache metrics` prints it, and a test checks
//! that `docs/metrics.md` is up to date.

use std::{collections::BTreeMap, fmt::Write as _};

use shard_cache_membership::identity::NodeId;

use super::{
    Metrics,
    exposition::{Sample, comment, types},
    machine::{AllocatorFigures, RuntimeFigures},
    snapshot::{PeerHints, Snapshot},
};

/// One metric with all its series.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Family {
    /// The name in Prometheus.
    pub name: String,
    /// `counter`, `gauge` or `histogram`.
    pub kind: String,
    /// The labels with their possible values. For labels in [`OPEN_LABELS`], the list of values is empty.
    pub labels: Vec<(String, Vec<String>)>,
    /// Empty for numbers without a unit.
    pub unit: &'static str,
    pub meaning: String,
}

/// Labels whose values depend on the cluster, with their descriptions. The size of the cluster limits the number of
/// values.
pub const OPEN_LABELS: &[(&str, &str)] = &[
    ("key_hash", "hash of a hot key"),
    ("peer", "node name of a member, as in `cluster members`"),
    (
        "runtime",
        "`main`, and `lane-0`, `lane-1` and so on for the threads that serve connections of clients and nodes",
    ),
    ("version", "version of the program"),
    ("cluster_id", "`cluster.id` of the node"),
];

/// Units by the suffix of a metric's name. The first match applies.
const UNITS: &[(&str, &str)] = &[
    ("_timestamp_seconds", "seconds since the Unix epoch"),
    ("process_start_time_seconds", "seconds since the Unix epoch"),
    ("_seconds", "seconds"),
    ("_bytes", "bytes"),
    ("_ratio", "0 to 1"),
];

const HEAD: &str = "\
# Metrics

Each node serves its metrics at `/metrics` of the HTTP port. The format depends on the request:

| request | format |
|---|---|
| default | Prometheus text 0.0.4 |
| `Accept: application/openmetrics-text`, or `?format=openmetrics` | OpenMetrics, with exemplars |
| `Accept: application/json`, or `?format=json` | JSON |

- **Series.** All series exist from the start with the value 0, so that `rate()` works from the first scrape. A series
  with the label `peer` exists as soon as the node knows this peer. Series for hot keys and clock skews exist only
  while they have a current value.
- **Cardinality.** No label contains data from clients, except for hashes of at most ten hot keys.
- **Exemplars.** In OpenMetrics, each bucket of `shardcache_request_duration_seconds` has the `trace_id` of its latest
  sampled request: see [traces](observability.md#traces). Prometheus stores exemplars only with
  `--enable-feature=exemplar-storage`.

[Observability](observability.md) describes the alerts and dashboards, and the [glossary](glossary.md) the terms. All
values are for the node that serves them. `shard-cache metrics` generates this page.

";

/// The end of the page: explanations of label values, and the counterparts of metrics in Cassandra and ScyllaDB.
const TAIL: &str = r#"
Other values of labels that are not obvious:

- `access_denied_total`: `no_token` (the request has no token), `wrong_token` (the token belongs to no user),
  `certificate` (the client has no trusted certificate), `right` (the user has no permission for the key or command),
  `plain` (the connection does not use TLS), `tolerated` (the request was accepted without credentials)
- `connections_ended_total`: `idle` (no request for too long), `room` (there were too many connections, and this one had
  been idle longest), `address` (there were too many connections from its IP address, and this one had been idle
  longest), `handshakes` (there were too many TLS handshakes at once), `header` (the header of a request did not arrive
  in time), `unread` (the client did not read its Redis replies), `backlog` (it did not read its messages or
  invalidations), `killed` (by `CLIENT KILL`)
- `coordinator_operations_total`: `ok` (enough owners took part), `degraded` (too few owners took part, which the client
  or the configuration had allowed), `unavailable` (too few owners could be reached, and nothing was changed), `unknown`
  (a write was sent, but may not have taken effect), `timeout` (too few owners answered before the deadline)
- `gossip_rejected_total`: `junk` (damaged, or not gossip), `foreign_cluster` (from another cluster), `protocol` (of an
  unsupported version), `oversize` (too large), `plain` (not encrypted), `seal` (encrypted with another secret),
  `replay` (received before, or too old), `stranger` (the sender was unknown, and did not answer when this node checked
  whether the datagram was a replay)
- `hedges_total`: `sent` (the node also asked another owner), `no_budget` (it did not, because the share of such reads
  had reached `client.hedging.ratio`)
- `hints_dropped_total`: `expired` (older than `hints.window`), `overflow` (the hints exceeded their memory limit),
  `superseded` (replaced by a newer write of the key), `peer_gone` (the owner was removed from the cluster), `operator`
  (an operator ran `node hints drop`)
- `hints_retried_total`, `pull_retries_total`: `refused` (the receiver rejected records, usually because its clock is
  behind), `failed` (the call between the nodes failed)
- `nonlocal_reads_total`: `one_owner` (this node is no owner, and one owner has answered from its own copy), `not_owner`
  (it is no owner, and has asked a quorum), `no_permit` (it has too few permits), `unconfirmed` (its copy is not known to be
  current), `no_record` (it has no value, and other owners may have one), `blocked` (a transaction, a pipeline or a write with
  an unknown outcome holds the key), `several_keys` (another key of the command was not local), `requested` (the settings, the
  consistency level or the command need a quorum)
- `peers_refused_total`: `plain` (not encrypted), `secret` (the other side does not have the cluster secret),
  `handshakes` (there were too many TLS handshakes at once)
- `replica_requests_total`: `newer` (the owner holds a newer version of the key), `wrong_config` (the owner and the
  coordinator know different owners of the slot), `drift` (a timestamp is too far ahead of a node's clock), `shed` (the
  owner has no memory for the value), `no_base` (the owner lacks the value to which a patch or a reference applies, and
  fetches it), `unsettled` (the owner first has to copy the slot, or an unfinished update of the
  key has to be completed), `leased` (a Redis transaction holds the lease of the key), `expired` (the deadline had passed
  when the request arrived), `unreachable` (the connection to the owner was lost, or its send queue was full)
- `requests_shed_total`: `concurrency` (too many requests in progress), `cpu` (CPU utilisation too high), `transit` (no
  memory for a large request or response)

## Coming from Cassandra or ScyllaDB

| metric | Cassandra | ScyllaDB | shard-cache, without the prefix `shardcache_` |
|---|---|---|---|
| Coordinator latency | `ClientRequest.{Read,Write}.Latency` | `scylla_storage_proxy_coordinator_{read,write}_latency` | `coordinator_duration_seconds` |
| Timeouts | `ClientRequest.{Read,Write}.Timeouts` | `scylla_storage_proxy_coordinator_{read,write}_timeouts` | `coordinator_operations_total{outcome="timeout"}` |
| Too few reachable replicas | `ClientRequest.{Read,Write}.Unavailables` | `scylla_storage_proxy_coordinator_{read,write}_unavailable` | `coordinator_operations_total{outcome="unavailable"}` |
| Replica failures | `ClientRequest.{Read,Write}.Failures` | - | `replica_requests_total` |
| Speculative retries | `Table.SpeculativeRetries` | `scylla_storage_proxy_coordinator_speculative_{data,digest}_reads` | `hedges_total{outcome="sent"}` |
| Blocking read repair | `ReadRepair.RepairedBlocking` | `scylla_storage_proxy_coordinator_foreground_read_repairs` | `read_repairs_total{mode="blocking"}` |
| Hints | `HintsService.*`, `Storage.TotalHints` | `scylla_hints_manager_*` | `hints_written_total`, `hints_replayed_total`, `hints_dropped_total`, `hints_pending` |
| Load shedding | `DroppedMessage.*` | `scylla_transport_requests_shed` | `requests_shed_total`, `replica_requests_total{outcome="shed"}` |
| Queued tasks and utilisation | `ThreadPools.*.PendingTasks` | `scylla_scheduler_queue_length`, `scylla_reactor_utilization` | `runtime_queue_depth`, `runtime_busy_seconds_total` |
| Hits and misses | `Cache.*.{Hits,Misses}` | `scylla_cache_row_{hits,misses}` | `lookups_total` |
| Evictions | - | `scylla_cache_row_evictions` | `evictions_total` |
| Membership | `nodetool status` | `scylla_gossip_live`, `scylla_gossip_unreachable` | `members`, `member_transitions_total` |
| Repair | `nodetool repair`, `RepairMetrics` | `scylla_repair_*` | `repair_slots_compared_total`, `repair_records_total` |
| Streaming | `Streaming.*` | `scylla_streaming_*` | `slot_handoff_bytes_total`, `pulled_bytes_total` |

These work differently in shard-cache:

- **Digest reads.** One owner returns the value with its version, and the others only the version. The newest wins.
- **Conflicting writes.** The coordinator retries a write with a higher version if an owner holds a newer one
  (`restamps_total`).
- **Token range movements.** Slots change their owners one by one (`slots_unsettled`, `slot_handoff_records_total`).
- **Compaction and disks.** All data is in memory. A node reads its optional [log](persistence.md) only when it starts.
"#;

/// All metrics, sorted by name.
pub fn families() -> Vec<Family> {
    let metrics = Metrics::new();
    let snapshot = sample();
    let peer = metrics.peers.of(NodeId(1));
    let exposition = metrics.exposition(&snapshot);
    drop(peer);
    let types = types(&exposition);
    let mut families: BTreeMap<String, Family> = BTreeMap::new();
    let mut present = String::new();
    for line in exposition.lines() {
        match comment(line) {
            Some(("HELP", name, meaning)) => {
                let kind = types.get(name).copied().unwrap_or_default();
                let total = if kind == "counter" { "_total" } else { "" };
                present = format!("{name}{total}");
                let family = Family {
                    name: present.clone(),
                    kind: kind.to_owned(),
                    labels: Vec::new(),
                    unit: unit_of(name),
                    meaning: meaning.trim_end_matches('.').to_owned(),
                };
                families.insert(present.clone(), family);
            }
            Some(_) => {}
            None => {
                if let (Some(sample), Some(family)) =
                    (Sample::parse(line), families.get_mut(&present))
                {
                    family.add_labels(sample.labels);
                }
            }
        }
    }
    families.into_values().collect()
}

/// The content of `docs/metrics.md`.
pub fn document() -> String {
    let mut text = HEAD.to_owned();
    text.push_str("| metric | type | labels | unit | meaning |\n|---|---|---|---|---|\n");
    for family in families() {
        let labels = family.labels.iter().map(|(label, values)| {
            if values.is_empty() {
                format!("`{label}`")
            } else {
                format!("`{label}`: {}", values.join(", "))
            }
        });
        let labels: Vec<_> = labels.collect();
        let Family {
            name,
            kind,
            unit,
            meaning,
            ..
        } = &family;
        let name = format!("`{name}`");
        let cells: [&str; 5] = [&name, kind, &labels.join("; "), unit, meaning];
        let cells = cells.map(|cell| if cell.is_empty() { "-" } else { cell });
        // Writing to a String does not fail.
        let _ = writeln!(text, "| {} |", cells.join(" | "));
    }
    text.push_str("\nValues of labels that depend on the cluster:\n\n");
    for (label, meaning) in OPEN_LABELS {
        // Writing to a String does not fail.
        let _ = writeln!(text, "- `{label}`: {meaning}");
    }
    text.push_str(TAIL);
    text
}

fn unit_of(name: &str) -> &'static str {
    let found = UNITS.iter().find(|(ending, _)| name.ends_with(ending));
    found.map_or("", |(_, unit)| unit)
}

/// A scrape in which every metric has at least one series.
fn sample() -> Snapshot {
    let peer = || "node1".to_owned();
    Snapshot {
        version: env!("CARGO_PKG_VERSION"),
        peers: vec![(NodeId(1), peer())],
        hints: vec![PeerHints {
            peer: peer(),
            ..PeerHints::default()
        }],
        clock_skews: vec![(peer(), 0.0)],
        hot_keys: vec![(0, 0.0)],
        runtimes: vec![RuntimeFigures {
            name: "main".to_owned(),
            ..RuntimeFigures::default()
        }],
        allocator: Some(AllocatorFigures::default()),
        ..Snapshot::default()
    }
}

impl Family {
    fn add_labels(&mut self, labels: Vec<(&str, String)>) {
        for (label, value) in labels.into_iter().filter(|(label, _)| *label != "le") {
            let known = self.labels.iter().position(|(known, _)| known == label);
            let place = known.unwrap_or_else(|| {
                self.labels.push((label.to_owned(), Vec::new()));
                self.labels.len() - 1
            });
            let values = &mut self.labels[place].1;
            let is_open = OPEN_LABELS.iter().any(|(open, _)| *open == label);
            if !is_open && !values.contains(&value) {
                values.push(value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn the_document_is_up_to_date() {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/metrics.md");
        let written = std::fs::read_to_string(&file).unwrap_or_default();
        assert!(
            written == document(),
            "{} is out of date: write it with `shard-cache metrics`",
            file.display()
        );
    }

    #[test]
    fn every_metric_has_a_type_a_meaning_and_known_labels() {
        let families = families();
        assert!(families.len() > 80, "{}", families.len());
        for family in &families {
            let kinds = ["counter", "gauge", "histogram"];
            assert!(kinds.contains(&family.kind.as_str()), "{family:?}");
            assert!(!family.meaning.is_empty(), "{family:?}");
            assert_eq!(family.kind == "counter", family.name.ends_with("_total"));
        }
        let requests = families
            .iter()
            .find(|family| family.name == "shardcache_replica_requests_total")
            .unwrap();
        let labels: Vec<_> = requests.labels.iter().map(|(label, _)| label).collect();
        assert_eq!(labels, ["peer", "op", "outcome"]);
        assert_eq!(requests.labels[1].1, ["read", "write", "updates", "permit"]);
    }

    #[test]
    fn counterparts_exist() {
        let families = families();
        let rows = TAIL.lines().filter(|line| line.starts_with("| ")).skip(1);
        let ours = rows.filter_map(|row| row.rsplit(" | ").next());
        let names = ours.flat_map(|cell| cell.split('`').skip(1).step_by(2));
        let names: Vec<_> = names.collect();
        assert!(names.len() > 20, "{names:?}");
        for name in names {
            let name = name.split('{').next().unwrap_or_default();
            let name = format!("shardcache_{name}");
            assert!(families.iter().any(|family| family.name == name), "{name}");
        }
    }
}
