//! Room for the transfers of Redis connections, which send their replies in order.
//!
//! A reply cannot release its room before the earlier replies of its connection are sent. Only the next reply of a
//! connection may therefore wait, and only for room that its own connection cannot hold.

use bytes::Bytes;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::OwnedSemaphorePermit;

use super::{MESSAGE_WAIT, PART_BYTES, Reservation, Transit, Waiter, parts};
use crate::overload::{Overloaded, scratch};

/// One reply takes at most this much room, so that a slow reader leaves room for other clients. The rest is an overdraft.
const REPLY_BYTES_MAX: usize = 2 << 20;
/// If the overdrafts of replies exceed this multiple of the budget, stalled connections must release their replies.
const OVERDRAFT_FACTOR: usize = 2;

/// Memory that is counted until this is dropped, but has taken no room.
pub struct Overdraft {
    gauge: Gauge,
    bytes: i64,
}

impl Overdraft {
    fn new(gauge: &Gauge, bytes: usize) -> Self {
        let (gauge, bytes) = (gauge.clone(), bytes as i64);
        gauge.inc_by(bytes);
        Self { gauge, bytes }
    }
}

impl Drop for Overdraft {
    fn drop(&mut self) {
        self.gauge.dec_by(self.bytes);
    }
}

/// The memory of a reply.
#[must_use = "the room is released at once"]
pub struct ReplyRoom {
    _reservation: Reservation,
    _overdraft: Option<Overdraft>,
}

/// The turn of a large reply that must be complete before it is sent. Its memory causes no evictions.
#[must_use = "the turn ends at once"]
pub struct WholeReply {
    _permits: OwnedSemaphorePermit,
    memory: scratch::Reservation,
}

impl WholeReply {
    /// Notes how many bytes the reply has so far.
    pub fn grow_to(&mut self, bytes: usize) {
        self.memory.raise_to(bytes);
    }

    /// The turn ends when the last clone of the result is dropped.
    #[must_use]
    pub fn attach_to(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(CountedBytes { bytes, _room: self })
    }
}

struct CountedBytes<R> {
    bytes: Bytes,
    _room: R,
}

impl<R> AsRef<[u8]> for CountedBytes<R> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl ReplyRoom {
    /// The room is released when the last clone of the result is dropped.
    #[must_use]
    pub fn attach_to(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(CountedBytes { bytes, _room: self })
    }
}

impl Transit {
    /// Room for a reply that may have to wait for earlier ones. Such replies leave half of the budget free.
    pub fn try_reserve_ahead(&self, bytes: usize) -> Option<ReplyRoom> {
        let free = self.room.parts.available_permits() * PART_BYTES;
        let fits = bytes <= REPLY_BYTES_MAX && free >= bytes + self.bytes_max() / 2;
        Some(ReplyRoom {
            _reservation: fits.then(|| self.try_reserve(bytes))??,
            _overdraft: None,
        })
    }

    /// Waits for room for the next reply of a connection. Call this on the budget of the node.
    ///
    /// # Errors
    /// As for [`Self::reserve`].
    pub async fn reserve_next(&self, bytes: usize) -> Result<ReplyRoom, Overloaded> {
        let overdraft = self.count_reply(bytes.saturating_sub(REPLY_BYTES_MAX));
        Ok(ReplyRoom {
            _reservation: self.reserve(bytes.min(REPLY_BYTES_MAX)).await?,
            ..overdraft
        })
    }

    /// Waits until the next reply of a connection may be built in full. `bytes` is its expected size. A reply that exceeds the
    /// budget takes all of it.
    ///
    /// # Errors
    /// [`Overloaded::Transit`] after [`MESSAGE_WAIT`].
    pub async fn admit_whole_reply(&self, bytes: usize) -> Result<WholeReply, Overloaded> {
        let wanted = parts(bytes, self.bytes_max());
        let permits = match self.whole_replies.clone().try_acquire_many_owned(wanted) {
            Ok(permits) => permits,
            Err(_) => {
                self.waits.inc();
                let _waiting = Waiter::new(&self.waiting);
                self.acquire(&self.whole_replies, wanted, MESSAGE_WAIT)
                    .await?
            }
        };
        Ok(WholeReply {
            _permits: permits,
            memory: scratch::Reservation::default(),
        })
    }

    /// Counts a reply that must not be dropped, such as that of a write.
    pub fn count_reply(&self, bytes: usize) -> ReplyRoom {
        ReplyRoom {
            _reservation: Reservation::EMPTY,
            _overdraft: Some(Overdraft::new(&self.overdrafts[1], bytes)),
        }
    }

    /// Counts the part of a request that exceeds its reservation.
    #[must_use]
    pub fn count_request(&self, bytes: usize) -> Overdraft {
        Overdraft::new(&self.overdrafts[0], bytes)
    }

    pub(super) fn is_overdrawn(&self) -> bool {
        self.overdrafts[1].get() > (OVERDRAFT_FACTOR * self.bytes_max()) as i64
    }
}
