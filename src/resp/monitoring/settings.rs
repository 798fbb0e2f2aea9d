//! CONFIG GET: the node's settings and fixed limits, by their names in Redis.

use super::slowlog;
use crate::{
    frontend::idle::IDLE_TIMEOUT,
    key::DATABASES,
    pattern::Pattern,
    resp::{
        Port,
        clients::{
            PortKind,
            mailbox::{HARD_LIMIT_BYTES, SOFT_LIMIT_BYTES, SOFT_LIMIT_TIME},
        },
        wire::reply::Reply,
    },
};

/// The reply to CONFIG GET.
pub(in crate::resp) fn reply(port: &Port, kind: PortKind, patterns: &[Pattern]) -> Reply {
    Reply::Map(matching_settings(&settings(port, kind), patterns))
}

/// The limit on connections, in the range that Redis has for `maxclients`.
pub(super) fn clients_max(port: &Port) -> u32 {
    u32::try_from(port.guard.connections.limit()).unwrap_or(u32::MAX)
}

fn settings(port: &Port, kind: PortKind) -> Vec<(&'static str, String)> {
    let (snapshot, limits) = (port.guard.queries.snapshot(), &port.guard.limits);
    let text = str::to_owned;
    let soft_seconds = SOFT_LIMIT_TIME.as_secs();
    let buffers = format!(
        "normal 0 0 0 slave 0 0 0 pubsub {HARD_LIMIT_BYTES} {SOFT_LIMIT_BYTES} {soft_seconds}"
    );
    let slow = limits.slowlog_threshold;
    vec![
        ("appendonly", text("no")),
        ("client-output-buffer-limit", buffers),
        (
            "cluster-enabled",
            text(if kind == PortKind::Cluster {
                "yes"
            } else {
                "no"
            }),
        ),
        ("databases", DATABASES.to_string()),
        (
            "latency-monitor-threshold",
            slow.as_millis().max(1).to_string(),
        ),
        ("maxclients", clients_max(port).to_string()),
        ("maxmemory", snapshot.memory_limit_bytes.to_string()),
        ("maxmemory-policy", text(snapshot.eviction)),
        (
            "notify-keyspace-events",
            port.guard.notifications.event_flags().to_string(),
        ),
        (
            "proto-max-bulk-len",
            limits
                .max_resp_value_size
                .unwrap_or(limits.max_value_size)
                .max(limits.max_key_size)
                .to_string(),
        ),
        ("save", String::new()),
        ("slowlog-log-slower-than", slow.as_micros().to_string()),
        ("slowlog-max-len", slowlog::ENTRIES_MAX.to_string()),
        ("timeout", IDLE_TIMEOUT.as_secs().to_string()),
    ]
}

/// The settings whose names match one of the patterns, ignoring case. If a pattern equals the name of a setting, the
/// reply spells that name with the client's upper and lower case.
fn matching_settings(settings: &[(&str, String)], patterns: &[Pattern]) -> Vec<(Reply, Reply)> {
    let find = |name: &str| {
        patterns.iter().find_map(|pattern| {
            if pattern.0.eq_ignore_ascii_case(name.as_bytes()) {
                return Some(Reply::Bytes(pattern.0.clone()));
            }
            let lower = Pattern(pattern.0.to_ascii_lowercase().into());
            lower.matches(name.as_bytes()).then(|| Reply::text(name))
        })
    };
    let found = settings.iter();
    found
        .filter_map(|(name, value)| Some((find(name)?, Reply::text(value))))
        .collect()
}
