//! A connection that speaks RESP2, and as much of RESP3 as invalidations need.

use std::{fmt::NumBuffer, time::Duration};

use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::FutureExt as _;
use shard_cache_client::raw::{Connection, Dialer};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
};

use super::tls::Tls;
use crate::clock::{Clock as _, SystemClock};

/// A server may be silent for this long, or for `--timeout` if that is longer. Large values take seconds to encode.
const SILENCE_MIN: Duration = Duration::from_secs(30);
const STRING_BYTES_MAX: usize = 1 << 30;
const LINE_BYTES_MAX: usize = 1 << 16;
const DEPTH_MAX: usize = 8;
const WRITE_BYTES: usize = 1 << 20;
/// The error that replaces a string above [`STRING_BYTES_MAX`].
pub(super) const TOO_LARGE: &str = "a value of more than 1 GiB";
const NO_REDIS: &str = "the server does not speak the Redis protocol, or expects TLS";

#[derive(Clone, PartialEq, Hash, Debug)]
pub(super) enum Reply {
    Null,
    Integer(i64),
    /// A bulk string or a status.
    Text(Bytes),
    Error(String),
    /// An array, a push, or the names and values of a map.
    Array(Vec<Self>),
}

impl Reply {
    pub(super) fn text(&self) -> Option<&Bytes> {
        if let Self::Text(text) = self {
            Some(text)
        } else {
            None
        }
    }

    /// The text, or an empty string.
    pub(super) fn string(&self) -> String {
        String::from_utf8_lossy(self.text().map_or(&[], |it| it)).into_owned()
    }

    pub(super) fn error(&self) -> Option<&str> {
        if let Self::Error(error) = self {
            Some(error)
        } else {
            None
        }
    }

    /// The value of a field, in an array of names and values.
    pub(super) fn field(&self, name: &str) -> Option<String> {
        let (pairs, _) = self.items().as_chunks();
        let [_, value] = pairs.iter().find(|[field, _]| field.string() == name)?;
        Some(value.string())
    }

    pub(super) fn items(&self) -> &[Self] {
        if let Self::Array(items) = self {
            items
        } else {
            &[]
        }
    }

    /// The cursor and the keys in a reply to SCAN.
    pub(super) fn page(&self) -> Option<(Bytes, Vec<Bytes>)> {
        let [cursor, keys] = self.items() else {
            return None;
        };
        Some((
            cursor.text()?.clone(),
            keys.items()
                .iter()
                .filter_map(Self::text)
                .cloned()
                .collect(),
        ))
    }

    /// The nodes of each range in a reply to CLUSTER SLOTS, the primary first. A node without a host has `default_host`.
    pub(super) fn shards(&self, default_host: &str) -> Vec<Vec<String>> {
        let address = |node: &Self| {
            let [host, Self::Integer(port), ..] = node.items() else {
                return None;
            };
            let host = host
                .text()
                .map(|it| String::from_utf8_lossy(it))
                .filter(|it| !["", "?"].contains(&&**it));
            Some(address(host.as_deref().unwrap_or(default_host), *port))
        };
        self.items()
            .iter()
            .map(|range| range.items().iter().filter_map(address).collect())
            .collect()
    }
}

/// `host:port`, with brackets around an IPv6 address.
pub(super) fn address(host: &str, port: impl std::fmt::Display) -> String {
    match host.contains(':') && !host.starts_with('[') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}

/// The host of an [`address`], without brackets.
pub(super) fn host_of(address: &str) -> &str {
    address
        .rsplit_once(':')
        .map_or(address, |it| it.0)
        .trim_matches(['[', ']'])
}

/// Encodes a command.
pub(super) fn command(parts: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut out = Vec::with_capacity(parts.iter().map(|it| it.as_ref().len() + 16).sum());
    let line = |kind: u8, number: usize, out: &mut Vec<u8>| {
        out.push(kind);
        out.extend_from_slice(number.format_into(&mut NumBuffer::new()).as_bytes());
        out.extend_from_slice(b"\r\n");
    };
    line(b'*', parts.len(), &mut out);
    for part in parts {
        line(b'$', part.as_ref().len(), &mut out);
        out.extend_from_slice(part.as_ref());
        out.extend_from_slice(b"\r\n");
    }
    out
}

/// How to connect and authenticate.
#[derive(Clone)]
pub(super) struct Access {
    pub(super) dialer: Dialer,
    /// For a source, whose dialer has no TLS.
    pub(super) tls: Option<Tls>,
    /// The user, if any, and the password. Empty for no authentication.
    pub(super) credentials: Vec<Vec<u8>>,
    pub(super) timeout: Duration,
}

impl Access {
    /// An address that begins with a slash is a Unix socket.
    async fn connect(&self, address: &str) -> Result<Box<dyn Connection>, String> {
        if address.starts_with('/') {
            return Ok(Box::new(
                UnixStream::connect(address)
                    .await
                    .map_err(|it| it.to_string())?,
            ));
        }
        let stream = self.dialer.connect(address).await?;
        match &self.tls {
            Some(tls) => tls.connect(host_of(address), stream).await,
            None => Ok(stream),
        }
    }
}

pub(super) enum Refusal {
    Unreachable(String),
    /// Contains the reply to AUTH.
    Denied(String),
}

/// The errors of a link are messages. After an error, the link is unusable.
pub(super) struct Link {
    pub(super) address: String,
    stream: Box<dyn Connection>,
    input: BytesMut,
    silence_max: Duration,
    clock: SystemClock,
}

async fn within<T>(
    clock: &SystemClock,
    time: Duration,
    work: impl Future<Output = T>,
) -> Result<T, String> {
    tokio::select! {
        biased;
        result = work => Ok(result),
        () = clock.sleep(time) => Err(format!("no response within {time:?}")),
    }
}

impl Link {
    pub(super) async fn open(address: &str, access: &Access) -> Result<Self, Refusal> {
        let clock = SystemClock::new();
        let stream = within(&clock, access.timeout, access.connect(address))
            .await
            .flatten();
        let (stream, input) = (stream.map_err(Refusal::Unreachable)?, BytesMut::new());
        let mut link = Self {
            address: address.to_owned(),
            stream,
            input,
            silence_max: access.timeout,
            clock,
        };
        let name = if access.credentials.is_empty() {
            "PING"
        } else {
            "AUTH"
        };
        match link
            .call(&[&[name.into()], &access.credentials[..]].concat())
            .await
            .map_err(Refusal::Unreachable)?
        {
            Reply::Error(error)
                if ["LOADING", "BUSY", "ERR max number"]
                    .iter()
                    .any(|it| error.starts_with(it)) =>
            {
                Err(Refusal::Unreachable(error))
            }
            // This error repeats the arguments, which include the password.
            Reply::Error(error) if error.contains("unknown command") => {
                Err(Refusal::Denied(format!("ERR unknown command {name}")))
            }
            Reply::Error(error) if !error.starts_with("NOPERM") => Err(Refusal::Denied(error)),
            _ => Ok(Self {
                silence_max: access.timeout.max(SILENCE_MIN),
                ..link
            }),
        }
    }

    pub(super) async fn call(&mut self, parts: &[impl AsRef<[u8]>]) -> Result<Reply, String> {
        self.send(&command(parts)).await?;
        self.receive().await
    }

    pub(super) async fn send(&mut self, commands: &[u8]) -> Result<(), String> {
        for part in commands.chunks(WRITE_BYTES) {
            let written = async {
                self.stream
                    .write_all(part)
                    .await
                    .and(self.stream.flush().await)
            };
            within(&self.clock, self.silence_max, written)
                .await?
                .map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    pub(super) async fn receive(&mut self) -> Result<Reply, String> {
        // The arrays that are not complete yet, each with its length.
        let mut open: Vec<(Vec<Reply>, usize)> = Vec::new();
        loop {
            let line = self.line().await?;
            let number = str::from_utf8(&line[1..])
                .ok()
                .and_then(|it| it.parse::<i64>().ok());
            let mut reply = match (line[0], number.map(usize::try_from)) {
                (b'+', _) => Reply::Text(line.slice(1..)),
                (b'-', _) => Reply::Error(String::from_utf8_lossy(&line[1..]).into_owned()),
                (b':', Some(_)) => Reply::Integer(number.unwrap_or_default()),
                (b'$' | b'*', Some(Err(_))) | (b'_', _) => Reply::Null,
                (b'$', Some(Ok(length @ ..=STRING_BYTES_MAX))) => {
                    Reply::Text(self.take(length).await?)
                }
                (b'$', Some(Ok(length))) => {
                    self.discard(length + 2).await?;
                    Reply::Error(TOO_LARGE.to_owned())
                }
                (b'*' | b'>' | b'%', Some(Ok(0))) => Reply::Array(Vec::new()),
                (kind @ (b'*' | b'>' | b'%'), Some(Ok(length))) if open.len() < DEPTH_MAX => {
                    open.push((Vec::new(), length << u8::from(kind == b'%')));
                    continue;
                }
                _ => return Err(NO_REDIS.to_owned()),
            };
            while let Some((mut items, _)) =
                open.pop_if(|(items, length)| items.len() + 1 == *length)
            {
                items.push(reply);
                reply = Reply::Array(items);
            }
            match open.last_mut() {
                Some((items, _)) => items.push(reply),
                None => return Ok(reply),
            }
        }
    }

    /// If the next reply is an array, receives only its length. Each of its elements is then a reply of its own.
    pub(super) async fn receive_length(&mut self) -> Result<Option<usize>, String> {
        while self.input.len() < 2 {
            self.read(0).await?;
        }
        if self.input[0] != b'*' || !self.input[1].is_ascii_digit() {
            return Ok(None);
        }
        let line = self.line().await?;
        let length = str::from_utf8(&line[1..])
            .ok()
            .and_then(|it| it.parse().ok());
        length.map(Some).ok_or_else(|| NO_REDIS.to_owned())
    }

    /// Whether the server has closed the connection. Discards the replies that have arrived, and does not wait.
    pub(super) fn is_closed(&mut self) -> bool {
        loop {
            self.input.clear();
            match self.read(0).now_or_never() {
                Some(Ok(())) => {}
                ended => return ended.is_some(),
            }
        }
    }

    async fn discard(&mut self, mut length: usize) -> Result<(), String> {
        while self.input.len() < length {
            length -= self.input.len();
            self.input.clear();
            self.read(0).await?;
        }
        self.input.advance(length);
        Ok(())
    }

    /// A line that is not empty, without its end.
    async fn line(&mut self) -> Result<Bytes, String> {
        loop {
            match memchr::memchr(b'\n', &self.input) {
                Some(end @ 2..) => return self.take(end - 1).await,
                None if self.input.len() < LINE_BYTES_MAX => self.read(0).await?,
                _ => return Err(NO_REDIS.to_owned()),
            }
        }
    }

    /// Takes bytes that are followed by the end of a line.
    async fn take(&mut self, length: usize) -> Result<Bytes, String> {
        while self.input.len() < length + 2 {
            self.read(length + 2 - self.input.len()).await?;
        }
        let bytes = self.input.split_to(length).freeze();
        self.input.advance(2);
        Ok(bytes)
    }

    async fn read(&mut self, missing: usize) -> Result<(), String> {
        self.input.reserve(missing.max(LINE_BYTES_MAX));
        match within(
            &self.clock,
            self.silence_max,
            self.stream.read_buf(&mut self.input),
        )
        .await?
        {
            Ok(0) => Err("the server has closed the connection".to_owned()),
            read => read.map(drop).map_err(|error| error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use tokio::io::{AsyncReadExt, join, repeat, sink};

    use super::*;

    #[tokio::test]
    async fn a_string_that_is_too_large_becomes_an_error_and_keeps_the_link_usable() {
        let string = repeat(0).take(STRING_BYTES_MAX as u64 + 1);
        let (head, tail) = (Cursor::new(b"$1073741825\r\n"), Cursor::new(b"\r\n:7\r\n"));
        let replies = AsyncReadExt::chain(AsyncReadExt::chain(head, string), tail);
        let mut link = Link {
            address: String::new(),
            stream: Box::new(join(replies, sink())),
            input: BytesMut::new(),
            silence_max: SILENCE_MIN,
            clock: SystemClock::new(),
        };
        assert_eq!(link.receive().await, Ok(Reply::Error(TOO_LARGE.to_owned())));
        assert_eq!(link.receive().await, Ok(Reply::Integer(7)));
        assert!(link.input.capacity() < 1 << 20);
    }
}
