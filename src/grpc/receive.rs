//! Receives the request messages of a gRPC call.
//!
//! Each message has a prefix with a compression flag and its length. A message above the size limit of the method is
//! rejected when its prefix arrives.
//!
//! Most calls have a single message that arrives in one piece. It is neither copied nor buffered. Other messages
//! reserve room in the transit budget before they are buffered, and keep the room until the call ends. This budget
//! limits the memory for large requests and responses. See [`crate::frontend::transit`].

use std::{future::poll_fn, pin::Pin, sync::Arc, time::Duration};

use bytes::{Buf as _, Bytes, BytesMut};
use http_body::Body;
use prost::Message;
use tonic::{Status, transport::server::TcpConnectInfo};

use super::encoding::{Encoding, INFLATION_MAX};
use crate::{
    clock::Clock,
    frontend::{
        convert::Invalid,
        limits::MessageLimit,
        status::ApiError,
        transit::{Reservation, SMALL_BYTES, STREAM_WINDOW_BYTES, Transit},
    },
};

/// Time between checks of a stalled message: one that is incomplete and receives no more data.
///
/// If a check finds that requests wait for room in the part of the transit budget that all connections share, the
/// stalled message is rejected, which releases its reservation.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Number of checks after which a stalled message is rejected even if all requests that wait for room belong to its own
/// connection. The node waits longer in this case, because the client may just be sending another message over a slow
/// uplink.
const CONNECTION_CHECKS: u32 = 10;

/// Length of a message's prefix: one byte for the compression flag, and four for the length.
const PREFIX_BYTES: usize = 5;

/// The client of a connection, and the connection's share of the transit budget, which limits the memory for large
/// messages.
pub(super) struct Caller {
    pub(super) from: TcpConnectInfo,
    pub(super) origin: crate::frontend::Origin,
    /// Whether the connection has a valid client certificate.
    pub(super) is_certified: bool,
    pub(super) transit: Transit,
    pub(super) clock: Arc<dyn Clock>,
}

/// The messages of a call.
pub(super) struct Messages<B> {
    body: B,
    encoding: Encoding,
    bound: MessageLimit,
    caller: Arc<Caller>,
    /// Data that has arrived, but is not consumed yet.
    buffered: Bytes,
    /// Reservation for the current message.
    room: Reservation,
}

/// A message, its encoded form, and the reservation for it.
pub(super) struct Received<M> {
    pub(super) message: M,
    pub(super) encoded: Bytes,
    pub(super) room: Reservation,
}

impl<M> Received<M> {
    /// Drops the encoded form, which may be as large as the message.
    pub(super) fn into_message(self) -> (M, Reservation) {
        (self.message, self.room)
    }
}

impl<B: Body<Data = Bytes, Error = Status> + Unpin> Messages<B> {
    pub(super) const fn new(
        body: B,
        encoding: Encoding,
        bound: MessageLimit,
        caller: Arc<Caller>,
    ) -> Self {
        Self {
            body,
            encoding,
            bound,
            caller,
            buffered: Bytes::new(),
            room: Reservation::EMPTY,
        }
    }

    /// Reads the message of a call that must have exactly one.
    pub(super) async fn single<M: Message + Default>(mut self) -> Result<Received<M>, Status> {
        let encoded = self
            .read()
            .await?
            .ok_or_else(|| wrong_message_count("none"))?;
        if !self.at_end().await? {
            return Err(wrong_message_count("more than one"));
        }
        Ok(Received {
            message: decode(encoded.clone())?,
            encoded,
            room: self.room,
        })
    }

    /// Reads the next message. `None` at the end of the call.
    pub(super) async fn next<M: Message + Default>(&mut self) -> Result<Option<M>, Status> {
        self.read().await?.map(decode).transpose()
    }

    async fn read(&mut self) -> Result<Option<Bytes>, Status> {
        if self.at_end().await? {
            return Ok(None);
        }
        let mut prefix = self.read_exact(PREFIX_BYTES).await?;
        let (flag, length) = (prefix.get_u8(), prefix.get_u32() as usize);
        let bound = self.bound;
        if length > bound.bytes_max() {
            let size = length;
            return Err(invalid(Invalid::LongMessage { size, bound }));
        }
        let is_compressed = match flag {
            0 => false,
            1 if self.encoding == Encoding::Identity => return Err(unknown_compression()),
            1 => true,
            _ => return Err(malformed(format!("its first byte is {flag}, not 0 or 1"))),
        };
        if !is_compressed {
            if self.buffered.len() < length {
                // Incomplete small messages also need a reservation, because a client could otherwise use memory
                // outside the budget by leaving many of them unfinished.
                self.reserve(length.max(SMALL_BYTES + 1)).await?;
            }
            return Ok(Some(self.read_exact(length).await?));
        }
        let most = length.saturating_mul(INFLATION_MAX).min(bound.bytes_max());
        self.reserve(length.max(most)).await?;
        let message = self.read_exact(length).await?;
        let message = self.encoding.inflate(&message, bound).map_err(invalid)?;
        self.room.shrink_to(message.len());
        Ok(Some(message))
    }

    async fn reserve(&mut self, bytes: usize) -> Result<(), Status> {
        self.room = Reservation::EMPTY;
        let transit = &self.caller.transit;
        let room = transit.admit(bytes, STREAM_WINDOW_BYTES as usize).await;
        self.room = room.map_err(ApiError::from)?;
        Ok(())
    }

    /// Whether the call has no more data. Waits until this is known.
    async fn at_end(&mut self) -> Result<bool, Status> {
        while self.buffered.is_empty() {
            match self.frame().await? {
                Some(data) => self.buffered = data,
                None => return Ok(true),
            }
        }
        Ok(false)
    }

    /// Reads `count` bytes.
    async fn read_exact(&mut self, count: usize) -> Result<Bytes, Status> {
        if self.buffered.len() >= count {
            return Ok(self.buffered.split_to(count));
        }
        let mut gathered = BytesMut::with_capacity(count);
        loop {
            let missing = count - gathered.len();
            let part = self.buffered.split_to(missing.min(self.buffered.len()));
            gathered.extend_from_slice(&part);
            if gathered.len() == count {
                return Ok(gathered.freeze());
            }
            let more = self.frame().await?;
            self.buffered = more.ok_or_else(|| malformed("it is incomplete".to_owned()))?;
        }
    }

    /// The next data of the body. `None` at its end.
    async fn frame(&mut self) -> Result<Option<Bytes>, Status> {
        while !self.body.is_end_stream() {
            let frame = poll_fn(|context| Pin::new(&mut self.body).poll_frame(context));
            let frame = if self.room.is_empty() {
                frame.await
            } else {
                tokio::select! {
                    biased;
                    frame = frame => frame,
                    () = must_release_room(&self.caller) => {
                        return Err(ApiError::from(self.caller.transit.reject()).into());
                    }
                }
            };
            match frame {
                Some(frame) => {
                    if let Ok(data) = frame?.into_data() {
                        return Ok(Some(data));
                    }
                }
                None => break,
            }
        }
        Ok(None)
    }
}

/// Completes when other requests need the room that a stalled message has reserved in the transit budget. The caller
/// drops this future when more data of the message arrives.
async fn must_release_room(caller: &Caller) {
    for check in 1u32.. {
        caller.clock.sleep(CHECK_INTERVAL).await;
        let transit = &caller.transit;
        if transit.has_waiters() || check >= CONNECTION_CHECKS && transit.connection_has_waiters() {
            return;
        }
    }
}

pub(super) fn decode<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message).map_err(|error| malformed(error.to_string()))
}

fn invalid(invalid: Invalid) -> Status {
    ApiError::from(invalid).into()
}

fn malformed(reason: String) -> Status {
    invalid(Invalid::Malformed { reason })
}

/// The error for a call with no message or with several. The gRPC specification requires the status `UNIMPLEMENTED`.
fn wrong_message_count(count: &str) -> Status {
    Status::unimplemented(format!(
        "this method takes one message, but the client has sent {count}: nothing was done"
    ))
}

/// The error for a compressed message without `grpc-encoding`. The gRPC specification requires the status `INTERNAL`,
/// although the client has caused the error.
fn unknown_compression() -> Status {
    Status::internal("the message is compressed, but grpc-encoding does not name the compression")
}

#[cfg(test)]
mod tests {
    use std::{
        collections::VecDeque,
        future::Future,
        pin::pin,
        task::{Context, Poll, Waker},
    };

    use http_body::Frame;
    use proptest::prelude::*;
    use shard_cache_proto::cache::GetRequest;
    use tonic::Code;

    use super::*;
    use crate::{clock::SystemClock, frontend::Limits, telemetry::Metrics};

    struct Frames(VecDeque<Bytes>);

    impl Body for Frames {
        type Data = Bytes;
        type Error = Status;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _context: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
            Poll::Ready(self.0.pop_front().map(|data| Ok(Frame::data(data))))
        }

        fn is_end_stream(&self) -> bool {
            self.0.is_empty()
        }
    }

    fn received(frames: impl IntoIterator<Item = Vec<u8>>) -> Result<GetRequest, Code> {
        let frames = Frames(frames.into_iter().map(Bytes::from).collect());
        let bound = MessageLimit::of_key(&Limits::for_tests());
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
        let caller = Arc::new(Caller {
            from: TcpConnectInfo {
                local_addr: None,
                remote_addr: None,
            },
            origin: crate::frontend::Origin::new(crate::telemetry::Api::Grpc, None),
            is_certified: false,
            transit: Transit::new(Arc::clone(&clock), &Metrics::new(), u64::MAX),
            clock,
        });
        let only = pin!(Messages::new(frames, Encoding::Identity, bound, caller).single());
        match only.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(received) => received
                .map(|received: Received<_>| received.message)
                .map_err(|status| status.code()),
            Poll::Pending => unreachable!("all frames are there"),
        }
    }

    fn request() -> GetRequest {
        GetRequest {
            key: "key".to_owned(),
            explain: true,
            ..GetRequest::default()
        }
    }

    fn encoded(flag: u8) -> Vec<u8> {
        let message = request().encode_to_vec();
        let mut bytes = vec![flag];
        bytes.extend_from_slice(&u32::try_from(message.len()).unwrap().to_be_bytes());
        bytes.extend(message);
        bytes
    }

    proptest! {
        #[test]
        fn a_message_can_arrive_in_any_pieces(cuts in prop::collection::vec(0usize..20, 0..6)) {
            let (mut rest, mut frames) = (encoded(0), Vec::new());
            for cut in cuts {
                let after = rest.split_off(cut.min(rest.len()));
                frames.push(std::mem::replace(&mut rest, after));
            }
            frames.push(rest);
            prop_assert_eq!(received(frames), Ok(request()));
        }

        #[test]
        fn junk_is_refused_without_a_panic(frames in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 0..4)) {
            drop(received(frames));
        }
    }

    #[test]
    fn a_call_has_exactly_one_message() {
        assert_eq!(received([]), Err(Code::Unimplemented));
        assert_eq!(received([vec![]]), Err(Code::Unimplemented));
        let two = [encoded(0), encoded(0)];
        assert_eq!(received([two.concat()]), Err(Code::Unimplemented));
        assert_eq!(received(two), Err(Code::Unimplemented));
    }

    #[test]
    fn malformed_messages_are_errors_of_the_client() {
        assert_eq!(received([vec![0, 0]]), Err(Code::InvalidArgument));
        assert_eq!(received([encoded(2)]), Err(Code::InvalidArgument));
        let mut short = encoded(0);
        short.pop();
        assert_eq!(received([short]), Err(Code::InvalidArgument));
        let key = vec![0, 0, 0, 0, 4, 0x0a, 2, 0xff, 0xfe];
        assert_eq!(received([key]), Err(Code::InvalidArgument), "no UTF-8");
        assert_eq!(received([encoded(1)]), Err(Code::Internal), "no encoding");
    }

    #[test]
    fn a_long_message_is_rejected_by_its_prefix() {
        let huge = vec![0, 0xff, 0xff, 0xff, 0xff];
        assert_eq!(received([huge]), Err(Code::InvalidArgument));
    }
}
