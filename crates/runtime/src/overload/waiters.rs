//! The order in which shed requests retry, if the node retries for their client.
//!
//! A *waiter* is woken when requests have freed enough places below the limit on requests in flight. The places are not
//! reserved, so a waiter that is not polled holds up no other. A waiter can miss its wake-up, and therefore needs a timer.

use std::collections::BTreeMap;

use tokio::sync::oneshot;

use crate::{
    clock::Monotonic,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
        lock,
    },
};

/// When a request arrived, and a serial number.
type Position = (Monotonic, u64);

/// The waiters of a node. Their number is bounded by the commands that its connections may execute concurrently.
#[derive(Default, Debug)]
pub(super) struct Waiters {
    /// Lets `release` skip the lock if no request waits. A stale value only delays a waiter until the next release.
    has_any: AtomicBool,
    queue: Mutex<Queue>,
}

#[derive(Default, Debug)]
struct Queue {
    /// The places that each waiter needs.
    waiters: BTreeMap<Position, (usize, oneshot::Sender<()>)>,
    serial: u64,
    /// Free places for which no waiter has been woken yet.
    free: usize,
}

/// Removes a waiter that gives up.
struct Registration<'a>(&'a Waiters, Position);

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        lock(&self.0.queue).waiters.remove(&self.1);
    }
}

impl Waiters {
    /// Waits until `places` are free, and all waiters that have arrived earlier are woken. `free` places are free now.
    pub(super) async fn wait(&self, arrived: Monotonic, places: usize, free: usize) {
        let (wake, woken) = oneshot::channel();
        let _registration = {
            let mut queue = lock(&self.queue);
            if queue.waiters.is_empty() {
                queue.free = free;
            }
            queue.serial += 1;
            let position = (arrived, queue.serial);
            queue.waiters.insert(position, (places, wake));
            self.has_any.store(true, Ordering::Relaxed);
            Registration(self, position)
        };
        let _never_dropped = woken.await;
    }

    #[inline]
    pub(super) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Relaxed)
    }

    #[inline]
    pub(super) fn release(&self, places: usize) {
        if self.has_any() {
            self.wake(places);
        }
    }

    #[cold]
    fn wake(&self, places: usize) {
        let Queue { waiters, free, .. } = &mut *lock(&self.queue);
        *free += places;
        while let Some(first) = waiters.first_entry().filter(|it| it.get().0 <= *free) {
            let (needed, wake) = first.remove();
            *free -= needed;
            let _has_given_up = wake.send(());
        }
        self.has_any.store(!waiters.is_empty(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::{pin::Pin, time::Duration};

    use futures_util::FutureExt as _;

    use super::*;

    type Waiter<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

    fn is_woken(waiter: &mut Waiter<'_>) -> bool {
        waiter.now_or_never().is_some()
    }

    fn waiter(waiters: &Waiters, arrived_millis: u64, places: usize, free: usize) -> Waiter<'_> {
        let arrived = Duration::from_millis(arrived_millis);
        let mut waiter: Waiter<'_> = Box::pin(waiters.wait(arrived, places, free));
        assert!(!is_woken(&mut waiter));
        waiter
    }

    #[test]
    fn waiters_are_woken_in_the_order_of_arrival_when_their_places_are_free() {
        let waiters = Waiters::default();
        let mut late = waiter(&waiters, 2, 6, 5);
        let mut early = waiter(&waiters, 1, 20, 5);
        waiters.release(14);
        assert!(!is_woken(&mut early) && !is_woken(&mut late));
        waiters.release(6);
        assert!(is_woken(&mut early) && !is_woken(&mut late));
        waiters.release(1);
        assert!(is_woken(&mut late));
    }

    #[test]
    fn a_waiter_that_gives_up_or_is_not_polled_holds_up_no_other() {
        let waiters = Waiters::default();
        let [cancelled, _stalled, mut last] = [1, 2, 3].map(|at| waiter(&waiters, at, 1, 0));
        drop(cancelled);
        waiters.release(2);
        assert!(is_woken(&mut last));
    }
}
