//! Notifies systemd when the node is ready, alive or stopping, or needs more time, as described in sd_notify(3). Without
//! systemd it does nothing.

use std::{
    convert::Infallible,
    os::{linux::net::SocketAddrExt as _, unix::net},
    time::Duration,
};

use tokio::{runtime::Handle, sync::watch};

use crate::{
    clock::{Clock, Monotonic},
    config::environment::variable,
};

/// Shortest time between two requests for more time.
const EXTENSION_INTERVAL: Duration = Duration::from_secs(1);
/// The time that the node requests beyond the end of its shutdown, for the export of traces and the exit.
const EXIT_TIME: Duration = Duration::from_secs(10);

/// Connection to the service manager that started the node, if any.
pub(super) struct Supervisor {
    socket: Option<net::UnixDatagram>,
    /// systemd kills the node if it gets no watchdog message for this long.
    watchdog_timeout: Option<Duration>,
}

impl Supervisor {
    /// Reads `NOTIFY_SOCKET` and the watchdog variables.
    pub(super) fn from_environment() -> Self {
        let is_this_process =
            variable("WATCHDOG_PID").is_none_or(|pid| pid == std::process::id().to_string());
        let watchdog_timeout = variable("WATCHDOG_USEC").filter(|_| is_this_process);
        Self {
            socket: variable("NOTIFY_SOCKET").and_then(|name| connect(&name).ok()),
            watchdog_timeout: watchdog_timeout
                .and_then(|micros| micros.parse().ok())
                .map(Duration::from_micros),
        }
    }

    /// Sends a message, and ignores errors.
    pub(super) fn notify(&self, message: &str) {
        if let Some(socket) = &self.socket {
            drop(socket.send(message.as_bytes()));
        }
    }

    /// Sends watchdog messages to systemd. Before each message, waits until each of the `io_threads` has run an empty
    /// task, so a thread that hangs stops the messages. Never completes.
    pub(super) async fn send_watchdog(&self, io_threads: &[Handle], clock: &dyn Clock) {
        let Some(watchdog_timeout) = self.watchdog_timeout else {
            return std::future::pending().await;
        };
        loop {
            for thread in io_threads {
                drop(thread.spawn(std::future::ready(())).await);
            }
            self.notify("WATCHDOG=1");
            clock.sleep(watchdog_timeout / 3).await;
        }
    }

    /// Extends `TimeoutStopSec` whenever the `end` of the shutdown changes. Never completes.
    pub(super) async fn extend_timeout(
        &self,
        mut end: watch::Receiver<Monotonic>,
        clock: &dyn Clock,
    ) -> Infallible {
        while end.changed().await.is_ok() {
            let left = end.borrow_and_update().saturating_sub(clock.monotonic());
            let micros = (left + EXIT_TIME).as_micros();
            self.notify(&format!("EXTEND_TIMEOUT_USEC={micros}"));
            clock.sleep(EXTENSION_INTERVAL).await;
        }
        std::future::pending().await
    }
}

/// Connects to a socket. A name that begins with "@" is in the abstract namespace.
fn connect(name: &str) -> std::io::Result<net::UnixDatagram> {
    let address = match name.strip_prefix('@') {
        Some(name) => net::SocketAddr::from_abstract_name(name)?,
        None => net::SocketAddr::from_pathname(name)?,
    };
    let socket = net::UnixDatagram::unbound()?;
    socket.connect_addr(&address)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::SystemClock;

    #[tokio::test]
    async fn watchdog_messages_are_sent_while_all_threads_respond() {
        let name = format!("shard-cache-supervisor-{}", std::process::id());
        let address = net::SocketAddr::from_abstract_name(&name).unwrap();
        let systemd = net::UnixDatagram::bind_addr(&address).unwrap();
        let supervisor = Supervisor {
            socket: Some(connect(&format!("@{name}")).unwrap()),
            watchdog_timeout: Some(Duration::from_secs(30)),
        };
        systemd.set_nonblocking(true).unwrap();
        supervisor.notify("READY=1");
        let received = async {
            let (mut received, mut message) = (Vec::new(), [0; 32]);
            while received.len() < 2 {
                match systemd.recv(&mut message) {
                    Ok(length) => received.push(message[..length].to_vec()),
                    Err(_) => tokio::task::yield_now().await,
                }
            }
            received
        };
        let clock = SystemClock::new();
        let io_threads = [Handle::current()];
        tokio::select! {
            biased;
            () = supervisor.send_watchdog(&io_threads, &clock) => unreachable!("it never ends"),
            received = received => assert_eq!(received, [b"READY=1".as_slice(), b"WATCHDOG=1"]),
        }
    }

    #[tokio::test]
    async fn without_a_watchdog_timeout_no_watchdog_message_is_sent() {
        let (socket, systemd) = net::UnixDatagram::pair().unwrap();
        let supervisor = Supervisor {
            socket: Some(socket),
            watchdog_timeout: None,
        };
        let clock = SystemClock::new();
        // Without I/O threads, a watchdog sends its first message when it is first polled.
        tokio::select! {
            biased;
            () = supervisor.send_watchdog(&[], &clock) => unreachable!("it never ends"),
            () = std::future::ready(()) => supervisor.notify("STOPPING=1"),
        }
        let mut message = [0; 32];
        let length = systemd.recv(&mut message).unwrap();
        assert_eq!(&message[..length], b"STOPPING=1");
    }
}
