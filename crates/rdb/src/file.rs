//! Snapshots: a header, keys with their values, and a checksum.

use std::io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write};

use super::{
    Contents, Error, Settings, VALKEY_VERSION, checksum::crc64, input::Input, open, output, read,
    types, write,
};

const SLOT_SIZES: u8 = 244;
const FUNCTIONS: u8 = 245;
const MODULE_DATA: u8 = 247;
const IDLE_TIME: u8 = 248;
const FREQUENCY: u8 = 249;
const PROPERTY: u8 = 250;
const DATABASE_SIZES: u8 = 251;
const EXPIRY_MILLIS: u8 = 252;
const EXPIRY_SECONDS: u8 = 253;
const DATABASE: u8 = 254;
const END: u8 = 255;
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

fn read_version(source: &mut impl Read) -> Result<u16, Error> {
    let mut header = Vec::new();
    source.take(9).read_to_end(&mut header)?;
    let digits = header
        .strip_prefix(b"REDIS")
        .or(header.strip_prefix(b"VALKEY"));
    match digits.and_then(|it| str::from_utf8(it).ok()?.parse().ok()) {
        _ if header.starts_with(b"\x1f\x8b") => {
            Err(Error::NoSnapshot(": decompress it with gunzip first"))
        }
        _ if header.starts_with(b"*") => {
            Err(Error::NoSnapshot(": it looks like an append-only file"))
        }
        _ if header.is_empty() => Err(Error::NoSnapshot(": it is empty")),
        version if header.len() == 9 || digits.is_none() => version.ok_or(Error::NoSnapshot("")),
        _ => Err(Error::Truncated),
    }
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

/// Checks that a file is a whole and undamaged snapshot, and rewinds it.
///
/// # Errors
/// Says what is wrong with the file.
pub fn verify(file: &mut (impl Read + Seek)) -> Result<(), Error> {
    let version = read_version(file)?;
    let end = file.seek(SeekFrom::End(-9))?;
    let mut trailer = Input::new(&mut *file, version);
    let (mark, stored) = (trailer.byte()?, u64::from_le_bytes(trailer.array()?));
    let has_checksum = version >= CHECKSUM_VERSION && (mark, stored) != (END, 0);
    if !has_checksum || mark != END || checksum_of(file, end + 1)? != stored {
        // Only the structure shows whether the end is missing.
        file.rewind()?;
        let mut reader = Reader::new(
            BufReader::new(&mut *file),
            Settings {
                bytes_max: 0,
                ..Settings::VERBATIM
            },
        )?;
        while reader.next_item()?.is_some() {}
        if has_checksum {
            reader.input.array::<8>()?;
            return Err(Error::Checksum);
        }
    }
    Ok(file.rewind()?)
}

pub struct Reader<R> {
    input: Input<R>,
    settings: Settings,
    database: u64,
}

impl<R: Read> Reader<R> {
    /// # Errors
    /// The source does not begin like a snapshot.
    pub fn new(mut source: R, settings: Settings) -> Result<Self, Error> {
        let version = read_version(&mut source)?;
        Ok(Self {
            input: Input::new(source, version),
            settings,
            database: 0,
        })
    }

    /// Returns `None` at the end. Only [`verify`] checks the checksum.
    ///
    /// # Errors
    /// The snapshot is damaged, or has an unknown type.
    pub fn next_item(&mut self) -> Result<Option<Item>, Error> {
        let (input, mut expires_at) = (&mut self.input, None);
        loop {
            match input.byte()? {
                END => return Ok(None),
                DATABASE => self.database = input.length()?,
                EXPIRY_MILLIS => expires_at = Some(input.time()?),
                EXPIRY_SECONDS => {
                    expires_at = Some(1000 * i64::from(u32::from_le_bytes(input.array()?)))
                }
                DATABASE_SIZES => input.skip_lengths(2)?,
                SLOT_SIZES => input.skip_lengths(3)?,
                PROPERTY => input.skip_string().and_then(|()| input.skip_string())?,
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
}

pub struct Writer<F: Write> {
    file: BufWriter<F>,
    /// The lowest version of the format that has all types so far.
    version: u16,
    database: Option<u8>,
}

impl<F: Read + Write + Seek> Writer<F> {
    /// `file` must be empty.
    ///
    /// # Errors
    /// Those of the file.
    pub fn new(file: F) -> io::Result<Self> {
        let mut writer = Self {
            file: BufWriter::with_capacity(1 << 16, file),
            version: write::VERSION_MIN,
            database: None,
        };
        writer.write_header().map(|()| writer)
    }

    fn write_header(&mut self) -> io::Result<()> {
        write!(self.file, "REDIS{:04}", self.version)
    }

    /// Appends a key with the payload of DUMP.
    ///
    /// # Errors
    /// The payload is damaged, or the file cannot be written.
    pub fn add(
        &mut self,
        (database, key): (u8, &[u8]),
        expires_at: Option<i64>,
        payload: &[u8],
    ) -> Result<(), Error> {
        let (body, version) = open(payload)?;
        let (number, value) = body.split_first().ok_or(Error::Truncated)?;
        let mut head = Vec::with_capacity(key.len() + 20);
        if self.database.replace(database) != Some(database) {
            head.push(DATABASE);
            output::length(database, &mut head);
        }
        head.extend(
            expires_at
                .into_iter()
                .flat_map(|at| [EXPIRY_MILLIS].into_iter().chain(at.to_le_bytes())),
        );
        head.push(*number);
        output::string(key, &mut head);
        self.version = self.version.max(version);
        Ok(self
            .file
            .write_all(&head)
            .and_then(|()| self.file.write_all(value))?)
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
