//! Locks for transactions that change several keys. Without them, two transactions could each store a part of their changes, and
//! then find that the other one has changed the remaining keys.
//!
//! A lock is an internal entry of the cache, so it holds for all nodes. Locks only prevent conflicts. The correctness of a
//! transaction does not depend on them, because each of its changes still depends on the version that was read.

use std::{collections::HashSet, time::Duration};

use foldhash::fast::FixedState;
use futures_util::future::join_all;

use super::{entry::value_of, requests::Requests};
use crate::{
    api::ApiError,
    coordinator::{Command, Ttl},
    key::{Database, Key},
    update::{Change, Condition},
};

/// Locks expire after this time, in case the node that holds them fails.
const LOCK_TIME: Duration = Duration::from_secs(2);
/// Maximum number of concurrent lock or unlock requests of one transaction.
const CONCURRENT_REQUESTS: usize = 64;

/// The keys that a transaction has locked. The hasher has a fixed seed, so that simulations unlock them in a repeatable order.
pub(super) type LockedKeys = HashSet<Key, FixedState>;

/// The entry that exists while a key is locked.
fn lock_of(key: &Key) -> Key {
    Key::new(Database::internal(
        format!("lock:{:016x}", key.hash()).as_bytes(),
    ))
}

impl Requests {
    /// Adds keys to those that a transaction has locked. If another transaction has locked one of them, unlocks all, and returns
    /// false.
    pub(super) async fn lock_keys(
        &self,
        keys: Vec<Key>,
        locked: &mut LockedKeys,
    ) -> Result<bool, ApiError> {
        let keys = keys.into_iter();
        let keys: Vec<Key> = keys.filter(|key| !locked.contains(key)).collect();
        let mut outcome = Ok(true);
        for some in keys.chunks(CONCURRENT_REQUESTS) {
            let turn = self.next_turn();
            let attempts = join_all(some.iter().map(|key| turn.lock_key(key)));
            for (key, attempt) in some.iter().zip(attempts.await) {
                match attempt {
                    Ok(true) => drop(locked.insert(key.clone())),
                    Ok(false) => outcome = outcome.and(Ok(false)),
                    Err(refusal) => outcome = Err(refusal),
                }
            }
            if !matches!(outcome, Ok(true)) {
                self.unlock_keys(locked).await;
                break;
            }
        }
        outcome
    }

    /// Returns false if another transaction has locked the key.
    async fn lock_key(&self, key: &Key) -> Result<bool, ApiError> {
        let value = value_of(bytes::Bytes::from_static(b"1"));
        let what = Box::new((Condition::Absent, Change::Set(value)));
        let ttl = Ttl::After(LOCK_TIME);
        let done = self
            .ask(lock_of(key), Command::Update { what, ttl })
            .await?;
        Ok(done.updated.is_some_and(|updated| updated.unmet.is_none()))
    }

    pub(super) async fn unlock_keys(&self, locked: &mut LockedKeys) {
        let locked: Vec<Key> = locked.drain().collect();
        for some in locked.chunks(CONCURRENT_REQUESTS) {
            let turn = self.next_turn();
            let unlocked = some
                .iter()
                .map(|key| turn.ask(lock_of(key), Command::Delete));
            // If a request fails, the lock expires.
            join_all(unlocked).await;
        }
    }
}
