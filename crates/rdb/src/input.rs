//! Reads lengths and strings.

use std::io::{self, Read};

use super::Error;

/// A string whose length has this form, although a shorter one would do, is a value of the form `Bytes`. Redis never writes
/// it so, and reads it as any other string.
pub(super) const LENGTH_64: u8 = 0x81;
pub(super) const LENGTH_32: u8 = 0x80;

pub(super) struct Input<R> {
    pub(super) source: R,
    /// The version of the format.
    pub(super) version: u16,
}

/// The first bytes of a string.
pub(super) enum Header {
    Plain { length: u64, is_marked: bool },
    Integer(i64),
    Compressed { stored: u64, length: u64 },
}

impl<R: Read> Input<R> {
    pub(super) const fn new(source: R, version: u16) -> Self {
        Self { source, version }
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let mut bytes = [0; N];
        self.source.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    pub(super) fn byte(&mut self) -> Result<u8, Error> {
        self.array().map(|[byte]| byte)
    }

    /// A time in milliseconds since the Unix epoch.
    pub(super) fn time(&mut self) -> Result<i64, Error> {
        self.array().map(i64::from_le_bytes)
    }

    /// A length, a count, or another unsigned number.
    pub(super) fn length(&mut self) -> Result<u64, Error> {
        let first = self.byte()?;
        self.length_after(first)
    }

    fn length_after(&mut self, first: u8) -> Result<u64, Error> {
        Ok(match first {
            ..0x40 => first.into(),
            0x40..LENGTH_32 => u64::from(first & 0x3f) << 8 | u64::from(self.byte()?),
            LENGTH_32 => u32::from_be_bytes(self.array()?).into(),
            LENGTH_64 => u64::from_be_bytes(self.array()?),
            _ => return Err(Error::Malformed("a length")),
        })
    }

    pub(super) fn skip_lengths(&mut self, count: usize) -> Result<(), Error> {
        (0..count).try_for_each(|_| self.length().map(drop))
    }

    pub(super) fn header(&mut self) -> Result<Header, Error> {
        Ok(match self.byte()? {
            0xc0 => Header::Integer(i8::from_le_bytes(self.array()?).into()),
            0xc1 => Header::Integer(i16::from_le_bytes(self.array()?).into()),
            0xc2 => Header::Integer(i32::from_le_bytes(self.array()?).into()),
            0xc3 => Header::Compressed {
                stored: self.length()?,
                length: self.length()?,
            },
            first => Header::Plain {
                length: self.length_after(first)?,
                is_marked: first == LENGTH_64,
            },
        })
    }

    /// Reads a string. If it has more than `bytes_max` bytes, skips it and returns `None`.
    pub(super) fn string(&mut self, bytes_max: usize) -> Result<Option<Vec<u8>>, Error> {
        let header = self.header()?;
        self.string_after(&header, bytes_max)
    }

    pub(super) fn string_after(
        &mut self,
        header: &Header,
        bytes_max: usize,
    ) -> Result<Option<Vec<u8>>, Error> {
        match *header {
            Header::Integer(number) => Ok(Some(number.to_string().into())),
            Header::Plain { length, .. } if length > bytes_max as u64 => {
                self.skip(length).map(|()| None)
            }
            Header::Plain { length, .. } => self.bytes(length).map(Some),
            Header::Compressed { stored, length } if stored.max(length) > bytes_max as u64 => {
                self.skip(stored).map(|()| None)
            }
            Header::Compressed { stored, length } => {
                decompress(&self.bytes(stored)?, length as usize)
                    .map(Some)
                    .ok_or(Error::Malformed("a compressed string"))
            }
        }
    }

    pub(super) fn skip_string(&mut self) -> Result<(), Error> {
        self.string(0).map(drop)
    }

    pub(super) fn bytes(&mut self, length: u64) -> Result<Vec<u8>, Error> {
        const TRUSTED_BYTES_MAX: u64 = 64 << 10;
        let mut bytes = Vec::with_capacity(length.min(TRUSTED_BYTES_MAX) as usize);
        let count = self.source.by_ref().take(length).read_to_end(&mut bytes)?;
        (count as u64 == length)
            .then_some(bytes)
            .ok_or(Error::Truncated)
    }

    pub(super) fn skip(&mut self, length: u64) -> Result<(), Error> {
        let count = io::copy(&mut self.source.by_ref().take(length), &mut io::sink())?;
        (count == length).then_some(()).ok_or(Error::Truncated)
    }

    /// Skips what a module has written: tagged numbers and strings.
    pub(super) fn skip_module_data(&mut self) -> Result<(), Error> {
        loop {
            match self.length()? {
                0 => return Ok(()),
                1 | 2 => self.skip_lengths(1)?,
                3 => self.skip(4)?,
                4 => self.skip(8)?,
                5 => self.skip_string()?,
                _ => return Err(Error::Malformed("the data of a module")),
            }
        }
    }

    pub(super) fn skip_key_metadata(&mut self) -> Result<(), Error> {
        (0..self.length()?).try_for_each(|_| self.skip(4).and_then(|()| self.skip_module_data()))
    }
}

/// LZF: runs of literal bytes, and references to earlier bytes of the output.
fn decompress(mut stored: &[u8], length: usize) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    while let Some(&code) = stored.split_off_first() {
        let mut next = || stored.split_off_first().copied().map(usize::from);
        let (count, low) = (usize::from(code >> 5), usize::from(code & 31));
        if count == 0 {
            out.extend_from_slice(stored.split_off(..low + 1)?);
        } else {
            let count = 2 + count + if count == 7 { next()? } else { 0 };
            let start = out.len().checked_sub((low << 8 | next()?) + 1)?;
            (start..start + count).for_each(|index| out.push(out[index]));
        }
        if out.len() > length {
            return None;
        }
    }
    (out.len() == length).then_some(out)
}
