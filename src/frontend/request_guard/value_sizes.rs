//! Values above their size limit.

use std::fmt::Display;

use super::RequestGuard;

impl RequestGuard {
    /// Counts and logs a rejected value, because many client libraries swallow the error.
    #[cold]
    pub(crate) fn note_too_large(&self, error: &dyn Display) {
        self.metrics.values_too_large.inc();
        if let Some(suppressed) = self.too_large_log.due(self.clock.monotonic()) {
            tracing::warn!(%error, suppressed, "rejected a value that exceeds its size limit");
        }
    }
}
