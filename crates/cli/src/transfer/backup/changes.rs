//! The keys that a backup must read again.

use std::collections::{BTreeSet, HashSet};

use bytes::Bytes;

use crate::{exit::Failure, transfer::ledger::Ledger};

/// If the names of changed keys need more memory, they move to a temporary file.
const KEYS_BYTES_MAX: usize = 32 << 20;
const KEY_OVERHEAD_BYTES: usize = 80;
const BLOCK_KEYS: usize = 1000;
/// A larger value that changes repeatedly is read only at the cut, because each round would take long.
const LARGE_BYTES: usize = 32 << 10;
const LARGE_KEYS_MAX: usize = 2000;

/// A database and a key.
pub(super) type Name = (u8, Bytes);

#[derive(Default)]
pub(super) struct Changes {
    keys: BTreeSet<Name>,
    bytes: usize,
    spilled: Ledger,
    /// Number of keys in `spilled`, which can have duplicates.
    spilled_keys: usize,
    /// The large keys that have changed, and were read again.
    large: HashSet<Name>,
    /// Those of `large` that have changed once more.
    deferred: BTreeSet<Name>,
}

impl Changes {
    /// Number of keys that the next round reads.
    pub(super) fn len(&self) -> usize {
        self.keys.len() + self.spilled_keys
    }

    pub(super) fn add(&mut self, database: u8, key: &[u8]) -> Result<(), Failure> {
        let name = (database, Bytes::copy_from_slice(key));
        if self.large.contains(&name) {
            self.deferred.insert(name);
        } else if self.keys.insert(name) {
            self.bytes += key.len() + KEY_OVERHEAD_BYTES;
        }
        match self.bytes > KEYS_BYTES_MAX {
            true => self.spill(),
            false => Ok(()),
        }
    }

    /// Notes that a changed key was read again.
    pub(super) fn note_read(&mut self, database: u8, key: &[u8], payload_bytes: usize) {
        if payload_bytes > LARGE_BYTES && self.large.len() < LARGE_KEYS_MAX {
            self.large.insert((database, Bytes::copy_from_slice(key)));
        }
    }

    fn spill(&mut self) -> Result<(), Failure> {
        let keys = Vec::from_iter(std::mem::take(&mut self.keys));
        (self.bytes, self.spilled_keys) = (0, self.spilled_keys + keys.len());
        let databases = keys.chunk_by(|one, other| one.0 == other.0);
        for block in databases.flat_map(|it| it.chunks(BLOCK_KEYS)) {
            self.spilled
                .append(block[0].0, block.iter().map(|it| (&it.1, None)))?;
        }
        Ok(())
    }

    /// Takes the keys of the next round.
    pub(super) fn take_round(&mut self) -> Result<Ledger, Failure> {
        self.spill()?;
        self.spilled_keys = 0;
        Ok(std::mem::take(&mut self.spilled))
    }

    /// Takes all keys. If they are added again, the next round reads the large ones too.
    pub(super) fn take_all(&mut self) -> Result<Vec<Name>, Failure> {
        let (mut round, mut offset) = (self.take_round()?, 0);
        let mut names = Vec::from_iter(std::mem::take(self).deferred);
        while let Some(page) = round.read(&mut offset)? {
            names.extend(page.keys.into_iter().map(|it| (page.database, it)));
        }
        Ok(names)
    }
}
