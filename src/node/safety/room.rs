//! Estimates whether the nodes that remain after a stop have room for the entries that they may not evict.
//!
//! A node reports only its totals, so the estimate spreads its entries evenly over its slots.

use std::collections::{BTreeMap, BTreeSet};

use shard_cache_membership::identity::NodeId;
use shard_cache_proto::cluster as pb;

use crate::{history::Problem, key::Slot, ring::Ring};

/// A node that may not evict some entries.
struct Holder<'a> {
    name: &'a str,
    report: &'a pb::NodeReport,
    protected: pb::ProtectedEntries,
}

impl Holder<'_> {
    /// The bytes and the number of the protected entries.
    const fn amounts(&self) -> [u64; 2] {
        [self.protected.memory_bytes, self.protected.entries]
    }

    /// The reason against stopping, if the node lacks room for these further [`amounts`](Self::amounts).
    fn lack(&self, gained: [f64; 2]) -> Option<String> {
        let limits = [
            ("max_memory", "bytes", self.report.memory_limit_bytes),
            ("capacity", "entries", self.protected.entries_limit),
        ];
        let mut problems = self.report.problems.iter();
        let over_limit = problems.find(|it| it.kind == Problem::OVER_LIMIT);
        let mut needs = limits.into_iter().zip(self.amounts()).zip(gained);
        let lack = needs.find_map(|(((field, unit, limit), held), gained)| {
            let needed = held + gained as u64;
            (gained > 0.0 && needed > limit).then(|| {
                format!(
                    "lacks room for the entries that it may not evict: it would need about {needed} {unit}, but \
                     server.cache.{field} is {limit}"
                )
            })
        });
        let text = lack.or_else(|| Some(over_limit?.text.clone()))?;
        Some(format!("{} {text}", self.name))
    }
}

/// Returns one reason for each remaining node that would be above a limit.
pub(super) fn reasons_against(
    stopping: &BTreeSet<NodeId>,
    nodes: &[pb::NodeStatus],
    ring: &Ring,
) -> Vec<String> {
    let holders = BTreeMap::from_iter(nodes.iter().filter_map(|node| {
        let (member, report) = (node.member.as_ref()?, node.report.as_ref()?);
        let holder = Holder {
            name: &member.name,
            report,
            protected: report.protected_entries?,
        };
        Some((NodeId(member.node_id), holder))
    }));
    if holders.is_empty() {
        return Vec::new();
    }
    let gains = gains(stopping, &holders, ring);
    let remaining = holders.iter().filter(|it| !stopping.contains(it.0));
    let lacks = remaining.map(|(id, it)| it.lack(gains.get(id).copied().unwrap_or_default()));
    lacks.flatten().collect()
}

/// The amounts that each node takes over. A slot counts with the largest estimate of its present and next owners.
fn gains(
    stopping: &BTreeSet<NodeId>,
    holders: &BTreeMap<NodeId, Holder<'_>>,
    ring: &Ring,
) -> BTreeMap<NodeId, [f64; 2]> {
    let remaining = ring.zoned_members();
    let remaining = remaining.filter(|it| !stopping.contains(&it.member.node_id));
    let next = Ring::build(ring.shape(), ring.bootstrap(), remaining.collect());
    let slots = ring.shape().slots;
    let mut gains = BTreeMap::<NodeId, [f64; 2]>::new();
    for slot in (0..slots).map(Slot) {
        let (owners, next_owners) = (ring.owners(slot), next.owners(slot));
        let size = |index: usize| {
            let all = owners.iter().chain(next_owners.iter());
            let known = all.filter_map(|it| holders.get(&it.node_id));
            let sizes = known.map(|it| {
                let owned = it.report.owned_ratio * f64::from(slots);
                it.amounts()[index] as f64 / owned.max(1.0)
            });
            sizes.fold(0.0, f64::max)
        };
        for owner in next_owners.iter() {
            if owners.position(owner.node_id).is_none() {
                let gained = gains.entry(owner.node_id).or_default();
                *gained = [gained[0] + size(0), gained[1] + size(1)];
            }
        }
    }
    gains
}

#[cfg(test)]
mod tests {
    use shard_cache_membership::identity::BootId;

    use super::*;
    use crate::ring::{
        Bootstrap, RingMember, Shape,
        zone::{ZoneId, ZonedMember},
    };

    /// The nodes that lack room if n0 stops. Each node has its zone, and its share of `bytes` per copy. Its limit is 1000
    /// bytes.
    fn lacking(zones: &str, bytes: f64, change: impl Fn(u64, &mut pb::NodeReport)) -> String {
        let member = |(id, zone): (u64, u8)| ZonedMember {
            member: RingMember {
                node_id: NodeId(id),
                boot_id: BootId(1),
            },
            zone: Some(ZoneId(zone.into())),
            replica_set: None,
        };
        let shape = Shape {
            slots: 4096,
            replication_factor: 3,
        };
        let bootstrap = Bootstrap {
            formed_millis: 1,
            former: BootId(1),
        };
        let members = (0..).zip(zones.bytes()).map(member).collect();
        let ring = Ring::build(shape, bootstrap, members);
        let nodes = (0..zones.len() as u64).map(|id| {
            let owned_ratio = f64::from(ring.owned_slots(NodeId(id))) / 4096.0;
            let mut report = pb::NodeReport {
                owned_ratio,
                memory_limit_bytes: 1000,
                protected_entries: Some(pb::ProtectedEntries {
                    entries: (owned_ratio * 100.0) as u64,
                    memory_bytes: (owned_ratio * bytes) as u64,
                    entries_limit: u64::MAX,
                }),
                ..pb::NodeReport::default()
            };
            change(id, &mut report);
            pb::NodeStatus {
                member: Some(pb::Member {
                    name: format!("n{id}"),
                    node_id: id,
                    ..pb::Member::default()
                }),
                report: Some(report),
                error: String::new(),
            }
        });
        let reasons = reasons_against(&[NodeId(0)].into(), &Vec::from_iter(nodes), &ring);
        reasons.iter().map(|it| &it[..2]).collect()
    }

    #[test]
    fn the_nodes_that_take_over_slots_need_room() {
        assert_eq!(lacking("abcd", 950.0, |_, _| {}), "");
        assert_eq!(lacking("abcd", 1050.0, |_, _| {}), "n1n2n3");
        // The other node of the zone takes over all slots.
        assert_eq!(lacking("abcabc", 1050.0, |_, _| {}), "n3");
        // No slot gets a new owner.
        assert_eq!(lacking("abc", 1010.0, |_, _| {}), "");
    }

    #[test]
    fn each_node_has_its_own_limits_and_policy() {
        let unequal = |id, report: &mut pb::NodeReport| match id {
            1 => report.memory_limit_bytes = 400,
            2 => report.protected_entries.as_mut().unwrap().entries_limit = 90,
            _ => {}
        };
        assert_eq!(lacking("abcd", 500.0, unequal), "n1n2");
        let only_n3_protects = |id, report: &mut pb::NodeReport| {
            report.protected_entries.take_if(|_| id != 3);
            report.memory_limit_bytes = 1;
        };
        assert_eq!(lacking("abcd", 500.0, only_n3_protects), "n3");
    }

    #[test]
    fn a_node_above_its_limit_may_stop_but_no_other_may() {
        let over = |node| {
            move |id, report: &mut pb::NodeReport| {
                let (field, used, limit) = ("max_memory", 500, 100);
                let problem = Problem::OverLimit { field, used, limit }.to_proto();
                report.problems.extend((id == node).then_some(problem));
            }
        };
        assert_eq!(lacking("abc", 500.0, over(0)), "");
        assert_eq!(lacking("abc", 500.0, over(2)), "n2");
    }
}
