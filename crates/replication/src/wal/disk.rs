//! The interface to a data directory, which the simulator replaces. All other code of the WAL uses files only through it.

use std::{io, sync::Arc};

use tokio::sync::oneshot;

use crate::clock::BoxFuture;

pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// One directory. The methods block the calling thread.
pub trait Disk: Send + Sync + 'static {
    /// The names of the files, in any order.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Replaces the contents of `into` by the first bytes of a file, at most `bytes_max`.
    fn read(&self, name: &str, bytes_max: u64, into: &mut Vec<u8>) -> io::Result<()>;

    /// Starts to read a file in the background, because [`read`](Self::read) follows soon.
    fn prefetch(&self, _name: &str) {}

    /// Opens a file for appending. Creates it if it does not exist.
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>>;

    /// Succeeds if the file does not exist.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Replaces the file `to` if it exists.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// The length of a file in bytes.
    fn size(&self, name: &str) -> io::Result<u64>;

    /// The bytes that can still be written. `u64::MAX` if the system does not tell.
    fn free_bytes(&self) -> u64;

    /// Makes the creation, renaming and removal of files survive a power loss.
    fn sync_directory(&self) -> io::Result<()>;

    /// Text that changes whenever the machine loses its page cache. Empty if the system provides none.
    fn machine_boot(&self) -> String;

    /// Starts a job on a thread that may block.
    fn start(&self, job: Box<dyn FnOnce() + Send>);

    /// The number of jobs that can run in parallel.
    fn threads(&self) -> usize;
}

pub trait File: Send + Sync + 'static {
    /// Appended bytes survive the end of the process. After an error, any prefix of them may have been appended.
    fn append(&self, bytes: &[u8]) -> io::Result<()>;

    /// Makes the appended bytes survive a power loss.
    fn sync(&self) -> io::Result<()>;

    fn truncate(&self, bytes: u64) -> io::Result<()>;

    /// Frees the memory in which the system caches the synced bytes.
    fn drop_cache(&self) {}
}

/// Runs a job on a thread that may block. The job continues if the future is dropped.
///
/// # Panics
/// The future panics if the job does.
pub(super) fn run<T: Send + 'static>(
    disk: &dyn Disk,
    job: impl FnOnce() -> T + Send + 'static,
) -> BoxFuture<T> {
    let (done, result) = oneshot::channel();
    disk.start(Box::new(move || drop(done.send(job()))));
    Box::pin(async move {
        result
            .await
            .expect("a job on the data directory has panicked")
    })
}
