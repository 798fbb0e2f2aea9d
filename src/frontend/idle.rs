//! Limits on open connections: idle timeouts, connections per address, and open files.
//!
//! Every connection needs a file descriptor. Without a limit, connections that clients have forgotten could use all
//! descriptors, and the node could no longer accept its health probes. The limit on connections is derived from the
//! process's limit on open files, which can change at run time. At the limit, the node closes the connections that have
//! been idle longest.

use std::{
    collections::{BTreeMap, HashMap, hash_map},
    net::{IpAddr, SocketAddr},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicI32, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use http::{Request, header::HOST};
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use rustix::process::{Resource, getrlimit};
use tokio_util::sync::CancellationToken;

use crate::{
    clock::{Clock, Monotonic},
    telemetry::{ConnectionEnd, Metrics, labels::Handles},
};

/// Longest time without traffic before a connection's first request. The answers of HTTP/2 clients to the node's pings
/// count as traffic, so their connections never time out.
pub(crate) const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Longest time without traffic on a connection that has sent a request.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_mins(15);
/// How long a connection may take to finish its requests when the node closes it because of a limit or an idle timeout.
const EVICTION_GRACE: Duration = Duration::from_secs(2);
/// Time between checks for idle connections, and the resolution of idle times.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Number of file descriptors that are reserved for purposes other than connections.
///
/// The reserve is an eighth (`OTHER_FILES_SHARE`) of the process's limit on open files if that is more. It never
/// exceeds half of that limit.
const OTHER_FILES_MIN: usize = 64;
const OTHER_FILES_SHARE: usize = 8;
/// At the limit on connections, the node closes about one in this many connections at once.
///
/// It does not close them one by one, because finding the ones that have been idle longest requires a scan of all
/// connections.
const ROOM_SHARE: usize = 64;
/// An estimate of the memory of a connection with its usual buffers, in bytes.
pub(crate) const CONNECTION_BYTES: u64 = 40 << 10;
/// Memory never limits the connections to fewer than this, which is the default of Redis.
const AFFORDABLE_MIN: usize = 10_000;

/// All open connections of the node. Clones share them.
#[derive(Clone)]
pub struct OpenConnections(Arc<Shared>);

struct Shared {
    clock: Arc<dyn Clock>,
    /// Cached time, updated at each check for idle connections and for each new connection. Connections record it as
    /// the time of their last traffic, so that they need not read the clock.
    now_millis: AtomicU64,
    registry: Mutex<Registry>,
    per_address_max: usize,
    /// The number of connections that the memory of the node allows.
    affordable: AtomicUsize,
    open: Gauge,
    ended: Handles<ConnectionEnd, Counter>,
}

#[derive(Default)]
struct Registry {
    registered: u64,
    open: BTreeMap<u64, Arc<OpenConnection>>,
    per_address: HashMap<IpAddr, usize>,
}

/// An open connection. It stays registered until its [`Entry`] is dropped.
pub(crate) struct OpenConnection {
    all: Arc<Shared>,
    from: IpAddr,
    active_millis: AtomicU64,
    has_traffic: AtomicBool,
    has_sent_request: AtomicBool,
    /// Number of reasons for which the client waits without sending anything, such as a subscription.
    waits: AtomicI32,
    is_ending: AtomicBool,
    /// Set when the client should reconnect after its next request.
    is_rebalanced: AtomicBool,
    end: CancellationToken,
}

/// Registration of an open connection. Dropping it removes the connection.
pub struct Entry {
    id: u64,
    pub(crate) connection: Arc<OpenConnection>,
}

impl OpenConnections {
    /// Creates an empty registry. `per_address_max` limits the connections from one IP address.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>, metrics: &Metrics, per_address_max: usize) -> Self {
        Self(Arc::new(Shared {
            clock,
            now_millis: AtomicU64::new(0),
            registry: Mutex::default(),
            per_address_max,
            affordable: AtomicUsize::new(usize::MAX),
            open: metrics.connections.clone(),
            ended: metrics.connections_ended.clone(),
        }))
    }

    /// Limits the connections to half of `server.cache.max_memory`.
    #[must_use]
    pub fn with_memory(self, memory_bytes: u64) -> Self {
        let affordable = usize::try_from(memory_bytes / 2 / CONNECTION_BYTES).unwrap_or(usize::MAX);
        self.0
            .affordable
            .store(affordable.max(AFFORDABLE_MIN), Relaxed);
        self
    }

    /// The current limit on open connections.
    pub(crate) fn limit(&self) -> usize {
        connections_max().min(self.0.affordable.load(Relaxed))
    }

    /// Closes idle connections periodically, until the task is cancelled.
    pub async fn watch(self) {
        loop {
            self.0.clock.sleep(CHECK_INTERVAL).await;
            self.0.end_idle();
        }
    }

    /// Registers a new connection. `end` is cancelled when the connection must close. If there are too many
    /// connections, closes idle ones.
    pub(crate) fn register(&self, from: IpAddr, end: CancellationToken) -> Entry {
        let now = self.0.update_time();
        let connection = Arc::new(OpenConnection {
            all: Arc::clone(&self.0),
            from,
            active_millis: AtomicU64::new(now),
            has_traffic: AtomicBool::new(false),
            has_sent_request: AtomicBool::new(false),
            waits: AtomicI32::new(0),
            is_ending: AtomicBool::new(false),
            is_rebalanced: AtomicBool::new(false),
            end,
        });
        let mut registry = self.0.registry();
        registry.registered += 1;
        let id = registry.registered;
        registry.open.insert(id, Arc::clone(&connection));
        self.0.open.inc();
        let is_full = registry.open.len() > self.limit();
        let per_address = registry.per_address.entry(from).or_default();
        *per_address += 1;
        let is_too_many = *per_address > self.0.per_address_max;
        drop(registry);
        if is_full {
            self.make_room();
        }
        if is_too_many {
            self.end_idlest(ConnectionEnd::Address, |it| it.from == from);
        }
        Entry { id, connection }
    }

    /// Closes the connections that have been idle longest.
    pub(crate) fn make_room(&self) {
        self.end_idlest(ConnectionEnd::Room, |_| true);
    }

    fn end_idlest(&self, reason: ConnectionEnd, filter: impl Fn(&OpenConnection) -> bool) {
        let registry = self.0.registry();
        let mut candidates: Vec<_> = registry.open.iter().filter(|(_, it)| filter(it)).collect();
        let all = candidates.len();
        candidates.retain(|(_, it)| !it.is_ending());
        // At least half of the connections are already closing. No more are closed until some of these have ended.
        if candidates.len() <= all / 2 {
            return;
        }
        let count = 1 + candidates.len() / ROOM_SHARE;
        // The keys are cached, because other threads change them during the sort.
        candidates
            .sort_by_cached_key(|(id, it)| (it.is_waiting(), it.active_millis.load(Relaxed), **id));
        for (_, connection) in candidates.into_iter().take(count) {
            connection.end(reason);
        }
    }

    pub(super) fn all(&self) -> Vec<Arc<OpenConnection>> {
        self.0.registry().open.values().cloned().collect()
    }

    pub(crate) fn clock(&self) -> &Arc<dyn Clock> {
        &self.0.clock
    }
}

/// The number of connections that the limit on open files allows. `usize::MAX` if the process has no such limit.
fn connections_max() -> usize {
    let files = getrlimit(Resource::Nofile).current;
    let files = files.and_then(|files| usize::try_from(files).ok());
    files.map_or(usize::MAX, connections_for)
}

fn connections_for(files: usize) -> usize {
    let reserved = (files / OTHER_FILES_SHARE).max(OTHER_FILES_MIN);
    files.saturating_sub(reserved).max(files / 2)
}

impl Shared {
    fn update_time(&self) -> u64 {
        let now = millis(self.clock.monotonic());
        self.now_millis.store(now, Relaxed);
        now
    }

    fn end_idle(&self) {
        let now = self.update_time();
        let registry = self.registry();
        for connection in registry.open.values() {
            if connection.is_idle_too_long(now) && !connection.is_ending() {
                connection.end(ConnectionEnd::Idle);
            }
        }
    }

    fn registry(&self) -> MutexGuard<'_, Registry> {
        self.registry.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether the client has addressed this node itself, so that it would only reconnect to this node.
fn names_address<B>(request: &Request<B>, local: SocketAddr) -> bool {
    let host = || request.headers().get(HOST)?.to_str().ok();
    let authority = request
        .uri()
        .authority()
        .map(|it| it.as_str())
        .or_else(host);
    let local = SocketAddr::new(local.ip().to_canonical(), local.port());
    authority
        .is_some_and(|it| it.parse() == Ok(local) || it == format!("localhost:{}", local.port()))
}

fn millis(time: Monotonic) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl OpenConnection {
    pub(crate) fn note_bytes(&self) {
        let now = self.all.now_millis.load(Relaxed);
        self.active_millis.store(now, Relaxed);
        self.has_traffic.store(true, Relaxed);
    }

    pub(crate) fn note_request(&self) {
        self.has_sent_request.store(true, Relaxed);
    }

    pub(super) fn rebalance(&self) {
        self.is_rebalanced.store(true, Relaxed);
    }

    /// Whether the client should reconnect after this request, so that a load balancer can choose another node. `local` is
    /// this node's end of the connection.
    #[inline]
    pub(crate) fn should_reconnect<B>(
        &self,
        request: &Request<B>,
        local: Option<SocketAddr>,
    ) -> bool {
        let should = self.is_rebalanced.load(Relaxed)
            && self.is_rebalanced.swap(false, Relaxed)
            && !local.is_some_and(|it| names_address(request, it));
        if should {
            self.all.ended.get(ConnectionEnd::Rebalance).inc();
        }
        should
    }

    /// Begins or ends a wait of the client, such as a subscription. A waiting connection has no idle timeout, and is
    /// the last to be closed at a limit.
    pub(crate) fn set_waiting(&self, is_waiting: bool) {
        self.waits
            .fetch_add(if is_waiting { 1 } else { -1 }, Relaxed);
        self.note_bytes();
    }

    fn is_waiting(&self) -> bool {
        self.waits.load(Relaxed) > 0
    }

    pub(crate) fn has_sent_request(&self) -> bool {
        self.has_sent_request.load(Relaxed)
    }

    /// Completes when the caller must drop a connection that the node is closing and that has not ended by itself.
    ///
    /// If the node closes the connection because of a limit or an idle timeout, the connection has [`EVICTION_GRACE`]
    /// to finish its requests. If it has never sent a request, this function completes without that wait.
    pub(crate) async fn overdue(&self) {
        self.end.cancelled().await;
        if !self.has_traffic.load(Relaxed) {
            return;
        }
        if !self.is_ending() {
            // The connection closes because the port is stopping. In this case, `EVICTION_GRACE` does not limit the
            // wait for requests in progress.
            std::future::pending::<()>().await;
        }
        if self.has_sent_request() {
            self.all.clock.sleep(EVICTION_GRACE).await;
        }
    }

    fn is_idle_too_long(&self, now: u64) -> bool {
        let timeout = if self.has_sent_request() {
            IDLE_TIMEOUT
        } else {
            FIRST_REQUEST_TIMEOUT
        };
        !self.is_waiting() && now.saturating_sub(self.active_millis.load(Relaxed)) > millis(timeout)
    }

    /// Whether [`Self::end`] has been called.
    pub(crate) fn is_ending(&self) -> bool {
        self.is_ending.load(Relaxed)
    }

    /// Closes the connection. Its requests in progress have [`EVICTION_GRACE`] to finish.
    pub(crate) fn end(&self, reason: ConnectionEnd) {
        self.is_ending.store(true, Relaxed);
        self.all.ended.get(reason).inc();
        self.end.cancel();
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let all = &self.connection.all;
        let mut registry = all.registry();
        registry.open.remove(&self.id);
        if let hash_map::Entry::Occupied(mut per_address) =
            registry.per_address.entry(self.connection.from)
        {
            *per_address.get_mut() -= 1;
            if *per_address.get() == 0 {
                per_address.remove();
            }
        }
        drop(registry);
        all.open.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::LeapClock;

    fn registry() -> (OpenConnections, Arc<LeapClock>, Metrics) {
        let (clock, metrics) = (Arc::new(LeapClock::default()), Metrics::new());
        let all = OpenConnections::new(Arc::clone(&clock) as Arc<dyn Clock>, &metrics, 4);
        (all, clock, metrics)
    }

    fn entries(all: &OpenConnections, from: &str, count: usize) -> Vec<Entry> {
        let from = from.parse().expect("an address");
        (0..count)
            .map(|_| all.register(from, CancellationToken::new()))
            .collect()
    }

    fn ended(entries: &[Entry]) -> Vec<bool> {
        let end = |entry: &Entry| entry.connection.end.is_cancelled();
        entries.iter().map(end).collect()
    }

    #[test]
    fn the_idlest_connections_are_closed_to_make_room() {
        let (all, clock, metrics) = registry();
        let entries = entries(&all, "10.0.0.1", 4);
        drop(clock.sleep(Duration::from_secs(1)));
        all.0.end_idle();
        entries[0].connection.note_bytes();
        all.make_room();
        assert_eq!(ended(&entries), [false, true, false, false]);
        all.make_room();
        assert_eq!(ended(&entries), [false, true, true, false]);
        // Half of the connections are already closing.
        all.make_room();
        assert_eq!(ended(&entries), [false, true, true, false]);
        assert_eq!(metrics.connections.get(), 4);
        drop(entries);
        assert_eq!(metrics.connections.get(), 0);
        let ended = metrics.connections_ended.get(ConnectionEnd::Room).get();
        assert_eq!(ended, 2);
    }

    #[test]
    fn the_idle_timeout_is_longer_after_a_request() {
        let (all, clock, _metrics) = registry();
        let entries = entries(&all, "10.0.0.1", 2);
        entries[0].connection.note_request();
        for (seconds, expected) in [
            (60, [false, false]),
            (61, [false, true]),
            (900, [false, true]),
            (901, [true, true]),
        ] {
            drop(clock.sleep(Duration::from_secs(seconds) - clock.monotonic()));
            all.0.end_idle();
            assert_eq!(ended(&entries), expected, "{seconds}");
        }
    }

    #[test]
    fn a_waiting_connection_has_no_idle_timeout_and_is_closed_last() {
        let (all, clock, _metrics) = registry();
        let entries = entries(&all, "10.0.0.1", 3);
        entries[0].connection.set_waiting(true);
        all.make_room();
        assert_eq!(ended(&entries), [false, true, false]);
        drop(clock.sleep(2 * IDLE_TIMEOUT));
        all.0.end_idle();
        assert_eq!(ended(&entries), [false, true, true]);
    }

    #[test]
    fn connections_per_address_are_limited() {
        let (all, _, metrics) = registry();
        let of_other_address = entries(&all, "10.0.0.2", 4);
        let mut of_one = entries(&all, "10.0.0.1", 5);
        assert_eq!(ended(&of_other_address), [false; 4]);
        assert_eq!(ended(&of_one), [true, false, false, false, false]);
        let count = || metrics.connections_ended.get(ConnectionEnd::Address).get();
        assert_eq!(count(), 1);
        of_one.truncate(3);
        of_one.extend(entries(&all, "10.0.0.1", 1));
        assert_eq!(count(), 1);
    }

    #[tokio::test]
    async fn a_connection_without_traffic_is_dropped_at_once() {
        let (all, ..) = registry();
        let entry = entries(&all, "10.0.0.1", 1).remove(0);
        all.make_room();
        entry.connection.overdue().await;
    }

    #[test]
    fn files_are_reserved_for_other_purposes() {
        let expected = [(0, 0), (100, 50), (200, 136), (1024, 896), (65536, 57344)];
        for (files, connections) in expected {
            assert_eq!(connections_for(files), connections, "{files}");
        }
    }
}
