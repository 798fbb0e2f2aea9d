//! Counts the spans that a collector rejects in a successful export (`partial_success`). The OTLP library does not
//! return this number. This module therefore parses the collector's HTTP/2 frames as they arrive. They amount to a few
//! bytes per export.

use std::{
    io,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use http::Uri;
use hyper_util::rt::TokioIo;
use prost::Message;
use shard_cache_membership::resolver::HostResolver;
use tokio::net::TcpStream;
use tokio_util::io::InspectReader;
use tonic::transport::{Channel, Endpoint};

use super::queue::SpanQueue;
use crate::clock::BoxFuture;

/// The default port of `http` URLs.
const HTTP_PORT: u16 = 80;
/// Maximum size of a response that is parsed, in bytes.
const ANSWER_BYTES_MAX: usize = 64 * 1024;
const FRAME_HEADER_BYTES: usize = 9;
const PREFIX_BYTES: usize = 5;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PADDED: u8 = 8;

/// Opens a channel to a collector. Spans that the collector rejects are added to the dropped spans of `queue`.
pub(super) fn channel(
    endpoint: String,
    timeout: Duration,
    queue: Arc<SpanQueue>,
) -> Result<Channel, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(endpoint)?.timeout(timeout);
    Ok(endpoint.connect_with_connector_lazy(Connector(queue)))
}

struct Connector(Arc<SpanQueue>);

/// Inspects the data that a connection receives.
type Inspect = Box<dyn FnMut(&[u8]) + Send>;

impl tower_service::Service<Uri> for Connector {
    type Response = TokioIo<InspectReader<TcpStream, Inspect>>;
    type Error = io::Error;
    type Future = BoxFuture<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, collector: Uri) -> Self::Future {
        let queue = Arc::clone(&self.0);
        Box::pin(async move {
            let host = collector.host().unwrap_or_default();
            let host = host.trim_start_matches('[').trim_end_matches(']');
            let port = collector.port_u16().unwrap_or(HTTP_PORT);
            let addresses = HostResolver::default().lookup(host, port).await?;
            let stream = TcpStream::connect(&addresses[..]).await?;
            stream.set_nodelay(true)?;
            let mut answers = Answers::default();
            let inspect: Inspect = Box::new(move |bytes| {
                let rejected = answers.read(bytes);
                if rejected > 0 {
                    queue.lost(rejected);
                    tracing::debug!(rejected, "the collector rejected spans");
                }
            });
            Ok(TokioIo::new(InspectReader::new(stream, inspect)))
        })
    }
}

/// A parser for the HTTP/2 frames of a collector. Exports are sequential, so responses do not interleave.
#[derive(Default)]
struct Answers {
    /// The received part of a frame header.
    header: Vec<u8>,
    /// Bytes of the current frame that have not been received.
    left: usize,
    /// Whether the current frame contains a part of a response.
    is_data: bool,
    /// The received part of the response, with its gRPC prefix.
    answer: Vec<u8>,
}

impl Answers {
    /// Parses received bytes. Returns the number of rejected spans in the responses that are now complete.
    fn read(&mut self, mut bytes: &[u8]) -> usize {
        let mut rejected = 0;
        while !bytes.is_empty() {
            if self.left == 0 {
                let missing = FRAME_HEADER_BYTES - self.header.len();
                let (part, rest) = bytes.split_at(missing.min(bytes.len()));
                self.header.extend_from_slice(part);
                bytes = rest;
                self.begin_frame();
                continue;
            }
            let (part, rest) = bytes.split_at(self.left.min(bytes.len()));
            (self.left, bytes) = (self.left - part.len(), rest);
            if self.is_data && self.answer.len() + part.len() <= ANSWER_BYTES_MAX {
                self.answer.extend_from_slice(part);
                rejected += self.rejected().unwrap_or_default();
            }
        }
        rejected
    }

    fn begin_frame(&mut self) {
        if let &[a, b, c, kind, flags, ..] = &self.header[..]
            && self.header.len() == FRAME_HEADER_BYTES
        {
            self.left = u32::from_be_bytes([0, a, b, c]) as usize;
            self.is_data = kind == DATA && flags & PADDED == 0;
            if kind == HEADERS {
                self.answer.clear();
            }
            self.header.clear();
        }
    }

    /// The number of rejected spans. `None` if the response is incomplete, or does not contain this number.
    fn rejected(&mut self) -> Option<usize> {
        let (&[_flag, a, b, c, d], message) = self.answer.split_first_chunk::<PREFIX_BYTES>()?;
        let message = message.get(..u32::from_be_bytes([a, b, c, d]) as usize)?;
        let response = Response::decode(message);
        self.answer.clear();
        usize::try_from(response.ok()?.partial_success?.rejected_spans).ok()
    }
}

/// The part of `ExportTraceServiceResponse` that this module reads.
#[derive(Clone, PartialEq, Message)]
struct Response {
    #[prost(message, optional, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

#[derive(Clone, PartialEq, Message)]
struct PartialSuccess {
    #[prost(int64, tag = "1")]
    rejected_spans: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
        let length = u8::try_from(payload.len()).unwrap();
        [&[0, 0, length, kind, 0, 0, 0, 0, 1][..], payload].concat()
    }

    #[test]
    fn rejected_spans_are_counted_in_any_fragmentation() {
        let message = |rejected_spans| {
            let response = Response {
                partial_success: Some(PartialSuccess { rejected_spans }),
            };
            let message = response.encode_to_vec();
            [&[0, 0, 0, 0, message.len() as u8][..], &message].concat()
        };
        let (three, none) = (message(3), message(0));
        let bytes = [
            frame(4, &[]),
            frame(HEADERS, b"anything"),
            frame(DATA, &three[..2]),
            frame(DATA, &three[2..]),
            frame(HEADERS, b"trailer"),
            frame(HEADERS, b""),
            frame(DATA, &none),
            frame(HEADERS, b""),
            frame(DATA, &three),
        ]
        .concat();
        for size in [1, 2, 7, 10, bytes.len()] {
            let mut answers = Answers::default();
            let rejected: usize = bytes.chunks(size).map(|some| answers.read(some)).sum();
            assert_eq!(rejected, 6, "{size}");
        }
    }
}
