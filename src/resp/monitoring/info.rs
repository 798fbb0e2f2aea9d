//! INFO. A field has a measured value, or a constant that is true of every node. Other fields of Redis are omitted.

use super::{fields::Fields, memory, samples::Totals, settings::clients_max};
use crate::{
    notifications::TopicKind,
    resp::{Port, clients::PortKind, commands::table::REDIS_VERSION, wire::reply::Reply},
    sync::lock,
    telemetry::{ConnectionEnd, Lookup, Snapshot},
};

/// The position in the replication stream that all nodes report. Lettuce does not use a replica whose position is 0.
pub(in crate::resp) const REPLICATION_OFFSET: i64 = 1;

type WriteSection = fn(&Source<'_>, &mut Fields);

/// The sections in the order of the reply, and the functions that write them.
const SECTIONS: [(&str, WriteSection); 11] = [
    ("Server", server),
    ("Clients", clients),
    ("Memory", |it, fields| {
        memory::info(it.port, &it.snapshot, fields)
    }),
    ("Persistence", persistence),
    ("Stats", stats),
    ("Replication", replication),
    ("CPU", cpu),
    ("Commandstats", commands),
    ("Errorstats", errors),
    ("Cluster", |it, fields| {
        fields.add("cluster_enabled", u8::from(it.kind == PortKind::Cluster))
    }),
    ("Keyspace", keyspace),
];

/// What the sections describe.
struct Source<'a> {
    port: &'a Port,
    kind: PortKind,
    snapshot: Snapshot,
    /// The host and port of the primary, if the client knows this node as a replica.
    primary: Option<(String, u16)>,
}

/// The reply to INFO. `requested` has the names of sections in lower case. Unknown sections are omitted.
pub(in crate::resp) fn reply(
    port: &Port,
    kind: PortKind,
    primary: Option<(String, u16)>,
    requested: &[String],
) -> Reply {
    let has = |name: &str| requested.iter().any(|it| it.eq_ignore_ascii_case(name));
    let has_all = has("all") || has("everything");
    let has_default = requested.is_empty() || has("default");
    let source = Source {
        port,
        kind,
        snapshot: port.guard.queries.snapshot(),
        primary,
    };
    let mut fields = Fields(String::new());
    for (title, write) in SECTIONS {
        if has_all || has(title) || (has_default && title != "Commandstats") {
            let separator = if fields.0.is_empty() { "" } else { "\r\n" };
            fields.0.extend([separator, "# ", title, "\r\n"]);
            write(&source, &mut fields);
        }
    }
    Reply::Text(fields.0.into())
}

fn server(
    Source {
        port,
        kind,
        snapshot,
        ..
    }: &Source<'_>,
    fields: &mut Fields,
) {
    let system = rustix::system::uname();
    let system =
        [system.sysname(), system.release(), system.machine()].map(|it| it.to_string_lossy());
    let uptime = snapshot.uptime_seconds as u64;
    fields.add("redis_version", REDIS_VERSION);
    fields.add("server_name", "shard-cache");
    fields.add("shard_cache_version", snapshot.version);
    fields.add("redis_mode", kind.mode());
    fields.add("os", system.join(" "));
    fields.add("arch_bits", usize::BITS);
    fields.add("process_id", std::process::id());
    fields.add("run_id", &port.monitoring.run_id);
    fields.add("tcp_port", port.number);
    fields.add("server_time_usec", port.guard.clock.system_millis() * 1000);
    fields.add("uptime_in_seconds", uptime);
    fields.add("uptime_in_days", uptime / 86_400);
}

fn clients(Source { port, .. }: &Source<'_>, fields: &mut Fields) {
    let metrics = &port.guard.metrics;
    fields.add("connected_clients", port.clients.count());
    fields.add("maxclients", clients_max(port));
    fields.add("blocked_clients", metrics.blocked_clients.get());
    let (keys, keys_of_groups) = port.waiters.count_keys();
    fields.add("total_blocking_keys", keys);
    fields.add("total_blocking_keys_on_nokey", keys_of_groups);
    fields.add("tracking_clients", metrics.tracking_clients.get());
    fields.add("pubsub_clients", port.clients.subscribers());
}

/// The log stands for the append-only file. The other values are those of a Redis server that has never saved its data.
fn persistence(Source { port, .. }: &Source<'_>, fields: &mut Fields) {
    // Clients wait and retry while `loading` is 1.
    fields.add(
        "loading",
        u8::from(port.guard.coordinator.check_serving().is_err()),
    );
    fields.add_all(
        0,
        "async_loading rdb_bgsave_in_progress rdb_saves rdb_last_cow_size",
    );
    fields.add_all(-1, "rdb_last_bgsave_time_sec rdb_current_bgsave_time_sec");
    let (wal, metrics) = (&port.guard.wal, &port.guard.metrics);
    fields.add("aof_enabled", u8::from(wal.is_enabled()));
    fields.add_all(
        0,
        "aof_rewrite_in_progress aof_rewrite_scheduled aof_last_cow_size",
    );
    fields.add_all(-1, "aof_last_rewrite_time_sec aof_current_rewrite_time_sec");
    fields.add_all("ok", "rdb_last_bgsave_status aof_last_bgrewrite_status");
    let is_stalled = wal.stall().is_some();
    let is_ok = wal.failure().is_none() && !is_stalled;
    fields.add("aof_last_write_status", if is_ok { "ok" } else { "err" });
    if wal.is_enabled() {
        fields.add("aof_current_size", metrics.persistence_bytes.get());
        fields.add("aof_pending_bio_fsync", u8::from(is_stalled));
    }
}

fn stats(Source { port, snapshot, .. }: &Source<'_>, fields: &mut Fields) {
    use ConnectionEnd::{Address, Backlog, Handshakes, Room, Unread};
    let metrics = &port.guard.metrics;
    let ended = |reasons: &[ConnectionEnd]| -> u64 {
        reasons
            .iter()
            .map(|it| metrics.connections_ended.get(*it).get())
            .sum()
    };
    fields.add("total_connections_received", port.clients.accepted());
    traffic(port, fields);
    fields.add("rejected_connections", ended(&[Room, Address, Handshakes]));
    fields.add(
        "client_output_buffer_limit_disconnections",
        ended(&[Unread, Backlog]),
    );
    fields.add("expired_keys", snapshot.expired);
    fields.add(
        "evicted_keys",
        snapshot.evictions_capacity + snapshot.evictions_memory,
    );
    fields.add("keyspace_hits", metrics.lookups.get(Lookup::Hit).get());
    fields.add("keyspace_misses", metrics.lookups.get(Lookup::Miss).get());
    topics(port, fields);
    fields.add("tracking_total_keys", metrics.watched_keys.get());
    fields.add("tracking_total_prefixes", metrics.watched_prefixes.get());
    fields.add("total_error_replies", port.monitoring.errors.total.get());
    fields.add_all(
        0,
        "sync_full sync_partial_ok sync_partial_err latest_fork_usec total_forks migrate_cached_sockets",
    );
}

fn traffic(port: &Port, fields: &mut Fields) {
    let now = Totals::read(port);
    let samples = lock(&port.monitoring.samples);
    let kibibytes = |counter| format!("{:.2}", samples.rate(&now, counter) / 1024.0);
    fields.add("total_commands_processed", now.commands);
    fields.add(
        "instantaneous_ops_per_sec",
        samples.rate(&now, |it| it.commands).round(),
    );
    fields.add("total_net_input_bytes", now.received_bytes);
    fields.add("total_net_output_bytes", now.sent_bytes);
    fields.add(
        "instantaneous_input_kbps",
        kibibytes(|it| it.received_bytes),
    );
    fields.add("instantaneous_output_kbps", kibibytes(|it| it.sent_bytes));
}

fn topics(port: &Port, fields: &mut Fields) {
    let [channels, patterns, shard_channels] = [
        TopicKind::Channel,
        TopicKind::Pattern,
        TopicKind::ShardChannel,
    ]
    .map(|kind| port.guard.notifications.count_own_topics(kind));
    fields.add("pubsub_channels", channels);
    fields.add("pubsub_patterns", patterns);
    fields.add("pubsubshard_channels", shard_channels);
}

/// The role agrees with CLUSTER NODES. Every node accepts writes, and none uses the replication protocol of Redis.
fn replication(Source { primary, .. }: &Source<'_>, fields: &mut Fields) {
    fields.add("role", if primary.is_some() { "slave" } else { "master" });
    if let Some((host, port)) = primary {
        fields.add("master_host", host);
        fields.add("master_port", port);
        fields.add("master_link_status", "up");
        fields.add("slave_repl_offset", REPLICATION_OFFSET);
        fields.add("slave_read_only", 0);
    }
    fields.add("connected_slaves", 0);
    fields.add("master_repl_offset", REPLICATION_OFFSET);
    fields.add("second_repl_offset", -1);
    fields.add_all(
        0,
        "repl_backlog_active repl_backlog_size repl_backlog_first_byte_offset repl_backlog_histlen",
    );
}

fn cpu(Source { snapshot, .. }: &Source<'_>, fields: &mut Fields) {
    let (all, system) = (
        snapshot.process.cpu_seconds,
        snapshot.process.cpu_system_seconds,
    );
    fields.add("used_cpu_sys", format_args!("{system:.6}"));
    fields.add("used_cpu_user", format_args!("{:.6}", all - system));
    fields.add_all("0.000000", "used_cpu_sys_children used_cpu_user_children");
}

fn commands(Source { port, .. }: &Source<'_>, fields: &mut Fields) {
    for totals in port.monitoring.commands.totals() {
        let (calls, micros) = (totals.calls(), totals.nanos / 1000);
        let mean = totals.nanos as f64 / 1000.0 / calls as f64;
        fields.add(
            format_args!("cmdstat_{}", totals.name),
            format_args!("calls={calls},usec={micros},usec_per_call={mean:.2}"),
        );
    }
}

fn errors(Source { port, .. }: &Source<'_>, fields: &mut Fields) {
    for (code, count) in port.monitoring.errors.by_code() {
        fields.add(
            format_args!("errorstat_{code}"),
            format_args!("count={count}"),
        );
    }
}

fn keyspace(Source { port, .. }: &Source<'_>, fields: &mut Fields) {
    let (databases, now_millis) = (
        port.guard.queries.databases(),
        port.guard.coordinator.now_millis(),
    );
    for (number, totals) in databases.iter().enumerate().filter(|(_, it)| it.keys > 0) {
        let (keys, expiring, ttl) = (
            totals.keys,
            totals.expiring,
            totals.mean_expiry().saturating_sub(now_millis),
        );
        fields.add(
            format_args!("db{number}"),
            format_args!("keys={keys},expires={expiring},avg_ttl={ttl}"),
        );
    }
}
