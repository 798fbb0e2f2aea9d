//! A minimal HTTP/1.1 client: one request per connection, and no chunked responses.

use std::{collections::BTreeMap, fmt::Write as _, io, net::SocketAddr, time::Duration};

use serde_json::Value;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

/// Largest response, in bytes.
const RESPONSE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// A response.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// Headers by name, in lower case.
    pub headers: BTreeMap<String, String>,
    /// The body.
    pub body: Vec<u8>,
}

impl Response {
    /// The value of a header. `name` must be in lower case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }

    /// The body as text.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON, or as a JSON string if it is not valid JSON.
    #[must_use]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| self.text().into())
    }
}

/// Sends a `GET` request.
///
/// # Errors
/// As [`request`].
pub async fn get(address: SocketAddr, path: &str, timeout: Duration) -> Result<Response, String> {
    request(address, "GET", path, &[], b"", timeout).await
}

/// Sends a request.
///
/// # Errors
/// If the node is unreachable, or does not send a valid response in time. A response with an error status, such as 500,
/// is not an error.
pub async fn request(
    address: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
    timeout: Duration,
) -> Result<Response, String> {
    let length = body.len();
    let mut request =
        format!("{method} {path} HTTP/1.1\r\nconnection: close\r\ncontent-length: {length}\r\n");
    let host = address.to_string();
    let has_host = headers.iter().any(|(name, _)| *name == "host");
    let host = (!has_host).then_some(("host", &*host));
    for (name, value) in headers.iter().copied().chain(host) {
        // Writing to a string cannot fail.
        let _ = write!(request, "{name}: {value}\r\n");
    }
    request.push_str("\r\n");
    let mut request = request.into_bytes();
    request.extend_from_slice(body);
    let response = tokio::time::timeout(timeout, exchange(address, &request)).await;
    let response = response.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    response.map_err(|error| format!("{method} {path} at {address}: {error}"))
}

async fn exchange(address: SocketAddr, request: &[u8]) -> io::Result<Response> {
    let mut connection = TcpStream::connect(address).await?;
    // A server that rejects a large body may respond and close before it has read all of it.
    let sent = connection.write_all(request).await;
    let mut bytes = Vec::new();
    let mut response = connection.take(RESPONSE_BYTES_MAX);
    let received = response.read_to_end(&mut bytes).await;
    parse(&bytes).ok_or_else(|| {
        io::Error::other(format!(
            "no valid response: sent {sent:?}, received {received:?}"
        ))
    })
}

/// Parses a response. `None` if it is not HTTP, or incomplete. Chunks are not decoded.
#[must_use]
pub fn parse(bytes: &[u8]) -> Option<Response> {
    let end = bytes.windows(4).position(|four| four == b"\r\n\r\n")?;
    let head = std::str::from_utf8(&bytes[..end]).ok()?;
    let mut lines = head.strip_prefix("HTTP/1.")?.split("\r\n");
    let status = lines.next()?.split(' ').nth(1)?.parse().ok()?;
    let headers: BTreeMap<String, String> = lines
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
        .collect();
    let body = bytes[end + 4..].to_vec();
    let length = headers.get("content-length");
    let is_whole = length.is_none_or(|length| length.parse() == Ok(body.len()));
    is_whole.then_some(Response {
        status,
        headers,
        body,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_has_a_status_headers_and_a_body() {
        let response = parse(b"HTTP/1.1 503 Service Unavailable\r\nA: b\r\n\r\n{}").unwrap();
        assert_eq!((response.status, &*response.body), (503, &b"{}"[..]));
        assert_eq!(response.headers["a"], "b");
        for other in [
            "SSH-2.0-x\r\n\r\n",
            "",
            "HTTP/1.1 200 OK\r\n",
            "HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\n{}",
        ] {
            assert!(parse(other.as_bytes()).is_none(), "{other}");
        }
    }
}
