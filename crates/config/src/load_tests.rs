//! Tests of accepted forms, precedence and error messages.

use std::{net::IpAddr, path::Path, time::Duration};

use super::*;

const ORIGINAL_SERVER: &str = "\
server:
  grpc:
    port: 8080
  http:
    port: 8081
  cache:
    capacity: 10000
    default_ttl: 3600s
  limits:
    max_concurrent_requests: 1000
    cpu_threshold: 0.9
    cpu_window: 10s
";

const ORIGINAL_CLIENT: &str = "\
client:
  quorum:
    read_quorum: 2
    write_quorum: 2
  hedging:
    enabled: true
    timeout: 100ms
    ratio: 0.1
";

/// Loads a configuration from the text of a file, variables and flags.
fn load_text(
    text: &str,
    variables: &[(&str, &str)],
    flags: &[(&str, &str)],
) -> Result<Loaded, ConfigError> {
    let file = ConfigFile::parse(Path::new("node.yaml"), text.to_owned())?;
    let variables = variables
        .iter()
        .map(|&(name, text)| (name.to_owned(), text.to_owned()))
        .collect();
    let flags = flags
        .iter()
        .map(|&(name, text)| Override::of_short_name(name, text).unwrap())
        .collect();
    merge_sources(Some(file), variables, flags)
}

fn config_of(text: &str) -> Config {
    load_text(text, &[], &[])
        .unwrap_or_else(|error| panic!("{error}"))
        .config
}

fn error_for(text: &str) -> String {
    load_text(text, &[], &[]).unwrap_err().to_string()
}

#[track_caller]
fn assert_error(error: &str, start: &str, parts: &[&str]) {
    assert!(error.starts_with(start), "{error}");
    for part in parts {
        assert!(error.contains(part), "{part}: {error}");
    }
}

/// Returns the text of a file that sets one field, and the `file:line:column` prefix of an error about that field's
/// value.
fn file_with(path: &str, value: &str) -> (String, String) {
    let names = path.split('.').enumerate();
    let lines: Vec<_> = names
        .map(|(depth, name)| format!("{:1$}{name}:", "", 2 * depth))
        .collect();
    let column = lines.last().unwrap().len() + 2;
    let place = format!("node.yaml:{}:{column}: ", lines.len());
    (format!("{} {value}\n", lines.join("\n")), place)
}

#[test]
fn the_original_configuration_equals_the_defaults_except_for_its_capacity() {
    let both = format!("{ORIGINAL_SERVER}{ORIGINAL_CLIENT}");
    let mut expected = Config::default();
    assert_eq!(config_of(ORIGINAL_CLIENT), expected);
    expected.server.cache.capacity = 10_000;
    for text in [ORIGINAL_SERVER, &both] {
        assert_eq!(config_of(text), expected);
    }
}

#[test]
fn an_empty_file_and_a_file_of_comments_mean_the_defaults() {
    for text in ["", "\n\n", "# nothing\n", "---\n# nothing\n"] {
        assert_eq!(config_of(text), Config::default(), "{text:?}");
    }
}

#[test]
fn units_and_single_elements_are_understood() {
    let config = config_of(
        "server:\n  bind: '::1'\n  cache:\n    max_memory: 512MiB\n    default_ttl: 60\n\
         cluster:\n  seeds: node1:7946\n",
    );
    assert_eq!(config.server.bind, ["::1".parse::<IpAddr>().unwrap()]);
    assert_eq!(config.server.cache.max_memory, Some(512 << 20));
    assert_eq!(config.server.cache.default_ttl, Duration::from_secs(60));
    assert_eq!(config.cluster.seeds, ["node1:7946"]);
}

#[test]
fn the_error_for_an_unknown_key_has_the_place_the_accepted_keys_and_a_suggestion() {
    let text = ORIGINAL_SERVER.replace("cpu_threshold", "cpu_treshold");
    assert_error(
        &error_for(&text),
        "node.yaml:11:5: unknown key `cpu_treshold`",
        &[
            "   11 |     cpu_treshold: 0.9\n      |     ^",
            "accepted: max_concurrent_requests, cpu_threshold",
            "did you mean `cpu_threshold`?",
        ],
    );
}

#[test]
fn errors_for_invalid_values_have_the_place_and_the_accepted_values() {
    for (path, value, accepted) in [
        ("server.grpc.port", "70000", "from 0 to 65535"),
        ("server.grpc.port", "-1", "from 0 to 65535"),
        ("server.grpc.port", "http", "from 0 to 65535"),
        ("server.cache.capacity", "0", "from 1 to"),
        ("server.cache.default_ttl", "3 parsecs", "such as 3600s"),
        ("server.cache.max_memory", "many", "such as 512MiB"),
        ("server.limits.cpu_threshold", "1.5", "up to 1"),
        ("cluster.slots", "0", "from 1 to 65535"),
        ("cluster.slots", "65536", "from 1 to 65535"),
        ("telemetry.log_level", "loud", "accepted: off, error, warn"),
        ("server.advertise", "'a b'", "host:port"),
        ("server.bind", "nowhere", "IP address"),
        ("server.reflection", "maybe", "true, yes, on or 1"),
        // Valid by itself, but violates the rule that the read and write quorums must overlap.
        ("client.quorum.read_quorum", "1", "1 + write_quorum 2"),
    ] {
        let (text, place) = file_with(path, value);
        assert_error(&error_for(&text), &place, &[accepted]);
    }
}

#[test]
fn duplicate_and_misplaced_keys_are_rejected() {
    for (text, start, part) in [
        (
            "server:\n  grpc:\n    port: 1\n  grpc:\n    port: 2\n",
            "node.yaml:4:3: ",
            "duplicate key `grpc`",
        ),
        (
            "cluster:\n  max_memory: 1GiB\n",
            "node.yaml:2:3: ",
            "did you mean `server.cache.max_memory`?",
        ),
    ] {
        assert_error(&error_for(text), start, &[part]);
    }
}

#[test]
fn all_violated_rules_are_reported_together() {
    let error = load_text("cluster:\n  replication_factor: 5\n", &[], &[]).unwrap_err();
    assert_eq!(error.problems.len(), 2, "{error}");
}

#[test]
fn flags_override_variables_and_variables_override_the_file() {
    let text = "server:\n  grpc:\n    port: 1\n  http:\n    port: 2\n  gossip:\n    port: 3\n";
    let variables = [
        ("SHARD_CACHE_HTTP_PORT", "12"),
        ("SHARD_CACHE__SERVER__GOSSIP__PORT", "13"),
    ];
    let loaded = load_text(text, &variables, &[("gossip-port", "23")]).unwrap();
    let server = &loaded.config.server;
    assert_eq!(
        (server.grpc.port, server.http.port, server.gossip.port),
        (1, 12, 23)
    );
    let origins = loaded.origins.iter();
    let origins: Vec<_> = origins.map(|(path, it)| format!("{path}: {it}")).collect();
    assert_eq!(
        origins,
        [
            "server.gossip.port: flag --gossip-port",
            "server.grpc.port: node.yaml:3:11",
            "server.http.port: environment variable SHARD_CACHE_HTTP_PORT",
        ]
    );
}

#[test]
fn variables_set_fields_of_every_type() {
    let variables = [
        ("SHARD_CACHE__SERVER__REFLECTION", "false"),
        ("SHARD_CACHE__SERVER__LIMITS__CPU_THRESHOLD", "0.5"),
        ("SHARD_CACHE__SERVER__CACHE__MAX_MEMORY", "64MiB"),
        ("SHARD_CACHE__SERVER__CACHE__DEFAULT_TTL", "5"),
        ("SHARD_CACHE_SEED", "a:1, b:2"),
        ("SHARD_CACHE_MIN_MEMBERS", "3"),
        ("SHARD_CACHE_NODE_NAME", "17"),
        ("SHARD_CACHE_BIND", "::"),
        ("SHARD_CACHE_LOG_LEVEL", "debug"),
        ("SHARD_CACHE_ENDPOINT", "not ours to read"),
    ];
    let config = load_text("", &variables, &[]).unwrap().config;
    assert!(!config.server.reflection);
    assert_eq!(config.server.limits.cpu_threshold, 0.5);
    assert_eq!(config.server.cache.max_memory, Some(64 << 20));
    assert_eq!(config.server.cache.default_ttl, Duration::from_secs(5));
    assert_eq!(config.cluster.seeds, ["a:1", "b:2"]);
    assert_eq!(config.cluster.first_ring_members(), 3);
    assert_eq!(config.node_name(7946), "17");
    assert_eq!(config.server.bind, ["::".parse::<IpAddr>().unwrap()]);
    assert_eq!(config.telemetry.log_level.as_str(), "debug");
}

#[test]
fn a_variable_without_a_value_counts_as_absent() {
    let text = "node:\n  name: a\nserver:\n  threads: 3\n";
    for blank in ["", "  ", "\t\n"] {
        let variables = [
            ("SHARD_CACHE_CONFIG", blank),
            ("SHARD_CACHE_GRPC_PORT", blank),
            ("SHARD_CACHE_BIND", blank),
            ("SHARD_CACHE_NODE_NAME", blank),
            ("SHARD_CACHE__SERVER__THREADS", blank),
            ("SHARD_CACHE__NO__SUCH__FIELD", blank),
            ("OTEL_SERVICE_NAME", blank),
        ];
        let loaded = load_text(text, &variables, &[]).unwrap();
        assert_eq!(loaded.config, config_of(text), "{blank:?}");
        assert_eq!(loaded.ignored, []);
    }
}

#[test]
fn a_flag_without_a_value_resets_the_field_to_its_default() {
    let text = "node:\n  name: a\nserver:\n  grpc:\n    port: 1\n";
    let config = load_text(text, &[], &[("grpc-port", ""), ("node-name", " ")]);
    assert_eq!(config.unwrap().config, Config::default());
}

#[test]
fn all_sources_accept_the_same_forms() {
    let yaml = "server:\n  reflection: 'No'\n  bind: ' ::1, 10.0.0.1 '\n  grpc:\n    port: ' 9090 '\n\
                client:\n  hedging:\n    enabled: 0\n    ratio: '0.5'\ntelemetry:\n  log_level: DEBUG\n  log_format: Json\n";
    let variables = [
        ("SHARD_CACHE__SERVER__REFLECTION", " OFF "),
        ("SHARD_CACHE_BIND", " ::1, 10.0.0.1 "),
        ("SHARD_CACHE_GRPC_PORT", " 9090"),
        ("SHARD_CACHE__CLIENT__HEDGING__ENABLED", "0"),
        ("SHARD_CACHE__CLIENT__HEDGING__RATIO", "0.5 "),
        ("SHARD_CACHE_LOG_LEVEL", "Debug"),
        ("SHARD_CACHE_LOG_FORMAT", "JSON"),
    ];
    let config = config_of(yaml);
    assert_eq!(load_text("", &variables, &[]).unwrap().config, config);
    assert!(!config.server.reflection && !config.client.hedging.enabled);
    assert_eq!(config.server.bind.len(), 2);
    assert_eq!(config.telemetry.log_level.as_str(), "debug");
}

#[test]
fn sections_fields_and_elements_without_a_value_are_the_defaults() {
    for text in [
        "server:\n",
        "server: # all of it\n  # grpc:\n",
        "server:\n  grpc:\n    # port: 9090\n",
        "server:\n  cache:\n  http: ~\n",
        "server:\n  grpc:\n    port:\n  cache:\n    default_ttl: null\n    max_memory:\n",
        "server: {grpc: {port: }, http: ~, cache: {capacity: null}}\n",
        "{server: , cluster: }\n",
        "client:\n  quorum:\n\n  hedging:\n    enabled:",
        "cluster:\n  seeds:\n    -\n    - ~\n  on_loss:\n",
        "server:\n  bind:\n    -\n",
        "\"telemetry\" : NULL\r\nnode:\r\n  zone:\r\n",
        "server:\n  grpc:\n    port:\n      ~\n  advertise: ''\n  cache: \"\"\n",
        "node: {name: '', zone: \"\"}\ntelemetry:\n  log_level: ''\n",
        "~\n",
    ] {
        assert_eq!(config_of(text), Config::default(), "{text}");
    }
    let config =
        config_of("server:\n  grpc:\n  http:\n    port: 9\ncluster:\n  seeds: [a:1, '']\n");
    assert_eq!(
        (config.server.http.port, config.cluster.seeds.len()),
        (9, 1)
    );
    let error = error_for("server:\n  grcp:\n  http:\n    port: 9\n");
    assert_error(&error, "node.yaml:2:3: unknown key `grcp`", &[]);
    let error = error_for("server:\n  grpc:\n  http:\n    port: x\n");
    assert!(error.starts_with("node.yaml:4:11: "), "{error}");
}

#[test]
fn the_error_for_an_invalid_override_names_the_variable_or_flag() {
    let variable = [("SHARD_CACHE_GRPC_PORT", "70000")];
    let error = load_text("", &variable, &[]).unwrap_err().to_string();
    let start = "environment variable SHARD_CACHE_GRPC_PORT: server.grpc.port: ";
    assert_error(&error, start, &["from 0 to 65535"]);
    let flag = [("log-level", "loud")];
    let error = load_text("", &[], &flag).unwrap_err().to_string();
    let start = "flag --log-level: telemetry.log_level: ";
    assert_error(&error, start, &["`debug`"]);
}

#[test]
fn the_error_for_an_unknown_field_names_the_variable() {
    for (name, suggestion) in [
        ("SERVER__GRPC__PROT", "SERVER__GRPC__PORT"),
        ("SERVER__GRPC", "SERVER__GRPC__PORT"),
        ("CLUSTER__MAX_MEMORY", "SERVER__CACHE__MAX_MEMORY"),
    ] {
        let name = format!("SHARD_CACHE__{name}");
        let error = load_text("", &[(&name, "1")], &[]).unwrap_err().to_string();
        let suggestion = format!("SHARD_CACHE__{suggestion}");
        let start = format!("environment variable {name}: ");
        assert_error(&error, &start, &[&suggestion]);
    }
}

#[test]
fn service_variables_of_kubernetes_are_ignored() {
    let links = |service: &str| {
        let variables = [
            ("PORT", "tcp://10.0.0.1:8080"),
            ("SERVICE_HOST", "10.0.0.1"),
            ("SERVICE_PORT", "8080"),
            ("SERVICE_PORT_GRPC", "8080"),
            ("PORT_8080_TCP", "tcp://10.0.0.1:8080"),
            ("PORT_8080_TCP_PROTO", "tcp"),
            ("PORT_8080_TCP_ADDR", "10.0.0.1"),
        ];
        variables.map(|(name, text)| (format!("SHARD_CACHE_{service}{name}"), text))
    };
    for (service, has_warning) in [("", false), ("GRPC_", true), ("_SERVER__GRPC_", true)] {
        let links = links(service);
        let links: Vec<_> = links.iter().map(|(name, text)| (&**name, *text)).collect();
        let loaded = load_text("", &links, &[]).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(loaded.config, Config::default());
        assert_eq!(!loaded.ignored.is_empty(), has_warning, "{service}");
    }
    for text in ["http", "8080/tcp", "http://10.0.0.1:8080"] {
        assert!(load_text("", &[("SHARD_CACHE_GRPC_PORT", text)], &[]).is_err());
    }
}

#[test]
fn variables_of_client_commands_cause_a_warning_unless_their_field_is_set() {
    let variables = [("SHARD_CACHE_TTL", "60s")];
    let warnings = load_text("", &variables, &[]).unwrap().ignored;
    let [warning] = &warnings[..] else {
        panic!("{warnings:?}");
    };
    assert_eq!(
        warning.suggestion.as_deref(),
        Some("SHARD_CACHE__SERVER__CACHE__DEFAULT_TTL")
    );
    let text = "server:\n  cache:\n    default_ttl: 60s\n";
    assert_eq!(load_text(text, &variables, &[]).unwrap().ignored, []);
}

#[test]
fn a_former_link_mode_is_accepted_with_a_warning() {
    let link = |mode| load_text(&file_with("server.peer.link", mode).0, &[], &[]);
    assert_eq!(link("frames").unwrap().ignored, []);
    for mode in ["stream", "unary"] {
        let warnings = link(mode).unwrap().ignored;
        let [warning] = &warnings[..] else {
            panic!("{mode}: {warnings:?}");
        };
        let expected = "node.yaml:3:11: server.peer.link: this setting has no effect";
        assert!(warning.to_string().starts_with(expected), "{warning}");
    }
    assert!(link("datagrams").is_err());
}

#[test]
fn invisible_characters_in_values_are_reported() {
    let (text, _) = file_with("cluster.id", "a\u{a0}b");
    let start = "node.yaml:2:7: cluster.id: ";
    assert_error(
        &error_for(&text),
        start,
        &["at column 8 a non-breaking space"],
    );
    for (text, expected) in [
        (
            "node:\n  name: a\u{200b}\n",
            "node.yaml:2:10: node.name: a zero-width space",
        ),
        (
            "node:\n  zone: “a”\n",
            "node.yaml:2:9: node.zone: a typographic quote",
        ),
    ] {
        let warnings = load_text(text, &[], &[]).unwrap().ignored;
        let [warning] = &warnings[..] else {
            panic!("{text}: {warnings:?}");
        };
        assert_error(&warning.to_string(), expected, &[]);
    }
    let quoted = "telemetry:\n  traces:\n    resource_attributes: \"team=“a”\u{a0}b\"\n";
    assert_eq!(load_text(quoted, &[], &[]).unwrap().ignored, []);
}

#[test]
fn quotes_around_variables_are_removed_and_attributes_may_contain_commas() {
    let variables = [
        ("SHARD_CACHE_HTTP_PORT", "\"9081\""),
        ("SHARD_CACHE_CLUSTER_ID", "'shop'"),
        ("SHARD_CACHE_SEED", "\"a:1,b:2\""),
        ("SHARD_CACHE__SERVER__CACHE__MAX_MEMORY", "\"64MiB\""),
        ("OTEL_SERVICE_NAME", "\"cache\""),
        ("SHARD_CACHE_NODE_NAME", "\"\""),
    ];
    let config = load_text("", &variables, &[]).unwrap().config;
    assert_eq!(
        (config.server.http.port, &*config.cluster.id),
        (9081, "shop")
    );
    assert_eq!(config.cluster.seeds, ["a:1", "b:2"]);
    assert_eq!(config.server.cache.max_memory, Some(64 << 20));
    assert_eq!(
        config.telemetry.traces.service_name.as_deref(),
        Some("cache")
    );
    assert_eq!(config.node.name, None);
    let text = "telemetry:\n  traces:\n    resource_attributes: \"team=cache, search\"\n";
    let attributes = config_of(text).telemetry.traces.resource_attributes;
    assert_eq!(attributes, ["team=cache, search"]);
}

#[test]
fn the_error_for_a_missing_file_names_it() {
    let sources = Sources {
        file: Some("/nowhere/node.yaml".into()),
        ..Sources::default()
    };
    let error = load(sources).unwrap_err().to_string();
    assert_error(&error, "/nowhere/node.yaml: cannot be read: ", &[]);
}

#[test]
fn the_default_of_min_members_depends_on_the_seeds() {
    let members = |text| config_of(text).cluster.first_ring_members();
    assert_eq!(members(""), 1);
    assert_eq!(members("cluster:\n  seeds: [a:1]\n"), 2);
}

#[test]
fn the_default_node_name_has_the_host_name_and_the_bound_port() {
    let name = config_of("").node_name(7999);
    assert!(name.ends_with(":7999") && name.len() > 5, "{name}");
}

#[test]
fn opentelemetry_variables_override_the_file_and_our_own_override_them() {
    let file = "telemetry:\n  traces:\n    endpoint: http://file:1\n    ratio: 0.5\n";
    let load = |variables: &[(&str, &str)]| {
        let loaded = load_text(file, variables, &[]).unwrap_or_else(|error| panic!("{error}"));
        loaded.config.telemetry.traces
    };
    let generic = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://generic:2");
    let traces = load(&[
        generic,
        ("OTEL_TRACES_SAMPLER", "traceidratio"),
        ("OTEL_TRACES_SAMPLER_ARG", "0.25"),
        ("OTEL_BSP_SCHEDULE_DELAY", "200"),
        ("OTEL_RESOURCE_ATTRIBUTES", "team=cache,place=a%20b"),
        ("OTEL_SERVICE_NAME", ""),
    ]);
    assert_eq!(traces.endpoint.as_deref(), Some("http://generic:2"));
    assert_eq!(traces.sampler, crate::TracesSampler::TraceIdRatio);
    assert_eq!(traces.ratio, 0.25);
    assert_eq!(traces.flush_interval, Duration::from_millis(200));
    assert_eq!(traces.service_name, None);
    let attributes: Vec<_> = traces.attributes().collect();
    assert_eq!(
        attributes,
        [("team", "cache".to_owned()), ("place", "a b".to_owned())]
    );

    let specific = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://traces:3");
    let traces = load(&[generic, specific]);
    assert_eq!(traces.endpoint.as_deref(), Some("http://traces:3"));
    assert_eq!(traces.ratio, 0.5);
    let ours = (
        "SHARD_CACHE__TELEMETRY__TRACES__ENDPOINT",
        "http://our-own:4",
    );
    let traces = load(&[generic, specific, ours]);
    assert_eq!(traces.endpoint.as_deref(), Some("http://our-own:4"));

    assert!(!load(&[("OTEL_SDK_DISABLED", "TRUE")]).enabled);
    let switches = [
        ("OTEL_SDK_DISABLED", "false"),
        ("OTEL_TRACES_EXPORTER", "none"),
    ];
    assert!(!load(&switches).enabled);
    let off = ("OTEL_SDK_DISABLED", "true");
    let foreign = ("OTEL_EXPORTER_OTLP_ENDPOINT", "https://collector:4318");
    assert!(!load(&[off, foreign, ("OTEL_TRACES_SAMPLER", "jaeger_remote")]).enabled);
    // No OpenTelemetry variable sets an endpoint, so the protocol variable is probably meant for another program.
    assert!(load(&[("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf")]).enabled);
}

#[test]
fn unusable_opentelemetry_variables_are_ignored_with_a_warning() {
    for (name, text, expected) in [
        (
            "OTEL_TRACES_SAMPLER",
            "jaeger_remote",
            "parentbased_always_on",
        ),
        ("OTEL_TRACES_SAMPLER_ARG", "2", "from 0 to 1"),
        ("OTEL_BSP_SCHEDULE_DELAY", "5s", "milliseconds"),
        ("OTEL_BSP_SCHEDULE_DELAY", "0", "longer than 0s"),
        ("OTEL_BSP_MAX_QUEUE_SIZE", "0", "from 1 to"),
        ("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "4096", "queue_spans_max"),
        ("OTEL_SDK_DISABLED", "maybe", "true or false"),
        ("OTEL_TRACES_EXPORTER", "zipkin", "otlp or none"),
        (
            "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
            "grpc://collector",
            "not an http or https URL",
        ),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/json", "http/protobuf"),
        ("OTEL_RESOURCE_ATTRIBUTES", "team", "name=value"),
    ] {
        let loaded = load_text("", &[(name, text)], &[]).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(loaded.config, Config::default(), "{name}");
        let ignored: Vec<_> = loaded.ignored.iter().map(ToString::to_string).collect();
        let [ignored] = ignored.as_slice() else {
            panic!("{name}: {ignored:?}");
        };
        let by_name = ignored.starts_with(&format!("environment variable {name}: `{text}` "));
        assert!(by_name && ignored.contains(expected), "{ignored}");
    }
}

#[test]
fn unusable_opentelemetry_variables_do_not_affect_the_others() {
    let traces = |variables: &[(&str, &str)]| {
        let loaded = load_text("", variables, &[]).unwrap_or_else(|error| panic!("{error}"));
        loaded.config.telemetry.traces
    };
    let sampler = traces(&[("OTEL_TRACES_SAMPLER", "ALWAYS_ON")]).sampler;
    assert_eq!(sampler, crate::TracesSampler::AlwaysOn);
    let short = traces(&[("OTEL_BSP_MAX_QUEUE_SIZE", "100")]);
    assert_eq!((short.queue_spans_max, short.batch_spans_max), (100, 100));
    let long = traces(&[
        ("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "4096"),
        ("OTEL_BSP_MAX_QUEUE_SIZE", "8192"),
    ]);
    assert_eq!((long.queue_spans_max, long.batch_spans_max), (8192, 4096));
    let generic = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://collector:4317");
    let specific = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "collector:4317");
    let endpoint = traces(&[generic, specific]).endpoint;
    assert_eq!(endpoint.as_deref(), Some("http://collector:4317"));
}

#[test]
fn only_the_general_endpoint_variable_is_a_base_url() {
    let (general, specific) = (
        "OTEL_EXPORTER_OTLP_ENDPOINT",
        "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
    );
    for (name, given, protocol, url) in [
        (general, "http://c:4317", "GRPC", "http://c:4317"),
        (
            general,
            "http://c:4318",
            "http/protobuf",
            "http://c:4318/v1/traces",
        ),
        (
            general,
            "https://c/?key=1",
            "http/protobuf",
            "https://c/v1/traces?key=1",
        ),
        (
            general,
            "https://c/otlp/",
            "http/protobuf",
            "https://c/otlp/v1/traces",
        ),
        (
            general,
            "https://c/v1/traces",
            "http/protobuf",
            "https://c/v1/traces",
        ),
        (
            specific,
            "https://c/v2/spans",
            "http/protobuf",
            "https://c/v2/spans",
        ),
    ] {
        let variables = [(name, given), ("OTEL_EXPORTER_OTLP_PROTOCOL", protocol)];
        let loaded = load_text("", &variables, &[]).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(loaded.config.telemetry.traces.url().as_deref(), Some(url));
    }
}

#[test]
fn losses_wait_for_an_operator_by_default_only_with_a_data_directory() {
    use crate::OnLoss::{Auto, Manual};
    for (text, expected) in [
        ("", Auto),
        ("cluster: {on_loss: manual}", Manual),
        ("persistence: {dir: data}", Manual),
        ("persistence: {dir: data}\ncluster:\n  on_loss:\n", Manual),
        ("persistence: {dir: data}\ncluster: {on_loss: auto}", Auto),
    ] {
        assert_eq!(of_text(text).unwrap().on_loss(), expected, "{text}");
    }
}

#[test]
fn no_output_has_the_credentials_of_a_collector() {
    let printed = |loaded: Result<Loaded, ConfigError>| match loaded {
        Ok(loaded) => {
            let warnings = loaded.ignored.iter().map(ToString::to_string);
            crate::print(&loaded.config) + &warnings.collect::<String>()
        }
        Err(error) => error.to_string(),
    };
    for url in [
        "http://me:hunter2@collector:4317",
        "https://me:hunter2@collector",
        "me:hunter2@collector:4317",
        "http://me:hunter2/ hunter2@collector",
        "http://collector/?key=hunter2",
    ] {
        let mut outputs = Vec::new();
        for line in [
            "traces: {endpoint: 'URL'}",
            "traces: {endpont: 'URL'}",
            "traces: {endpoint: 'URL}",
            "traces: URL",
            "traces:URL",
            "traces: {headers: hunter2}",
        ] {
            let text = format!("telemetry:\n  {}\n", line.replace("URL", url));
            let file = ConfigFile::parse(&PathBuf::from("n.yaml"), text);
            outputs.push(printed(file.and_then(|file| {
                merge_sources(Some(file), BTreeMap::new(), Vec::new())
            })));
        }
        for name in [
            "OTEL_EXPORTER_OTLP_ENDPOINT",
            "SHARD_CACHE__TELEMETRY__TRACES__ENDPOINT",
        ] {
            for protocol in ["grpc", "http/protobuf"] {
                let variables = [(name, url), ("OTEL_EXPORTER_OTLP_PROTOCOL", protocol)];
                let variables = variables.map(|(name, text)| (name.to_owned(), text.to_owned()));
                outputs.push(printed(merge_sources(None, variables.into(), Vec::new())));
            }
        }
        for output in outputs {
            assert!(!output.contains("hunter2"), "{url}: {output}");
        }
    }
}
