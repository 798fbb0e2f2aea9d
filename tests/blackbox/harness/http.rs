//! A minimal HTTP/1.1 client: one request per connection, or a connection on which the test sends any bytes.

use std::{fmt::Write as _, net::SocketAddr};

pub(crate) use shard_cache_launcher::http::Response;
use shard_cache_launcher::http::{self, parse};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use super::PATIENCE;

/// A persistent connection, on which the test can send any bytes.
pub(crate) struct PersistentConnection {
    stream: TcpStream,
    received: Vec<u8>,
}

impl PersistentConnection {
    pub(crate) async fn open(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).await;
        Self {
            stream: stream.expect("a connection"),
            received: Vec::new(),
        }
    }

    pub(crate) async fn send(&mut self, bytes: impl AsRef<[u8]>) {
        let sent = self.stream.write_all(bytes.as_ref()).await;
        sent.expect("the connection accepts data");
    }

    /// Closes the sending side.
    pub(crate) async fn close_half(&mut self) {
        self.stream.shutdown().await.expect("a half-close");
    }

    /// Receives the next response. Its body must have a `content-length`, except for interim responses (1xx).
    pub(crate) async fn response(&mut self) -> Response {
        let response = self.response_if_any().await;
        response.expect("an answer before the connection ends")
    }

    /// Same as [`Self::response`], but returns `None` if the connection is closed.
    pub(crate) async fn response_if_any(&mut self) -> Option<Response> {
        let end = loop {
            let head = self.received.windows(4).position(|it| it == b"\r\n\r\n");
            if let Some(head) = head {
                let text = String::from_utf8_lossy(&self.received[..head]).to_ascii_lowercase();
                let length = text
                    .lines()
                    .find_map(|line| line.strip_prefix("content-length:"));
                let length: usize = length.map_or(0, |it| it.trim().parse().expect("a length"));
                let end = head + 4 + length;
                if self.received.len() >= end {
                    break end;
                }
            }
            self.receive().await?;
        };
        let rest = self.received.split_off(end);
        let response = std::mem::replace(&mut self.received, rest);
        parse(&response)
    }

    /// Waits until the server closes the connection. Panics if the server sends any data first.
    pub(crate) async fn ended(&mut self) {
        while self.receive().await.is_some() {}
        assert!(self.received.is_empty(), "{:?}", self.received);
    }

    async fn receive(&mut self) -> Option<()> {
        let read = timeout(PATIENCE, self.stream.read_buf(&mut self.received)).await;
        let read = read.expect("something is received or the connection ends");
        read.is_ok_and(|read| read > 0).then_some(())
    }
}

/// Sends a `GET` request.
pub(crate) async fn get(address: SocketAddr, target: &str) -> Result<Response, String> {
    request(address, "GET", target, &[], b"").await
}

/// Sends a request. Returns an error only if the connection fails, not for error statuses.
pub(crate) async fn request(
    address: SocketAddr,
    method: &str,
    target: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Result<Response, String> {
    http::request(address, method, target, headers, body, PATIENCE).await
}

/// Percent-encodes a key for use in a URL.
pub(crate) fn encoded(key: &str) -> String {
    key.bytes().fold(String::new(), |mut encoded, byte| {
        if byte.is_ascii_alphanumeric() {
            encoded.push(char::from(byte));
        } else {
            write!(encoded, "%{byte:02x}").expect("writing to a String does not fail");
        }
        encoded
    })
}
