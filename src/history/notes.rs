//! Finds risks in the setup of a cluster. They do not make it unhealthy.

use std::collections::BTreeMap;

use shard_cache_proto::cluster::{NodeStatus, StatusResponse};

use super::nodes::{listed, name};

pub fn notes(status: &StatusResponse) -> Vec<String> {
    let notes = [uneven_zones(status), anonymous_clients(status)];
    notes.into_iter().flatten().collect()
}

/// A slot has its owners in different zones, so the nodes of a small zone own more slots.
fn uneven_zones(status: &StatusResponse) -> Option<String> {
    let members = status.nodes.iter().filter_map(|it| it.member.as_ref());
    let mut sizes = BTreeMap::<String, u32>::new();
    for member in members.filter(|it| it.in_ring) {
        let zone = match member.zone.as_str() {
            "" => format!("the zone of {} (not set)", member.name),
            zone => zone.to_owned(),
        };
        *sizes.entry(zone).or_default() += 1;
    }
    let (small, fewest) = sizes.iter().min_by_key(|it| it.1)?;
    let (large, most) = sizes.iter().max_by_key(|it| it.1)?;
    (fewest < most && sizes.values().sum::<u32>() > status.replication_factor).then(|| {
        format!(
            "uneven zones: {large} has {most} nodes, and {small} has {fewest}, so its nodes store more and fill up first; \
             give all zones the same number of nodes"
        )
    })
}

fn anonymous_clients(status: &StatusResponse) -> Option<String> {
    let is_open = |it: &&NodeStatus| it.report.as_ref().is_some_and(|it| it.admits_anonymous);
    let open = Vec::from_iter(status.nodes.iter().filter(is_open).map(name));
    (!open.is_empty()).then(|| {
        format!(
            "anonymous clients from other machines can read and change all keys at {}; set security.users_file, with \
             security.mode require",
            listed(&open)
        )
    })
}
