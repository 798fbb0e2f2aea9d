//! Checks whether a node can stop or fail without the loss of acknowledged writes, based on the reports of all nodes.
//!
//! An acknowledged write survives the loss of a node if, in each slot configuration in use, the remaining owners still
//! form a *cover*. A cover is enough owners to intersect every write quorum (see `docs/internals/slots.md`).
//!
//! This holds under three conditions. All nodes use the same ring. All members of the ring are present (alive or
//! suspect) with the boot ids that the ring lists. Every node reports that its slots are *settled*, which means that no
//! owner lacks acknowledged writes. Each violation is a reason against stopping, and so is a node that does not
//! respond, or reports a problem of its own.
//!
//! Several nodes can stop together if, in addition, each slot keeps enough owners. The remaining nodes also need
//! [`room`] for the entries that they may not evict. They must also have received the writes that they have missed, because
//! the mark of an owner that evicts would turn such a write into a miss.

mod room;

use std::collections::BTreeSet;

use shard_cache_membership::identity::NodeId;
use shard_cache_proto::cluster as pb;

use crate::{
    history::Problem,
    key::Slot,
    ring::{Ring, slot::Quorums},
};

/// What this node knows itself, without the reports of other nodes.
#[derive(Clone, Debug)]
pub(super) struct OwnSafety {
    /// Hash of its ring. `None` before the first ring.
    pub(super) ring_hash: Option<String>,
    pub(super) ring_members: usize,
    /// Names of ring members that are not present under the boot id that the ring lists, or to which it has no link.
    pub(super) absent: Vec<String>,
}

/// Returns all reasons against stopping the node. Empty if it is safe. `nodes` has the reports of all members.
pub(super) fn reasons_against(own: &OwnSafety, nodes: &[pb::NodeStatus]) -> Vec<String> {
    let Some(ring_hash) = &own.ring_hash else {
        return vec!["this node has no ring yet".to_owned()];
    };
    let mut reasons = Vec::new();
    if own.ring_members < 2 {
        let reason = "this node is the only member of the ring, so its data would be lost";
        reasons.push(reason.to_owned());
    }
    let absent = own.absent.iter();
    reasons.extend(absent.map(|node| format!("{node} is a member of the ring, but absent")));
    for status in nodes {
        let Some(member) = &status.member else {
            continue;
        };
        let (node, error) = (&member.name, &status.error);
        match &status.report {
            Some(report) => {
                reasons.extend(reason_in_report(ring_hash, node, report));
                // A node above its limit may stop, so that it can restart with a higher one. `room` judges the others.
                let problems = report.problems.iter();
                let problems = problems.filter(|it| it.kind != Problem::OVER_LIMIT);
                reasons.extend(problems.map(|it| format!("{node} {}", it.text)));
            }
            // A node that is down matters only if it is a member of the ring, and then `absent` already names it.
            None if member.liveness == "down" => {}
            None => reasons.push(format!("{node} did not report its status: {error}")),
        }
    }
    reasons
}

/// Returns the further reasons against stopping the members with the names or ids in `group` at the same time.
pub(super) fn reasons_against_group(
    group: &[String],
    nodes: &[pb::NodeStatus],
    ring: &Ring,
    quorums: Quorums,
) -> Vec<String> {
    let group = BTreeSet::from_iter(group);
    let (mut reasons, mut stopping, mut unknown) = (Vec::new(), BTreeSet::new(), group.clone());
    for (member, status) in nodes
        .iter()
        .filter_map(|it| Some((it.member.as_ref()?, it)))
    {
        let (name, id) = (&member.name, NodeId(member.node_id).to_string());
        if group.contains(name) || group.contains(&id) {
            unknown.remove(name);
            unknown.remove(&id);
            stopping.insert(NodeId(member.node_id));
            if let Some(hints @ 1..) = status.report.as_ref().map(|it| it.hints_pending) {
                reasons.push(format!("{name} has {hints} undelivered hints"));
            }
        }
    }
    reasons.extend(unknown.iter().map(|it| format!("{it} is not a member")));
    let reports = nodes.iter().filter_map(|it| it.report.as_ref());
    let catching_up = BTreeSet::from_iter(reports.flat_map(|it| &it.catching_up));
    let members = nodes.iter().filter_map(|it| it.member.as_ref());
    let remaining = members.filter(|it| !stopping.contains(&NodeId(it.node_id)));
    let behind = remaining.filter(|it| catching_up.contains(&it.node_id));
    reasons.extend(
        behind.map(|it| format!("{} is still receiving writes that it has missed", it.name)),
    );
    if stopping.len() > 1
        && let slots @ 1.. = slots_at_risk(&stopping, ring, quorums)
    {
        reasons.push(format!(
            "{slots} slots would keep too few owners: stop fewer nodes at a time"
        ));
    }
    reasons.extend(room::reasons_against(&stopping, nodes, ring));
    reasons
}

/// Counts the slots that would keep no cover. The loss of one owner does not count if each write is also on another one.
fn slots_at_risk(stopping: &BTreeSet<NodeId>, ring: &Ring, quorums: Quorums) -> usize {
    let owners = usize::from(ring.owner_count());
    let tolerated = owners.saturating_sub(quorums.cover(owners));
    let tolerated = tolerated.max((quorums.write(owners) > 1).into());
    let is_at_risk = |slot: &u16| {
        let owners = ring.owners(Slot(*slot)).iter();
        owners.filter(|it| stopping.contains(&it.node_id)).count() > tolerated
    };
    (0..ring.shape().slots).filter(is_at_risk).count()
}

fn reason_in_report(ring_hash: &str, node: &str, report: &pb::NodeReport) -> Option<String> {
    let (status, slots) = (&report.status, report.slots_unsettled);
    if status == "joining" || status == "draining" {
        // Slots are about to change their owners, even if they are all settled now.
        Some(format!("{node} is {status}"))
    } else if report.ring_hash != ring_hash {
        Some(format!("{node} uses another ring"))
    } else {
        (slots > 0).then(|| format!("{node}: {slots} slots are not settled"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::{Bootstrap, Shape};

    const RING: &str = "00000000000000aa";

    fn own() -> OwnSafety {
        OwnSafety {
            ring_hash: Some(RING.to_owned()),
            ring_members: 3,
            absent: Vec::new(),
        }
    }

    fn node(name: &str, change: impl FnOnce(&mut pb::NodeReport)) -> pb::NodeStatus {
        let mut report = pb::NodeReport {
            status: "ok".to_owned(),
            ring_hash: RING.to_owned(),
            ..pb::NodeReport::default()
        };
        change(&mut report);
        pb::NodeStatus {
            member: Some(pb::Member {
                name: name.to_owned(),
                liveness: "alive".to_owned(),
                ..pb::Member::default()
            }),
            report: Some(report),
            error: String::new(),
        }
    }

    fn unreported(name: &str, liveness: &str) -> pb::NodeStatus {
        let mut status = node(name, |_| {});
        status.report = None;
        status.error = "no answer".to_owned();
        if let Some(member) = &mut status.member {
            member.liveness = liveness.to_owned();
        }
        status
    }

    #[test]
    fn it_is_safe_if_all_nodes_are_present_and_settled_and_agree() {
        let nodes = [node("n1", |_| {}), node("n2", |_| {}), node("n3", |_| {})];
        assert_eq!(reasons_against(&own(), &nodes), Vec::<String>::new());
    }

    #[test]
    fn each_reason_names_the_node() {
        let nodes = [
            node("n1", |report| report.slots_unsettled = 7),
            node("n2", |report| report.ring_hash = "other".to_owned()),
            node("n3", |report| report.status = "joining".to_owned()),
            unreported("n4", "alive"),
        ];
        let own = OwnSafety {
            absent: vec!["n5".to_owned()],
            ..own()
        };
        assert_eq!(
            reasons_against(&own, &nodes),
            [
                "n5 is a member of the ring, but absent",
                "n1: 7 slots are not settled",
                "n2 uses another ring",
                "n3 is joining",
                "n4 did not report its status: no answer",
            ]
        );
    }

    fn reasons_against_n2(nodes: &[pb::NodeStatus]) -> Vec<String> {
        let shape = Shape {
            slots: 1,
            replication_factor: 3,
        };
        let bootstrap = Bootstrap::from_bytes(&[1; Bootstrap::BYTES]).unwrap();
        let quorums = Quorums {
            replication_factor: 3,
            write_quorum: 2,
        };
        let ring = Ring::build(shape, bootstrap, Vec::new());
        reasons_against_group(&["n2".to_owned()], nodes, &ring, quorums)
    }

    #[test]
    fn hints_for_absent_members_are_a_reason_only_at_stopping_nodes() {
        let nodes = ["n1", "n2"].map(|name| node(name, |report| report.hints_pending = 2));
        assert_eq!(reasons_against_n2(&nodes), ["n2 has 2 undelivered hints"]);
    }

    #[test]
    fn a_remaining_node_that_catches_up_is_a_reason() {
        let mut nodes = ["n1", "n2", "n3"].map(|name| node(name, |it| it.catching_up = vec![2, 3]));
        for (id, node) in (1..).zip(&mut nodes) {
            node.member.as_mut().unwrap().node_id = id;
        }
        assert_eq!(
            reasons_against_n2(&nodes),
            ["n3 is still receiving writes that it has missed"]
        );
    }

    #[test]
    fn a_problem_of_any_node_is_a_reason() {
        let stalled = Problem::DiskStalled { seconds: 4 };
        let nodes = [
            node("n1", |_| {}),
            node("n2", |report| report.problems = vec![stalled.to_proto()]),
        ];
        let reasons = reasons_against(&own(), &nodes);
        assert_eq!(reasons, ["n2 has waited 4 s for its disk"]);
    }

    #[test]
    fn a_node_that_is_down_and_not_in_the_ring_does_not_matter() {
        let nodes = [node("n1", |_| {}), unreported("n9", "down")];
        assert_eq!(reasons_against(&own(), &nodes), Vec::<String>::new());
    }

    #[test]
    fn it_is_not_safe_without_a_ring_or_without_other_members() {
        let only_member = OwnSafety {
            ring_members: 1,
            ..own()
        };
        let reasons = reasons_against(&only_member, &[]);
        assert!(reasons[0].contains("the only member"), "{reasons:?}");
        let none = OwnSafety {
            ring_hash: None,
            ..own()
        };
        let reasons = reasons_against(&none, &[]);
        assert_eq!(reasons, ["this node has no ring yet"]);
    }
}
