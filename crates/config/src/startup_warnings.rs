//! Warnings about valid settings that probably do not suit the machine or the environment.

use std::time::Duration;

use super::{
    durations::format_duration,
    fields::{Config, OnStop, TracesProtocol},
    machine,
    units::format_size,
};

/// A node may use more memory than `server.cache.max_memory`. The excess is up to `max_memory / OVERHEAD_DIVISOR +
/// OVERHEAD_BYTES`.
const OVERHEAD_DIVISOR: u64 = 20;
const OVERHEAD_BYTES: u64 = 64 << 20;
/// Longest time between the end of a graceful shutdown and the exit of the process. The last traces are exported in
/// this time.
const EXIT_TIME_MAX: Duration = Duration::from_secs(5);
/// Under load, a node copies slots at `handoff.bytes_per_second_max` divided by this number.
const HANDOFF_SLOWDOWN: u64 = 8;

/// Warnings at the start of a node. Each says which field to change. `memory_bytes` is the memory of the machine or
/// container.
pub fn startup_warnings(config: &Config, memory_bytes: u64) -> Vec<String> {
    warnings(config, memory_bytes, machine::is_pod())
}

fn warnings(config: &Config, memory_bytes: u64, is_pod: bool) -> Vec<String> {
    [
        memory(config, memory_bytes),
        grace(config).or_else(|| grace_for_handoff(config)),
        anonymous_clients(config),
        missing_seed(config, is_pod),
        collector_port(config),
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn anonymous_clients(config: &Config) -> Option<String> {
    let security = &config.security;
    let remedy = if security.users_file.is_some() || security.client_ca_file.is_some() {
        "Set security.mode to require"
    } else {
        "Create users with `shard-cache user new` and set security.users_file, or set server.bind to 127.0.0.1"
    };
    security.admits_anonymous_clients(&config.server.bind).then(|| {
        format!(
            "this node admits anonymous clients from other machines: any client that can connect may read, change and delete \
             all keys. {remedy}"
        )
    })
}

fn missing_seed(config: &Config, is_pod: bool) -> Option<String> {
    let cluster = &config.cluster;
    (is_pod && cluster.seeds.is_empty() && cluster.min_members.is_none()).then(|| {
        format!(
            "this Kubernetes pod has no seed, so it forms a cluster of its own, and shares no keys with the other pods of its \
             StatefulSet. Set cluster.seeds (SHARD_CACHE_SEED) to a headless Service of the pods that has \
             publishNotReadyAddresses, such as shard-cache-nodes:{}. For a single node, set cluster.min_members to 1",
            config.server.gossip.port
        )
    })
}

fn collector_port(config: &Config) -> Option<String> {
    let traces = &config.telemetry.traces;
    let port = traces.url()?.parse::<http::Uri>().ok()?.port_u16()?;
    let other = match (traces.protocol, port) {
        (TracesProtocol::Grpc, 4318) => "HTTP",
        (TracesProtocol::HttpProtobuf, 4317) => "gRPC",
        _ => return None,
    };
    let (protocol, remedy) = (traces.protocol.as_str(), traces.protocol.remedy());
    Some(format!(
        "traces are sent with {protocol} to port {port}, where collectors usually expect {other}: {remedy}"
    ))
}

fn memory(config: &Config, allowed: u64) -> Option<String> {
    let entries = config.server.cache.max_memory?;
    let needed = entries
        .saturating_add(entries / OVERHEAD_DIVISOR)
        .saturating_add(OVERHEAD_BYTES);
    if needed <= allowed {
        return None;
    }
    let fitting =
        allowed.saturating_sub(OVERHEAD_BYTES) / (OVERHEAD_DIVISOR + 1) * OVERHEAD_DIVISOR;
    // Whole MiB are easier to read.
    let fitting = fitting >> 20 << 20;
    Some(format!(
        "server.cache.max_memory {} needs up to {} of memory, but this machine or container has only {}, so the kernel may \
         kill the node. Provide more memory, or set max_memory to at most {}",
        format_size(entries),
        format_size(needed >> 20 << 20),
        format_size(allowed >> 20 << 20),
        format_size(fitting)
    ))
}

fn grace(config: &Config) -> Option<String> {
    let (drain, grace) = (config.node.drain_timeout, config.node.stop_grace_period);
    let needed = drain.saturating_add(EXIT_TIME_MAX);
    (!grace.is_zero() && grace < needed).then(|| {
        format!(
            "node.drain_timeout {} is too long, because the node is killed {} after SIGTERM (node.stop_grace_period). Allow {}, \
             or set drain_timeout to at most {}",
            format_duration(drain),
            format_duration(grace),
            format_duration(needed),
            format_duration(grace.saturating_sub(EXIT_TIME_MAX))
        )
    })
}

fn grace_for_handoff(config: &Config) -> Option<String> {
    let (grace, memory) = (config.node.stop_grace_period, config.memory_limit_bytes());
    let rate = (config.handoff.bytes_per_second_max as u64 / HANDOFF_SLOWDOWN).max(1);
    let needed = Duration::from_secs(memory / rate)
        .saturating_add(config.node.drain_notice)
        .saturating_add(EXIT_TIME_MAX);
    (!grace.is_zero() && grace < needed && config.on_stop() == OnStop::Leave).then(|| {
        format!(
            "the handoff of server.cache.max_memory {} can take too long under load, because the node is killed {} after SIGTERM \
             (node.stop_grace_period). Allow at least {}",
            format_size(memory >> 20 << 20),
            format_duration(grace),
            format_duration(needed)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn warnings_of(change: impl FnOnce(&mut Config)) -> Vec<String> {
        let mut config = Config::default();
        change(&mut config);
        warnings(&config, GIB, false)
    }

    #[test]
    fn the_defaults_cause_no_warning() {
        assert_eq!(warnings(&Config::default(), 1, false), [""; 0]);
    }

    #[test]
    fn anonymous_clients_from_other_machines_are_reported_with_the_remedy() {
        let tls = "certificate_file: c, key_file: k";
        for (bind, security, remedy) in [
            ("127.0.0.2, '::1'", "", None),
            ("0.0.0.0", "", Some("security.users_file")),
            (
                "127.0.0.1, 10.0.0.5",
                "secret_file: s",
                Some("security.users_file"),
            ),
            ("'::'", tls, Some("security.users_file")),
            ("'::'", "users_file: u, mode: send", Some("mode to require")),
            ("'::'", "users_file: u", None),
            ("'::'", &format!("{tls}, client_ca_file: a"), None),
        ] {
            let text = format!("server: {{bind: [{bind}]}}\nsecurity: {{{security}}}");
            let found = warnings(&crate::of_text(&text).unwrap(), GIB, false);
            assert_eq!(found.len(), usize::from(remedy.is_some()), "{text}");
            assert!(remedy.is_none_or(|it| found[0].contains(it)), "{found:?}");
        }
    }

    #[test]
    fn a_pod_needs_a_seed_or_a_number_of_members() {
        let of = |text| warnings(&crate::of_text(text).unwrap(), GIB, true);
        assert!(of("").concat().contains("Set cluster.seeds"));
        assert_eq!(of("cluster: {seeds: 'nodes:7946'}"), [""; 0]);
        assert_eq!(of("cluster: {min_members: 1}"), [""; 0]);
    }

    #[test]
    fn too_much_memory_for_entries_is_reported_with_a_suitable_size() {
        let with = |bytes| warnings_of(|config| config.server.cache.max_memory = Some(bytes));
        let [warning] = &with(GIB)[..] else {
            panic!("one line")
        };
        assert!(
            warning.contains("max_memory 1GiB needs up to 1139MiB")
                && warning.ends_with("to at most 914MiB"),
            "{warning}"
        );
        assert_eq!(with(914 << 20), [""; 0]);
    }

    #[test]
    fn a_grace_period_must_fit_the_memory_of_a_node_that_leaves() {
        let with = |seconds, on_stop| {
            warnings_of(|config| {
                config.server.cache.max_memory = Some(768 << 20);
                config.node.stop_grace_period = Duration::from_secs(seconds);
                config.node.on_stop = Some(on_stop);
            })
            .concat()
        };
        assert!(with(75, OnStop::Leave).contains("max_memory 768MiB can take too long"));
        assert_eq!([with(198, OnStop::Leave), with(75, OnStop::Stay)], ["", ""]);
    }

    #[test]
    fn a_drain_timeout_beyond_the_grace_period_is_reported_with_a_suitable_one() {
        let within = |seconds| {
            warnings_of(|config| {
                config.server.cache.max_memory = Some(128 << 20);
                config.node.stop_grace_period = Duration::from_secs(seconds);
            })
        };
        assert_eq!(within(65), [""; 0]);
        let [warning] = &within(30)[..] else {
            panic!("one line")
        };
        assert!(warning.contains("killed 30s after SIGTERM"), "{warning}");
        assert!(
            warning.ends_with("Allow 65s, or set drain_timeout to at most 25s"),
            "{warning}"
        );
    }
}
