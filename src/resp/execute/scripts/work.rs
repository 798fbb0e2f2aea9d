//! Limits the run time and the memory of scripts.

use std::{cell::Cell, time::Duration};

use crate::{
    clock::{coarse_time, thread_cpu_time},
    resp::{
        commands::{call::Call, entry::Caller},
        scripts::lua::MEMORY_BYTES_MIN,
    },
};

/// An estimate of the run time of scripts. Its unit is the time that copying one byte takes.
///
/// Unlike a measured time, the estimate is the same on every node and under any load. The exception is a script that
/// uses far more CPU time than estimated: see `MEASURED_SHARE`.
pub(in crate::resp) struct ScriptWork {
    done: Cell<u64>,
    /// The limit for one script: `server.resp.script_timeout`, converted to the unit of the estimate.
    script_max: u64,
    /// What the script has earned beyond `script_max` by its keys, and by its writes. For a transaction, the most that one of
    /// its scripts has earned.
    credit: Cell<(u64, u64)>,
    /// On a thread that serves connections, how much work is left until the run counts as *long*. `None` elsewhere.
    short_max: Option<u64>,
    /// The memory limit of a script on a separate thread, in bytes.
    memory_bytes_max: usize,
    /// Whether the script must be repeated on a separate thread, because it may use more memory there.
    needs_memory: Cell<bool>,
    /// The CPU time of the thread when it was first measured.
    started: Cell<Option<Duration>>,
    /// The [`coarse_time`] at the last call of `is_overdue`.
    checked: Cell<Option<Duration>>,
}

impl ScriptWork {
    /// The work that takes about one millisecond.
    const PER_MILLISECOND: u64 = 10 << 20;
    /// All scripts of a transaction may do this many times the work of one script.
    const SCRIPTS_PER_TRANSACTION: u64 = 10;
    /// The work that each call of [`Self::is_over`] adds. The interpreter calls it about every 20 microseconds.
    const CHECK: u64 = (1 << 20) / 5;
    /// The estimate is at least the measured CPU time divided by this number. Some instructions take far longer than
    /// others, such as those that join large strings.
    const MEASURED_SHARE: u64 = 5;
    /// A read costs the size of its values divided by this number, because most reads use an index and access only a
    /// part of a value.
    const READ_SHARE: u64 = 16;
    /// A longer run is repeated on a separate thread.
    const SHORT_MAX: u64 = 5 * Self::PER_MILLISECOND;
    /// What a script earns for each distinct key, and for each write command. The size of the workspace bounds the former,
    /// and `WRITE_CREDITS_MAX` times the limit bounds the latter.
    const KEY_CREDIT: u64 = Self::PER_MILLISECOND / 50;
    const WRITE_CREDIT: u64 = Self::PER_MILLISECOND / 500;
    const WRITE_CREDITS_MAX: u64 = 4;
    /// The work for each byte of the reply to a command such as SCAN.
    const ANSWER_BYTE: u64 = 16;

    pub(super) fn new(caller: &Caller) -> Self {
        Self {
            done: Cell::new(0),
            script_max: u64::from(caller.script_timeout_millis) * Self::PER_MILLISECOND,
            credit: Cell::new((0, 0)),
            short_max: Some(Self::SHORT_MAX),
            memory_bytes_max: MEMORY_BYTES_MIN.max(caller.value_bytes_max as usize),
            needs_memory: Cell::new(false),
            started: Cell::new(None),
            checked: Cell::new(None),
        }
    }

    /// A new counter for the next script of a transaction. It starts at 0 and has the same limit.
    pub(super) const fn of_next_script(&self) -> Self {
        Self {
            done: Cell::new(0),
            script_max: self.script_max,
            credit: Cell::new((0, 0)),
            short_max: self.short_max,
            memory_bytes_max: self.memory_bytes_max,
            needs_memory: Cell::new(false),
            started: Cell::new(None),
            checked: Cell::new(None),
        }
    }

    fn spend(&self, work: u64) {
        self.done.set(self.done.get() + work);
    }

    /// Counts the work since the last call, and returns whether the script has exceeded its limit.
    pub(super) fn is_over(&self) -> bool {
        self.spend(Self::CHECK);
        self.is_overdue()
    }

    /// Whether the script has exceeded its limit. Measures the CPU time every few milliseconds, so a short script never
    /// makes that system call.
    pub(super) fn is_overdue(&self) -> bool {
        let now = coarse_time();
        if self.checked.replace(Some(now)).is_some_and(|it| it != now) {
            self.measure();
        }
        self.is_long() || self.done.get() > self.limit()
    }

    const fn limit(&self) -> u64 {
        let (for_keys, for_writes) = self.credit.get();
        self.script_max + for_keys + for_writes
    }

    /// Whether the script has stopped within its limit, because it would hold up the other connections of this thread.
    pub(super) fn is_long(&self) -> bool {
        self.needs_memory.get()
            || (self.short_max).is_some_and(|max| max < self.done.get() && max < self.script_max)
    }

    /// The memory limit on the present thread, in bytes.
    pub(super) fn memory_bytes_max(&self) -> usize {
        self.short_max
            .map_or(self.memory_bytes_max, |_| MEMORY_BYTES_MIN)
    }

    pub(super) fn note_out_of_memory(&self) {
        self.needs_memory
            .set(self.memory_bytes_max() < self.memory_bytes_max);
    }

    /// Whether the scripts of a transaction's present run have used up the time that they may take on this thread.
    pub(in crate::resp) fn is_run_long(&self) -> bool {
        self.short_max == Some(0)
    }

    /// Begins a run of a transaction. `is_shared` is whether the thread serves connections.
    pub(in crate::resp) fn begin_run(&mut self, is_shared: bool) {
        self.short_max = is_shared.then_some(Self::SHORT_MAX);
    }

    /// Raises the estimate to the share of the measured CPU time.
    fn measure(&self) {
        let now = thread_cpu_time();
        let started = self.started.get().unwrap_or(now);
        self.started.set(Some(started));
        let millis = u64::try_from(now.saturating_sub(started).as_millis()).unwrap_or(u64::MAX);
        let measured = millis.saturating_mul(Self::PER_MILLISECOND / Self::MEASURED_SHARE);
        self.done.set(measured.max(self.done.get()));
    }

    /// Counts a command on values with this total size.
    pub(super) fn note_command(&self, command: &Call, value_bytes: usize) {
        let share = if command.is_write {
            1
        } else {
            Self::READ_SHARE
        };
        self.spend(value_bytes as u64 / share);
        if command.is_write {
            let (for_keys, for_writes) = self.credit.get();
            let for_writes =
                (for_writes + Self::WRITE_CREDIT).min(Self::WRITE_CREDITS_MAX * self.script_max);
            self.credit.set((for_keys, for_writes));
        }
    }

    /// Counts keys that the script uses for the first time.
    pub(super) fn note_keys(&self, count: usize) {
        let (for_keys, for_writes) = self.credit.get();
        self.credit
            .set((for_keys + count as u64 * Self::KEY_CREDIT, for_writes));
    }

    pub(super) fn note_answer(&self, bytes: usize) {
        self.spend(bytes as u64 * Self::ANSWER_BYTE);
    }

    /// Adds the work of a script to that of its transaction.
    pub(super) fn add(&mut self, script: &Self) {
        self.spend(script.done.get());
        self.credit.set(self.credit.get().max(script.credit.get()));
        let spent = if script.needs_memory.get() {
            u64::MAX
        } else {
            script.done.get()
        };
        self.short_max = self.short_max.map(|left| left.saturating_sub(spent));
    }

    /// Whether the scripts of a transaction have exceeded their limit.
    pub(in crate::resp) fn is_exceeded(&self) -> bool {
        self.done.get() > self.limit() * Self::SCRIPTS_PER_TRANSACTION
    }
}
