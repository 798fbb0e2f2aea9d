//! MONITOR: sends each Redis command that the node receives to the clients that have asked for it.

use std::{
    fmt::Write as _,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use bytes::Bytes;

use super::{client_list::address_of, redaction::redacted};
use crate::{
    key::Database,
    resp::{clients::Client, wire::parser::Arguments},
    sync::{Mutex, lock},
};

/// The clients in MONITOR mode.
#[derive(Default)]
pub(in crate::resp) struct Monitors {
    clients: Mutex<Vec<Arc<Client>>>,
    /// Whether `clients` has any. Connections check this without the lock.
    any: AtomicBool,
}

impl Monitors {
    pub(in crate::resp) fn any(&self) -> bool {
        self.any.load(Relaxed)
    }

    pub(in crate::resp) fn add(&self, client: &Arc<Client>) {
        if !client.profile.is_monitor.swap(true, Relaxed) {
            client.set_waiting(true);
            let mut clients = lock(&self.clients);
            clients.push(Arc::clone(client));
            self.any.store(true, Relaxed);
        }
    }

    /// If the client is in MONITOR mode, ends this mode and discards the client's waiting pushes.
    pub(in crate::resp) fn remove(&self, client: &Client) {
        if client.profile.is_monitor.swap(false, Relaxed) {
            client.set_waiting(false);
            let mut clients = lock(&self.clients);
            clients.retain(|it| it.id != client.id);
            self.any.store(!clients.is_empty(), Relaxed);
            drop(clients);
            client.mailbox.take(usize::MAX);
        }
    }

    /// Sends a command of `sender` to all monitors, as a simple string. `millis` is the Unix time.
    pub(in crate::resp) fn show(
        &self,
        millis: u64,
        database: Database,
        sender: &Client,
        command: &Arguments,
    ) {
        let (seconds, micros) = (millis / 1000, millis % 1000 * 1000);
        let mut line = format!(
            "+{seconds}.{micros:06} [{} {}]",
            database.number(),
            address_of(sender)
        );
        for argument in redacted(command) {
            line.push(' ');
            quote(argument, &mut line);
        }
        line.push_str("\r\n");
        let line = Bytes::from(line);
        lock(&self.clients)
            .iter()
            .for_each(|it| it.push(line.clone()));
    }
}

/// Appends an argument in double quotes, with the escape sequences of Redis.
fn quote(argument: &[u8], line: &mut String) {
    line.push('"');
    for &byte in argument {
        match byte {
            b'\\' | b'"' => line.extend(['\\', char::from(byte)]),
            b'\n' => line.push_str("\\n"),
            b'\r' => line.push_str("\\r"),
            b'\t' => line.push_str("\\t"),
            0x07 => line.push_str("\\a"),
            0x08 => line.push_str("\\b"),
            b' '..=b'~' => line.push(char::from(byte)),
            _ => write!(line, "\\x{byte:02x}").expect("writing to a String does not fail"),
        }
    }
    line.push('"');
}
