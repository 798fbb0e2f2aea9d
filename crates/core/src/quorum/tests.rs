//! Tests of the tallies, which count the owners' answers and decide the outcome of a request. They include property
//! tests and a comparison with a simple implementation.

use proptest::prelude::*;

use super::*;
use crate::{
    operation::{Failure, ReadReply, RecordReply, WriteReply},
    ring::{SlotConfiguration, slot::Carry},
    store::{Absence, Record},
    version::{Stamp, Version},
};

const FULL: Vote = Vote::FULL;
const EMPTY: Vote = Vote::of(false, None);

const TWO_OF_THREE: QuorumRequirement = QuorumRequirement {
    owners: 3,
    required: 2,
    least: 2,
    rule: QuorumRule::FullOwner,
};

const fn stored(vote: Vote) -> WriteReply {
    WriteReply::Stored {
        replaced: false,
        vote,
    }
}

fn version(millis: u64) -> Version {
    Version::new(Stamp::new(millis, 0), 1)
}

fn any_requirement() -> impl Strategy<Value = QuorumRequirement> {
    (1u8..=7).prop_flat_map(|owners| {
        (1..=owners).prop_flat_map(move |required| {
            (1..=required).prop_map(move |least| QuorumRequirement {
                owners,
                required,
                least,
                rule: QuorumRule::FullOwner,
            })
        })
    })
}

fn any_failure() -> impl Strategy<Value = Failure> {
    prop_oneof![
        Just(Failure::WrongConfig),
        Just(Failure::Drift),
        Just(Failure::Ahead),
        Just(Failure::Shed),
        Just(Failure::Expired),
        Just(Failure::NotSent),
        Just(Failure::Broken),
    ]
}

fn any_write_reply() -> impl Strategy<Value = WriteReply> {
    prop_oneof![
        4 => any::<bool>().prop_map(|replaced| WriteReply::Stored { replaced, vote: FULL }),
        1 => (1u64..5).prop_map(|at| WriteReply::Newer { version: version(at), vote: FULL }),
        2 => any_failure().prop_map(WriteReply::Failed),
    ]
}

/// A quorum requirement, and the answers of some owners in any order.
fn any_write() -> impl Strategy<Value = (QuorumRequirement, Vec<(u8, WriteReply)>)> {
    any_requirement().prop_flat_map(|requirement| {
        let replies = prop::collection::vec(any_write_reply(), usize::from(requirement.owners));
        let order = Just((0..requirement.owners).collect::<Vec<u8>>()).prop_shuffle();
        (replies, order, 0..=usize::from(requirement.owners)).prop_map(
            move |(replies, order, given)| {
                let given = order.into_iter().zip(replies).take(given);
                (requirement, given.collect())
            },
        )
    })
}

fn write_tally(
    requirement: QuorumRequirement,
    on_newer: OnNewer,
    replies: &[(u8, WriteReply)],
) -> WriteTally {
    let mut tally = WriteTally::new(requirement, on_newer);
    for (position, reply) in replies {
        tally.record_reply(*position, *reply);
    }
    tally
}

/// The expected outcome, computed from all answers.
fn naive_write(requirement: QuorumRequirement, replies: &[(u8, WriteReply)]) -> WriteOutcome {
    let count = |wanted: fn(&WriteReply) -> bool| {
        replies.iter().filter(|(_, reply)| wanted(reply)).count() as u8
    };
    let stored = count(|reply| matches!(reply, WriteReply::Stored { .. }));
    let open = requirement.owners - replies.len() as u8;
    let newest = replies
        .iter()
        .filter_map(|(_, reply)| match reply {
            WriteReply::Newer { version, .. } => Some(*version),
            WriteReply::Stored { .. } | WriteReply::Promised { .. } | WriteReply::Failed(_) => None,
        })
        .max();
    if stored >= requirement.required {
        WriteOutcome::Acknowledged
    } else if let Some(by) = newest {
        WriteOutcome::Superseded { by }
    } else if stored + open >= requirement.required {
        WriteOutcome::Open
    } else if count(|reply| *reply == WriteReply::Failed(Failure::WrongConfig)) > 0 {
        WriteOutcome::Reconfigured
    } else if open > 0 && requirement.least < requirement.required {
        WriteOutcome::Open
    } else if stored >= requirement.least && open == 0 {
        WriteOutcome::Acknowledged
    } else {
        WriteOutcome::Hopeless
    }
}

proptest! {
    #[test]
    fn the_outcome_of_a_write_does_not_depend_on_the_order_of_answers((requirement, replies) in any_write()) {
        let tally = write_tally(requirement, OnNewer::Restamp, &replies);
        prop_assert_eq!(tally.outcome(), naive_write(requirement, &replies));
        let reversed: Vec<_> = replies.iter().rev().copied().collect();
        prop_assert_eq!(write_tally(requirement, OnNewer::Restamp, &reversed).outcome(), tally.outcome());
    }

    #[test]
    fn an_acknowledged_write_stays_acknowledged((requirement, replies) in any_write()) {
        let mut tally = WriteTally::new(requirement, OnNewer::Restamp);
        let mut acknowledged = false;
        for (position, reply) in replies {
            tally.record_reply(position, reply);
            let now = tally.outcome() == WriteOutcome::Acknowledged;
            prop_assert!(now || !acknowledged);
            acknowledged = now;
        }
    }

    #[test]
    fn only_degraded_writes_succeed_with_fewer_owners_than_required((requirement, replies) in any_write()) {
        let tally = write_tally(requirement, OnNewer::Restamp, &replies);
        if tally.outcome() == WriteOutcome::Acknowledged && !tally.is_degraded() {
            prop_assert!(tally.stored() >= requirement.required);
        }
        if tally.is_degraded() && tally.outcome() == WriteOutcome::Acknowledged {
            prop_assert!(requirement.least < requirement.required, "the request does not accept degraded results");
            prop_assert!(tally.stored() >= requirement.least);
        }
    }

    #[test]
    fn owners_without_the_write_or_a_newer_one_are_missing((requirement, replies) in any_write()) {
        let tally = write_tally(requirement, OnNewer::Restamp, &replies);
        let missing: Vec<u8> = tally.missing().collect();
        for position in 0..requirement.owners {
            let reply = replies.iter().find(|(owner, _)| *owner == position).map(|(_, reply)| reply);
            let is_up_to_date = matches!(
                reply,
                Some(
                    WriteReply::Stored { .. } | WriteReply::Newer { .. } | WriteReply::Failed(Failure::Ahead)
                )
            );
            prop_assert_eq!(missing.contains(&position), !is_up_to_date);
        }
    }

    #[test]
    fn a_write_that_was_not_applied_is_stored_nowhere((requirement, replies) in any_write()) {
        let tally = write_tally(requirement, OnNewer::Restamp, &replies);
        if !tally.may_be_applied() {
            prop_assert_eq!(tally.stored(), 0);
            prop_assert_eq!(tally.open(), 0);
        }
    }
}

#[test]
fn the_last_answer_decides_whether_a_write_to_owners_without_room_may_be_applied() {
    let no_room = WriteReply::Failed(Failure::OutOfMemory);
    for on_newer in [OnNewer::Restamp, OnNewer::Final] {
        for (last, may_be_applied) in [
            (no_room, false),
            (WriteReply::Failed(Failure::NotSent), false),
            (WriteReply::Failed(Failure::Broken), true),
            (stored(FULL), true),
        ] {
            let mut tally = WriteTally::new(TWO_OF_THREE, on_newer);
            tally.record_reply(0, no_room);
            tally.record_reply(1, no_room);
            assert_eq!(tally.outcome(), WriteOutcome::Open);
            tally.record_reply(2, last);
            assert_eq!(tally.outcome(), WriteOutcome::Hopeless);
            assert_eq!(tally.may_be_applied(), may_be_applied, "{last:?}");
            assert!(tally.is_out_of_memory());
        }
    }
}

#[test]
fn a_write_back_accepts_newer_versions() {
    let (version, vote) = (version(9), FULL);
    let replies = [(0, WriteReply::Newer { version, vote }), (1, stored(FULL))];
    let satisfied = write_tally(
        TWO_OF_THREE,
        OnNewer::Confirm(crate::store::Origin::ValidRead),
        &replies,
    )
    .outcome();
    assert_eq!(satisfied, WriteOutcome::Acknowledged);
    let restamped = write_tally(TWO_OF_THREE, OnNewer::Restamp, &replies).outcome();
    assert_eq!(restamped, WriteOutcome::Superseded { by: version });
}

#[test]
fn a_quorum_needs_a_full_owner() {
    let requirement = TWO_OF_THREE;
    let two = [(0, stored(EMPTY)), (1, stored(EMPTY))];
    let mut tally = write_tally(requirement, OnNewer::Restamp, &two);
    assert_eq!(tally.outcome(), WriteOutcome::Open);
    tally.record_reply(2, stored(EMPTY));
    assert_eq!(tally.outcome(), WriteOutcome::Reconfigured);
    let mut tally = write_tally(requirement, OnNewer::Restamp, &two);
    tally.record_reply(2, stored(FULL));
    assert_eq!(tally.outcome(), WriteOutcome::Acknowledged);
    let any = QuorumRequirement {
        rule: QuorumRule::AnyOwner,
        ..requirement
    };
    let tally = write_tally(any, OnNewer::Restamp, &two);
    assert_eq!(tally.outcome(), WriteOutcome::Acknowledged);
    let degraded = QuorumRequirement {
        least: 1,
        ..requirement
    };
    let mut tally = write_tally(degraded, OnNewer::Restamp, &two);
    tally.record_reply(2, stored(EMPTY));
    assert_eq!(tally.outcome(), WriteOutcome::Acknowledged);
    assert!(tally.is_degraded(), "no full owner has stored it");
}

const fn carrying(number: u32) -> Vote {
    let of = SlotConfiguration {
        root: 1,
        number,
        owners: 9,
    };
    Vote::of(false, Some(Carry { of, cover: 2 }))
}

#[test]
fn a_cover_must_carry_one_configuration_to_replace_a_full_owner() {
    let outcome = |votes: [Vote; 2]| {
        let replies = [(0, stored(votes[0])), (1, stored(votes[1]))];
        let write = write_tally(TWO_OF_THREE, OnNewer::Restamp, &replies).outcome();
        let mut read = tally_of_queried(TWO_OF_THREE, &[0, 1]);
        for (position, vote) in (0..).zip(votes) {
            let (absence, cause) = (Absence::Untraced, None);
            let miss = ReadReply::Miss {
                absence,
                vote,
                cause,
            };
            read.record_reply(position, miss);
        }
        assert_eq!(
            write == WriteOutcome::Acknowledged,
            read.outcome() == ReadOutcome::Answered
        );
        write
    };
    assert_eq!(
        outcome([carrying(1), carrying(1)]),
        WriteOutcome::Acknowledged
    );
    assert_eq!(outcome([carrying(1), carrying(2)]), WriteOutcome::Open);
    assert_eq!(outcome([carrying(1), EMPTY]), WriteOutcome::Open);
    assert_eq!(outcome([FULL, EMPTY]), WriteOutcome::Acknowledged);
}

#[test]
fn a_late_answer_replaces_a_broken_link_and_nothing_else() {
    let mut tally = WriteTally::new(TWO_OF_THREE, OnNewer::Restamp);
    tally.record_reply(0, WriteReply::Failed(Failure::Broken));
    tally.record_reply(0, stored(FULL));
    tally.record_reply(1, WriteReply::Failed(Failure::NotSent));
    tally.record_reply(1, stored(FULL));
    assert_eq!((tally.stored(), tally.open()), (1, 1));
}

fn holds(millis: u64) -> ReadReply {
    ReadReply::Holds {
        held: RecordReply::Version(version(millis)),
        vote: FULL,
    }
}

const MISS: ReadReply = absent(Absence::Untraced);

const fn absent(absence: Absence) -> ReadReply {
    ReadReply::Miss {
        absence,
        vote: FULL,
        cause: None,
    }
}

fn tally_of_queried(requirement: QuorumRequirement, positions: &[u8]) -> ReadTally {
    let mut tally = ReadTally::new(requirement);
    positions.iter().for_each(|position| tally.ask(*position));
    tally
}

#[test]
fn the_shortcut_for_unanimous_answers_agrees_with_the_general_rules() {
    let version_only = |millis, vote| ReadReply::Holds {
        held: RecordReply::Version(version(millis)),
        vote,
    };
    let whole = |vote| ReadReply::Holds {
        held: RecordReply::Whole(Record::ghost(version(5))),
        vote,
    };
    let answers = [
        None,
        Some(whole(FULL)),
        Some(whole(carrying(1))),
        Some(version_only(5, FULL)),
        Some(version_only(5, carrying(2))),
        Some(version_only(6, FULL)),
        Some(absent(Absence::Unsure(version(7)))),
        Some(ReadReply::Failed(Failure::Broken)),
    ];
    let mut shortcuts = 0;
    for number in 0..answers.len().pow(3) {
        let mut tally = tally_of_queried(TWO_OF_THREE, &[0, 1, 2]);
        for position in 0..3 {
            let answer = &answers[number / answers.len().pow(position) % answers.len()];
            answer
                .iter()
                .for_each(|it| tally.record_reply(position as u8, it.clone()));
        }
        let Some((newest, holders)) = tally.clone().take_unanimous() else {
            continue;
        };
        shortcuts += 1;
        assert_eq!(newest, tally.newest());
        assert_eq!([tally.answered(), tally.holders(version(5))], [holders; 2]);
        assert!(!tally.is_degraded() && !tally.may_be_evicted());
    }
    assert!(shortcuts > 0);
}

#[test]
fn a_read_asks_the_next_owner_as_soon_as_one_fails_or_is_late() {
    let mut tally = tally_of_queried(TWO_OF_THREE, &[0, 1]);
    assert_eq!(tally.outcome(), ReadOutcome::Open);
    tally.record_reply(1, ReadReply::Failed(Failure::Broken));
    assert_eq!(tally.outcome(), ReadOutcome::QueryMore { owners: 1 });

    let mut tally = tally_of_queried(TWO_OF_THREE, &[0, 1]);
    tally.record_reply(0, MISS);
    tally.stall(1);
    assert_eq!(tally.outcome(), ReadOutcome::QueryMore { owners: 1 });
    tally.ask(2);
    assert_eq!(tally.outcome(), ReadOutcome::Open);
    // The late owner may still complete the quorum.
    tally.record_reply(1, holds(3));
    assert_eq!(tally.outcome(), ReadOutcome::Answered);
}

#[test]
fn a_refused_prepare_round_waits_for_no_late_owner() {
    for (reply, outcome) in [
        (ReadReply::Failed(Failure::Leased), ReadOutcome::Hopeless),
        (ReadReply::Newer(version(9)), ReadOutcome::Hopeless),
        // Another try would not help.
        (ReadReply::Failed(Failure::Broken), ReadOutcome::Open),
    ] {
        let mut tally = tally_of_queried(TWO_OF_THREE, &[0, 1, 2]);
        tally.record_reply(0, MISS);
        tally.record_reply(1, reply);
        assert_eq!(tally.outcome(), ReadOutcome::Open);
        tally.stall(2);
        assert_eq!(tally.outcome(), outcome);
    }
}

#[test]
fn a_read_is_hopeless_when_too_few_owners_are_left() {
    let requirement = TWO_OF_THREE;
    let mut tally = tally_of_queried(requirement, &[0, 1, 2]);
    tally.record_reply(0, ReadReply::Failed(Failure::NotSent));
    assert_eq!(tally.outcome(), ReadOutcome::Open);
    tally.record_reply(1, ReadReply::Failed(Failure::Broken));
    assert_eq!(tally.outcome(), ReadOutcome::Hopeless);

    let requirement = QuorumRequirement {
        least: 1,
        ..requirement
    };
    let mut tally = tally_of_queried(requirement, &[0, 1, 2]);
    tally.record_reply(0, ReadReply::Failed(Failure::NotSent));
    tally.record_reply(1, ReadReply::Failed(Failure::Broken));
    assert_eq!(
        tally.outcome(),
        ReadOutcome::Open,
        "a degraded read waits for the last owner"
    );
    tally.record_reply(2, holds(1));
    assert_eq!(tally.outcome(), ReadOutcome::Answered);
    assert!(tally.is_degraded());
}

#[test]
fn a_full_owner_of_all_writes_outweighs_the_mark_of_another_owner() {
    let newest = |rule, vote| {
        let requirement = QuorumRequirement {
            owners: 2,
            rule,
            ..TWO_OF_THREE
        };
        let mut tally = tally_of_queried(requirement, &[0, 1]);
        let held = RecordReply::Version(version(3));
        tally.record_reply(0, ReadReply::Holds { held, vote });
        tally.record_reply(1, absent(Absence::Unsure(version(5))));
        tally.newest().version()
    };
    assert_eq!(
        newest(QuorumRule::FullOwnerOfAllWrites, FULL),
        Some(version(3))
    );
    assert_eq!(newest(QuorumRule::FullOwnerOfAllWrites, EMPTY), None);
    assert_eq!(newest(QuorumRule::FullOwner, FULL), None);
}

#[test]
fn a_configuration_change_is_not_a_lost_quorum() {
    let mut tally = tally_of_queried(TWO_OF_THREE, &[0, 1, 2]);
    tally.record_reply(0, ReadReply::Failed(Failure::WrongConfig));
    tally.record_reply(1, ReadReply::Failed(Failure::WrongConfig));
    assert_eq!(tally.outcome(), ReadOutcome::Reconfigured);
}

#[test]
fn the_newest_version_wins_and_a_deletion_wins_among_equals() {
    let requirement = QuorumRequirement {
        owners: 3,
        required: 3,
        least: 3,
        rule: QuorumRule::FullOwner,
    };
    let mut tally = tally_of_queried(requirement, &[0, 1, 2]);
    tally.record_reply(0, holds(3));
    tally.record_reply(1, holds(5));
    tally.record_reply(2, MISS);
    assert_eq!(tally.newest().version(), Some(version(5)));
    assert_eq!(tally.holders(version(5)), 1);

    let mut tally = tally_of_queried(requirement, &[0, 1]);
    tally.record_reply(0, holds(5));
    tally.record_reply(1, absent(Absence::Gone(version(5))));
    assert_eq!(tally.newest(), Newest::Gone(version(5)));
    assert_eq!(tally.holders(version(5)), 2);
}

#[test]
fn versions_on_new_owners_alone_do_not_count_as_stored() {
    let holders = |votes: [Vote; 3]| {
        let mut tally = tally_of_queried(TWO_OF_THREE, &[0, 1, 2]);
        for ((position, vote), at) in (0..).zip(votes).zip([5, 5, 3]) {
            let held = RecordReply::Version(version(at));
            tally.record_reply(position, ReadReply::Holds { held, vote });
        }
        assert_eq!(tally.outcome(), ReadOutcome::Answered);
        assert_eq!(tally.newest().version(), Some(version(5)));
        tally.holders(version(5))
    };
    assert_eq!(holders([carrying(1), EMPTY, carrying(1)]), 0);
    assert_eq!(holders([carrying(1), carrying(1), EMPTY]), 2);
    assert_eq!(holders([EMPTY, FULL, EMPTY]), 2);
}

#[test]
fn an_unknown_key_is_a_miss_without_a_version() {
    let mut tally = tally_of_queried(TWO_OF_THREE, &[0, 1]);
    tally.record_reply(0, MISS);
    tally.record_reply(1, MISS);
    assert_eq!(tally.newest(), Newest::Nothing);
}

#[test]
fn a_ghost_hides_older_values() {
    let newest = |other| {
        let mut tally = tally_of_queried(TWO_OF_THREE, &[0, 1]);
        tally.record_reply(0, absent(Absence::Ghost(version(5))));
        tally.record_reply(1, other);
        (tally.newest(), tally.holders(version(5)))
    };
    assert_eq!(newest(holds(4)), (Newest::Ghost(version(5)), 1));
    assert_eq!(newest(MISS), (Newest::Ghost(version(5)), 1));
    assert_eq!(newest(holds(6)).0.version(), Some(version(6)));
    let gone = absent(Absence::Gone(version(5)));
    assert_eq!(newest(gone), (Newest::Gone(version(5)), 2));
}

#[test]
fn the_third_owner_decides_about_a_value_that_one_owner_has_evicted() {
    let ghost = || absent(Absence::Ghost(version(5)));
    let mut tally = tally_of_queried(TWO_OF_THREE, &[0, 1]);
    tally.record_reply(0, ghost());
    tally.record_reply(1, holds(5));
    assert_eq!(tally.outcome(), ReadOutcome::QueryMore { owners: 1 });
    tally.ask(2);
    for (third, is_hit, is_undecided) in [
        (holds(5), true, false),
        (MISS, true, false),
        (ghost(), false, false),
        (absent(Absence::Unsure(version(5))), false, false),
        (ReadReply::Failed(Failure::NotSent), false, true),
    ] {
        let mut tally = tally.clone();
        tally.record_reply(2, third);
        assert_eq!(tally.outcome(), ReadOutcome::Answered);
        assert_eq!(tally.newest() != Newest::Ghost(version(5)), is_hit);
        assert_eq!(tally.may_be_evicted(), !is_hit);
        assert_eq!(tally.is_undecided(), is_undecided);
    }
}

#[test]
fn a_read_of_two_owners_waits_for_no_third_one() {
    let both = QuorumRequirement {
        owners: 2,
        rule: QuorumRule::FullOwnerOfAllWrites,
        ..TWO_OF_THREE
    };
    let mut tally = tally_of_queried(both, &[0, 1]);
    tally.record_reply(0, absent(Absence::Ghost(version(4))));
    tally.record_reply(1, absent(Absence::Ghost(version(5))));
    assert_eq!(tally.outcome(), ReadOutcome::Answered);
}

#[test]
fn a_miss_needs_a_third_owner_only_if_one_has_never_had_the_value() {
    for given_up in [Absence::Ghost(version(5)), Absence::Unsure(version(5))] {
        for (other, outcome) in [
            (given_up, ReadOutcome::Answered),
            (Absence::Untraced, ReadOutcome::QueryMore { owners: 1 }),
        ] {
            let mut tally = tally_of_queried(TWO_OF_THREE, &[0, 1]);
            tally.record_reply(0, absent(given_up));
            tally.record_reply(1, absent(other));
            assert_eq!(tally.outcome(), outcome, "{given_up:?} {other:?}");
        }
    }
}

#[test]
fn a_miss_is_final_up_to_the_highest_mark() {
    let lower = [
        Absence::Untraced,
        Absence::Unsure(version(3)),
        Absence::Ghost(version(3)),
        Absence::Gone(version(3)),
    ];
    for lagging in lower {
        let mut tally = tally_of_queried(TWO_OF_THREE, &[0, 1]);
        tally.record_reply(0, absent(Absence::Unsure(version(5))));
        assert_eq!(tally.outcome(), ReadOutcome::QueryMore { owners: 1 });
        tally.ask(2);
        tally.record_reply(1, absent(lagging));
        assert_eq!(tally.outcome(), ReadOutcome::Open, "{lagging:?}");
        let after = |third| {
            let mut tally = tally.clone();
            tally.record_reply(2, third);
            assert_eq!(tally.outcome(), ReadOutcome::Answered, "{lagging:?}");
            (tally.newest(), tally.holders(version(5)))
        };
        assert!(matches!(after(holds(4)).0, Newest::Value { .. }));
        assert_ne!(after(MISS).0, Newest::Ghost(version(5)));
        // No write quorum holds this ghost, so the read writes it back.
        let unreachable = after(ReadReply::Failed(Failure::NotSent));
        assert_eq!(unreachable, (Newest::Ghost(version(5)), 0), "{lagging:?}");
    }
}

#[test]
fn a_read_before_a_write_asks_no_third_owner_about_marks() {
    let mut tally = tally_of_queried(TWO_OF_THREE, &[0, 1]);
    tally.precede_write();
    tally.record_reply(0, absent(Absence::Unsure(version(5))));
    tally.record_reply(1, absent(Absence::Unsure(version(3))));
    assert_eq!(tally.outcome(), ReadOutcome::Answered);
}

#[test]
fn only_owners_that_were_asked_for_the_record_reveal_large_values() {
    let large = |holder, is_large| Newest::Value {
        function_reply: None,
        version: version(5),
        record: None,
        holder,
        is_large,
        is_hidden_version: false,
    };
    let mut tally = ReadTally::new(TWO_OF_THREE);
    tally.request_version(0);
    tally.ask(1);
    tally.record_reply(0, holds(5));
    assert_eq!(tally.newest(), large(0, false));
    tally.record_reply(1, holds(5));
    assert_eq!(tally.newest(), large(1, true));
}

#[test]
fn a_hedge_does_not_turn_an_unsure_read_into_a_miss() {
    let mut tally = tally_of_queried(TWO_OF_THREE, &[0, 1]);
    tally.record_reply(0, absent(Absence::Unsure(version(5))));
    tally.stall_all_open();
    tally.ask(2);
    tally.record_reply(2, holds(4));
    assert_eq!(tally.outcome(), ReadOutcome::Open);
    let mut stalled = tally.clone();
    stalled.stall(1);
    assert_eq!(
        (stalled.outcome(), stalled.newest()),
        (ReadOutcome::Answered, Newest::Unsure)
    );
    tally.record_reply(1, holds(4));
    assert_eq!(
        (tally.outcome(), tally.newest().version()),
        (ReadOutcome::Answered, Some(version(4)))
    );
}

#[test]
fn a_read_asks_another_owner_if_one_has_lost_track_of_the_key() {
    let unsure = || absent(Absence::Unsure(version(5)));
    let mut tally = tally_of_queried(TWO_OF_THREE, &[0, 1]);
    tally.record_reply(0, unsure());
    tally.record_reply(1, holds(5));
    assert_eq!(tally.outcome(), ReadOutcome::QueryMore { owners: 1 });
    tally.ask(2);
    assert_eq!(tally.outcome(), ReadOutcome::Open);
    let mut agreeing = tally.clone();
    agreeing.record_reply(2, holds(4));
    assert_eq!(agreeing.outcome(), ReadOutcome::Answered);
    assert_eq!(agreeing.newest().version(), Some(version(5)));
    // Two owners may have forgotten a newer version, and no owner is left to ask, so the read returns a miss.
    tally.record_reply(2, unsure());
    assert_eq!(tally.outcome(), ReadOutcome::Answered);
    assert_eq!(tally.newest(), Newest::Unsure);

    let mut above = tally_of_queried(TWO_OF_THREE, &[0, 1]);
    above.record_reply(0, unsure());
    above.record_reply(1, holds(6));
    assert_eq!(above.outcome(), ReadOutcome::Answered);
    assert_eq!(above.newest().version(), Some(version(6)));

    let mut failing = tally_of_queried(TWO_OF_THREE, &[0, 1, 2]);
    failing.record_reply(0, unsure());
    failing.record_reply(1, holds(5));
    failing.record_reply(2, ReadReply::Failed(Failure::NotSent));
    assert_eq!(failing.outcome(), ReadOutcome::Answered);
    assert_eq!(failing.newest(), Newest::Unsure);
}

#[test]
fn owners_that_are_not_full_do_not_overrule_a_mark() {
    let copied = || ReadReply::Holds {
        held: RecordReply::Version(version(4)),
        vote: EMPTY,
    };
    let mut tally = tally_of_queried(TWO_OF_THREE, &[0, 1, 2]);
    tally.record_reply(0, absent(Absence::Unsure(version(5))));
    tally.record_reply(1, copied());
    tally.record_reply(2, copied());
    assert_eq!(tally.newest(), Newest::Unsure);
}

#[test]
fn only_ghosts_and_marks_leave_a_miss_open_to_a_value_on_another_owner() {
    for (absence, may_be_evicted) in [
        (Absence::Untraced, false),
        (Absence::Gone(version(5)), false),
        (Absence::Ghost(version(5)), true),
        (Absence::Unsure(version(5)), true),
    ] {
        let mut tally = tally_of_queried(TWO_OF_THREE, &[0, 1]);
        tally.record_reply(0, absent(absence));
        tally.record_reply(1, MISS);
        let found = tally.may_be_evicted();
        assert_eq!(found, may_be_evicted, "{absence:?}");
    }
}
