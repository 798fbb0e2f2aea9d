//! What a connection keeps for WAIT: the slots of its first few writes. After these, a write costs only one comparison.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use super::Session;
use crate::{
    key::{Database, Key},
    resp::{
        commands::command::{Keys, ParsedCommand, Plain, Question},
        execute::{
            blocking::Blocked,
            copies::{AwaitedCopies, WrittenSlots},
            step::Step,
        },
    },
    sync::{Mutex, lock},
};

#[derive(Default)]
pub(super) struct Writes {
    /// The writes since the last WAIT.
    recent: WrittenSlots,
    /// `None` before the first WAIT.
    unconfirmed: Option<Arc<Mutex<WrittenSlots>>>,
}

impl Session {
    /// Notes the slots that a command may change.
    #[inline]
    pub(super) fn note_write(&mut self, parsed: &ParsedCommand) {
        if !self.writes.recent.is_all() && !matches!(parsed, ParsedCommand::Plain(_, Plain::Get)) {
            self.note_slots(parsed);
        }
    }

    fn note_slots(&mut self, parsed: &ParsedCommand) {
        let (recent, database) = (&mut self.writes.recent, self.database);
        let slot_in = |(database, name): (Database, &Bytes)| {
            let key = Key::new(database.stored(name.clone()));
            self.port.guard.keyspace.slot_of(&key)
        };
        let slot = |name: &Bytes| slot_in((database, name));
        match parsed {
            ParsedCommand::Plain(name, Plain::Set { .. } | Plain::Delete) => {
                recent.extend([slot(name)]);
            }
            ParsedCommand::Each(Keys::Set(pairs)) => {
                recent.extend(pairs.iter().map(|(name, _)| slot(name)));
            }
            ParsedCommand::Each(Keys::Delete(names)) => recent.extend(names.iter().map(slot)),
            ParsedCommand::Call(call) if call.is_write => {
                recent.extend(call.keys_in(database).map(slot_in));
            }
            // A script can use keys that it has not declared.
            ParsedCommand::Script(_) | ParsedCommand::Block(_) => recent.add_all(),
            _ => {}
        }
    }

    /// Executes WAIT in a transaction.
    pub(super) fn count_copies(&self, replicas: i64) -> Step {
        let mut written = self.writes.recent;
        if let Some(unconfirmed) = &self.writes.unconfirmed {
            written.merge(&lock(unconfirmed));
        }
        let question = Question::Copies {
            replicas,
            timeout: None,
            slots: written.to_set(),
        };
        Step::Ask(self.database, question)
    }

    /// Executes WAIT outside a transaction.
    pub(super) fn wait_for_copies(&mut self, replicas: i64, timeout: Option<Duration>) -> Step {
        // The slots of `recent` reach `unconfirmed` only when this WAIT starts, and a later transaction may need them.
        self.ends_batch = true;
        let copies = AwaitedCopies {
            replicas,
            recent: std::mem::take(&mut self.writes.recent),
            unconfirmed: Arc::clone(self.writes.unconfirmed.get_or_insert_default()),
        };
        Step::Block(Box::new(Blocked {
            attempts: Vec::new(),
            timeout,
            streams: None,
            copies: Some(copies),
            is_muted: false,
            caller: self.next_caller(),
            port: Arc::clone(&self.port),
            client: Arc::clone(&self.client),
        }))
    }
}
