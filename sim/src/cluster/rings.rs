//! The operator of runs with random faults, in which nodes of one cluster may form two rings that both have writes.

use super::Cluster;
use crate::world::HostId;

impl Cluster {
    /// Executes `cluster discard-ring` at a node of a younger ring that reports its contact with another ring.
    pub(super) fn discard_younger_ring(&self) {
        let nodes = self.running_nodes();
        let with_rings = || {
            let nodes = nodes.iter();
            nodes.filter_map(|(index, node)| Some((*index, node, node.ring()?.bootstrap())))
        };
        let oldest = with_rings().map(|it| it.2).min();
        let reporting = with_rings().find(|(_, node, ring)| {
            let problems = || node.queries().report().problems;
            Some(*ring) != oldest && problems().iter().any(|it| it.kind == "foreign_ring")
        });
        if let Some((index, node, ring)) = reporting {
            self.count_path("ring discarded", 1);
            let discarded = node.admin().discard_ring(&ring.to_string());
            (self.world()).spawn(HostId(index), async { drop(discarded.await) });
        }
    }
}
