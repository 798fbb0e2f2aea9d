//! Replies that have not been written to the socket.
//!
//! If the client does not read, the socket's send buffer fills up. Replies are then queued in chunks, so that the node
//! can continue to execute commands of the connection. [`super::unread`] limits the size of the queue.

use std::{
    collections::VecDeque,
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, BytesMut};
use tokio::io::AsyncWrite as _;

use super::unread::ConnectionBudget;
use crate::{
    frontend::transit::SMALL_BYTES,
    resp::wire::{
        reply::streamed::STREAMED_BYTES_MIN,
        reply::{Protocol, Reply},
    },
    security::Stream,
    usage::traffic::Traffic,
    wal::Logged,
};

/// Size in bytes at which a chunk must be written or queued before more replies are added.
const CHUNK_BYTES: usize = 64 * 1024;

#[derive(Default)]
pub(in crate::resp) struct Outbox {
    /// The latest replies, which are not queued yet.
    current: Chunk,
    /// Older replies that the socket has not accepted, the oldest first.
    queue: VecDeque<Chunk>,
    queued_bytes: usize,
    /// Whether the last write was incomplete.
    is_blocked: bool,
    /// The reply that passes this offset in `current` is sampled (see `usage::traffic`).
    sampled_at: isize,
    sample_interval: u32,
}

/// Encoded replies.
#[derive(Default)]
struct Chunk {
    bytes: BytesMut,
    /// Replies with large values. Until the chunk is written or queued, they keep the size of these values reserved in
    /// `frontend::transit`, the node's memory budget for large requests and responses.
    large: Vec<Reply>,
    /// Bytes reserved for this chunk in the connection's budget for unread replies. 0 unless the chunk is queued.
    reserved: usize,
}

impl Outbox {
    pub(in crate::resp) fn push(&mut self, protocol: Protocol, reply: Reply) {
        reply.write(protocol, &mut self.current.bytes);
        if reply.value_bytes() > SMALL_BYTES {
            self.current.large.push(reply);
        }
    }

    /// Like [`Self::push`], but returns a reply that must be sent in pieces.
    #[inline]
    pub(in crate::resp) fn push_unless_large(
        &mut self,
        protocol: Protocol,
        reply: Reply,
    ) -> Option<Reply> {
        match reply.value_bytes() {
            ..=SMALL_BYTES => reply.write(protocol, &mut self.current.bytes),
            bytes if bytes > STREAMED_BYTES_MIN => return Some(reply),
            _ => self.push(protocol, reply),
        }
        None
    }

    /// The buffer, for replies that need no reservation.
    pub(in crate::resp) const fn buffer(&mut self) -> &mut BytesMut {
        &mut self.current.bytes
    }

    /// Whether replies must be written or queued before more are added.
    pub(in crate::resp) fn is_full(&self) -> bool {
        self.current.bytes.len() >= CHUNK_BYTES
    }

    /// Whether the latest reply is sampled.
    #[inline]
    pub(in crate::resp) fn is_sample_due(&self) -> bool {
        self.current.bytes.len().cast_signed() > self.sampled_at
    }

    /// Chooses the next sample. Returns the number of bytes for which the latest reply stands.
    pub(in crate::resp) fn take_sample(&mut self, traffic: &Traffic) -> Option<u64> {
        let end = self.current.bytes.len().cast_signed();
        let draw = traffic.draw(self.sample_interval, end.abs_diff(self.sampled_at) as u64);
        (self.sampled_at, self.sample_interval) = (end + draw.distance as isize, draw.interval);
        draw.weight
    }

    /// Whether all replies have been written.
    pub(in crate::resp) fn is_empty(&self) -> bool {
        self.current.bytes.is_empty() && !self.is_blocked
    }

    /// Whether the socket has not accepted all replies of the last write.
    pub(in crate::resp) const fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    /// Whether unwritten replies keep memory for large values reserved in the budget of `frontend::transit`.
    pub(in crate::resp) fn holds_reservation(&self) -> bool {
        let mut chunks = self.queue.iter().chain([&self.current]);
        chunks.any(|chunk| !chunk.large.is_empty())
    }

    /// Discards the replies that are neither written nor queued.
    pub(in crate::resp) fn clear(&mut self) {
        self.current = Chunk::default();
    }

    /// Writes replies to the socket. Ready when all of them are written. Adds the number of written bytes to `written`.
    pub(in crate::resp) fn poll_write(
        logged: Logged<&mut Self>,
        stream: &mut Stream,
        budget: &mut ConnectionBudget,
        written: &mut usize,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let out = logged.into_inner();
        // Reset below if everything is written.
        out.is_blocked = true;
        loop {
            let is_current = out.queue.is_empty();
            let chunk = out.queue.front_mut().unwrap_or(&mut out.current);
            if !chunk.bytes.is_empty() {
                match ready!(Pin::new(&mut *stream).poll_write(context, &chunk.bytes))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    bytes => {
                        *written += bytes;
                        chunk.bytes.advance(bytes);
                        out.sampled_at -= if is_current { bytes.cast_signed() } else { 0 };
                    }
                }
            } else if let Some(chunk) = out.queue.pop_front() {
                out.queued_bytes -= chunk.reserved;
                budget.release(chunk.reserved);
            } else {
                // TLS may still buffer encrypted bytes.
                ready!(Pin::new(stream).poll_flush(context))?;
                out.is_blocked = false;
                budget.stop_waiting();
                out.current.large.clear();
                if out.current.bytes.capacity() > 2 * CHUNK_BYTES {
                    out.current.bytes = BytesMut::new();
                }
                return Poll::Ready(Ok(()));
            }
        }
    }

    /// Queues the current chunk, so that more replies can be added. Returns `false` if the chunk does not fit into the
    /// budget for unread replies.
    pub(in crate::resp) fn enqueue(&mut self, budget: &mut ConnectionBudget) -> bool {
        let bytes = self.current.bytes.len();
        if self.queued_bytes + bytes > budget.reply_bytes_max() || budget.reserve(bytes).is_err() {
            return false;
        }
        self.queued_bytes += bytes;
        self.sampled_at -= bytes.cast_signed();
        self.current.reserved = bytes;
        // These bytes are now reserved in `budget`, so the reservations in `frontend::transit` are released.
        self.current.large.clear();
        self.queue.push_back(std::mem::take(&mut self.current));
        true
    }
}
