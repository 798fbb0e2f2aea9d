//! Replies and their encoding in RESP2 and RESP3.

pub mod streamed;

use std::{collections::VecDeque, fmt::NumBuffer, sync::Arc};

use bytes::{BufMut as _, Bytes, BytesMut};

use self::streamed::{Encoder, Streamed};
use crate::key::{Database, Key};

/// The protocol version of a connection. Clients select it with HELLO.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Protocol {
    #[default]
    Resp2,
    Resp3,
}

/// A reply to a command, or an element of one.
#[derive(Clone, PartialEq, Debug)]
pub enum Reply {
    /// A simple string (status reply). It contains no line break.
    Status(&'static str),
    /// An error. Clients use its first word as the error code.
    Error(Box<str>),
    Integer(i64),
    /// A bulk string.
    Bytes(Bytes),
    /// A large part of a tree. The connection encodes it in pieces, so it needs no memory of its own.
    Streamed(Arc<Streamed>),
    /// A null bulk string: there is no value.
    Null,
    /// A null array. EXEC returns it for an aborted transaction.
    NullArray,
    Array(Vec<Self>),
    Map(Vec<(Self, Self)>),
    /// An array of pairs. Each pair is an array in RESP3. In RESP2, the elements form one flat array.
    Pairs(Vec<(Self, Self)>),
    /// A map in RESP3. In RESP2, an array in which each name forms an array with its value.
    NestedMap(Vec<(Self, Self)>),
    /// The members of a set, in any order.
    Set(Vec<Self>),
    /// A floating-point number. A string in RESP2.
    Double(f64),
    /// One or more replies that are already encoded for the protocol of the client.
    Encoded(Bytes),
    /// Encoded pushes, such as published messages. Their size is limited by the mailbox that they come from.
    Pushes(Vec<Bytes>),
    /// A reply of a type that only RESP3 has: its form in RESP2, and its encoding in RESP3.
    Typed(Box<Self>, Bytes),
    /// Human-readable text, such as the reply to INFO. A verbatim string in RESP3.
    Text(Box<str>),
    /// The header of an array with this number of elements. The elements follow as separate replies.
    ArrayHeader(usize),
    /// A large value for which no memory was available. It is read again after all earlier replies are written.
    /// Contains the key and the last known size in bytes.
    Deferred(Box<(Key, usize)>),
    /// The first part of a large MGET reply: the total number of values, the values read so far, and the remaining
    /// keys. The connection reads the remaining keys while it sends the first values.
    Begun(Box<(usize, Vec<Self>, RestOfValues)>),
}

/// Keys of an MGET whose values have not been read yet.
#[derive(Clone, PartialEq, Debug)]
pub struct RestOfValues {
    pub database: Database,
    pub names: VecDeque<Bytes>,
}

impl RestOfValues {
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }
}

pub const OK: Reply = Reply::Status("OK");
/// What a client gets after CLIENT REPLY OFF.
pub const NOTHING: Reply = Reply::Encoded(Bytes::new());

impl Reply {
    pub fn text(text: impl AsRef<[u8]>) -> Self {
        Self::Bytes(Bytes::copy_from_slice(text.as_ref()))
    }

    pub fn error(text: impl Into<Box<str>>) -> Self {
        Self::Error(text.into())
    }

    /// 1 for true, 0 for false.
    pub const fn flag(is_true: bool) -> Self {
        Self::Integer(if is_true { 1 } else { 0 })
    }

    /// A count as an integer. Limited to `i64::MAX`.
    pub fn count(count: impl TryInto<i64>) -> Self {
        Self::Integer(count.try_into().unwrap_or(i64::MAX))
    }

    /// A map whose keys are strings.
    pub fn fields(fields: impl IntoIterator<Item = (&'static str, Self)>) -> Self {
        Self::Map(
            fields
                .into_iter()
                .map(|(name, it)| (Self::Bytes(name.into()), it))
                .collect(),
        )
    }

    /// An array of strings.
    pub fn list(items: impl Iterator<Item = Bytes>) -> Self {
        Self::Array(items.map(Self::Bytes).collect())
    }

    pub fn is_error(&self) -> bool {
        matches!(self, Self::Error(_))
            || matches!(self, Self::Encoded(encoded) if encoded.starts_with(b"-"))
    }

    pub fn is_null(&self) -> bool {
        match self {
            Self::Encoded(encoded) => matches!(&encoded[..], b"*-1\r\n" | b"$-1\r\n" | b"_\r\n"),
            reply => matches!(reply, Self::Null | Self::NullArray),
        }
    }

    /// The parts of the reply that are streamed.
    pub fn streamed(&self) -> Vec<&Arc<Streamed>> {
        match self {
            Self::Streamed(streamed) => vec![streamed],
            Self::Array(items) => items.iter().flat_map(Self::streamed).collect(),
            Self::NestedMap(pairs) => pairs.iter().flat_map(|it| it.1.streamed()).collect(),
            Self::Begun(begun) => begun.1.iter().flat_map(Self::streamed).collect(),
            _ => Vec::new(),
        }
    }

    /// The [`Self::value_bytes`] that are not streamed. A large reply must reserve this much memory in `frontend::transit`.
    pub fn held_bytes(&self) -> usize {
        match self.value_bytes() {
            bytes @ ..=streamed::STREAMED_BYTES_MIN => bytes,
            bytes => bytes - self.streamed().iter().map(|it| it.bytes).sum::<usize>(),
        }
    }

    /// The last string that is not empty or streamed. A reservation for the whole reply can be attached to it.
    pub fn last_string(&mut self) -> Option<&mut Bytes> {
        match self {
            Self::Bytes(bytes) | Self::Encoded(bytes) | Self::Typed(_, bytes) => {
                Some(bytes).filter(|it| !it.is_empty())
            }
            Self::Array(items) | Self::Set(items) => {
                items.iter_mut().rev().find_map(Self::last_string)
            }
            Self::Map(pairs) | Self::Pairs(pairs) | Self::NestedMap(pairs) => pairs
                .iter_mut()
                .rev()
                .find_map(|(name, value)| value.last_string().or(name.last_string())),
            Self::Begun(begun) => begun.1.iter_mut().rev().find_map(Self::last_string),
            _ => None,
        }
    }

    /// Total size of the strings in the reply, in bytes.
    pub fn value_bytes(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Streamed(streamed) => streamed.bytes,
            Self::Encoded(bytes) | Self::Typed(_, bytes) => bytes.len(),
            Self::Array(items) | Self::Set(items) => items.iter().map(Self::value_bytes).sum(),
            Self::Map(pairs) | Self::Pairs(pairs) | Self::NestedMap(pairs) => {
                let items = pairs.iter().flat_map(|(name, value)| [name, value]);
                items.map(Self::value_bytes).sum()
            }
            Self::Status(_)
            | Self::Error(_)
            | Self::Integer(_)
            | Self::Double(_)
            | Self::Null
            | Self::NullArray
            | Self::Text(_)
            | Self::Pushes(_)
            | Self::ArrayHeader(_)
            | Self::Deferred(_) => 0,
            Self::Begun(begun) => begun.1.iter().map(Self::value_bytes).sum(),
        }
    }

    /// About the size of the encoded reply, in bytes.
    pub fn encoded_bytes(&self) -> usize {
        /// The type, the length and the line ends of an element.
        const ELEMENT_BYTES: usize = 8;
        let of_pair =
            |(first, second): &(Self, Self)| first.encoded_bytes() + second.encoded_bytes();
        let contents = match self {
            Self::Bytes(bytes) | Self::Encoded(bytes) | Self::Typed(_, bytes) => bytes.len(),
            Self::Error(text) | Self::Text(text) => text.len(),
            Self::Array(items) | Self::Set(items) => items.iter().map(Self::encoded_bytes).sum(),
            Self::Map(pairs) | Self::Pairs(pairs) | Self::NestedMap(pairs) => {
                pairs.iter().map(of_pair).sum()
            }
            Self::Status(text) => text.len(),
            Self::Streamed(streamed) => streamed.bytes,
            Self::Pushes(pushes) => pushes.iter().map(Bytes::len).sum(),
            Self::Begun(begun) => begun.1.iter().map(Self::encoded_bytes).sum(),
            Self::Integer(_)
            | Self::Double(_)
            | Self::Null
            | Self::NullArray
            | Self::ArrayHeader(_)
            | Self::Deferred(_) => 0,
        };
        ELEMENT_BYTES + contents
    }

    /// Appends the encoded reply to `out`.
    pub fn write(&self, protocol: Protocol, out: &mut BytesMut) {
        match (self, protocol) {
            (Self::Status(text), _) => write_line(b'+', text.as_bytes(), out),
            (Self::Error(text), _) => {
                out.put_u8(b'-');
                // The text may contain input of the client, and a line break would end the reply.
                out.extend(text.bytes().map(|byte| match byte {
                    b'\r' | b'\n' => b' ',
                    other => other,
                }));
                out.put_slice(b"\r\n");
            }
            (Self::Integer(number), _) => write_number(b':', *number, out),
            (Self::Bytes(bytes), _) => write_bytes(bytes, out),
            (Self::Streamed(_), _) => {
                let mut encoder = Encoder::new(std::slice::from_ref(self), protocol);
                while encoder.write_piece(out) {}
            }
            // `Connection` writes this reply itself, in parts, while it reads the remaining values.
            (Self::Begun(_), _) => {}
            (Self::Null | Self::NullArray | Self::Deferred(_), Protocol::Resp3) => {
                out.put_slice(b"_\r\n")
            }
            (Self::Null | Self::Deferred(_), Protocol::Resp2) => out.put_slice(b"$-1\r\n"),
            (Self::NullArray, Protocol::Resp2) => out.put_slice(b"*-1\r\n"),
            (Self::ArrayHeader(count), _) => write_length(b'*', *count, out),
            (Self::Array(items), _) | (Self::Set(items), Protocol::Resp2) => {
                write_length(b'*', items.len(), out);
                items.iter().for_each(|item| item.write(protocol, out));
            }
            (Self::Set(items), Protocol::Resp3) => {
                write_length(b'~', items.len(), out);
                items.iter().for_each(|item| item.write(protocol, out));
            }
            (Self::Pairs(pairs), Protocol::Resp3) | (Self::NestedMap(pairs), Protocol::Resp2) => {
                write_length(b'*', pairs.len(), out);
                for (first, second) in pairs {
                    write_length(b'*', 2, out);
                    first.write(protocol, out);
                    second.write(protocol, out);
                }
            }
            (Self::Double(number), Protocol::Resp2) => {
                write_bytes(double(*number).as_bytes(), out);
            }
            (Self::Double(number), Protocol::Resp3) => {
                write_line(b',', double(*number).as_bytes(), out);
            }
            (Self::Encoded(bytes), _) | (Self::Typed(_, bytes), Protocol::Resp3) => {
                out.put_slice(bytes);
            }
            (Self::Pushes(pushes), _) => pushes.iter().for_each(|push| out.put_slice(push)),
            (Self::Typed(plain, _), Protocol::Resp2) => plain.write(protocol, out),
            (Self::Map(pairs) | Self::Pairs(pairs) | Self::NestedMap(pairs), _) => {
                match protocol {
                    Protocol::Resp2 => write_length(b'*', pairs.len() * 2, out),
                    Protocol::Resp3 => write_length(b'%', pairs.len(), out),
                }
                for (name, value) in pairs {
                    name.write(protocol, out);
                    value.write(protocol, out);
                }
            }
            (Self::Text(text), Protocol::Resp2) => write_bytes(text.as_bytes(), out),
            (Self::Text(text), Protocol::Resp3) => {
                const KIND: &[u8] = b"txt:";
                write_length(b'=', KIND.len() + text.len(), out);
                out.put_slice(KIND);
                out.put_slice(text.as_bytes());
                out.put_slice(b"\r\n");
            }
        }
    }
}

/// Encodes a push that consists of its kind, such as `message`, and further parts. A push is an array in RESP2.
pub fn push(protocol: Protocol, kind: &str, parts: &[Reply]) -> Bytes {
    let part_bytes: usize = parts.iter().map(Reply::encoded_bytes).sum();
    let mut out = BytesMut::with_capacity(2 * kind.len() + part_bytes + 16);
    let prefix = match protocol {
        Protocol::Resp2 => b'*',
        Protocol::Resp3 => b'>',
    };
    write_length(prefix, 1 + parts.len(), &mut out);
    write_bytes(kind.as_bytes(), &mut out);
    parts.iter().for_each(|part| part.write(protocol, &mut out));
    out.freeze()
}

/// Formats a number with the fewest digits that parse to the same value. It has an exponent if Redis 7.4 writes one.
pub fn double(number: f64) -> String {
    /// Integers up to this size, which is 2^62, have all their digits.
    const EXACT_MAX: f64 = 4_611_686_018_427_387_904.0;
    if number == 0.0 || !number.is_finite() {
        return format!("{number}");
    }
    if number.abs() <= EXACT_MAX && number.fract() == 0.0 {
        #[expect(clippy::cast_possible_truncation, reason = "the integer fits")]
        return (number as i64).to_string();
    }
    let plain = format!("{number}");
    let is_plain = match plain.split_once('.') {
        Some((_, decimals)) => decimals.len() < 7 || (1e-3..1e4).contains(&number.abs()),
        None => !plain.ends_with("00000000"),
    };
    match is_plain {
        true => plain,
        false if number.abs() < 1.0 => format!("{number:e}"),
        false => format!("{number:e}").replace('e', "e+"),
    }
}

#[inline]
fn write_line(kind: u8, text: &[u8], out: &mut BytesMut) {
    out.extend_from_slice(&[kind]);
    out.extend_from_slice(text);
    out.extend_from_slice(b"\r\n");
}

#[inline]
pub fn write_bytes(bytes: &[u8], out: &mut BytesMut) {
    write_length(b'$', bytes.len(), out);
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

#[inline]
pub fn write_length(kind: u8, length: usize, out: &mut BytesMut) {
    // Lines of a fixed size are copied without a call.
    let digit = |unit: usize| b'0' + (length / unit % 10) as u8;
    match length {
        0..10 => out.extend_from_slice(&[kind, digit(1), b'\r', b'\n']),
        10..100 => out.extend_from_slice(&[kind, digit(10), digit(1), b'\r', b'\n']),
        100..1000 => out.extend_from_slice(&[kind, digit(100), digit(10), digit(1), b'\r', b'\n']),
        _ => write_number(kind, i64::try_from(length).unwrap_or(i64::MAX), out),
    }
}

fn write_number(kind: u8, number: i64, out: &mut BytesMut) {
    write_line(
        kind,
        number.format_into(&mut NumBuffer::new()).as_bytes(),
        out,
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_have_the_notation_of_redis() {
        let texts = "-0 -inf 1.5 0.000001 1e-7 0.0012345678 1.2345678e-4 1234.12345678 1.234512345678e+4 \
            4611686018427387904 5e+18 -9223372036854776000 123456789012340000000 1.2345678901234e+21 1e+100";
        for text in texts.split(' ') {
            assert_eq!(double(text.parse().unwrap()), text);
        }
    }

    #[test]
    fn lengths_are_decimal() {
        for length in 0..1100 {
            let mut out = BytesMut::new();
            write_length(b'$', length, &mut out);
            assert_eq!(out, format!("${length}\r\n"));
        }
    }

    #[test]
    fn replies_are_encoded_for_the_protocol_version() {
        let map = Reply::Map(vec![(Reply::text("a"), Reply::Integer(1))]);
        let array = Reply::Array(vec![Reply::Null, Reply::text("é")]);
        for (reply, resp2, resp3) in [
            (OK, "+OK\r\n", "+OK\r\n"),
            (Reply::error("ERR a\r\nb"), "-ERR a  b\r\n", "-ERR a  b\r\n"),
            (Reply::Integer(0), ":0\r\n", ":0\r\n"),
            (
                Reply::Integer(i64::MIN),
                ":-9223372036854775808\r\n",
                ":-9223372036854775808\r\n",
            ),
            (Reply::Null, "$-1\r\n", "_\r\n"),
            (Reply::NullArray, "*-1\r\n", "_\r\n"),
            (map, "*2\r\n$1\r\na\r\n:1\r\n", "%1\r\n$1\r\na\r\n:1\r\n"),
            (array, "*2\r\n$-1\r\n$2\r\né\r\n", "*2\r\n_\r\n$2\r\né\r\n"),
            (Reply::Text("hi".into()), "$2\r\nhi\r\n", "=6\r\ntxt:hi\r\n"),
            (Reply::ArrayHeader(3), "*3\r\n", "*3\r\n"),
        ] {
            for (protocol, expected) in [(Protocol::Resp2, resp2), (Protocol::Resp3, resp3)] {
                let mut out = BytesMut::new();
                reply.write(protocol, &mut out);
                assert_eq!(std::str::from_utf8(&out), Ok(expected), "{reply:?}");
            }
        }
    }
}
