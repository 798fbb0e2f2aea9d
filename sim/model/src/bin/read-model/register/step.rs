//! The steps of a trace. `op` is an index into `State::operations`.

use super::state::Version;
use crate::set::Set;

#[derive(Clone, Copy, Debug)]
#[expect(dead_code, reason = "only traces print the fields")]
pub(crate) enum Step {
    /// A grantor begins a term, and names the reader from now on. The grant carries its clock.
    Grant {
        grantor: usize,
        reader: usize,
    },
    /// A reader takes the grant, resets its slot, and relies on the permit.
    Reset {
        reader: usize,
    },
    /// A permit ends on both nodes. Coordinators that have revoked it continue.
    Expire {
        grantor: usize,
        reader: usize,
    },
    /// With bad clocks, a permit ends while the reader still relies on it.
    ExpireAtGrantor {
        grantor: usize,
        reader: usize,
    },
    /// A reader restarts with its data directory.
    Restart {
        reader: usize,
    },
    /// A reader receives a `Stable` report.
    TakeReport {
        reader: usize,
    },
    LocalRead {
        reader: usize,
    },
    /// A hint, repair or a late message delivers a record.
    Deliver {
        node: usize,
        version: Version,
    },
    /// A node enters the second configuration.
    Move {
        node: usize,
    },
    /// The new owner copies the key from a cover.
    Fill {
        cover: Set,
    },
    /// `own` has the reader that coordinates the read, if any.
    BeginRead {
        op: usize,
        is_new: bool,
        own: Set,
    },
    BeginWrite {
        op: usize,
        is_new: bool,
        version: Version,
    },
    /// An owner answers a read.
    Answer {
        op: usize,
        owner: usize,
    },
    /// A read takes the highest version of its answers as the result.
    Decide {
        op: usize,
        version: Version,
    },
    /// An owner stores or confirms the operation's version.
    Store {
        op: usize,
        owner: usize,
    },
    /// A reader refuses a write.
    Refuse {
        op: usize,
        reader: usize,
    },
    Invalidate {
        op: usize,
        reader: usize,
    },
    /// A coordinator sends its `Stable` reports before the operation is complete.
    ReportEarly {
        op: usize,
    },
    /// The version is stable, and the client gets its result. A write sends `Stable` reports.
    Complete {
        op: usize,
        version: Version,
    },
    /// A reader's own read makes its record clean.
    MakeClean {
        op: usize,
        reader: usize,
    },
    /// The coordinator crashes or times out.
    Abandon {
        op: usize,
    },
}
