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
    api::idle::Entry,
    security::Stream,
    transport::{Frames, Keepalive, PREAMBLE},
};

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
    connection.write_all(&PREAMBLE).await?;
    connection.flush().await?;
    let mut link = Link {
        frames: Frames::new(connection),
        watch: Keepalive::new(Arc::clone(&parts.clock)),
        parts,
        ready: VecDeque::new(),
    };
    poll_fn(|context| link.poll(context)).await
}

struct Link {
    frames: Frames<Stream>,
    watch: Keepalive,
    parts: Arc<PeerParts>,
    ready: VecDeque<peer::ReplyBatch>,
}

impl Link {
    /// Completes when the connection ends.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            // Backpressure: no batch is read while the send buffer is full.
            while !self.frames.is_full()
                && let Poll::Ready(frame) = self.frames.poll_read(context)
            {
                match frame {
                    Some(frame) => self.take(&frame?)?,
                    None => return Poll::Ready(Ok(())),
                }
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

    fn take(&mut self, frame: &Bytes) -> io::Result<()> {
        if frame.is_empty() {
            return Ok(());
        }
        let answered = self.parts.handle_frame(frame, &mut self.ready);
        answered.map_err(io::Error::other)?;
        for replies in self.ready.drain(..) {
            self.frames.send(&replies);
        }
        Ok(())
    }
}
