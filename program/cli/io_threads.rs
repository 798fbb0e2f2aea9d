//! Threads that serve connections. Each has its own runtime, so that a connection stays on one thread, without work
//! stealing.

use std::thread;

use tokio::runtime::Handle;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{exit::Failure, yield_before_park};

/// The running threads. Dropping this value tells the threads to stop, and does not wait until they have ended.
pub(super) struct IoThreads {
    runtimes: Vec<Handle>,
    _stop: DropGuard,
}

impl IoThreads {
    /// Starts `threads` threads. If `threads` is 1, it starts none: the main thread then serves all connections, so
    /// that no request moves between threads.
    pub(super) fn start(threads: usize) -> Result<Self, Failure> {
        let stop = CancellationToken::new();
        let threads = if threads > 1 { threads } else { 0 };
        let runtimes = (0..threads)
            .map(|thread| start_io_thread(thread, stop.clone()))
            .collect::<Result<_, _>>()?;
        Ok(Self {
            runtimes,
            _stop: stop.drop_guard(),
        })
    }

    /// Runtimes of the threads.
    pub(super) fn runtimes(&self) -> Vec<Handle> {
        self.runtimes.clone()
    }
}

fn start_io_thread(number: usize, stop: CancellationToken) -> Result<Handle, Failure> {
    let failed = |error| Failure::system("cannot start a thread for connections", &error);
    let runtime = yield_before_park::runtime().map_err(failed)?;
    let handle = runtime.handle().clone();
    let run = move || {
        runtime.block_on(stop.cancelled());
        runtime.shutdown_background();
    };
    thread::Builder::new()
        .name(format!("lane-{number}"))
        .spawn(run)
        .map_err(failed)?;
    Ok(handle)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_thread_is_the_main_thread() {
        assert!(IoThreads::start(1).unwrap().runtimes().is_empty());
        let io_threads = IoThreads::start(2).unwrap();
        let here = thread::current().id();
        for runtime in io_threads.runtimes() {
            let (sender, receiver) = std::sync::mpsc::channel();
            runtime.spawn(async move { sender.send(thread::current().id()) });
            assert_ne!(receiver.recv().unwrap(), here);
        }
    }
}
