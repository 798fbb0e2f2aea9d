//! Module names in log filters. A filter names any module of a node as `shard_cache::MODULE`, whichever crate contains
//! it.

const PREFIX: &str = "shard_cache::";
/// The crates that write log events. A filter can name their modules with [`PREFIX`].
const CRATES: [&str; 5] = [
    "shard_cache",
    "shard_cache_node",
    "shard_cache_core",
    "shard_cache_runtime",
    "shard_cache_replication",
];

/// Replaces the module names in a list of directives by the targets that log events have.
pub(super) fn with_present_names(filter: &str) -> String {
    let present: Vec<String> = filter.split(',').flat_map(translate).collect();
    present.join(",")
}

fn translate(directive: &str) -> Vec<String> {
    let Some(path) = directive.trim_start().strip_prefix(PREFIX) else {
        return vec![directive.to_owned()];
    };
    Vec::from(CRATES.map(|name| format!("{name}::{path}")))
}

#[cfg(test)]
mod tests {
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    use super::*;

    fn shows_debug(filter: &str, target: &str) -> bool {
        let targets: Targets = with_present_names(filter).parse().unwrap();
        targets.would_enable(target, &Level::DEBUG)
    }

    #[test]
    fn a_module_is_selected_in_any_crate() {
        for target in [
            "shard_cache::cli::serve",
            "shard_cache_node::resp::clients",
            "shard_cache_core::store",
            "shard_cache_runtime::overload",
            "shard_cache_replication::hints",
        ] {
            let (_, module) = target.split_once("::").unwrap();
            let filter = format!("info,shard_cache::{module}=debug");
            assert!(shows_debug(&filter, target), "{filter}");
            assert!(shows_debug("shard_cache=debug", target), "{target}");
            let other = "info,shard_cache::history=debug";
            assert!(!shows_debug(other, target), "{target}");
        }
    }

    #[test]
    fn the_more_specific_directive_applies_in_any_order() {
        let filter = "shard_cache::resp::clients=off,shard_cache::resp=debug";
        assert!(shows_debug(filter, "shard_cache_node::resp::discovery"));
        assert!(!shows_debug(filter, "shard_cache_node::resp::clients"));
    }
}
