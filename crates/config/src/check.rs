//! Validates rules that involve several fields. Rules for single fields are in `rules.rs`, and `fields.rs` assigns them
//! to their fields.

use std::time::Duration;

use shard_cache_membership::config::{AgentConfig, DOWN_MEMORY_MAX, Profile};

use shard_cache_core::key::{HASH_SLOTS, KeyHash, Partitioner};

use super::{
    durations::format_duration,
    fields::{Config, GossipProfile, OnStop, RESP_VALUE_BYTES_MAX, SecurityMode, SyncPolicy},
    sections_macro::{Section as _, Violation},
    units::format_size,
};
use shard_cache_core::version::DRIFT_MAX_MILLIS;

/// Largest sum of key and value size, in bytes. It is below the size limit of messages between nodes.
const ENTRY_BYTES_MAX: usize = 8 * 1024 * 1024;
const VALUE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Time that `node.drain_timeout` must leave after `node.drain_notice` for the rest of a graceful shutdown. The node
/// needs this time even if it has no data to hand over.
const DRAIN_WORK_MIN: Duration = Duration::from_secs(4);
/// Space that the send queue for a peer needs in addition to the largest entry, in bytes.
const QUEUE_SLACK_BYTES: usize = 64 * 1024;

pub(super) fn check(config: &Config) -> Vec<Violation> {
    let mut violations = Violations(Vec::new());
    config.check("", &mut violations.0);
    slots(config, &mut violations);
    replica_set(config, &mut violations);
    quorums(config, &mut violations);
    sizes(config, &mut violations);
    durations(config, &mut violations);
    gossip(config, &mut violations);
    ports(config, &mut violations);
    traces(config, &mut violations);
    security(config, &mut violations);
    violations.0
}

struct Violations(Vec<Violation>);

impl Violations {
    fn require(&mut self, holds: bool, path: &'static str, message: impl FnOnce() -> String) {
        if !holds {
            self.0.push(Violation {
                path: path.to_owned(),
                message: message(),
            });
        }
    }
}

/// The settings of the gossip agent.
pub fn agent_config(config: &Config) -> AgentConfig {
    let profile = match config.server.gossip.profile {
        GossipProfile::Lan => Profile::Lan,
        GossipProfile::Wan => Profile::Wan,
        GossipProfile::Local => Profile::Local,
    };
    AgentConfig {
        down_memory: config.server.gossip.down_memory,
        ..AgentConfig::of_profile(profile, &config.cluster.id)
    }
}

fn gossip(config: &Config, violations: &mut Violations) {
    let agent = agent_config(config);
    violations.require(agent.validate().is_ok(), "server.gossip.down_memory", || {
        format!(
            "{} is not between {}, which is ten times the suspicion time of server.gossip.profile, and {}",
            format_duration(agent.down_memory),
            format_duration(agent.down_memory_min()),
            format_duration(DOWN_MEMORY_MAX)
        )
    });
}

fn slots(config: &Config, violations: &mut Violations) {
    let Partitioner { slots, key_hash } = config.cluster.partitioner();
    violations.require(key_hash != KeyHash::Redis || slots <= HASH_SLOTS, "cluster.slots", || {
        format!("{slots} is more than the {HASH_SLOTS} hash slots of cluster.key_hash redis; use 1024")
    });
}

fn replica_set(config: &Config, violations: &mut Violations) {
    violations.require(config.replica_set().is_some(), "node.replica_set", || {
        let name = config.node.name.as_ref();
        format!(
            "ordinal needs a node.name that ends with a number, such as cache-4, but node.name is {}",
            name.map_or_else(|| "not set".to_owned(), |it| format!("`{it}`"))
        )
    });
}

fn quorums(config: &Config, violations: &mut Violations) {
    let n = config.cluster.replication_factor;
    let (r, w) = (
        config.client.quorum.read_quorum,
        config.client.quorum.write_quorum,
    );
    let majority = n / 2 + 1;
    for (quorum, path) in [
        (r, "client.quorum.read_quorum"),
        (w, "client.quorum.write_quorum"),
    ] {
        violations.require(quorum <= n, path, || {
            format!(
                "{quorum} is more than cluster.replication_factor {n}; use {majority}, which is a majority"
            )
        });
    }
    violations.require(r + w > n, "client.quorum.read_quorum", || {
        format!(
            "read_quorum {r} + write_quorum {w} must be more than cluster.replication_factor {n}, \
             or reads can miss acknowledged writes; use {majority} for both"
        )
    });
    // Changing the owners of a slot needs a majority of its owners. A read quorum that does not overlap this majority
    // could consist only of owners that have not learned of the change.
    let overlaps_majorities = r + majority > n || r + w <= n;
    violations.require(overlaps_majorities, "client.quorum.read_quorum", || {
        format!(
            "read_quorum {r} must overlap every majority of cluster.replication_factor {n}, or reads can miss writes \
             that were acknowledged after a change of owners; use {}",
            n + 1 - majority
        )
    });
    violations.require(2 * w > n, "client.quorum.write_quorum", || {
        format!(
            "2 x write_quorum {w} must be more than cluster.replication_factor {n}, \
             or two concurrent writes can be acknowledged by different owners; use {majority}"
        )
    });
}

fn sizes(config: &Config, violations: &mut Violations) {
    let size = |bytes: usize| format_size(bytes as u64);
    let cache = &config.server.cache;
    let (value, key) = (cache.max_value_size, cache.max_key_size);
    let entry = value.saturating_add(key);
    let sum = || {
        format!(
            "max_value_size {} + max_key_size {}",
            size(value),
            size(key)
        )
    };
    violations.require(
        value <= VALUE_BYTES_MAX,
        "server.cache.max_value_size",
        || format!("{} must be at most {}", size(value), size(VALUE_BYTES_MAX)),
    );
    violations.require(key < ENTRY_BYTES_MAX, "server.cache.max_key_size", || {
        format!("{} must be less than {}", size(key), size(ENTRY_BYTES_MAX))
    });
    if let Some(resp) = config.server.resp.max_value_size {
        let fits = (1..=RESP_VALUE_BYTES_MAX).contains(&resp);
        violations.require(fits, "server.resp.max_value_size", || {
            format!(
                "{} must be 1B to {}",
                format_size(resp),
                format_size(RESP_VALUE_BYTES_MAX)
            )
        });
    }
    if let Some(memory) = cache.max_memory {
        violations.require(memory >= entry as u64, "server.cache.max_memory", || {
            format!(
                "{} is too small for one entry of {}",
                format_size(memory),
                sum()
            )
        });
    }
    let queue = config.server.peer.queue_bytes_max;
    // A larger value does not travel in one piece.
    let needed = entry.min(ENTRY_BYTES_MAX).saturating_add(QUEUE_SLACK_BYTES);
    violations.require(queue >= needed, "server.peer.queue_bytes_max", || {
        format!(
            "{} is too small for the largest entry, which needs {}",
            size(queue),
            size(needed)
        )
    });
    let (target, total) = (config.hints.target_bytes_max, config.hints.total_bytes_max);
    violations.require(target <= total, "hints.target_bytes_max", || {
        format!(
            "{} is more than hints.total_bytes_max {}",
            size(target),
            size(total)
        )
    });
}

fn durations(config: &Config, violations: &mut Violations) {
    let limits = &config.server.limits;
    let (timeout, longest) = (limits.request_timeout, limits.max_request_timeout);
    violations.require(timeout <= longest, "server.limits.request_timeout", || {
        format!(
            "{} is longer than server.limits.max_request_timeout {}",
            format_duration(timeout),
            format_duration(longest)
        )
    });
    let hedging = &config.client.hedging;
    let is_before_deadline = !hedging.enabled || hedging.timeout < timeout;
    violations.require(is_before_deadline, "client.hedging.timeout", || {
        format!(
            "{} must be shorter than server.limits.request_timeout {}",
            format_duration(hedging.timeout),
            format_duration(timeout)
        )
    });
    let may_sync =
        config.persistence.sync == SyncPolicy::Second || config.persistence.dir.is_some();
    violations.require(may_sync, "persistence.sync", || {
        "batch needs persistence.dir, because the node would write nothing to disk".to_owned()
    });
    let may_stay = config.on_stop() == OnStop::Leave || config.persistence.dir.is_some();
    violations.require(may_stay, "node.on_stop", || {
        "stay needs persistence.dir, because the node would lose its data".to_owned()
    });
    let (drain, notice) = (config.node.drain_timeout, config.node.drain_notice);
    let fits = notice.saturating_add(DRAIN_WORK_MIN) <= drain;
    violations.require(fits, "node.drain_notice", || {
        format!(
            "{} plus {} for the shutdown itself must not exceed node.drain_timeout {}",
            format_duration(notice),
            format_duration(DRAIN_WORK_MIN),
            format_duration(drain)
        )
    });
    let drift = Duration::from_millis(DRIFT_MAX_MILLIS);
    let (life, window) = (config.tombstones.life, config.hints.window);
    let outlives = life > window.saturating_add(drift);
    violations.require(outlives, "tombstones.life", || {
        format!(
            "{} must be longer than hints.window {} + {} of clock drift, \
             or a hint could restore a deleted value",
            format_duration(life),
            format_duration(window),
            format_duration(drift)
        )
    });
}

fn ports(config: &Config, violations: &mut Violations) {
    let server = &config.server;
    let ports = [
        ("server.grpc.port", server.grpc.port),
        ("server.http.port", server.http.port),
        ("server.gossip.port", server.gossip.port),
        ("server.resp.port", server.resp.port.unwrap_or(0)),
        (
            "server.resp.sentinel_port",
            server.resp.sentinel_port.unwrap_or(0),
        ),
        (
            "server.resp.cluster_port",
            server.resp.cluster_port.unwrap_or(0),
        ),
    ];
    for (index, (path, port)) in ports.iter().enumerate() {
        let same = ports[..index]
            .iter()
            .find(|(_, other)| other == port && *port != 0);
        violations.require(same.is_none(), path, || {
            format!(
                "{port} is already used by {}; each port must be different",
                same.map_or("", |(path, _)| path)
            )
        });
    }
}

fn traces(config: &Config, violations: &mut Violations) {
    let traces = &config.telemetry.traces;
    let (batch, queue) = (traces.batch_spans_max, traces.queue_spans_max);
    violations.require(batch <= queue, "telemetry.traces.batch_spans_max", || {
        format!("{batch} is more than telemetry.traces.queue_spans_max {queue}")
    });
    let decoded = traces.attributes().filter(|(name, _)| !name.is_empty());
    violations.require(
        decoded.count() == traces.resource_attributes.len(),
        "telemetry.traces.resource_attributes",
        || {
            format!(
                "`{}` is not a list of name=value with percent-encoded values",
                traces.resource_attributes.join(",")
            )
        },
    );
}

fn security(config: &Config, violations: &mut Violations) {
    let security = &config.security;
    let has_secret = security.secret_file.is_some();
    let is_off = security.mode() == SecurityMode::Off;
    violations.require(security.has_any() || is_off, "security.mode", || {
        format!(
            "{} needs a secret: create one with `shard-cache secret new FILE`, and set security.secret_file",
            security.mode().as_str()
        )
    });
    let is_pair = security.certificate_file.is_some() == security.key_file.is_some();
    violations.require(is_pair, "security.certificate_file", || {
        "set both security.certificate_file and security.key_file, or neither".to_owned()
    });
    let has_tls = security.client_ca_file.is_none() || security.certificate_file.is_some();
    violations.require(has_tls, "security.client_ca_file", || {
        "client certificates need TLS: also set security.certificate_file and security.key_file"
            .to_owned()
    });
    let has_required_secret = !security.require_secret || (has_secret && !is_off);
    violations.require(has_required_secret, "security.require_secret", || {
        "the node has no secret: create one with `shard-cache secret new FILE`, and set security.secret_file"
            .to_owned()
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{advertise::Advertise, rules::DRAIN_TIMEOUT_MIN};

    fn violated_fields(change: impl FnOnce(&mut Config)) -> Vec<String> {
        let mut config = Config::default();
        change(&mut config);
        check(&config)
            .into_iter()
            .map(|violation| violation.path)
            .collect()
    }

    #[test]
    fn the_defaults_are_valid() {
        assert_eq!(check(&Config::default()), []);
    }

    #[test]
    fn quorums_must_overlap() {
        let quorum = |n: usize, r: usize, w: usize| {
            violated_fields(|config| {
                config.cluster.replication_factor = n;
                config.client.quorum.read_quorum = r;
                config.client.quorum.write_quorum = w;
            })
        };
        let (read, write) = ("client.quorum.read_quorum", "client.quorum.write_quorum");
        assert_eq!(quorum(3, 2, 2), [""; 0]);
        assert_eq!(quorum(1, 1, 1), [""; 0]);
        assert_eq!(quorum(2, 1, 2), [""; 0]);
        assert_eq!(quorum(4, 2, 3), [""; 0]);
        assert_eq!(quorum(3, 1, 3), [read]);
        assert_eq!(quorum(5, 2, 4), [read]);
        assert_eq!(quorum(3, 1, 2), [read]);
        assert_eq!(quorum(3, 3, 1), [write]);
        assert_eq!(quorum(5, 2, 2), [read, write]);
        assert_eq!(quorum(1, 2, 2), [read, write]);
    }

    #[test]
    fn invalid_trace_settings_are_rejected() {
        let is_valid = |endpoint: &str| {
            let violated = violated_fields(|config| {
                config.telemetry.traces.endpoint = Some(endpoint.to_owned());
            });
            assert!(violated.is_empty() || violated == ["telemetry.traces.endpoint"]);
            violated.is_empty()
        };
        for valid in [
            "http://127.0.0.1:4317",
            "http://collector",
            "https://collector/otlp",
            "http://[::1]:4317/",
        ] {
            assert!(is_valid(valid), "{valid}");
        }
        for invalid in [
            "",
            "collector:4317",
            "grpc://collector",
            "http://",
            "/v1/traces",
        ] {
            assert!(!is_valid(invalid), "{invalid}");
        }
        let attributes = |attribute: &str| {
            violated_fields(|config| {
                config.telemetry.traces.resource_attributes = vec![attribute.to_owned()];
            })
        };
        assert_eq!(attributes("a=b%20c"), [""; 0]);
        for illegal in ["a", "=b", "a=%zz"] {
            assert_eq!(
                attributes(illegal),
                ["telemetry.traces.resource_attributes"]
            );
        }
    }

    #[test]
    fn each_broken_rule_is_reported_for_its_field() {
        type Change = fn(&mut Config);
        let cases: [(&str, Change); 22] = [
            ("server.resp.port", |c| c.server.resp.port = Some(8080)),
            ("server.resp.sentinel_port", |c| {
                c.server.resp.sentinel_port = Some(7946)
            }),
            ("server.resp.cluster_port", |c| {
                c.server.resp.sentinel_port = Some(26379);
                c.server.resp.cluster_port = Some(26379);
            }),
            ("server.resp.sentinel_name", |c| {
                c.server.resp.sentinel_name.clear()
            }),
            ("server.resp.sentinel_name", |c| {
                c.server.resp.sentinel_name = "my master".to_owned()
            }),
            ("server.resp.sentinel_name", |c| {
                c.server.resp.sentinel_name = "a,b".to_owned()
            }),
            ("server.resp.keyspace_events", |c| {
                c.server.resp.keyspace_events = "Eq".to_owned()
            }),
            ("tombstones.life", |c| c.tombstones.life = c.hints.window),
            ("server.http.port", |c| c.server.http.port = 8080),
            ("server.gossip.port", |c| c.server.gossip.port = 8081),
            ("server.cache.max_value_size", |c| {
                c.server.cache.max_value_size = VALUE_BYTES_MAX + 1;
            }),
            ("server.cache.max_memory", |c| {
                c.server.cache.max_memory = Some(1024);
            }),
            ("server.peer.queue_bytes_max", |c| {
                c.server.peer.queue_bytes_max = 1024;
            }),
            ("hints.target_bytes_max", |c| {
                c.hints.target_bytes_max = c.hints.total_bytes_max + 1;
            }),
            ("client.hedging.timeout", |c| {
                c.client.hedging.timeout = c.server.limits.request_timeout;
            }),
            ("telemetry.traces.batch_spans_max", |c| {
                c.telemetry.traces.batch_spans_max = 5000;
            }),
            ("cluster.id", |c| c.cluster.id.clear()),
            ("node.name", |c| c.node.name = Some("a b".to_owned())),
            ("node.zone", |c| c.node.zone = "z".repeat(65)),
            ("node.replica_set", |c| c.node.replica_set = "s".repeat(41)),
            ("node.replica_set", |c| {
                (c.node.replica_set, c.node.name) = ("ordinal".to_owned(), Some("a1b".to_owned()));
            }),
            ("cluster.slots", |c| {
                (c.cluster.key_hash, c.cluster.slots) = (crate::KeyHash::Redis, Some(16_385));
            }),
        ];
        for (path, change) in cases {
            assert_eq!(violated_fields(change), [path]);
        }
    }

    #[test]
    fn consecutive_ordinals_form_a_replica_set() {
        let mut config = Config::default();
        "ordinal".clone_into(&mut config.node.replica_set);
        assert_eq!(config.replica_set(), None);
        for (name, set) in [
            ("db2-0", "set-0"),
            ("db2-2", "set-0"),
            ("n03", "set-1"),
            ("12", "set-4"),
        ] {
            config.node.name = Some(name.to_owned());
            assert_eq!(config.replica_set().as_deref(), Some(set), "{name}");
        }
    }

    #[test]
    fn ports_may_all_be_0_and_hedging_without_a_valid_timeout_may_be_off() {
        let change = |c: &mut Config| {
            c.server.grpc.port = 0;
            c.server.http.port = 0;
            c.server.gossip.port = 0;
            c.client.hedging.timeout = c.server.limits.request_timeout;
            c.client.hedging.enabled = false;
        };
        assert_eq!(violated_fields(change), [""; 0]);
    }

    #[test]
    fn wildcard_addresses_cannot_be_advertised() {
        for text in ["0.0.0.0", "0.0.0.0:7946", "::", "[::]:7946"] {
            let advertise: Advertise = text.parse().unwrap();
            let violated = violated_fields(|c| c.server.advertise = Some(advertise));
            assert_eq!(violated, ["server.advertise"], "{text}");
        }
    }

    #[test]
    fn modes_that_need_a_secret_are_rejected_without_one() {
        let of = |secret: Option<&str>, mode, require_secret| {
            violated_fields(|config| {
                config.security.secret_file = secret.map(Into::into);
                config.security.mode = mode;
                config.security.require_secret = require_secret;
            })
        };
        assert_eq!(of(None, Some(SecurityMode::Off), false), [""; 0]);
        assert_eq!(of(Some("s"), Some(SecurityMode::Accept), true), [""; 0]);
        assert_eq!(of(None, Some(SecurityMode::Send), false), ["security.mode"]);
        let required = ["security.require_secret"];
        assert_eq!(of(None, None, true), required);
        assert_eq!(of(Some("s"), Some(SecurityMode::Off), true), required);
    }

    #[test]
    fn the_drain_timeout_must_allow_for_the_notice_and_the_shutdown() {
        let drain = |timeout| violated_fields(|c| c.node.drain_timeout = timeout);
        assert_eq!(drain(DRAIN_TIMEOUT_MIN), [""; 0]);
        let short = DRAIN_TIMEOUT_MIN - Duration::from_millis(1);
        assert_eq!(drain(short), ["node.drain_timeout", "node.drain_notice"]);
        let notice = |notice| violated_fields(|c| c.node.drain_notice = notice);
        assert_eq!(notice(Duration::from_secs(56)), [""; 0]);
        assert_eq!(notice(Duration::from_secs(57)), ["node.drain_notice"]);
    }

    #[test]
    fn seeds_have_a_host_and_a_port() {
        for seed in ["node1", "node1:0", ":7946", "node1:x", "a/b:1"] {
            let seeds = vec![seed.to_owned()];
            assert_eq!(
                violated_fields(|c| c.cluster.seeds = seeds),
                ["cluster.seeds"],
                "{seed}"
            );
        }
        let good = vec!["node1:7946".to_owned(), "[::1]:7946".to_owned()];
        assert_eq!(violated_fields(|c| c.cluster.seeds = good), [""; 0]);
    }
}
