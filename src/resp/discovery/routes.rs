//! The primary of each range of hash slots, with `cluster.key_hash: redis`. It is an owner that clients can use.
//!
//! If every member owns every slot, each is the primary of one contiguous range. That keeps CLUSTER SLOTS short for clients
//! that send it in each web request. In a larger ring, a member's slots are scattered anyway, and the first owner is the primary.
//!
//! Nodes learn of changes at different times. A node therefore keeps serving a slot for [`GRACE`] after it has ceased to be
//! the primary, so that two nodes do not send a client back and forth.

use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use super::nodes::{ListedNode, Nodes, RedisNode, RingView};
use crate::{
    clock::Monotonic,
    key::Slot,
    resp::{clients::Client, wire::reply::Reply},
    ring::Ring,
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
    /// `cluster_my_epoch`. It grows when this node's ranges change. Valkey GLIDE then repeats its scan of this node.
    pub(super) epoch: u64,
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
        let contiguous = ring_view
            .ring
            .as_ref()
            .filter(|_| ring_view.allows_contiguous_ranges)
            .and_then(|ring| ContiguousRanges::of(ring, index_of));
        let primary_of = |slot: Slot| {
            if let Some(ranges) = &contiguous {
                return Some(ranges.primary(slot));
            }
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
        let served: SlotSet = slots()
            .filter(|it| served_until[it.index()] > now)
            .collect();
        let has_other_ranges = |before: &Self| {
            let is_primary = |until: &Monotonic| *until == Monotonic::MAX;
            let own = served_until.iter().map(is_primary);
            *before.served != served || own.ne(before.served_until.iter().map(is_primary))
        };
        Self {
            losses: before.map_or(0, |it| it.losses + u64::from(has_lost(it))),
            epoch: before.map_or(ring_view.first_epoch, |it| {
                it.epoch + u64::from(has_other_ranges(it))
            }),
            served: Arc::new(served),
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
        let inputs = |it: &RingView| {
            let ring = it.ring.as_ref().map(|ring| ring.hash());
            (ring, it.is_admitting, it.allows_contiguous_ranges)
        };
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
        let listed = self.listed(self.primary(hash_slot)?, client.socket.as_ref()?.local.ip());
        Some(super::moved(hash_slot, &listed.address))
    }

    /// The primary of a hash slot. `None` if no node is usable.
    pub(super) fn primary(&self, hash_slot: u16) -> Option<&RedisNode> {
        let slot = self.ring_view.partitioner.slot_of_hash_slot(hash_slot);
        Some(&self.primaries[*self.of_slot.get(slot.index())?])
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

/// Divides the slots into one equal range per member, in the order of the node ids.
///
/// The usable members share the range of an unusable one. A usable member always keeps its own range, so nodes that disagree
/// about a third node do not redirect to each other.
struct ContiguousRanges {
    slots: usize,
    /// For each member, its index among the primaries. `None` if it is unusable.
    members: Vec<Option<usize>>,
    /// The indices in `members`. Not empty.
    usable: Vec<usize>,
}

impl ContiguousRanges {
    /// `None` if some member does not own all slots, or if no member is usable.
    fn of(ring: &Ring, index_of: impl Fn(u64) -> Option<usize>) -> Option<Self> {
        let members = Vec::from_iter(ring.members().iter().map(|it| index_of(it.node_id.0)));
        let usable = Vec::from_iter(members.iter().flatten().copied());
        (members.len() == usize::from(ring.owner_count()) && !usable.is_empty()).then(|| Self {
            slots: ring.shape().slots.into(),
            members,
            usable,
        })
    }

    fn primary(&self, slot: Slot) -> usize {
        let scaled = slot.index() * self.members.len();
        let (range, offset) = (scaled / self.slots, scaled % self.slots);
        self.members[range].unwrap_or(self.usable[offset * self.usable.len() / self.slots])
    }
}

#[cfg(test)]
mod tests {
    use shard_cache_membership::identity::{BootId, NodeId};

    use super::*;
    use crate::{
        key::{HASH_SLOTS, KeyHash, Partitioner},
        ring::{Bootstrap, RingMember, Shape, zone::ZonedMember},
    };

    const SLOTS: u16 = 100;
    const START: Monotonic = Monotonic::from_secs(10);

    /// The routes of node `own` in a ring of the nodes 1 to 4.
    fn routes(own: u64, usable: &[u64], before: Option<&Routes>, now: Monotonic) -> Routes {
        Routes::new(ring_view(4), Nodes::example(own, usable), before, now)
    }

    /// A ring of the nodes 1 to `members`.
    fn ring_view(members: u64) -> RingView {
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
        RingView {
            partitioner: Partitioner {
                slots: SLOTS,
                key_hash: KeyHash::Redis,
            },
            ring: Some(Arc::new(Ring::build(
                shape,
                bootstrap,
                (1..=members).map(member).collect(),
            ))),
            is_admitting: true,
            allows_contiguous_ranges: true,
            first_epoch: 70,
        }
    }

    /// The primary of each slot, as node 1 names it.
    fn primaries(ring_view: RingView, usable: &[u64]) -> Vec<u64> {
        let routes = Routes::new(ring_view, Nodes::example(1, usable), None, START);
        Vec::from_iter(routes.of_slot.iter().map(|it| routes.primaries[*it].id))
    }

    #[test]
    fn members_that_own_all_slots_have_one_range_each_and_share_that_of_a_failed_member() {
        let ranges = |members, usable: &[u64]| {
            let primaries = primaries(ring_view(members), usable);
            Vec::from_iter(primaries.chunk_by(u64::eq).map(|it| (it[0], it.len())))
        };
        assert_eq!(ranges(3, &[1, 2, 3]), [(1, 34), (2, 33), (3, 33)]);
        assert_eq!(ranges(3, &[1, 2]), [(1, 34), (2, 33), (1, 17), (2, 16)]);
        assert_eq!(ranges(3, &[1, 3]), [(1, 50), (3, 50)]);
        assert_eq!(ranges(2, &[1, 2, 3]), [(1, 50), (2, 50)]);
        assert_eq!(ranges(3, &[4]), [(4, 100)]);
    }

    #[test]
    fn the_first_owner_is_the_primary_in_a_larger_ring_and_beside_an_older_release() {
        for (members, allows_contiguous_ranges) in [(4, true), (3, false)] {
            let ring_view = RingView {
                allows_contiguous_ranges,
                ..ring_view(members)
            };
            let ring = ring_view.ring.clone().unwrap();
            let first = |slot| ring.owners(Slot(slot)).iter().next().unwrap().node_id.0;
            let expected = Vec::from_iter((0..SLOTS).map(first));
            assert_eq!(primaries(ring_view, &[1, 2, 3, 4]), expected);
        }
    }

    #[test]
    fn the_epoch_grows_only_when_the_own_ranges_change() {
        let usual = routes(1, &[1, 2, 3, 4], None, START);
        let same = routes(1, &[1, 2, 3, 4], Some(&usual), START + GRACE);
        let failed = routes(1, &[1, 2, 3], Some(&usual), START);
        let returned = routes(1, &[1, 2, 3, 4], Some(&failed), START);
        let later = routes(1, &[1, 2, 3, 4], Some(&returned), START + GRACE);
        let epochs = [usual, same, failed, returned, later].map(|it| it.epoch);
        assert_eq!(epochs, [70, 70, 71, 72, 73]);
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
