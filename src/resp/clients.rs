//! The Redis clients of a node: the part of each connection that other connections and threads can use.
//!
//! - `mailbox`: pushes that wait for a client.
//! - `identity`: its user. `profile`: what CLIENT LIST shows of it.

pub(super) mod identity;
pub(super) mod mailbox;
pub(super) mod profile;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use tokio::sync::oneshot;

use self::{mailbox::Mailbox, profile::Profile};
use super::wire::reply::{Protocol, Reply};
use crate::{
    frontend::{RequestGuard, idle::OpenConnection},
    notifications::Topic,
    sync::{Mutex, lock},
    telemetry::ConnectionEnd,
};

/// The port at which a client has connected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PortKind {
    /// The client port. It serves standalone clients, and cluster clients that do not need CLUSTER NODES.
    Standalone,
    /// `server.resp.port`. It refuses to describe the cluster, so that clients that probe for one choose standalone mode.
    StandaloneOnly,
    /// `server.resp.cluster_port`.
    Cluster,
}

impl PortKind {
    /// The mode that the node reports on this port, in HELLO and INFO.
    pub(super) const fn mode(self) -> &'static str {
        match self {
            Self::Standalone | Self::StandaloneOnly => "standalone",
            Self::Cluster => "cluster",
        }
    }
}

/// The network connection of a client.
pub(super) struct Socket {
    pub(super) kind: PortKind,
    /// The address of the client.
    pub(super) remote: SocketAddr,
    /// The address at which the client has reached this node.
    pub(super) local: SocketAddr,
    pub(super) connection: Arc<OpenConnection>,
    /// Set if the client gets keyspace events only for this node's ranges, because it subscribes at every primary.
    pub(super) is_own_key: Option<KeyFilter>,
}

/// A condition on the name of a key.
pub(super) type KeyFilter = Box<dyn Fn(&[u8]) -> bool + Send + Sync>;

pub(super) struct Client {
    /// The reply to `CLIENT ID`.
    pub(super) id: i64,
    /// `None` for a client in the process of the node.
    pub(super) socket: Option<Socket>,
    pub(super) mailbox: Mailbox,
    is_resp3: AtomicBool,
    /// The channels and patterns to which the client has subscribed.
    pub(super) topics: Mutex<BTreeSet<Topic>>,
    /// Whether `topics` has any.
    is_subscribed: AtomicBool,
    /// Number of subscribed clients of the node.
    subscribers: Arc<AtomicUsize>,
    /// Ends the blocking command that the client waits in, with the reply that is sent here.
    pub(super) unblock: Mutex<Option<oneshot::Sender<Reply>>>,
    /// What CLIENT LIST shows of the client's session.
    pub(super) profile: Profile,
}

impl Client {
    pub(super) fn port_kind(&self) -> PortKind {
        self.socket
            .as_ref()
            .map_or(PortKind::Standalone, |it| it.kind)
    }

    /// Whether the client waits in a blocking command.
    pub(super) fn is_blocked(&self) -> bool {
        lock(&self.unblock)
            .as_ref()
            .is_some_and(|it| !it.is_closed())
    }

    /// The protocol in which pushes for this client are encoded.
    pub(super) fn protocol(&self) -> Protocol {
        if self.is_resp3.load(Relaxed) {
            Protocol::Resp3
        } else {
            Protocol::Resp2
        }
    }

    pub(super) fn set_protocol(&self, protocol: Protocol) {
        self.is_resp3.store(protocol == Protocol::Resp3, Relaxed);
    }

    pub(super) fn is_subscribed(&self) -> bool {
        self.is_subscribed.load(Relaxed)
    }

    pub(super) fn set_subscribed(&self, is_subscribed: bool) {
        if self.is_subscribed.swap(is_subscribed, Relaxed) != is_subscribed {
            self.set_waiting(is_subscribed);
            match is_subscribed {
                true => self.subscribers.fetch_add(1, Relaxed),
                false => self.subscribers.fetch_sub(1, Relaxed),
            };
        }
    }

    /// Ends the client's blocking command with this reply. Returns `false` if the client has none.
    pub(super) fn unblock(&self, reply: Reply) -> bool {
        let sender = lock(&self.unblock).take();
        sender.is_some_and(|sender| sender.send(reply).is_ok())
    }

    /// Queues an encoded push. Closes the connection if too many pushes wait for the client.
    pub(super) fn push(&self, push: Bytes) {
        if let (Err(overflow), Some(socket)) = (self.mailbox.push(push), &self.socket) {
            tracing::warn!(
                client = %socket.remote,
                "closing a Redis connection whose client reads its messages too slowly: {overflow}"
            );
            socket.connection.end(ConnectionEnd::Backlog);
        }
    }

    /// Exempts the connection from the idle timeout while the client waits for pushes or in a blocking command. Each
    /// call with `true` needs one with `false`.
    pub(super) fn set_waiting(&self, is_waiting: bool) {
        if let Some(socket) = &self.socket {
            socket.connection.set_waiting(is_waiting);
        }
    }
}

/// All connected clients.
pub(super) struct Clients {
    /// Ids count up from this number, which differs between nodes. A client behind a load balancer thus cannot name a
    /// wrong connection with an id that it has from another node.
    id_base: i64,
    accepted: AtomicI64,
    subscribers: Arc<AtomicUsize>,
    connected: Mutex<BTreeMap<i64, Arc<Client>>>,
}

/// A client that stays in [`Clients`] until this value is dropped.
pub(super) struct ConnectedClient {
    all: Arc<Clients>,
    client: Arc<Client>,
}

impl Clients {
    /// `seed` must differ between nodes. Ids stay below 2^53, so that JavaScript clients can store them as numbers.
    pub(super) fn new(seed: u64) -> Arc<Self> {
        Arc::new(Self {
            id_base: (seed >> 44 << 32).cast_signed(),
            accepted: AtomicI64::new(0),
            subscribers: Arc::default(),
            connected: Mutex::new(BTreeMap::new()),
        })
    }

    /// Number of connections accepted so far.
    pub(super) fn accepted(&self) -> i64 {
        self.accepted.load(Relaxed)
    }

    pub(super) fn count(&self) -> usize {
        lock(&self.connected).len()
    }

    /// Number of clients with subscriptions.
    pub(super) fn subscribers(&self) -> usize {
        self.subscribers.load(Relaxed)
    }

    /// Removes a client whose connection is about to end.
    pub(super) fn remove(&self, client: &Client) {
        lock(&self.connected).remove(&client.id);
    }

    pub(super) fn connect(
        self: &Arc<Self>,
        guard: &RequestGuard,
        socket: Option<Socket>,
    ) -> ConnectedClient {
        let client = Arc::new(Client {
            id: self.id_base + self.accepted.fetch_add(1, Relaxed) + 1,
            socket,
            mailbox: Mailbox::new(Arc::clone(&guard.clock), Arc::clone(&guard.metrics)),
            is_resp3: AtomicBool::new(false),
            topics: Mutex::new(BTreeSet::new()),
            is_subscribed: AtomicBool::new(false),
            subscribers: Arc::clone(&self.subscribers),
            unblock: Mutex::new(None),
            profile: Profile::new(guard.clock.monotonic()),
        });
        lock(&self.connected).insert(client.id, Arc::clone(&client));
        ConnectedClient {
            all: Arc::clone(self),
            client,
        }
    }

    /// The clients in the order of their ids, except those whose connections the node is closing.
    pub(super) fn list(&self) -> Vec<Arc<Client>> {
        let mut clients: Vec<_> = lock(&self.connected).values().cloned().collect();
        clients.retain(|it| {
            it.socket
                .as_ref()
                .is_none_or(|it| !it.connection.is_ending())
        });
        clients
    }

    pub(super) fn find(&self, id: i64) -> Option<Arc<Client>> {
        lock(&self.connected).get(&id).cloned()
    }
}

impl Deref for ConnectedClient {
    type Target = Arc<Client>;

    fn deref(&self) -> &Arc<Client> {
        &self.client
    }
}

impl Drop for ConnectedClient {
    fn drop(&mut self) {
        self.all.remove(&self.client);
    }
}
