//! How the roster learns replica sets.

use super::*;

fn in_set(node: u64, bootstrap: Bootstrap) -> ViewMember {
    ViewMember {
        replica_set: "a",
        ..active(node, bootstrap)
    }
}

fn have_sets(roster: &Roster) -> Vec<bool> {
    let ring = roster.ring().expect("a ring");
    ring.zoned_members()
        .map(|it| it.replica_set.is_some())
        .collect()
}

#[test]
fn a_member_changes_its_set_and_its_zone_under_the_same_boot_id() {
    let (mut roster, bootstrap) = formed(3);
    let changed = all_but(3, bootstrap, &[in_set(2, bootstrap).in_zone("east")]);
    roster.update(&changed, seconds(2), WALL);
    assert_eq!(have_sets(&roster), [false, true, false]);
    assert_eq!(zones(&roster), [None, ZoneId::of_name("east"), None]);

    // While it restarts, it announces no ring and keeps its place.
    let restarting = all_but(3, bootstrap, &[joining(2)]);
    roster.update(&restarting, seconds(3), WALL);
    assert_eq!(have_sets(&roster), [false, true, false]);
    roster.update(&all_but(3, bootstrap, &[]), seconds(4), WALL);
    assert_eq!(have_sets(&roster), [false; 3]);
}

#[test]
fn sets_travel_with_the_state() {
    let (mut founder, bootstrap) = formed(3);
    founder.update(
        &all_but(3, bootstrap, &[in_set(3, bootstrap)]),
        seconds(2),
        WALL,
    );
    let state = founder.state(seconds(3)).expect("a ring");
    let mut adopter = roster(2, 1);
    let decoded = RosterState::decode(&state.encode()).expect("what was encoded");
    adopter
        .adopt(&decoded, &view(&[]), seconds(1))
        .expect("the same shape");
    adopter.update(&view(&[]), seconds(1), WALL);
    assert_eq!(have_sets(&adopter), [false, false, true]);
}
