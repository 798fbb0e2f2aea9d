//! Distributed locks. A lock is a key whose value identifies its holder.

mod entry;
mod keeper;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use tokio::sync::watch;

use crate::{
    client::Client,
    clock::{Clock, Monotonic, SystemClock},
    error::ClientError,
    lock::{
        entry::{Claim, random},
        keeper::{Keeper, Lease},
    },
};

/// Shortest time to live of a lock, so that the clock difference between nodes stays small compared to it.
const TTL_MIN: Duration = Duration::from_secs(2);
/// Upper limit of the random pause after the first failed attempt to take a lock. Doubles with each further attempt, up
/// to [`PAUSE_MAX`].
const PAUSE_FIRST: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Options of a lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LockOptions {
    /// Time after which the lock expires if its holder crashes or loses its connection to the cluster. Default: 30 s,
    /// minimum: 2 s.
    ///
    /// This does not limit how long you can hold the lock. Whenever a third of `ttl` has passed, the client renews the
    /// lock, which restarts its time to live.
    pub ttl: Duration,
    /// How long to retry while another client holds the lock, or the cluster is unavailable. Default: zero, which means
    /// a single attempt.
    pub wait: Duration,
}

impl Default for LockOptions {
    fn default() -> Self {
        Self {
            ttl: Duration::from_secs(30),
            wait: Duration::ZERO,
        }
    }
}

/// A distributed lock, taken with [`Client::lock`] and renewed in the background.
///
/// A lock normally keeps clients from doing the same work at the same time, even if a node fails. Mutual exclusion is
/// not guaranteed: two clients can hold the lock at once for a short time. This happens if the cache evicts the lock
/// because locks take more than half of its memory, or if a holder is paused and resumes without noticing that the lock has expired.
///
/// If two holders at once would corrupt data, use [`token`](Self::token) as a fencing token: send it with every write
/// to the protected resource, and reject tokens there that are lower than the highest one seen.
///
/// Dropping the lock releases it in the background, as long as the tokio runtime keeps running. To wait until the lock
/// is released, call [`release`](Self::release). A lock that is not released expires after [`LockOptions::ttl`].
#[derive(Debug)]
#[must_use = "dropping a lock releases it"]
pub struct Lock {
    claim: Claim,
    token: u64,
    /// Time until which the lock is held. `None` once it is lost.
    held: watch::Receiver<Option<Monotonic>>,
    clock: Arc<dyn Clock>,
}

impl Client {
    /// Takes a distributed lock. Returns `None` if another client holds it for the whole [`LockOptions::wait`].
    ///
    /// `key` identifies the lock. Do not use this key for anything else. Waiting clients get the lock in no particular
    /// order.
    ///
    /// ```no_run
    /// # use shard_cache_client::{Client, ClientError, LockOptions};
    /// # async fn write_report(fence: u64) {}
    /// # async fn example(client: Client) -> Result<(), ClientError> {
    /// if let Some(lock) = client.lock("report/lock", LockOptions::default()).await? {
    ///     tokio::select! {
    ///         () = write_report(lock.token()) => {}
    ///         () = lock.lost() => println!("lost the lock"),
    ///     }
    ///     lock.release().await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The error of the last attempt; see [`ClientError`]. You can always retry. If the outcome of an attempt is
    /// unknown, the lock may stay taken until its time to live has passed.
    pub async fn lock(&self, key: &str, options: LockOptions) -> Result<Option<Lock>, ClientError> {
        let clock = Arc::new(SystemClock::new());
        Lock::take(self.clone(), key, options, clock).await
    }
}

impl Lock {
    async fn take(
        client: Client,
        key: &str,
        options: LockOptions,
        clock: Arc<dyn Clock>,
    ) -> Result<Option<Self>, ClientError> {
        let mut claim = Claim::new(client, key, options.ttl.max(TTL_MIN));
        let last = clock.now().saturating_add(options.wait);
        let mut pause = PAUSE_FIRST;
        loop {
            let sent = clock.now();
            match claim.place().await {
                Ok(Some(placed)) => {
                    let lease = Lease::new(sent, &placed, claim.entry.ttl);
                    return Ok(Some(Self::keep(claim, placed.token, lease, clock)));
                }
                Err(error @ ClientError::Rejected { .. }) => return Err(error),
                Ok(None) if sent >= last => return Ok(None),
                Err(error) if sent >= last => return Err(error),
                Ok(None) | Err(_) => {}
            }
            clock.reach(last.min(sent + jittered(pause))).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    }

    fn keep(claim: Claim, token: u64, lease: Lease, clock: Arc<dyn Clock>) -> Self {
        let (sender, held) = watch::channel(Some(lease.until));
        let keeper = Keeper {
            entry: claim.entry.clone(),
            clock: Arc::clone(&clock),
            held: sender,
        };
        claim.runtime.spawn(keeper.run(lease));
        Self {
            claim,
            token,
            held,
            clock,
        }
    }

    /// Fencing token of this lock. Each client that takes the lock later gets a higher token. Renewals do not change
    /// it.
    #[must_use]
    pub const fn token(&self) -> u64 {
        self.token
    }

    /// Whether the lock is still held, according to the last renewal and the local clock.
    ///
    /// The result becomes false before another client can take the lock, unless the cache has evicted the lock. Once
    /// the result is false, it stays false.
    #[must_use]
    pub fn is_held(&self) -> bool {
        let until = *self.held.borrow();
        until.is_some_and(|until| self.clock.now() < until)
    }

    /// Completes when the lock is lost, because it was not renewed in time or no longer exists.
    pub async fn lost(&self) {
        let mut held = self.held.clone();
        // An error means that the renewal task has ended, because the runtime is shutting down.
        drop(held.wait_for(Option::is_none).await);
    }

    /// Releases the lock. Returns whether it was still held. If not, another client may have held it meanwhile.
    ///
    /// # Errors
    /// See [`ClientError`]. The client then retries once in the background. If that fails as well, the lock expires.
    pub async fn release(self) -> Result<bool, ClientError> {
        self.claim.release().await
    }
}

/// Random time between half of `pause` and all of it, so that waiting clients do not retry at the same moment.
fn jittered(pause: Duration) -> Duration {
    let share = f64::from(random() as u32) / f64::from(u32::MAX);
    pause.mul_f64(0.5 + share / 2.0)
}
