//! Pushes that wait for a connection: data that a client receives without having sent a command for it, such as
//! published messages and invalidations. Any thread can add a push.

use std::{
    collections::VecDeque,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    task::Waker,
    time::Duration,
};

use bytes::Bytes;

use crate::{
    clock::{Clock, Monotonic},
    sync::{Mutex, lock},
    telemetry::Metrics,
};

/// Size in bytes of the waiting pushes at which a client is disconnected at once.
pub(in crate::resp) const HARD_LIMIT_BYTES: usize = 32 << 20;
/// A client is also disconnected if its waiting pushes exceed this size in bytes for [`SOFT_LIMIT_TIME`].
pub(in crate::resp) const SOFT_LIMIT_BYTES: usize = 8 << 20;
pub(in crate::resp) const SOFT_LIMIT_TIME: Duration = Duration::from_secs(60);
/// Memory that a waiting push needs in addition to its bytes.
const PUSH_OVERHEAD_BYTES: usize = 64;
/// The metric `push_backlog_bytes` counts each mailbox in steps of this size, so that short queues do not update it.
const METRIC_STEP_BYTES: usize = 64 * 1024;

/// The client has not read its pushes in time. They are discarded, and the connection must close.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{bytes} bytes wait for it: the limit is 32 MiB, or 8 MiB for a minute")]
pub(in crate::resp) struct Overflow {
    bytes: usize,
}

pub(in crate::resp) struct Mailbox {
    queue: Mutex<Queue>,
    /// Whether `queue` has pushes. A connection checks this without the lock.
    has_pushes: AtomicBool,
    /// Wakes the task of the connection.
    waker: OnceLock<Waker>,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
}

#[derive(Default)]
struct Queue {
    /// Encoded pushes, the oldest first. The subscribers of a message share its bytes.
    pushes: VecDeque<Bytes>,
    bytes: usize,
    above_soft_limit_since: Option<Monotonic>,
    /// Whether pushes are discarded, because the client has missed one.
    is_closed: bool,
}

impl Mailbox {
    pub(in crate::resp) fn new(clock: Arc<dyn Clock>, metrics: Arc<Metrics>) -> Self {
        Self {
            queue: Mutex::new(Queue::default()),
            has_pushes: AtomicBool::new(false),
            waker: OnceLock::new(),
            clock,
            metrics,
        }
    }

    /// Sets the task to wake when a push arrives in the empty mailbox. Only the first call has an effect.
    pub(in crate::resp) fn wake_on_push(&self, waker: &Waker) {
        self.waker.get_or_init(|| waker.clone());
    }

    /// Adds an encoded push. After an overflow, which is returned only once, pushes are discarded.
    pub(in crate::resp) fn push(&self, push: Bytes) -> Result<(), Overflow> {
        let mut queue = lock(&self.queue);
        if queue.is_closed {
            return Ok(());
        }
        let bytes = queue.bytes + push.len() + PUSH_OVERHEAD_BYTES;
        if bytes > SOFT_LIMIT_BYTES {
            let now = self.clock.monotonic();
            let since = *queue.above_soft_limit_since.get_or_insert(now);
            if bytes > HARD_LIMIT_BYTES || now.saturating_sub(since) >= SOFT_LIMIT_TIME {
                (queue.pushes, queue.is_closed) = (VecDeque::new(), true);
                self.resize(&mut queue, 0);
                return Err(Overflow { bytes });
            }
        }
        let was_empty = queue.pushes.is_empty();
        queue.pushes.push_back(push);
        self.resize(&mut queue, bytes);
        drop(queue);
        if was_empty && let Some(waker) = self.waker.get() {
            waker.wake_by_ref();
        }
        Ok(())
    }

    /// Discards all further pushes. Returns `false` if the mailbox is already closed.
    pub(in crate::resp) fn close(&self) -> bool {
        !std::mem::replace(&mut lock(&self.queue).is_closed, true)
    }

    pub(in crate::resp) fn is_closed(&self) -> bool {
        lock(&self.queue).is_closed
    }

    pub(in crate::resp) fn has_pushes(&self) -> bool {
        self.has_pushes.load(Ordering::Relaxed)
    }

    /// Size of the waiting pushes, in bytes.
    pub(in crate::resp) fn bytes(&self) -> usize {
        lock(&self.queue).bytes
    }

    /// Removes the oldest pushes, until their size reaches `bytes_max` or the mailbox is empty.
    pub(in crate::resp) fn take(&self, bytes_max: usize) -> Vec<Bytes> {
        let mut queue = lock(&self.queue);
        let (mut count, mut taken_bytes) = (0, 0);
        while taken_bytes < bytes_max
            && let Some(push) = queue.pushes.get(count)
        {
            count += 1;
            taken_bytes += push.len() + PUSH_OVERHEAD_BYTES;
        }
        let taken = queue.pushes.drain(..count).collect();
        if queue.pushes.is_empty() {
            queue
                .pushes
                .shrink_to(METRIC_STEP_BYTES / PUSH_OVERHEAD_BYTES);
        }
        let left = queue.bytes - taken_bytes;
        self.resize(&mut queue, left);
        taken
    }

    /// Records the new size of the queue.
    fn resize(&self, queue: &mut Queue, bytes: usize) {
        let counted = |bytes: usize| (bytes - bytes % METRIC_STEP_BYTES) as i64;
        let growth = counted(bytes) - counted(queue.bytes);
        if growth != 0 {
            self.metrics.push_backlog_bytes.inc_by(growth);
        }
        if bytes <= SOFT_LIMIT_BYTES {
            queue.above_soft_limit_since = None;
        }
        queue.bytes = bytes;
        self.has_pushes.store(bytes > 0, Ordering::Relaxed);
    }
}

impl Drop for Mailbox {
    fn drop(&mut self) {
        self.resize(&mut lock(&self.queue), 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::LeapClock;

    const MIB: usize = 1 << 20;

    fn mailbox() -> (Mailbox, Arc<LeapClock>, Arc<Metrics>) {
        let (clock, metrics) = (Arc::new(LeapClock::default()), Arc::new(Metrics::new()));
        let mailbox = Mailbox::new(Arc::clone(&clock) as _, Arc::clone(&metrics));
        (mailbox, clock, metrics)
    }

    #[test]
    fn pushes_are_taken_in_order_and_in_parts() {
        let (mailbox, ..) = mailbox();
        for push in ["a", "b", "c"] {
            mailbox.push(push.into()).unwrap();
        }
        assert_eq!(mailbox.take(1), ["a"]);
        assert!(mailbox.has_pushes());
        assert_eq!(mailbox.take(MIB), ["b", "c"]);
        assert!(!mailbox.has_pushes());
    }

    #[test]
    fn the_hard_limit_discards_all_pushes() {
        let (mailbox, _, metrics) = mailbox();
        let push = Bytes::from(vec![0; MIB]);
        let accepted = (0..40).take_while(|_| mailbox.push(push.clone()).is_ok());
        assert_eq!(accepted.count(), 31);
        assert_eq!(mailbox.push(push), Ok(()), "an overflow is returned once");
        assert!(mailbox.take(MIB).is_empty());
        assert_eq!(metrics.push_backlog_bytes.get(), 0);
    }

    #[test]
    fn the_soft_limit_applies_after_a_minute_without_interruption() {
        let (mailbox, clock, metrics) = mailbox();
        let push = || mailbox.push(vec![0; 5 * MIB].into());
        push().and(push()).unwrap();
        assert_eq!(metrics.push_backlog_bytes.get(), 10 << 20);
        drop(clock.sleep(SOFT_LIMIT_TIME));
        mailbox.take(1);
        push().and(push()).unwrap();
        drop(clock.sleep(SOFT_LIMIT_TIME));
        assert!(push().is_err());
    }
}
