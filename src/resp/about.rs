//! Commands about the node, which replies like a Redis server: INFO, CONFIG GET, COMMAND, HELLO, TIME, PING and ECHO.

use super::{
    Port,
    command::About,
    pattern::Pattern,
    reply::{Protocol, Reply},
    row::Row,
    table::{self, rows},
};
use crate::{
    key::DATABASES,
    telemetry::{Api, Lookup, Snapshot},
};

/// The Redis version that the node reports. Clients use it to decide which commands are available.
pub(super) const REDIS_VERSION: &str = "7.2.4";

pub(super) fn answer(port: &Port, question: About) -> Reply {
    match question {
        About::Ping(None) => Reply::Status("PONG"),
        About::Ping(Some(text)) | About::Echo(text) => Reply::Bytes(text),
        About::Time => time(port.guard.clock.system_millis()),
        About::Info(sections) => info(port, &sections),
        About::Config(patterns) => {
            let settings = settings(&port.guard.queries.snapshot());
            Reply::Map(matching_settings(&settings, &patterns))
        }
        About::Fixed(reply) => reply,
        About::CommandCount => Reply::count(rows().count()),
        About::Commands(None) => Reply::Array(rows().map(command_info).collect()),
        About::Commands(Some(names)) => {
            let found = names.iter().map(|name| {
                let row = table::find(name.as_bytes());
                row.map_or(Reply::Null, command_info)
            });
            Reply::Array(found.collect())
        }
    }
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

/// The reply to HELLO. `id` is the number of the connection.
pub(super) fn hello(protocol: Protocol, id: i64) -> Reply {
    let number = match protocol {
        Protocol::Resp2 => 2,
        Protocol::Resp3 => 3,
    };
    let fields = [
        ("server", Reply::text("redis")),
        ("version", Reply::text(REDIS_VERSION)),
        ("proto", Reply::Integer(number)),
        ("id", Reply::Integer(id)),
        ("mode", Reply::text("standalone")),
        ("role", Reply::text("master")),
        ("modules", Reply::Array(Vec::new())),
    ];
    Reply::Map(
        fields
            .into_iter()
            .map(|(name, value)| (Reply::text(name), value))
            .collect(),
    )
}

/// The reply to TIME: the Unix time in seconds, and the microseconds within the second.
pub(super) fn time(wall_millis: u64) -> Reply {
    let parts = [wall_millis / 1000, wall_millis % 1000 * 1000];
    Reply::Array(parts.map(|part| Reply::text(part.to_string())).to_vec())
}

/// An element of the reply to COMMAND: name, arity, flags, first key, last key, and step.
fn command_info(row: &Row) -> Reply {
    let (first, last, step) = row.keys;
    let flag = match (row.is_write, first) {
        (true, _) => "write",
        (false, 0) => "fast",
        (false, _) => "readonly",
    };
    let places = [first, last, step].map(|place| Reply::Integer(place.into()));
    let row = [
        Reply::text(row.name),
        Reply::Integer(row.arity.into()),
        Reply::Array(vec![Reply::Status(flag)]),
    ];
    Reply::Array(row.into_iter().chain(places).collect())
}

/// The settings that CONFIG GET returns.
fn settings(snapshot: &Snapshot) -> Vec<(&'static str, String)> {
    let text = str::to_owned;
    vec![
        ("appendonly", text("no")),
        ("databases", DATABASES.to_string()),
        ("maxmemory", snapshot.memory_limit_bytes.to_string()),
        ("maxmemory-policy", text("allkeys-lru")),
        ("save", String::new()),
        ("timeout", text("0")),
    ]
}

/// The reply to INFO. It contains the fields that clients and monitoring tools read. Unknown sections are omitted.
fn info(port: &Port, requested: &[String]) -> Reply {
    let snapshot = port.guard.queries.snapshot();
    let is_requested = |section: &str| {
        let all = ["all", "default", "everything"];
        requested.is_empty()
            || requested
                .iter()
                .any(|it| it.eq_ignore_ascii_case(section) || all.contains(&it.as_str()))
    };
    let mut text = String::new();
    for (section, lines) in sections(port, &snapshot) {
        if !is_requested(section) {
            continue;
        }
        if !text.is_empty() {
            text.push_str("\r\n");
        }
        text.push_str(&format!("# {section}\r\n"));
        for (name, value) in lines {
            text.push_str(&format!("{name}:{value}\r\n"));
        }
    }
    Reply::Text(text.into())
}

type Lines = Vec<(&'static str, String)>;

/// All sections of INFO.
fn sections(port: &Port, snapshot: &Snapshot) -> [(&'static str, Lines); 9] {
    let metrics = &port.guard.metrics;
    let lookups = |found| metrics.lookups.get(found).get().to_string();
    let requests = metrics.requests.each();
    let requests = requests.filter(|((api, _, _), _)| *api == Api::Resp);
    let requests: u64 = requests.map(|(_, count)| count.get()).sum();
    let received = metrics.request_bytes.get(Api::Resp).get();
    let sent = metrics.response_bytes.get(Api::Resp).get();
    let text = str::to_owned;
    // Clients wait and retry while `loading` is 1.
    let is_serving = port.guard.coordinator.check_serving().is_ok();
    let loading = if is_serving { "0" } else { "1" };
    let uptime = snapshot.uptime_seconds as u64;
    let process = &snapshot.process;
    let keyspace = if snapshot.entries > 0 {
        vec![(
            "db0",
            format!("keys={},expires=0,avg_ttl=0", snapshot.entries),
        )]
    } else {
        Vec::new()
    };
    [
        (
            "Server",
            vec![
                ("redis_version", text(REDIS_VERSION)),
                ("server_name", text("shard-cache")),
                ("shard_cache_version", text(snapshot.version)),
                ("redis_mode", text("standalone")),
                ("arch_bits", usize::BITS.to_string()),
                ("process_id", std::process::id().to_string()),
                ("tcp_port", port.number.to_string()),
                ("uptime_in_seconds", uptime.to_string()),
                ("uptime_in_days", (uptime / 86_400).to_string()),
            ],
        ),
        (
            "Clients",
            vec![
                ("connected_clients", metrics.connections.get().to_string()),
                ("blocked_clients", text("0")),
            ],
        ),
        (
            "Memory",
            vec![
                ("used_memory", snapshot.memory_used_bytes.to_string()),
                ("used_memory_rss", process.resident_memory_bytes.to_string()),
                ("maxmemory", snapshot.memory_limit_bytes.to_string()),
                ("maxmemory_policy", text("allkeys-lru")),
            ],
        ),
        ("Persistence", vec![("loading", text(loading))]),
        (
            "Stats",
            vec![
                (
                    "total_connections_received",
                    port.clients.accepted().to_string(),
                ),
                ("total_commands_processed", requests.to_string()),
                ("total_net_input_bytes", received.to_string()),
                ("total_net_output_bytes", sent.to_string()),
                ("expired_keys", snapshot.expired.to_string()),
                (
                    "evicted_keys",
                    (snapshot.evictions_capacity + snapshot.evictions_memory).to_string(),
                ),
                ("keyspace_hits", lookups(Lookup::Hit)),
                ("keyspace_misses", lookups(Lookup::Miss)),
            ],
        ),
        (
            "Replication",
            vec![("role", text("master")), ("connected_slaves", text("0"))],
        ),
        (
            "CPU",
            vec![("used_cpu_user", format!("{:.6}", process.cpu_seconds))],
        ),
        ("Cluster", vec![("cluster_enabled", text("0"))]),
        ("Keyspace", keyspace),
    ]
}
