//! The last stage of a chaos run: after all faults have ended, reads every written key through every node, so that the
//! checker can find lost writes.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{
    progress,
    session::{Action, Session},
};

/// Number of concurrent readers. Low enough that nodes on a small shared machine do not shed the reads.
const READERS: usize = 12;
/// Maximum attempts for a read that fails. A miss is not a failure.
const ATTEMPTS_MAX: u32 = 20;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Reads all keys at all nodes, until done or cancelled. Returns how many keys were read.
pub(crate) async fn read_back(
    session: &Session,
    keys: &[String],
    cancelled: &CancellationToken,
) -> usize {
    let done = AtomicUsize::new(0);
    let reads = for_each(keys, cancelled, async |key| {
        for node in session.indices() {
            read(session, node, key).await;
        }
        done.fetch_add(1, Ordering::Relaxed);
    });
    tokio::select! {
        () = reads => {}
        () = progress::show_share(&done, keys.len()) => {}
    }
    done.into_inner()
}

async fn read(session: &Session, node: usize, key: &str) {
    for attempt in 1..=ATTEMPTS_MAX {
        let read = session.attempt(node, key, Action::Get, attempt);
        if read.await.is_ok() {
            return;
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Deletes all keys after the last read. Does not record the deletes, so the checker does not see them. Returns how
/// many were certainly deleted.
pub(crate) async fn remove(
    session: &Session,
    keys: &[String],
    cancelled: &CancellationToken,
) -> usize {
    let removed = AtomicUsize::new(0);
    for_each(keys, cancelled, async |key| {
        removed.fetch_add(usize::from(session.delete(key).await), Ordering::Relaxed);
    })
    .await;
    removed.into_inner()
}

/// Processes keys concurrently, until done or cancelled.
async fn for_each(keys: &[String], cancelled: &CancellationToken, process: impl AsyncFn(&str)) {
    let keys = stream::iter(keys).take_until(cancelled.cancelled());
    keys.for_each_concurrent(READERS, |key| process(key)).await;
}
