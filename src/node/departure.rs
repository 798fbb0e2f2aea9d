//! Requests for a graceful shutdown, and its progress for the clients that wait for it.

use std::sync::Arc;

use shard_cache_proto::cluster::DrainProgress;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::clock::Monotonic;

/// Request and progress of a graceful shutdown. Clones share the same state.
#[derive(Clone)]
pub(super) struct Departure {
    requested: CancellationToken,
    /// Cancelled when any shutdown begins.
    pub(super) stopping: CancellationToken,
    /// Cancelled when a shutdown begins in which the node leaves the ring.
    pub(super) leaving: CancellationToken,
    progress: Arc<watch::Sender<DrainProgress>>,
    /// The time by which the shutdown ends, unless its handoff makes further progress.
    pub(super) end: watch::Sender<Monotonic>,
}

impl Departure {
    pub(super) fn new() -> Self {
        let (progress, _receiver) = watch::channel(DrainProgress::default());
        Self {
            requested: CancellationToken::new(),
            stopping: CancellationToken::new(),
            leaving: CancellationToken::new(),
            progress: Arc::new(progress),
            end: watch::Sender::default(),
        }
    }

    /// Requests a shutdown, and returns its progress.
    pub(super) fn request(&self) -> watch::Receiver<DrainProgress> {
        self.requested.cancel();
        self.progress.subscribe()
    }

    /// Waits for a request. Cancel-safe.
    pub(super) async fn requested(&self) {
        self.requested.cancelled().await;
    }

    pub(super) fn report(&self, progress: DrainProgress) {
        self.progress.send_if_modified(|current| {
            let has_changed = *current != progress;
            *current = progress;
            has_changed
        });
    }

    pub(super) fn announce_end(&self, end: Monotonic) {
        self.end
            .send_if_modified(|current| std::mem::replace(current, end) != end);
    }

    /// Waits until all receivers of the progress are dropped. Cancel-safe.
    pub(super) async fn receivers_dropped(&self) {
        self.progress.closed().await;
    }
}
