//! The signals that stop a command.

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::exit::Failure;

/// Once this exists, SIGINT and SIGTERM no longer end the process.
pub(super) struct Signals([Signal; 2]);

impl Signals {
    pub(super) fn listen() -> Result<Self, Failure> {
        let listen =
            |kind| signal(kind).map_err(|error| Failure::system("cannot handle signals", &error));
        Ok(Self([
            listen(SignalKind::interrupt())?,
            listen(SignalKind::terminate())?,
        ]))
    }

    /// Waits for a signal, and returns what has happened to the command.
    pub(super) async fn next(&mut self) -> &'static str {
        let [interrupt, terminate] = &mut self.0;
        tokio::select! {
            biased;
            _ = interrupt.recv() => "interrupted",
            _ = terminate.recv() => "terminated",
        }
    }
}
