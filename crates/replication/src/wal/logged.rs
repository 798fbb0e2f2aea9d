//! "Log before reply": a node sends nothing that depends on a change before the change is written.
//!
//! Code outside the WAL can write it only by passing a finished message to [`Wal::write`] or [`Wal::commit`], which
//! return the message as [`Logged`]. Links, calls between peers and Redis connections send only `Logged` messages. A
//! path that skips the WAL must therefore call [`Logged::independent`], or it does not compile.

use std::{
    collections::VecDeque,
    pin::Pin,
    task::{Context, Poll, ready},
};

use super::{LogFailed, Wal};
use crate::clock::BoxFuture;

/// A message that may leave the node, because all changes on which it depends are written.
#[must_use = "send this message"]
pub struct Logged<T>(T);

impl<T> Logged<T> {
    /// A message that depends on no unwritten change of the store or the slots, such as a status report. It does not
    /// wait for a hung disk.
    #[inline]
    pub const fn independent(message: T) -> Self {
        Self(message)
    }

    /// Encodes the message, or adds to it. `change` must not read records or slot states.
    #[inline]
    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> Logged<U> {
        Logged(change(self.0))
    }

    /// Returns the message, for the code that sends it.
    #[inline]
    pub fn into_inner(self) -> T {
        self.0
    }
}

impl<T> Logged<VecDeque<T>> {
    /// Removes the first message of the queue.
    #[inline]
    pub fn pop_front(&mut self) -> Option<Logged<T>> {
        self.0.pop_front().map(Logged)
    }
}

impl Wal {
    /// Writes all items so far. Blocks the thread during the system call. If the message acknowledges changes, check
    /// [`has_failed_since`](Self::has_failed_since) before you send it.
    #[inline]
    pub fn write<T>(&self, message: T) -> Logged<T> {
        if let Some(shared) = &self.0 {
            shared.writer.write();
        }
        Logged(message)
    }

    /// Like [`write`](Self::write), for a message that acknowledges changes. If the disk [is behind](Self::is_behind),
    /// the future also waits for a sync or a failure.
    #[inline]
    pub fn commit<T>(&self, message: T) -> Commit<T> {
        Commit {
            message: Some(self.write(message)),
            disk: self.is_behind().then(|| self.try_sync()),
        }
    }

    /// Like [`commit`](Self::commit), without a system call and without waiting.
    ///
    /// # Errors
    /// The message needs a write or a sync.
    #[inline]
    pub fn try_commit<T>(&self, message: T) -> Result<Logged<T>, T> {
        match self.has_unwritten() || self.is_behind() {
            true => Err(message),
            false => Ok(Logged(message)),
        }
    }
}

/// The future of [`Wal::commit`].
#[must_use = "the message may still wait for a sync"]
pub struct Commit<T> {
    message: Option<Logged<T>>,
    disk: Option<BoxFuture<Result<(), LogFailed>>>,
}

impl<T: Unpin> Future for Commit<T> {
    type Output = Logged<T>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Logged<T>> {
        if let Some(disk) = &mut self.disk {
            let _shown_by_the_epoch = ready!(disk.as_mut().poll(context));
        }
        Poll::Ready(
            self.message
                .take()
                .expect("a future is not polled after its end"),
        )
    }
}
