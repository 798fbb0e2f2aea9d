//! The accepting end of a framed link: a connection on which a peer sends batches of operations as length-prefixed
//! frames, without HTTP/2. Batches are executed as they arrive, and their replies share one write. See
//! [`crate::transport`].

use std::{
    collections::VecDeque,
    future::poll_fn,
    io, mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{PeerParts, ReplyBatches};
use crate::{
    frontend::idle::Entry,
    security::Stream,
    transport::{Frames, Keepalive, PREAMBLE},
    wal::{Commit, Logged},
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
        commit: None,
    };
    poll_fn(|context| link.poll(context)).await
}

struct Link {
    frames: Frames<Stream>,
    watch: Keepalive,
    parts: Arc<PeerParts>,
    /// Replies that wait for the write-ahead log.
    ready: ReplyBatches,
    /// Whether the other tasks of the thread have had a turn since the replies were added.
    has_yielded: bool,
    /// Replies that wait for a slow disk.
    commit: Option<Commit<ReplyBatches>>,
}

impl Link {
    /// Completes when the connection ends.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            // Backpressure: no batch is read while the send buffer is full, or replies wait.
            while !self.frames.is_full()
                && self.commit.is_none()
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
        let (wal, has_waited) = (&self.parts.wal, self.commit.is_some());
        let mut commit = match self.commit.take() {
            Some(commit) => commit,
            None if self.ready.is_empty() => return,
            // The other connections of this thread append first, so that they share one write.
            None if wal.has_unwritten() && !mem::replace(&mut self.has_yielded, true) => {
                return context.waker().wake_by_ref();
            }
            None => wal.commit(mem::take(&mut self.ready)),
        };
        let Poll::Ready(logged) = Pin::new(&mut commit).poll(context) else {
            self.commit = Some(commit);
            return;
        };
        if has_waited {
            // Batches may have arrived meanwhile.
            context.waker().wake_by_ref();
        }
        self.has_yielded = false;
        self.send(logged);
    }

    /// Sends all replies that have waited.
    fn send(&mut self, logged: Logged<ReplyBatches>) {
        let mut logged = self.parts.with_durable_mark(logged);
        while let Some(replies) = logged.pop_front() {
            self.frames.send(replies);
        }
        // Keeps the allocation. No reply has been added, because a link reads nothing while it waits for the disk.
        self.ready = logged.into_inner();
    }

    fn take(&mut self, frame: &Bytes) -> io::Result<()> {
        if frame.is_empty() {
            return Ok(());
        }
        let answered = self.parts.handle_frame(frame, &mut self.ready);
        answered.map_err(io::Error::other)?;
        match self.parts.wal.try_commit(mem::take(&mut self.ready)) {
            Ok(logged) => self.send(logged),
            Err(waiting) => self.ready = waiting,
        }
        Ok(())
    }
}
