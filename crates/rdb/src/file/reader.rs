//! Reads a snapshot in one pass.

use std::io::{self, Read};

use super::{
    DATABASE, DATABASE_SIZES, END, EXPIRY_MILLIS, EXPIRY_SECONDS, FREQUENCY, FUNCTIONS, IDLE_TIME,
    MODULE_DATA, PROPERTY, SLOT_SIZES,
};
use crate::{
    Contents, Error, Settings, VALKEY_VERSION, checksum::crc64, input::Input, read, types,
};

/// The reader examines this many bytes after the checksum.
const TAIL_BYTES_MAX: u64 = 1 << 20;
/// `redis-cli --rdb -` leaves this many hexadecimal digits after the checksum.
const END_MARK_BYTES: usize = 40;
/// Older files end without a checksum.
const CHECKSUM_VERSION: u16 = 5;
/// Of a longer key, a reader returns no name.
const KEY_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub enum Item {
    Key(Record),
    /// A library of functions.
    Functions,
}

#[derive(Debug)]
pub struct Record {
    pub database: u64,
    /// `None` if it has more than 1 MiB.
    pub key: Option<Vec<u8>>,
    /// In milliseconds since the Unix epoch.
    pub expires_at: Option<i64>,
    pub contents: Contents,
}

/// Computes the checksum of the bytes that are read.
struct Checksummed<R> {
    source: R,
    checksum: u64,
}

impl<R: Read> Read for Checksummed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(buffer)?;
        self.checksum = crc64(self.checksum, &buffer[..count]);
        Ok(count)
    }
}

fn read_version(source: &mut impl Read) -> Result<u16, Error> {
    const PACKED: [(&[u8], &str); 5] = [
        (
            b"\x1f\x8b",
            ": it is compressed with gzip, so pipe `gunzip -c` into `import -`",
        ),
        (
            b"\x28\xb5\x2f\xfd",
            ": it is compressed with zstd, so pipe `zstd -dc` into `import -`",
        ),
        (
            b"\xfd7zXZ",
            ": it is compressed with xz, so pipe `xz -dc` into `import -`",
        ),
        (
            b"BZh",
            ": it is compressed with bzip2, so pipe `bzip2 -dc` into `import -`",
        ),
        (b"PK\x03\x04", ": it is a zip archive, so unpack it first"),
    ];
    let mut header = Vec::new();
    source.take(9).read_to_end(&mut header)?;
    if let Some((_, cause)) = PACKED.iter().find(|it| header.starts_with(it.0)) {
        return Err(Error::NoSnapshot(cause));
    }
    let digits = header
        .strip_prefix(b"REDIS")
        .or(header.strip_prefix(b"VALKEY"));
    match digits.and_then(|it| str::from_utf8(it).ok()?.parse().ok()) {
        _ if is_log(&header) || header.starts_with(b"file ") => Err(Error::AppendOnly),
        _ if header.is_empty() => Err(Error::NoSnapshot(": it is empty")),
        version if header.len() == 9 || digits.is_none() => version.ok_or(Error::NoSnapshot("")),
        _ => Err(Error::Truncated),
    }
}

/// Whether these bytes begin with a command or a timestamp of an append-only file.
const fn is_log(bytes: &[u8]) -> bool {
    matches!(bytes, [b'*', b'1'..=b'9', ..] | [b'#', b'T', b'S', ..])
}

/// Fails for the base of an append-only file, which lacks the later changes.
fn check_property(input: &mut Input<impl Read>) -> Result<(), Error> {
    const BYTES_MAX: usize = 16;
    let (name, value) = (input.string(BYTES_MAX)?, input.string(BYTES_MAX)?);
    match (name.as_deref(), value.as_deref()) {
        (Some(b"aof-base" | b"aof-preamble"), Some(b"1")) => Err(Error::AppendOnly),
        _ => Ok(()),
    }
}

/// Checks that the bytes after the checksum are only padding. Redis ignores them.
fn check_tail(tail: &[u8]) -> Result<(), Error> {
    let tail = match tail.split_at_checked(END_MARK_BYTES) {
        Some((mark, rest)) if mark.iter().all(u8::is_ascii_hexdigit) => rest,
        _ => tail,
    };
    let padding = tail
        .iter()
        .take_while(|it| **it == 0 || it.is_ascii_whitespace());
    match &tail[padding.count()..] {
        rest if is_log(rest) => Err(Error::AppendOnly),
        rest if rest.starts_with(b"REDIS") || rest.starts_with(b"VALKEY") => {
            Err(Error::SeveralSnapshots)
        }
        _ => Ok(()),
    }
}

pub struct Reader<R> {
    input: Input<Checksummed<R>>,
    settings: Settings,
    database: u64,
}

impl<R: Read> Reader<R> {
    /// # Errors
    /// The source does not begin like a snapshot.
    pub fn new(source: R, settings: Settings) -> Result<Self, Error> {
        let mut source = Checksummed {
            source,
            checksum: 0,
        };
        let version = read_version(&mut source)?;
        Ok(Self {
            input: Input::new(source, version),
            settings,
            database: 0,
        })
    }

    /// Returns `None` at the end, if the checksum is right.
    ///
    /// # Errors
    /// The snapshot is damaged, has an unknown type, or is only a part of the data.
    pub fn next_item(&mut self) -> Result<Option<Item>, Error> {
        let (input, mut expires_at) = (&mut self.input, None);
        loop {
            match input.byte()? {
                END => return self.finish().map(|()| None),
                DATABASE => self.database = input.length()?,
                EXPIRY_MILLIS => expires_at = Some(input.time()?),
                EXPIRY_SECONDS => {
                    expires_at = Some(1000 * i64::from(u32::from_le_bytes(input.array()?)))
                }
                DATABASE_SIZES => input.skip_lengths(2)?,
                SLOT_SIZES => input.skip_lengths(3)?,
                PROPERTY => check_property(input)?,
                FREQUENCY => input.skip(1)?,
                IDLE_TIME => input.skip_lengths(1)?,
                MODULE_DATA => input
                    .skip_lengths(1)
                    .and_then(|()| input.skip_module_data())?,
                FUNCTIONS => return input.skip_string().map(|()| Some(Item::Functions)),
                types::KEY_METADATA if input.version < VALKEY_VERSION => {
                    input.skip_key_metadata()?
                }
                number @ 128.. => {
                    return Err(Error::UnknownType {
                        number,
                        version: input.version,
                    });
                }
                number => {
                    let (key, contents) = (
                        input.string(KEY_BYTES_MAX)?,
                        read::value(input, number, self.settings)?,
                    );
                    return Ok(Some(Item::Key(Record {
                        database: self.database,
                        key,
                        expires_at,
                        contents,
                    })));
                }
            }
        }
    }

    fn finish(&mut self) -> Result<(), Error> {
        let computed = self.input.source.checksum;
        if self.input.version >= CHECKSUM_VERSION {
            // With `rdbchecksum no`, Redis writes 0.
            let stored = u64::from_le_bytes(self.input.array()?);
            if stored != 0 && stored != computed {
                return Err(Error::Checksum);
            }
        }
        let mut tail = Vec::new();
        // The snapshot is whole, so an error in the padding of a compressed file does not matter.
        drop(
            self.input
                .source
                .by_ref()
                .take(TAIL_BYTES_MAX)
                .read_to_end(&mut tail),
        );
        check_tail(&tail)
    }
}
