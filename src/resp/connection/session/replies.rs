//! Commands that do not get their usual reply: after CLIENT REPLY, and while the node redirects cluster clients.

use super::Session;
use crate::resp::{
    commands::command::{ParsedCommand, ReplyMode, SessionCommand},
    execute::step::Step,
    wire::{
        parser::Arguments,
        reply::{NOTHING, OK, Reply},
    },
};

/// The step without its reply.
pub(super) fn muted(step: Step) -> Step {
    match step {
        Step::Answer(_) => Step::Answer(NOTHING),
        Step::Block(mut blocked) => {
            blocked.is_muted = true;
            Step::Block(blocked)
        }
        step => Step::Muted(Box::new(step)),
    }
}

impl Session {
    /// Executes CLIENT REPLY.
    pub(super) fn set_replies(&mut self, mode: ReplyMode) -> Reply {
        if (self.replies, mode) != (ReplyMode::Off, ReplyMode::Skip) {
            self.replies = mode;
        }
        self.is_muted = mode != ReplyMode::On;
        if self.is_muted { NOTHING } else { OK }
    }

    /// Handles a command of a client that receives pushes, gets no replies, or is redirected.
    #[inline(never)]
    pub(super) fn take_unusual(&mut self, parsed: ParsedCommand, command: &Arguments) -> Step {
        self.is_muted = self.replies != ReplyMode::On;
        if self.replies == ReplyMode::Skip {
            self.replies = ReplyMode::On;
        }
        // Subscriptions are confirmed by pushes.
        let is_push = matches!(
            parsed,
            ParsedCommand::Session(SessionCommand::Subscribe(_) | SessionCommand::Unsubscribe(..))
        );
        let step = match self.redirection(command) {
            Some(moved) => Step::Answer(moved),
            None if self.may_push() && command.len() > 0 => self.take_with_pushes(parsed, command),
            None => self.take_parsed(parsed, command),
        };
        if !self.is_muted || is_push {
            return step;
        }
        // Both depend on the reply to EXEC.
        (self.before, self.attempted) = (None, None);
        muted(step)
    }
}
