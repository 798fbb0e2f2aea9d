//! Sends large replies in pieces, as fast as the client reads them. The other connections of the thread run between two
//! pieces.

use std::{io, pin::pin, sync::Arc};

use super::{Connection, Event, ReplyPlace};
use crate::{
    frontend::transit::SMALL_BYTES,
    resp::wire::{
        reply::streamed::Encoder,
        reply::{Protocol, Reply, RestOfValues},
    },
    telemetry::ConnectionEnd,
    tree::Snapshot,
    workers::yield_to_sockets,
};

/// The memory of the reply that is being sent.
#[derive(Default)]
pub(super) struct HeldMemory {
    snapshots: Vec<Arc<Snapshot>>,
    pub(super) has_reservation: bool,
}

impl HeldMemory {
    fn of(replies: &[Reply]) -> Self {
        let streamed = replies.iter().flat_map(Reply::streamed);
        Self {
            snapshots: streamed.map(|it| Arc::clone(&it.snapshot)).collect(),
            has_reservation: replies.iter().map(Reply::held_bytes).sum::<usize>() > SMALL_BYTES,
        }
    }
}

impl Connection {
    /// Handles [`Event::LargeReply`].
    pub(super) async fn send_large(&mut self, protocol: Protocol, reply: Reply) -> io::Result<()> {
        match reply {
            Reply::Deferred(deferred) => {
                self.write_out().await?;
                let ((key, bytes), requests) = (*deferred, self.requests(ReplyPlace::Next));
                let reply = self.beside_window(requests.read_deferred(key, bytes)).await;
                if let Some(Event::LargeReply(_, reply)) = self.push_reply(protocol, reply) {
                    self.send_in_pieces(protocol, &[reply]).await?;
                }
                self.write_out().await
            }
            Reply::Begun(begun) => self.send_values(protocol, *begun).await,
            reply => self.send_in_pieces(protocol, &[reply]).await,
        }
    }

    /// Buffers a small reply, or sends a large one.
    pub(super) async fn send(&mut self, protocol: Protocol, reply: Reply) -> io::Result<()> {
        match self.out.push_unless_large(protocol, reply) {
            Some(large) => self.send_in_pieces(protocol, &[large]).await,
            None => Ok(()),
        }
    }

    /// Sends the values of an MGET while it reads the remaining ones. If a read fails, the connection ends, because the client
    /// would mistake an error in the array for a value.
    async fn send_values(
        &mut self,
        protocol: Protocol,
        (count, mut values, mut rest): (usize, Vec<Reply>, RestOfValues),
    ) -> io::Result<()> {
        self.out.push(protocol, Reply::ArrayHeader(count));
        loop {
            self.send_in_pieces(protocol, &std::mem::take(&mut values))
                .await?;
            if rest.is_empty() {
                return Ok(());
            }
            let requests = self.requests(ReplyPlace::Next);
            (values, rest) = self
                .beside_window(requests.get_some(rest))
                .await
                .map_err(io::Error::other)?;
        }
    }

    async fn send_in_pieces(&mut self, protocol: Protocol, replies: &[Reply]) -> io::Result<()> {
        self.transfer.held = HeldMemory::of(replies);
        let mut encoder = Encoder::new(replies, protocol);
        while encoder.write_piece(self.out.buffer()) {
            if self.out.is_full() {
                self.write_out().await?;
                self.check_snapshots()?;
            }
            self.beside_window(yield_to_sockets()).await;
        }
        self.transfer.held = HeldMemory::default();
        // The deadlines of later commands do not include the time for this reply.
        self.has_just_arrived = false;
        Ok(())
    }

    /// Awaits a future. Also polls the commands in flight, so that they meet their deadlines and release their memory.
    async fn beside_window<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        std::future::poll_fn(|context| {
            let output = future.as_mut().poll(context);
            if output.is_pending() {
                self.window.poll(context);
            }
            output
        })
        .await
    }

    /// Returns an error if the connection must close, because the node needs the memory of one of its snapshots.
    pub(super) fn check_snapshots(&self) -> io::Result<()> {
        let waiting = self
            .window
            .replies()
            .flat_map(Reply::streamed)
            .map(|it| &it.snapshot);
        if !waiting
            .chain(&self.transfer.held.snapshots)
            .any(|it| it.is_cancelled())
        {
            return Ok(());
        }
        self.port
            .guard
            .metrics
            .connections_ended
            .get(ConnectionEnd::Unread)
            .inc();
        tracing::warn!(
            client = self.stream.peer(),
            "a Redis connection was closed: its client reads a large reply slowly, and entries need the memory"
        );
        Err(io::ErrorKind::OutOfMemory.into())
    }
}
