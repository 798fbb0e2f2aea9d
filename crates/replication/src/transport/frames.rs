//! Framing of links, the long-lived TCP connections that carry operations on keys between nodes. A frame is a length of
//! four bytes in big-endian order, followed by a protobuf message.
//!
//! Links do not use gRPC, because tonic, hyper and h2 would account for a third of the CPU time that the nodes spend on
//! a quorum write. Here one task reads and writes a connection, and everything that is queued goes out in one write.
//!
//! Both sides begin with [`PREAMBLE`], which distinguishes a link from gRPC calls, which arrive on the same port. As
//! keepalive, each side sends an empty frame every second. A side that has received nothing for two seconds closes the
//! connection.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_core::Stream;
use prost::Message;
use shard_cache_proto::peer;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio_util::io::poll_read_buf;

use crate::{
    clock::{BoxFuture, Clock, Monotonic, until_tick},
    security::PeerSecurity,
    transport::{MESSAGE_BYTES_MAX, dial::LinkConnection, peer_link::Outgoing, wire::expected},
    wal::Logged,
};

/// The first bytes of a link in each direction.
pub const PREAMBLE: [u8; 8] = *b"SCFRAME1";
/// Interval between the empty frames of each side. A message does not replace the next one, because the gap after the
/// message could then reach two intervals, and so [`SILENCE_MAX`].
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// A connection is closed after this long without data from the other side: two keepalive intervals, each of which is
/// shorter by the lateness of the previous timer.
const SILENCE_MAX: Duration = Duration::from_millis(1900);
/// If a keepalive is this late, the other side may have closed the connection. The link then only reads for `RESUME_PAUSE`,
/// because operations that it sends on a closed connection have an unknown outcome.
const OVERDUE_MAX: Duration = Duration::from_millis(800);
const RESUME_PAUSE: Duration = Duration::from_millis(20);
/// Size of the length in front of a message, in bytes.
const LENGTH_BYTES: usize = 4;
/// If the write buffer reaches this size in bytes, further batches stay in the queue of the link, which is bounded.
const WRITE_BYTES_MAX: usize = 256 * 1024;
/// Minimum free space in the read buffer before each read, in bytes.
const READ_BYTES: usize = 16 * 1024;
/// Typical size of the reply to a write, in bytes.
const REPLY_BYTES: usize = 16;

/// A connection that carries frames in both directions.
pub struct Frames<S> {
    socket: S,
    incoming: BytesMut,
    outgoing: BytesMut,
    /// Whether data was received in the current keepalive interval.
    has_received: bool,
}

impl<S> Frames<S> {
    pub fn new(socket: S) -> Self {
        Self {
            socket,
            incoming: BytesMut::new(),
            outgoing: BytesMut::new(),
            has_received: false,
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Frames<S> {
    /// Appends a message to the write buffer.
    pub fn send(&mut self, message: Logged<impl Message>) {
        self.send_frame(|out| message.into_inner().encode_raw(out));
    }

    /// Appends what `put` encodes to the write buffer.
    fn send_frame(&mut self, put: impl FnOnce(&mut BytesMut)) {
        let begin = self.outgoing.len();
        self.outgoing.put_u32(0);
        put(&mut self.outgoing);
        // The length always fits, because messages are limited to far less than 4 GiB.
        let length = self.outgoing.len() - begin - LENGTH_BYTES;
        let length = u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
        self.outgoing[begin..begin + LENGTH_BYTES].copy_from_slice(&length);
    }

    /// Whether the write buffer is full. If so, call [`Self::poll_write`] before you send or read further messages.
    pub fn is_full(&self) -> bool {
        self.outgoing.len() >= WRITE_BYTES_MAX
    }

    /// Writes the buffer to the connection, as far as flow control permits.
    pub fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.outgoing.is_empty() {
            let written = Pin::new(&mut self.socket).poll_write(context, &self.outgoing);
            match ready!(written)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.outgoing.advance(written),
            }
        }
        // TLS may still buffer encrypted data.
        Pin::new(&mut self.socket).poll_flush(context)
    }

    /// Returns the next message, still encoded. An empty message is a keepalive. Returns `None` if the other side has
    /// closed the connection.
    pub fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
        loop {
            match take_frame(&mut self.incoming) {
                Ok(Some(frame)) => return Poll::Ready(Some(Ok(frame))),
                Ok(None) => {}
                Err(error) => return Poll::Ready(Some(Err(error))),
            }
            self.incoming.reserve(READ_BYTES);
            let read = poll_read_buf(Pin::new(&mut self.socket), context, &mut self.incoming);
            match ready!(read) {
                Ok(0) => return Poll::Ready(None),
                Ok(_) => self.has_received = true,
                Err(error) => return Poll::Ready(Some(Err(error))),
            }
        }
    }
}

/// Removes the first frame from the buffer. `None` if it is incomplete.
fn take_frame(incoming: &mut BytesMut) -> io::Result<Option<Bytes>> {
    let Some(length) = incoming.first_chunk::<LENGTH_BYTES>() else {
        return Ok(None);
    };
    let length = u32::from_be_bytes(*length) as usize;
    if length > MESSAGE_BYTES_MAX {
        let limit = format!("a frame of {length} bytes, the limit is {MESSAGE_BYTES_MAX}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, limit));
    }
    if incoming.len() < LENGTH_BYTES + length {
        return Ok(None);
    }
    incoming.advance(LENGTH_BYTES);
    Ok(Some(incoming.split_to(length).freeze()))
}

/// Connects to a peer and exchanges preambles. Has no timeout: drop the future to cancel it.
pub(super) async fn connect(
    address: SocketAddr,
    security: &PeerSecurity,
    clock: Arc<dyn Clock>,
) -> io::Result<LinkConnection> {
    let mut socket = security.connect(address).await?;
    socket.write_all(&PREAMBLE).await?;
    socket.flush().await?;
    let mut answer = [0; PREAMBLE.len()];
    socket.read_exact(&mut answer).await?;
    if answer != PREAMBLE {
        return Err(io::ErrorKind::InvalidData.into());
    }
    Ok(Box::new(move |outgoing| {
        Box::pin(FramedReplies {
            frames: Frames::new(socket),
            outgoing,
            watch: Keepalive::new(clock),
            resuming: None,
        })
    }))
}

/// The coordinator's side of a link: sends the batches of `outgoing`, and yields the replies. Dropping it closes the
/// connection.
struct FramedReplies<S> {
    frames: Frames<S>,
    outgoing: Outgoing,
    watch: Keepalive,
    /// Set while the link only reads, after a pause of this process.
    resuming: Option<BoxFuture<()>>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> FramedReplies<S> {
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            while !self.frames.is_full() {
                match self.outgoing.poll_batch(context) {
                    Poll::Ready(Some(batch)) => self.frames.send_frame(|out| batch.put(out)),
                    Poll::Ready(None) => {
                        return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
                    }
                    Poll::Pending => {
                        // The queue wakes this task when there is another batch.
                        ready!(self.frames.poll_write(context))?;
                        return Poll::Pending;
                    }
                }
            }
            ready!(self.frames.poll_write(context))?;
        }
    }

    /// Whether the link must not send yet, because this process was paused.
    fn is_resuming(&mut self, context: &mut Context<'_>) -> bool {
        let Keepalive { clock, due, .. } = &mut self.watch;
        let now = clock.monotonic();
        if now > *due + OVERDUE_MAX {
            (*due, self.resuming) = (now, Some(clock.sleep(RESUME_PAUSE)));
        }
        (self.resuming).take_if(|it| it.as_mut().poll(context).is_ready());
        self.resuming.is_some()
    }

    fn poll_reply(&mut self, context: &mut Context<'_>) -> Poll<io::Result<peer::ReplyBatch>> {
        let is_resuming = self.is_resuming(context);
        if !is_resuming && let Poll::Ready(Err(error)) = self.poll_send(context) {
            return Poll::Ready(Err(error));
        }
        loop {
            if let Poll::Ready(frame) = self.frames.poll_read(context) {
                let frame = frame.ok_or(io::ErrorKind::UnexpectedEof)??;
                if frame.is_empty() {
                    continue;
                }
                let mut batch = peer::ReplyBatch {
                    replies: Vec::with_capacity(expected(&frame, REPLY_BYTES)),
                    ..Default::default()
                };
                batch.merge(frame)?;
                return Poll::Ready(Ok(batch));
            }
            if is_resuming {
                return Poll::Pending;
            }
            ready!(self.watch.poll_interval(context, &mut self.frames))?;
            if let Poll::Ready(Err(error)) = self.frames.poll_write(context) {
                return Poll::Ready(Err(error));
            }
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream for FramedReplies<S> {
    type Item = peer::ReplyBatch;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_reply(context).map(Result::ok)
    }
}

/// Keepalive of a connection: sends empty frames, and detects that the other side is silent.
///
/// Intervals end at full seconds of the wall clock, so that a node handles the keepalives of all its links together.
pub struct Keepalive {
    clock: Arc<dyn Clock>,
    next: BoxFuture<()>,
    /// The planned end of the present interval.
    due: Monotonic,
    /// The planned length of the present interval. It excludes pauses of this process, in which it cannot receive.
    interval: Duration,
    /// The total length of the consecutive intervals without data from the other side.
    silence: Duration,
}

impl Keepalive {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let interval = until_tick(clock.wall_millis(), KEEPALIVE_INTERVAL);
        Self {
            next: clock.sleep(interval),
            due: clock.monotonic() + interval,
            clock,
            interval,
            silence: Duration::ZERO,
        }
    }

    /// Completes at the end of each keepalive interval. Returns an error if the connection must be closed. This
    /// appends a keepalive to the write buffer, so call `Frames::poll_write` afterwards.
    pub fn poll_interval<S>(
        &mut self,
        context: &mut Context<'_>,
        frames: &mut Frames<S>,
    ) -> Poll<io::Result<()>> {
        ready!(self.next.as_mut().poll(context));
        frames.outgoing.put_u32(0);
        self.silence = if std::mem::take(&mut frames.has_received) {
            Duration::ZERO
        } else {
            self.silence + self.interval
        };
        self.interval = until_tick(self.clock.wall_millis(), KEEPALIVE_INTERVAL);
        self.next = self.clock.sleep(self.interval);
        self.due = self.clock.monotonic() + self.interval;
        if self.silence >= SILENCE_MAX {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use proptest::prelude::*;
    use tokio::io::DuplexStream;

    use super::*;

    proptest! {
        #[test]
        fn messages_arrive_in_any_fragmentation(
            lengths in prop::collection::vec(0usize..300, 1..8),
            cuts in prop::collection::vec(1usize..100, 1..40),
        ) {
            let sent: Vec<Vec<u8>> = lengths
                .iter()
                .enumerate()
                .map(|(number, length)| vec![number as u8; *length])
                .collect();
            let mut bytes = BytesMut::new();
            for message in &sent {
                bytes.put_u32(message.len() as u32);
                bytes.put_slice(message);
            }
            let (mut incoming, mut received, mut cuts) = (BytesMut::new(), Vec::new(), cuts.iter().cycle());
            while !bytes.is_empty() {
                let cut = cuts.next().copied().unwrap_or(1).min(bytes.len());
                incoming.extend_from_slice(&bytes.split_to(cut));
                while let Some(frame) = take_frame(&mut incoming).unwrap() {
                    received.push(frame.to_vec());
                }
            }
            prop_assert_eq!(received, sent);
            prop_assert!(incoming.is_empty());
        }
    }

    #[test]
    fn a_frame_above_the_limit_is_rejected_before_it_is_received() {
        let mut incoming = BytesMut::new();
        incoming.put_u32(MESSAGE_BYTES_MAX as u32);
        assert!(matches!(take_frame(&mut incoming), Ok(None)));
        incoming.clear();
        incoming.put_u32(MESSAGE_BYTES_MAX as u32 + 1);
        assert!(take_frame(&mut incoming).is_err());
    }

    /// A clock whose timers fire immediately.
    struct ImmediateClock;

    impl Clock for ImmediateClock {
        fn monotonic(&self) -> Monotonic {
            Monotonic::ZERO
        }

        fn wall_millis(&self) -> u64 {
            0
        }

        fn sleep(&self, _duration: Duration) -> BoxFuture<()> {
            Box::pin(std::future::ready(()))
        }
    }

    /// One side of a connection, whose keepalive intervals end on demand.
    struct Side {
        frames: Frames<DuplexStream>,
        keepalive: Keepalive,
    }

    impl Side {
        fn pair() -> [Self; 2] {
            <[_; 2]>::from(tokio::io::duplex(READ_BYTES)).map(|socket| Self {
                frames: Frames::new(socket),
                keepalive: Keepalive::new(Arc::new(ImmediateClock)),
            })
        }

        fn flush(&mut self) {
            let mut context = Context::from_waker(Waker::noop());
            let written = self.frames.poll_write(&mut context);
            assert!(matches!(written, Poll::Ready(Ok(()))));
        }

        fn end_interval(&mut self) -> Result<(), io::ErrorKind> {
            let mut context = Context::from_waker(Waker::noop());
            while let Poll::Ready(Some(Ok(_frame))) = self.frames.poll_read(&mut context) {}
            let ended = self.keepalive.poll_interval(&mut context, &mut self.frames);
            self.flush();
            match ended {
                Poll::Ready(ended) => ended.map_err(|error| error.kind()),
                Poll::Pending => unreachable!("timers fire immediately"),
            }
        }
    }

    #[test]
    fn a_connection_is_closed_after_two_silent_intervals() {
        let [mut sender, mut receiver] = Side::pair();
        assert_eq!(sender.end_interval(), Ok(()));
        assert_eq!(receiver.end_interval(), Ok(()));
        assert_eq!(receiver.end_interval(), Ok(()), "one silent interval");
        assert_eq!(receiver.end_interval(), Err(io::ErrorKind::TimedOut));
    }

    #[test]
    fn an_idle_connection_stays_open_in_any_order_of_the_timers() {
        const SECONDS: u8 = 4;
        for order in 0..1u8 << SECONDS {
            let mut sides = Side::pair();
            for second in 0..SECONDS {
                let first = usize::from(order >> second & 1);
                for index in [first, 1 - first] {
                    let side = &mut sides[index];
                    assert_eq!(side.end_interval(), Ok(()), "order {order:b}");
                    if second == 0 {
                        side.frames.send_frame(|out| out.put_u8(1));
                        side.flush();
                    }
                }
            }
        }
    }
}
