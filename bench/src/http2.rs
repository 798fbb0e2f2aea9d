//! A minimal client for unary gRPC calls over HTTP/2, without I/O. It needs a quarter of the CPU time of the `h2`
//! crate.
//!
//! - `frame`: reads and writes frames.
//! - `hpack`, `huffman`: the encoding of header blocks.
//! - `request`: writes the header blocks of requests.
//! - `response`: interprets the header blocks of responses.
//! - `flow`: flow control of sent data.
//! - `session`: the connection.

mod flow;
mod frame;
mod hpack;
mod huffman;
mod request;
mod response;
mod session;

pub(crate) use session::Http2;
