//! Repeats the invalidations of `CLIENT TRACKING BCAST` for writes that a reader may have missed.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;

use crate::{clock::Clock, coordinator::Coordinator, key::Key, notifications::Notifications};

const CONCURRENT_READS: usize = 256;
/// It covers the revocation of a silent reader.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// Reads each changed key from a quorum, and then reports it. Runs as long as the node does.
pub(crate) async fn report_stable_changes(
    notifications: Arc<Notifications>,
    coordinator: Arc<Coordinator>,
    clock: Arc<dyn Clock>,
) {
    loop {
        let changes = notifications.unstable_changes(CONCURRENT_READS).await;
        let deadline = clock.monotonic() + READ_TIMEOUT;
        let keys = Vec::from_iter(changes.iter().map(|(key, _)| Key::new(key.clone())));
        // After a failed read, an invalidation is still better than none.
        let _reads = join_all(keys.iter().map(|it| coordinator.exists(it, deadline))).await;
        for (key, revision) in changes {
            notifications.report_stable(&key, revision);
        }
    }
}
