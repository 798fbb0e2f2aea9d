//! Listpacks, ziplists and intsets: strings that contain the elements of a small collection.

use std::borrow::Cow;

use super::Error;

const END: u8 = 0xff;
const LISTPACK_HEADER_BYTES: usize = 6;
const ZIPLIST_HEADER_BYTES: usize = 10;

#[derive(Clone, Copy)]
pub(super) enum Encoding {
    Listpack,
    Ziplist,
    Intset,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Element<'a> {
    Text(&'a [u8]),
    Integer(i64),
}

impl<'a> Element<'a> {
    pub(super) fn text(self) -> Cow<'a, [u8]> {
        match self {
            Self::Text(bytes) => bytes.into(),
            Self::Integer(number) => number.to_string().into_bytes().into(),
        }
    }
}

pub(super) struct Elements<'a> {
    encoding: Encoding,
    rest: &'a [u8],
    /// The size of the numbers in an intset.
    width: usize,
}

impl<'a> Elements<'a> {
    pub(super) fn new(encoding: Encoding, bytes: &'a [u8]) -> Result<Self, Error> {
        let (rest, width) = match (encoding, bytes) {
            (Encoding::Listpack, [all @ .., END]) => (all.get(LISTPACK_HEADER_BYTES..), 0),
            (Encoding::Ziplist, [all @ .., END]) => (all.get(ZIPLIST_HEADER_BYTES..), 0),
            (Encoding::Intset, [width @ (2 | 4 | 8), 0, 0, 0, rest @ ..]) => {
                (rest.get(4..), usize::from(*width))
            }
            _ => (None, 0),
        };
        Ok(Self {
            encoding,
            rest: rest.ok_or(Error::Malformed("the header of a compact collection"))?,
            width,
        })
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(super) fn element(&mut self) -> Result<Element<'a>, Error> {
        let element = match self.encoding {
            Encoding::Listpack => self.of_listpack(),
            Encoding::Ziplist => self.of_ziplist(),
            Encoding::Intset => self.signed(self.width),
        };
        element.ok_or(Error::Malformed("an element of a compact collection"))
    }

    pub(super) fn text(&mut self) -> Result<Cow<'a, [u8]>, Error> {
        self.element().map(Element::text)
    }

    pub(super) fn integer(&mut self) -> Result<i64, Error> {
        match self.element()? {
            Element::Integer(number) => Ok(number),
            Element::Text(_) => Err(Error::Malformed("a number in a compact collection")),
        }
    }

    fn byte(&mut self) -> Option<usize> {
        self.rest.split_off_first().copied().map(usize::from)
    }

    fn take(&mut self, length: usize) -> Option<Element<'a>> {
        self.rest.split_off(..length).map(Element::Text)
    }

    /// A little-endian number of this many bytes.
    fn signed(&mut self, bytes: usize) -> Option<Element<'a>> {
        let mut all = [0; 8];
        all[8 - bytes..].copy_from_slice(self.rest.split_off(..bytes)?);
        Some(Element::Integer(
            i64::from_le_bytes(all) >> (64 - 8 * bytes),
        ))
    }

    fn word(&mut self) -> Option<[u8; 4]> {
        self.rest.split_off(..4)?.try_into().ok()
    }

    fn of_listpack(&mut self) -> Option<Element<'a>> {
        let before = self.rest.len();
        let element = match self.byte()? {
            code @ ..0x80 => Element::Integer(code as i64),
            code @ ..0xc0 => self.take(code & 0x3f)?,
            code @ ..0xe0 => Element::Integer(((code << 8 | self.byte()?) as i64) << 51 >> 51),
            code @ ..0xf0 => self
                .byte()
                .and_then(|low| self.take((code & 0xf) << 8 | low))?,
            0xf0 => self
                .word()
                .and_then(|length| self.take(u32::from_le_bytes(length) as usize))?,
            code @ 0xf1..=0xf3 => self.signed(code - 0xef)?,
            0xf4 => self.signed(8)?,
            _ => return None,
        };
        let size = before - self.rest.len();
        let is_padded = is_boundary(size) && self.rest.first() == Some(&0);
        self.take(back_length_bytes(size) + usize::from(is_padded))
            .map(|_| element)
    }

    fn of_ziplist(&mut self) -> Option<Element<'a>> {
        // The length of the previous element.
        if self.byte()? == 0xfe {
            self.word()?;
        }
        match self.byte()? {
            code @ ..0x40 => self.take(code),
            code @ ..0x80 => self
                .byte()
                .and_then(|low| self.take((code & 0x3f) << 8 | low)),
            0x80 => self
                .word()
                .and_then(|length| self.take(u32::from_be_bytes(length) as usize)),
            0xc0 => self.signed(2),
            0xd0 => self.signed(4),
            0xe0 => self.signed(8),
            0xf0 => self.signed(3),
            0xfe => self.signed(1),
            code @ 0xf1..=0xfd => Some(Element::Integer(code as i64 - 0xf1)),
            _ => None,
        }
    }
}

/// In a listpack, each element is followed by its size, in seven bits per byte.
const fn back_length_bytes(size: usize) -> usize {
    size.ilog2() as usize / 7 + 1
}

/// Whether servers disagree on the encoding of an element's size. Redis 7 pads it with a zero byte, and Redis 8.8 and
/// Valkey 9.1 do not. Each server crashes when it reads the other form, and the element has no third encoding.
const fn is_boundary(size: usize) -> bool {
    matches!(size, 16_383 | 2_097_151 | 268_435_455)
}

/// Whether the element with this text has a size that [`is_boundary`].
pub(super) const fn has_boundary_size(text: &[u8]) -> bool {
    is_boundary(text.len() + 1 + size_of::<u32>())
}

pub(super) fn listpack<'a>(
    elements: impl Iterator<Item = Element<'a>>,
    pads_boundaries: bool,
) -> Vec<u8> {
    let (mut out, mut count) = (vec![0; LISTPACK_HEADER_BYTES], 0_u16);
    for element in elements {
        let start = out.len();
        match element {
            Element::Integer(number @ 0..0x80) => out.push(number as u8),
            Element::Integer(number) => out.extend([0xf4].into_iter().chain(number.to_le_bytes())),
            Element::Text(text) => {
                match text.len() {
                    length @ ..0x40 => out.push(0x80 | length as u8),
                    length @ ..0x1000 => out.extend((0xe000 | length as u16).to_be_bytes()),
                    length => out.extend([0xf0].into_iter().chain((length as u32).to_le_bytes())),
                }
                out.extend_from_slice(text);
            }
        }
        let size = out.len() - start;
        let bytes = back_length_bytes(size) + usize::from(pads_boundaries && is_boundary(size));
        out.extend(
            (0..bytes).map(|byte| {
                (size >> (7 * (bytes - 1 - byte))) as u8 & 0x7f | u8::from(byte > 0) << 7
            }),
        );
        count = count.saturating_add(1);
    }
    out.push(END);
    let size = out.len() as u32;
    out[..LISTPACK_HEADER_BYTES]
        .copy_from_slice(&[&size.to_le_bytes()[..], &count.to_le_bytes()].concat());
    out
}
