//! The response of `GetMany`, which is encoded result by result. A value is copied once, even from the store.

use bytes::{BufMut as _, Bytes};
use http::StatusCode;
use prost::{
    Message as _,
    encoding::{WireType, encode_key, encode_varint, encoded_len_varint, message},
};
use shard_cache_proto::cache as pb;

use super::Counts;
use crate::{
    frontend::{ApiError, Invalid, request_guard::SpanResult},
    grpc::respond::{EncodedGetResponse, PREFIX_BYTES, put_prefix, value_field},
    store::Form,
    telemetry::{Op, traces::Span},
};

/// The number of the fields `GetManyResponse.results` and `GetResult.response`.
const FIRST_FIELD: u32 = 1;
/// The initial size of the buffer for each result, in bytes.
const USUAL_RESULT_BYTES: usize = 160;

/// An encoded `GetManyResponse`.
pub struct GetResults {
    /// Begins with room for the prefix of the gRPC message.
    bytes: Vec<u8>,
    /// The bytes that further responses may have. `None` after one has not fitted.
    room: Option<usize>,
    bytes_max: usize,
    counts: Counts,
    has_tokens: bool,
}

/// The size of a field with a number below 16, and contents of this length.
fn field_bytes(length: usize) -> usize {
    1 + encoded_len_varint(length as u64) + length
}

impl GetResults {
    pub(super) fn new(count: usize, bytes_max: usize) -> Self {
        let mut bytes = Vec::with_capacity(PREFIX_BYTES + count * USUAL_RESULT_BYTES);
        bytes.resize(PREFIX_BYTES, 0);
        Self {
            bytes,
            room: Some(bytes_max),
            bytes_max,
            counts: Counts::default(),
            has_tokens: false,
        }
    }

    pub(super) fn push(&mut self, result: Result<EncodedGetResponse, ApiError>) {
        let EncodedGetResponse { value, rest } = match result {
            Ok(response) => response,
            Err(error) => return self.push_failure(error),
        };
        self.has_tokens |= rest.fill_token != 0;
        let value = value.as_ref().map(|(bytes, form)| (&bytes[..], *form));
        match (self.push_if_it_fits(value, &rest), rest.fill_token) {
            (Some(()), _) => {}
            (None, 0) => self.push_failure(
                Invalid::LongAnswer {
                    max: self.bytes_max,
                }
                .into(),
            ),
            // A token must reach the client, if necessary without its stale value.
            (None, fill_token) => {
                let miss = pb::GetResponse {
                    found: Some(false),
                    fill_token,
                    ..pb::GetResponse::default()
                };
                self.put_response(None, &miss, miss.encoded_len());
            }
        }
    }

    /// Adds a response with this value, and the other fields of `rest`.
    #[inline]
    pub(super) fn push_if_it_fits(
        &mut self,
        value: Option<(&[u8], Form)>,
        rest: &pb::GetResponse,
    ) -> Option<()> {
        let length = rest.encoded_len() + value.map_or(0, |(bytes, _)| field_bytes(bytes.len()));
        self.room = self.room?.checked_sub(length);
        self.room.map(|_| self.put_response(value, rest, length))
    }

    #[inline]
    fn put_response(
        &mut self,
        value: Option<(&[u8], Form)>,
        rest: &pb::GetResponse,
        length: usize,
    ) {
        self.put_header(FIRST_FIELD, field_bytes(length));
        self.put_header(FIRST_FIELD, length);
        if let Some((bytes, form)) = value {
            self.put_header(value_field(bytes, form), bytes.len());
            self.bytes.put_slice(bytes);
        }
        rest.encode_raw(&mut self.bytes);
        self.counts.items += 1;
        self.counts.hits += usize::from(value.is_some());
    }

    #[inline]
    fn put_header(&mut self, field: u32, length: usize) {
        encode_key(field, WireType::LengthDelimited, &mut self.bytes);
        encode_varint(length as u64, &mut self.bytes);
    }

    fn push_failure(&mut self, error: ApiError) {
        let result = Some(pb::get_result::Result::Failure(error.into()));
        message::encode(FIRST_FIELD, &pb::GetResult { result }, &mut self.bytes);
        self.counts.items += 1;
        self.counts.failures += 1;
    }

    /// Whether a response has a fill token, so that the call must not be executed again.
    pub(in crate::grpc) const fn has_tokens(&self) -> bool {
        self.has_tokens
    }

    /// The encoded message.
    #[must_use]
    pub fn message(&self) -> &[u8] {
        &self.bytes[PREFIX_BYTES..]
    }

    /// The message with its prefix.
    pub(in crate::grpc) fn into_frame(mut self) -> Bytes {
        let length = self.message().len();
        put_prefix(&mut &mut self.bytes[..], length);
        self.bytes.into()
    }
}

impl SpanResult for GetResults {
    fn http_status(&self, _: Op) -> StatusCode {
        StatusCode::OK
    }

    fn describe(&self, op: Op, span: &mut Span) {
        self.counts.describe(op, span);
    }
}
