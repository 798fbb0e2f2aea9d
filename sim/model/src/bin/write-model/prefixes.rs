//! Scripted beginnings of schedules.
//!
//! In each, owner 0 proposes operation 0, the *write*. Owner 1 refuses it. Owner 2 stores it, but
//! its answer is late. Operation 1 is usually a Set that overwrites it.
//!
//! Attempts are numbered across all operations, so a scenario must have the counts that its prefix expects.

use crate::world::step::Step::{
    self, Accept, Execute, ExecuteAndTrim, ForgetList, Open, Prepare, Propose, Read, Replace,
    Store, WriteBack,
};

type Prefix = &'static [&'static [Step]];

const PROPOSE: &[Step] = &[Propose(0, Some(1), 0), Store(0, 2)];
const OVERWRITE: &[Step] = &[Propose(1, None, 0), Store(1, 0), Store(1, 1)];
/// Attempt 2 takes the write as its base, and only owner 2 accepts the result.
const UPDATE: &[Step] = &[Prepare(2, 2, 0), Execute(2, 1), Accept(2, 2)];
/// Attempt 3 inherits the list of owner 2, and both witnesses accept the result.
const INHERIT: &[Step] = &[Prepare(3, 2, 0), Execute(3, 1), Accept(3, 0), Accept(3, 1)];
/// Owner 2 leaves gracefully. Its successor and owner 1 copy from it.
const HANDOFF: &[Step] = &[Replace(2, 0, [false, true])];

/// Only owner 2 has the write.
pub(crate) const SILENT_PEER: Prefix = &[PROPOSE];

/// Only owner 2 has an update of the write. The update's id is below the write's version.
pub(crate) const UPDATED: Prefix = &[&[Open(2, 0)], PROPOSE, UPDATE];

/// A Get returns the write after a write-back.
pub(crate) const READ_AND_OVERWRITTEN: Prefix = &[
    PROPOSE,
    &[Read(2, 2), Read(2, 1), WriteBack(2, 1)],
    OVERWRITE,
];

/// A Get returns the write after a handoff.
pub(crate) const WRITE_HANDED_OFF: Prefix =
    &[PROPOSE, HANDOFF, &[Read(2, 2), Read(2, 1)], OVERWRITE];

/// A repeated update returns the write from its receipt, in a list with a newer `plain`.
pub(crate) const RECEIPT_INHERITED: Prefix = &[PROPOSE, UPDATE, OVERWRITE, INHERIT];

/// An update returns an update of the write, whose list owner 2 has forgotten.
pub(crate) const LIST_FORGOTTEN: Prefix =
    &[PROPOSE, UPDATE, &[ForgetList(2, 0)], INHERIT, OVERWRITE];

/// A Get returns an update of the write after a write-back. A fence then replaces the update's receipt.
pub(crate) const UPDATE_WRITTEN_BACK: Prefix = &[
    PROPOSE,
    UPDATE,
    &[Read(3, 2), Read(3, 1), WriteBack(3, 1)],
    OVERWRITE,
    INHERIT,
];

/// A Get returns an update of the write after a handoff. A fence then replaces the update's receipt.
pub(crate) const UPDATE_HANDED_OFF: Prefix = &[
    PROPOSE,
    UPDATE,
    HANDOFF,
    &[Read(3, 2), Read(3, 1)],
    OVERWRITE,
    INHERIT,
];

/// The continuation drops the receipt of an update whose accept can still reach owner 1.
pub(crate) const LATE_ACCEPT: Prefix = &[
    &[Open(2, 0)],
    PROPOSE,
    UPDATE,
    OVERWRITE,
    &[Open(0, 0), Prepare(0, 2, 0), ExecuteAndTrim(0, 0, 2)],
];

/// The continuation succeeds at its second attempt. An accept between the two can still reach owner 1.
pub(crate) const SKIPPED_TWICE: Prefix = &[
    &[Open(2, 0)],
    PROPOSE,
    // The update takes the write as its base.
    &[Prepare(3, 2, 0), Execute(3, 1), Accept(3, 2)],
    OVERWRITE,
    // The continuation is skipped.
    &[Open(0, 0), Prepare(0, 2, 0), Execute(0, 0), Accept(0, 2)],
    // Owner 1 gets a higher list without the update's receipt.
    &[Open(3, 0), Prepare(5, 1, 0), Execute(5, 0), Accept(5, 1)],
    // The update finds its receipt.
    &[Prepare(4, 2, 0), Execute(4, 0), Accept(4, 2)],
    // The continuation finds its receipt, and drops that of the update.
    &[
        Prepare(1, 2, 0),
        ExecuteAndTrim(1, 0, 2),
        Accept(1, 2),
        Accept(1, 0),
    ],
];
