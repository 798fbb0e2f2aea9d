use super::*;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

const fn at(millis: u64) -> Monotonic {
    Monotonic::from_millis(millis)
}

#[test]
fn a_term_continues_until_its_permit_expires() {
    let mut grants = Grants::default();
    let mut grant = |unused, millis| grants.grant(A, false, Term(unused), at(millis));
    assert_eq!(
        [grant(1, 0), grant(2, 149), grant(3, 299)],
        [1, 1, 3].map(|it| Some(Term(it)))
    );
}

#[test]
fn a_revoked_permit_runs_out_and_is_not_renewed() {
    let mut grants = Grants::default();
    grants.grant(A, false, Term(1), at(0));
    assert_eq!(grants.revoke(A, at(100)), Duration::from_millis(50));
    assert_eq!(grants.grant(A, false, Term(2), at(120)), None);
    assert_eq!(grants.grant(B, false, Term(3), at(120)), Some(Term(3)));
    assert!(!grants.expire(at(149)) && grants.expire(at(150)));
    assert_eq!(Vec::from_iter(grants.readers()), [B]);
    assert_eq!(grants.grant(A, false, Term(4), at(1100)), Some(Term(4)));
}

#[test]
fn a_move_waits_for_all_permits_and_admits_no_new_one() {
    let mut grants = Grants::default();
    grants.grant(A, false, Term(1), at(0));
    assert!(!grants.begin_move(at(10)));
    assert_eq!(grants.grant(A, false, Term(2), at(40)), None);
    grants.expire(at(150));
    assert!(grants.begin_move(at(150)));
    assert_eq!(grants.grant(B, false, Term(3), at(5000)), None);
    grants.end_move(at(5000));
    assert_eq!(grants.grant(B, false, Term(4), at(5999)), None);
    assert_eq!(grants.grant(B, false, Term(5), at(6000)), Some(Term(5)));
}

#[test]
fn a_slow_reader_begins_no_term_and_loses_its_term_after_a_second() {
    let mut grants = Grants::default();
    assert_eq!(grants.grant(A, true, Term(1), at(0)), None);
    grants.grant(A, false, Term(2), at(0));
    let renewed = (1..20).take_while(|it| grants.grant(A, true, Term(3), at(it * 100)).is_some());
    assert_eq!(renewed.count(), 10);
}

#[test]
fn a_permit_counts_from_its_request() {
    let mut permits = Permits::default();
    assert!(!permits.renew(A, Term(1), at(0), at(125)) && !permits.has(A));
    assert!(permits.renew(A, Term(1), at(100), at(200)));
    permits.renew(B, Term(9), at(150), at(200));
    assert_eq!(permits.next_expiry(), Some(at(225)));
    assert!(permits.expire(at(225)));
    assert_eq!(Vec::from_iter(permits.grantors()), [B]);
}

#[test]
fn a_term_begins_with_a_new_number_or_after_an_expiry() {
    let mut permits = Permits::default();
    let mut renew = |term, asked| permits.renew(A, Term(term), at(asked), at(asked + 1));
    assert_eq!(
        [renew(1, 0), renew(1, 40), renew(2, 80), renew(1, 60)],
        [true, false, true, false]
    );
    assert!(permits.expire(at(205)));
    assert!(permits.renew(A, Term(2), at(200), at(206)));
}

#[test]
fn permits_follow_the_share_of_reads() {
    let wants = |reads, writes, peers| {
        let mut demand = Demand::default();
        demand.add(reads, writes, peers, at(5000));
        assert!(!demand.wants_permits(at(15_000)));
        demand.wants_permits(at(14_999))
    };
    assert!(wants(1, 2, 2) && wants(225, 0, 9));
    assert!(!wants(0, 0, 2) && !wants(1, 3, 2) && !wants(224, 0, 9));
}
