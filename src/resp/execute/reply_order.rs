//! Lets a command wait until its connection has sent the earlier replies.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use tokio::sync::Notify;

/// The place of a command's reply among those of its connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::resp) enum ReplyPlace {
    Next,
    /// It follows the replies of this many commands, of which some are not sent yet.
    After(usize),
    /// It is sent together with other replies, whose room it must not wait for.
    Combined,
}

/// How far a connection has sent its replies. Only the task of the connection uses it.
#[derive(Default)]
pub(in crate::resp) struct SentReplies {
    count: AtomicUsize,
    has_waiters: AtomicBool,
    changed: Notify,
}

impl SentReplies {
    /// Whether the connection must send other replies before the one at this place.
    pub(super) fn is_ahead(&self, place: ReplyPlace) -> bool {
        matches!(place, ReplyPlace::After(count) if count.wrapping_sub(self.count.load(Relaxed)).cast_signed() > 0)
    }

    pub(super) async fn await_earlier(&self, place: ReplyPlace) {
        while self.is_ahead(place) {
            self.has_waiters.store(true, Relaxed);
            self.changed.notified().await;
        }
    }

    /// Notes that the connection is ready for the reply after this many.
    #[inline]
    pub(in crate::resp) fn advance_to(&self, count: usize) {
        if self.count.load(Relaxed) != count {
            self.count.store(count, Relaxed);
            if self.has_waiters.load(Relaxed) {
                self.has_waiters.store(false, Relaxed);
                self.changed.notify_waiters();
            }
        }
    }
}
