//! Admission of large writes by the backlog of the links.
//!
//! A link sends its operations in order, so small ones would wait behind all queued bytes. Large writes therefore wait here,
//! before anything is sent, and small requests pass them. The bytes of admitted writes are limited by a *window*, which grows
//! while writes wait and shrinks while a link is congested.

use tokio::sync::{Mutex as FairMutex, Notify};

use crate::sync::{Mutex, lock};

/// A write or a batch with more bytes than this needs admission.
pub const LARGE_WRITE_BYTES: usize = 4 << 10;

const WINDOW_BYTES_MIN: usize = 128 << 10;
const WINDOW_BYTES_INITIAL: usize = 1 << 20;
const WINDOW_BYTES_MAX: usize = 16 << 20;
/// A larger write counts as this many bytes. Owners fetch its value over another connection.
const WRITE_BYTES_MAX: usize = 2 << 20;
/// Each adjustment changes the window by this fraction.
const STEP_DIVISOR: usize = 4;

/// The limits on concurrent requests and on data in transit bound the writes that wait.
#[derive(Default)]
pub struct LinkAdmission {
    state: Mutex<State>,
    /// The first write that waits holds this mutex.
    first: FairMutex<()>,
    changed: Notify,
}

struct State {
    admitted_bytes: usize,
    window_bytes: usize,
    waiting: usize,
    is_congested: bool,
}

impl Default for State {
    fn default() -> Self {
        Self {
            admitted_bytes: 0,
            window_bytes: WINDOW_BYTES_INITIAL,
            waiting: 0,
            is_congested: false,
        }
    }
}

/// The bytes of an admitted write. Dropping it releases them.
pub struct LinkPermit<'a> {
    admission: &'a LinkAdmission,
    bytes: usize,
}

/// Counts a waiting write until it is dropped.
struct Waiter<'a>(&'a LinkAdmission);

impl LinkAdmission {
    /// Admits a write if it fits and no other write waits.
    pub fn try_admit(&self, bytes: usize) -> Option<LinkPermit<'_>> {
        self.take(bytes, false)
    }

    /// Admits writes in the order of their arrival. Cancel-safe.
    pub async fn admit(&self, bytes: usize) -> LinkPermit<'_> {
        lock(&self.state).waiting += 1;
        let _waiter = Waiter(self);
        let _first = self.first.lock().await;
        loop {
            if let Some(permit) = self.take(bytes, true) {
                return permit;
            }
            self.changed.notified().await;
        }
    }

    fn take(&self, bytes: usize, is_first: bool) -> Option<LinkPermit<'_>> {
        let (mut state, bytes) = (lock(&self.state), bytes.min(WRITE_BYTES_MAX));
        let fits = state.admitted_bytes == 0 || state.admitted_bytes + bytes <= state.window_bytes;
        (fits && !state.is_congested && (is_first || state.waiting == 0)).then(|| {
            state.admitted_bytes += bytes;
            LinkPermit {
                admission: self,
                bytes,
            }
        })
    }

    /// Adjusts the window after a check of the links. Returns whether writes wait.
    pub(in crate::transport) fn adjust(&self, is_congested: bool) -> bool {
        let mut state = lock(&self.state);
        let (window, has_waiters) = (state.window_bytes, state.waiting > 0);
        state.is_congested = is_congested;
        if is_congested {
            state.window_bytes = (window - window / STEP_DIVISOR).max(WINDOW_BYTES_MIN);
        } else if has_waiters {
            state.window_bytes = (window + window / STEP_DIVISOR).min(WINDOW_BYTES_MAX);
            self.changed.notify_one();
        }
        has_waiters
    }
}

impl Drop for LinkPermit<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.admission.state);
        state.admitted_bytes -= self.bytes;
        if state.waiting > 0 {
            self.admission.changed.notify_one();
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        lock(&self.0.state).waiting -= 1;
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn writes_wait_in_order_for_the_window_and_for_the_links() {
        let admission = LinkAdmission::default();
        let first = admission.try_admit(WINDOW_BYTES_INITIAL - 1);
        let mut second = pin!(admission.admit(LARGE_WRITE_BYTES));
        assert!(second.as_mut().now_or_never().is_none());
        assert!(admission.try_admit(1).is_none());
        assert!(admission.adjust(true));
        drop(first);
        assert!(second.as_mut().now_or_never().is_none());
        admission.adjust(false);
        assert!(second.now_or_never().is_some());
    }

    #[test]
    fn a_write_that_does_not_end_holds_up_no_other() {
        let admission = LinkAdmission::default();
        let _first = admission.try_admit(WINDOW_BYTES_INITIAL);
        let mut second = pin!(admission.admit(LARGE_WRITE_BYTES));
        assert!(second.as_mut().now_or_never().is_none());
        admission.adjust(false);
        assert!(second.now_or_never().is_some());
    }
}
