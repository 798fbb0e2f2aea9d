//! Module names in log filters. A filter names any module of a node as `shard_cache::MODULE`, whichever crate contains
//! it, and under any name that the module has had in a release.

const PREFIX: &str = "shard_cache::";
/// The crates that write log events. A filter can name their modules with [`PREFIX`].
const CRATES: [&str; 5] = [
    "shard_cache",
    "shard_cache_node",
    "shard_cache_core",
    "shard_cache_runtime",
    "shard_cache_replication",
];
/// Modules of earlier releases, each with the modules that have its code now. The first match applies.
const FORMER: &[(&str, &[&str])] = &[
    ("api::peer", &["peer"]),
    ("api", &["frontend", "grpc", "peer"]),
    ("handoff", &["hints", "slot_copy"]),
];

/// Replaces the module names in a list of directives by the targets that log events have.
pub(super) fn with_present_names(filter: &str) -> String {
    let mut directives: Vec<&str> = filter.split(',').collect();
    // Of two directives with the same target, the later one applies. It must be the one that was more specific.
    directives.sort_by_key(|directive| directive.matches("::").count());
    let present: Vec<String> = directives.into_iter().flat_map(translate).collect();
    present.join(",")
}

fn translate(directive: &str) -> Vec<String> {
    let Some(path) = directive.trim_start().strip_prefix(PREFIX) else {
        return vec![directive.to_owned()];
    };
    let renamed = FORMER
        .iter()
        .find_map(|(former, modules)| Some((*modules, path.strip_prefix(former)?)));
    let (modules, rest) = renamed.unwrap_or((&[""], path));
    let in_each_crate = |module| CRATES.map(|name| format!("{name}::{module}{rest}"));
    modules.iter().flat_map(in_each_crate).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    use super::*;

    /// Released module names, each with a target that it selects today.
    const MOVED: &[(&str, &str)] = &[
        ("collections", "shard_cache_core::collections"),
        ("key", "shard_cache_core::key"),
        ("operation", "shard_cache_core::operation"),
        ("patch", "shard_cache_core::patch"),
        ("pattern", "shard_cache_core::pattern"),
        ("protocol", "shard_cache_core::protocol"),
        ("ring", "shard_cache_core::ring"),
        ("slot_set", "shard_cache_core::slot_set"),
        ("store", "shard_cache_core::store"),
        ("survey", "shard_cache_core::survey"),
        ("trace", "shard_cache_core::trace"),
        ("update", "shard_cache_core::update"),
        ("version", "shard_cache_core::version"),
        ("background", "shard_cache_runtime::background"),
        ("clock", "shard_cache_runtime::clock"),
        ("clock_skew", "shard_cache_runtime::clock_skew"),
        ("cli::serve", "shard_cache::cli::serve"),
        ("overload", "shard_cache_runtime::overload"),
        ("pacer", "shard_cache_runtime::pacer"),
        ("profiles", "shard_cache_runtime::profiles"),
        ("security", "shard_cache_runtime::security"),
        ("telemetry", "shard_cache_runtime::telemetry"),
        ("workers", "shard_cache_runtime::workers"),
        ("cluster_map", "shard_cache_replication::cluster_map"),
        ("context", "shard_cache_replication::context"),
        ("coordinator", "shard_cache_replication::coordinator"),
        ("hints", "shard_cache_replication::hints"),
        ("keyspace", "shard_cache_replication::keyspace"),
        ("notifications", "shard_cache_replication::notifications"),
        ("repair", "shard_cache_replication::repair"),
        ("replica", "shard_cache_replication::replica"),
        ("slot_copy", "shard_cache_replication::slot_copy"),
        ("transport", "shard_cache_replication::transport"),
        ("wal", "shard_cache_replication::wal"),
        ("handoff", "shard_cache_replication::hints"),
        ("handoff", "shard_cache_replication::slot_copy"),
        (
            "hints::delivery",
            "shard_cache_replication::hints::delivery",
        ),
        ("api", "shard_cache_node::frontend"),
        ("api", "shard_cache_node::grpc"),
        ("api", "shard_cache_node::peer"),
        ("api::peer", "shard_cache_node::peer"),
        ("api::peer::frames", "shard_cache_node::peer::frames"),
        ("api::access", "shard_cache_node::frontend::access"),
        (
            "api::connections",
            "shard_cache_node::frontend::connections",
        ),
        (
            "api::request_guard::traced",
            "shard_cache_node::frontend::request_guard::traced",
        ),
        (
            "api::large_responses",
            "shard_cache_node::grpc::large_responses",
        ),
        ("node", "shard_cache_node::node"),
        ("resp::clients", "shard_cache_node::resp::clients"),
        (
            "resp::connection::transfer",
            "shard_cache_node::resp::connection::transfer",
        ),
        ("resp::discovery", "shard_cache_node::resp::discovery"),
    ];

    fn shows_debug(filter: &str, target: &str) -> bool {
        let targets: Targets = with_present_names(filter).parse().unwrap();
        targets.would_enable(target, &Level::DEBUG)
    }

    /// Whether the repository has the source of a module.
    fn exists(target: &str) -> bool {
        let (name, module) = target.split_once("::").unwrap();
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let sources = match name.strip_prefix("shard_cache_") {
            Some("node") => root.join("src"),
            Some(folder) => root.join("crates").join(folder).join("src"),
            None => root.join("program"),
        };
        let source = sources.join(module.replace("::", "/"));
        source.is_dir() || source.with_extension("rs").is_file()
    }

    #[test]
    fn released_names_select_the_moved_modules() {
        for (released, target) in MOVED {
            assert!(exists(target), "{target} does not exist");
            let filter = format!("info,shard_cache::{released}=debug");
            assert!(shows_debug(&filter, target), "{filter}: {target}");
            assert!(shows_debug("shard_cache=debug", target), "{target}");
            let other = "info,shard_cache::history=debug";
            assert!(!shows_debug(other, target), "{target}");
        }
    }

    #[test]
    fn the_more_specific_directive_applies_in_any_order() {
        let filter = "shard_cache::api::peer=off,shard_cache::api=debug";
        assert!(shows_debug(filter, "shard_cache_node::grpc"));
        assert!(!shows_debug(filter, "shard_cache_node::peer"));
    }
}
