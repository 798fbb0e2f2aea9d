//! The client side of a connection to a gRPC server.

use std::{collections::HashMap, time::Duration};

use foldhash::fast::FixedState;

use super::{
    flow::FlowControl,
    frame::{self, Head},
    request::RequestHeaders,
    response::{Answers, ResponseState},
};
use crate::{
    operation::{Completed, Operation, Outcome, ResponseKind, Ticket},
    plan::Plan,
    service::Service,
    wire::{ProtocolError, Session},
};

/// Flow-control window for received data, in bytes.
const WINDOW_BYTES: u32 = 16 * 1024 * 1024;
/// Initial window of the connection, in bytes.
const WINDOW_BYTES_INITIAL: u32 = 65_535;
/// Largest answer, in bytes.
const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Largest header block, in bytes.
const BLOCK_BYTES_MAX: usize = 64 * 1024;
/// Size of the prefix of a gRPC message: a compression flag and the length.
const PREFIX_BYTES: usize = 5;
/// After this stream id, the connection starts no further requests and closes. HTTP/2 allows ids below 2^31.
const STREAM_MAX: u32 = 0x7fff_0000;

#[derive(Debug)]
pub(crate) struct Http2<S> {
    service: S,
    headers: RequestHeaders,
    responses: Answers,
    flow: FlowControl,
    streams: HashMap<u32, Stream, FixedState>,
    next_stream: u32,
    concurrent_max: usize,
    /// Whether the server has sent its settings. No request starts until then.
    ready: bool,
    /// Whether the connection accepts no further requests.
    closing: bool,
    /// Bytes of data received since the last WINDOW_UPDATE that this client sent.
    unacknowledged: u32,
    /// An incomplete header block, with the frame header of its first frame.
    block: Option<(Head, Vec<u8>)>,
    out: Vec<u8>,
}

#[derive(Debug)]
struct Stream {
    ticket: Ticket,
    operation: Operation,
    /// The received part of an incomplete message.
    partial: Vec<u8>,
    /// The result that the response message contains. `None` until the whole message has arrived.
    response: Option<ResponseKind>,
}

impl<S: Service> Http2<S> {
    pub(crate) fn new(service: S, authority: &str, plan: &Plan) -> Self {
        let mut out = frame::PREFACE.to_vec();
        let settings = [
            (frame::SETTING_ENABLE_PUSH, 0),
            (frame::SETTING_INITIAL_WINDOW_SIZE, WINDOW_BYTES),
        ];
        frame::write_settings(&settings, &mut out);
        let more = WINDOW_BYTES - WINDOW_BYTES_INITIAL;
        frame::write_number(frame::WINDOW_UPDATE, 0, more, &mut out);
        Self {
            service,
            headers: RequestHeaders::new(authority, &grpc_timeout(plan.timeout), &plan.credentials),
            responses: Answers::new(plan.timeout),
            flow: FlowControl::new(),
            streams: HashMap::default(),
            next_stream: 1,
            concurrent_max: usize::MAX,
            ready: false,
            closing: false,
            unacknowledged: 0,
            block: None,
            out,
        }
    }

    fn frame(
        &mut self,
        head: Head,
        payload: &[u8],
        done: &mut Vec<Completed>,
    ) -> Result<(), ProtocolError> {
        if let Some((first, mut block)) = self.block.take() {
            if head.kind != frame::CONTINUATION || head.stream != first.stream {
                return Err(ProtocolError::Protocol("a header block was not continued"));
            }
            block.extend_from_slice(payload);
            if block.len() > BLOCK_BYTES_MAX {
                return Err(ProtocolError::Protocol("a header block is too large"));
            }
            if head.has(frame::END_HEADERS) {
                return self.header_block(first, &block, done);
            }
            self.block = Some((first, block));
            return Ok(());
        }
        match head.kind {
            frame::DATA => self.data(head, payload, done),
            frame::HEADERS => {
                let block = content(head, payload)?;
                if head.has(frame::END_HEADERS) {
                    return self.header_block(head, block, done);
                }
                self.block = Some((head, block.to_vec()));
                Ok(())
            }
            frame::RST_STREAM => {
                self.end(head.stream, Outcome::interrupted("reset"), done);
                Ok(())
            }
            frame::SETTINGS => self.settings(head, payload),
            frame::PING => {
                if !head.has(frame::ACK) {
                    frame::write(frame::PING, frame::ACK, 0, payload, &mut self.out);
                }
                Ok(())
            }
            frame::GOAWAY => self.goaway(payload, done),
            frame::WINDOW_UPDATE => {
                let by = frame::number(payload)
                    .ok_or(ProtocolError::Protocol("a window update without a number"))?;
                self.flow.grow(head.stream, by & 0x7fff_ffff)?;
                self.flow.flush(&mut self.out);
                Ok(())
            }
            frame::PUSH_PROMISE => Err(ProtocolError::Protocol(
                "a pushed stream, although the client has disabled them",
            )),
            frame::CONTINUATION => Err(ProtocolError::Protocol(
                "a continuation without a header block",
            )),
            // PRIORITY frames have no effect. The standard requires that frames of unknown types are ignored.
            _ => Ok(()),
        }
    }

    fn data(
        &mut self,
        head: Head,
        payload: &[u8],
        done: &mut Vec<Completed>,
    ) -> Result<(), ProtocolError> {
        // Cannot overflow, because frames are limited to `PAYLOAD_BYTES_MAX`.
        self.unacknowledged += payload.len() as u32;
        if self.unacknowledged >= WINDOW_BYTES / 2 {
            let read = std::mem::take(&mut self.unacknowledged);
            frame::write_number(frame::WINDOW_UPDATE, 0, read, &mut self.out);
        }
        let content = content(head, payload)?;
        let Some(stream) = self.streams.get_mut(&head.stream) else {
            // The request has already ended, for example by a timeout.
            return Ok(());
        };
        let message = if stream.partial.is_empty() && message(content)?.is_some() {
            message(content)?
        } else {
            stream.partial.extend_from_slice(content);
            message(&stream.partial)?
        };
        if let Some(message) = message {
            match self.service.judge(&stream.operation, message) {
                Some(response) => stream.response = Some(response),
                None => {
                    self.end(head.stream, Outcome::bad_answer(), done);
                    return Ok(());
                }
            }
        }
        if head.has(frame::END_STREAM) {
            self.end(head.stream, Outcome::interrupted("no_trailers"), done);
        }
        Ok(())
    }

    fn header_block(
        &mut self,
        head: Head,
        block: &[u8],
        done: &mut Vec<Completed>,
    ) -> Result<(), ProtocolError> {
        let ended = match self.responses.read(block)? {
            ResponseState::Begins if !head.has(frame::END_STREAM) => return Ok(()),
            ResponseState::Begins => Outcome::interrupted("no_grpc_status"),
            ResponseState::Failed(ended) => ended,
            ResponseState::Done => {
                let stream = self.streams.get(&head.stream);
                stream
                    .and_then(|stream| stream.response)
                    .map_or(Outcome::bad_answer(), Outcome::Ok)
            }
        };
        self.end(head.stream, ended, done);
        Ok(())
    }

    fn settings(&mut self, head: Head, payload: &[u8]) -> Result<(), ProtocolError> {
        if head.has(frame::ACK) {
            return Ok(());
        }
        let settings = frame::settings(payload)
            .ok_or(ProtocolError::Protocol("settings with an invalid length"))?;
        for (name, value) in settings {
            match name {
                frame::SETTING_HEADER_TABLE_SIZE => self.headers.limit_table(value),
                frame::SETTING_MAX_CONCURRENT_STREAMS => self.concurrent_max = value as usize,
                frame::SETTING_INITIAL_WINDOW_SIZE => self.flow.set_initial(value),
                frame::SETTING_MAX_FRAME_SIZE => self.flow.set_frame_bytes_max(value),
                // The standard requires that unknown settings are ignored.
                _ => {}
            }
        }
        self.ready = true;
        frame::write(frame::SETTINGS, frame::ACK, 0, &[], &mut self.out);
        self.flow.flush(&mut self.out);
        Ok(())
    }

    fn goaway(&mut self, payload: &[u8], done: &mut Vec<Completed>) -> Result<(), ProtocolError> {
        let last = frame::number(payload)
            .ok_or(ProtocolError::Protocol("a goaway without a stream"))?
            & 0x7fff_ffff;
        self.closing = true;
        let refused: Vec<u32> = self
            .streams
            .keys()
            .copied()
            .filter(|stream| *stream > last)
            .collect();
        for stream in refused {
            self.end(stream, Outcome::interrupted("goaway"), done);
        }
        Ok(())
    }

    fn end(&mut self, stream: u32, ended: Outcome, done: &mut Vec<Completed>) {
        if let Some(Stream { ticket, .. }) = self.streams.remove(&stream) {
            if self.flow.is_blocked() {
                self.flow.forget(stream);
            }
            done.push(Completed { ticket, ended });
        }
    }
}

impl<S: Service> Session for Http2<S> {
    fn out(&mut self) -> &mut Vec<u8> {
        &mut self.out
    }

    fn room(&self) -> usize {
        if !self.ready || self.closing || self.flow.is_blocked() {
            return 0;
        }
        self.concurrent_max.saturating_sub(self.streams.len())
    }

    fn is_closing(&self) -> bool {
        self.closing
    }

    fn start(&mut self, ticket: Ticket, operation: &Operation) {
        let stream = self.next_stream;
        self.next_stream += 2;
        self.closing |= self.next_stream > STREAM_MAX;
        let headers_at = self.out.len();
        self.out.extend_from_slice(&[0; frame::HEAD_BYTES]);
        self.headers
            .write(self.service.path(operation.kind), &mut self.out);
        let block_at = headers_at + frame::HEAD_BYTES;
        let head = Head {
            length: self.out.len() - block_at,
            kind: frame::HEADERS,
            flags: frame::END_HEADERS,
            stream,
        };
        self.out[headers_at..block_at].copy_from_slice(&head.to_bytes());
        let data_at = self.out.len();
        self.out
            .extend_from_slice(&[0; frame::HEAD_BYTES + PREFIX_BYTES]);
        let message_at = self.out.len();
        self.service.encode(operation, &mut self.out);
        let length = (self.out.len() - message_at) as u32;
        self.out[message_at - 4..message_at].copy_from_slice(&length.to_be_bytes());
        self.flow.send(stream, data_at, &mut self.out);
        let request = Stream {
            ticket,
            operation: *operation,
            partial: Vec::new(),
            response: None,
        };
        self.streams.insert(stream, request);
    }

    fn abandon(&mut self, ticket: Ticket) {
        let mut all = self.streams.iter();
        let stream = all.find(|(_, stream)| stream.ticket == ticket);
        if let Some((&stream, _)) = stream {
            self.streams.remove(&stream);
            self.flow.forget(stream);
            frame::write_number(frame::RST_STREAM, stream, frame::CANCEL, &mut self.out);
        }
    }

    fn receive(&mut self, input: &[u8], done: &mut Vec<Completed>) -> Result<usize, ProtocolError> {
        let mut rest = input;
        while let Some(head) = Head::parse(rest) {
            if head.length > frame::PAYLOAD_BYTES_MAX {
                return Err(ProtocolError::Protocol("a frame is too large"));
            }
            let whole = frame::HEAD_BYTES + head.length;
            let Some(payload) = rest.get(frame::HEAD_BYTES..whole) else {
                break;
            };
            self.frame(head, payload, done)?;
            rest = &rest[whole..];
        }
        Ok(input.len() - rest.len())
    }
}

fn content(head: Head, payload: &[u8]) -> Result<&[u8], ProtocolError> {
    frame::content(head, payload).ok_or(ProtocolError::Protocol("padding does not fit its frame"))
}

/// The message without its prefix. `None` if it is incomplete.
fn message(bytes: &[u8]) -> Result<Option<&[u8]>, ProtocolError> {
    let Some((prefix, rest)) = bytes.split_first_chunk::<PREFIX_BYTES>() else {
        return Ok(None);
    };
    let [compressed, length @ ..] = *prefix;
    let length = u32::from_be_bytes(length) as usize;
    if compressed != 0 {
        return Err(ProtocolError::Protocol(
            "a compressed message, although the client accepts none",
        ));
    }
    if length > MESSAGE_BYTES_MAX {
        return Err(ProtocolError::Protocol("a message is too large"));
    }
    Ok((rest.len() == length).then_some(rest))
}

/// The value of the header `grpc-timeout`: at most eight digits, and a unit.
fn grpc_timeout(timeout: Duration) -> String {
    let micros = timeout.as_micros().max(1);
    if micros < 100_000_000 {
        format!("{micros}u")
    } else {
        format!("{}m", timeout.as_millis())
    }
}

#[cfg(test)]
#[path = "session_tests.rs"]
mod tests;
