//! Writes a snapshot. Its header names the lowest version of the format that has its values, so that a server either loads
//! the file or refuses it.

use std::io::{self, BufWriter, Read, Seek, Write};

use super::{DATABASE, END, EXPIRY_MILLIS};
use crate::{
    Contents, Dialect, Dump, Error, Settings, VALKEY_VERSION, checksum::crc64, has_field_expiries,
    has_stream, open, output, read_body, write,
};

/// The version of Redis 8.8.
const UNPADDED_VERSION: u16 = 14;

/// A consequence of writing a key for an older server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Caveat {
    /// The fields of a hash have lost their expiries.
    NoFieldExpiries,
    /// Redis 8.8 and Valkey 9.1 load the file, and crash when they read this stream.
    CrashesNewerServers,
}

pub struct Writer<F: Write> {
    file: BufWriter<F>,
    /// `None` writes each value in the oldest dialect that keeps its contents and crashes no server.
    dialect: Option<Dialect>,
    version: u16,
    database: Option<u8>,
}

/// The checksum of the first `length` bytes of a file.
fn checksum_of(file: &mut (impl Read + Seek), length: u64) -> io::Result<u64> {
    file.rewind()?;
    let (mut source, mut buffer, mut checksum) = (file.take(length), vec![0; 1 << 16], 0);
    loop {
        match source.read(&mut buffer)? {
            0 => return Ok(checksum),
            count => checksum = crc64(checksum, &buffer[..count]),
        }
    }
}

impl<F: Read + Write + Seek> Writer<F> {
    /// `file` must be empty.
    ///
    /// # Errors
    /// Those of the file.
    pub fn new(file: F, dialect: Option<Dialect>) -> io::Result<Self> {
        let mut writer = Self {
            file: BufWriter::with_capacity(1 << 16, file),
            dialect,
            version: write::VERSION_MIN,
            database: None,
        };
        writer.write_header().map(|()| writer)
    }

    fn write_header(&mut self) -> io::Result<()> {
        match self.version {
            VALKEY_VERSION.. => write!(self.file, "VALKEY{:03}", self.version),
            _ => write!(self.file, "REDIS{:04}", self.version),
        }
    }

    /// The servers that load the keys so far.
    pub const fn readers(&self) -> &'static str {
        match self.version {
            ..=9 => "Redis 5 and later, and Valkey",
            10 => "Redis 7.0 and later, and Valkey",
            11 => "Redis 7.2 and later, and Valkey",
            12 => "Redis 7.4 and later",
            13..VALKEY_VERSION => "Redis 8.8 and later",
            VALKEY_VERSION.. => "Valkey 9.1 and later",
        }
    }

    /// Appends a key with the payload of DUMP.
    ///
    /// # Errors
    /// The payload is damaged, or the file cannot be written.
    pub fn add(
        &mut self,
        key: (u8, &[u8]),
        expires_at: Option<i64>,
        payload: &[u8],
    ) -> Result<Option<Caveat>, Error> {
        let (body, version) = open(payload)?;
        if !has_stream(payload) && !has_field_expiries(payload) {
            return self.add_body(key, expires_at, [body]).map(|()| None);
        }
        let unlimited = Settings {
            bytes_max: usize::MAX,
            ..Settings::VERBATIM
        };
        let Contents::Value(value) = read_body(body, version, unlimited)? else {
            return Err(Error::Malformed("a payload"));
        };
        let dump = Dump::new(&value, Settings::VERBATIM);
        let (is_hash, has_boundary) = (has_field_expiries(payload), dump.has_boundary());
        let dialect = self.dialect.unwrap_or(match (is_hash, has_boundary) {
            (true, _) => Dialect::Redis74,
            (_, true) => Dialect::Redis88,
            (false, false) => Dialect::Redis70,
        });
        self.add_body(key, expires_at, dump.in_dialect(dialect).body())?;
        match dialect {
            _ if is_hash && !dialect.has_field_expiries() => {
                return Ok(Some(Caveat::NoFieldExpiries));
            }
            _ if !has_boundary => {}
            Dialect::Redis88 => self.version = self.version.max(UNPADDED_VERSION),
            Dialect::Valkey91 => self.version = VALKEY_VERSION,
            Dialect::Redis6 | Dialect::Redis70 | Dialect::Redis74 => {
                return Ok(Some(Caveat::CrashesNewerServers));
            }
        }
        Ok(None)
    }

    /// `body` has the type and the value.
    fn add_body(
        &mut self,
        (database, key): (u8, &[u8]),
        expires_at: Option<i64>,
        body: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<(), Error> {
        let mut pieces = body.into_iter().filter(|it| !it.as_ref().is_empty());
        let first = pieces.next().ok_or(Error::Truncated)?;
        let (number, value) = first.as_ref().split_first().ok_or(Error::Truncated)?;
        let mut head = Vec::with_capacity(key.len() + 20);
        if self.database.replace(database) != Some(database) {
            head.push(DATABASE);
            output::length(database, &mut head);
        }
        if let Some(at) = expires_at {
            head.push(EXPIRY_MILLIS);
            head.extend(at.to_le_bytes());
        }
        head.push(*number);
        output::string(key, &mut head);
        self.version = self.version.max(write::version_of(*number));
        self.file.write_all(&head)?;
        self.file.write_all(value)?;
        Ok(pieces.try_for_each(|it| self.file.write_all(it.as_ref()))?)
    }

    /// Ends the snapshot. Returns the file, and its size.
    ///
    /// # Errors
    /// Those of the file.
    pub fn finish(mut self) -> io::Result<(F, u64)> {
        self.file.write_all(&[END])?;
        let length = self.file.stream_position()?;
        self.file.rewind()?;
        self.write_header()?;
        let mut file = self.file.into_inner()?;
        let checksum = checksum_of(&mut file, length)?.to_le_bytes();
        file.write_all(&checksum)
            .map(|()| (file, length + checksum.len() as u64))
    }
}
