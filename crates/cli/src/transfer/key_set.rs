//! A set of keys with bounded memory: a hash table of their 64-bit hashes, which moves to a temporary file when it grows.

use std::io::{self, BufReader, Read as _, Seek as _, SeekFrom, Write as _};

use tempfile::SpooledTempFile;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::ledger::temporary_failure;
use crate::exit::Failure;

/// A table up to this size needs no file. It holds 1.5 million keys.
const MEMORY_BYTES_MAX: usize = 16 << 20;
const CELL_BYTES: u64 = 8;
const CELLS_MIN: u64 = 1024;
/// The two cell values that are no hash.
const EMPTY: u64 = 0;
const REMOVED: u64 = 1;

/// Uses linear probing. At most three quarters of the cells are used.
pub(super) struct KeySet {
    table: SpooledTempFile,
    cells: u64,
    /// Number of cells that are not empty, and of those that have a hash.
    used: u64,
    len: u64,
}

impl Default for KeySet {
    fn default() -> Self {
        Self {
            table: SpooledTempFile::new(MEMORY_BYTES_MAX),
            cells: 0,
            used: 0,
            len: 0,
        }
    }
}

fn hash_of(database: u8, key: &[u8]) -> u64 {
    xxh3_64_with_seed(key, database.into()).max(REMOVED + 1)
}

impl KeySet {
    /// Returns whether the key is new.
    pub(super) fn insert(&mut self, database: u8, key: &[u8]) -> Result<bool, Failure> {
        let inserted = self.grow().and_then(|()| self.add(hash_of(database, key)));
        inserted.map_err(|it| temporary_failure(&it))
    }

    pub(super) fn contains(&mut self, database: u8, key: &[u8]) -> Result<bool, Failure> {
        let found = self.find(hash_of(database, key));
        found
            .map(|it| it.is_ok())
            .map_err(|it| temporary_failure(&it))
    }

    pub(super) fn remove(&mut self, database: u8, key: &[u8]) -> Result<(), Failure> {
        let removed = self.find(hash_of(database, key)).and_then(|found| {
            self.len -= u64::from(found.is_ok());
            found.map_or(Ok(()), |cell| self.write(cell, REMOVED))
        });
        removed.map_err(|it| temporary_failure(&it))
    }

    /// The cell of a hash, or else the empty cell at which the search has ended.
    fn find(&mut self, hash: u64) -> io::Result<Result<u64, u64>> {
        let first = ((u128::from(hash) * u128::from(self.cells)) >> 64) as u64;
        for cell in (first..self.cells).chain(0..first) {
            let mut bytes = [0; CELL_BYTES as usize];
            self.table.seek(SeekFrom::Start(cell * CELL_BYTES))?;
            self.table.read_exact(&mut bytes)?;
            match u64::from_ne_bytes(bytes) {
                EMPTY => return Ok(Err(cell)),
                found if found == hash => return Ok(Ok(cell)),
                _ => {}
            }
        }
        Ok(Err(0))
    }

    fn write(&mut self, cell: u64, value: u64) -> io::Result<()> {
        self.table.seek(SeekFrom::Start(cell * CELL_BYTES))?;
        self.table.write_all(&value.to_ne_bytes())
    }

    fn add(&mut self, hash: u64) -> io::Result<bool> {
        let Err(cell) = self.find(hash)? else {
            return Ok(false);
        };
        (self.used, self.len) = (self.used + 1, self.len + 1);
        self.write(cell, hash).map(|()| true)
    }

    /// Builds a new table if this one is too full for another hash.
    fn grow(&mut self) -> io::Result<()> {
        if self.used < self.cells / 4 * 3 {
            return Ok(());
        }
        let old = std::mem::take(self);
        self.cells = (2 * old.len).next_power_of_two().max(CELLS_MIN);
        self.table.set_len(self.cells * CELL_BYTES)?;
        let (mut table, mut bytes) = (BufReader::new(old.table), [0; CELL_BYTES as usize]);
        table.rewind()?;
        for _ in 0..old.cells {
            table.read_exact(&mut bytes)?;
            if u64::from_ne_bytes(bytes) > REMOVED {
                self.add(u64::from_ne_bytes(bytes))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_stay_through_growth_and_the_removal_of_others() {
        let (mut set, key) = (KeySet::default(), u32::to_be_bytes);
        assert!(!set.contains(0, b"").unwrap());
        for number in 0..10_000 {
            assert!(set.insert(1, &key(number)).unwrap() && !set.insert(1, &key(number)).unwrap());
            if number % 10 > 0 {
                set.remove(1, &key(number)).unwrap();
            }
        }
        assert!((0..10_000).all(|it| set.contains(1, &key(it)).unwrap() == (it % 10 == 0)));
        assert!(!set.contains(0, &key(0)).unwrap() && set.cells <= 2048);
    }
}
