//! A timer with a precision of tens of microseconds. The runtime's timers have a resolution of 1 ms, which is longer
//! than the latency of a fast node.

use std::{
    io,
    task::{Context, Poll},
    time::Instant,
};

#[cfg(target_os = "linux")]
mod system {
    use std::{os::fd::OwnedFd, task::ready};

    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    };
    use tokio::io::unix::AsyncFd;

    use super::{Context, Instant, Poll, io};

    /// A `timerfd`.
    #[derive(Debug)]
    pub(crate) struct Timer {
        clock: AsyncFd<OwnedFd>,
        armed: Option<Instant>,
    }

    impl Timer {
        #[expect(
            deprecated,
            reason = "the replacement is unsafe, and only this timer owns the descriptor"
        )]
        pub(crate) fn new() -> io::Result<Self> {
            let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
            let clock = timerfd_create(TimerfdClockId::Monotonic, flags)?;
            Ok(Self {
                clock: AsyncFd::new(clock)?,
                armed: None,
            })
        }

        pub(crate) fn poll(
            &mut self,
            at: Instant,
            now: Instant,
            cx: &mut Context<'_>,
        ) -> Poll<io::Result<()>> {
            if at <= now {
                return Poll::Ready(Ok(()));
            }
            if self.armed != Some(at) {
                let alarm = Itimerspec {
                    it_interval: Timespec::default(),
                    it_value: Timespec::try_from(at - now).map_err(io::Error::other)?,
                };
                timerfd_settime(&self.clock, TimerfdTimerFlags::empty(), &alarm)?;
                self.armed = Some(at);
            }
            loop {
                let mut guard = ready!(self.clock.poll_read_ready(cx))?;
                let mut count = [0_u8; 8];
                // `try_io` itself fails if the read would block, which means that the timer has not expired yet.
                if let Ok(read) = guard.try_io(|clock| Ok(rustix::io::read(clock, &mut count)?)) {
                    read?;
                    self.armed = None;
                    return Poll::Ready(Ok(()));
                }
            }
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use std::{future::Future as _, pin::Pin, time::Duration};

    use super::{Context, Instant, Poll, io};

    /// The runtime's timer, with a resolution of 1 ms.
    #[derive(Debug)]
    pub(crate) struct Timer {
        sleep: Pin<Box<tokio::time::Sleep>>,
    }

    impl Timer {
        pub(crate) fn new() -> io::Result<Self> {
            let sleep = Box::pin(tokio::time::sleep(Duration::ZERO));
            Ok(Self { sleep })
        }

        pub(crate) fn poll(
            &mut self,
            at: Instant,
            now: Instant,
            cx: &mut Context<'_>,
        ) -> Poll<io::Result<()>> {
            if at <= now {
                return Poll::Ready(Ok(()));
            }
            self.sleep.as_mut().reset(at.into());
            self.sleep.as_mut().poll(cx).map(Ok)
        }
    }
}

pub(crate) use system::Timer;
