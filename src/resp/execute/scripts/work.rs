//! Limits the run time and the memory of scripts.

use std::{cell::Cell, time::Duration};

use crate::{
    clock::{coarse_time, thread_cpu_time},
    resp::{
        commands::{call::Call, entry::Caller},
        scripts::lua::MEMORY_BYTES_MIN,
        wire::reply::{Reply, streamed::Shape},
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
    /// What the script has earned beyond `script_max` by its keys, and by its commands. For a transaction, the most that one
    /// of its scripts has earned.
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
    /// What a script earns for each distinct key. The size of the workspace bounds the sum.
    const KEY_CREDIT: u64 = Self::PER_MILLISECOND / 50;
    /// What a script earns for each write command, and for each element of a reply. The sum is at most `COMMAND_CREDITS_MAX`
    /// times the limit.
    const COMMAND_CREDIT: u64 = Self::PER_MILLISECOND / 500;
    const COMMAND_CREDITS_MAX: u64 = 4;
    /// The work for each byte of the reply to a command such as SCAN.
    const ANSWER_BYTE: u64 = 16;

    pub(super) fn new(caller: &Caller) -> Self {
        Self::with_limits(caller.script_timeout_millis, caller.value_bytes_max)
    }

    fn with_limits(timeout_millis: u32, value_bytes_max: u32) -> Self {
        Self {
            done: Cell::new(0),
            script_max: u64::from(timeout_millis) * Self::PER_MILLISECOND,
            credit: Cell::new((0, 0)),
            short_max: Some(Self::SHORT_MAX),
            memory_bytes_max: MEMORY_BYTES_MIN.max(value_bytes_max as usize),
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
        self.is_long() || self.is_past_limit()
    }

    pub(super) const fn is_past_limit(&self) -> bool {
        self.done.get() > self.limit()
    }

    /// Whether a script with this much work can run on a thread that serves connections.
    pub(super) fn is_short(&self) -> bool {
        !self.is_long() && self.done.get() <= Self::SHORT_MAX
    }

    pub(super) const fn is_on_separate_thread(&self) -> bool {
        self.short_max.is_none()
    }

    const fn limit(&self) -> u64 {
        let (for_keys, for_commands) = self.credit.get();
        self.script_max + for_keys + for_commands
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
    pub(super) fn note_command(&self, command: &Call, value_bytes: usize, reply: &Reply) {
        let share = if command.is_write {
            1
        } else {
            Self::READ_SHARE
        };
        self.spend(value_bytes as u64 / share);
        self.earn(usize::from(command.is_write), reply);
    }

    fn earn(&self, writes: usize, reply: &Reply) {
        let credits = (writes + elements_of(reply)) as u64;
        let (for_keys, for_commands) = self.credit.get();
        let for_commands = (for_commands + credits * Self::COMMAND_CREDIT)
            .min(Self::COMMAND_CREDITS_MAX * self.script_max);
        self.credit.set((for_keys, for_commands));
    }

    /// Counts keys that the script uses for the first time.
    pub(super) fn note_keys(&self, count: usize) {
        let (for_keys, for_commands) = self.credit.get();
        self.credit
            .set((for_keys + count as u64 * Self::KEY_CREDIT, for_commands));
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

/// The number of a reply's elements, without those of nested replies. A pair counts twice.
fn elements_of(reply: &Reply) -> usize {
    match reply {
        Reply::Array(items) | Reply::Set(items) => items.len(),
        Reply::Map(pairs) | Reply::NestedMap(pairs) | Reply::Pairs(pairs) => 2 * pairs.len(),
        Reply::Streamed(streamed) => match streamed.shape {
            Shape::Array(count) | Shape::Set(count) => count,
            Shape::Map(pairs) | Shape::Pairs(pairs) | Shape::NestedMap(pairs) => 2 * pairs,
            Shape::Encoded => 0,
        },
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_elements_of_replies_extend_the_limit_up_to_a_bound() {
        let work = ScriptWork::with_limits(100, 0);
        let members = Reply::Set(vec![Reply::Null; 100_000]);
        let limits = [&Reply::Integer(1), &members, &members, &members].map(|reply| {
            work.earn(0, reply);
            work.limit().div_ceil(ScriptWork::PER_MILLISECOND)
        });
        assert_eq!(limits, [100, 300, 500, 500]);
    }
}
