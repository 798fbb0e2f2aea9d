//! Client and peer connections that carry HTTP/2, tuned for few write system calls.
//!
//! If the socket supports vectored writes, `h2` sends every frame above 256 bytes with a separate write. Without
//! vectored writes, it copies frames of up to 1024 bytes into one buffer, so that many responses share a write. A
//! larger frame still needs a separate write, and flushes the buffer first.
//!
//! Client connections therefore disable vectored writes, and also split responses into small frames
//! (`grpc::respond`). Both measures are needed: either one alone would make responses of about 1 KiB slower.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::idle::Entry;
use crate::security::Stream;

/// A connection that records its activity for the idle timeout.
pub(crate) struct Socket {
    pub(crate) stream: Stream,
    pub(crate) entry: Entry,
    /// The first bytes of the connection, which were read to detect its protocol. Reads return them first.
    pub(crate) first: BytesMut,
    /// Whether the socket tells `h2` that it supports vectored writes: `false` for clients and `true` for peers.
    pub(crate) is_write_vectored: bool,
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.first.is_empty() {
            let bytes = self.first.len().min(buffer.remaining());
            buffer.put_slice(&self.first.split_to(bytes));
            return Poll::Ready(Ok(()));
        }
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if buffer.filled().len() > before {
            self.entry.connection.note_bytes();
        }
        read
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.is_write_vectored
    }
}
