//! Limits the memory of the commands that all connections together have queued after MULTI.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use super::transaction_limits::TRANSACTION_BYTES_MAX;
use crate::resp::wire::fault::Fault;

/// The budget is `server.cache.max_memory` divided by this number, and at least `BUDGET_BYTES_MIN`.
const MEMORY_SHARE: u64 = 8;
const BUDGET_BYTES_MIN: usize = 16 << 20;
/// A queue of up to this size may use a reserve beyond the budget, so that one bulk load fails no ordinary transaction.
const SMALL_QUEUE_BYTES_MAX: usize = 1 << 20;

/// A queue may grow while the other queues are within the budget. One transaction can therefore always reach its own limits.
pub(in crate::resp) struct QueueBudget {
    bytes_max: usize,
    total: Arc<AtomicUsize>,
}

/// The share of one queue. Dropping it returns the share.
pub(in crate::resp) struct QueueShare {
    bytes: usize,
    total: Arc<AtomicUsize>,
}

impl QueueBudget {
    /// `memory_bytes` is `server.cache.max_memory`.
    pub(in crate::resp) fn new(memory_bytes: u64) -> Self {
        let share = usize::try_from(memory_bytes / MEMORY_SHARE).unwrap_or(usize::MAX);
        Self {
            bytes_max: share.max(BUDGET_BYTES_MIN),
            total: Arc::default(),
        }
    }

    /// Takes a share for a queue of this size. Drop its previous share first.
    pub(in crate::resp) fn take(&self, bytes: usize) -> Result<QueueShare, Fault> {
        let (total, others) = (
            Arc::clone(&self.total),
            self.total.fetch_add(bytes, Relaxed),
        );
        let share = QueueShare { bytes, total };
        let max = match bytes {
            ..=SMALL_QUEUE_BYTES_MAX => 2 * self.bytes_max + TRANSACTION_BYTES_MAX,
            _ => self.bytes_max,
        };
        if others > max {
            return Err(Fault::Described(format!(
                "MASTERDOWN shard-cache: overloaded, not applied (other connections have queued {others} bytes of commands \
                 after MULTI, and the limit is {max})"
            )));
        }
        Ok(share)
    }
}

impl QueueShare {
    pub(in crate::resp) const fn is_large(&self) -> bool {
        self.bytes > SMALL_QUEUE_BYTES_MAX
    }
}

impl Drop for QueueShare {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Relaxed);
    }
}
