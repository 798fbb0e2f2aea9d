//! The commands that inspect the node and its clients, and what they can see of this session.

use bytes::Bytes;

use super::{Queue, Session};
use crate::{
    clock::Monotonic,
    resp::{
        clients::profile::Activity,
        commands::command::{Filter, MonitoringCommand, ParsedCommand},
        monitoring::{client_list, latency, memory},
        wire::{
            parser::Arguments,
            reply::{OK, Reply},
        },
    },
    sync::lock,
};

impl Session {
    /// Makes the state of this session visible to CLIENT LIST. `now` is the time of its latest commands.
    pub(in crate::resp) fn update_profile(&self, now: Monotonic) {
        self.client.profile.set_activity(Activity {
            at: now,
            command: self.last_command,
            database: self.database.number(),
            queued: self.queue.as_ref().map(|it| it.commands.len()),
            is_tracking: self.tracking.is_some(),
        });
    }

    /// Chooses the key for which the reply to a transaction counts as traffic.
    pub(super) fn note_executed(&mut self, queue: &Queue) {
        let (count, key) = &mut self.executed;
        *count = count.wrapping_add(1);
        let keys = match queue.commands.get(*count % queue.commands.len().max(1)) {
            Some((_, ParsedCommand::Call(call))) => call.keys(),
            Some((_, ParsedCommand::Script(script))) => &script.keys,
            _ => &[],
        };
        key.clear();
        key.extend_from_slice(
            keys.first()
                .filter(|it| it.len() <= self.port.guard.limits.max_key_size)
                .map_or(&[], |it| it),
        );
    }

    pub(in crate::resp) fn executed_key(&self) -> Option<Bytes> {
        Some(Bytes::copy_from_slice(&self.executed.1)).filter(|it| !it.is_empty())
    }

    /// Sends the command that was parsed last to the clients in MONITOR mode. Skips unknown commands, and those that
    /// the node refuses because the client has not authenticated.
    #[cold]
    pub(super) fn show_to_monitors(&mut self, command: &Arguments) {
        let guard = &self.port.guard;
        let is_shown = match self.last_command.name() {
            None | Some("monitor") => false,
            Some("auth" | "hello") => true,
            Some(_) => self.identity.unauthenticated(&guard.accounts).is_none(),
        };
        if is_shown {
            let monitors = &self.port.monitoring.monitors;
            monitors.show(
                guard.clock.system_millis(),
                self.database,
                &self.client,
                command,
            );
        }
    }

    #[inline(never)]
    pub(super) fn monitoring_command(&self, command: MonitoringCommand) -> Reply {
        let (port, client) = (&*self.port, &*self.client);
        let (monitoring, now) = (&port.monitoring, port.guard.clock.monotonic());
        self.update_profile(now);
        match command {
            MonitoringCommand::OwnClient => {
                client_list::describe(std::slice::from_ref(client), now)
            }
            MonitoringCommand::Clients(filter) => {
                client_list::describe(&client_list::select(&filter, port, client, now), now)
            }
            MonitoringCommand::Kill(Filter {
                user: Some(user), ..
            }) if user != "default" && !port.guard.accounts.has_user(&user) => {
                Reply::error(format!("ERR No such user '{user}'"))
            }
            MonitoringCommand::Kill(filter) => Reply::count(client_list::kill(
                port,
                &client_list::select(&filter, port, client, now),
            )),
            MonitoringCommand::KillAddress(filter) => {
                match client_list::kill(port, &client_list::select(&filter, port, client, now)) {
                    0 => Reply::error("ERR No such client"),
                    _ => OK,
                }
            }
            MonitoringCommand::SetLibraryName(name) => {
                client.profile.labels().library_name = name;
                OK
            }
            MonitoringCommand::SetLibraryVersion(version) => {
                client.profile.labels().library_version = version;
                OK
            }
            MonitoringCommand::Monitor => {
                monitoring.monitors.add(client);
                OK
            }
            MonitoringCommand::SlowCommands(count) => lock(&monitoring.slowlog).newest(count),
            MonitoringCommand::SlowCount => Reply::count(lock(&monitoring.slowlog).len()),
            MonitoringCommand::ResetSlowLog => {
                lock(&monitoring.slowlog).clear();
                OK
            }
            MonitoringCommand::Latency(command) => latency::reply(port, &command),
            MonitoringCommand::MemoryStats => memory::stats(port),
            MonitoringCommand::MemoryDoctor => memory::doctor(port),
        }
    }
}
