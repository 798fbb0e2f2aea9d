//! Reads the status of a node, and names nodes in a sentence.

use shard_cache_proto::cluster::{NodeStatus, Problem};

/// A sentence names at most this many nodes, and counts the rest.
const NAMES_MAX: usize = 3;

pub(super) fn name(node: &NodeStatus) -> &str {
    node.member.as_ref().map_or("", |it| &it.name)
}

pub(super) fn problems(node: &NodeStatus) -> &[Problem] {
    node.report.as_ref().map_or(&[], |it| &it.problems)
}

/// Returns "a", "a and b", "a, b and c", or "a, b and 5 more".
pub(super) fn listed(names: &[&str]) -> String {
    if names.len() > NAMES_MAX {
        let (named, rest) = names.split_at(NAMES_MAX - 1);
        return format!("{} and {} more", named.join(", "), rest.len());
    }
    match names.split_last() {
        Some((last, rest)) if !rest.is_empty() => format!("{} and {last}", rest.join(", ")),
        _ => names.concat(),
    }
}
