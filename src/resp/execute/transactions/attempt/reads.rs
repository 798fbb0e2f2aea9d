//! Reads the keys of an attempt from their owners, and leases them.

use std::collections::HashSet;

use super::{GroupAttempt, Unfinished};
use crate::{
    coordinator::{
        Command,
        transaction::{KeyRead, Locking, Need, PROMISED_KEYS_MAX},
    },
    key::{Database, Key},
    resp::execute::{
        scripts::TransactionState, transaction_limits::LEASED_KEYS_MAX, transactions::Item,
    },
    workers::yield_to_ready_tasks,
};

/// Number of keys that are read before the size of the workspace is checked again, without and with their values.
const LOADED_KEYS: usize = PROMISED_KEYS_MAX;
const LOADED_VALUES: usize = 128;

impl<'a> GroupAttempt<'a> {
    pub(super) async fn read(
        &mut self,
        reads: &[(Key, Need, Locking)],
    ) -> Result<Vec<KeyRead>, Unfinished> {
        self.begin_tracking(reads).await;
        let results = self.transaction.read(reads).await?;
        for ((key, ..), read) in reads.iter().zip(&results) {
            self.requests
                .route
                .absent_watches
                .note_read(key, read.0.has_value);
        }
        Ok(results)
    }

    /// Whether a key needs a lease however many keys the attempt has. Under a blocking database lease, a read without one could
    /// not settle the key.
    pub(super) fn needs_lease(&self, key: &Key) -> bool {
        let bytes = key.bytes();
        Database::is_internal(bytes) && self.markers.keys().any(|it| it == *key)
            || self.blocking_lease().is_some_and(|it| it.covers(bytes))
    }

    /// Reads the missing keys. `is_first` is whether they are the declared ones.
    pub(super) async fn load(
        &mut self,
        state: &mut TransactionState,
        is_first: bool,
    ) -> Result<(), Unfinished> {
        let missing = state.workspace.take_missing();
        if !is_first && self.group.has_scripts() && state.workspace.len() <= LEASED_KEYS_MAX {
            // If one of them is leased, the next attempt waits for it.
            self.plan.keys = state.workspace.known_keys();
            self.plan.keys.extend(
                missing
                    .iter()
                    .map(|(place, need)| (state.workspace.key(*place).clone(), *need)),
            );
        }
        let is_leasing =
            self.plan.is_leasing && (is_first || state.workspace.len() <= LEASED_KEYS_MAX);
        let promised = (is_leasing && is_first)
            .then(|| self.promised_keys(missing.len()))
            .flatten();
        let has_values = missing.iter().any(|(_, need)| *need != Need::Presence);
        for some in missing.chunks(if has_values {
            LOADED_VALUES
        } else {
            LOADED_KEYS
        }) {
            let reads = some.iter().map(|(place, need)| {
                let key = state.workspace.key(*place);
                let locking = match &promised {
                    _ if !is_leasing && !self.needs_lease(key) => Locking::None,
                    Some(promised) if promised.contains(key) => Locking::Promise,
                    Some(_) | None => Locking::Lease,
                };
                (key.clone(), *need, locking)
            });
            let reads = Vec::from_iter(reads);
            for ((place, need), read) in some.iter().zip(self.read(&reads).await?) {
                state.workspace.store(*place, *need, read);
            }
            state.reserve_memory();
            if state.workspace.is_too_large() {
                return Err(Unfinished::Fault(state.workspace.size_fault()));
            }
            if missing.len() > some.len() {
                yield_to_ready_tasks().await;
                self.check_kills()?;
            }
        }
        Ok(())
    }

    /// The keys that will probably change, if their first round should ask for promises.
    fn promised_keys(&self, count: usize) -> Option<HashSet<&'a Key>> {
        // A scan would wait for the locks of its own transaction.
        let is_predictable = self.group.transactions().all(|it| {
            it.watched.is_empty() && it.scripts().next().is_none() && !it.has_questions()
        });
        let changes = |item: &&Item| match item {
            Item::Call(_, call) => call.usually_changes(),
            Item::Plain(_, command, _) => matches!(command, Command::Set { .. }),
            Item::Answer(_) | Item::Ask(..) | Item::Script(_) => false,
        };
        let changing = self
            .group
            .transactions()
            .flat_map(|it| &it.items)
            .filter(changes);
        (self.plan.is_optimistic && is_predictable && count <= PROMISED_KEYS_MAX)
            .then(|| changing.flat_map(Item::keys).collect())
    }
}
