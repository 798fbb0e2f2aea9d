//! Room for the transfers of Redis connections, which send their replies in order.
//!
//! A reply cannot release its room before the earlier replies of its connection are sent. Only the next reply of a
//! connection may therefore wait, and only for room that its own connection cannot hold.

use bytes::Bytes;
use prometheus_client::metrics::gauge::Gauge;

use super::{PART_BYTES, Reservation, Transit};
use crate::overload::Overloaded;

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

struct CountedBytes {
    bytes: Bytes,
    _room: ReplyRoom,
}

impl AsRef<[u8]> for CountedBytes {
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
