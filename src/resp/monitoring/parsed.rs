//! The monitoring commands, independent of how they are written.

use super::{client_list::Filter, latency::LatencyCommand};

/// A command that inspects the node or its clients.
#[derive(Clone, PartialEq, Debug)]
pub(in crate::resp) enum MonitoringCommand {
    /// CLIENT INFO.
    OwnClient,
    /// CLIENT LIST.
    Clients(Filter),
    /// CLIENT KILL with filters. Returns the number of clients.
    Kill(Filter),
    /// CLIENT KILL with only an address. Fails if no client has it.
    KillAddress(Filter),
    SetLibraryName(String),
    SetLibraryVersion(String),
    Monitor,
    /// At most this number of entries of the slow log.
    SlowCommands(usize),
    SlowCount,
    ResetSlowLog,
    Latency(LatencyCommand),
    MemoryStats,
    MemoryDoctor,
}

impl MonitoringCommand {
    /// Whether a user needs the `admin` permission. Only commands about the client's own connection do not.
    pub(in crate::resp) const fn needs_admin(&self) -> bool {
        !matches!(
            self,
            Self::OwnClient | Self::SetLibraryName(_) | Self::SetLibraryVersion(_)
        )
    }

    pub(in crate::resp) const fn is_monitor(&self) -> bool {
        matches!(self, Self::Monitor)
    }
}
