//! Decodes the replies that simulated Redis clients receive.

use bytes::{Buf as _, Bytes};

const LINE_END: &[u8] = b"\r\n";
/// If an error contains this text, the command may still take effect.
pub(crate) const MAY_BE_APPLIED: &str = "may be applied";

/// A reply or a push, in RESP2 or RESP3. Pushes and maps are represented as arrays.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Reply {
    /// A success without a result.
    Status,
    Error(String),
    Integer(i64),
    Bytes(Bytes),
    Null,
    Array(Vec<Self>),
}

impl Reply {
    /// The text of the first error in the reply.
    pub(crate) fn error(&self) -> Option<&str> {
        match self {
            Self::Error(text) => Some(text),
            Self::Array(replies) => replies.iter().find_map(Self::error),
            Self::Status | Self::Integer(_) | Self::Bytes(_) | Self::Null => None,
        }
    }

    /// Decodes the next reply. `None` if it is malformed.
    pub(crate) fn decode(encoded: &mut Bytes) -> Option<Self> {
        let mut places = encoded.windows(LINE_END.len());
        let end = places.position(|bytes| bytes == LINE_END)?;
        let line = encoded.split_to(end);
        encoded.advance(LINE_END.len());
        let (kind, text) = line.split_first()?;
        let text = String::from_utf8_lossy(text);
        Some(match kind {
            b'+' => Self::Status,
            b'-' => Self::Error(text.into_owned()),
            b':' => Self::Integer(text.parse().ok()?),
            b'$' | b'*' if text == "-1" => Self::Null,
            b'_' => Self::Null,
            b'$' => {
                let length: usize = text.parse().ok()?;
                encoded.get(..length + LINE_END.len())?;
                let bytes = encoded.split_to(length);
                encoded.advance(LINE_END.len());
                Self::Bytes(bytes)
            }
            b'*' | b'>' | b'%' => {
                let count: usize = text.parse().ok()?;
                let count = if *kind == b'%' { count * 2 } else { count };
                let items = (0..count).map(|_| Self::decode(encoded));
                Self::Array(items.collect::<Option<_>>()?)
            }
            _ => return None,
        })
    }
}
