//! Time limit for the headers of an HTTP/1 request.
//!
//! hyper starts its header timeout at the end of the previous request, so an ordinary timer would also close idle
//! keep-alive connections. This timer fires only if the client has sent some bytes since the timer started.

use std::{
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use hyper::rt::{Sleep, Timer};

use super::socket::Socket;
use crate::clock::{BoxFuture, Clock};

/// Interval between checks for incomplete headers. If headers are incomplete at two checks in a row, the connection
/// ends. Every client therefore has at least this long to send its headers.
pub(super) const HEADER_TIMEOUT: Duration = Duration::from_secs(15);

/// Provides hyper with timers for the headers of one connection.
pub(super) struct HeaderTimer {
    socket: Socket,
    clock: Arc<dyn Clock>,
}

struct HeaderSleep {
    socket: Socket,
    clock: Arc<dyn Clock>,
    /// [`Socket::reads`] when the timer was created.
    reads: u64,
    /// Whether the last check found incomplete headers: the client has sent bytes, but hyper has not cancelled the
    /// timer.
    has_begun: bool,
    // hyper requires that timers are `Sync`.
    end: Mutex<BoxFuture<()>>,
}

impl HeaderTimer {
    pub(super) fn new(socket: &Socket, clock: &Arc<dyn Clock>) -> Self {
        Self {
            socket: socket.clone(),
            clock: Arc::clone(clock),
        }
    }
}

impl Timer for HeaderTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        Box::pin(HeaderSleep {
            reads: self.socket.reads(),
            has_begun: false,
            end: Mutex::new(self.clock.sleep(duration)),
            socket: self.socket.clone(),
            clock: Arc::clone(&self.clock),
        })
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        self.sleep(deadline.saturating_duration_since(self.now()))
    }
}

impl Sleep for HeaderSleep {}

impl Future for HeaderSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        let end = this.end.get_mut().unwrap_or_else(PoisonError::into_inner);
        loop {
            ready!(end.as_mut().poll(context));
            if this.has_begun {
                return Poll::Ready(());
            }
            this.has_begun = this.socket.reads() != this.reads;
            *end = this.clock.sleep(HEADER_TIMEOUT);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::{clock::Monotonic, http::socket::tests::connect};

    /// A clock on which a given number of sleeps end at once. All later sleeps never end.
    struct ElapsedClock(AtomicU64);

    fn clock_with(sleeps: u64) -> Arc<dyn Clock> {
        Arc::new(ElapsedClock(AtomicU64::new(sleeps)))
    }

    impl Clock for ElapsedClock {
        fn monotonic(&self) -> Monotonic {
            Duration::ZERO
        }

        fn wall_millis(&self) -> u64 {
            0
        }

        fn sleep(&self, _duration: Duration) -> BoxFuture<()> {
            let left = self.0.load(Relaxed);
            self.0.store(left.saturating_sub(1), Relaxed);
            Box::pin(async move {
                if left == 0 {
                    std::future::pending::<()>().await;
                }
            })
        }
    }

    #[tokio::test]
    async fn only_a_header_that_is_incomplete_at_two_checks_times_out() {
        let clock = clock_with(2);
        let (mut caller, mut socket) = connect(&clock).await;

        let mut idle = HeaderTimer::new(&socket, &clock).sleep(HEADER_TIMEOUT);
        let has_ended =
            std::future::poll_fn(|context| Poll::Ready(idle.as_mut().poll(context).is_ready()));
        assert!(!has_ended.await, "an idle connection stays open");

        let mut late = HeaderTimer::new(&socket, &clock_with(1)).sleep(HEADER_TIMEOUT);
        let slow = HeaderTimer::new(&socket, &clock_with(2)).sleep(HEADER_TIMEOUT);
        caller.write_all(b"GET /").await.unwrap();
        socket.read_exact(&mut [0; 5]).await.unwrap();
        let has_ended =
            std::future::poll_fn(|context| Poll::Ready(late.as_mut().poll(context).is_ready()));
        assert!(!has_ended.await, "headers may begin just before a check");
        slow.await;
    }
}
