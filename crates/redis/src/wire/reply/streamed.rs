//! Large replies, which are encoded in pieces while the client reads them.

use std::{borrow::Cow, fmt, iter, ops::Range, sync::Arc};

use bytes::{Bytes, BytesMut};

use super::{Protocol, Reply, write_length};
use crate::{
    store::Value,
    tree::{Snapshot, Tree},
};

/// A reply with more bytes is sent in pieces.
pub const STREAMED_BYTES_MIN: usize = 256 << 10;
/// A piece ends after this many bytes or elements. It takes some tens of microseconds.
const PIECE_BYTES: usize = 64 << 10;
const PIECE_ELEMENTS: usize = 256;

/// The elements of a reply. A pair is two elements. An empty [`Reply::Encoded`] stands for work without output.
pub type Elements<'a> = Box<dyn Iterator<Item = Reply> + Send + 'a>;

/// The variant of [`Reply`] that the elements form, with its length.
#[derive(Clone, Copy, Debug)]
pub enum Shape {
    Array(usize),
    Set(usize),
    Map(usize),
    Pairs(usize),
    NestedMap(usize),
    /// The elements are the parts of one encoded string.
    Encoded,
}

trait Source: Send + Sync {
    fn elements(&self) -> Elements<'_>;
}

impl<T: Send + Sync, F: Fn(&T) -> Elements<'_> + Send + Sync> Source for (T, F) {
    fn elements(&self) -> Elements<'_> {
        self.1(&self.0)
    }
}

/// A reply whose elements are read from one version of a tree.
pub struct Streamed {
    pub shape: Shape,
    /// An estimate of the size.
    pub bytes: usize,
    pub snapshot: Arc<Snapshot>,
    source: Box<dyn Source>,
}

impl Streamed {
    /// `open` gets a snapshot of the tree, and `elements` lists its result.
    pub fn reply<T: Send + Sync + 'static>(
        tree: &Tree,
        shape: Shape,
        bytes: usize,
        open: impl FnOnce(Value) -> T,
        elements: impl Fn(&T) -> Elements<'_> + Send + Sync + 'static,
    ) -> Reply {
        let snapshot = Snapshot::of(tree);
        let source = Box::new((open(Value::Tree(snapshot.tree().clone())), elements));
        Reply::Streamed(Arc::new(Self {
            shape,
            bytes,
            snapshot,
            source,
        }))
    }

    pub fn elements(&self) -> Elements<'_> {
        self.source.elements()
    }
}

impl PartialEq for Streamed {
    fn eq(&self, other: &Self) -> bool {
        self.elements().eq(other.elements())
    }
}

/// Shows only the size, because values may be personal data and must not appear in logs.
impl fmt::Debug for Streamed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}({} bytes)", self.shape, self.bytes)
    }
}

/// The bytes of a string at these offsets, which must be within it.
pub fn substring(value: &Value, offsets: Range<usize>) -> Reply {
    let (len, Range { start, end }) = (offsets.len(), offsets);
    match value.tree().filter(|_| len > STREAMED_BYTES_MIN) {
        None => Reply::Bytes(value.slice(start..end)),
        Some(tree) => Streamed::reply(
            tree,
            Shape::Encoded,
            len,
            |it| it,
            move |value| {
                let starts = (start..end).step_by(PIECE_BYTES);
                Box::new(
                    bulk(
                        len,
                        starts.map(move |at| value.slice(at..end.min(at + PIECE_BYTES))),
                    )
                    .map(Reply::Encoded),
                )
            },
        ),
    }
}

/// The encoding of a bulk string that consists of these parts.
pub fn bulk<T: From<String>>(
    len: usize,
    parts: impl Iterator<Item = T>,
) -> impl Iterator<Item = T> {
    iter::once(format!("${len}\r\n").into())
        .chain(parts)
        .chain(["\r\n".to_owned().into()])
}

fn slices(bytes: Bytes) -> impl Iterator<Item = Bytes> {
    (0..bytes.len())
        .step_by(PIECE_BYTES)
        .map(move |at| bytes.slice(at..bytes.len().min(at + PIECE_BYTES)))
}

/// Encodes any reply in pieces.
pub struct Encoder<'a> {
    protocol: Protocol,
    /// The remaining elements of the replies that have begun, the innermost last.
    open: Vec<Box<dyn Iterator<Item = Cow<'a, Reply>> + Send + 'a>>,
}

impl<'a> Encoder<'a> {
    pub fn new(replies: &'a [Reply], protocol: Protocol) -> Self {
        Self {
            protocol,
            open: vec![Box::new(replies.iter().map(Cow::Borrowed))],
        }
    }

    /// Appends the next piece to `out`. Returns whether more may follow.
    pub fn write_piece(&mut self, out: &mut BytesMut) -> bool {
        let end = out.len() + PIECE_BYTES;
        for _ in 0..PIECE_ELEMENTS {
            let Some(elements) = self.open.last_mut() else {
                return false;
            };
            let Some(element) = elements.next() else {
                self.open.pop();
                continue;
            };
            let is_piece = matches!(element, Cow::Owned(Reply::Encoded(_)));
            self.write(element, out);
            if is_piece || out.len() >= end {
                break;
            }
        }
        true
    }

    fn write(&mut self, element: Cow<'a, Reply>, out: &mut BytesMut) {
        let flat = |pairs: &'a [(Reply, Reply)]| {
            pairs
                .iter()
                .flat_map(|(first, second)| [first, second].map(Cow::Borrowed))
        };
        let encoded = |part| Cow::Owned(Reply::Encoded(part));
        match element {
            Cow::Borrowed(Reply::Streamed(it)) => {
                self.begin(it.shape, it.elements().map(Cow::Owned), out)
            }
            Cow::Borrowed(Reply::Array(it)) => {
                self.begin(Shape::Array(it.len()), it.iter().map(Cow::Borrowed), out)
            }
            Cow::Borrowed(Reply::Set(it)) => {
                self.begin(Shape::Set(it.len()), it.iter().map(Cow::Borrowed), out)
            }
            Cow::Borrowed(Reply::Map(it)) => self.begin(Shape::Map(it.len()), flat(it), out),
            Cow::Borrowed(Reply::Pairs(it)) => self.begin(Shape::Pairs(it.len()), flat(it), out),
            Cow::Borrowed(Reply::NestedMap(it)) => {
                self.begin(Shape::NestedMap(it.len()), flat(it), out)
            }
            element => match &*element {
                Reply::Bytes(it) if it.len() > PIECE_BYTES => self.begin(
                    Shape::Encoded,
                    bulk(it.len(), slices(it.clone())).map(encoded),
                    out,
                ),
                Reply::Encoded(it) if it.len() > PIECE_BYTES => {
                    self.begin(Shape::Encoded, slices(it.clone()).map(encoded), out)
                }
                small => small.write(self.protocol, out),
            },
        }
    }

    fn begin(
        &mut self,
        shape: Shape,
        elements: impl Iterator<Item = Cow<'a, Reply>> + Send + 'a,
        out: &mut BytesMut,
    ) {
        use Protocol::{Resp2, Resp3};
        match (shape, self.protocol) {
            (Shape::Encoded, _) => {}
            (Shape::Array(len), _) | (Shape::Set(len), Resp2) => write_length(b'*', len, out),
            (Shape::Set(len), Resp3) => write_length(b'~', len, out),
            (Shape::Map(len) | Shape::NestedMap(len), Resp3) => write_length(b'%', len, out),
            (Shape::Map(len) | Shape::Pairs(len), Resp2) => write_length(b'*', 2 * len, out),
            (Shape::Pairs(len), Resp3) | (Shape::NestedMap(len), Resp2) => {
                write_length(b'*', len, out);
                let headers = [Some(Cow::Owned(Reply::ArrayHeader(2))), None]
                    .into_iter()
                    .cycle();
                let nested = headers
                    .zip(elements)
                    .flat_map(|(header, it)| header.into_iter().chain([it]));
                return self.open.push(Box::new(nested));
            }
        }
        self.open.push(Box::new(elements));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Form;

    #[test]
    fn pieces_are_small_and_add_up_to_the_whole_encoding() {
        let long = Bytes::from_iter((0..3_000_000_u32).map(|it| (it % 251) as u8));
        let pairs = vec![(Reply::text("name"), Reply::Double(1.5)); 20_000];
        let reply_with = |string| {
            Reply::Array(vec![
                Reply::Map(pairs.clone()),
                Reply::Pairs(pairs.clone()),
                Reply::NestedMap(vec![(Reply::Null, Reply::Set(vec![string]))]),
                Reply::Bytes(long.clone()),
            ])
        };
        let streamed = reply_with(substring(
            &Value::string(long.clone(), Form::Bytes),
            5..2_000_000,
        ));
        for protocol in [Protocol::Resp2, Protocol::Resp3] {
            let (mut whole, mut out, mut before) = (BytesMut::new(), BytesMut::new(), 0);
            reply_with(Reply::Bytes(long.slice(5..2_000_000))).write(protocol, &mut whole);
            let mut encoder = Encoder::new(std::slice::from_ref(&streamed), protocol);
            while encoder.write_piece(&mut out) {
                assert!(out.len() - before <= 2 * PIECE_BYTES);
                before = out.len();
            }
            assert!(out == whole, "{protocol:?}");
        }
    }
}
