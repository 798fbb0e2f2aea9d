//! The part of a session that other connections can see. Only the session's own connection changes it.

use std::{
    sync::atomic::{AtomicBool, AtomicU8, AtomicU16, AtomicU64, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use crate::{
    clock::Monotonic,
    resp::commands::table::CommandId,
    sync::{Mutex, MutexGuard, lock},
};

pub(in crate::resp) struct Profile {
    pub(in crate::resp) connected: Monotonic,
    labels: Mutex<Labels>,
    pub(in crate::resp) is_monitor: AtomicBool,
    pub(in crate::resp) received_bytes: Total,
    pub(in crate::resp) sent_bytes: Total,
    pub(in crate::resp) commands: Total,
    // The fields of `Activity`. They change with each batch of commands, so they have no lock.
    active_millis: AtomicU64,
    command: AtomicU16,
    database: AtomicU8,
    /// `usize::MAX` outside a transaction.
    queued: AtomicUsize,
    is_tracking: AtomicBool,
}

/// A counter with one writer, which therefore needs no atomic addition.
#[derive(Default)]
pub(in crate::resp) struct Total(AtomicU64);

impl Total {
    pub(in crate::resp) fn add(&self, count: u64) {
        self.0.store(self.get() + count, Relaxed);
    }

    pub(in crate::resp) fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// The names by which an operator recognises a client. A name is empty until the client sets it.
#[derive(Default)]
pub(in crate::resp) struct Labels {
    pub(in crate::resp) name: String,
    pub(in crate::resp) library_name: String,
    pub(in crate::resp) library_version: String,
    /// `None` if the client has not authenticated.
    pub(in crate::resp) user: Option<String>,
}

/// The state of a session after its latest batch of commands.
#[derive(Clone, Copy)]
pub(in crate::resp) struct Activity {
    pub(in crate::resp) at: Monotonic,
    pub(in crate::resp) command: CommandId,
    pub(in crate::resp) database: u8,
    /// Number of commands since MULTI. `None` outside a transaction.
    pub(in crate::resp) queued: Option<usize>,
    pub(in crate::resp) is_tracking: bool,
}

impl Profile {
    pub(in crate::resp) fn new(connected: Monotonic) -> Self {
        Self {
            connected,
            labels: Mutex::default(),
            is_monitor: AtomicBool::new(false),
            received_bytes: Total::default(),
            sent_bytes: Total::default(),
            commands: Total::default(),
            active_millis: AtomicU64::new(millis(connected)),
            command: AtomicU16::new(CommandId::NONE.0),
            database: AtomicU8::new(0),
            queued: AtomicUsize::new(usize::MAX),
            is_tracking: AtomicBool::new(false),
        }
    }

    pub(in crate::resp) fn labels(&self) -> MutexGuard<'_, Labels> {
        lock(&self.labels)
    }

    /// Removes the name and the user, for RESET. The library stays the same.
    pub(in crate::resp) fn reset(&self) {
        let mut labels = self.labels();
        (labels.name, labels.user) = (String::new(), None);
    }

    pub(in crate::resp) fn is_monitor(&self) -> bool {
        self.is_monitor.load(Relaxed)
    }

    pub(in crate::resp) fn set_activity(&self, activity: Activity) {
        self.active_millis.store(millis(activity.at), Relaxed);
        self.command.store(activity.command.0, Relaxed);
        self.database.store(activity.database, Relaxed);
        self.queued
            .store(activity.queued.unwrap_or(usize::MAX), Relaxed);
        self.is_tracking.store(activity.is_tracking, Relaxed);
    }

    pub(in crate::resp) fn activity(&self) -> Activity {
        Activity {
            at: Duration::from_millis(self.active_millis.load(Relaxed)),
            command: CommandId(self.command.load(Relaxed)),
            database: self.database.load(Relaxed),
            queued: Some(self.queued.load(Relaxed)).filter(|it| *it != usize::MAX),
            is_tracking: self.is_tracking.load(Relaxed),
        }
    }
}

impl Labels {
    /// The name of the user. As in Redis, it is `default` for a client that has not authenticated.
    pub(in crate::resp) fn user(&self) -> &str {
        self.user.as_deref().unwrap_or("default")
    }
}

fn millis(time: Monotonic) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
