//! The names of the keys that an import has written. They go to a temporary file, so that the memory stays bounded.

use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};

use bytes::{Buf as _, BufMut as _, Bytes};
use tempfile::SpooledTempFile;

use crate::exit::Failure;

/// A ledger up to this size needs no file.
const MEMORY_BYTES_MAX: usize = 8 << 20;
/// A page ends with the block that reaches one of these limits.
const PAGE_KEYS: usize = 1000;
const PAGE_BYTES: u64 = 256 << 10;
const HEADER_BYTES: usize = 1 + size_of::<u32>();

pub(super) fn temporary_failure(error: &io::Error) -> Failure {
    Failure::system("cannot use a temporary file", error)
        .with_hint("set TMPDIR to a writable directory with free space")
}

/// Keys of one database.
#[derive(Default)]
pub(super) struct Page {
    pub(super) database: u8,
    pub(super) keys: Vec<Bytes>,
    /// For each key, the system time in milliseconds from which it may have expired.
    pub(super) ends: Vec<i64>,
}

/// A series of *blocks*. Each has a database, its size, and the keys with their ends.
pub(super) struct Ledger {
    file: SpooledTempFile,
    pub(super) bytes: u64,
}

impl Default for Ledger {
    fn default() -> Self {
        Self {
            file: SpooledTempFile::new(MEMORY_BYTES_MAX),
            bytes: 0,
        }
    }
}

impl Ledger {
    pub(super) fn append<'a>(
        &mut self,
        database: u8,
        keys: impl Iterator<Item = (&'a Bytes, Option<i64>)>,
    ) -> Result<(), Failure> {
        let mut block = vec![database; HEADER_BYTES];
        for (key, end) in keys {
            block.put_i64(end.unwrap_or(i64::MAX));
            block.put_u32(key.len() as u32);
            block.put_slice(key);
        }
        let size = (block.len() - HEADER_BYTES) as u32;
        block[1..HEADER_BYTES].copy_from_slice(&size.to_be_bytes());
        if size > 0 {
            let written = self
                .file
                .seek(SeekFrom::Start(self.bytes))
                .and_then(|_| self.file.write_all(&block));
            written.map_err(|it| temporary_failure(&it))?;
            self.bytes += block.len() as u64;
        }
        Ok(())
    }

    pub(super) fn append_all(&mut self, mut other: Self) -> Result<(), Failure> {
        let mut offset = 0;
        while let Some(Page {
            database,
            keys,
            ends,
        }) = other.read(&mut offset)?
        {
            self.append(database, keys.iter().zip(ends.into_iter().map(Some)))?;
        }
        Ok(())
    }

    /// Reads the page at `offset`, and advances the offset. `None` at the end.
    pub(super) fn read(&mut self, offset: &mut u64) -> Result<Option<Page>, Failure> {
        let page = self
            .read_blocks(offset)
            .map_err(|it| temporary_failure(&it))?;
        Ok(Some(page).filter(|it| !it.keys.is_empty()))
    }

    fn read_blocks(&mut self, offset: &mut u64) -> io::Result<Page> {
        let (mut page, end) = (Page::default(), self.bytes.min(*offset + PAGE_BYTES));
        self.file.seek(SeekFrom::Start(*offset))?;
        while *offset < end && page.keys.len() < PAGE_KEYS {
            let mut header = [0; HEADER_BYTES];
            self.file.read_exact(&mut header)?;
            let [database, size @ ..] = header;
            if database != page.database && !page.keys.is_empty() {
                break;
            }
            let mut block = vec![0; u32::from_be_bytes(size) as usize];
            self.file.read_exact(&mut block)?;
            (page.database, *offset) = (database, *offset + (HEADER_BYTES + block.len()) as u64);
            let mut block = Bytes::from(block);
            while block.has_remaining() {
                page.ends.push(block.get_i64());
                let length = block.get_u32() as usize;
                page.keys.push(block.split_to(length));
            }
        }
        Ok(page)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_have_one_database_and_can_be_read_between_appends() {
        let (mut ledger, mut offset, large) =
            (Ledger::default(), 0, Bytes::from(vec![7; MEMORY_BYTES_MAX]));
        for (database, key, end) in [(3, "a", None), (3, "", Some(5)), (0, "b", None)] {
            ledger
                .append(database, [(&Bytes::from(key), end)].into_iter())
                .unwrap();
        }
        let first = ledger.read(&mut offset).unwrap().unwrap();
        assert_eq!(
            (first.database, first.keys, first.ends),
            (3, vec!["a".into(), "".into()], vec![i64::MAX, 5])
        );
        ledger.append(0, [(&large, None)].into_iter()).unwrap();
        assert!(ledger.file.is_rolled());
        assert!(ledger.read(&mut offset).unwrap().unwrap().keys == ["b".into(), large]);
        assert!(ledger.read(&mut offset).unwrap().is_none());
    }
}
