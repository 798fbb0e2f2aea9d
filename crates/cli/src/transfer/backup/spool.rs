//! The *spool* is a file with the result of each read of a backup: first those of the scan, and then those of changed keys.
//! The last record of a key counts.
//!
//! A record has a header, the key, the payload of DUMP, and its own offset. The offset lets a reader go backwards.

use std::{
    fs::File,
    io::{self, BufReader, BufWriter, Read, Seek as _, SeekFrom, Write as _},
    os::unix::fs::FileExt as _,
};

use bytes::{Buf as _, BufMut as _, Bytes};

use crate::{exit::Failure, transfer::key_set::KeySet};

/// The database, the expiry, and the sizes of the key and the payload.
const HEADER_BYTES: usize = 1 + 8 + 4 + 4;
const OFFSET_BYTES: usize = 8;
const BUFFER_BYTES: usize = 1 << 16;

pub(super) fn unwritable(error: impl std::fmt::Display) -> Failure {
    Failure::failed(format!("cannot write the backup: {error}"))
}

#[derive(PartialEq, Eq, Debug)]
pub(super) struct Record {
    pub(super) database: u8,
    pub(super) key: Bytes,
    pub(super) expires_at: Option<i64>,
    /// Empty if the key has no value.
    pub(super) payload: Bytes,
}

impl Record {
    const fn size(&self) -> u64 {
        (HEADER_BYTES + self.key.len() + self.payload.len() + OFFSET_BYTES) as u64
    }

    fn read(file: &mut impl Read) -> io::Result<Self> {
        let mut header = [0; HEADER_BYTES];
        file.read_exact(&mut header)?;
        let mut header = &header[..];
        let (database, expiry) = (header.get_u8(), header.get_i64());
        let (key_bytes, payload_bytes) = (header.get_u32() as usize, header.get_u32() as usize);
        let mut rest = vec![0; key_bytes + payload_bytes + OFFSET_BYTES];
        file.read_exact(&mut rest)?;
        let mut rest = Bytes::from(rest);
        Ok(Self {
            database,
            key: rest.split_to(key_bytes),
            expires_at: (expiry >= 0).then_some(expiry),
            payload: rest.split_to(payload_bytes),
        })
    }
}

pub(super) struct Spool {
    file: BufWriter<File>,
    bytes: u64,
    /// The offset at which the records of the scan end. They have each key once.
    scanned_bytes: u64,
}

impl Spool {
    pub(super) fn new(file: File) -> Self {
        Self {
            file: BufWriter::with_capacity(BUFFER_BYTES, file),
            bytes: 0,
            scanned_bytes: 0,
        }
    }

    pub(super) fn clear(&mut self) -> Result<(), Failure> {
        (self.bytes, self.scanned_bytes) = (0, 0);
        let cleared = self
            .file
            .rewind()
            .and_then(|()| self.file.get_ref().set_len(0));
        cleared.map_err(unwritable)
    }

    pub(super) const fn end_scan(&mut self) {
        self.scanned_bytes = self.bytes;
    }

    pub(super) fn append(&mut self, record: &Record) -> Result<(), Failure> {
        let mut header = [0; HEADER_BYTES];
        let mut out = &mut header[..];
        out.put_u8(record.database);
        out.put_i64(record.expires_at.unwrap_or(-1));
        out.put_u32(record.key.len() as u32);
        out.put_u32(record.payload.len() as u32);
        for part in [
            &header[..],
            &record.key,
            &record.payload,
            &self.bytes.to_be_bytes(),
        ] {
            self.file.write_all(part).map_err(unwritable)?;
        }
        self.bytes += record.size();
        Ok(())
    }

    pub(super) fn into_latest(self) -> Result<Latest, Failure> {
        let mut file = self.file.into_inner().map_err(unwritable)?;
        file.rewind().map_err(unwritable)?;
        Ok(Latest {
            file: BufReader::with_capacity(BUFFER_BYTES, file),
            changed_end: self.bytes,
            scanned_bytes: self.scanned_bytes,
            scanned_offset: 0,
            changed: KeySet::default(),
        })
    }
}

/// Reads the records of changed keys backwards, and then those of the scan.
pub(super) struct Latest {
    file: BufReader<File>,
    /// The unread records of changed keys are between `scanned_bytes` and `changed_end`.
    changed_end: u64,
    scanned_bytes: u64,
    scanned_offset: u64,
    changed: KeySet,
}

impl Latest {
    /// The last record of another key that has a value.
    pub(super) fn next_value(&mut self) -> Result<Option<Record>, Failure> {
        while self.changed_end > self.scanned_bytes {
            let record = self.previous_change().map_err(unwritable)?;
            if self.changed.insert(record.database, &record.key)? && !record.payload.is_empty() {
                return Ok(Some(record));
            }
        }
        while self.scanned_offset < self.scanned_bytes {
            if self.scanned_offset == 0 {
                self.file.rewind().map_err(unwritable)?;
            }
            let record = Record::read(&mut self.file).map_err(unwritable)?;
            self.scanned_offset += record.size();
            if !record.payload.is_empty() && !self.changed.contains(record.database, &record.key)? {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    fn previous_change(&mut self) -> io::Result<Record> {
        let (file, mut offset) = (self.file.get_mut(), [0; OFFSET_BYTES]);
        file.read_exact_at(&mut offset, self.changed_end - OFFSET_BYTES as u64)?;
        self.changed_end = u64::from_be_bytes(offset);
        file.seek(SeekFrom::Start(self.changed_end))?;
        Record::read(file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_record_of_each_key_counts() {
        let record = |(database, key, payload): (u8, &'static str, &'static str)| Record {
            database,
            key: key.into(),
            expires_at: (database > 0).then_some(9),
            payload: payload.into(),
        };
        let mut spool = Spool::new(tempfile::tempfile().unwrap());
        spool.append(&record((0, "earlier", "1"))).unwrap();
        spool.clear().unwrap();
        for it in [(0, "a", "1"), (0, "b", "1"), (1, "a", "1")] {
            spool.append(&record(it)).unwrap();
        }
        spool.end_scan();
        for it in [(0, "a", ""), (0, "b", "2"), (0, "a", "3"), (0, "b", "")] {
            spool.append(&record(it)).unwrap();
        }
        let mut latest = spool.into_latest().unwrap();
        let found = Vec::from_iter(std::iter::from_fn(|| latest.next_value().unwrap()));
        assert_eq!(found, [(0, "a", "3"), (1, "a", "1")].map(record));
    }
}
