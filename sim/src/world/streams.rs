//! Connections: ordered bytes in both directions.
//!
//! The behaviour of kernels and HTTP/2 is simulated as far as nodes can observe it.
//!
//! If the receiving process has ended, its machine answers a segment with a reset. If the whole machine is offline, the
//! segment is lost. Data that is sent while the network path is cut arrives after the cut has ended.
//!
//! Each end sends a keep-alive ping when it has received nothing for a while, and closes the connection if there is no
//! response. The timeouts are those of connections between real nodes. A paused process does not serve new connections
//! or respond to pings, but its kernel still buffers data. Flow control limits the unread bytes, so that a writer waits
//! for a slow reader.

use std::{
    future::poll_fn,
    net::SocketAddr,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use shard_cache_node::clock::BoxFuture;

use super::{
    HostId, Shared, World,
    connections::EndPhase,
    segment::{ConnectionId, Segment, Side},
};

/// Maximum number of bytes that one end has sent and the other has not read.
const WINDOW_BYTES: usize = 1 << 20;

/// Handles one connection to a host.
pub type Listener = Arc<dyn Fn(Duplex) -> BoxFuture<()> + Send + Sync>;

impl World {
    /// Connects a host to an address. `None` if the connection is refused.
    pub fn connect(&self, from: HostId, to: SocketAddr) -> BoxFuture<Option<Duplex>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move {
            let duplex = shared.open(from, to)?;
            let opened = poll_fn(|context| duplex.poll_opened(context)).await;
            opened.then_some(duplex)
        })
    }
}

impl Shared {
    fn open(self: &Arc<Self>, from: HostId, to: SocketAddr) -> Option<Duplex> {
        let now = self.now();
        let mut state = self.state();
        let place = state.hosts.iter().position(|host| host.address == to)?;
        let to = HostId(u16::try_from(place).unwrap_or(u16::MAX));
        let life = state.host(from).life;
        let id = state.connections.add(from, life, to);
        state.send(now, id, Side::Client, Segment::Open);
        drop(state);
        Some(self.duplex(id, Side::Client))
    }

    pub(super) fn duplex(self: &Arc<Self>, connection: ConnectionId, side: Side) -> Duplex {
        Duplex {
            half: SendHalf {
                shared: Arc::clone(self),
                connection,
                side,
            },
        }
    }
}

/// One end of a connection. Dropping it closes the connection.
pub struct Duplex {
    half: SendHalf,
}

impl Duplex {
    /// The sending half. Dropping it does not close the connection.
    pub fn sender(&self) -> SendHalf {
        self.half.clone()
    }

    pub fn send(&self, bytes: Bytes) {
        self.half.send(bytes);
    }

    /// Waits until there is room to send. Returns false if the connection is closed.
    pub async fn writable(&self) -> bool {
        self.half.writable().await
    }

    /// Waits for the bytes of the next `send` call of the other end. The bytes of a call are never split or merged with
    /// others. Returns `None` if the connection is closed and all received bytes have been read.
    pub async fn receive(&self) -> Option<Bytes> {
        poll_fn(|context| self.poll_receive(context)).await
    }

    /// The polling form of [`Duplex::receive`].
    pub fn poll_receive(&self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let SendHalf {
            shared,
            connection: id,
            side,
        } = &self.half;
        let mut state = shared.state();
        let Some(connection) = state.connections.get(*id) else {
            return Poll::Ready(None);
        };
        let end = connection.end(*side);
        if let Some(bytes) = end.inbox.pop_front() {
            let other = connection.end(side.other());
            other.in_flight_bytes = other.in_flight_bytes.saturating_sub(bytes.len());
            let writer = other.writer.take();
            drop(state);
            if let Some(writer) = writer {
                writer.wake();
            }
            return Poll::Ready(Some(bytes));
        }
        if end.phase == EndPhase::Ended {
            return Poll::Ready(None);
        }
        end.reader = Some(context.waker().clone());
        Poll::Pending
    }

    fn poll_opened(&self, context: &mut Context<'_>) -> Poll<bool> {
        let mut state = self.half.shared.state();
        let Some(connection) = state.connections.get(self.half.connection) else {
            return Poll::Ready(false);
        };
        let end = connection.end(self.half.side);
        match end.phase {
            EndPhase::Open => Poll::Ready(true),
            EndPhase::Ended => Poll::Ready(false),
            EndPhase::Opening => {
                end.reader = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for Duplex {
    fn drop(&mut self) {
        let now = self.half.shared.now();
        let mut state = self.half.shared.state();
        let wakers = state.end(now, self.half.connection, self.half.side);
        if let Some(connection) = state.connections.get(self.half.connection) {
            connection.end(self.half.side).inbox.clear();
        }
        state.forget_if_over(self.half.connection);
        drop(state);
        wakers.into_iter().flatten().for_each(Waker::wake);
    }
}

/// The sending half of an end.
#[derive(Clone)]
pub struct SendHalf {
    shared: Arc<Shared>,
    connection: ConnectionId,
    side: Side,
}

impl SendHalf {
    pub fn send(&self, bytes: Bytes) {
        let now = self.shared.now();
        let mut state = self.shared.state();
        let Some(connection) = state.connections.get(self.connection) else {
            return;
        };
        let end = connection.end(self.side);
        if end.phase != EndPhase::Open {
            return;
        }
        end.in_flight_bytes += bytes.len();
        state.send(now, self.connection, self.side, Segment::Bytes(bytes));
    }

    /// Waits until there is room to send. Returns false if the connection is closed.
    pub async fn writable(&self) -> bool {
        poll_fn(|context| {
            let mut state = self.shared.state();
            let Some(connection) = state.connections.get(self.connection) else {
                return Poll::Ready(false);
            };
            let end = connection.end(self.side);
            if end.phase == EndPhase::Ended {
                return Poll::Ready(false);
            }
            if end.in_flight_bytes < WINDOW_BYTES {
                return Poll::Ready(true);
            }
            end.writer = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }
}
