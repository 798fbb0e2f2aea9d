//! The scenarios of a full run. Each must pass without a bug, and fail with each of its planted bugs.

use crate::bug::Bug;
use crate::prefixes;
use crate::search::Strategy;
use crate::world::step::Step;

#[derive(Clone, Copy)]
pub(crate) struct Case<'a> {
    pub(crate) scenario: &'a str,
    pub(crate) strategy: Strategy,
    /// The first steps of all schedules, in parts.
    pub(crate) prefix: &'a [&'a [Step]],
    pub(crate) bugs: &'a [Bug],
}

pub(crate) const fn exhaustive(scenario: &str) -> Case<'_> {
    Case {
        scenario,
        strategy: Strategy::Exhaustive,
        prefix: &[],
        bugs: &[],
    }
}

const fn random(scenario: &str) -> Case<'_> {
    Case {
        strategy: Strategy::Random(60_000),
        ..exhaustive(scenario)
    }
}

impl<'a> Case<'a> {
    const fn after(self, prefix: &'a [&'a [Step]]) -> Self {
        Self { prefix, ..self }
    }

    const fn detects(self, bugs: &'a [Bug]) -> Self {
        Self { bugs, ..self }
    }
}

pub(crate) const CASES: &[Case] = &[
    // Small scenarios, from the initial state.
    exhaustive("update*2").detects(&[Bug::ReceiptIgnored, Bug::ReplyBeforeAccept]),
    exhaustive("update*2 fence>0").detects(&[Bug::LaterReceiptIgnored]),
    exhaustive("update*2 forget-list").detects(&[Bug::SinceIgnored, Bug::NewIdAfterOpenAttempt]),
    exhaustive("update update trim").detects(&[Bug::SinceNotRaised]),
    exhaustive("update update").detects(&[Bug::ListsUnited]),
    exhaustive("update set get").detects(&[Bug::SetErasesList, Bug::ConfirmedCopyKeepsList]),
    exhaustive("update forget-list").detects(&[Bug::HorizonNotRaised]),
    exhaustive("update repair").detects(&[Bug::StoredCopyKeepsList]),
    exhaustive("update replace").detects(&[Bug::HandoffWithoutList]),
    exhaustive("update update set@0").detects(&[Bug::ConfirmPastPromise]),
    exhaustive("update set forget-list").detects(&[Bug::ConfirmPastHorizon]),
    exhaustive("update fence>0 set@0>1 ids").detects(&[Bug::FenceNotAwaited]),
    exhaustive("set@0 set@1 get").detects(&[Bug::OwnCopyStoredFirst]),
    exhaustive("set set").detects(&[Bug::NoVersionRead]),
    exhaustive("set@0 update restamp").detects(&[Bug::StoredWriteRestamped]),
    exhaustive("set@0 set@1 restamp").detects(&[Bug::RestampIgnoresRefusal]),
    exhaustive("set replace").detects(&[Bug::ResendKeepsConfirmations]),
    exhaustive("set@0*1 update").detects(&[Bug::ContinuationUnconditional]),
    exhaustive("set@0*1 update forget-list").detects(&[Bug::ContinuationIgnoresSince]),
    exhaustive("set@0*1 set@1").detects(&[Bug::ValidityAssumed]),
    exhaustive("set@0*2 set@1"),
    exhaustive("update set get repair").detects(&[Bug::RepairLeavesNoDoubt]),
    exhaustive("update*2 set repair"),
    exhaustive("set@0 set@1 get repair replace"),
    exhaustive("update*2 fence>0 ids trim"),
    exhaustive("set@0*1 fence>0 get>1"),
    exhaustive("update get repair replace forget-list"),
    exhaustive("set@0 set@1 get restamp"),
    // Notes and witnesses, which need long schedules.
    exhaustive("set@0*2 update")
        .after(prefixes::SILENT_PEER)
        .detects(&[Bug::AcceptNotNoted]),
    exhaustive("set@0*2 set@1 get forget-notes")
        .after(prefixes::READ_AND_OVERWRITTEN)
        .detects(&[
            Bug::CopyNotNoted,
            Bug::NotesSinceNotRaised,
            Bug::SilentPeerCounted,
        ]),
    exhaustive("set@0*2 set@1 get replace")
        .after(prefixes::READ_AND_OVERWRITTEN)
        .detects(&[Bug::ReplacedWitnessCounted]),
    exhaustive("set@0*2 set@1 get replace")
        .after(prefixes::WRITE_HANDED_OFF)
        .detects(&[Bug::HandoffRecordNotNoted]),
    exhaustive("set@0*2 set@1 update trim ids")
        .after(prefixes::LATE_ACCEPT)
        .detects(&[Bug::ConfirmPastList, Bug::WitnessAnswersEarly]),
    exhaustive("set@0*2 set@1 update*2")
        .after(prefixes::RECEIPT_INHERITED)
        .detects(&[Bug::ReceiptsNotNoted]),
    exhaustive("set@0*2 set@1 update update forget-list")
        .after(prefixes::LIST_FORGOTTEN)
        .detects(&[Bug::WitnessIgnoresSince]),
    exhaustive("set@0*2 set@1 update get fence>2")
        .after(prefixes::UPDATE_WRITTEN_BACK)
        .detects(&[Bug::EmptyListKeepsNotesSince]),
    exhaustive("set@0*2 set@1 update get fence>2 replace")
        .after(prefixes::UPDATE_HANDED_OFF)
        .detects(&[Bug::HandoffListNotNoted]),
    exhaustive("set@0*3 set@1 update*2 fence ids trim")
        .after(prefixes::SKIPPED_TWICE)
        .detects(&[Bug::WitnessAwaitsReceiptBallot]),
    // Large scenarios.
    random("update*3 update*3 set get ids trim repair replace forget-list"),
    random("update*2 fence*2>0 set@0*2>1 update*2 get ids trim repair replace forget-list"),
    random("set@0*3 fence*2>0 get>1 set@1 update*2 ids trim repair replace forget-list"),
    random("set@0 set@1 set get get update ids restamp repair replace replace"),
    random("set@0*3 set@1*3 update*2 get get ids trim restamp repair"),
    random("set@0*2 set@1*2 set*2 update*2 get ids trim forget-list forget-list forget-notes"),
    random("set@0*3 set@1 update*2 get update*2>2 ids trim repair replace")
        .after(prefixes::SILENT_PEER),
    random("set@0*3 set@1*2 update*2 get get ids trim replace replace forget-notes")
        .after(prefixes::SILENT_PEER),
    random("set@0*2 set@1 update get ids trim repair").after(prefixes::UPDATED),
    random("set@0*2 set@1 update*2 get ids trim replace").after(prefixes::UPDATED),
    random("set@0*2 set@1 update*2 get fence>2 ids trim repair forget-list forget-notes")
        .after(prefixes::UPDATED),
];
