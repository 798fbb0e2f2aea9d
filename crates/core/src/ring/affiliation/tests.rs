use shard_cache_membership::identity::{BootId, NodeId};

use super::{Verdict::*, *};

/// The node with this name, at this port.
fn peer(name: u64, port: u16, boot: u64) -> Peer {
    Peer {
        member: RingMember {
            node_id: NodeId(name),
            boot_id: BootId(boot),
        },
        address: SocketAddr::from(([127, 0, 0, 1], port)),
    }
}

/// The first of `members`, in a ring with writes that was formed at this time.
fn active(formed_millis: u64, members: &[Peer]) -> Affiliation {
    Affiliation {
        ring: Some(Bootstrap {
            formed_millis,
            former: members[0].member.boot_id,
        }),
        has_writes: true,
        members: members.to_vec(),
        ..Affiliation::new(members[0], Stage::Active)
    }
}

fn staging() -> Affiliation {
    active(1, &[peer(1, 1, 11), peer(2, 2, 12), peer(3, 3, 13)])
}

/// Has the names of `staging`, and the address of its third node.
fn production() -> Affiliation {
    active(2, &[peer(3, 3, 23), peer(1, 4, 21), peer(2, 5, 22)])
}

fn verdicts(a: &Affiliation, b: &Affiliation) -> (Verdict, Verdict) {
    (
        a.judge(b, Contact::default()),
        b.judge(a, Contact::default()),
    )
}

#[test]
fn rings_with_writes_refuse_each_other_even_if_one_is_the_seed_of_the_other() {
    let mut production = production();
    assert_eq!(verdicts(&staging(), &production), (Foreign, Foreign));
    production.new_seeds.push(staging().node.address);
    assert_eq!(verdicts(&staging(), &production), (Foreign, Foreign));
}

#[test]
fn a_ring_without_writes_gives_way_only_if_a_seed_links_the_rings() {
    let (mut older, mut younger) = (staging(), production());
    younger.has_writes = false;
    assert_eq!(verdicts(&older, &younger), (Foreign, Foreign));
    younger.new_seeds.push(older.node.address);
    assert_eq!(verdicts(&older, &younger), (Prevail, GiveWay(Cause::Empty)));
    older.has_writes = false;
    assert_eq!(verdicts(&older, &younger), (Prevail, GiveWay(Cause::Empty)));
    younger.has_writes = true;
    assert_eq!(verdicts(&older, &younger), (GiveWay(Cause::Empty), Prevail));
}

#[test]
fn restarted_members_rejoin_whichever_clock_is_ahead() {
    for formed_millis in [0, 9] {
        let restarted = active(formed_millis, &[peer(2, 2, 32), peer(3, 3, 33)]);
        assert_eq!(
            verdicts(&staging(), &restarted),
            (Prevail, GiveWay(Cause::Restarted))
        );
    }
    let mut resumed = active(9, &[peer(2, 2, 32)]);
    resumed.is_resumed = true;
    assert_eq!(verdicts(&staging(), &resumed), (Foreign, Foreign));
    let moved = active(9, &[peer(2, 2, 32), peer(3, 6, 33)]);
    assert_eq!(verdicts(&staging(), &moved), (Foreign, Foreign));
}

#[test]
fn the_nodes_of_a_discarded_ring_follow_the_first_one() {
    let first = Affiliation {
        ring: production().ring,
        given_up: staging().ring.map(|it| (it, Cause::Discarded)),
        ..Affiliation::new(peer(2, 2, 32), Stage::Joining)
    };
    assert_eq!(
        verdicts(&staging(), &first),
        (GiveWay(Cause::Discarded), Prevail)
    );
}

#[test]
fn a_newcomer_joins_its_seed_or_a_ring_that_expects_it() {
    let judge = |node, theirs: &Affiliation, contact| {
        Affiliation::new(node, Stage::Joining).judge(theirs, contact)
    };
    let (other_name, restarted, none) = (peer(4, 3, 34), peer(3, 3, 33), Contact::default());
    assert_eq!(judge(other_name, &staging(), none), Ignore);
    assert_eq!(
        judge(
            other_name,
            &staging(),
            Contact {
                is_seed: true,
                ..none
            }
        ),
        Admit
    );
    assert_eq!(judge(restarted, &staging(), none), Admit);
    assert_eq!(
        judge(
            restarted,
            &staging(),
            Contact {
                awaits_seeds: true,
                ..none
            }
        ),
        Ignore
    );
    let mut early = staging();
    early.new_seeds.push(other_name.address);
    assert_eq!(judge(other_name, &early, none), Admit);
}

#[test]
fn a_node_with_a_log_admits_only_nodes_of_its_own_cluster() {
    let loading = Affiliation::new(peer(2, 7, 12), Stage::Loading);
    assert_eq!(verdicts(&loading, &staging()).0, Admit);
    assert_eq!(verdicts(&loading, &production()).0, Ignore);
    let recovering = Affiliation {
        stage: Stage::Recovering,
        ..staging()
    };
    assert_eq!(verdicts(&recovering, &production()).0, Foreign);
    let without_volumes = active(9, &[peer(2, 2, 32), peer(3, 3, 33)]);
    assert_eq!(verdicts(&recovering, &without_volumes), (Admit, Admit));
}

#[test]
fn a_peer_that_has_not_chosen_a_ring_needs_its_own_address_and_no_strangers() {
    let may_include = |node, others: &[Peer]| {
        let theirs = Affiliation {
            former_members: others.to_vec(),
            ..Affiliation::new(node, Stage::Active)
        };
        staging().may_include(&theirs, |member| {
            staging().known().any(|it| it.member == member)
        })
    };
    assert!(may_include(peer(4, 4, 34), &[peer(1, 1, 11)]));
    assert!(may_include(peer(2, 3, 32), &[]));
    assert!(!may_include(peer(4, 3, 34), &[]));
    assert!(!may_include(peer(3, 3, 33), &[peer(1, 4, 21)]));
}

#[test]
fn an_affiliation_survives_its_encoding() {
    let bytes = staging().encode();
    assert_eq!(Affiliation::decode(&bytes), Some(staging()));
    assert_eq!(Affiliation::decode(&bytes[..bytes.len() - 1]), None);
}
