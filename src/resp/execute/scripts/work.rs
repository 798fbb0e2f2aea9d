//! Limits the run time of scripts.

use std::{cell::Cell, time::Duration};

use crate::{
    clock::{coarse_time, thread_cpu_time},
    resp::commands::{call::Call, entry::Caller},
};

/// An estimate of the run time of scripts. Its unit is the time that copying one byte takes.
///
/// Unlike a measured time, the estimate is the same on every node and under any load. The exception is a script that
/// uses far more CPU time than estimated: see `MEASURED_SHARE`.
#[derive(Default)]
pub(in crate::resp) struct ScriptWork {
    done: Cell<u64>,
    /// The limit for one script: `server.resp.script_timeout`, converted to the unit of the estimate.
    script_max: u64,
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

    pub(super) fn new(caller: &Caller) -> Self {
        Self {
            done: Cell::new(0),
            script_max: u64::from(caller.script_timeout_millis) * Self::PER_MILLISECOND,
            started: Cell::new(None),
            checked: Cell::new(None),
        }
    }

    /// A new counter for the next script of a transaction. It starts at 0 and has the same limit.
    pub(super) const fn of_next_script(&self) -> Self {
        Self {
            done: Cell::new(0),
            script_max: self.script_max,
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
        self.done.get() > self.script_max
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
    }

    pub(super) fn add(&self, other: &Self) {
        self.spend(other.done.get());
    }

    /// Whether the scripts of a transaction have exceeded their limit.
    pub(in crate::resp) fn is_exceeded(&self) -> bool {
        self.done.get() > self.script_max * Self::SCRIPTS_PER_TRANSACTION
    }
}
