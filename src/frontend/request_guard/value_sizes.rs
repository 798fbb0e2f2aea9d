//! Values above their size limit.

use std::fmt::Display;

use super::RequestGuard;

impl RequestGuard {
    /// The limit for the values of Redis clients, in bytes. `None` if `server.cache.max_value_size` applies, as it does
    /// while a member runs a release without large values.
    pub(crate) fn resp_value_bytes_max(&self) -> Option<usize> {
        let is_usable =
            |max: &usize| *max <= self.limits.max_value_size || self.coordinator.supports_trees();
        self.limits.max_resp_value_size.filter(is_usable)
    }

    /// Counts and logs a rejected value, because many client libraries swallow the error.
    #[cold]
    pub(crate) fn note_too_large(&self, error: &dyn Display) {
        self.metrics.values_too_large.inc();
        if let Some(suppressed) = self.too_large_log.due(self.clock.monotonic()) {
            tracing::warn!(%error, suppressed, "rejected a value that exceeds its size limit");
        }
    }
}
