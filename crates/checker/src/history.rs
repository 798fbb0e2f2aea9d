//! The history of a cluster, as seen from outside.
//!
//! A [`History`] consists of a [`Header`] (the cluster and its promises), [`Operation`]s (every request with its
//! interval and outcome), [`Mark`]s (faults, starts and losses of nodes, samples) and [`OwnerCopy`]s (what each owner
//! held of each key at the end). The recorder (the simulator, or `chaos/check` for real clusters) only writes down what
//! happened. [`crate::check`] uses only the history.
//!
//! Verdicts depend on these rules for recorders:
//! - One attempt is one operation. A retry is another operation.
//! - [`Outcome::Failed`] means that the request was certainly not applied. If the recorder cannot be sure, it records
//!   [`Outcome::Unknown`].
//! - Values are unique per key, so a read identifies the write that it observed.
//! - All times are nanoseconds on one clock with an arbitrary zero, with an error of at most
//!   [`Clocks::uncertainty_ns`].
//! - If [`Header::evictions_recorded`] is set, the recorder samples each node's eviction count periodically, and once
//!   more before the node stops.
//!
//! # Format
//!
//! A history is a file with one JSON object per line ([`read()`], [`write()`]). Each object has one field, whose name
//! is the type of the line. The first line is the header. The other lines can be in any order. Unknown fields are
//! errors.
//!
//! | line | type |
//! |---|---|
//! | `{"history":{...}}` | [`Header`] |
//! | `{"operation":{...}}` | an [`Operation`], with the fields of `OperationLine` in `lines.rs` |
//! | `{"mark":{"at_ns":N,"event":E}}` | [`Mark`]. An event without fields is a string, such as `"settled"` |
//! | `{"copy":{...}}` | [`OwnerCopy`] |
//! | `{"note":{...}}` | any JSON for the recorder's own use. The checker reads only the field `updates` ([`Updates`]) |
//!
//! The folder `examples` has three histories: `requests.jsonl` with all types of lines except notes, `updates.jsonl`
//! with atomic updates, and `chaos.jsonl` as `chaos/check` writes it.

mod error;
mod header;
mod lines;
mod mark;
mod operation;
mod promises;
mod read;
mod updates;
mod version;

pub use self::{
    error::ReadError,
    header::{Clocks, Cluster, FORMAT, Header},
    lines::Line,
    mark::{Event, Mark, OwnerCopy, Resource, StoredRecord},
    operation::{
        Change, Condition, Consistency, Degrade, NoResponse, Operation, Outcome, Purpose,
        RecordedResponse, Request, Response, TimeToLive,
    },
    promises::{Floors, Guarantee, Invariant, Promises},
    read::{read, read_file},
    updates::{Acquisition, Contest, Counter, CounterRead, GuardedWrite, Updates},
    version::{ValueId, Version},
};

use std::{
    borrow::Cow,
    io::{self, Write},
};

use serde_json::{Value, json};

/// A complete history. The order of the lists does not matter.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct History {
    pub header: Header,
    pub operations: Vec<Operation>,
    /// Faults, starts and stops of nodes, and samples of their state.
    pub marks: Vec<Mark>,
    /// What each owner held at the end.
    pub copies: Vec<OwnerCopy>,
    /// Results of the atomic updates to counters and to a lock. Only `chaos/check` records them.
    pub updates: Option<Updates>,
    /// Data for the recorder's own use.
    pub notes: Vec<Value>,
}

/// Writes a history. Use a buffered writer.
///
/// # Errors
/// If writing fails. The output is then incomplete.
pub fn write(mut sink: impl Write, history: &History) -> io::Result<()> {
    let updates = history.updates.iter();
    let updates = updates.map(|updates| Line::Note(Cow::Owned(json!({ "updates": updates }))));
    let header = Line::History(Cow::Borrowed(&history.header));
    let operations = history
        .operations
        .iter()
        .map(|it| Line::Operation(it.into()));
    let marks = history.marks.iter().map(|it| Line::Mark(Cow::Borrowed(it)));
    let copies = history
        .copies
        .iter()
        .map(|it| Line::Copy(Cow::Borrowed(it)));
    let notes = history.notes.iter().map(|it| Line::Note(Cow::Borrowed(it)));
    let lines = [header].into_iter().chain(operations).chain(marks);
    for line in lines.chain(copies).chain(notes).chain(updates) {
        line.write(&mut sink)?;
    }
    sink.flush()
}
