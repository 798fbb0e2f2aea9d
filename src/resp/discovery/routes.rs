//! The primary of each range of hash slots, with `cluster.key_hash: redis`. It is the first owner that clients can use.
//!
//! Nodes learn of changes at different times. A node therefore keeps serving a slot for [`GRACE`] after it has ceased to be
//! the primary, so that two nodes do not send a client back and forth.

use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use super::nodes::{ListedNode, Nodes, RedisNode, RingView};
use crate::{
    clock::Monotonic,
    key::Slot,
    resp::{clients::Client, wire::reply::Reply},
    slot_set::SlotSet,
};

const GRACE: Duration = Duration::from_secs(1);

pub(in crate::resp) struct Routes {
    ring_view: RingView,
    nodes: Nodes,
    /// The usable nodes that have a cluster port, by ascending id.
    primaries: Vec<RedisNode>,
    /// For each slot, an index into `primaries`. Empty if no node is usable.
    of_slot: Vec<usize>,
    /// For each slot, until when this node serves it. `Monotonic::MAX` while it is the primary.
    served_until: Vec<Monotonic>,
    served: Arc<SlotSet>,
    /// The next end of a grace period.
    expires: Monotonic,
    /// How often a primary has ceased to be usable.
    pub(in crate::resp) losses: u64,
}

impl Routes {
    pub(super) fn new(
        ring_view: RingView,
        nodes: Nodes,
        before: Option<&Self>,
        now: Monotonic,
    ) -> Self {
        let mut primaries = Vec::from_iter(
            nodes
                .usable()
                .filter(|it| it.cluster_address.is_some())
                .cloned(),
        );
        primaries.sort_unstable_by_key(|it| it.id);
        let index_of = |id: u64| primaries.binary_search_by_key(&id, |it| it.id).ok();
        let primary_of = |slot: Slot| {
            let owners = ring_view
                .ring
                .iter()
                .flat_map(|ring| ring.owners(slot).iter());
            let mut usable = owners.filter_map(|it| index_of(it.node_id.0));
            // Clients refuse a cluster with uncovered slots.
            usable.next().or(slot.index().checked_rem(primaries.len()))
        };
        let slots = || (0..ring_view.partitioner.slots).map(Slot);
        let of_slot = Vec::from_iter(slots().filter_map(primary_of));
        let served_until = Vec::from_iter(slots().map(|slot| match of_slot.get(slot.index()) {
            Some(index) if primaries[*index].id != nodes.own.id => {
                let earlier = before.filter(|it| ring_view.is_admitting && !it.of_slot.is_empty());
                earlier.map_or(Monotonic::ZERO, |it| {
                    it.served_until[slot.index()].min(now + GRACE)
                })
            }
            Some(_) | None => Monotonic::MAX,
        }));
        let has_lost = |before: &Self| before.primaries.iter().any(|it| index_of(it.id).is_none());
        Self {
            losses: before.map_or(0, |it| it.losses + u64::from(has_lost(it))),
            served: Arc::new(
                slots()
                    .filter(|it| served_until[it.index()] > now)
                    .collect(),
            ),
            expires: served_until
                .iter()
                .copied()
                .filter(|it| *it > now)
                .min()
                .unwrap_or(Monotonic::MAX),
            ring_view,
            nodes,
            primaries,
            of_slot,
            served_until,
        }
    }

    pub(super) fn is_current(&self, ring_view: &RingView, nodes: &Nodes, now: Monotonic) -> bool {
        let inputs = |it: &RingView| (it.ring.as_ref().map(|ring| ring.hash()), it.is_admitting);
        now < self.expires && inputs(&self.ring_view) == inputs(ring_view) && self.nodes == *nodes
    }

    /// Whether this node executes commands on this hash slot instead of redirecting them.
    #[inline]
    pub(in crate::resp) fn serves(&self, hash_slot: u16) -> bool {
        self.served
            .contains(self.ring_view.partitioner.slot_of_hash_slot(hash_slot))
    }

    pub(in crate::resp) fn served_slots(&self) -> Arc<SlotSet> {
        Arc::clone(&self.served)
    }

    /// The reply that sends a client to the primary of a hash slot.
    pub(in crate::resp) fn moved(&self, hash_slot: u16, client: &Client) -> Option<Reply> {
        let slot = self.ring_view.partitioner.slot_of_hash_slot(hash_slot);
        let primary = &self.primaries[*self.of_slot.get(slot.index())?];
        let listed = self.listed(primary, client.socket.as_ref()?.local.ip());
        Some(super::moved(hash_slot, &listed.address))
    }

    /// This node for a client that has reached it at `local`.
    pub(super) fn own(&self, local: std::net::IpAddr) -> ListedNode {
        self.listed(&self.nodes.own, local)
    }

    /// Each usable node with its ranges of hash slots, in ascending order.
    pub(super) fn ranges(
        &self,
        local: std::net::IpAddr,
    ) -> Vec<(ListedNode, Vec<RangeInclusive<u16>>)> {
        let mut ranges = Vec::from_iter(
            self.primaries
                .iter()
                .map(|it| (self.listed(it, local), Vec::new())),
        );
        for (slot, primary) in (0..).map(Slot).zip(&self.of_slot) {
            let (next, own): (_, &mut Vec<RangeInclusive<u16>>) = (
                self.ring_view.partitioner.hash_slots(slot),
                &mut ranges[*primary].1,
            );
            let first = own
                .pop_if(|it| it.end() + 1 == *next.start())
                .map_or(*next.start(), |it| *it.start());
            own.push(first..=*next.end());
        }
        ranges
    }

    fn listed(&self, node: &RedisNode, local: std::net::IpAddr) -> ListedNode {
        self.nodes.listed(
            node.id,
            node.cluster_address.as_ref().unwrap_or(&node.address),
            local,
        )
    }
}

#[cfg(test)]
mod tests {
    use shard_cache_membership::identity::{BootId, NodeId};

    use super::*;
    use crate::{
        key::{HASH_SLOTS, KeyHash, Partitioner},
        ring::{Bootstrap, Ring, RingMember, Shape, zone::ZonedMember},
    };

    const SLOTS: u16 = 100;
    const START: Monotonic = Monotonic::from_secs(10);

    /// The routes of node `own` in a ring of the nodes 1 to 4.
    fn routes(own: u64, usable: &[u64], before: Option<&Routes>, now: Monotonic) -> Routes {
        let member = |id| {
            ZonedMember::without_zone(RingMember {
                node_id: NodeId(id),
                boot_id: BootId(1),
            })
        };
        let shape = Shape {
            slots: SLOTS,
            replication_factor: 3,
        };
        let bootstrap = Bootstrap {
            formed_millis: 1,
            former: BootId(1),
        };
        let ring_view = RingView {
            partitioner: Partitioner {
                slots: SLOTS,
                key_hash: KeyHash::Redis,
            },
            ring: Some(Arc::new(Ring::build(
                shape,
                bootstrap,
                (1..=4).map(member).collect(),
            ))),
            is_admitting: true,
        };
        Routes::new(ring_view, Nodes::example(own, usable), before, now)
    }

    #[test]
    fn each_hash_slot_is_served_by_the_node_that_all_name_as_its_primary() {
        for usable in [&[1, 2, 3, 4][..], &[2, 4], &[3]] {
            let all = Vec::from_iter(usable.iter().map(|own| routes(*own, usable, None, START)));
            let ranges = |routes: &Routes| routes.ranges([10, 0, 0, 1].into());
            assert!(all.iter().all(|it| ranges(it) == ranges(&all[0])));
            for (routes, (_, own)) in all.iter().zip(ranges(&all[0])) {
                assert!(
                    (0..HASH_SLOTS)
                        .filter(|it| routes.serves(*it))
                        .eq(own.into_iter().flatten())
                );
            }
            assert!(
                (0..HASH_SLOTS).all(|slot| all.iter().filter(|it| it.serves(slot)).count() == 1)
            );
        }
    }

    #[test]
    fn a_node_serves_the_slots_of_a_returning_primary_until_its_grace_ends() {
        let usual = routes(1, &[1, 2, 3, 4], None, START);
        let failed = routes(1, &[1, 2, 3], Some(&usual), START);
        assert!(failed.served.len() > usual.served.len());
        let returned = routes(1, &[1, 2, 3, 4], Some(&failed), START);
        assert_eq!(
            (&returned.served, returned.expires),
            (&failed.served, START + GRACE)
        );
        let later = routes(1, &[1, 2, 3, 4], Some(&returned), START + GRACE);
        assert_eq!((&later.served, later.losses), (&usual.served, 1));
    }
}
