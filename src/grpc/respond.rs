//! Encodes the responses to gRPC calls: uncompressed messages, then the status. A large value is sent from the store's
//! memory, without a copy.

use std::{
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{BufMut, Bytes, BytesMut};
use futures_core::Stream;
use http::{HeaderMap, HeaderName, HeaderValue, Response, header::CONTENT_TYPE};
use http_body::{Body, Frame};
use prost::{
    Message,
    encoding::{WireType, encode_key, encode_varint},
};
use shard_cache_proto::cache::{GetResponse, get_response::Data};
use tonic::Status;

use super::large_responses::hold_room;
use crate::{
    frontend::{rejections, transit::Reservation},
    store::Form,
    telemetry::striped::Count,
};

/// Maximum size of the data in an HTTP/2 frame, in bytes. `h2` copies frames of up to 1024 bytes, including their
/// header, into one buffer, and sends the buffer with a single write. See [`crate::frontend::socket`].
const FRAME_BYTES_MAX: usize = 1000;

/// Length of a message's prefix: one byte for the compression flag, and four for the length.
pub(super) const PREFIX_BYTES: usize = 5;

/// Upper bound for the size of a protobuf field's header (field number and length), in bytes.
const FIELD_BYTES_MAX: usize = 16;
/// Minimum size of a value that is sent without a copy, in bytes. Copying a smaller value is cheaper than sharing its
/// memory.
const SHARED_BYTES_MIN: usize = 4 * 1024;
const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_STATUS_OK: HeaderValue = HeaderValue::from_static("0");

pub(super) type GrpcResponse = Response<ResponseBody>;

/// The encoded messages of a server stream.
type Messages = Pin<Box<dyn Stream<Item = Result<Bytes, Status>> + Send>>;

/// Responds with one message, or with an error.
pub(super) fn respond<M: Message>(answer: Result<M, Status>, sent: &Count) -> GrpcResponse {
    respond_encoded(answer.map(|message| encoded(&message)), sent)
}

/// Like [`respond`], for a message that [`encoded`] has already encoded.
pub(super) fn respond_encoded(answer: Result<Bytes, Status>, sent: &Count) -> GrpcResponse {
    match answer {
        Ok(message) => {
            sent.inc_by(message.len() as u64);
            ok(ResponseBody::Message([message, Bytes::new(), Bytes::new()]))
        }
        Err(status) => refuse(status),
    }
}

/// Like [`respond`], for a message that has reserved memory in the transit budget, the memory limit for large requests
/// and responses (see the module `transit`).
pub(super) fn respond_reserved<M: Message>(
    answer: Result<(M, Reservation), Status>,
    sent: &Count,
) -> GrpcResponse {
    respond_encoded(
        answer.map(|(message, room)| hold_room(encoded(&message), room)),
        sent,
    )
}

/// Responds to a read. Large values are not copied.
pub(super) fn respond_get(
    answer: Result<(EncodedGetResponse, Reservation), Status>,
    sent: &Count,
) -> GrpcResponse {
    match answer {
        Ok((
            EncodedGetResponse {
                value: Some(value),
                rest,
            },
            room,
        )) if value.0.len() >= SHARED_BYTES_MIN => {
            let [head, value, tail] = shared(value, rest);
            sent.inc_by((head.len() + value.len() + tail.len()) as u64);
            let parts = [head, hold_room(value, room), tail];
            ok(ResponseBody::Message(parts))
        }
        answer => respond(answer.map(|(found, _)| GetResponse::from(found)), sent),
    }
}

/// Responds with a stream of messages.
pub(super) fn respond_stream<M: Message>(
    answers: impl Stream<Item = Result<M, Status>> + Send + 'static,
    sent: &Count,
) -> GrpcResponse {
    use futures_util::StreamExt as _;

    let sent = sent.clone();
    let encoded = answers.map(move |answer| {
        let message = encoded(&answer?);
        sent.inc_by(message.len() as u64);
        Ok(message)
    });
    ok(ResponseBody::Stream {
        messages: Box::pin(encoded),
        rest: Bytes::new(),
    })
}

/// Responds with an error status in the headers, and no body ("trailers-only").
pub(super) fn refuse(status: Status) -> GrpcResponse {
    let mut response = GrpcResponse::new(ResponseBody::End);
    *response.headers_mut() = rejections::headers(status);
    response
}

/// The error for a method that does not exist.
pub(super) fn unknown_method(path: &str) -> Status {
    Status::unimplemented(format!("unknown method {path}"))
}

fn ok(answer: ResponseBody) -> GrpcResponse {
    let mut response = Response::new(answer);
    response.headers_mut().insert(CONTENT_TYPE, GRPC);
    response
}

/// A message with its prefix, as a response contains it.
pub(super) fn encoded(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut bytes = BytesMut::with_capacity(PREFIX_BYTES + length);
    put_prefix(&mut bytes, length);
    message.encode_raw(&mut bytes);
    bytes.freeze()
}

pub(super) fn put_prefix(bytes: &mut impl BufMut, length: usize) {
    bytes.put_u8(0);
    // Messages are far below 4 GiB, because the sizes of values and batches are limited.
    bytes.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
}

/// Encodes a response without copying its value. Returns three parts: the bytes before the value, the value, and the
/// remaining fields. The fields of a protobuf message may have any order, so the value can come first.
fn shared((bytes, form): (Bytes, Form), rest: GetResponse) -> [Bytes; 3] {
    let number = value_field(&bytes, form);
    let mut field = BytesMut::with_capacity(FIELD_BYTES_MAX);
    encode_key(number, WireType::LengthDelimited, &mut field);
    encode_varint(bytes.len() as u64, &mut field);
    let rest = rest.encode_to_vec();
    let mut head = BytesMut::with_capacity(PREFIX_BYTES + field.len());
    put_prefix(&mut head, field.len() + bytes.len() + rest.len());
    head.extend_from_slice(&field);
    [head.freeze(), bytes, rest.into()]
}

/// The number of the field of `GetResponse` for a value. A value that is not valid UTF-8 is sent as bytes, because many
/// clients cannot decode a string field with it.
#[inline]
pub(super) fn value_field(bytes: &[u8], form: Form) -> u32 {
    let is_text = form == Form::Text && (bytes.is_ascii() || str::from_utf8(bytes).is_ok());
    if is_text { 2 } else { 3 }
}

/// The response to a Get. The value is separate, so that it need not be copied.
pub struct EncodedGetResponse {
    pub(super) value: Option<(Bytes, Form)>,
    /// All other fields.
    pub(super) rest: GetResponse,
}

impl EncodedGetResponse {
    /// Size of the value in bytes. The response reserves this much in the transit budget.
    pub(super) fn bytes(&self) -> usize {
        self.value.as_ref().map_or(0, |(bytes, _)| bytes.len())
    }
}

impl From<EncodedGetResponse> for GetResponse {
    fn from(EncodedGetResponse { value, rest }: EncodedGetResponse) -> Self {
        let data = value.map(|value| match text_or_bytes(value) {
            Ok(text) => Data::Value(text),
            Err(bytes) => Data::ValueBytes(bytes),
        });
        Self { data, ..rest }
    }
}

/// Returns `Ok` with the text if the value was stored as text and is valid UTF-8. Otherwise returns `Err` with its
/// bytes.
pub(super) fn text_or_bytes((bytes, form): (Bytes, Form)) -> Result<String, Bytes> {
    match form {
        Form::Text => String::from_utf8(bytes.into()).map_err(|error| error.into_bytes().into()),
        Form::Bytes => Err(bytes),
    }
}

/// The body of a response. It is sent in frames of at most `FRAME_BYTES_MAX` bytes.
pub(super) enum ResponseBody {
    /// One message in up to three parts. Bytes are removed from the parts as they are sent. The status `OK` follows.
    Message([Bytes; 3]),
    /// A stream of messages, then its status.
    Stream {
        messages: Messages,
        /// The rest of the current message.
        rest: Bytes,
    },
    End,
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let data = match &mut *self {
            Self::Message(parts) => parts.iter_mut().find(|part| !part.is_empty()),
            Self::Stream { messages, rest } => {
                if rest.is_empty() {
                    match ready!(messages.as_mut().poll_next(context)) {
                        Some(Ok(message)) => *rest = message,
                        Some(Err(status)) => return Poll::Ready(Some(Ok(self.end(Some(status))))),
                        None => return Poll::Ready(Some(Ok(self.end(None)))),
                    }
                }
                Some(rest)
            }
            Self::End => return Poll::Ready(None),
        };
        let frame = match data {
            Some(data) => Frame::data(data.split_to(data.len().min(FRAME_BYTES_MAX))),
            None => self.end(None),
        };
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::End)
    }
}

impl ResponseBody {
    /// The trailers with the status.
    fn end(&mut self, failure: Option<Status>) -> Frame<Bytes> {
        *self = Self::End;
        let Some(status) = failure else {
            let mut trailers = HeaderMap::with_capacity(1);
            trailers.insert(GRPC_STATUS, GRPC_STATUS_OK);
            return Frame::trailers(trailers);
        };
        let mut trailers = rejections::headers(status);
        trailers.remove(CONTENT_TYPE);
        Frame::trailers(trailers)
    }
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, task::Waker};

    use futures_util::stream;
    use tonic::Code;

    use super::*;

    /// Returns the data of a response, and its status.
    fn read(response: GrpcResponse) -> (Vec<Bytes>, Code) {
        assert_eq!(response.headers()[CONTENT_TYPE], "application/grpc");
        let mut body = pin!(response.into_body());
        let mut context = Context::from_waker(Waker::noop());
        let mut data = Vec::new();
        loop {
            let Poll::Ready(Some(Ok(frame))) = body.as_mut().poll_frame(&mut context) else {
                unreachable!("trailers come last");
            };
            match frame.into_data() {
                Ok(more) => data.push(more),
                Err(trailers) => {
                    let trailers = trailers.into_trailers().unwrap();
                    assert!(body.is_end_stream());
                    return (data, Code::from_bytes(trailers[GRPC_STATUS].as_bytes()));
                }
            }
        }
    }

    fn found(form: Form, bytes: Vec<u8>) -> EncodedGetResponse {
        EncodedGetResponse {
            value: Some((bytes.into(), form)),
            rest: GetResponse {
                found: Some(true),
                degraded: true,
                ..GetResponse::default()
            },
        }
    }

    #[test]
    fn a_response_is_one_message_followed_by_its_status() {
        let sent = Count::default();
        let message = GetResponse::from(found(Form::Text, b"text".to_vec()));
        let (data, code) = read(respond(Ok(message.clone()), &sent));
        assert_eq!((data.len(), code), (1, Code::Ok));
        assert_eq!(
            data[0][..PREFIX_BYTES],
            [0, 0, 0, 0, data[0].len() as u8 - 5]
        );
        assert_eq!(GetResponse::decode(&data[0][PREFIX_BYTES..]), Ok(message));
        assert_eq!(sent.get(), data[0].len() as u64);
    }

    #[test]
    fn large_values_are_encoded_without_a_copy() {
        let sent = Count::default();
        let (no_text, size) = (vec![0xff; SHARED_BYTES_MIN], SHARED_BYTES_MIN);
        for (form, bytes) in [
            (Form::Text, vec![b'x'; size]),
            (Form::Bytes, vec![b'x'; size]),
            (Form::Text, no_text),
        ] {
            let found = || found(form, bytes.clone());
            let (data, _) = read(respond_get(Ok((found(), Reservation::EMPTY)), &sent));
            let data = data.concat();
            assert_eq!(data[1..PREFIX_BYTES], (data.len() as u32 - 5).to_be_bytes());
            let message = GetResponse::decode(&data[PREFIX_BYTES..]).unwrap();
            assert!(message == GetResponse::from(found()), "{form:?}");
        }
        let one = found(Form::Bytes, vec![1; size]);
        let stored = one.value.clone().unwrap().0;
        let (data, _) = read(respond_get(Ok((one, Reservation::EMPTY)), &sent));
        assert!(data.iter().any(|part| part.as_ptr() == stored.as_ptr()));
    }

    #[test]
    fn messages_are_sent_in_small_frames() {
        let message = GetResponse::from(found(Form::Bytes, vec![1; 2500]));
        let length = PREFIX_BYTES + message.encoded_len();
        let answers = stream::iter([Ok(message.clone())]);
        let sent = Count::default();
        for response in [respond(Ok(message), &sent), respond_stream(answers, &sent)] {
            let (data, _) = read(response);
            let lengths: Vec<_> = data.iter().map(Bytes::len).collect();
            assert_eq!(lengths, [1000, 1000, length - 2000]);
        }
    }

    #[test]
    fn several_messages_end_with_a_status() {
        let message = GetResponse::default();
        let broken = [Ok(message.clone()), Err(Status::aborted("over"))];
        let sent = Count::default();
        let (data, code) = read(respond_stream(stream::iter(broken), &sent));
        assert_eq!((data.len(), code), (1, Code::Aborted));
        let whole = [Ok(message.clone()), Ok(message)];
        let (data, code) = read(respond_stream(stream::iter(whole), &sent));
        assert_eq!((data.len(), code), (2, Code::Ok));
    }

    #[test]
    fn an_error_has_no_message() {
        let refused = Err::<GetResponse, _>(Status::unavailable("no_quorum"));
        let response = respond(refused, &Count::default());
        assert_eq!(response.headers()[GRPC_STATUS], "14");
        assert!(response.body().is_end_stream());
    }
}
