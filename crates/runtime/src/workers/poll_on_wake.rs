//! Lets a task that is woken often wait cheaply for a rare event.
//!
//! `select!` polls all of its branches whenever the task is woken. For a rare event, such as the shutdown of the node,
//! nearly every poll is useless. Each poll of the shutdown's `CancellationToken` also takes a lock that all threads
//! share. [`PollOnWake`] skips these polls.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

/// Polls a future only after that future's own waker was called.
pub struct PollOnWake<F> {
    future: Pin<Box<F>>,
    flag: Option<Arc<WakeFlag>>,
}

/// Waker that records the call before it wakes the task.
struct WakeFlag {
    is_set: AtomicBool,
    task: Waker,
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_set.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

impl<F: Future> PollOnWake<F> {
    pub fn new(future: F) -> Self {
        Self {
            future: Box::pin(future),
            flag: None,
        }
    }
}

impl<F: Future> Future for PollOnWake<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = &mut *self;
        let flag = this.flag.take();
        let flag = match flag.filter(|flag| flag.task.will_wake(context.waker())) {
            Some(flag) if !flag.is_set.load(Ordering::Acquire) => {
                this.flag = Some(flag);
                return Poll::Pending;
            }
            Some(flag) => flag,
            None => Arc::new(WakeFlag {
                is_set: AtomicBool::new(false),
                task: context.waker().clone(),
            }),
        };
        // Clear the flag before the poll, so that a wake-up during the poll is not lost.
        flag.is_set.store(false, Ordering::Release);
        let waker = Waker::from(Arc::clone(&flag));
        this.flag = Some(flag);
        this.future.as_mut().poll(&mut Context::from_waker(&waker))
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, future::poll_fn};

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn it_is_polled_when_it_was_woken_and_not_when_something_else_was() {
        let polls = Cell::new(0);
        let (sender, mut receiver) = oneshot::channel();
        let mut future = PollOnWake::new(poll_fn(|context| {
            polls.set(polls.get() + 1);
            Pin::new(&mut receiver).poll(context)
        }));
        let mut poll =
            async || poll_fn(|context| Poll::Ready(Pin::new(&mut future).poll(context))).await;
        for _ in 0..3 {
            assert_eq!(poll().await, Poll::Pending);
        }
        assert_eq!(polls.get(), 1);
        sender.send(7).unwrap();
        assert_eq!(poll().await, Poll::Ready(Ok(7)));
        assert_eq!(polls.get(), 2);
    }
}
