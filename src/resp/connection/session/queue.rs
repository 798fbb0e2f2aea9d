//! The commands between MULTI and EXEC, and their limits.

use std::collections::VecDeque;

use crate::{
    config::Isolation,
    frontend::transit::Overdraft,
    resp::{
        Port,
        commands::command::{ParsedCommand, Question, SessionCommand},
        execute::{
            queued_memory::QueueShare,
            transaction_limits::{COMMAND_BYTES, PARTS_MAX, TRANSACTION_BYTES_MAX},
        },
        wire::{fault::Fault, parser::Arguments},
    },
};

/// The memory of a smaller queue counts as a part of its connection, in bytes.
const UNCOUNTED_BYTES_MAX: usize = 16 << 10;

/// What the commands of a transaction do with keys.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum Effect {
    #[default]
    None,
    Reads,
    Deletes,
    /// Anything else, or both reads and deletes. Such a transaction never runs in parts.
    Other,
}

impl Effect {
    fn of(command: &ParsedCommand) -> Self {
        match command {
            ParsedCommand::Node(_)
            | ParsedCommand::Cluster(Question::Copies { .. })
            | ParsedCommand::Session(SessionCommand::Select(_)) => Self::None,
            ParsedCommand::Call(call) if !call.is_write => Self::Reads,
            ParsedCommand::Call(call) if call.is_delete() => Self::Deletes,
            _ => Self::Other,
        }
    }

    fn and(self, command: &ParsedCommand) -> Self {
        match (self, Self::of(command)) {
            (effect, Self::None) | (Self::None, effect) => effect,
            (effect, next) if effect == next => effect,
            _ => Self::Other,
        }
    }
}

/// Counts the memory of a queue until this is dropped.
pub(super) struct QueueMemory {
    pub(super) share: QueueShare,
    _overdraft: Overdraft,
}

#[derive(Default)]
pub(super) struct Queue {
    /// Empty if EXEC will execute none.
    pub(super) commands: VecDeque<(Arguments, ParsedCommand)>,
    bytes: usize,
    /// The keys of all commands, and at least one for each command.
    pub(super) keys: usize,
    pub(super) effect: Effect,
    /// `None` up to `UNCOUNTED_BYTES_MAX`.
    pub(super) memory: Option<QueueMemory>,
    /// One of the commands is invalid.
    pub(super) is_aborted: bool,
    /// Whether a command is CLIENT TRACKING or one of its relatives.
    pub(super) has_tracking: bool,
    /// The commands have too many keys, even for an execution in parts.
    pub(super) is_too_large: bool,
}

impl Queue {
    /// Adds a command. Beyond the limit of keys, only counts it, so that EXEC can report the total.
    ///
    /// # Errors
    /// If the commands have too many bytes, alone or with those of other connections. The transaction is then aborted.
    pub(super) fn push(
        &mut self,
        command: &Arguments,
        parsed: ParsedCommand,
        port: &Port,
    ) -> Result<(), Fault> {
        let bytes = self.bytes + command.size();
        if bytes > TRANSACTION_BYTES_MAX {
            self.is_aborted = true;
            (self.commands, self.memory) = Default::default();
            return Err(Fault::Described(format!(
                "ERR the commands of a transaction have more than {TRANSACTION_BYTES_MAX} bytes together: they have {bytes}"
            )));
        }
        self.bytes = bytes;
        self.effect = self.effect.and(&parsed);
        self.keys += match &parsed {
            ParsedCommand::Call(call) => call.keys().len().max(1),
            _ => 1,
        };
        let keys_max = port.key_budget.keys_max();
        if self.keys > keys_max {
            let is_divisible =
                self.effect != Effect::Other || port.guard.limits.isolation == Isolation::PerKey;
            self.is_too_large |= !is_divisible || self.commands.len() >= PARTS_MAX * keys_max;
        }
        if self.is_aborted || self.is_too_large {
            (self.commands, self.memory) = Default::default();
            return Ok(());
        }
        self.commands.push_back((command.clone(), parsed));
        let memory = bytes + self.commands.len() * COMMAND_BYTES;
        if memory > UNCOUNTED_BYTES_MAX {
            self.memory = None;
            let share = port.queue_budget.take(memory).inspect_err(|_| {
                (self.commands, self.is_aborted) = (VecDeque::new(), true);
            })?;
            self.memory = Some(QueueMemory {
                share,
                _overdraft: port.guard.transit.count_request(memory),
            });
        }
        Ok(())
    }
}
