//! The scenarios, and the planted bugs that each of them must detect.

use crate::{
    bug::Bug::{self, *},
    commit::{Commit, Path, X, Y},
    register::{Register, Scenario},
    search::{Outcome, search},
    set::Set,
    timing::Timing,
};

/// A model with its parameters.
enum Setup {
    Timing,
    Register(Scenario),
    /// The path of the transaction, and the keys that it changes.
    Commit(Path, Set),
}

pub(crate) struct Case {
    pub(crate) name: &'static str,
    setup: Setup,
    pub(crate) bugs: &'static [Bug],
}

impl Case {
    pub(crate) fn search(&self, bug: Bug) -> Outcome {
        match self.setup {
            Setup::Timing => search(Timing { bug }),
            Setup::Register(scenario) => search(Register::new(scenario, bug)),
            Setup::Commit(path, changes) => search(Commit::new(path, changes, bug)),
        }
    }
}

const ONE_READER: Scenario = Scenario::ONE_READER;
const WITHOUT_0: Set = Set::of([1, 2, 3]);
const WITHOUT_2: Set = Set::of([0, 1, 3]);

pub(crate) const CASES: &[Case] = &[
    Case {
        name: "timing",
        setup: Setup::Timing,
        bugs: &[
            TimedFromReply,
            NoMargin,
            ClockStops,
            LateRenewalContinues,
            TermNotCompared,
            ForgottenTermContinues,
            RestartAnswersAtOnce,
            RevocationNotAwaited,
            RenewsAfterRevocation,
        ],
    },
    Case {
        name: "steady",
        setup: Setup::Register(Scenario {
            changes: Some(0),
            ..ONE_READER
        }),
        bugs: &[
            WriteSkipsReaders,
            ReadSkipsReaders,
            RefusalClears,
            OldCoordinator,
            StoreKeepsBit,
            StoredIsClean,
            StampNotCompared,
            ReadStampNotCompared,
            SenderClockNotObserved,
            ResultNotObserved,
            InvalidationKeepsStamp,
            VersionNotCompared,
        ],
    },
    Case {
        name: "one-reader",
        setup: Setup::Register(ONE_READER),
        bugs: &[
            ReadsWithoutPermit,
            OneAnswerNames,
            OneGrantorRevoked,
            InvalidatesBeforeQuorum,
            NoResetAtNewTerm,
            GrantorClockNotObserved,
            ResetLowersStamp,
            GrantorNotAsked,
            NewerAnswerCounts,
        ],
    },
    Case {
        name: "three-operations",
        setup: Setup::Register(Scenario {
            writes: 1,
            concurrent: 3,
            changes: Some(0),
            ..ONE_READER
        }),
        bugs: &[],
    },
    Case {
        name: "two-steady-readers",
        setup: Setup::Register(Scenario {
            readers: Set::of([0, 1]),
            changes: Some(0),
            ..ONE_READER
        }),
        bugs: &[],
    },
    Case {
        name: "two-readers",
        setup: Setup::Register(Scenario {
            readers: Set::of([0, 1]),
            concurrent: 1,
            changes: Some(3),
            ..ONE_READER
        }),
        bugs: &[CleanOnQuorum],
    },
    Case {
        name: "three-readers",
        setup: Setup::Register(Scenario {
            readers: Set::of([0, 1, 2]),
            concurrent: 1,
            changes: Some(1),
            ..ONE_READER
        }),
        bugs: &[],
    },
    Case {
        name: "write-quorum-1",
        setup: Setup::Register(Scenario {
            write_quorum: 1,
            concurrent: 1,
            ..ONE_READER
        }),
        bugs: &[TooFewGrantors],
    },
    Case {
        name: "write-quorum-3",
        setup: Setup::Register(Scenario {
            write_quorum: 3,
            concurrent: 1,
            new_owners: WITHOUT_0,
            ..ONE_READER
        }),
        bugs: &[],
    },
    Case {
        name: "reader-leaves",
        setup: Setup::Register(Scenario {
            writes: 1,
            new_owners: WITHOUT_0,
            ..ONE_READER
        }),
        bugs: &[MovesWithPermits],
    },
    Case {
        name: "grantor-leaves",
        setup: Setup::Register(Scenario {
            concurrent: 1,
            new_owners: WITHOUT_2,
            ..ONE_READER
        }),
        bugs: &[MoveKeepsBits],
    },
    Case {
        name: "readers-move",
        setup: Setup::Register(Scenario {
            readers: Set::of([0, 1]),
            writes: 1,
            concurrent: 1,
            changes: Some(4),
            new_owners: WITHOUT_2,
            ..ONE_READER
        }),
        bugs: &[],
    },
    Case {
        name: "bad-clocks",
        setup: Setup::Register(Scenario {
            has_bad_clocks: true,
            concurrent: 1,
            ..ONE_READER
        }),
        bugs: &[],
    },
    Case {
        name: "rounds-none",
        setup: Setup::Commit(Path::Rounds, Set::EMPTY),
        bugs: &[],
    },
    Case {
        name: "rounds-x",
        setup: Setup::Commit(Path::Rounds, Set::of([X])),
        bugs: &[LockSkipsReaders, ConfirmSkipsReaders],
    },
    Case {
        name: "rounds-xy",
        setup: Setup::Commit(Path::Rounds, Set::of([X, Y])),
        bugs: &[LocalReadIgnoresLock, KeysReadInTurn],
    },
    Case {
        name: "proposal-none",
        setup: Setup::Commit(Path::Proposal, Set::EMPTY),
        bugs: &[],
    },
    Case {
        name: "proposal-x",
        setup: Setup::Commit(Path::Proposal, Set::of([X])),
        bugs: &[],
    },
    Case {
        name: "proposal-xy",
        setup: Setup::Commit(Path::Proposal, Set::of([X, Y])),
        bugs: &[
            ProposalSkipsReader,
            ProposalInvalidates,
            ProposalRevokes,
            OwnCheckBeforeReader,
        ],
    },
];
