//! A data directory in memory, with faults. For tests and the simulator.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use super::disk::{Disk, File};

/// The unit in which unsynced data reaches the disk, in bytes.
const PAGE_BYTES: usize = 512;

/// Clones share the same directory.
#[derive(Clone, Default)]
pub struct MemoryDisk(Arc<Mutex<Contents>>);

/// The operations that fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskFault {
    /// Appends fail after half of their bytes.
    Full,
    /// All changes fail, including removals.
    ReadOnly,
    FailingSync,
    FailingRead,
}

/// All that a directory contains.
#[derive(Clone, Default)]
pub struct Contents {
    files: BTreeMap<String, FileContents>,
    /// Removed files, which can return until the directory is synced.
    removed: BTreeMap<String, FileContents>,
    /// The old and new names of renamed files, which can get the old one back until the directory is synced.
    renamed: Vec<(String, String)>,
    boots: u64,
    fault: Option<DiskFault>,
    /// The limit for the total size of the files, in bytes.
    capacity: Option<u64>,
}

impl Contents {
    fn bytes(&self) -> u64 {
        self.files.values().map(|it| it.bytes.len() as u64).sum()
    }
}

#[derive(Clone, Default)]
struct FileContents {
    bytes: Vec<u8>,
    synced: usize,
    /// Set after a failed sync.
    synced_max: Option<usize>,
    /// Whether the directory was synced after the file was created.
    is_listed: bool,
}

struct MemoryFile {
    disk: MemoryDisk,
    name: String,
}

impl MemoryDisk {
    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The contents, unless one of these faults is active.
    fn unless(&self, faults: &[DiskFault]) -> io::Result<MutexGuard<'_, Contents>> {
        let contents = self.contents();
        match contents.fault.filter(|it| faults.contains(it)) {
            Some(DiskFault::Full) => Err(io::ErrorKind::StorageFull.into()),
            Some(fault) => Err(io::Error::other(format!("{fault:?}"))),
            None => Ok(contents),
        }
    }

    pub fn set_fault(&self, fault: Option<DiskFault>) {
        self.contents().fault = fault;
    }

    /// Sets the size of the volume, in bytes. `None` is unlimited.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.contents().capacity = bytes;
    }

    /// The total size of the files.
    pub fn bytes(&self) -> u64 {
        self.contents().bytes()
    }

    pub fn backup(&self) -> Contents {
        self.contents().clone()
    }

    /// Replaces the files by those of a backup.
    pub fn restore(&self, backup: Contents) {
        let mut contents = self.contents();
        (contents.files, contents.renamed) = (backup.files, Vec::new());
    }

    /// Changes the bytes of a file.
    pub fn damage(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        if let Some(file) = self.contents().files.get_mut(name) {
            change(&mut file.bytes);
            file.synced = file.synced.min(file.bytes.len());
        }
    }

    /// Reboots the machine after a power loss. `is_kept` decides for each unsynced change whether it survives.
    pub fn lose_power(&self, mut is_kept: impl FnMut() -> bool) {
        let contents = &mut *self.contents();
        contents.boots += 1;
        let removed = std::mem::take(&mut contents.removed).into_iter();
        contents.files.extend(removed.filter(|_| !is_kept()));
        for (old, new) in std::mem::take(&mut contents.renamed).into_iter().rev() {
            if !is_kept()
                && let Some(file) = contents.files.remove(&new)
            {
                contents.files.insert(old, file);
            }
        }
        contents.files.retain(|_, file| file.is_listed || is_kept());
        for file in contents.files.values_mut() {
            let mut end = file.synced;
            for (number, page) in file.bytes[file.synced..].chunks_mut(PAGE_BYTES).enumerate() {
                match is_kept() {
                    true => end = file.synced + number * PAGE_BYTES + page.len(),
                    false => page.fill(0),
                }
            }
            file.bytes.truncate(end);
            (file.synced, file.synced_max, file.is_listed) = (end, None, true);
        }
    }
}

impl Disk for MemoryDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.contents().files.keys().cloned().collect())
    }

    fn read(&self, name: &str, bytes_max: u64, into: &mut Vec<u8>) -> io::Result<()> {
        let contents = self.unless(&[DiskFault::FailingRead])?;
        let bytes = &contents
            .files
            .get(name)
            .ok_or(io::ErrorKind::NotFound)?
            .bytes;
        into.clear();
        into.extend_from_slice(&bytes[..(bytes.len() as u64).min(bytes_max) as usize]);
        Ok(())
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let mut contents = self.unless(&[DiskFault::ReadOnly])?;
        contents.files.entry(name.to_owned()).or_default();
        Ok(Arc::new(MemoryFile {
            disk: self.clone(),
            name: name.to_owned(),
        }))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut contents = self.unless(&[DiskFault::ReadOnly])?;
        let removed = contents.files.remove_entry(name);
        (contents.removed).extend(removed.filter(|(_, file)| file.is_listed));
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut contents = self.unless(&[DiskFault::ReadOnly])?;
        let file = contents.files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        contents.files.insert(to.to_owned(), file);
        contents.renamed.push((from.to_owned(), to.to_owned()));
        Ok(())
    }

    fn size(&self, name: &str) -> io::Result<u64> {
        let size = self
            .contents()
            .files
            .get(name)
            .map(|it| it.bytes.len() as u64);
        Ok(size.ok_or(io::ErrorKind::NotFound)?)
    }

    fn free_bytes(&self) -> u64 {
        let contents = self.unless(&[DiskFault::Full]);
        contents.map_or(0, |it| {
            it.capacity
                .map_or(u64::MAX, |max| max.saturating_sub(it.bytes()))
        })
    }

    fn sync_directory(&self) -> io::Result<()> {
        let mut contents = self.unless(&[DiskFault::FailingSync])?;
        contents.removed.clear();
        contents.renamed.clear();
        (contents.files.values_mut()).for_each(|file| file.is_listed = true);
        Ok(())
    }

    fn machine_boot(&self) -> String {
        self.contents().boots.to_string()
    }

    /// Runs the job before it returns.
    fn start(&self, job: Box<dyn FnOnce() + Send>) {
        job();
    }

    fn threads(&self) -> usize {
        2
    }
}

impl MemoryFile {
    /// Changes the file, unless it was removed.
    fn change(&self, fault: DiskFault, change: impl FnOnce(&mut FileContents)) -> io::Result<()> {
        let mut contents = self.disk.unless(&[DiskFault::ReadOnly, fault])?;
        contents.files.get_mut(&self.name).map(change);
        Ok(())
    }
}

impl File for MemoryFile {
    fn append(&self, bytes: &[u8]) -> io::Result<()> {
        let free = usize::try_from(self.disk.free_bytes()).unwrap_or(usize::MAX);
        let fitting = match self.disk.contents().fault {
            Some(DiskFault::Full) => bytes.len() / 2,
            _ => bytes.len().min(free),
        };
        self.change(DiskFault::ReadOnly, |it| {
            it.bytes.extend_from_slice(&bytes[..fitting])
        })?;
        (fitting == bytes.len())
            .then_some(())
            .ok_or(io::ErrorKind::StorageFull.into())
    }

    /// As in Linux, no later sync writes the bytes of a sync that has failed.
    fn sync(&self) -> io::Result<()> {
        let synced = self.change(DiskFault::FailingSync, |it| {
            it.synced = it.synced_max.unwrap_or(usize::MAX).min(it.bytes.len());
        });
        if let (Err(_), Some(file)) = (&synced, self.disk.contents().files.get_mut(&self.name))
            && file.synced < file.bytes.len()
        {
            file.synced_max = Some(file.synced);
        }
        synced
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        self.change(DiskFault::ReadOnly, |file| {
            file.bytes.truncate(bytes as usize);
            file.synced = file.synced.min(file.bytes.len());
            file.synced_max = file.synced_max.filter(|it| *it < file.bytes.len());
        })
    }
}
