//! Memory budget for large messages and responses in transit: requests that have not arrived completely, and responses
//! that clients have not received.
//!
//! In this module, a *message* is a request, and a *transfer* is a request or a response.
//!
//! A transfer of more than [`SMALL_BYTES`] reserves its full size in advance, so that every admitted transfer can
//! finish. If there is no room, it waits for a limited time and is then rejected. A rejected request is not executed.
//!
//! The sizes here are those of a small node. [`size_factor`] multiplies the budget and the share of requests.

mod pipelines;

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub use self::pipelines::{Overdraft, ReplyRoom, WholeReply};
use crate::{
    clock::Clock,
    overload::{Overloaded, SHED_PUSHBACK_MAX},
    scale::size_factor,
    telemetry::{Metrics, ShedReason},
};

/// Size of the budget, in bytes.
pub const TRANSIT_BYTES_MAX: usize = 24 * 1024 * 1024;
/// Bytes of the budget that all requests together may use. The rest is always available for responses.
pub const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Bytes of the budget that one connection may use.
pub const CONNECTION_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Largest transfer that needs no reservation, in bytes. The node's limit on requests in flight bounds the total size
/// of these small transfers.
pub const SMALL_BYTES: usize = PART_BYTES;
/// Limit on the bytes that the node has already received of messages that still wait for a reservation. A message that
/// would exceed the limit is rejected at once.
pub const WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Waiting messages may use at most `server.cache.max_memory` divided by this number, even if [`WAITING_BYTES_MAX`] is
/// higher. This protects nodes with little memory, because the memory guard may evict entries to make room for waiting
/// messages.
const WAITING_SHARE: u64 = 8;
/// HTTP/2 window of a stream: the bytes that a client may send before the node reads them. A message that waits for a
/// reservation has received up to this much. A larger window allows more throughput over long distances.
pub const STREAM_WINDOW_BYTES: u32 = 512 * 1024;
/// HTTP/2 window of a connection, which all of its streams share. Waiting messages take less than half of it, so they
/// never block other calls of the connection.
pub const CONNECTION_WINDOW_BYTES: u32 = 2 * (WAITING_BYTES_MAX + CONNECTION_BYTES_MAX) as u32;
/// Longest wait for room in the whole budget.
pub const ROOM_WAIT: Duration = Duration::from_secs(2);
/// Longest wait for room within `MESSAGE_BYTES_MAX` or `CONNECTION_BYTES_MAX`. It is long enough for a client with a
/// slow uplink to finish sending its earlier messages.
pub const MESSAGE_WAIT: Duration = Duration::from_secs(30);

/// Unit of reservations, in bytes.
const PART_BYTES: usize = 4 * 1024;

/// The budget. Clones share it.
#[derive(Clone)]
pub struct Transit {
    room: ByteSemaphore,
    /// The part of the budget that requests may use.
    messages: Arc<Semaphore>,
    /// A second budget of the same size, for large replies that must be complete before they are sent.
    whole_replies: Arc<Semaphore>,
    /// Received bytes of messages that wait for a reservation.
    queue: ByteSemaphore,
    /// The part of the budget that one connection may use. `None` if this is not the budget of a connection.
    connection: Option<ConnectionShare>,
    waiting: Arc<AtomicUsize>,
    size_factor: usize,
    /// The bytes of requests and of responses that are counted, but have taken no room.
    overdrafts: Arc<[Gauge; 2]>,
    clock: Arc<dyn Clock>,
    waits: Counter,
    refusals: Counter,
}

/// The part of the budget that one connection may use, and the number of its requests that wait for room in it.
#[derive(Clone)]
struct ConnectionShare {
    parts: Arc<Semaphore>,
    waiting: Arc<AtomicUsize>,
}

/// A semaphore with one permit per `PART_BYTES` bytes, and a gauge of the reserved bytes.
#[derive(Clone)]
struct ByteSemaphore {
    parts: Arc<Semaphore>,
    reserved_bytes: Gauge,
}

/// A reservation in the budget. Dropping it releases the room.
#[must_use = "the room is released at once"]
pub struct Reservation(Option<Permits>);

struct Permits {
    room: ByteSemaphore,
    parts: OwnedSemaphorePermit,
    shares: Shares,
}

/// Permits that count towards `CONNECTION_BYTES_MAX` and towards `MESSAGE_BYTES_MAX`, in this order.
type Shares = [Option<OwnedSemaphorePermit>; 2];

/// Bytes with the reservation for them.
struct ReservedBytes {
    bytes: Bytes,
    _room: Reservation,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Counts a waiting request until it is dropped.
struct Waiter<'a>(&'a AtomicUsize);

impl Transit {
    /// Creates the budget, without reservations. `memory_bytes` is the memory limit for entries.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>, metrics: &Metrics, memory_bytes: u64) -> Self {
        let share = usize::try_from(memory_bytes / WAITING_SHARE).unwrap_or(usize::MAX);
        let waiting_bytes_max = share.min(WAITING_BYTES_MAX);
        let size_factor = size_factor(memory_bytes);
        Self {
            room: ByteSemaphore::new(size_factor * TRANSIT_BYTES_MAX, &metrics.transit_bytes),
            messages: Arc::new(Semaphore::new(size_factor * MESSAGE_BYTES_MAX / PART_BYTES)),
            whole_replies: Arc::new(Semaphore::new(size_factor * TRANSIT_BYTES_MAX / PART_BYTES)),
            queue: ByteSemaphore::new(waiting_bytes_max, &metrics.transit_waiting_bytes),
            connection: None,
            waiting: Arc::default(),
            size_factor,
            overdrafts: Arc::default(),
            clock,
            waits: metrics.transit_waits.clone(),
            refusals: metrics.requests_shed.get(ShedReason::Transit).clone(),
        }
    }

    /// The same budget, with a limit for one connection. Use it for connections with many concurrent requests.
    #[must_use]
    pub fn for_connection(&self) -> Self {
        let parts = Semaphore::new(CONNECTION_BYTES_MAX / PART_BYTES);
        Self {
            connection: Some(ConnectionShare {
                parts: Arc::new(parts),
                waiting: Arc::default(),
            }),
            ..self.clone()
        }
    }

    /// Reserves room for a response. Returns at once if `bytes` is at most `SMALL_BYTES` or there is room. A response
    /// that exceeds the budget reserves all of it. Cancel-safe.
    ///
    /// # Errors
    /// [`Overloaded::Transit`] after [`ROOM_WAIT`] without room in the budget, or after [`MESSAGE_WAIT`]
    /// without room within `CONNECTION_BYTES_MAX`.
    pub async fn reserve(&self, bytes: usize) -> Result<Reservation, Overloaded> {
        if bytes <= SMALL_BYTES {
            return Ok(Reservation(None));
        }
        let grant = match self.try_acquire(bytes, None) {
            Some(grant) => grant,
            None => self.wait(bytes, None).await?,
        };
        Ok(Reservation(Some(grant)))
    }

    /// Reserves room for a request that has begun to arrive. While it waits, up to `received_max` bytes of it are
    /// received. Cancel-safe.
    ///
    /// # Errors
    /// [`Overloaded::Transit`] after [`MESSAGE_WAIT`] without room within `MESSAGE_BYTES_MAX` or
    /// `CONNECTION_BYTES_MAX`, or after `ROOM_WAIT` without room in the whole budget. The error is immediate if waiting
    /// would exceed the limit on received bytes of waiting messages (`WAITING_BYTES_MAX`, or less on a node with little
    /// memory).
    pub async fn admit(
        &self,
        bytes: usize,
        received_max: usize,
    ) -> Result<Reservation, Overloaded> {
        if let Some(room) = self.try_admit(bytes) {
            return Ok(room);
        }
        let received = parts(bytes, received_max);
        let place = Arc::clone(&self.queue.parts).try_acquire_many_owned(received);
        let place = place.map_err(|_full| self.reject())?;
        let _place = self.queue.grant(place, Shares::default());
        Ok(Reservation(Some(
            self.wait(bytes, Some(&self.messages)).await?,
        )))
    }

    /// Reserves room for a request, like [`Self::admit`]. Returns `None` if there is no room now.
    #[must_use]
    pub fn try_admit(&self, bytes: usize) -> Option<Reservation> {
        if bytes <= SMALL_BYTES {
            return Some(Reservation(None));
        }
        let grant = self.try_acquire(bytes, Some(&self.messages))?;
        Some(Reservation(Some(grant)))
    }

    /// Reserves room for a response, like [`Self::reserve`]. Returns `None` if there is no room now.
    #[must_use]
    pub fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        if bytes <= SMALL_BYTES {
            return Some(Reservation(None));
        }
        let grant = self.try_acquire(bytes, None)?;
        Some(Reservation(Some(grant)))
    }

    /// The node's budget, without the connection's limit. A response uses it to avoid waiting for its own request.
    #[must_use]
    pub fn for_node(&self) -> Self {
        Self {
            connection: None,
            ..self.clone()
        }
    }

    const fn bytes_max(&self) -> usize {
        self.size_factor * TRANSIT_BYTES_MAX
    }

    /// The memory of large requests, including those that wait for room.
    #[must_use]
    pub fn request_bytes(&self) -> u64 {
        let reserved =
            self.size_factor * MESSAGE_BYTES_MAX - self.messages.available_permits() * PART_BYTES;
        (reserved as u64)
            .saturating_add_signed(self.queue.reserved_bytes.get() + self.overdrafts[0].get())
    }

    /// The memory of large requests and responses.
    #[must_use]
    pub fn in_transit_bytes(&self) -> u64 {
        let gauges = [&self.room.reserved_bytes, &self.queue.reserved_bytes]
            .into_iter()
            .chain(&*self.overdrafts);
        gauges
            .map(Gauge::get)
            .sum::<i64>()
            .try_into()
            .unwrap_or_default()
    }

    /// Whether any transfer waits for room that all connections share. If so, stalled transfers should release their
    /// reservations.
    ///
    /// Transfers that wait because their connection has reached `CONNECTION_BYTES_MAX` do not count.
    #[must_use]
    pub fn has_waiters(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0 || self.is_overdrawn()
    }

    /// Whether other requests of this connection wait because it has reached `CONNECTION_BYTES_MAX`.
    #[must_use]
    pub fn connection_has_waiters(&self) -> bool {
        let connection = self.connection.as_ref();
        connection.is_some_and(|it| it.waiting.load(Ordering::Relaxed) > 0)
    }

    /// Counts a rejection and returns its error. A transfer is rejected if there is no room for it, or if it makes no
    /// progress while others wait for room.
    #[must_use]
    pub fn reject(&self) -> Overloaded {
        self.refusals.inc();
        Overloaded::Transit {
            bytes_max: self.bytes_max(),
            pushback: SHED_PUSHBACK_MAX,
        }
    }

    /// Takes the permits for `bytes` if they are available now. For a request, `messages` is the share of the budget
    /// that requests may use. For a response, it is `None`.
    fn try_acquire(&self, bytes: usize, messages: Option<&Arc<Semaphore>>) -> Option<Permits> {
        let connection_share = match &self.connection {
            Some(connection) => {
                let wanted = parts(bytes, CONNECTION_BYTES_MAX);
                let parts = Arc::clone(&connection.parts);
                Some(parts.try_acquire_many_owned(wanted).ok()?)
            }
            None => None,
        };
        let message_share = match messages {
            Some(messages) => {
                let wanted = parts(bytes, MESSAGE_BYTES_MAX);
                Some(Arc::clone(messages).try_acquire_many_owned(wanted).ok()?)
            }
            None => None,
        };
        let wanted = parts(bytes, TRANSIT_BYTES_MAX);
        let parts = Arc::clone(&self.room.parts).try_acquire_many_owned(wanted);
        Some(
            self.room
                .grant(parts.ok()?, [connection_share, message_share]),
        )
    }

    async fn wait(
        &self,
        bytes: usize,
        messages: Option<&Arc<Semaphore>>,
    ) -> Result<Permits, Overloaded> {
        self.waits.inc();
        // Acquires the connection's share first. While a request waits for that share, it then holds no permits that
        // other connections need.
        let connection_share = match &self.connection {
            Some(connection) => {
                let _waiting = Waiter::new(&connection.waiting);
                let wanted = parts(bytes, CONNECTION_BYTES_MAX);
                let acquired = self.acquire(&connection.parts, wanted, MESSAGE_WAIT);
                Some(acquired.await?)
            }
            None => None,
        };
        let _waiting = Waiter::new(&self.waiting);
        let message_share = match messages {
            Some(messages) => {
                let wanted = parts(bytes, MESSAGE_BYTES_MAX);
                Some(self.acquire(messages, wanted, MESSAGE_WAIT).await?)
            }
            None => None,
        };
        let wanted = parts(bytes, TRANSIT_BYTES_MAX);
        let parts = self.acquire(&self.room.parts, wanted, ROOM_WAIT).await?;
        Ok(self.room.grant(parts, [connection_share, message_share]))
    }

    async fn acquire(
        &self,
        from: &Arc<Semaphore>,
        parts: u32,
        timeout: Duration,
    ) -> Result<OwnedSemaphorePermit, Overloaded> {
        tokio::select! {
            biased;
            // Matches always, because the semaphores are never closed.
            Ok(parts) = Arc::clone(from).acquire_many_owned(parts) => Ok(parts),
            () = self.clock.sleep(timeout) => Err(self.reject()),
        }
    }
}

/// Number of permits (of `PART_BYTES` each) for a transfer of `bytes`. A transfer above `max` counts as `max` bytes.
fn parts(bytes: usize, max: usize) -> u32 {
    u32::try_from(bytes.min(max).div_ceil(PART_BYTES)).unwrap_or(u32::MAX)
}

impl ByteSemaphore {
    fn new(bytes: usize, reserved_bytes: &Gauge) -> Self {
        Self {
            parts: Arc::new(Semaphore::new(bytes / PART_BYTES)),
            reserved_bytes: reserved_bytes.clone(),
        }
    }

    fn grant(&self, parts: OwnedSemaphorePermit, shares: Shares) -> Permits {
        let grant = Permits {
            room: self.clone(),
            parts,
            shares,
        };
        self.reserved_bytes.inc_by(grant.bytes());
        grant
    }
}

impl Reservation {
    pub const EMPTY: Self = Self(None);

    /// Whether no room is reserved, as for a transfer of up to `SMALL_BYTES`.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Attaches the reservation to the bytes. The reservation is released when the last clone of the bytes is dropped.
    #[must_use]
    pub fn attach_to(self, bytes: Bytes) -> Bytes {
        if self.is_empty() {
            return bytes;
        }
        Bytes::from_owner(ReservedBytes { bytes, _room: self })
    }

    /// Releases the room that exceeds `bytes`.
    pub fn shrink_to(&mut self, bytes: usize) {
        let Some(grant) = &mut self.0 else { return };
        let before = grant.bytes();
        let needed = parts(bytes, TRANSIT_BYTES_MAX) as usize;
        let shares = grant.shares.iter_mut().flatten();
        for parts in shares.chain([&mut grant.parts]) {
            drop(parts.split(parts.num_permits().saturating_sub(needed)));
        }
        grant.room.reserved_bytes.dec_by(before - grant.bytes());
    }
}

impl Permits {
    fn bytes(&self) -> i64 {
        i64::try_from(self.parts.num_permits() * PART_BYTES).unwrap_or(i64::MAX)
    }
}

impl Drop for Permits {
    fn drop(&mut self) {
        self.room.reserved_bytes.dec_by(self.bytes());
    }
}

impl<'a> Waiter<'a> {
    fn new(waiting: &'a AtomicUsize) -> Self {
        waiting.fetch_add(1, Ordering::Relaxed);
        Self(waiting)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::pin,
        task::{Context, Poll, Waker},
    };

    use super::*;
    use crate::clock::{BoxFuture, Monotonic};

    const WINDOW: usize = STREAM_WINDOW_BYTES as usize;

    /// A clock that does not advance. Sleeps never end if `.0` is true, and end at once otherwise.
    struct FrozenClock(bool);

    impl Clock for FrozenClock {
        fn monotonic(&self) -> Monotonic {
            Monotonic::ZERO
        }

        fn wall_millis(&self) -> u64 {
            0
        }

        fn sleep(&self, _duration: Duration) -> BoxFuture<()> {
            if self.0 {
                Box::pin(std::future::pending())
            } else {
                Box::pin(std::future::ready(()))
            }
        }
    }

    fn account(patient: bool) -> (Transit, Metrics) {
        let metrics = Metrics::new();
        let transit = Transit::new(Arc::new(FrozenClock(patient)), &metrics, 1 << 30);
        (transit, metrics)
    }

    fn poll<T>(future: std::pin::Pin<&mut impl Future<Output = T>>) -> Poll<T> {
        future.poll(&mut Context::from_waker(Waker::noop()))
    }

    #[tokio::test]
    async fn a_reservation_waits_until_room_is_released() {
        let (transit, metrics) = account(true);
        let mut all = transit.reserve(usize::MAX).await.unwrap();
        assert_eq!(transit.in_transit_bytes(), TRANSIT_BYTES_MAX as u64);
        assert!(transit.reserve(SMALL_BYTES).await.is_ok());
        let mut next = pin!(transit.reserve(1_000_000));
        assert!(poll(next.as_mut()).is_pending());
        assert!(transit.has_waiters());
        all.shrink_to(TRANSIT_BYTES_MAX - 1_003_520);
        let Poll::Ready(Ok(next)) = poll(next.as_mut()) else {
            panic!("there is room")
        };
        assert!(!transit.has_waiters());
        drop((all, next));
        assert_eq!(transit.in_transit_bytes(), 0);
        assert_eq!(metrics.transit_waits.get(), 1);
    }

    #[tokio::test]
    async fn a_reservation_is_rejected_after_the_timeout() {
        let (transit, metrics) = account(false);
        let _all = transit.reserve(TRANSIT_BYTES_MAX).await.unwrap();
        let refused = transit.reserve(SMALL_BYTES + 1).await.err();
        assert!(matches!(refused, Some(Overloaded::Transit { .. })));
        assert!(!transit.has_waiters());
        assert_eq!(metrics.requests_shed.get(ShedReason::Transit).get(), 1);
    }

    #[tokio::test]
    async fn received_bytes_of_waiting_messages_are_limited() {
        let (transit, metrics) = account(true);
        let all = transit.admit(usize::MAX, WINDOW).await.unwrap();
        let refusals = metrics.requests_shed.get(ShedReason::Transit);
        let mut waiting: Vec<_> = (0..WAITING_BYTES_MAX / WINDOW)
            .map(|_| Box::pin(transit.admit(1_000_000, WINDOW)))
            .collect();
        for next in &mut waiting {
            assert!(poll(next.as_mut()).is_pending());
        }
        let waiting_bytes = || metrics.transit_waiting_bytes.get();
        assert_eq!(waiting_bytes(), 64 << 20);
        assert!(transit.admit(SMALL_BYTES + 1, WINDOW).await.is_err());
        assert!(transit.admit(SMALL_BYTES, WINDOW).await.is_ok());
        assert_eq!(refusals.get(), 1);
        drop(all);
        assert!(poll(waiting[0].as_mut()).is_ready());
        drop(waiting);
        assert_eq!(waiting_bytes(), 0);
    }

    #[tokio::test]
    async fn responses_have_room_while_messages_wait() {
        let (transit, _metrics) = account(true);
        let mut messages: Vec<_> = (0..40)
            .map(|_| Box::pin(transit.admit(1_000_000, WINDOW)))
            .collect();
        let admitted = messages
            .iter_mut()
            .map(|next| poll(next.as_mut()))
            .filter(Poll::is_ready);
        // Keeps the finished reservations alive.
        let admitted: Vec<_> = admitted.collect();
        assert_eq!(admitted.len(), MESSAGE_BYTES_MAX / 1_000_000);
        let mut answer = pin!(transit.reserve(1_000_000));
        assert!(poll(answer.as_mut()).is_ready());
    }

    #[tokio::test]
    async fn one_connection_cannot_use_the_whole_budget() {
        let (transit, _metrics) = account(false);
        let connection = transit.for_connection();
        let _most = connection.reserve(CONNECTION_BYTES_MAX).await.unwrap();
        assert!(connection.reserve(SMALL_BYTES + 1).await.is_err());
        assert!(transit.for_connection().reserve(1_000_000).await.is_ok());
    }

    #[tokio::test]
    async fn waiting_messages_are_counted_per_connection() {
        let (transit, _metrics) = account(true);
        let [connection, other] = [transit.for_connection(), transit.for_connection()];
        let _most = connection.reserve(CONNECTION_BYTES_MAX).await.unwrap();
        let mut next = Box::pin(connection.admit(1_000_000, WINDOW));
        assert!(poll(next.as_mut()).is_pending());
        assert!(connection.connection_has_waiters());
        assert!(!connection.has_waiters() && !other.connection_has_waiters());
        drop(next);
        assert!(!connection.connection_has_waiters());
    }
}
