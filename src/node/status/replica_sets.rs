//! Finds replica sets that give nodes uneven shares of the slots.

use std::collections::BTreeMap;

use shard_cache_proto::cluster::{Member, NodeStatus};

/// With even sets, chance alone keeps the largest share below this multiple of the mean, up to about 48 nodes.
const SHARE_MAX: f64 = 1.3;

pub(super) fn warnings(nodes: &[NodeStatus], replication_factor: usize) -> Vec<String> {
    let in_ring = || {
        nodes
            .iter()
            .filter_map(|node| Some((node.member.as_ref().filter(|it| it.in_ring)?, node)))
    };
    let mut sets = BTreeMap::<&str, Vec<&Member>>::new();
    for (member, _) in in_ring() {
        sets.entry(&member.replica_set).or_default().push(member);
    }
    let without_set = sets.remove("");
    if sets.is_empty() {
        return Vec::new();
    }
    let mut warnings = Vec::from_iter(
        without_set.map(|it| format!("no replica set on {}: set node.replica_set", names(&it))),
    );
    for (name, members) in &sets {
        let count = members.len();
        if count != replication_factor {
            warnings.push(format!(
                "replica set {name} needs {replication_factor} members, and has {count}: {}",
                names(members)
            ));
        }
        let mut zones = BTreeMap::<&str, Vec<&Member>>::new();
        for member in members.iter().filter(|it| !it.zone.is_empty()) {
            zones.entry(&member.zone).or_default().push(member);
        }
        let has_other_zones = |zone: &str| {
            in_ring()
                .any(|(it, _)| it.zone != zone && members.iter().all(|own| own.zone != it.zone))
        };
        for (zone, together) in zones
            .into_iter()
            .filter(|(zone, it)| it.len() > 1 && has_other_zones(zone))
        {
            warnings.push(format!(
                "replica set {name} has {} in zone {zone}, so nodes of other sets store its slots too",
                names(&together)
            ));
        }
    }
    let count = in_ring().count();
    let mean = replication_factor.min(count) as f64 / count as f64;
    let shares = in_ring()
        .filter_map(|(member, node)| Some((member, node.report.as_ref()?.owned_ratio / mean)));
    if let Some((member, multiple)) = shares
        .max_by(|one, other| one.1.total_cmp(&other.1))
        .filter(|it| it.1 > SHARE_MAX)
    {
        warnings.push(format!(
            "uneven shares: {} owns {multiple:.1} times the mean",
            member.name
        ));
    }
    warnings
}

fn names(members: &[&Member]) -> String {
    Vec::from_iter(members.iter().map(|it| it.name.as_str())).join(", ")
}

#[cfg(test)]
mod tests {
    use shard_cache_proto::cluster::NodeReport;

    use super::*;

    /// Each node has its set, its zone, and its share. They are named n1, n2, and so on.
    fn warnings_of(nodes: &[(&str, &str, f64)]) -> Vec<String> {
        let nodes = nodes
            .iter()
            .zip(1..)
            .map(|((set, zone, owned_ratio), number)| NodeStatus {
                member: Some(Member {
                    name: format!("n{number}"),
                    replica_set: (*set).to_owned(),
                    zone: (*zone).to_owned(),
                    in_ring: true,
                    ..Member::default()
                }),
                report: Some(NodeReport {
                    owned_ratio: *owned_ratio,
                    ..NodeReport::default()
                }),
                error: String::new(),
            });
        warnings(&Vec::from_iter(nodes), 2)
    }

    #[test]
    fn complete_sets_and_clusters_without_sets_have_no_warnings() {
        assert!(
            warnings_of(&[
                ("a", "x", 0.5),
                ("a", "y", 0.5),
                ("b", "x", 0.5),
                ("b", "y", 0.5)
            ])
            .is_empty()
        );
        assert!(
            warnings_of(&[
                ("a", "x", 0.5),
                ("a", "x", 0.5),
                ("b", "x", 0.5),
                ("b", "x", 0.5)
            ])
            .is_empty()
        );
        assert!(warnings_of(&[("", "x", 1.0), ("", "y", 0.5), ("", "y", 0.5)]).is_empty());
    }

    #[test]
    fn each_cause_of_uneven_shares_is_named() {
        assert_eq!(
            warnings_of(&[
                ("a", "x", 0.25),
                ("a", "x", 0.25),
                ("b", "y", 0.8),
                ("", "x", 0.7)
            ]),
            [
                "no replica set on n4: set node.replica_set",
                "replica set a has n1, n2 in zone x, so nodes of other sets store its slots too",
                "replica set b needs 2 members, and has 1: n3",
                "uneven shares: n3 owns 1.6 times the mean",
            ]
        );
    }
}
