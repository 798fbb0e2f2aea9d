//! Prints the nodes' logs with virtual time and host.

use std::{cell::Cell, fmt};

use tracing_subscriber::fmt::{format::Writer, time::FormatTime};

use crate::world::{HostId, Nanos};

thread_local! {
    /// The host whose task runs on this thread, and the current virtual time.
    static PRESENT: Cell<(HostId, Nanos)> = const { Cell::new((HostId(u16::MAX), 0)) };
}

/// Sets the host whose task runs now.
pub(crate) fn enter(host: HostId, now: Nanos) {
    PRESENT.set((host, now));
}

struct VirtualTime;

impl FormatTime for VirtualTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let (HostId(host), now) = PRESENT.get();
        write!(writer, "{now:>14} node-{host}")
    }
}

/// Prints the nodes' logs to standard output, from `level` on ("info", "debug").
///
/// # Errors
/// If the level is unknown.
pub fn print(level: &str) -> Result<(), String> {
    let level: tracing_subscriber::filter::LevelFilter = level
        .parse()
        .map_err(|_| format!("unknown log level {level}"))?;
    // If a subscriber has been set before, it stays.
    let _set = tracing_subscriber::fmt()
        .with_timer(VirtualTime)
        .with_max_level(level)
        .with_ansi(false)
        .with_target(false)
        .try_init();
    Ok(())
}
