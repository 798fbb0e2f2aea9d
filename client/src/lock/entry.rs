//! The cache entry of a lock. Its value is a random id of the holder.

use std::{
    hash::{BuildHasher as _, RandomState},
    mem, process,
    time::Duration,
};

use tokio::runtime::Handle;

use crate::{
    client::Client,
    error::{ClientError, Outcome},
    request::{CallOptions, Consistency, Ttl, Value},
    update::{Update, Updated},
};

/// The entry of a lock, as one holder writes it.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    client: Client,
    key: String,
    /// Random id of the holder.
    holder: String,
    pub(super) ttl: Duration,
}

impl Entry {
    /// Stores the entry if the key has no value. Returns `None` if another client holds the lock.
    async fn place(&self) -> Result<Option<Updated>, ClientError> {
        let place = || Update::set(self.value()).if_absent();
        match self.update(place()).await {
            // The retry reveals the outcome of the first attempt. If that attempt was applied, the entry already
            // contains this holder's id, and `update` reports success.
            Err(error) if error.outcome() == Outcome::Unknown => {
                self.update(place()).await.map_err(|_later| error)
            }
            answer => answer,
        }
    }

    /// Renews the time to live. Returns `None` if the key no longer contains this holder's id.
    pub(super) async fn renew(&self) -> Result<Option<Updated>, ClientError> {
        self.update(Update::touch().if_value(self.value())).await
    }

    /// Removes the entry if the key still contains this holder's id. Returns whether it was removed.
    async fn remove(&self) -> Result<bool, ClientError> {
        let removed = self.update(Update::delete().if_value(self.value())).await;
        Ok(removed?.is_some())
    }

    /// Timeout of one update of the entry, and the interval at which a failed renewal is retried. It is a ninth of the
    /// time to live, so that the client can try several renewals before the lock expires.
    pub(super) fn patience(&self) -> Duration {
        self.ttl / 9
    }

    /// Executes an update. Returns `None` if the update was not applied and the key does not contain this holder's id.
    async fn update(&self, update: Update) -> Result<Option<Updated>, ClientError> {
        let options = CallOptions {
            // Atomic updates need the level `QUORUM` or `ALL`.
            consistency: Consistency::Quorum,
            degrade: false,
            timeout: Some(self.client.timeout.min(self.patience())),
        };
        let update = update.ttl(Ttl::After(self.ttl));
        let updated = self.client.update(&self.key, update, &options).await?;
        let is_ours = updated.applied || updated.value == Some(self.value());
        Ok(is_ours.then_some(updated))
    }

    fn value(&self) -> Value {
        Value::from(self.holder.as_str())
    }
}

/// Guard for a lock's entry that may exist in the cache. Dropping the guard removes the entry in the background.
#[derive(Debug)]
pub(super) struct Claim {
    pub(super) entry: Entry,
    may_exist: bool,
    pub(super) runtime: Handle,
}

impl Claim {
    /// Must be called within a tokio runtime.
    pub(super) fn new(client: Client, key: &str, ttl: Duration) -> Self {
        let entry = Entry {
            client,
            key: key.to_owned(),
            holder: format!("{:016x}{:016x}", random(), random()),
            ttl,
        };
        Self {
            entry,
            may_exist: false,
            runtime: Handle::current(),
        }
    }

    /// See [`Entry::place`].
    pub(super) async fn place(&mut self) -> Result<Option<Updated>, ClientError> {
        let before = mem::replace(&mut self.may_exist, true);
        let answer = self.entry.place().await;
        self.may_exist = match &answer {
            Ok(placed) => placed.is_some(),
            Err(error) => before || error.outcome() == Outcome::Unknown,
        };
        answer
    }

    /// Removes the entry. Returns whether the key still contained this holder's id. After an error, retries once in the
    /// background.
    pub(super) async fn release(mut self) -> Result<bool, ClientError> {
        let existed = self.entry.remove().await?;
        self.may_exist = false;
        Ok(existed)
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if self.may_exist {
            let entry = self.entry.clone();
            // If this fails, the entry expires.
            self.runtime
                .spawn(async move { drop(entry.remove().await) });
        }
    }
}

/// A random number, derived from the random seeds of the standard library's hashers. A forked process inherits these
/// seeds, so the function hashes the process id to get different numbers in parent and child.
pub(super) fn random() -> u64 {
    RandomState::new().hash_one(process::id())
}
