//! Placement with replica sets.

use super::*;

const SLOTS: u16 = 1024;

/// Each three members form a set, with one member in each of three zones if `has_zones`.
fn in_sets(count: usize, has_zones: bool) -> Vec<ZonedMember> {
    let placed = (0..)
        .zip(numbered(count))
        .map(|(index, member)| ZonedMember {
            member,
            zone: has_zones.then_some(ZoneId(index % 3)),
            replica_set: ReplicaSetId::of_name(&format!("set-{}", index / 3)),
        });
    placed.collect()
}

fn owners(ring: &Ring, slot: Slot) -> BTreeSet<NodeId> {
    ids(ring, slot).into_iter().collect()
}

#[test]
fn a_complete_set_owns_its_slots_alone_and_shares_are_even() {
    for (count, has_zones) in [(6, false), (12, true), (24, true)] {
        let members = in_sets(count, has_zones);
        let ring = zoned_ring(SLOTS, 3, &members);
        let groups = BTreeSet::from_iter((0..SLOTS).map(|slot| owners(&ring, Slot(slot))));
        let sets = members
            .chunks(3)
            .map(|set| set.iter().map(|it| it.member.node_id).collect());
        assert_eq!(groups, sets.collect());
        let largest = members
            .iter()
            .map(|it| ring.owned_slots(it.member.node_id))
            .max();
        assert!(
            largest.unwrap() as usize * count * 10 < usize::from(SLOTS) * 3 * 13,
            "{count} members"
        );
    }
}

#[test]
fn a_join_moves_copies_only_to_the_new_member() {
    for (count, has_zones) in (3..24).flat_map(|count| [(count, false), (count, true)]) {
        let members = in_sets(count + 1, has_zones);
        let (before, after) = (
            zoned_ring(SLOTS, 3, &members[..count]),
            zoned_ring(SLOTS, 3, &members),
        );
        for slot in (0..SLOTS).map(Slot) {
            let added = &owners(&after, slot) - &owners(&before, slot);
            assert!(
                added.iter().all(|it| *it == members[count].member.node_id),
                "{count} members, slot {slot}"
            );
        }
    }
}

#[test]
fn a_member_of_the_same_zone_replaces_a_missing_one() {
    let mut members = in_sets(12, true);
    let whole = zoned_ring(SLOTS, 3, &members);
    let missing = members.remove(4);
    let ring = zoned_ring(SLOTS, 3, &members);
    let zone_of = |id: &NodeId| {
        members
            .iter()
            .find(|it| it.member.node_id == *id)
            .unwrap()
            .zone
    };
    let added =
        (0..SLOTS).flat_map(|slot| &owners(&ring, Slot(slot)) - &owners(&whole, Slot(slot)));
    let added = BTreeSet::from_iter(added);
    assert_eq!(Vec::from_iter(added.iter().map(zone_of)), [missing.zone; 3]);
}
