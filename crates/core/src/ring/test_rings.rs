//! Small rings for tests.

use std::sync::Arc;

use shard_cache_membership::identity::{BootId, NodeId};

use super::{Bootstrap, Ring, RingMember, Shape, zone::ZonedMember};

pub(super) const BOOTSTRAP: Bootstrap = Bootstrap {
    formed_millis: 1,
    former: BootId(1),
};

/// A member whose node id and boot id are both `node`.
pub(super) fn member(node: u64) -> RingMember {
    RingMember {
        node_id: NodeId(node),
        boot_id: BootId(node),
    }
}

pub(super) fn members<T: FromIterator<RingMember>>(nodes: &[u64]) -> T {
    nodes.iter().copied().map(member).collect()
}

/// A ring of these members, with up to three owners per slot.
pub(super) fn ring(slots: u16, nodes: &[u64]) -> Arc<Ring> {
    let shape = Shape {
        slots,
        replication_factor: 3,
    };
    let members = nodes.iter().copied().map(member);
    let members = members.map(ZonedMember::without_zone).collect();
    Arc::new(Ring::build(shape, BOOTSTRAP, members))
}
