//! Renews a lock in the background, and detects its loss.
//!
//! A *renewal* here restarts the time to live of the lock's cache entry. Renewals and `Lease` are unrelated to the
//! glossary terms of the same names.

use std::{sync::Arc, time::Duration};

use tokio::sync::watch;

use crate::{
    clock::{Clock, Monotonic},
    lock::entry::Entry,
    update::Updated,
};

/// Assumed maximum difference between the clocks of two nodes. A lock can expire this much earlier than its time to
/// live says, so the client treats the lock as lost this much earlier.
const CLOCKS_APART: Duration = Duration::from_millis(500);

/// The period for which the client holds the lock after it has taken or renewed it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lease {
    /// Before this time, no other client can take the lock.
    pub(super) until: Monotonic,
    renew_at: Monotonic,
}

impl Lease {
    /// Starts the lease at `sent`, the time at which the client sent the request. The entry's time to live cannot have
    /// started earlier, so the lease does not outlast the entry.
    pub(super) fn new(sent: Monotonic, placed: &Updated, ttl: Duration) -> Self {
        let left = placed.ttl.map_or(ttl, |left| left.min(ttl));
        Self {
            until: sent + left.saturating_sub(CLOCKS_APART),
            renew_at: sent + left / 3,
        }
    }
}

/// Renews a lock until it is lost or dropped.
pub(super) struct Keeper {
    pub(super) entry: Entry,
    pub(super) clock: Arc<dyn Clock>,
    /// Time until which the lock is held. `None` once it is lost.
    pub(super) held: watch::Sender<Option<Monotonic>>,
}

impl Keeper {
    pub(super) async fn run(self, lease: Lease) {
        tokio::select! {
            biased;
            () = self.held.closed() => {}
            () = self.keep(lease) => {
                self.held.send_replace(None);
            }
        }
    }

    /// Returns when the lock is lost.
    async fn keep(&self, mut lease: Lease) {
        loop {
            let renewal = async {
                self.clock.reach(lease.renew_at).await;
                let sent = self.clock.now();
                (sent, self.entry.renew().await)
            };
            let (sent, answer) = tokio::select! {
                biased;
                () = self.clock.reach(lease.until) => return,
                answered = renewal => answered,
            };
            match answer {
                // A renewal counts only if its response arrives before the lease expires. The timer above can fire
                // late, so this arm checks the time again.
                Ok(Some(renewed)) if self.clock.now() < lease.until => {
                    lease = Lease::new(sent, &renewed, self.entry.ttl);
                    self.held.send_replace(Some(lease.until));
                }
                Ok(_) => return,
                Err(_) => lease.renew_at = sent + self.entry.patience(),
            }
        }
    }
}
