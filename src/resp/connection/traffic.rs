//! Reports sampled commands and replies to `usage::traffic`, with their key and their client.

use bytes::Bytes;

use super::Connection;
use crate::{
    resp::{
        commands::{
            command::ParsedCommand,
            table::{self, CommandId},
        },
        wire::parser::Arguments,
    },
    telemetry::Api,
    usage::{amounts::Amounts, traffic::ClientName},
};

/// The key of a command. Of several, `choice` selects one.
fn key_of(command: &Arguments, choice: usize) -> Option<Bytes> {
    let choose = |keys: &[Bytes]| keys.get(choice.checked_rem(keys.len())?).cloned();
    match table::find(command.get(0))?.keys {
        (0, ..) => match table::parse(command).ok()?.without_blocking() {
            ParsedCommand::Call(call) => choose(call.keys()),
            ParsedCommand::Script(script) => choose(&script.keys),
            _ => None,
        },
        (first, last, step) => {
            let last = usize::try_from(last)
                .ok()
                .or(command.len().checked_add_signed(last.into()))?;
            let mut places = (first as usize..command.len().min(last + 1)).step_by(step as usize);
            places
                .nth(choice.checked_rem(places.len())?)
                .map(|it| command.bytes(it))
        }
    }
}

impl Connection {
    /// Call this for the command in `arguments`.
    #[inline]
    pub(super) fn note_command(&self) {
        if self.command_sampler.is_due(self.arguments.size()) {
            self.sample_command();
        }
    }

    #[cold]
    fn sample_command(&self) {
        if let Some(weight) = self.command_sampler.take_sample(&self.port.guard.traffic) {
            let amounts = Amounts::of_sample(weight, self.arguments.size(), 0);
            self.report(key_of(&self.arguments, weight as usize), amounts);
        }
    }

    /// Call this after a reply was buffered, and its command has left `pending` and `window`.
    #[inline]
    pub(super) fn note_reply(&mut self) {
        if self.out.is_sample_due() {
            self.sample_reply(None);
        }
    }

    /// Like [`Self::note_reply`], for a result of [`Self::last_answered`] that the timer has forgotten since.
    pub(super) fn note_reply_to(&mut self, command: Option<(CommandId, Bytes)>) {
        if self.out.is_sample_due() {
            self.sample_reply(command);
        }
    }

    /// The command that has last left `pending` and `window`.
    pub(super) fn last_answered(&self) -> Option<(CommandId, Bytes)> {
        self.timer
            .last_finished(self.pending.len() + self.window.len())
    }

    #[cold]
    fn sample_reply(&mut self, command: Option<(CommandId, Bytes)>) {
        let Some(weight) = self.out.take_sample(&self.port.guard.traffic) else {
            return;
        };
        let key = command
            .or_else(|| self.last_answered())
            .and_then(|(id, encoded)| match id {
                CommandId::EXEC => self.session.executed_key(),
                _ => key_of(&Arguments::decode(&encoded), weight as usize),
            });
        let amounts = Amounts {
            sent_bytes: weight as f64,
            ..Amounts::default()
        };
        self.report(key, amounts);
    }

    fn report(&self, key: Option<Bytes>, amounts: Amounts) {
        let (client, guard) = (&self.session.client, &self.port.guard);
        let labels = client.profile.labels();
        let name = ClientName {
            api: Api::Resp,
            address: client.socket.as_ref().map(|it| it.remote.ip()),
            name: &labels.name,
            user: labels.user.as_deref(),
        };
        let key = key.filter(|it| it.len() <= guard.limits.max_key_size);
        let stored = key.map(|it| self.session.database.stored(it));
        guard.traffic.add(stored.as_deref(), name, amounts);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_of_a_command_can_be_chosen_and_no_other_argument() {
        for (command, keys) in [
            ("SET a secret", "a a"),
            ("MSET a 1 b 2", "a b"),
            ("BLPOP a b 0", "a b"),
            ("XREAD BLOCK 0 STREAMS a b 0 0", "a b"),
            ("EVAL return 1 a secret", "a a"),
            ("AUTH user secret", ""),
            ("GET", ""),
        ] {
            let arguments = Arguments::of_parts(&Vec::from_iter(command.split(' ')));
            let chosen = Vec::from_iter((0..2).filter_map(|it| key_of(&arguments, it)));
            assert_eq!(chosen, Vec::from_iter(keys.split_whitespace()), "{command}");
        }
    }
}
