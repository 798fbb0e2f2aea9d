//! Counts and times the commands of one connection.
//!
//! The commands that finish between two readings of the clock form a *group*. Its duration counts from the end of the
//! previous group, or from the arrival of its commands if the connection was idle. The statistics divide this duration
//! equally among the commands. The slow log lists each command of a slow group with the whole duration.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use smallvec::SmallVec;

use super::{slowlog::SlowCommand, statistics::Tally};
use crate::{
    clock::Monotonic,
    resp::{Port, clients::Client, commands::table::CommandId, wire::parser::Arguments},
    sync::lock,
};

#[derive(Default)]
pub(in crate::resp) struct CommandTimer {
    /// One record for each reply that the connection has not produced or not reported yet, the oldest first. The limits
    /// on parsed commands and on commands in flight bound their number.
    records: VecDeque<Record>,
    /// When the current group began.
    since: Monotonic,
    /// Whether the time that currently passes belongs to no command.
    pub(in crate::resp) is_paused: bool,
}

struct Record {
    command: CommandId,
    /// The command as a RESP array. It shares its memory with the keys and values of the command. Empty if the record
    /// does not count as a call.
    encoded: Bytes,
}

impl CommandTimer {
    pub(in crate::resp) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Adds a command that the client has sent.
    pub(in crate::resp) fn add(&mut self, command: CommandId, encoded: Bytes) {
        self.records.push_back(Record { command, encoded });
    }

    /// Adds a command of a transaction that is executed like a pipeline. Its time counts for EXEC.
    pub(in crate::resp) fn add_part_of_exec(&mut self) {
        self.add(CommandId::EXEC, Bytes::new());
    }

    /// Adds a reply that belongs to no command, such as a push. It needs a record only if it follows one.
    pub(in crate::resp) fn add_other(&mut self) {
        if !self.is_empty() {
            self.add(CommandId::NONE, Bytes::new());
        }
    }

    /// The command before the last `unfinished` ones. Its encoding is empty for a push, and for a part of a transaction.
    pub(in crate::resp) fn last_finished(&self, unfinished: usize) -> Option<(CommandId, Bytes)> {
        let record = self.records.iter().nth_back(unfinished)?;
        Some((record.command, record.encoded.clone()))
    }

    /// Excludes the time before `now` from the current group.
    pub(in crate::resp) fn skip_to(&mut self, now: Monotonic) {
        self.since = self.since.max(now);
    }

    /// Reports all commands except the last `unfinished` ones as a group.
    #[inline]
    pub(in crate::resp) fn finish(&mut self, unfinished: usize, port: &Port, client: &Client) {
        if self.records.len() > unfinished {
            self.finish_group(self.records.len() - unfinished, port, client);
        }
    }

    #[inline(never)]
    fn finish_group(&mut self, count: usize, port: &Port, client: &Client) {
        let now = port.guard.clock.monotonic();
        let duration = now.saturating_sub(std::mem::replace(&mut self.since, now));
        if duration >= port.guard.limits.slowlog_threshold {
            self.log_slow_group(count, duration, port, client);
        }
        let mut tallies = SmallVec::<Tally, 8>::new();
        for Record { command, encoded } in self.records.drain(..count) {
            let calls = u64::from(!encoded.is_empty());
            match tallies.iter_mut().find(|it| it.command == command) {
                Some(tally) => {
                    (tally.calls, tally.shares) = (tally.calls + calls, tally.shares + 1)
                }
                None => tallies.push(Tally {
                    command,
                    calls,
                    shares: 1,
                }),
            }
        }
        let share_nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX) / count as u64;
        for tally in &tallies {
            port.monitoring.commands.add(tally, share_nanos);
            client.profile.commands.add(tally.calls);
        }
    }

    #[cold]
    fn log_slow_group(&self, count: usize, duration: Duration, port: &Port, client: &Client) {
        let seconds = port.guard.clock.system_millis() / 1000;
        let mut previous = CommandId::NONE;
        for Record { command, encoded } in self.records.iter().take(count) {
            // The parts of a transaction make one entry together with its EXEC.
            let is_repeated =
                std::mem::replace(&mut previous, *command) == *command && encoded.is_empty();
            if *command == CommandId::NONE || is_repeated {
                continue;
            }
            let arguments = if encoded.is_empty() {
                Arguments::of_parts(&["EXEC"])
            } else {
                Arguments::decode(encoded)
            };
            let slow = SlowCommand::new(seconds, duration, &arguments, client);
            lock(&port.monitoring.slowlog).add(slow);
            lock(&port.monitoring.spikes).add(seconds, duration);
        }
    }
}
