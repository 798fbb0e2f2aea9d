//! Repeats the invalidations of `CLIENT TRACKING BCAST` for changes that a reader may have missed.

use std::{sync::Arc, time::Duration};

use futures_util::future::{OptionFuture, join, join_all};

use crate::{clock::Clock, coordinator::Coordinator, key::Key, notifications::Notifications};

const CONCURRENT_READS: usize = 256;
/// It covers the revocation of a silent reader.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// Reads each changed key from a quorum, or resets all readers, and then reports the changes. Runs as long as the node does.
pub(crate) async fn report_stable_changes(
    notifications: Arc<Notifications>,
    coordinator: Arc<Coordinator>,
    clock: Arc<dyn Clock>,
) {
    loop {
        let changes = notifications.unstable_changes(CONCURRENT_READS).await;
        let now = clock.monotonic();
        let keys = Vec::from_iter(changes.keys.iter().map(|(key, _)| Key::new(key.clone())));
        let reads = (keys.iter()).map(|it| coordinator.exists(it, now + READ_TIMEOUT));
        let reset = (changes.has_all).then(|| coordinator.permits.reset_readers());
        // After a failure, an invalidation is still better than none.
        let _results = join(join_all(reads), OptionFuture::from(reset)).await;
        notifications.report_stable(&changes);
    }
}
