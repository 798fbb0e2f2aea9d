//! The production driver: one UDP socket and one thread that runs the event loop of [`crate::pump`].
//!
//! The event loop gets its time from this file, so that the simulator can run it with virtual time instead. This file
//! is therefore exempt from the lint against system clocks and tokio's timers. The separate thread with its own runtime
//! keeps membership responsive while the rest of the node is overloaded.
#![allow(
    clippy::disallowed_methods,
    reason = "this file provides clocks and timers to the event loop"
)]

use std::{
    io,
    net::{SocketAddr, UdpSocket as StdUdpSocket},
    sync::{Arc, PoisonError},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use tokio::{
    net::UdpSocket,
    runtime::{Builder, Runtime},
    sync::mpsc,
};

pub use crate::pump::Setup;
use crate::{
    agent::{AgentError, Now},
    handle::Handle,
    protection::Protection,
    pump::{Datagrams, Pump, Time},
    resolver::Resolver,
};

/// Default of [`Setup::leave_linger`].
pub const LEAVE_LINGER: Duration = Duration::from_secs(2);

/// Why a driver did not start.
#[derive(Debug, thiserror::Error)]
pub enum DriverError {
    /// The socket, runtime or thread could not be set up.
    #[error("cannot start the membership thread")]
    Start {
        /// The error of the operating system.
        #[from]
        source: io::Error,
    },
    /// The configuration is invalid, or this node would announce an invalid identity or record to other members.
    #[error(transparent)]
    Agent(#[from] AgentError),
}

/// Starts the thread. The returned receiver yields the TCP addresses of nodes with which the caller should do a
/// push-pull. While the receiver's queue is full, further addresses are dropped.
///
/// If the system clock is behind the identity's bump (start time of the process), the bump is used as the current time.
/// Otherwise this node could reject peers because their start times seem to be in the future.
///
/// # Errors
/// If the setup is invalid, or the thread cannot be started.
pub fn start(
    socket: StdUdpSocket,
    setup: Setup,
    resolver: Arc<dyn Resolver>,
    protection: Protection,
) -> Result<(Handle, mpsc::Receiver<SocketAddr>), DriverError> {
    socket.set_nonblocking(true)?;
    let runtime = Builder::new_current_thread()
        .enable_io()
        .enable_time()
        .build()?;
    let socket = {
        let _context = runtime.enter();
        UdpSocket::from_std(socket)?
    };
    let clock = MachineTime {
        start: Instant::now(),
        start_millis: system_millis().max(setup.identity.bump),
    };
    let (pump, handle, targets) = Pump::new(setup, socket, clock, resolver, protection)?;
    let thread = std::thread::Builder::new()
        .name("membership".to_owned())
        .spawn(move || drive(runtime, pump))?;
    *handle.thread.lock().unwrap_or_else(PoisonError::into_inner) = Some(thread);
    Ok((handle, targets))
}

fn drive(runtime: Runtime, pump: Pump<UdpSocket, MachineTime>) {
    runtime.block_on(async {
        // tokio knows that a socket is writable only after polling it once. Without this wait, every send would fail.
        if pump.datagrams.writable().await.is_err() {
            pump.counters.send_errors.add(1);
        }
        pump.run().await;
    });
    // A DNS lookup in progress must not delay the shutdown.
    runtime.shutdown_background();
}

impl Datagrams for UdpSocket {
    fn try_send(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        self.try_send_to(bytes, to).map(|_length| ())
    }

    fn try_receive(&self, buffer: &mut [u8]) -> io::Result<usize> {
        self.try_recv_from(buffer).map(|(length, _from)| length)
    }

    async fn readable(&self) -> io::Result<()> {
        Self::readable(self).await
    }
}

/// Unix time in milliseconds, by the system clock.
fn system_millis() -> u64 {
    let wall = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    millis(wall)
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The clocks of the machine. If the system clock is set back, the reported wall time continues to rise. Otherwise the
/// start times of peers would seem to be in the future, and this node would reject those peers.
#[derive(Clone, Copy, Debug)]
struct MachineTime {
    start: Instant,
    /// Unix time at `start`, in milliseconds.
    start_millis: u64,
}

impl Time for MachineTime {
    fn now(&self) -> Now {
        let monotonic = self.start.elapsed();
        let at_least = self.start_millis.saturating_add(millis(monotonic));
        Now {
            monotonic,
            wall_millis: system_millis().max(at_least),
        }
    }

    async fn sleep_until(&self, deadline: Duration) {
        tokio::time::sleep_until(tokio::time::Instant::from_std(self.start + deadline)).await;
    }
}
