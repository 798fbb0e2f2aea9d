//! A data directory in the file system.

use std::{
    fs::{self, DirBuilder, OpenOptions, TryLockError},
    io::{self, ErrorKind, Read as _, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::Arc,
};

#[cfg(target_os = "linux")]
use rustix::fs::{Advice, fadvise};

use super::disk::{Disk, File};
use crate::workers;

/// Linux gives each boot of the machine a random id. Containers see that of their host.
const MACHINE_BOOT_FILE: &str = "/proc/sys/kernel/random/boot_id";
/// Each thread of a restore reads the whole WAL, so more threads than this gain little.
const THREADS_MAX: usize = 8;
/// Linux limits each advice to the device's largest request, so a prefetch asks for parts of this size.
#[cfg(target_os = "linux")]
const PREFETCH_BYTES: std::num::NonZeroU64 =
    std::num::NonZeroU64::new(512 << 10).expect("not zero");

pub struct Directory {
    path: PathBuf,
    /// Holds the lock until the process ends.
    handle: fs::File,
}

#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    #[error("another process uses the data directory {0}: give each node its own directory")]
    InUse(PathBuf),
    #[error("cannot use the data directory {path}: {cause}. {remedy}", path = .0.display(), cause = .1, remedy = remedy(.1))]
    Unusable(PathBuf, io::Error),
}

/// What an operator can do about an error of the environment.
fn remedy(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::PermissionDenied => format!(
            "Give user {} read and write access to the directory and its files, for example with `chown -R`",
            rustix::process::geteuid().as_raw()
        ),
        ErrorKind::ReadOnlyFilesystem => "Mount the volume with write access".to_owned(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            "Enlarge the volume, or free space. `shard-cache data list DIR` shows the logs that you can delete".to_owned()
        }
        _ => "Check the path and the disk. To start empty instead, use another directory".to_owned(),
    }
}

/// Adds the path of a file to its error.
fn at<T>(path: PathBuf, call: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    call(&path)
        .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}

impl Directory {
    /// Opens a directory without locking it.
    ///
    /// # Errors
    /// [`DirectoryError::Unusable`]
    pub fn open(path: &Path) -> Result<Self, DirectoryError> {
        let handle = fs::read_dir(path).and_then(|_| fs::File::open(path));
        Ok(Self {
            handle: handle.map_err(|error| DirectoryError::Unusable(path.into(), error))?,
            path: path.into(),
        })
    }

    /// Like [`Self::open`], but first creates the directory if it does not exist. Only its owner can then read it.
    ///
    /// # Errors
    /// [`DirectoryError::Unusable`]
    pub fn create(path: &Path) -> Result<Self, DirectoryError> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
        created.map_err(|error| DirectoryError::Unusable(path.into(), error))?;
        Self::open(path)
    }

    /// Keeps other processes from locking the directory while this value exists.
    ///
    /// # Errors
    /// [`DirectoryError`]
    pub fn locked(self) -> Result<Self, DirectoryError> {
        match self.handle.try_lock() {
            Ok(()) => Ok(self),
            Err(TryLockError::WouldBlock) => Err(DirectoryError::InUse(self.path)),
            Err(TryLockError::Error(error)) => Err(DirectoryError::Unusable(self.path, error)),
        }
    }
}

impl Disk for Directory {
    fn list(&self) -> io::Result<Vec<String>> {
        let entries = fs::read_dir(&self.path)?;
        let name = |entry: fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
        entries.map(|entry| entry.map(name)).collect()
    }

    fn read(&self, name: &str, bytes_max: u64, into: &mut Vec<u8>) -> io::Result<()> {
        at(self.path.join(name), |path| {
            let file = fs::File::open(path)?;
            into.clear();
            into.reserve_exact(usize::try_from(file.metadata()?.len().min(bytes_max)).unwrap_or(0));
            file.take(bytes_max).read_to_end(into).map(drop)
        })
    }

    #[cfg(target_os = "linux")]
    fn prefetch(&self, name: &str) {
        let Ok(file) = fs::File::open(self.path.join(name)) else {
            return;
        };
        let bytes = file.metadata().map_or(0, |it| it.len());
        for offset in (0..bytes).step_by(PREFETCH_BYTES.get() as usize) {
            let _only_advice = fadvise(&file, offset, Some(PREFETCH_BYTES), Advice::WillNeed);
        }
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let mut options = OpenOptions::new();
        options.append(true).create(true).mode(0o600);
        Ok(Arc::new(at(self.path.join(name), |path| {
            options.open(path)
        })?))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        match at(self.path.join(name), |path| fs::remove_file(path)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        at(self.path.join(from), |path| {
            fs::rename(path, self.path.join(to))
        })
    }

    fn size(&self, name: &str) -> io::Result<u64> {
        at(self.path.join(name), |path| Ok(fs::metadata(path)?.len()))
    }

    fn free_bytes(&self) -> u64 {
        let system = rustix::fs::fstatvfs(&self.handle);
        // Some file systems report no sizes.
        let system = system.ok().filter(|it| it.f_blocks > 0);
        system.map_or(u64::MAX, |it| it.f_bavail.saturating_mul(it.f_frsize))
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.handle.sync_all()
    }

    fn machine_boot(&self) -> String {
        let text = fs::read_to_string(MACHINE_BOOT_FILE).unwrap_or_default();
        text.trim().to_owned()
    }

    fn start(&self, job: Box<dyn FnOnce() + Send>) {
        workers::start_blocking(job);
    }

    fn threads(&self) -> usize {
        std::thread::available_parallelism().map_or(1, |cores| cores.get().min(THREADS_MAX))
    }
}

impl File for fs::File {
    fn append(&self, bytes: &[u8]) -> io::Result<()> {
        (&*self).write_all(bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        self.set_len(bytes)
    }

    #[cfg(target_os = "linux")]
    fn drop_cache(&self) {
        let _only_advice = fadvise(self, 0, None, Advice::DontNeed);
    }
}
