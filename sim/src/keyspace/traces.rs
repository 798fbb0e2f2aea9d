//! Inspects the owners of a key. A *trace* of a version is its record, its ghost, or a mark that covers it.

use shard_cache_node::{
    key::Key,
    ring::SlotConfiguration,
    store::{Absence, Lookup},
};

use crate::cluster::Cluster;

/// The configuration of a key's slot, if all running nodes agree on it, and each running owner has a trace of the key's
/// newest version. While an owner is not running, a mark may stand for that version too.
pub(super) fn on_all_owners(cluster: &Cluster, key: &Key) -> Option<SlotConfiguration> {
    let (mut agreed, mut newest, mut traces) = (None, None, Vec::new());
    let (mut owners, mut highest) = (0, None);
    for (_, node) in cluster.running_nodes() {
        let snapshot = node.snapshot();
        let configuration = snapshot.configuration(snapshot.slot(key))?;
        if *agreed.get_or_insert(configuration.id()) != configuration.id() {
            return None;
        }
        owners = configuration.owners().len();
        if !(configuration.owners().iter()).any(|it| it.boot_id == node.boot_id()) {
            continue;
        }
        let (trace, is_mark) = match node.store().peek(key, 0) {
            Lookup::Hit(record) => (Some(record.version), false),
            Lookup::Miss(absence) => (absence.version(), matches!(absence, Absence::Unsure(_))),
            Lookup::InDoubt | Lookup::Intent(_) => return None,
        };
        newest = newest.max(trace.filter(|_| !is_mark));
        highest = highest.max(trace);
        traces.push(trace);
    }
    if traces.len() < owners {
        newest = highest;
    }
    agreed.filter(|_| traces.iter().all(|trace| *trace >= newest))
}
