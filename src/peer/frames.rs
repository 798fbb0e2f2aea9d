//! The accepting end of a framed link: a connection on which a peer sends batches of operations as length-prefixed
//! frames, without HTTP/2. Batches are executed as they arrive, and their replies share one write. See
//! [`crate::transport`].

use std::{
    collections::VecDeque,
    future::poll_fn,
    io,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use shard_cache_proto::peer;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::PeerParts;
use crate::{
    clock::BoxFuture,
    frontend::idle::Entry,
    security::Stream,
    transport::{Frames, Keepalive, PREAMBLE},
};

/// While this many batches of replies wait for the write-ahead log, the link reads no further batch.
const WAITING_BATCHES_MAX: usize = 4;

/// Whether a connection with this first byte is a framed link. HTTP/2 connections start with another byte.
pub(super) const fn is_framed(first: u8) -> bool {
    first == PREAMBLE[0]
}

/// Serves a link until the peer closes it. The first byte has already been read.
pub(super) async fn serve(
    mut connection: Stream,
    entry: Entry,
    parts: Arc<PeerParts>,
) -> io::Result<()> {
    let mut preamble = PREAMBLE;
    connection.read_exact(&mut preamble[1..]).await?;
    // From here on, [`Keepalive`] monitors the connection instead of the idle timeout.
    entry.connection.note_bytes();
    drop(entry);
    if preamble != PREAMBLE {
        return Err(io::ErrorKind::InvalidData.into());
    }
    parts.check_recovered().map_err(io::Error::other)?;
    connection.write_all(&PREAMBLE).await?;
    connection.flush().await?;
    let mut link = Link {
        frames: Frames::new(connection),
        watch: Keepalive::new(Arc::clone(&parts.clock)),
        parts,
        ready: VecDeque::new(),
        has_yielded: false,
        disk: None,
    };
    poll_fn(|context| link.poll(context)).await
}

struct Link {
    frames: Frames<Stream>,
    watch: Keepalive,
    parts: Arc<PeerParts>,
    /// Replies that wait for the write-ahead log.
    ready: VecDeque<peer::ReplyBatch>,
    /// Whether the other tasks of the thread have had a turn since the replies were added.
    has_yielded: bool,
    /// Set while the replies wait for a slow disk.
    disk: Option<BoxFuture<()>>,
}

impl Link {
    /// Completes when the connection ends.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            // Backpressure: no batch is read while the send buffer is full, or replies wait.
            while !self.frames.is_full()
                && self.disk.is_none()
                && self.ready.len() < WAITING_BATCHES_MAX
                && let Poll::Ready(frame) = self.frames.poll_read(context)
            {
                match frame {
                    Some(frame) => self.take(&frame?)?,
                    None => return Poll::Ready(Ok(())),
                }
            }
            let is_blocked = self.ready.len() >= WAITING_BATCHES_MAX;
            self.poll_commit(context);
            if is_blocked && self.ready.is_empty() {
                continue;
            }
            if self.frames.is_full() {
                ready!(self.frames.poll_write(context))?;
                continue;
            }
            if let Poll::Ready(written) = self.frames.poll_write(context) {
                written?;
            }
            ready!(self.watch.poll_interval(context, &mut self.frames))?;
        }
    }

    /// Sends the replies that wait, as soon as the write-ahead log allows it.
    fn poll_commit(&mut self, context: &mut Context<'_>) {
        let wal = &self.parts.wal;
        if self.ready.is_empty() {
            return;
        }
        if self.disk.is_none() {
            // The other connections of this thread append first, so that they share one write.
            if wal.has_unwritten() && !std::mem::replace(&mut self.has_yielded, true) {
                return context.waker().wake_by_ref();
            }
            self.disk = wal.commit();
        }
        if let Some(disk) = &mut self.disk {
            if disk.as_mut().poll(context).is_pending() {
                return;
            }
            // Batches may have arrived meanwhile.
            context.waker().wake_by_ref();
        }
        (self.disk, self.has_yielded) = (None, false);
        self.send_ready();
    }

    fn send_ready(&mut self) {
        for mut replies in self.ready.drain(..) {
            replies.durable_mark = self.parts.wal.durable_mark();
            self.frames.send(&replies);
        }
    }

    fn take(&mut self, frame: &Bytes) -> io::Result<()> {
        if frame.is_empty() {
            return Ok(());
        }
        let answered = self.parts.handle_frame(frame, &mut self.ready);
        answered.map_err(io::Error::other)?;
        let wal = &self.parts.wal;
        if !wal.has_unwritten() && !wal.is_behind() {
            self.send_ready();
        }
        Ok(())
    }
}
