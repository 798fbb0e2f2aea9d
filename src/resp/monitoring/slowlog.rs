//! The latest commands that took at least `server.resp.slowlog_threshold`. The limits are those of Redis.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;

use super::{client_list::address_of, redaction::redacted};
use crate::resp::{
    clients::Client,
    wire::{parser::Arguments, reply::Reply},
};

/// Maximum number of entries. A further entry replaces the oldest one.
pub(super) const ENTRIES_MAX: usize = 128;
/// Maximum number of arguments of an entry. If a command has more, the last one says how many are missing.
const ARGUMENTS_MAX: usize = 32;
/// Number of bytes that an entry keeps of an argument, and of the client's name.
const ARGUMENT_BYTES_MAX: usize = 128;

#[derive(Default)]
pub(in crate::resp) struct SlowLog {
    /// The entries with their ids, the newest first.
    entries: VecDeque<(i64, SlowCommand)>,
    next_id: i64,
}

pub(super) struct SlowCommand {
    /// Unix time at which the command finished.
    seconds: u64,
    duration: Duration,
    arguments: Vec<Bytes>,
    address: Bytes,
    client_name: Bytes,
}

impl SlowCommand {
    pub(super) fn new(
        seconds: u64,
        duration: Duration,
        command: &Arguments,
        client: &Client,
    ) -> Self {
        let kept = match command.len() {
            count @ ..=ARGUMENTS_MAX => count,
            _ => ARGUMENTS_MAX - 1,
        };
        let mut arguments: Vec<_> = redacted(command).take(kept).map(shortened).collect();
        if kept < command.len() {
            arguments.push(format!("... ({} more arguments)", command.len() - kept).into());
        }
        Self {
            seconds,
            duration,
            arguments,
            address: address_of(client).into(),
            client_name: shortened(client.profile.labels().name.as_bytes()),
        }
    }
}

/// Copies an argument, or its beginning if it is long.
fn shortened(argument: &[u8]) -> Bytes {
    match argument.split_at_checked(ARGUMENT_BYTES_MAX) {
        Some((kept, rest)) if !rest.is_empty() => {
            [kept, format!("... ({} more bytes)", rest.len()).as_bytes()]
                .concat()
                .into()
        }
        _ => Bytes::copy_from_slice(argument),
    }
}

impl SlowLog {
    pub(super) fn add(&mut self, command: SlowCommand) {
        self.entries.truncate(ENTRIES_MAX - 1);
        self.entries.push_front((self.next_id, command));
        self.next_id += 1;
    }

    pub(in crate::resp) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Removes all entries. Their ids are not used again.
    pub(in crate::resp) fn clear(&mut self) {
        self.entries.clear();
    }

    /// The reply to SLOWLOG GET.
    pub(in crate::resp) fn newest(&self, count: usize) -> Reply {
        let entries = self.entries.iter().take(count).map(|(id, it)| {
            Reply::Array(vec![
                Reply::Integer(*id),
                Reply::count(it.seconds),
                Reply::count(it.duration.as_micros()),
                Reply::list(it.arguments.iter().cloned()),
                Reply::Bytes(it.address.clone()),
                Reply::Bytes(it.client_name.clone()),
            ])
        });
        Reply::Array(entries.collect())
    }
}
