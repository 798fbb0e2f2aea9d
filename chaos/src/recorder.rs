//! Records operations and events as they happen. Keeps them in memory for the verdict, and optionally writes them to a
//! history file.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet, HashMap},
    fs::File,
    io::{BufWriter, Write as _},
    path::Path,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use anyhow::Context as _;
use serde_json::json;
use shard_cache_checker::history::{self as recorded, Header, Line, Mark, Request, TimeToLive};

use crate::{
    history::{
        Event, FaultMark, FaultState, History, Note, Operation, Outcome, Updates, ValueId, value_id,
    },
    timings::percentile_ms,
};

/// Records a run. All tasks of the run share it.
#[derive(Debug)]
pub(crate) struct Recorder {
    origin: Instant,
    log: Mutex<HistoryLog>,
}

#[derive(Debug, Default)]
struct HistoryLog {
    history: recorded::History,
    values: HashMap<ValueId, String>,
    /// Number of lines in the history so far, counted even if there is no file.
    lines: u64,
    file: Option<BufWriter<File>>,
    /// The first error from writing the file. Later lines are not written.
    failure: Option<std::io::Error>,
}

impl HistoryLog {
    fn write(&mut self, line: &Line<'_>) {
        self.lines += 1;
        if let (Some(file), None) = (&mut self.file, &self.failure) {
            self.failure = line.write(file).err();
        }
    }

    /// All requests that change a key, whatever their outcome.
    fn writes(&self) -> impl Iterator<Item = &Operation> {
        let operations = self.history.operations.iter();
        operations.filter(|it| it.request.is_write())
    }
}

impl Recorder {
    /// Starts the clock of the run.
    ///
    /// # Errors
    /// The file cannot be created.
    pub(crate) fn begin(header: Header, file: Option<&Path>) -> anyhow::Result<Self> {
        let create = |path: &Path| {
            File::create(path).with_context(|| format!("cannot create {}", path.display()))
        };
        let mut log = HistoryLog {
            file: file.map(create).transpose()?.map(BufWriter::new),
            ..HistoryLog::default()
        };
        log.write(&Line::History(Cow::Borrowed(&header)));
        log.history.header = header;
        Ok(Self {
            origin: Instant::now(),
            log: Mutex::new(log),
        })
    }

    /// Microseconds since the start of the run.
    pub(crate) fn now_us(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Records an operation, and sets its id to its line number in the history.
    pub(crate) fn operation(&self, mut operation: Operation) {
        let mut log = self.log();
        operation.id = log.lines + 1;
        log.write(&Line::Operation((&operation).into()));
        log.history.operations.push(operation);
    }

    /// Keeps the text of a value that a read returned, for the report. Returns the value's id.
    pub(crate) fn value_read(&self, value: &str) -> ValueId {
        let id = value_id(value);
        let mut log = self.log();
        log.values.entry(id).or_insert_with(|| value.to_owned());
        id
    }

    /// Records a note: a line of the history that this tool reads and the checker ignores.
    pub(crate) fn note(&self, note: &Note) {
        let note = json!(note);
        let mut log = self.log();
        log.write(&Line::Note(Cow::Borrowed(&note)));
        log.history.notes.push(note);
    }

    pub(crate) fn updates(&self, updates: Updates) {
        let mut log = self.log();
        log.write(&Line::Note(Cow::Owned(json!({ "updates": updates }))));
        log.history.updates = Some(updates);
    }

    /// Records that a fault changes its state now.
    pub(crate) fn mark(&self, fault: &str, state: FaultState) {
        self.mark_at(fault, state, self.now_us());
    }

    /// Records that a fault changed its state at the given time.
    pub(crate) fn mark_at(&self, fault: &str, state: FaultState, at_us: u64) {
        let fault = fault.to_owned();
        let event = match state {
            FaultState::On => Event::FaultBegin {
                fault,
                nodes: Vec::new(),
            },
            FaultState::Off => Event::FaultEnd { fault },
            FaultState::Settled => Event::Settled,
            FaultState::Unsettled => Event::Unsettled { fault },
            FaultState::Begun | FaultState::Skipped | FaultState::Failed => {
                return self.note(&Note::Fault(FaultMark {
                    fault,
                    state,
                    at_us,
                }));
            }
        };
        self.event_at(event, at_us);
    }

    /// Records an event of a node, with the current time.
    pub(crate) fn event(&self, event: Event) {
        self.event_at(event, self.now_us());
    }

    pub(crate) fn event_at(&self, event: Event, at_us: u64) {
        let at_ns = at_us.saturating_mul(1_000);
        let mark = Mark { at_ns, event };
        let mut log = self.log();
        log.write(&Line::Mark(Cow::Borrowed(&mark)));
        log.history.marks.push(mark);
    }

    /// Records that a fault, which started at the given time, erased the memory of every node. The checker then reports
    /// a violation if a value from before the fault reappears.
    pub(crate) fn wiped(&self, at_us: u64) {
        let nodes = self.log().history.header.cluster.nodes.len();
        for node in 0..nodes as u32 {
            self.event_at(Event::Crash { node }, at_us);
        }
    }

    /// Records how many entries the node at an address has evicted since it started.
    pub(crate) fn evicted(&self, address: &str, boot_id: u64, total: u64) {
        let nodes = self.log().history.header.cluster.nodes.clone();
        if let Some(node) = nodes.iter().position(|node| node == address) {
            self.event(Event::Evictions {
                node: node as u32,
                boot_id,
                total,
            });
        }
    }

    /// Number of acknowledged writes, and of writes that failed or have an unknown outcome.
    pub(crate) fn writes(&self) -> (usize, usize) {
        let log = self.log();
        let acked = log.writes().filter(|it| it.answered().is_some()).count();
        (acked, log.writes().count() - acked)
    }

    #[cfg(test)]
    pub(crate) fn lines(&self) -> u64 {
        self.log().lines
    }

    /// All keys that were written to, whatever the outcome.
    pub(crate) fn keys(&self) -> Vec<String> {
        let log = self.log();
        let keys: BTreeSet<&String> = log.writes().map(|write| &write.key).collect();
        keys.into_iter().cloned().collect()
    }

    /// The last value that was written to each key and acknowledged between `from_us` and `to_us`. The value is `None`
    /// for a delete. Omits a key if it has an expiring value, a write that ended after `to_us`, or a write with an
    /// unknown outcome.
    pub(crate) fn last_written(
        &self,
        from_us: u64,
        to_us: u64,
    ) -> BTreeMap<String, Option<ValueId>> {
        let log = self.log();
        let mut last = BTreeMap::new();
        let mut unsure = BTreeSet::new();
        for write in log.writes() {
            let is_inside = write.begun_us() >= from_us && write.ended_us() <= to_us;
            let expires =
                matches!(write.request, Request::Set { life, .. } if life != TimeToLive::Never);
            if expires
                || matches!(write.outcome, Outcome::Unknown(_))
                || (!is_inside && write.ended_us() > to_us)
            {
                unsure.insert(write.key.clone());
            } else if is_inside && write.answered().is_some() {
                last.insert(write.key.clone(), write.request.value());
            }
        }
        last.retain(|key, _| !unsure.contains(key));
        last
    }

    /// The 99th percentile of latency in milliseconds, over requests that started and ended between two times. `None`
    /// if there are none.
    pub(crate) fn p99_ms(&self, from_us: u64, to_us: u64) -> Option<f64> {
        let log = self.log();
        let operations = log.history.operations.iter();
        percentile_ms(
            operations.filter(|it| it.begun_us() >= from_us && it.ended_us() <= to_us),
            99,
        )
    }

    /// Flushes the history file and returns the history.
    ///
    /// # Errors
    /// The file could not be written.
    pub(crate) fn finish(&self) -> anyhow::Result<History> {
        let mut log = std::mem::take(&mut *self.log());
        if let Some(file) = &mut log.file {
            file.flush().context("cannot write the history")?;
        }
        if let Some(failure) = log.failure {
            return Err(failure).context("cannot write the history");
        }
        Ok(History {
            values: log.values,
            ..History::new(log.history)?
        })
    }

    fn log(&self) -> MutexGuard<'_, HistoryLog> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
