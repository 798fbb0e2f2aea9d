//! Limits the keys of one transaction, and of all large transactions that a node executes at a time.

use tokio::sync::{Semaphore, SemaphorePermit};

use super::{ClientTransaction, Item};
use crate::{
    overload::scratch::Reservation,
    resp::{
        Port,
        execute::transaction_limits::{
            COMMAND_BYTES, KEYS_MAX, MEMORY_BYTES_PER_KEY, SMALL_KEYS_MAX,
        },
        wire::fault::Fault,
    },
};

pub(in crate::resp) struct KeyBudget {
    keys_max: usize,
    /// One permit for each key.
    permits: Semaphore,
}

/// The share of a large transaction in the budget. Dropping it returns the share.
pub(super) struct Share<'a> {
    _permits: SemaphorePermit<'a>,
    _commands: Reservation,
}

impl KeyBudget {
    /// `memory_bytes` is `server.cache.max_memory`.
    pub(in crate::resp) fn new(memory_bytes: u64) -> Self {
        let keys = memory_bytes / MEMORY_BYTES_PER_KEY;
        let keys_max = keys.clamp(*KEYS_MAX.start(), *KEYS_MAX.end()) as usize;
        Self {
            keys_max,
            permits: Semaphore::new(keys_max),
        }
    }

    /// Maximum number of keys of a transaction.
    pub(in crate::resp) const fn keys_max(&self) -> usize {
        self.keys_max
    }

    /// Fails if a transaction may not have this many keys.
    pub(in crate::resp) const fn check(&self, count: usize) -> Result<(), Fault> {
        match self.keys_max {
            max if count > max => Err(Fault::LargeTransaction { count, max }),
            _ => Ok(()),
        }
    }
}

impl ClientTransaction {
    /// The number of keys that count towards the limit. A script counts as one key, because it has limits of its own. So does a
    /// command without keys.
    fn counted_keys(&self) -> usize {
        let of_item = |item: &Item| match item {
            Item::Call(keys, _) => keys.len().max(1),
            Item::Answer(_) | Item::Plain(..) | Item::Ask(..) | Item::Script(_) => 1,
        };
        self.items.iter().map(of_item).sum()
    }
}

impl Port {
    /// Waits for the share of a transaction, if it needs one.
    pub(super) async fn admit(
        &self,
        transaction: &ClientTransaction,
    ) -> Result<Option<Share<'_>>, Fault> {
        match transaction.counted_keys() {
            ..=SMALL_KEYS_MAX => Ok(None),
            _ => Box::pin(self.admit_large(transaction)).await.map(Some),
        }
    }

    /// Waits until earlier large transactions leave room for this one, at most for `server.limits.max_request_timeout`.
    async fn admit_large(&self, transaction: &ClientTransaction) -> Result<Share<'_>, Fault> {
        let (budget, keys) = (&self.key_budget, transaction.counted_keys());
        if transaction.may_write() {
            budget.check(keys)?;
        }
        let mut commands = Reservation::default();
        commands.raise_to(transaction.items.len() * COMMAND_BYTES);
        let wanted = keys.min(budget.keys_max) as u32;
        tokio::select! {
            biased;
            Ok(permits) = budget.permits.acquire_many(wanted) => Ok(Share { _permits: permits, _commands: commands }),
            () = self.guard.clock.sleep(self.guard.limits.max_request_timeout) => Err(Fault::NoKeyBudget { max: budget.keys_max }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_follows_the_memory_of_the_node_within_its_bounds() {
        let limits = [64 << 20, 1 << 30, 64 << 30].map(|bytes| KeyBudget::new(bytes).keys_max());
        assert_eq!(limits, [16_384, 65_536, 100_000]);
    }
}
